//! The text of `ringmain cluster status` while nodes are dead or unreachable, and its advice on stopping them.

use serde_json::json;

use crate::can_stop::can_stop;
use crate::harness::node::{ADMIN_PORT, INTERNAL_PORT};
use crate::harness::{Cluster, wait_for};
use crate::health::page;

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
#[ignore = "gate, release"]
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

    // No controller is left to fence node 2, so the metadata still lists it.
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

#[test]
#[ignore = "gate, release"]
fn a_node_that_only_other_nodes_reach_is_a_problem() {
    let mut cluster = Cluster::configure(3, None, &[]);
    let [closed, internal] = [ADMIN_PORT + 1, INTERNAL_PORT].map(|it| cluster[3].address(it));
    let advertised = format!("PLAINTEXT://{closed},INTERNAL://{internal}");
    cluster[3].set("advertised.listeners", &advertised);
    cluster.revive();
    cluster.wait_healthy();
    let line = format!("cluster status --admin {}", cluster[1].address(ADMIN_PORT));
    let warning = format!("WARNING: Node 3 runs, but this host cannot reach it at {closed}: ");
    let parts = [&warning, "advertised.listeners", "3 of 3 brokers up"];
    let text = wait_status(&cluster, &line, &parts);
    assert!(!text.contains("no problems"), "{text}");
    assert!(!text.contains("are served"), "{text}");

    cluster[3].stop();
    cluster[3].unset("advertised.listeners");
    cluster[3].start();
    wait_status(&cluster, &line, &["no problems"]);
}

#[test]
#[ignore = "gate, release"]
fn dedicated_controllers_can_be_stopped_safely_in_both_views() {
    let mut cluster = Cluster::configure(4, None, &[]);
    cluster.dedicate_controllers(1);
    cluster.revive();
    cluster.wait_healthy();
    for asked in [1, 2] {
        let admin = cluster[asked].address(ADMIN_PORT);
        let line = format!("cluster status --admin {admin}");
        wait_status(&cluster, &line, &["nodes 1, 2, 3, 4 can be stopped safely"]);
    }
}

#[test]
#[ignore = "gate, release"]
fn the_advice_agrees_with_the_stop_checks_if_another_node_may_stop() {
    let mut cluster = Cluster::configure(5, None, &[]);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("five", &[1, 2, 3, 4, 5], &[]);
    cluster[5].kill();
    let line = format!("cluster status --admin {}", cluster[1].address(ADMIN_PORT));
    let parts = [
        "five-0: not in sync: broker 5",
        "Before you stop another node, check that it is safe.",
        "nodes 1, 2, 3, 4 can be stopped safely",
    ];
    let text = wait_status(&cluster, &line, &parts);
    assert!(!text.contains("Stop no further"), "{text}");
}

#[test]
#[ignore = "gate"]
fn a_topic_without_a_spare_replica_is_a_warning_until_the_advice_is_followed() {
    let mut cluster = Cluster::configure(4, None, &[]);
    cluster.dedicate_controllers(3);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("pair", &[1, 2], &[]);
    cluster.create("strict", &[1, 2, 3], &[("min.insync.replicas", "3")]);
    cluster.create("spare", &[1, 2, 3], &[]);
    let [of_broker, of_controller] =
        [1, 4].map(|id| format!("cluster status --admin {}", cluster[id].address(ADMIN_PORT)));
    let warning = [
        "WARNING: 2 topics without a spare replica",
        "pair, strict: the replication factor is not above min.insync.replicas",
        "topic alter TOPIC --replication-factor N",
        "topic alter TOPIC --config min.insync.replicas=N",
    ];
    for line in [&*of_broker, &*of_controller] {
        let text = wait_status(&cluster, line, &warning);
        assert_eq!(text.matches("without a spare").count(), 1, "{text}");
        assert!(!text.contains("no problems"), "{text}");
    }
    let health = || page(&cluster[1], "/v1/overview")["problems"].to_string();
    assert!(health().contains("is down: pair, strict"), "{}", health());

    // Nothing has failed, so scripts and probes go on.
    wait_for("a healthy cluster", || {
        let status = cluster.json(&of_broker);
        assert_eq!(status["no_spare_replica_topics"], json!(["pair", "strict"]));
        (status["is_healthy"] == true).then_some(()).ok_or(status)
    });
    assert_eq!(cluster[1].get("/readyz").0, 200);
    for (node, partitions) in [(2, "for pair-0, strict-0"), (3, "for strict-0")] {
        wait_for("the refusal", || {
            let reasons = can_stop(&cluster, 1, node).unwrap_err();
            reasons.contains(partitions).then_some(()).ok_or(reasons)
        });
    }

    cluster.run("topic alter pair --replication-factor 3");
    cluster.run("topic alter strict --config min.insync.replicas=2");
    wait_for("the end of the warning", || {
        let text = cluster.run(&of_broker);
        (!text.contains("without a spare"))
            .then_some(())
            .ok_or(text)
    });
    assert!(!health().contains("no_spare_replica"), "{}", health());
    for node in 1..=3 {
        wait_for("a yes", || can_stop(&cluster, 1, node));
    }
}
