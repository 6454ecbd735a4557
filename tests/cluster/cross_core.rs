//! Replication sends no messages between cores.

use std::thread;
use std::time::Duration;

use crate::harness::{Cluster, wait_equal};

#[test]
#[ignore = "gate, release"]
fn the_pings_of_followers_stay_on_their_cores() {
    let cluster = Cluster::start(&[
        ("ringmain.shards", "8"),
        ("ringmain.commit.log.bytes", "4194304"),
    ]);
    cluster.run("topic create t -p 24 -r 3");
    cluster.wait_healthy();
    let messages = || -> f64 {
        cluster
            .up()
            .map(|it| it.metric("cross_core_messages_total"))
            .sum()
    };
    // New connections are passed to their cores at first.
    wait_equal("the messages during two pings", 0.0, || {
        let before = messages();
        thread::sleep(Duration::from_millis(2_500));
        messages() - before
    });
}
