//! Tiered storage, in a directory. The ignored tests repeat some with MinIO, and `clouds` with Azure and Google.

mod absences;
mod clouds;
mod copies;
mod pace;
mod restrictions;
mod reversal;
mod schemas;

use std::fs;
use std::process::Command;

use kafka_protocol::ResponseError::{KafkaStorageError, OffsetNotAvailable};
use kafka_protocol::messages::OffsetForLeaderEpochRequest;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use rdkafka::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use crate::clients;
use crate::harness::disk::flip;
use crate::harness::node::{CLIENT_PORT, Node};
use crate::harness::object_store::{ObjectStore, SECRET};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::last_epochs::{Fetched, fetch_after};
use crate::share_groups;
use crate::support::batch::{Batch, Received, now_ms};
use crate::support::calls::{self, EARLIEST, FETCH_BY_NAME, MAX_TIMESTAMP, code};
use crate::support::groups;
use crate::support::share::{ACCEPT, RELEASE, start_offset};

const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

const TIERED: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("segment.bytes", "1048576"),
    ("local.retention.bytes", "1"),
];

type NewStore = fn(&Cluster) -> ObjectStore;

fn directory(_: &Cluster) -> ObjectStore {
    ObjectStore::directory()
}

fn start(nodes: i32, new_store: NewStore) -> (Cluster, ObjectStore) {
    let cluster = configure(nodes);
    let store = new_store(&cluster);
    (start_on(cluster, &store), store)
}

fn configure(nodes: i32) -> Cluster {
    let factor = nodes.to_string();
    let settings = [
        ("default.replication.factor", &*factor),
        ("offsets.topic.replication.factor", &*factor),
        ("transaction.state.log.replication.factor", &*factor),
        ("transaction.state.log.min.isr", "1"),
        ("min.insync.replicas", "1"),
    ];
    Cluster::configure(nodes, None, &settings)
}

fn start_on(mut cluster: Cluster, store: &ObjectStore) -> Cluster {
    cluster.nodes.iter_mut().for_each(|it| store.configure(it));
    cluster.set_racks();
    cluster.revive();
    // The status of a sole node has no cluster.
    if cluster.nodes.len() > 1 {
        cluster.wait_healthy();
    }
    cluster
}

/// Returns a batch of three records. Three such batches fill a segment.
fn large_batch() -> Batch {
    Batch::sized(3, 100_000)
}

#[test]
#[ignore = "gate, release"]
fn a_fetch_diverges_in_an_epoch_that_only_the_store_has() {
    let (mut cluster, _store) = start(3, directory);
    cluster.create("t", &[1, 2, 3], TIERED);
    fill(&cluster, 1);
    cluster[1].stop();
    cluster.wait_state("t", 2, &[2, 3]);
    fill(&cluster, 6);
    wait_local_start(&cluster, 18);
    for node in [&cluster[3], &cluster[2]] {
        wait_until("one local segment", || node.segments("t-0").len() == 1);
        for (offset, expected) in [
            // First, since a remote read would load the manifest.
            (21, Fetched::Diverging(0, 3)),
            (6, Fetched::Diverging(0, 3)),
            (3, Fetched::Records),
        ] {
            wait_equal("the response", expected, || fetch_after(node, offset, 0));
        }
    }
}

#[test]
#[ignore = "gate, release"]
fn no_replica_guesses_the_end_of_a_remote_epoch_while_the_store_is_down() {
    let (mut cluster, mut store) = start(3, directory);
    cluster.create("t", &[1, 2, 3], TIERED);
    fill(&cluster, 1);
    cluster[1].stop();
    cluster.wait_state("t", 2, &[2, 3]);
    fill(&cluster, 6);
    wait_local_start(&cluster, 18);
    cluster[1].start();
    cluster.wait_state("t", 2, &[1, 2, 3]);
    for node in &cluster.nodes {
        wait_until("one local segment", || node.segments("t-0").len() == 1);
    }
    let (_, epoch) = listed(&cluster[2], EARLIEST_LOCAL).unwrap();
    store.stop();
    // A restart makes the nodes drop their cached manifests.
    for (id, leader) in [(1, 2), (2, 1)] {
        cluster[id].stop();
        cluster[id].start();
        cluster.wait_state("t", leader, &[1, 2, 3]);
    }
    let nodes = [&cluster[1], &cluster[2]];
    for node in nodes {
        wait_equal("local records", Fetched::Records, || {
            fetch_after(node, 18, epoch)
        });
        assert_eq!(fetch_after(node, 21, 0), Fetched::Nothing);
    }
    let leader = &cluster[1];
    assert_eq!(end_of_epoch(leader, epoch), Ok((epoch, 21)));
    assert_eq!(end_of_epoch(leader, 0), Err(OffsetNotAvailable.code()));
    store.resume();
    wait_equal("the end of epoch 0", Ok((0, 3)), || end_of_epoch(leader, 0));
    for node in nodes {
        wait_equal("the divergence", Fetched::Diverging(0, 3), || {
            fetch_after(node, 21, 0)
        });
    }
}

/// The epoch and its end by OffsetForLeaderEpoch, or the error.
fn end_of_epoch(node: &Node, epoch: i32) -> Result<(i32, i64), i16> {
    let partition = OffsetForLeaderPartition::default().with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(calls::name("t"))
        .with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    let response = node.wire().call(4, &request);
    let found = &response.topics[0].partitions[0];
    match found.error_code {
        0 => Ok((found.leader_epoch, found.end_offset)),
        code => Err(code),
    }
}

fn fill(cluster: &Cluster, batches: usize) {
    (0..batches).for_each(|_| _ = cluster.append("t", &large_batch()));
}

/// The offset and the leader epoch, or the error.
fn listed(node: &Node, timestamp: i64) -> Result<(i64, i32), i16> {
    let request = calls::list_offsets_request("t", 0, timestamp).with_timeout_ms(60_000);
    let found = node
        .wire()
        .call(10, &request)
        .topics
        .remove(0)
        .partitions
        .remove(0);
    match found.error_code {
        0 => Ok((found.offset, found.leader_epoch)),
        code => Err(code),
    }
}

fn wait_local_start(cluster: &Cluster, offset: i64) {
    wait_equal("the local start", Ok(offset), || {
        listed(cluster.leader("t"), EARLIEST_LOCAL).map(|it| it.0)
    });
}

/// Reads as a consumer in the node's rack, and must never get OFFSET_OUT_OF_RANGE.
fn read(node: &Node, mut offset: i64, end: i64) -> Vec<Received> {
    let mut all = Vec::new();
    wait_until("the records", || {
        let request = calls::fetch_request("t", 0, offset)
            .with_rack_id(calls::text(node.setting("broker.rack")));
        let found = node
            .wire()
            .call(FETCH_BY_NAME, &request)
            .responses
            .remove(0)
            .partitions
            .remove(0);
        assert_ne!(found.error_code, code::OFFSET_OUT_OF_RANGE, "{offset}");
        all.extend(calls::batches(&found));
        offset = all
            .last()
            .map_or(offset, |it: &Received| it.last_offset() + 1);
        offset >= end
    });
    all
}

fn bases(batches: &[Received]) -> Vec<i64> {
    batches.iter().map(|it| it.base_offset).collect()
}

fn every_batch(from: i64, end: i64) -> Vec<i64> {
    (from..end).step_by(3).collect()
}

/// The first letter of each record from offset 0 on, as librdkafka reads them.
fn initials(cluster: &Cluster, topic: &str, count: usize) -> String {
    let (consumer, mut found) = (
        clients::consumer(&cluster.bootstrap(), topic, 1),
        String::new(),
    );
    clients::consume(&consumer, count, TIMEOUT, |it| {
        assert_eq!(it.offset(), found.len() as i64);
        found.push(it.payload().unwrap()[0].into());
    });
    found
}

fn has_text(store: &ObjectStore, suffix: &str, text: &str) -> bool {
    let mut objects = store.objects(suffix).into_iter().flat_map(fs::read);
    objects.any(|it| String::from_utf8_lossy(&it).contains(text))
}

fn cluster_id(cluster: &Cluster) -> String {
    let status: Value = serde_json::from_str(&cluster[1].get("/v1/status").1).unwrap();
    status["cluster_id"].as_str().unwrap().to_owned()
}

fn wait_catalog(store: &ObjectStore, topic: &str) {
    wait_until("the catalog", || {
        has_text(store, "metadata", &format!("{topic:?}"))
    });
}

/// Returns stdout and stderr of a command that must fail.
fn failure_of(cluster: &Cluster, line: &str) -> String {
    let output = cluster.command(line).output().unwrap();
    assert!(!output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
#[ignore = "gate, release"]
fn any_offset_and_time_is_found_on_leaders_and_followers() {
    let (mut cluster, _store) = start(3, directory);
    cluster.create("t", &[1, 2, 3], TIERED);
    let base_ms = now_ms() - 100_000;
    for step in [0, 1, 2, 3, 50, 5, 6, 7, 8, 9] {
        cluster.append("t", &large_batch().timestamp(base_ms + 100 * step));
    }
    wait_local_start(&cluster, 27);
    for node in &cluster.nodes {
        wait_until("one local segment", || node.segments("t-0").len() == 1);
        assert_eq!(bases(&read(node, 0, 30)), every_batch(0, 30));
        assert_eq!(bases(&read(node, 13, 30)), every_batch(12, 30));
    }
    let check = |node: &Node| {
        for (timestamp, offset) in [
            (EARLIEST, 0),
            (LATEST_TIERED, 26),
            (MAX_TIMESTAMP, 14),
            (base_ms + 250, 9),
            (base_ms + 850, 12),
        ] {
            wait_equal("ListOffsets", Ok((offset, 0)), || listed(node, timestamp));
        }
    };
    check(&cluster[1]);
    let status = cluster.json("tier status t");
    let partition = &status["partitions"][0];
    assert_eq!(partition["remote"]["lag_records"], 3, "{status}");
    assert!(
        partition["remote"]["size_bytes"].as_u64() > Some(2_700_000),
        "{status}"
    );
    assert!(cluster.run("topic describe t").contains("TIER END"));
    assert_eq!(cluster.run("consume t").lines().count(), 30);
    wait_until("the metric", || {
        cluster[1].metric("tier_remote_bytes") > 2.7e6
    });
    cluster[1].kill();
    check(cluster.leader("t"));
}

#[test]
#[ignore = "gate, release"]
fn a_share_group_gets_records_from_the_store_and_again_after_a_release() {
    let (cluster, _store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 7);
    wait_local_start(&cluster, 18);
    share_groups::start_at_zero(&cluster, "g", "t");
    let mut member = share_groups::member(&cluster, "g", "one", "t");
    assert_eq!(member.take(21), Vec::from_iter((0..21).map(|it| (it, 1))));
    assert_eq!(bases(&member.batches), every_batch(0, 21));
    assert_eq!(
        member.acknowledge(&[(0, 3, ACCEPT), (4, 4, RELEASE), (5, 20, ACCEPT)]),
        0
    );
    assert_eq!(member.take(1), [(4, 2)]);
    assert_eq!(member.acknowledge(&[(4, 4, ACCEPT)]), 0);
    assert_eq!(start_offset(&mut cluster[1].wire(), "g"), Some(21));
}

#[test]
#[ignore = "gate, release"]
fn librdkafka_skips_aborted_transactions_in_the_store() {
    let (cluster, _store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    let mut config = clients::config(&cluster.bootstrap());
    let producer: BaseProducer = config.set("transactional.id", "p").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    let value = vec![b'x'; 400_000];
    for key in ["kept", "aborted", "kept", "aborted", "kept"] {
        producer.begin_transaction().unwrap();
        for _ in 0..3 {
            producer
                .send(BaseRecord::to("t").key(key).payload(&value))
                .unwrap();
        }
        producer.flush(TIMEOUT).unwrap();
        match key {
            "kept" => producer.commit_transaction(TIMEOUT).unwrap(),
            _ => producer.abort_transaction(TIMEOUT).unwrap(),
        }
    }
    wait_until("both are remote", || {
        listed(&cluster[1], EARLIEST_LOCAL).is_ok_and(|it| it.0 >= 16)
    });
    let consumer = clients::consumer(&cluster.bootstrap(), "t", 1);
    clients::consume(&consumer, 9, TIMEOUT, |it| {
        assert_eq!(it.key(), Some(&b"kept"[..]))
    });
}

#[test]
#[ignore = "gate, release"]
fn a_new_replica_copies_only_the_local_part_and_knows_the_producers() {
    let (cluster, _store) = start(3, directory);
    let key = "follower.fetch.last.tiered.offset.enable";
    assert_eq!(
        calls::alter_brokers(&mut cluster[3].wire(), &["3"], key, "true"),
        [0]
    );
    let configs = [TIERED[0], TIERED[1], ("local.retention.bytes", "1500000")];
    cluster.create("t", &[1], &configs);
    let id = calls::init_producer_id(&mut cluster[1].wire(), 4)
        .producer_id
        .0;
    let first = large_batch().producer(id, 0, 0);
    cluster.append("t", &first);
    fill(&cluster, 12);
    wait_local_start(&cluster, 18);
    wait_equal("the tier end", Ok((35, 0)), || {
        listed(&cluster[1], LATEST_TIERED)
    });
    assert_eq!(cluster[1].reassign("t", 0, Some(&[1, 2, 3])), 0);
    cluster.wait_state("t", 1, &[1, 2, 3]);
    for (node, base) in [(2, "18.log"), (3, "36.log")] {
        let segments = cluster[node].segments("t-0");
        assert!(
            segments[0].to_str().unwrap().ends_with(base),
            "{segments:?}"
        );
    }
    assert_eq!(cluster[1].reassign("t", 0, Some(&[3])), 0);
    cluster.wait_state("t", 3, &[3]);
    assert_eq!(cluster.append("t", &first), 0, "the retry is recognized");
    assert_eq!(bases(&read(&cluster[3], 0, 39)), every_batch(0, 39));
}

fn deletion_frees_the_store(new_store: NewStore) {
    let (mut cluster, store) = start(1, new_store);
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 13);
    wait_local_start(&cluster, 36);
    let wait_objects = |count| wait_equal("the objects", count, || store.logs().len());
    wait_objects(4);
    cluster.run("topic delete-records t --before 10 --yes");
    cluster[1].kill();
    cluster[1].start();
    assert_eq!(cluster.offset("t", EARLIEST), 10);
    assert_eq!(listed(&cluster[1], 0), Ok((10, 0)));
    assert_eq!(
        calls::fetch(&mut cluster[1].wire(), "t", 0, 9).error_code,
        code::OFFSET_OUT_OF_RANGE
    );
    assert_eq!(bases(&read(&cluster[1], 10, 39)), every_batch(9, 39));
    wait_objects(3);
    cluster.run("topic alter t -c retention.bytes=1000000");
    wait_objects(1);
    assert_eq!(cluster.offset("t", EARLIEST), 27);
    assert!(cluster.run("tier verify").contains("intact"));

    let refusal = failure_of(&cluster, "topic alter t -c remote.storage.enable=false");
    assert!(
        refusal.contains("remote.log.delete.on.disable"),
        "{refusal}"
    );
    cluster
        .run("topic alter t -c remote.storage.enable=false -c remote.log.delete.on.disable=true");
    wait_equal("the log start", 36, || cluster.offset("t", EARLIEST));
    wait_objects(0);
    cluster.run("topic alter t -c remote.storage.enable=true -c segment.ms=100");
    wait_objects(1);
    cluster.run("topic delete t --yes");
    wait_equal("the last sweep", json!(0), || {
        cluster.json("tier status")["pending_deletions"].take()
    });
    assert_eq!(store.objects("manifest").len() + store.logs().len(), 0);
}

#[test]
#[ignore = "gate, release"]
fn deletion_frees_a_directory() {
    deletion_frees_the_store(directory);
}

#[test]
#[ignore = "gate, release"] // It needs MinIO.
fn minio_is_freed_by_deletion() {
    deletion_frees_the_store(ObjectStore::minio);
}

fn an_outage_loses_nothing(new_store: NewStore) {
    let (mut cluster, mut store) = start(1, new_store);
    // The first object takes several parts.
    cluster.create(
        "t",
        &[1],
        &[TIERED[0], ("segment.bytes", "9100000"), TIERED[2]],
    );
    fill(&cluster, 31);
    wait_local_start(&cluster, 90);
    cluster.run("topic alter t -c segment.bytes=1048576");
    store.stop();
    fill(&cluster, 6);
    cluster[1].kill();
    cluster[1].start();
    cluster[1].wait_log(&["the object store is unavailable"]);
    assert!(failure_of(&cluster, "tier status").contains("on node 1: the object store"));
    let remote = calls::fetch(&mut cluster.leader("t").wire(), "t", 0, 0);
    assert_eq!((remote.error_code, calls::batches(&remote).len()), (0, 0));
    let search = calls::list_offsets_request("t", 0, 0).with_timeout_ms(100);
    let found = cluster[1].wire().call(10, &search);
    assert_eq!(
        found.topics[0].partitions[0].error_code,
        code::REQUEST_TIMED_OUT
    );
    assert_eq!(listed(&cluster[1], EARLIEST), Ok((0, -1)));
    assert_eq!(bases(&read(&cluster[1], 90, 111)), every_batch(90, 111));
    wait_until("the lag", || {
        cluster[1].metric("tier_upload_lag_bytes") > 1e6
    });
    store.resume();
    wait_local_start(&cluster, 108);
    assert_eq!(bases(&read(&cluster[1], 0, 111)), every_batch(0, 111));

    // With a working object store, the first response after a restart has the leader epoch.
    cluster[1].kill();
    cluster[1].set("remote.fetch.max.wait.ms", "60000");
    cluster[1].start();
    let mut earliest = None;
    wait_until("the log start", || {
        earliest = listed(&cluster[1], EARLIEST).ok();
        earliest.is_some()
    });
    assert_eq!(earliest, Some((0, 0)));
}

#[test]
#[ignore = "gate, release"]
fn an_outage_of_a_directory_loses_nothing() {
    an_outage_loses_nothing(directory);
}

#[test]
#[ignore = "gate, release"] // It needs MinIO.
fn minio_is_killed_and_nothing_is_lost() {
    an_outage_loses_nothing(ObjectStore::minio);
}

#[test]
#[ignore = "gate, release"] // It needs MinIO.
fn minio_refuses_a_wrong_secret_and_the_log_names_that() {
    let (mut cluster, _store) = start(1, ObjectStore::minio);
    cluster[1].stop();
    cluster[1].set("ringmain.tier.s3.secret.access.key", &SECRET[1..]);
    cluster[1].start();
    cluster[1].wait_log(&["SignatureDoesNotMatch", "check the credentials"]);
    let status = failure_of(&cluster, "tier status");
    assert!(status.contains("SignatureDoesNotMatch"), "{status}");
    assert!(!(cluster[1].log() + &status).contains(&SECRET[1..]));
}

#[test]
#[ignore = "gate, release"]
fn a_missing_or_damaged_object_is_named_and_can_be_put_back() {
    let (cluster, store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 7);
    wait_local_start(&cluster, 18);
    let logs = store.logs();
    let intact = logs
        .iter()
        .map(|it| fs::read(it).unwrap())
        .collect::<Vec<_>>();
    flip(&logs[0], 500_000);
    fs::remove_file(&logs[1]).unwrap();
    for offset in [0, 9] {
        wait_equal("the error", KafkaStorageError.code(), || {
            calls::fetch(&mut cluster[1].wire(), "t", 0, offset).error_code
        });
    }
    let report = failure_of(&cluster, "tier verify t");
    assert!(
        report.contains("offsets 0 to 8") && report.contains("is damaged"),
        "{report}"
    );
    assert!(
        report.contains("offsets 9 to 17") && report.contains("is missing"),
        "{report}"
    );
    logs.iter()
        .zip(intact)
        .for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    assert_eq!(bases(&read(&cluster[1], 0, 21)), every_batch(0, 21));
}

#[test]
#[ignore = "gate, release"]
fn a_cluster_comes_back_from_its_store_alone() {
    let (mut former, store) = start(1, directory);
    former.create("t", &[1], TIERED);
    former.create("plain", &[1], &[("retention.ms", "12345")]);
    fill(&former, 10);
    wait_local_start(&former, 27);
    former.run("group reset-offsets behind --topic t --to 4");
    former.run("group reset-offsets ahead --topic t --to 29");
    let summary = |report: &Value| {
        let offsets = report["offsets"].as_array().unwrap().len();
        (
            report["topics"][1]["partitions"][0]["lost_records"].clone(),
            offsets,
        )
    };
    let mut cluster = start_on(configure(3), &store);
    wait_equal("all that is saved", Some((json!(3), 2)), || {
        let output = cluster
            .command("tier restore --all --dry-run --json")
            .output()
            .unwrap();
        Some(summary(&serde_json::from_slice(&output.stdout).ok()?))
    });
    former[1].kill();
    let report = cluster.run("tier restore --all --replication-factor 3");
    assert!(report.contains("offsets from 27, at least 3"), "{report}");
    assert!(
        cluster
            .run("topic describe plain")
            .contains("retention.ms=12345")
    );
    for (group, offset) in [("behind", 4), ("ahead", 27)] {
        wait_until(group, || {
            let mut nodes = cluster.nodes.iter();
            nodes.any(|it| groups::committed(&mut it.wire(), group, "t", 0) == (0, offset))
        });
    }
    assert_eq!(cluster.append("t", &large_batch()), 27);
    fill(&cluster, 3);
    wait_local_start(&cluster, 36);
    let leader = cluster.leader("t").id;
    cluster[leader].kill();
    assert_eq!(bases(&read(cluster.leader("t"), 0, 39)), every_batch(0, 39));
    cluster.revive();
    let again = cluster.json("tier restore t");
    assert_eq!(again["topics"][0]["outcome"], "already_restored");
    assert_eq!(again["topics"][0]["partitions"][0]["end_offset"], 27);

    cluster.run("topic delete-records t --before 36 --yes");
    wait_equal("only the former objects", 3, || store.logs().len());
    cluster.run(&format!(
        "tier adopt --yes {}",
        again["cluster_id"].as_str().unwrap()
    ));
    wait_equal("the adopted objects", 0, || store.logs().len());
}

#[test]
#[ignore = "gate, release"]
fn a_replica_with_another_store_keeps_its_records() {
    let (mut cluster, _store) = start(3, directory);
    let other = ObjectStore::directory();
    cluster[2].stop();
    other.configure(&mut cluster[2]);
    cluster[2].start();
    cluster.wait_healthy();
    cluster.create("t", &[1, 2, 3], TIERED);
    fill(&cluster, 7);
    cluster[2].wait_log(&["do all nodes have the same store?"]);
    wait_until("one local segment", || {
        cluster[3].segments("t-0").len() == 1
    });
    assert_eq!(bases(&read(&cluster[2], 0, 21)), every_batch(0, 21));
}

#[test]
#[ignore = "gate, release"]
fn a_new_replica_joins_without_the_manifest() {
    let (cluster, store) = start(3, directory);
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 4);
    wait_local_start(&cluster, 9);
    fs::remove_file(&store.objects("manifest")[0]).unwrap();
    assert_eq!(cluster[1].reassign("t", 0, Some(&[1, 2])), 0);
    cluster.wait_state("t", 1, &[1, 2]);
}

#[test]
#[ignore = "gate, release"]
fn uploads_that_older_metadata_lacks_are_taken_over() {
    let (mut cluster, store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    fill(&cluster, 4);
    wait_local_start(&cluster, 9);
    cluster[1].stop();
    let path = cluster[1].data_dir.join("metadata/quorum.log");
    let older = fs::read(&path).unwrap();
    cluster[1].start();
    fill(&cluster, 6);
    wait_local_start(&cluster, 27);
    cluster[1].stop();
    fs::write(&path, older).unwrap();
    cluster[1].start();
    cluster[1].wait_log(&["uploads that the metadata lacked"]);
    fill(&cluster, 3);
    wait_local_start(&cluster, 36);
    wait_equal("the manifests", 1, || store.objects("manifest").len());
    assert_eq!(bases(&read(&cluster[1], 0, 39)), every_batch(0, 39));
}

#[test]
fn a_cluster_does_not_restore_its_own_topic() {
    let (cluster, store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    wait_until("the catalog", || !store.objects("metadata").is_empty());
    let status: Value = serde_json::from_str(&cluster[1].get("/v1/status").1).unwrap();
    let id = status["cluster_id"].as_str().unwrap();
    let refusal = failure_of(
        &cluster,
        &format!("tier restore t --as u --from-cluster {id}"),
    );
    assert!(refusal.contains("a topic of this cluster"), "{refusal}");
}

/// `tests/fixtures/tier/README.md` says what it holds.
#[test]
fn a_store_of_the_first_format_is_restored() {
    let (cluster, store) = start(1, directory);
    let fixture = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/tier/store-1.tar.gz"
    );
    let mut tar = Command::new("tar");
    tar.args(["-xzf", fixture, "-C"]).arg(store.root());
    assert!(tar.status().unwrap().success());
    let refusal = failure_of(&cluster, "tier restore t --as __consumer_offsets");
    assert!(refusal.contains("cannot be tiered"), "{refusal}");
    let refusal = failure_of(&cluster, "tier restore t --replication-factor 3 --dry-run");
    assert!(refusal.contains("replication factor of 3"), "{refusal}");
    let report = cluster.json("tier restore --all");
    assert_eq!(report["acls_and_quotas"], 2, "{report}");
    assert_eq!(report["group_configs"], 1, "{report}");
    assert!(cluster.run("tier verify").contains("intact"));
    let consumer = clients::consumer(&cluster.bootstrap(), "t", 1);
    let mut values = Vec::new();
    clients::consume(&consumer, 3, TIMEOUT, |it| {
        values.push(it.payload().unwrap().to_vec())
    });
    assert_eq!(values, [&b"plain"[..], b"committed", b"last"]);
    wait_equal("the group's offset", (0, 2), || {
        groups::committed(&mut cluster[1].wire(), "g", "t", 0)
    });
}

#[test]
#[ignore = "gate, release"]
fn a_tiered_mirror_follows_its_sources_log_start() {
    let (source, _source_store) = start(1, directory);
    let (cluster, store) = start(1, directory);
    source.create("t", &[1], TIERED);
    fill(&source, 1);
    cluster.run(&format!("link create l --source {}", source.bootstrap()));
    wait_equal("the copy", 3, || cluster.offset("t", calls::LATEST));
    cluster.run("topic alter t -c remote.storage.enable=true -c local.retention.bytes=1");
    fill(&source, 9);
    wait_local_start(&cluster, 27);
    let verified = &cluster.json("link verify l")["partitions"][0];
    assert_eq!([&verified["from"], &verified["records"]], [0, 30]);
    assert_eq!(bases(&read(&cluster[1], 0, 30)), every_batch(0, 30));
    source.run("topic delete-records t --before 18 --yes");
    wait_equal("the log start", 18, || cluster.offset("t", EARLIEST));
    wait_equal("the objects", 1, || store.logs().len());
    cluster.run("link promote l --yes");
    fill(&cluster, 3);
    wait_local_start(&cluster, 36);
    assert_eq!(bases(&read(&cluster[1], 18, 39)), every_batch(18, 39));
    cluster.run("topic delete-records t --before 22 --yes");
    let refused = cluster.command("link verify l").output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    cluster.run("topic alter t -c retention.bytes=1000000000");
    let said = cluster.run("link verify l");
    for part in [
        "3 batches",
        "only the source still has them: up to 4 records",
    ] {
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn a_node_without_its_store_does_not_start() {
    let (mut cluster, _store) = start(1, directory);
    cluster.create("t", &[1], TIERED);
    let refusal = failure_of(&cluster, "topic alter t -c cleanup.policy=compact");
    assert!(
        refusal.contains("only supports topics with cleanup.policy=delete"),
        "{refusal}"
    );
    cluster[1].stop();
    cluster[1].unset("ringmain.tier.url");
    cluster[1].spawn();
    assert_eq!(cluster[1].wait_exit(), Some(2));
    assert!(
        cluster[1].log().contains("`t` is tiered"),
        "{}",
        cluster[1].log()
    );
}

#[test]
#[ignore = "gate"]
fn no_topic_is_tiered_beside_a_broker_without_a_store() {
    let (mut cluster, store) = start(3, directory);
    cluster.create("plain", &[1, 2, 3], &[]);
    cluster[3].stop();
    cluster[3].unset("ringmain.tier.url");
    cluster[3].start();
    cluster.wait_healthy();
    let bootstrap = cluster[1].address(CLIENT_PORT);
    for line in ["topic create t", "topic alter plain"] {
        let line = format!("{line} -c remote.storage.enable=true --bootstrap {bootstrap}");
        let refusal = failure_of(&cluster, &line);
        assert!(
            refusal.contains("broker 3 has no object store"),
            "{refusal}"
        );
    }
    cluster[3].stop();
    store.configure(&mut cluster[3]);
    cluster[3].start();

    // The node's stored metadata lacks the topic when it starts without its store.
    cluster[3].stop();
    cluster.run("topic alter plain -c remote.storage.enable=true");
    cluster[3].unset("ringmain.tier.url");
    cluster[3].spawn();
    assert!(matches!(cluster[3].wait_exit(), Some(1 | 2)));
    cluster[3].wait_log(&["`plain` is tiered, and this node has no object store"]);
    cluster.wait_state("plain", 1, &[1, 2]);
}
