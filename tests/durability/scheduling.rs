//! Background I/O beside small appends, and segment rolls under overload.

use std::sync::mpsc::{self, TryRecvError};

use rdkafka::producer::{BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::support::backlog::{Load, backlog_files, files};
use crate::support::calls::{LATEST, create_topic, create_topic_with, delete_topic, list_offsets};
use crate::support::waiting::PATIENCE;
use crate::support::{Broker, Settings, lacks_own_process, sized, skip, wait_until};

/// The sum of the series whose line has all the `parts`.
fn total(broker: &Broker, parts: &[&str]) -> f64 {
    let page = broker.admin_get("/metrics").1;
    let lines = page.lines().filter(|it| it.starts_with("ringmain_"));
    let lines = lines.filter(|line| parts.iter().all(|it| line.contains(it)));
    let values = lines.map(|it| it.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap());
    values.reduce(|sum, it| sum + it).expect(parts[0])
}

/// librdkafka appends one small record after the other meanwhile.
fn beside_small_appends(broker: &Broker, work: impl FnOnce()) {
    let mut config = clients::config(&broker.bootstrap());
    let producer = clients::producer(config.set("linger.ms", "0"), &Deliveries::default());
    let append = move || {
        let record = BaseRecord::with_opaque_to("small", Box::new(0));
        clients::send(&producer, record.payload(&b"x"[..]));
        producer.flush(PATIENCE).unwrap();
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
        Load::connect(first.wire(), &data).until("a backlog", || {
            first.metric("backlog_deferred_bytes_total") > 16 << 20
        });
        first.stop();
        let config = format!("{config}ringmain.shards = {shards}");
        let mut broker = Settings::default().config(&config).data_dir(&data).start();
        let used = |class| total(&broker, &["io_class_bytes_total", class]);
        beside_small_appends(&broker, || {
            wait_until("an empty backlog", || backlog_files(&data).is_empty());
            wait_until("the write-back's bytes", || used("write_back") > 32e6);
        });
        let peak = total(&broker, &["io_background_write_peak_bytes"]);
        assert!((1.0..=262_144.0).contains(&peak), "{shards} shards: {peak}");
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
    let mut load = Load::connect(broker.wire(), broker.data_dir());
    load.until("rolls with runs", || files(&folder, "backlog").len() >= 3);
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
