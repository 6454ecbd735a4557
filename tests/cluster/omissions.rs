//! While a node is down, a command does all that it was asked for, or fails and names what is missing.

use crate::harness::node::CLIENT_PORT;
use crate::harness::{Cluster, wait_until};

#[test]
#[ignore = "gate"]
fn commands_name_the_partitions_coordinators_and_nodes_that_are_down() {
    let mut cluster = Cluster::start(&[
        ("offsets.topic.replication.factor", "1"),
        ("offsets.topic.num.partitions", "3"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
        ("transaction.state.log.num.partitions", "3"),
        ("min.insync.replicas", "1"),
    ]);
    cluster.run("topic create t -p 3 -r 1");
    // One for each partition of the offsets topic.
    let groups = ["a", "b", "c"];
    for group in groups {
        cluster.run(&format!("group reset-offsets {group} --topic t --to start"));
    }
    // This creates the topic of the transaction coordinators.
    cluster.command("txn describe none").output().unwrap();
    let partitions = cluster.json("topic describe t")["partitions"].take();
    let lost = (0..3).find(|it| partitions[it]["leader"] == 3).unwrap();
    let (led, node_3) = ((lost + 1) % 3, cluster[3].address(CLIENT_PORT).to_string());
    let is_elsewhere =
        |it: &&str| cluster.json(&format!("group describe {it}"))["coordinator"] != *node_3;
    let group = groups.into_iter().find(is_elsewhere).unwrap();

    cluster[3].kill();
    wait_until("the fencing", || {
        cluster
            .brokers_up()
            .all(|it| it.metadata().brokers.len() == 2)
    });
    let no_leader = format!("partition {lost} of `t` has no leader");
    let reset = format!("group reset-offsets {group} --topic t");
    for (line, stdout, stderr) in [
        (
            &*format!("{reset} --to end -p {led},{lost}"),
            "",
            &*no_leader,
        ),
        (&format!("{reset} --to -1"), "", &no_leader),
        (&format!("{reset} --shift-by 1"), "", &no_leader),
        (
            &format!("txn abort --topic t -p {lost} --start-offset 0"),
            "",
            &no_leader,
        ),
        ("txn find-hanging --topic t", "", &no_leader),
        (
            "txn list",
            "",
            "`__transaction_state` has 1 partition offline",
        ),
        (
            "group list",
            "GROUP",
            "`__consumer_offsets` has 1 partition offline",
        ),
        ("config get node.id", "node.id", "left out: 3"),
        ("config log-level root=info", "root", "left out: 3"),
        ("disk list", "online", "node 3 is down"),
    ] {
        let output = cluster.command(line).output().unwrap();
        let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
        assert!(
            out.contains(stdout) && out.is_empty() == stdout.is_empty(),
            "{line}: {out}"
        );
        assert!(err.contains(stderr), "{line}: {err}");
    }
    assert_eq!(
        cluster.json(&format!("{reset} --to end -p {led}"))[0]["partition"],
        led
    );
    cluster.run("config get node.id --broker 1");
}
