//! Retention, DeleteRecords, compaction and the deletion of a topic, each with a replica that is away.

use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};

use crate::harness::disk::copy_over;
use crate::harness::node::ADMIN_PORT;
use crate::harness::replicas::latest_values;
use crate::harness::{Cluster, wait_equal, wait_until};
use crate::support::batch::{Batch, Record, now_ms};
use crate::support::calls::{self, EARLIEST};

#[test]
#[ignore = "gate"]
fn followers_adopt_the_log_start_that_retention_leaves() {
    let mut cluster = Cluster::start(&[]);
    cluster.create(
        "t",
        &[1, 3, 2],
        &[("segment.bytes", "1048576"), ("retention.bytes", "1000000")],
    );
    cluster.write("t", "old");
    cluster[3].stop();
    for _ in 0..5 {
        cluster.append("t", &Batch::sized(1, 700_000));
    }
    wait_equal("the log start", 4, || cluster.offset("t", EARLIEST));
    wait_equal("a follower's segments", 2, || {
        cluster[2].segments("t-0").len()
    });
    cluster.revive();
    cluster.wait_healthy();
    cluster[1].kill();
    assert_eq!(cluster.leader("t").id, 3);
    assert_eq!(cluster.offset("t", EARLIEST), 4);
    assert_eq!(cluster.read("t").len(), 2);
    cluster.revive();
    cluster.stop_and_compare(&["t"]);
}

#[test]
#[ignore = "gate"]
fn a_log_start_inside_a_batch_survives_failovers() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("t", &[1, 3, 2], &[]);
    cluster[3].stop();
    cluster.write("t", "a");
    cluster.append("t", &Batch::of(&["b", "c", "d"]));
    let partitions = vec![DeleteRecordsPartition::default().with_offset(2)];
    let topic = DeleteRecordsTopic::default()
        .with_name(calls::name("t"))
        .with_partitions(partitions);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(15_000);
    let answer = &cluster[1].wire().call(2, &request).topics[0].partitions[0];
    assert_eq!((answer.error_code, answer.low_watermark), (0, 2));
    cluster[1].kill();
    cluster[3].start();
    cluster.wait_state("t", 2, &[2, 3]);
    assert_eq!(cluster.offset("t", EARLIEST), 2);
    cluster[2].kill();
    cluster[1].start();
    cluster.wait_state("t", 3, &[1, 3]);
    assert_eq!(cluster.run("consume t"), "c\nd\n");
    cluster.revive();
    cluster.stop_and_compare(&["t"]);
}

#[track_caller]
fn assert_deletion_refused(cluster: &Cluster, line: &str) {
    let output = cluster.command(line).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{output:?}");
    assert!(said.contains("could bring the records back"), "{said}");
}

/// Returns the status and the body of the response.
fn empty_in_console(cluster: &Cluster, topic: &str) -> (u16, String) {
    let address = cluster[1].address(ADMIN_PORT);
    let config = ureq::Agent::config_builder()
        .http_status_as_error(false)
        .proxy(None);
    let url = format!("http://{address}/v1/topics/{topic}/records");
    let mut response = config.build().new_agent().delete(url).call().unwrap();
    let body = response.body_mut().read_to_string().unwrap();
    (response.status().as_u16(), body)
}

#[test]
#[ignore = "gate"]
fn a_deletion_without_both_followers_is_refused_or_survives_a_clean_election() {
    // A dedicated controller keeps its quorum while two brokers are down.
    let mut cluster = Cluster::configure(4, None, &[]);
    cluster.dedicate_controllers(3);
    cluster.revive();
    cluster.wait_healthy();
    let topics = [("one", "1"), ("two", "2"), ("lowered", "2")];
    for (topic, min_in_sync) in topics {
        cluster.create(topic, &[1, 2, 3], &[("min.insync.replicas", min_in_sync)]);
        cluster.append(topic, &Batch::of(&["a", "b", "c"]));
    }
    cluster[3].stop();
    cluster[2].stop();
    for (topic, _) in topics {
        cluster.wait_state(topic, 1, &[1]);
    }
    let line = |topic: &str| format!("topic delete-records {topic} --before 2 --yes");
    cluster.run(&line("one"));
    assert_deletion_refused(&cluster, &line("two"));
    assert_deletion_refused(&cluster, &line("lowered"));
    cluster.run("topic alter lowered -c min.insync.replicas=1");
    wait_until("the deletion with a lower minimum", || {
        let output = cluster.command(&line("lowered")).output().unwrap();
        output.status.success()
    });

    cluster[1].stop();
    cluster[2].start();
    cluster[3].start();
    cluster.wait_state("two", 2, &[2, 3]);
    assert_eq!(cluster.read("two"), ["a", "b", "c"]);
    // The followers that missed a deletion can lead only after they have caught up with node 1.
    for topic in ["one", "lowered"] {
        cluster.wait_state(topic, -1, &[]);
    }
    cluster[1].start();
    cluster.wait_healthy();
    cluster[1].kill();
    for topic in ["one", "lowered"] {
        assert_eq!(cluster.offset(topic, EARLIEST), 2, "{topic}");
    }
}

#[test]
#[ignore = "gate"]
fn deleted_records_stay_deleted_or_the_command_fails() {
    let mut cluster = Cluster::start(&[]);
    for (topic, min_in_sync) in [("one", "1"), ("two", "2")] {
        cluster.create(topic, &[1, 2], &[("min.insync.replicas", min_in_sync)]);
        cluster.append(topic, &Batch::of(&["a", "b", "c"]));
    }
    cluster[2].stop();
    cluster.wait_state("two", 1, &[1]);
    cluster.run("topic delete-records one --before 2 --yes");

    // Node 2 is eligible to lead this topic.
    let line = "topic delete-records two --before end --yes";
    let assert_refused = |cluster: &Cluster| {
        assert_deletion_refused(cluster, line);
        let (status, said) = empty_in_console(cluster, "two");
        assert_eq!(status, 503, "{said}");
        assert!(said.contains("1 partition may still have"), "{said}");
        assert!(said.contains("could bring the records back"), "{said}");
    };
    assert_refused(&cluster);
    assert_eq!(cluster.read("two"), ["a", "b", "c"]);
    // Only the leader has the new log start, as after a request that timed out.
    cluster.run("topic alter two -c retention.ms=1");
    wait_equal("the log start", 3, || cluster.offset("two", EARLIEST));
    assert_refused(&cluster);

    cluster[2].start();
    cluster.wait_state("two", 1, &[1, 2]);
    cluster.wait_state("one", 1, &[1, 2]);
    cluster.run(line);
    assert_eq!(empty_in_console(&cluster, "two").0, 200);
    cluster[1].kill();
    assert_eq!(cluster.offset("one", EARLIEST), 2);
    assert_eq!(cluster.offset("two", EARLIEST), 3);
}

#[test]
#[ignore = "gate"]
fn every_replica_of_a_quiet_topic_drops_old_values_and_tombstones() {
    let mut cluster = Cluster::start(&[]);
    let future_ms = now_ms() + 1_800_000;
    let topics = [
        ("lag", "compact", "max.compaction.lag.ms", now_ms()),
        (
            "future",
            "compact,delete",
            "max.compaction.lag.ms",
            future_ms,
        ),
        ("rolled", "compact", "segment.ms", now_ms()),
    ];
    let records = [
        ("kept-key", Some("old-value")),
        ("deleted-key", Some("old-value")),
        ("kept-key", Some("new-value")),
        ("deleted-key", None),
    ];
    for (topic, policy, limit, timestamp) in topics {
        let settings = [
            ("cleanup.policy", policy),
            ("delete.retention.ms", "500"),
            (limit, "2000"),
        ];
        cluster.create(topic, &[1, 2, 3], &settings);
        // One batch, so that no append rolls the segment.
        let records = (0..)
            .zip(records)
            .map(|(offset_delta, (key, value))| Record {
                offset_delta,
                timestamp_delta: 0,
                key: Some(key.into()),
                value: value.map(Into::into),
            });
        let batch = Batch::with_records(records.collect()).timestamp(timestamp);
        cluster.append(topic, &batch);
    }
    let settings = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "500"),
        ("max.compaction.lag.ms", "2000"),
    ];
    cluster.create("erased", &[1, 2, 3], &settings);
    cluster.append("erased", &Batch::keyed("deleted-key", Some(vec![1])));
    cluster.append("erased", &Batch::keyed("deleted-key", None));
    cluster.create("expired", &[1, 2, 3], &[("retention.ms", "2000")]);
    cluster.write("expired", "old-value");
    cluster[3].kill();
    cluster[3].start();

    for node in cluster.up() {
        for (topic, ..) in topics {
            let what = format!("the files of {topic} on node {}", node.id);
            wait_equal(&what, (2, [true, false, false]), || {
                let segments = node.segments(&format!("{topic}-0"));
                let files = segments.iter().filter_map(|it| std::fs::read(it).ok());
                let bytes = files.collect::<Vec<_>>().concat();
                let text = String::from_utf8_lossy(&bytes);
                let has = ["new-value", "old-value", "deleted-key"].map(|it| text.contains(it));
                (segments.len(), has)
            });
        }
    }
    assert_eq!(cluster.offset("future", EARLIEST), 0);
    // A consumer reaches the end of a log whose last offsets have no records.
    assert_eq!(cluster.run("consume lag --from -1"), "new-value\n");
    wait_equal("the erased topic", String::new(), || {
        cluster.run("consume erased")
    });
    wait_equal("the log start", 1, || cluster.offset("expired", EARLIEST));
    for node in cluster.up() {
        wait_until("only an empty segment remains", || {
            let segments = node.segments("expired-0");
            segments.len() == 1 && segments[0].ends_with("00000000000000000001.log")
        });
    }
}

#[test]
#[ignore = "gate, release"]
fn a_tombstone_stays_until_an_absent_replica_has_it() {
    let mut cluster = Cluster::start(&[]);
    cluster.create(
        "t",
        &[1, 3, 2],
        &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("delete.retention.ms", "1"),
            ("min.cleanable.dirty.ratio", "0"),
        ],
    );
    let put = |cluster: &Cluster, key| cluster.append("t", &Batch::keyed(key, Some(vec![1])));
    // Also writes, so that segments roll and the cleaner has work.
    let is_stored = |cluster: &Cluster, offset| {
        put(cluster, "filler");
        cluster
            .batches("t")
            .iter()
            .any(|it| it.base_offset == offset && !it.records.is_empty())
    };
    put(&cluster, "kept");
    put(&cluster, "deleted");
    cluster[3].stop();
    let tombstone = cluster.append("t", &Batch::keyed("deleted", None));
    for _ in 0..4 {
        let offset = put(&cluster, "filler");
        wait_until("a pass of the cleaner", || !is_stored(&cluster, offset));
    }
    assert!(is_stored(&cluster, tombstone));
    cluster.revive();
    cluster.wait_healthy();
    wait_until("the tombstone to go", || !is_stored(&cluster, tombstone));
    cluster[1].kill();
    cluster[1].wipe();
    assert_eq!(cluster.leader("t").id, 3);
    assert_eq!(
        Vec::from_iter(latest_values(&cluster.batches("t")).into_keys()),
        ["filler", "kept"]
    );
    cluster.revive();
    cluster.stop_and_compare(&["t"]);
}

#[test]
#[ignore = "gate, release"]
fn a_copy_of_a_compacted_log_does_not_roll_for_each_segment_ms() {
    let mut cluster = Cluster::start(&[]);
    // Either change keeps the follower from merging segments itself.
    let topics = [
        ("t", "min.compaction.lag.ms=3600000"),
        ("u", "cleanup.policy=delete"),
    ];
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    for (topic, _) in topics {
        cluster.create(topic, &[1, 2, 3], &settings);
    }
    cluster[3].stop();
    let now = now_ms();
    for (topic, change) in topics {
        for age in (0..10).rev() {
            for key in [age.to_string().as_str(), "overwritten"] {
                let batch = Batch::keyed(key, Some(vec![1]));
                cluster.append(topic, &batch.timestamp(now - 1_000 * age));
            }
        }
        wait_equal("records after the leader's compaction", 11, || {
            cluster.read(topic).len()
        });
        cluster.run(&format!("topic alter {topic} -c {change}"));
    }
    cluster.revive();
    cluster.wait_healthy();
    cluster.stop_and_compare(&["t", "u"]);
    for partition in ["t-0", "u-0"] {
        // The leader's segment, possibly one more for the last batch of a response, and an empty one if that has aged.
        let segments = cluster[3].segments(partition);
        assert!((1..=3).contains(&segments.len()), "{segments:?}");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_topic_whose_deletion_only_the_metadata_has_seen_is_removed_at_startup() {
    let mut cluster = Cluster::start(&[]);
    let (data_dir, copy) = (
        cluster[3].data_dir.clone(),
        cluster[3].data_dir.with_extension("copy"),
    );
    // A kill also leaves the record in a commit log.
    for signal in [libc::SIGTERM, libc::SIGKILL] {
        cluster.create("t", &[1, 2, 3], &[]);
        cluster.write("t", "a");
        cluster[3].signal(signal);
        cluster[3].wait_exit();
        copy_over(&data_dir, &copy);
        calls::delete_topic(&mut cluster[1].wire(), "t");
        cluster[3].start();
        wait_until("the deletion", || !data_dir.join("t-0").exists());
        cluster[3].stop();

        cluster[3].restore_logs(&copy);
        assert!(data_dir.join("t-0").exists());
        cluster[3].start();
        assert!(!data_dir.join("t-0").exists());
        assert_eq!(cluster[3].folders_aside(), [""; 0]);
        cluster.wait_healthy();
    }
}
