//! Core pools in a cluster whose nodes differ.

use serde_json::{Value, json};

use crate::harness::node::ADMIN_PORT;
use crate::harness::{Cluster, wait_equal};

#[test]
#[ignore = "gate"]
fn a_node_without_the_pool_uses_its_ordinary_cores_and_says_so() {
    let mut cluster = Cluster::configure(3, None, &[("ringmain.shards", "2")]);
    cluster[1].set("ringmain.pool.fast.cores", "1");
    cluster[2].set("ringmain.pool.fast.cores", "0");
    cluster[2].set("ringmain.pool.fast.listeners", "INTERNAL");
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("t", &[2, 1, 3], &[("ringmain.pool", "fast")]);
    cluster.write("t", "a");
    let admin = cluster[1].address(ADMIN_PORT);
    let describe = format!("topic describe t --admin {admin}");
    wait_equal("the replicas' pools", json!(["fast", "fast", null]), || {
        let described = cluster.json(&describe);
        let cores = described["cores"].as_array().unwrap().iter();
        cores.map(|it| it["pool"].clone()).collect::<Value>()
    });
    cluster.write("t", "b");
    assert_eq!(cluster.read("t"), ["a", "b"]);

    let warning = "there is no pool `fast`, so topic `t` runs on the ordinary cores";
    cluster[3].wait_log(&[warning]);
    let described = cluster.run(&describe);
    assert!(
        described.contains(&format!("broker 3: {warning}")),
        "{described}"
    );
    let status = cluster.json(&format!("cluster status --cores --admin {admin}"));
    let nodes = &status["nodes"];
    assert_eq!(nodes[0]["cores"][1]["pool"], "fast", "{status}");
    assert_eq!(nodes[1]["cores"][0]["topics"][0]["topic"], "t", "{status}");
    assert_eq!(nodes[1]["warnings"], json!([]));
    assert!(
        nodes[2]["warnings"][0]
            .as_str()
            .unwrap()
            .starts_with(warning)
    );

    cluster[3].kill();
    let status = cluster.run(&format!("cluster status --cores --admin {admin}"));
    for line in ["cores of broker 2 (", "cores of broker 3 are not shown"] {
        assert!(status.contains(line), "{status}");
    }
}
