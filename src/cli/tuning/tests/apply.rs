//! Tests of `tune apply` on a fake machine, and of the files in `tuning/`.

use std::collections::BTreeSet;
use std::io;

use super::fake::{FakeMachine, plan};
use crate::tuning::apply::{FORMER, advised, apply, former, refusal, undo};
use crate::tuning::check::check;
use crate::tuning::machine::Machine;
use ringmain_command::Failure;

const HUGE_PAGES: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
const SWAPPINESS: &str = "/proc/sys/vm/swappiness";

/// Applies the advice and returns the reported changes.
fn apply_advice(machine: &Machine) -> Vec<String> {
    let changes = advised(machine, check(machine, &plan())).expect("all can be read");
    let mut told = Vec::new();
    let result = apply(machine, &changes, |change| told.push(change.to_string()));
    result.expect("all can be written");
    told
}

#[test]
fn advice_is_applied_once_and_can_be_undone() {
    let server = FakeMachine::server();
    let machine = server.machine();
    let told = apply_advice(&machine);
    let governor =
        "/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor: schedutil -> performance";
    for line in [
        "vm.swappiness: 60 -> 1",
        "/sys/kernel/mm/transparent_hugepage/enabled: always -> madvise",
        "/sys/block/sdb/queue/scheduler: mq-deadline -> none",
        governor,
    ] {
        assert!(
            told.iter().any(|it| it == line),
            "{line} is not in {told:?}"
        );
    }
    assert_eq!(machine.read(HUGE_PAGES).as_deref(), Ok("madvise"));
    assert_eq!(apply_advice(&machine), Vec::<String>::new());

    let back = former(&machine).expect("the former values are there");
    assert_eq!(back.len(), told.len());
    undo(&machine, &back, |_| {}).expect("all can be written");
    assert_eq!(machine.read(HUGE_PAGES).as_deref(), Ok("always"));
    assert_eq!(machine.read(SWAPPINESS).as_deref(), Ok("60"));
    assert!(!machine.exists(FORMER));
    assert_eq!(former(&machine).expect("nothing is kept"), []);
}

#[test]
fn the_first_former_value_survives_a_second_apply() {
    let server = FakeMachine::server();
    let machine = server.machine();
    apply_advice(&machine);
    server.write(SWAPPINESS, "100");
    assert_eq!(apply_advice(&machine), ["vm.swappiness: 100 -> 1"]);
    let back = former(&machine).expect("the former values are there");
    undo(&machine, &back, |_| {}).expect("all can be written");
    assert_eq!(machine.read(SWAPPINESS).as_deref(), Ok("60"));
}

#[test]
fn a_refused_write_says_what_to_do() {
    let said = |kind: io::ErrorKind| match refusal("/proc/x", &kind.into()) {
        Failure::Message { message, code: 1 } => message,
        other => panic!("{other:?}"),
    };
    assert!(
        said(io::ErrorKind::PermissionDenied)
            .ends_with("run it as root: `sudo ringmain tune apply`")
    );
    assert!(said(io::ErrorKind::ReadOnlyFilesystem).ends_with("run it on the host"));
}

/// Returns the lines that are not comments.
fn settings(text: &str) -> BTreeSet<String> {
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with(['#', '[']));
    lines.map(str::to_owned).collect()
}

#[test]
fn the_files_in_tuning_are_what_a_server_with_the_defaults_of_linux_is_advised() {
    let server = FakeMachine::server();
    let mut sysctls = BTreeSet::new();
    let mut others = BTreeSet::new();
    let mut schedulers = BTreeSet::new();
    for finding in check(&server.machine(), &plan()) {
        for setting in finding.settings {
            let path = setting
                .path
                .replace("/cpu0/", "/cpu*/")
                .replace("/cpu1/", "/cpu*/");
            match setting.sysctl() {
                Some(name) => sysctls.insert(format!("{name} = {}", setting.value)),
                None if path.ends_with("/queue/scheduler") => schedulers.insert(setting.value),
                None => others.insert(format!("w {path} - - - - {}", setting.value)),
            };
        }
    }
    assert_eq!(
        settings(include_str!("../../../../tuning/sysctl.conf")),
        sysctls
    );
    assert_eq!(
        settings(include_str!("../../../../tuning/tmpfiles.conf")),
        others
    );
    for rule in settings(include_str!("../../../../tuning/disks.rules")) {
        let (_, value) = rule
            .rsplit_once("ATTR{queue/scheduler}=")
            .expect("a scheduler");
        assert_eq!(
            BTreeSet::from([value.trim_matches('"').to_owned()]),
            schedulers
        );
    }
}
