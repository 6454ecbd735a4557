//! A cluster node fails to start. Each test follows the advice in the error message, and then produces and consumes.
//!
//! `restores`, `bad_input`, `dedicated` and `disk_failures` do the same for their own error messages.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::UnregisterBrokerRequest;
use serde_json::Value;

use crate::bootstrap_servers::set_servers;
use crate::harness::disk::copy_over;
use crate::harness::node::{CONTROLLER_PORT, Node};
use crate::harness::requests::NO_LEADER;
use crate::harness::{Cluster, wait_for, wait_until};
use crate::restores::{assert_holds, write};
use crate::support::sized;

const VOTERS: &str = "controller.quorum.voters";
const QUORUM_LOG: &str = "metadata/quorum.log";

/// An action on the cluster while the node under test is down.
type Step = fn(&mut Cluster);

/// Checks with a new topic whose only replica is on this node.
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
    // With every address wrong, no voter can make the node exit.
    node.set(VOTERS, &format!("1@{two},2@{three},3@{one}"));
    node.spawn();
    node.wait_log(&["node 1 answers there", "correct the address"]);
    node.stop();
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

/// Node 3 is the only voter. Broker 1 has stopped before the topic `later` was created, so its metadata is older.
fn stopped_with_one_voter(has_both_roles: bool) -> Cluster {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.dedicate_controllers(2);
    if has_both_roles {
        let listeners = cluster[3].listeners();
        cluster[3].set("process.roles", "broker,controller");
        cluster[3].set("listeners", &listeners);
        set_servers(&mut cluster, 3, &[3]);
    }
    cluster.revive();
    cluster.create("t", &[1, 2], &[("retention.ms", "123456789")]);
    write(&cluster, "t", "old");
    cluster[1].stop();
    cluster.create("later", &[2], &[("min.insync.replicas", "1")]);
    cluster.write("later", "old");
    cluster[3].kill();
    cluster[2].kill();
    cluster
}

fn recover_line(node: &Node, option: &str) -> String {
    let dir = node.data_dir.display();
    format!("cluster recover {option} --data-dir {dir}")
}

fn copy_newest_metadata(cluster: &Cluster) {
    let newest = [2, 1].into_iter().max_by_key(|id| {
        let report = cluster.json(&recover_line(&cluster[*id], "--dry-run"));
        (report["term"].as_u64(), report["index"].as_u64())
    });
    let [from, to] = [newest.unwrap(), 3].map(|id| cluster[id].data_dir.join(QUORUM_LOG));
    fs::copy(from, to).unwrap();
}

fn recover_only_voter(cluster: &mut Cluster) {
    let mut recover = cluster.command(&recover_line(&cluster[3], "--yes"));
    let said = String::from_utf8(recover.output().unwrap().stderr).unwrap();
    assert!(said.contains("the other nodes as they are"), "{said}");
    cluster.revive();
    for topic in ["t", "later"] {
        write(cluster, topic, "new");
        assert_holds(cluster, topic, &["old", "new"]);
    }
    assert!(cluster.run("topic describe t").contains("123456789"));
}

fn take_the_metadata_of_a_broker(has_both_roles: bool) {
    let mut cluster = stopped_with_one_voter(has_both_roles);
    cluster[3].damage_metadata();
    let advice = "Copy the metadata/quorum.log with the highest term and index";
    cluster[3].assert_refused(&["the metadata is damaged", advice]);
    if !has_both_roles {
        let dir = cluster[3].data_dir.display();
        let mut rebuild = cluster.command(&format!("cluster rebuild-metadata --yes {dir}"));
        let said = String::from_utf8(rebuild.output().unwrap().stderr).unwrap();
        assert!(said.contains(advice), "{said}");
    }
    copy_newest_metadata(&cluster);
    cluster[3].assert_refused(&["a copy of node 2's", "cluster recover"]);
    recover_only_voter(&mut cluster);
}

#[test]
#[ignore = "gate, release"]
fn the_only_voter_takes_the_metadata_of_a_broker() {
    for has_both_roles in sized(vec![false], vec![false, true]) {
        take_the_metadata_of_a_broker(has_both_roles);
    }
}

/// Returns all files below `dir`, with their contents.
fn files_below(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    let files = paths.flat_map(|path| match path.is_dir() {
        true => files_below(&path),
        false => BTreeMap::from([(path.clone(), fs::read(path).unwrap())]),
    });
    files.collect()
}

#[test]
#[ignore = "gate"]
fn the_only_controller_changes_nothing_without_its_metadata_or_identity() {
    let mut cluster = stopped_with_one_voter(false);
    let (dir, aside) = (
        &cluster[3].data_dir,
        cluster[3].data_dir.with_extension("aside"),
    );
    let (dir, missing) = (dir.clone(), "quorum.log is missing");
    for (name, message) in [
        (QUORUM_LOG, missing),
        ("metadata", missing),
        ("ringmain.json", "no ringmain.json"),
    ] {
        fs::rename(dir.join(name), &aside).unwrap();
        let before = files_below(&dir);
        cluster[3].assert_refused(&[message, "Nothing was changed"]);
        assert!(files_below(&dir) == before, "{name}");
        fs::rename(&aside, dir.join(name)).unwrap();
    }
    cluster[3].start();
    cluster[3].kill();

    fs::remove_file(dir.join(QUORUM_LOG)).unwrap();
    let advice = "Copy the metadata/quorum.log with the highest term and index";
    cluster[3].assert_refused(&[missing, advice]);
    copy_newest_metadata(&cluster);
    recover_only_voter(&mut cluster);
}

#[test]
#[ignore = "gate"]
fn controllers_without_their_metadata_copy_it_and_found_no_cluster() {
    let mut cluster = Cluster::configure(4, None, &[]);
    cluster.dedicate_controllers(1);
    cluster.revive();
    cluster.create("t", &[1], &[]);
    write(&cluster, "t", "old");
    cluster.end_all(libc::SIGKILL);
    let path = |cluster: &Cluster, id: i32, name| cluster[id].data_dir.join(name);
    let identities =
        |it: &Cluster| [2, 3, 4].map(|id| fs::read(path(it, id, "ringmain.json")).unwrap());
    let before = identities(&cluster);
    for id in 2..=4 {
        fs::rename(path(&cluster, id, QUORUM_LOG), path(&cluster, id, "aside")).unwrap();
        cluster[id].spawn();
    }
    cluster[2].wait_log(&["the file is missing"]);
    cluster[2].wait_log(&["not ready", "waiting for a quorum"]);
    for id in [3, 4] {
        cluster[id].kill();
        fs::rename(path(&cluster, id, "aside"), path(&cluster, id, QUORUM_LOG)).unwrap();
    }
    cluster.revive();
    assert!(identities(&cluster) == before);
    assert_holds(&cluster, "t", &["old"]);
}

#[test]
#[ignore = "gate, release"]
fn the_only_controller_replaces_the_cluster_that_it_has_founded_on_a_new_disk() {
    let mut cluster = stopped_with_one_voter(false);
    cluster[3].wipe();
    cluster[3].start();
    cluster[2].assert_refused(&["the data directory of node 2 has cluster id"]);
    cluster[3].stop();
    let [from, to] = [2, 3].map(|id| cluster[id].data_dir.join("ringmain.json"));
    let read = |path| serde_json::from_slice::<Value>(&fs::read(path).unwrap()).unwrap();
    let mut identity = read(&to);
    identity["cluster.id"] = read(&from)["cluster.id"].take();
    fs::write(&to, identity.to_string()).unwrap();
    copy_newest_metadata(&cluster);
    recover_only_voter(&mut cluster);
}

#[test]
#[ignore = "gate, release"]
fn one_of_two_voters_gets_its_metadata_from_the_other() {
    let mut cluster = Cluster::configure(2, None, &[]);
    cluster.dedicate_controllers(0);
    cluster.add_node(2).set_only_role("broker");
    cluster.revive();
    cluster.create("t", &[3], &[("min.insync.replicas", "1")]);
    write(&cluster, "t", "old");

    // The surviving voter's metadata must be at least as new as the broker's.
    cluster[3].stop();
    let kept = cluster.controller();
    let damaged = 3 - kept;
    cluster[damaged].kill();
    cluster[kept].kill();
    let [from, to] = [kept, damaged].map(|id| cluster[id].data_dir.join(QUORUM_LOG));
    fs::copy(from, &to).unwrap();
    cluster[damaged].assert_refused(&["a copy of node", "empty that file"]);
    fs::write(to, "").unwrap();
    set_servers(&mut cluster, damaged, &[damaged]);
    cluster[damaged].assert_refused(&["the metadata is damaged", "other voters, list them"]);
    set_servers(&mut cluster, damaged, &[1, 2]);
    cluster[damaged].spawn();
    cluster[damaged].wait_log(&["If the others are too few", "cluster recover"]);
    cluster.run(&recover_line(&cluster[kept], "--yes"));
    cluster.revive();
    cluster.wait_healthy();
    write(&cluster, "t", "new");
    assert_holds(&cluster, "t", &["old", "new"]);
}

#[test]
#[ignore = "gate, release"]
fn a_last_copy_is_salvaged_with_the_option_that_its_reason_gives() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[2, 1], &[("min.insync.replicas", "1")]);
    cluster[1].stop();
    cluster.wait_state("t", 2, &[2]);
    for value in ["before the damage", "in the damage", "after the damage"] {
        cluster.write("t", value);
    }
    cluster[2].kill();
    let log = fs::read(cluster[2].data_dir.join("core-000/commit-1.log")).unwrap();
    let position = memchr::memmem::find(&log, b"in the damage").unwrap();
    cluster[2].damage_commit_log(position as u64);
    cluster.revive();
    cluster.wait_state("t", NO_LEADER, &[]);
    let option = wait_for("the reason", || {
        let status = cluster[2].get("/v1/status").1;
        let option = status.split('`').find(|it| it.starts_with("--last-copy"));
        option.map(str::to_owned).ok_or(status)
    });

    cluster[2].stop();
    let dir = cluster[2].data_dir.display();
    cluster.run(&format!("log salvage {dir} --yes {option}"));
    cluster.revive();
    cluster.run("topic alter t -c unclean.leader.election.enable=true");
    cluster.wait_healthy();
    cluster.write("t", "new");
    let kept = ["before the damage", "after the damage", "new"];
    assert_eq!(cluster.read("t"), kept);
}
