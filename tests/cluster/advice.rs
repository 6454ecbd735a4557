//! A node of a cluster is refused; the test does what the message says, and then produces and consumes.
//!
//! `restores`, `bad_input`, `dedicated` and `disk_failures` do so for the messages of their subjects.

use std::fs;
use std::path::PathBuf;

use kafka_protocol::messages::UnregisterBrokerRequest;

use crate::bootstrap_servers::set_servers;
use crate::harness::disk::copy_over;
use crate::harness::node::{CONTROLLER_PORT, Node};
use crate::harness::{Cluster, wait_until};
use crate::restores::{assert_holds, write};

const VOTERS: &str = "controller.quorum.voters";
const QUORUM_LOG: &str = "metadata/quorum.log";

/// Works on the cluster while the node of the test is down.
type Step = fn(&mut Cluster);

/// With a new topic that only this node has.
pub fn assert_serves(cluster: &Cluster, id: i32) {
    cluster.create("own", &[id], &[("min.insync.replicas", "1")]);
    write(cluster, "own", "new");
    assert_holds(cluster, "own", &["new"]);
}

/// Node 3 has two directories, and leads `t`, which has a record.
fn start(replicas: &[i32]) -> Cluster {
    let mut cluster = Cluster::configure(3, None, &[]);
    let dirs = dirs_of(&cluster[3]).map(|it| it.display().to_string());
    cluster[3].set("log.dirs", &dirs.join(","));
    cluster.revive();
    cluster.wait_healthy();
    cluster.create("t", replicas, &[("min.insync.replicas", "1")]);
    cluster.write("t", "record");
    cluster
}

fn dirs_of(node: &Node) -> [PathBuf; 2] {
    [node.data_dir.clone(), node.data_dir.with_extension("b")]
}

fn remove(cluster: &Cluster, file: &str) {
    fs::remove_file(cluster[3].data_dir.join(file)).unwrap();
}

fn rebuild(cluster: &mut Cluster) {
    let [a, b] = dirs_of(&cluster[3]).map(|it| it.display().to_string());
    cluster.run(&format!("cluster rebuild-metadata --yes --member {a} {b}"));
}

/// Node 3 is refused with each message in turn. Each remedy keeps the records of `t`.
fn follow(cluster: &mut Cluster, rows: &[(Step, &[&str], Step)]) {
    let mut values = vec!["record"];
    for (cause, words, remedy) in rows {
        println!("{words:?}");
        cluster[3].stop();
        cause(cluster);
        cluster[3].assert_refused(words);
        remedy(cluster);
        cluster[3].start();
        cluster.wait_healthy();
        write(cluster, "t", "record");
        values.push("record");
        assert_holds(cluster, "t", &values);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_member_returns_with_the_partitions_that_only_it_has() {
    let rows: [(Step, &[&str], Step); 7] = [
        (
            |it| fs::remove_dir_all(it[3].data_dir.join("metadata")).unwrap(),
            &["--member"],
            |it| {
                fs::create_dir(it[3].data_dir.join("metadata")).unwrap();
                rebuild(it);
            },
        ),
        (
            |it| it[3].unset(VOTERS),
            &["a cluster of several nodes", VOTERS],
            |it| {
                let voters = it.voters(3);
                it[3].set(VOTERS, &voters);
            },
        ),
        (
            |it| it[3].unset(VOTERS),
            &["a cluster of several nodes", "bootstrap.servers"],
            |it| set_servers(it, 3, &[1, 2]),
        ),
        (
            |it| {
                set_servers(it, 3, &[3]);
                it[3].damage_metadata();
            },
            &["the metadata is damaged", "lists the other nodes"],
            |it| set_servers(it, 3, &[1, 2, 3]),
        ),
        (
            |it| remove(it, QUORUM_LOG),
            &["is missing or empty", "create an empty metadata/quorum.log"],
            |it| fs::write(it[3].data_dir.join(QUORUM_LOG), "").unwrap(),
        ),
        (
            |it| remove(it, "ringmain.json"),
            &["no ringmain.json", "rebuild-metadata"],
            rebuild,
        ),
        (
            |it| remove(it, "metadata/replica-dirs"),
            &["replica-dirs cannot be read", "rebuild-metadata"],
            rebuild,
        ),
    ];
    follow(&mut start(&[3]), &rows);
}

#[test]
#[ignore = "gate, release"]
fn a_member_whose_metadata_does_not_fit_starts_empty() {
    let start_empty: Step = |it| {
        for dir in dirs_of(&it[3]) {
            fs::remove_dir_all(dir).unwrap();
        }
    };
    let restore_old_metadata: Step = |it| {
        let metadata = it[3].data_dir.join("metadata");
        let backup = it[3].data_dir.with_extension("backup");
        copy_over(&metadata, &backup);
        it[3].start();
        it.wait_healthy();
        it[3].kill();
        copy_over(&backup, &metadata);
    };
    let words = ["lacks entries", "all of this node's data directories"];
    let mut cluster = start(&[3, 1, 2]);
    follow(&mut cluster, &[(restore_old_metadata, &words, start_empty)]);

    // Metadata that was rebuilt by mistake does not disturb the others.
    cluster[3].stop();
    cluster[3].damage_metadata();
    let [a, b] = dirs_of(&cluster[3]).map(|it| it.display().to_string());
    cluster.run(&format!("cluster rebuild-metadata --yes {a} {b}"));
    cluster[3].spawn();
    cluster[3].wait_log(&["differs from that of", "start this node empty"]);
    cluster[3].kill();
    start_empty(&mut cluster);
    cluster.revive();
    cluster.wait_healthy();
    write(&cluster, "t", "last");
    assert_holds(&cluster, "t", &["record", "record", "last"]);
}

#[test]
#[ignore = "gate, release"]
fn a_new_node_joins_once_its_mistakes_are_corrected() {
    let mut cluster = Cluster::start(&[("broker.session.timeout.ms", "2000")]);
    let [one, two, three] = [1, 2, 3].map(|id| cluster[id].address(CONTROLLER_PORT));
    let (voters, own) = (
        cluster.voters(3),
        cluster.add_node(3).address(CONTROLLER_PORT),
    );
    cluster[3].stop();
    copy_over(&cluster[3].data_dir, &cluster[4].data_dir);
    cluster[3].start();
    let node = &mut cluster[4];
    node.set("node.id", "3");
    node.set(VOTERS, &format!("1@{one},2@{two},3@{own}"));
    node.assert_refused(&["duplicate node id", "own node.id and an empty directory"]);
    node.set("node.id", "4");
    node.wipe();
    node.set(VOTERS, &format!("1@{one},2@{three},3@{two}"));
    node.assert_refused(&["voters disagree", "use the same list"]);
    node.set(VOTERS, &voters);
    node.start();

    node.pause();
    let request = UnregisterBrokerRequest::default().with_broker_id(4.into());
    wait_until("node 4 is unregistered", || {
        cluster[1].wire().call(0, &request).error_code == 0
    });
    cluster[4].revive();
    assert_eq!(cluster[4].wait_exit(), Some(1));
    cluster[4].wait_log(&["was unregistered", "start it again"]);
    cluster[4].start();
    assert_serves(&cluster, 4);
}
