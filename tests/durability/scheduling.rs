//! Background I/O beside small appends, segment rolls under overload, and what users see of a volume at its limit.

use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use rdkafka::producer::{BaseRecord, Producer};
use serde_json::Value;

use crate::clients::{self, Deliveries};
use crate::support::backlog::{Load, backlog_files, files, hold_backlog, release_backlog};
use crate::support::calls::{LATEST, create_topic, create_topic_with, delete_topic, list_offsets};
use crate::support::waiting::{TIMEOUT, wait_equal};
use crate::support::{
    Broker, Settings, broker_binary, lacks_own_process, run_to_end, sized, skip, wait_until,
};

/// The sum of the series whose line has all the `parts`.
fn total(broker: &Broker, parts: &[&str]) -> f64 {
    let page = broker.admin_get("/metrics").1;
    let lines = page.lines().filter(|it| it.starts_with("ringmain_"));
    let lines = lines.filter(|line| parts.iter().all(|it| line.contains(it)));
    let values = lines.map(|it| it.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap());
    values.reduce(|sum, it| sum + it).expect(parts[0])
}

/// Runs `work` while librdkafka appends small records one at a time.
fn beside_small_appends(broker: &Broker, work: impl FnOnce()) {
    let mut config = clients::config(&broker.bootstrap());
    let producer = clients::producer(config.set("linger.ms", "0"), &Deliveries::default());
    let append = move || {
        let record = BaseRecord::with_opaque_to("small", Box::new(0));
        clients::send(&producer, record.payload(&b"x"[..]));
        producer.flush(TIMEOUT).unwrap();
    };
    (0..3).for_each(|_| append());
    let (working, is_working) = mpsc::channel::<()>();
    let appending = std::thread::spawn(move || {
        while is_working.try_recv() == Err(TryRecvError::Empty) {
            append();
        }
    });
    work();
    drop(working);
    appending.join().unwrap();
}

#[test]
#[ignore = "gate, release"]
fn beside_small_appends_a_backlog_drains_and_files_are_freed_in_small_pieces() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let config = "ringmain.placement.cores.min = \"all\"\nlog.segment.delete.delay.ms = 0\n";
    let mut first = Settings::default().config(config).start();
    let data = first.data_dir().to_owned();
    create_topic(&mut first.wire(), "small", 1);
    drop(Load::create(&first));
    let shard_counts: &[usize] = sized(&[32], &[1, 8, 32]);
    for shards in shard_counts {
        hold_backlog(&mut first.wire(), 1);
        Load::connect(&first).until("a backlog", || {
            first.metric("backlog_deferred_bytes_total") > 16 << 20
        });
        first.stop();
        let config = format!("{config}ringmain.shards = {shards}");
        let mut broker = Settings::default().config(&config).data_dir(&data).start();
        let used = |class| total(&broker, &["io_class_bytes_total", class]);
        beside_small_appends(&broker, || {
            release_backlog(&mut broker.wire(), 1);
            wait_until("an empty backlog", || backlog_files(&data).is_empty());
            wait_until("the write-back's bytes", || used("write_back") > 32e6);
        });
        let peak = total(&broker, &["io_background_write_peak_bytes"]);
        // The small topic's own recycling may become urgent. Its write and its fsync then bypass the limit.
        let urgent = Some(used("recycling")).filter(|it| *it > 0.0);
        let bound = 262_144.0 + urgent.map_or(0.0, |bytes| bytes + 131_072.0);
        assert!(
            (1.0..=bound).contains(&peak),
            "{shards} shards: {peak} of {bound}"
        );
        broker.stop();
        first.start_again();
    }
    beside_small_appends(&first, || {
        delete_topic(&mut first.wire(), Load::TOPIC);
        wait_until("a deletion's bytes", || {
            total(&first, &["io_class_bytes_total", "deletion"]) > 0.0
        });
    });
}

#[test]
#[ignore = "gate, release"]
fn partitions_that_roll_together_under_overload_survive_a_kill() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let mut broker = Settings::default().start();
    let config = [("segment.bytes", "1048576")];
    create_topic_with(&mut broker.wire(), Load::TOPIC, Load::PARTITIONS, &config);
    let folder = broker.data_dir().join("load-0");
    hold_backlog(&mut broker.wire(), 1);
    Load::connect(&broker).until("rolls with runs", || files(&folder, "backlog").len() >= 3);
    let ends = |broker: &Broker| -> Vec<i64> {
        let mut wire = broker.wire();
        let end = |it| list_offsets(&mut wire, Load::TOPIC, it, LATEST).offset;
        (0..Load::PARTITIONS).map(end).collect()
    };
    let acknowledged = ends(&broker);
    broker.kill();
    crate::backlog::json("verify", broker.data_dir());
    broker.start_again();
    assert_eq!(ends(&broker), acknowledged);
}

#[test]
#[ignore = "gate, release, alone"] // The writes of other tests would count against the limit, and starve write-back.
fn the_status_shows_a_volume_at_its_stated_limit_and_its_backlog_until_that_is_drained() {
    let limits = "ringmain.disk.bytes.per.second = 6000000
ringmain.disk.operations.per.second = 1000000
";
    let Some(broker) = crate::backlog::start(limits) else {
        return;
    };
    let volume = || {
        let mut status: Value = serde_json::from_str(&broker.admin_get("/v1/status").1).unwrap();
        status["disks"][0]["volume"].take()
    };
    let of_bytes = |name| total(&broker, &[name, r#"resource="bytes""#]) as u64;
    Load::create(&broker).until("a volume at its limit", || {
        // About 9 MB/s.
        std::thread::sleep(Duration::from_millis(100));
        let now = volume();
        now["bottleneck"] == "bytes"
            && now["backlog"]["state"] == "growing"
            && now["backlog"]["bytes"].as_u64() > Some(0)
            && of_bytes("volume_bottleneck") == 1
    });
    assert_eq!(volume()["limit_bytes_per_second"], 6_000_000);
    assert_eq!(volume()["limit_operations_per_second"], 1_000_000);
    assert_eq!(of_bytes("volume_limit_per_second"), 6_000_000);
    assert!(total(&broker, &["volume_commit_interval_seconds"]) >= 0.0);

    let cluster_status = |options: &[&str]| {
        let mut command = Command::new(broker_binary());
        command
            .args(["cluster", "status", "--bootstrap"])
            .arg(broker.bootstrap());
        command
            .arg("--admin")
            .arg(&broker.ready().admin)
            .args(options);
        let ended = run_to_end(command);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout
    };
    let report: Value = serde_json::from_str(&cluster_status(&["--json"])).unwrap();
    assert_ne!(report["is_healthy"], false, "{report}");
    let shown = &report["node"]["disks"][0]["volume"];
    assert_eq!(shown["limit_bytes_per_second"], 6_000_000, "{report}");
    let text = cluster_status(&["--all"]);
    assert!(text.contains("operations/s (limit 1,000,000)"), "{text}");

    wait_equal("the backlog", Value::from("empty"), || {
        volume()["backlog"]["state"].take()
    });
    assert_eq!(volume()["backlog"]["bytes"], 0);
}
