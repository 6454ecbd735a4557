//! Damage and missing segments among the gaps and empty batches that compaction leaves.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rdkafka::Message;

use crate::clients;
use crate::support::batch::{Batch, now_ms};
use crate::support::calls::{self, code};
use crate::support::waiting::{TIMEOUT, wait_equal};
use crate::support::{Broker, Settings, lacks_own_process, skip};

const CONFIG: &str = "log.cleaner.backoff.ms = 50\nringmain.scrub.bytes.per.second = 0";
/// Two such values do not fit one segment.
const LARGE: usize = 600_000;

/// Writes one batch for each key and value size, whose timestamp is its offset after `began_ms`. Returns a stopped
/// broker once compaction has left the `kept` offsets.
fn compacted(began_ms: i64, records: &[(&str, usize)], kept: &[i64]) -> Option<Broker> {
    let start = || Settings::default().config(CONFIG).start();
    let mut broker = (!lacks_own_process(&skip::current_test())).then(start)?;
    let wire = &mut broker.wire();
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    calls::create_topic_with(wire, "t", 1, &settings);
    for (timestamp, (key, len)) in (began_ms..).zip(records) {
        let batch = Batch::keyed(key, Some(vec![b'x'; *len])).timestamp(timestamp);
        calls::produce_ok(wire, "t", 0, batch.build());
    }
    wait_equal("compaction", kept.to_vec(), || {
        let batches = calls::fetch_all(wire, "t", 0, 0).into_iter();
        let with_records = batches.filter(|it| !it.values().is_empty());
        with_records.map(|it| it.base_offset).collect()
    });
    broker.stop();
    Some(broker)
}

fn segment(broker: &Broker, base: i64) -> PathBuf {
    broker.data_dir().join(format!("t-0/{base:020}.log"))
}

#[test]
fn a_raised_base_offset_behind_a_gap_is_not_served() {
    // The batch is in the middle of a read, or is its last.
    for bytes_max in [10_000, 1] {
        let records = [
            ("a", 10),
            ("b", 10),
            ("a", 10),
            ("c", 10),
            ("d", LARGE),
            ("e", LARGE),
        ];
        let Some(mut broker) = compacted(now_ms(), &records, &[1, 2, 3, 4, 5]) else {
            return;
        };
        let path = segment(&broker, 0);
        assert_eq!(fs::read(&path).unwrap()[..8], 1_i64.to_be_bytes());
        let file = fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&3_i64.to_be_bytes(), 0).unwrap();
        broker.start_again();
        let request = calls::fetch_request("t", 0, 0).with_max_bytes(bytes_max);
        let response = broker.wire().call(calls::FETCH_BY_NAME, &request);
        let found = &response.responses[0].partitions[0];
        assert_eq!(found.error_code, code::KAFKA_STORAGE_ERROR, "{bytes_max}");
    }
}

#[test]
fn readers_wait_at_a_missing_segment_between_removed_records_until_its_loss_is_accepted() {
    // The first segment ends with a removed record, and the third begins with one.
    let records = [
        ("a", LARGE),
        ("old", 10),
        ("lost", 1_040_000),
        ("old", 20_000),
        ("b", LARGE),
        ("old", 10),
        ("c", LARGE),
    ];
    let began_ms = now_ms() - 1_000;
    let Some(mut broker) = compacted(began_ms, &records, &[0, 2, 4, 5, 6]) else {
        return;
    };
    fs::remove_file(segment(&broker, 2)).unwrap();
    broker.start_again();
    let wire = &mut broker.wire();
    let searched = calls::list_offsets(wire, "t", 0, began_ms + 2);
    assert_eq!(searched.error_code, code::KAFKA_STORAGE_ERROR);
    let fetched = calls::fetch(wire, "t", 0, 2);
    assert_eq!(fetched.error_code, code::KAFKA_STORAGE_ERROR);

    let accepted = calls::alter_topic(wire, "t", "ringmain.lost.offsets", "0:2-2");
    assert_eq!(accepted, 0);
    let (consumer, mut found) = (clients::consumer(&broker.bootstrap(), "t", 1), Vec::new());
    clients::consume(&consumer, 4, TIMEOUT, |it| found.push(it.offset()));
    assert_eq!(found, [0, 4, 5, 6]);
    assert_eq!(calls::list_offsets(wire, "t", 0, began_ms + 2).offset, 4);
}
