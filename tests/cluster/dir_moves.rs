//! Leaders and followers move between the disks of their nodes.

use std::path::PathBuf;

use crate::harness::Cluster;
use crate::support::log_dirs::{move_to, places, wait_settled};

const TOPIC: &str = "orders";
const REPLICA_NOT_AVAILABLE: i16 = 9;

fn dirs(cluster: &Cluster, node: i32) -> [PathBuf; 2] {
    ["a", "b"].map(|name| cluster[node].data_dir.join(name))
}

#[test]
fn replicas_change_their_disks_and_stay_in_sync() {
    let mut cluster = Cluster::configure(3, None, &[]);
    for node in 1..=3 {
        let [a, b] = dirs(&cluster, node);
        cluster[node].set("log.dirs", &format!("{},{}", a.display(), b.display()));
    }
    cluster.revive();
    cluster.wait_healthy();
    cluster.create(TOPIC, &[1, 2], &[]);
    cluster.wait_state(TOPIC, 1, &[1, 2]);
    let mut written = Vec::new();
    let mut write = |cluster: &Cluster| {
        let value = written.len().to_string();
        cluster.write(TOPIC, &value);
        written.push(value);
    };
    for node in [2, 1, 2, 1] {
        let wire = &mut cluster[node].wire();
        let [present, _] = places(wire, TOPIC, 0);
        let mut others = dirs(&cluster, node).into_iter();
        let target = others.find(|it| Some(it) != present.as_ref()).unwrap();
        assert_eq!(move_to(wire, TOPIC, 0, &target), 0);
        while places(wire, TOPIC, 0)[1].is_some() {
            write(&cluster);
        }
        wait_settled(wire, TOPIC, 0, &target);
        write(&cluster);
    }

    // As kafka-reassign-partitions does it.
    let [_, b] = dirs(&cluster, 3);
    let code = move_to(&mut cluster[3].wire(), TOPIC, 0, &b);
    assert_eq!(code, REPLICA_NOT_AVAILABLE);
    assert_eq!(cluster[1].reassign(TOPIC, 0, Some(&[1, 2, 3])), 0);
    cluster.wait_state(TOPIC, 1, &[1, 2, 3]);
    assert_eq!(places(&mut cluster[3].wire(), TOPIC, 0), [Some(b), None]);

    cluster[1].kill();
    cluster.wait_state(TOPIC, 2, &[2, 3]);
    write(&cluster);
    assert_eq!(cluster.read(TOPIC), written);
}
