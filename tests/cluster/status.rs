//! The text of `ringmain cluster status` while nodes are dead.

use crate::harness::node::ADMIN_PORT;
use crate::harness::{Cluster, wait_for};

/// The lines of a terminal.
const SCREEN: usize = 24;

#[track_caller]
fn wait_status(cluster: &Cluster, line: &str, parts: &[&str]) -> String {
    wait_for("the status", || {
        let text = cluster.run(line);
        match parts.iter().all(|it| text.contains(it)) {
            true => Ok(text),
            false => Err(text),
        }
    })
}

#[test]
#[ignore = "gate"]
fn the_status_opens_with_the_dead_nodes_and_fits_a_screen() {
    let mut cluster = Cluster::start(&[]);
    cluster.run("topic create many --partitions 40 --replicas 3");
    cluster.wait_healthy();
    let line = format!("cluster status --admin {}", cluster[1].address(ADMIN_PORT));
    let well = [
        "all partitions are served",
        "3 of 3 brokers up",
        "nodes 1, 2, 3 can be stopped safely",
    ];
    wait_status(&cluster, &line, &well);
    let brokers = cluster.json(&line)["brokers"].take();
    let at = |id: usize| {
        format!(
            "Node {id} at {}",
            brokers[id - 1]["address"].as_str().unwrap()
        )
    };

    cluster[3].kill();
    let text = wait_status(
        &cluster,
        &line,
        &["is down", "40 partitions with a replica"],
    );
    assert!(
        text.starts_with(&format!("WARNING: {} is down", at(3))),
        "{text}"
    );
    for part in [
        "cluster decommission 3",
        "and 37 more: not in sync: broker 3",
        "2 of 3 brokers up",
        "--all",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("can be stopped"), "{text}");
    assert!(text.lines().count() <= SCREEN, "{text}");
    let all = cluster.run(&format!("{line} --all"));
    assert_eq!(all.matches(": not in sync: broker 3").count(), 40, "{all}");

    // Nobody is left to fence node 2, so the metadata goes on listing it.
    cluster[2].kill();
    let text = wait_status(&cluster, &line, &["has no controller"]);
    assert!(
        text.starts_with("CRITICAL: The cluster has no controller"),
        "{text}"
    );
    for part in [
        format!("{} does not respond", at(2)).as_str(),
        at(3).as_str(),
        "1 of 3 brokers up",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("can be stopped"), "{text}");
    assert!(text.lines().count() <= SCREEN, "{text}");
}
