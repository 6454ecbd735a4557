//! Each runbook of `docs/runbooks.md`, with the commands that the page has.

mod drill;
mod operator;

use serde_json::{Value, json};

use crate::cgroup::Cgroup;
use crate::harness::security::ADMIN;
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::power::filesystem::is_unavailable;
use crate::support::batch::Batch;
use crate::support::calls::describe_topic;
use crate::support::{broker_binary, manual, skip};
use drill::Shop;
use operator::{Operator, Orders};

const HEALTHY: &str = "all partitions are served";

/// Three voters, and a node that is only a broker. None is started.
fn four_nodes(settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::configure(3, None, settings);
    cluster.add_node(3).set_only_role("broker");
    cluster
}

#[track_caller]
fn wait_healthy(cluster: &Cluster, brokers: usize) {
    let all_up = format!("{brokers} of {brokers} brokers up");
    wait_for("a healthy cluster", || {
        match cluster.run("cluster status") {
            status if status.contains(&all_up) && status.contains(HEALTHY) => Ok(()),
            status => Err(status),
        }
    });
}

#[test]
fn the_page_has_only_the_runbooks_that_are_tested() {
    let page = manual::page("runbooks.md");
    let titles = page.lines().filter_map(|it| it.strip_prefix("## "));
    for title in titles {
        let call = format!("Operator::new({title:?}");
        assert!(include_str!("runbooks.rs").contains(&call), "{title}");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_dead_node() {
    let mut cluster = four_nodes(&[]);
    cluster.revive();
    wait_healthy(&cluster, 4);
    let mut orders = Orders::create(&cluster);
    let mut operator = Operator::new("A dead node", &cluster);
    cluster[4].kill();
    orders.write();

    operator.run_until("cluster status", |it| it.contains("WARNING: Node 4"));
    cluster.run("config set ringmain.rebalance.node.timeout.ms=2000");
    wait_equal("the repair", 0, || cluster.replica_count(4));
    operator.by_hand("Start node 5");
    cluster.add_node(3).set_only_role("broker");
    cluster[5].start();
    operator.run("cluster replace");
    orders.write();
    operator.run("cluster rebalance");
    operator.finish();

    wait_healthy(&cluster, 4);
    wait_equal("the replicas of node 5", 6, || cluster.replica_count(5));
    orders.assert_complete(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_dead_voter() {
    let mut cluster = Cluster::start(&[]);
    let mut orders = Orders::create(&cluster);
    let mut operator = Operator::new("A dead voter", &cluster);
    cluster[3].kill();
    orders.write();

    operator.run_until("cluster status", |it| {
        it.contains("The quorum cannot lose a voter")
    });
    operator.by_hand("Start node 4");
    cluster.add_node(3).start();
    operator.run("cluster replace");
    operator.by_hand("List nodes 1, 2 and 4");
    let all = cluster.voters(4);
    let voters = Vec::from_iter(all.split(',').filter(|it| !it.starts_with("3@"))).join(",");
    for node in &mut cluster.nodes {
        node.set("controller.quorum.voters", &voters);
    }
    operator.finish();

    wait_healthy(&cluster, 3);
    // The cluster tolerates a failure again, and the new list works.
    cluster[1].kill();
    orders.write();
    cluster[1].start();
    wait_healthy(&cluster, 3);
    orders.assert_complete(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_full_disk() {
    if is_unavailable(&skip::current_test(), false) {
        return;
    }
    let mut cluster = four_nodes(&[]);
    cluster[3].mount_disk(512 << 20);
    cluster.revive();
    wait_healthy(&cluster, 4);
    let mut orders = Orders::create(&cluster);
    cluster.create("clicks", &[1, 2, 3], &[]);
    (0..80).for_each(|_| _ = cluster.append("clicks", &Batch::sized(1, 900_000)));
    let mut operator = Operator::new("A full disk", &cluster);
    cluster[3].fill_disk();
    let is_full = || cluster[3].metric("disk_full") == 1.0;
    wait_until("a full disk", || {
        orders.write();
        is_full()
    });

    operator.run_until("disk list", |it| it.contains("full"));
    operator.run("topic move");
    orders.write();
    operator.run("topic alter");
    operator.finish();

    wait_until("space on the disk", || !is_full());
    wait_equal("the replicas that are not in sync", json!([]), || {
        cluster[1].status()["under_replicated_partitions"].take()
    });
    for topic in ["clicks", "orders"] {
        let described = cluster.json(&format!("topic describe {topic}"));
        assert_eq!(described["configs"]["retention.ms"], "86400000");
    }
    assert_eq!(cluster.batches("clicks").len(), 80);
    orders.assert_complete(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_slow_disk() {
    if is_unavailable(&skip::current_test(), false) {
        return;
    }
    let mut cluster = four_nodes(&[]);
    cluster[3].mount_disk(512 << 20);
    let disk = cluster[3].data_dir.parent().unwrap().to_owned();
    let Some(limit) = Cgroup::with_disk(&disk, 1 << 30, 100_000, 100_000) else {
        return;
    };
    cluster[3].wrapper = limit.wrapper();
    cluster.revive();
    wait_healthy(&cluster, 4);
    let mut orders = Orders::create(&cluster);
    let mut operator = Operator::new("A slow disk", &cluster);
    limit.limit_disk(&disk, 1 << 30, 100_000, 10);
    wait_equal("the node with the slowest flushes", Some(3), || {
        orders.write();
        let status = cluster.json("cluster status --cores");
        let flush_ms = |node: &&Value| node["cores"][0]["flush_ms"].as_f64().unwrap_or(0.0) as u64;
        let slowest = status["nodes"].as_array()?.iter().max_by_key(flush_ms)?;
        slowest["node_id"]
            .as_i64()
            .filter(|_| flush_ms(&slowest) >= 20)
    });

    assert!(operator.run("cluster status").contains("MS/FLUSH"));
    operator.run("cluster decommission");
    assert_eq!(cluster.replica_count(3), 0);
    orders.write();
    operator.by_hand("Repair or replace the disk");
    limit.limit_disk(&disk, 1 << 30, 100_000, 100_000);
    operator.run("cluster recommission");
    operator.run("cluster rebalance");
    operator.finish();

    wait_healthy(&cluster, 4);
    wait_equal("the replicas of node 3", 6, || cluster.replica_count(3));
    orders.assert_complete(&cluster);
    // A control group can be removed only when it is empty.
    cluster[3].kill();
}

#[test]
#[ignore = "gate, release"]
fn growing() {
    let mut cluster = Cluster::start(&[]);
    let mut orders = Orders::create(&cluster);
    let mut operator = Operator::new("Growing", &cluster);

    operator.by_hand("Start node 4");
    cluster.add_node(3).set_only_role("broker");
    cluster[4].start();
    assert!(operator.run("--dry-run").contains("would reassign"));
    assert_eq!(cluster.replica_count(4), 0);
    operator.run("cluster rebalance");
    operator.finish();

    wait_healthy(&cluster, 4);
    wait_equal("the replicas", [6; 4], || {
        [1, 2, 3, 4].map(|it| cluster.replica_count(it))
    });
    orders.assert_complete(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn an_upgrade() {
    upgrade_from(&broker_binary());
}

#[test]
#[ignore = "long: upgrade"]
fn an_upgrade_from_a_release() {
    upgrade_from(&std::env::var("RINGMAIN_RELEASED_BINARY").expect("RINGMAIN_RELEASED_BINARY"));
}

fn upgrade_from(binary: &str) {
    let mut cluster = Cluster::configure(3, None, &[]);
    for node in &mut cluster.nodes {
        binary.clone_into(&mut node.binary);
    }
    cluster.revive();
    cluster.wait_healthy();
    let mut orders = Orders::create(&cluster);
    let mut operator = Operator::new("An upgrade", &cluster);

    (0..2).for_each(|_| operator.repeat_next(3));
    for id in 1..=3 {
        operator.node = id;
        operator.by_hand("apt-get install");
        cluster[id].binary = broker_binary();
        operator.run("--can-stop");
        operator.by_hand("systemctl restart");
        cluster[id].stop();
        orders.write();
        cluster[id].start();
    }
    operator.run_until("cluster status", |it| it.contains(HEALTHY));
    operator.run("cluster elect-leaders");
    operator.finish();

    cluster.wait_preferred_leaders();
    orders.assert_complete(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_disaster_recovery_drill() {
    let (primary, standby) = (drill::start_cluster(), drill::start_cluster());
    drill::grant_rights(&primary);
    let mut shop = Shop::create(&primary);
    shop.write(&primary);
    shop.consume(&primary);
    let mut operator = Operator::new("A disaster recovery drill", &primary);
    operator.add_profile("standby", &standby);
    for (name, cluster) in [("primary", &primary), ("standby", &standby)] {
        for user in [ADMIN, drill::LINK] {
            operator.add_file(&format!("{name}-{user}.conf"), &cluster.tls_config(user));
        }
    }

    operator.run("link create");
    for (name, to, from) in [
        ("standby", &standby, &primary),
        ("primary", &primary, &standby),
    ] {
        operator.run_until("link status", |it| it.contains("caught up"));
        shop.write(from);
        operator.by_hand("Stop the clients");
        operator.run("link promote");
        operator.by_hand(&format!("Start the clients against the {name}"));
        shop.write(to);
        shop.consume(to);
        if name == "standby" {
            drill::assert_unfit_links_are_refused(to, from);
        }
        let topic_id = || describe_topic(&mut from[1].wire(), "orders").topic_id;
        let former_id = topic_id();
        operator.run("link reverse");
        assert!(!from.run("topic list").contains("uncopied"));
        assert_eq!(topic_id(), former_id);
        assert_eq!(to.json("link status"), json!({"links": []}));
        assert_eq!(from.json("link status dr")["state"], "copying");
        Shop::assert_write_fails(from);
    }
    operator.finish();

    shop.write(&primary);
    shop.consume(&primary);
    shop.assert_complete(&primary);
    shop.assert_complete(&standby);
    standby.run("link verify dr");
}
