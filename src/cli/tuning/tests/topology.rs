//! Sibling threads, NUMA nodes and interrupts on a server with two sockets and two NVMe disks.

use super::fake::{FakeMachine, directory, plan};
use crate::tuning::apply::{advised, apply};
use crate::tuning::check::{Plan, check};
use crate::tuning::finding::Level;
use crate::tuning::{Report, directories};
use ringmain_config::CoreSelection;

/// `/a` is on node 0 and `/b` on node 1; `/b2` is on the disk of `/b`.
fn plan_for(cores: &str, paths: &[&str]) -> Plan {
    let mut plan = plan();
    let all: Vec<usize> = (0..16).collect();
    plan.host.cores = CoreSelection::parse(cores).unwrap().resolve(&all).unwrap();
    plan.shards = plan.host.cores.clone();
    let mount_id = |path: &str| if path == "/a" { 30 } else { 31 };
    plan.directories = paths.iter().map(|it| directory(it, mount_id(it))).collect();
    plan
}

fn report(server: &FakeMachine, cores: &str, paths: &[&str]) -> Report {
    Report::new(check(&server.machine(), &plan_for(cores, paths)))
}

#[test]
fn cores_are_judged_by_their_siblings_nodes_and_devices() {
    use Level::{Advice, Ok};
    let server = FakeMachine::two_sockets();
    let rows: [(&str, &[&str], &str, Level, &str); 16] = [
        (
            "4-7",
            &["/b"],
            "sibling threads",
            Ok,
            "keep other programs off cores 12-15",
        ),
        (
            "4-5,12-13",
            &["/b"],
            "sibling threads",
            Advice,
            "4 cores share 2 physical cores / ringmain serve --cores 4-7",
        ),
        (
            "all",
            &["/b"],
            "sibling threads",
            Ok,
            "16 cores share 8 physical cores",
        ),
        (
            "2-5",
            &["/b"],
            "core NUMA nodes",
            Advice,
            "cores 2-3 on node 0; cores 4-5 on node 1 / ringmain serve --cores 4-7",
        ),
        ("2-5", &["/a", "/b"], "core NUMA nodes", Ok, ""),
        ("0-7", &["/b"], "core NUMA nodes", Ok, ""),
        (
            "0-1",
            &["/b"],
            "disk NUMA node",
            Advice,
            "nvme1n1 is on node 1, where the broker has no cores / ringmain serve --cores 4-5",
        ),
        (
            "4-7",
            &["/a", "/b"],
            "disk NUMA node",
            Advice,
            "nvme0n1 is on node 0, where the broker has no cores / ringmain serve --cores 0-1,4-5",
        ),
        ("4", &["/a", "/b"], "disk NUMA node", Ok, ""),
        (
            "0-1",
            &["/a"],
            "network NUMA node",
            Advice,
            "eth0 is on node 1, where the broker has no cores / ringmain serve --cores 0,4",
        ),
        (
            "4-7",
            &["/b"],
            "network NUMA node",
            Ok,
            "eth0 is on node 1, with the broker's cores 4-7 /",
        ),
        (
            "all",
            &["/b"],
            "network interrupts",
            Advice,
            "eth0 go to cores 0,4, with core 0 on another NUMA node / echo 4 > /proc/irq/50/",
        ),
        (
            "4-7",
            &["/b"],
            "network interrupts",
            Advice,
            "/ echo 12 > /proc/irq/50/smp_affinity_list; echo 13 > /proc/irq/51/",
        ),
        (
            "all",
            &["/a"],
            "disk interrupts",
            Ok,
            "nvme0n1 go to cores 0,4",
        ),
        (
            "all",
            &["/b"],
            "disk interrupts",
            Advice,
            "nvme1n1 go to core 1",
        ),
        (
            "all",
            &["/a", "/b", "/b2"],
            "separate disks",
            Advice,
            "/b and /b2 are both on nvme1n1",
        ),
    ];
    for (cores, paths, id, level, part) in rows {
        let points = report(&server, cores, paths).points;
        let finding = points.iter().find(|it| it.point.id == id).expect(id);
        let said = format!("{} / {}", finding.found, finding.commands.join("; "));
        assert_eq!(finding.level, level, "{cores} {paths:?} {id}: {said}");
        assert!(said.contains(part), "`{part}` is not in `{said}`");
    }
}

#[test]
fn following_the_advice_on_cores_clears_the_finding() {
    let server = FakeMachine::two_sockets();
    for paths in [&["/a"][..], &["/b"], &["/a", "/b"]] {
        for start in ["0", "0,8", "3-4", "0-3,8-11", "1-12", "all"] {
            let mut cores = start.to_owned();
            let is_settled = (0..3).any(|_| {
                let points = report(&server, &cores, paths).points;
                let mut commands = points.iter().flat_map(|it| &it.commands);
                let next = commands.find_map(|it| it.strip_prefix("ringmain serve --cores "));
                next.map(|next| cores = next.to_owned()).is_none()
            });
            assert!(is_settled, "{start} {paths:?} ends at {cores}");
        }
    }
}

#[test]
fn each_directory_is_reported_with_its_disk_and_node() {
    let report = report(&FakeMachine::two_sockets(), "2-5", &["/a", "/b"]);
    let text = report.text();
    for line in [
        "ok       NUMA node of the disk (/a): nvme0n1 is on node 0, with the broker's cores 2-3\n",
        "ok       NUMA node of the disk (/b): nvme1n1 is on node 1, with the broker's cores 4-5\n",
        "ok       separate disks: each directory has its own disk\n",
        "advice   online discard (/b): on\n         Recommended: off, with a periodic fstrim instead.\n",
    ] {
        assert!(text.contains(line), "{line}is not in\n{text}");
    }
    let json = serde_json::to_value(&report).unwrap();
    let points = json["points"].as_array().unwrap().iter();
    let discards = points.filter(|it| it["point"] == "discards" && it["why"].is_string());
    assert_eq!(
        discards.map(|it| &it["directory"]).collect::<Vec<_>>(),
        ["/a", "/b"]
    );
}

#[test]
fn apply_changes_each_disk_once_and_moves_interrupts_for_good() {
    let machine = FakeMachine::two_sockets();
    let machine = machine.machine();
    let plan = plan_for("4-7", &["/a", "/b", "/b2"]);
    let changes = advised(&machine, check(&machine, &plan)).unwrap();
    let mut told = Vec::new();
    apply(&machine, &changes, |change| told.push(change.to_string())).unwrap();
    told.retain(|it| it.starts_with("/sys/block") || it.starts_with("/proc/irq"));
    assert_eq!(
        told,
        [
            "/sys/block/nvme0n1/queue/scheduler: kyber -> none",
            "/sys/block/nvme1n1/queue/scheduler: kyber -> none",
            "/proc/irq/50/smp_affinity_list: 0-15 -> 12",
            "/proc/irq/51/smp_affinity_list: 0-15 -> 13",
        ]
    );
    let again = check(&machine, &plan);
    assert!(again.iter().all(|it| it.settings.is_empty()), "{again:?}");
}

#[test]
fn a_directory_that_is_repeated_nested_or_a_file_is_refused() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("file"), "").unwrap();
    let given = |names: &[&str]| {
        directories(
            names.iter().map(|it| home.path().join(it)).collect(),
            |_| (),
        )
    };
    assert_eq!(given(&["a", "ab"]).unwrap().len(), 2);
    for names in [&["a", "b/../a"][..], &["a/b", "a"], &["file"]] {
        assert!(given(names).is_err(), "{names:?}");
    }
}
