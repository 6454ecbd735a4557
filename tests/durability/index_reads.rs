//! What the first fetch and the first look-up by time after a restart read from the disk, and the memory that
//! indexes take at startup.

use kafka_protocol::messages::ProduceRequest;

use crate::support::batch::Batch;
use crate::support::{Broker, Settings, calls, lacks_own_process, skip};

const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;
const FIRST_MS: i64 = 1_000_000;

/// Bytes that the broker reads during `work`: from the device, and by system calls, which the page cache may serve.
fn bytes_read(broker: &Broker, work: impl FnOnce()) -> u64 {
    let so_far = || broker.io_counter("read_bytes") + broker.io_counter("rchar");
    let before = so_far();
    work();
    so_far() - before
}

#[test]
#[ignore = "gate, release"]
fn a_fetch_and_a_look_up_by_time_read_pages_instead_of_indexes() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let mut broker = Settings::default()
        .config("ringmain.scrub.bytes.per.second = 0\n")
        .start();
    let mut wire = broker.wire();
    // Two rolled segments, with 300 KB of indexes each.
    let configs = [
        ("index.interval.bytes", "0"),
        ("segment.ms", "15000"),
        ("retention.ms", "-1"),
    ];
    calls::create_topic_with(&mut wire, "paged", 1, &configs);
    for first in (0..30_500).step_by(250) {
        let send = |offset| {
            let batch = Batch::sized(1, 10).timestamp(FIRST_MS + offset).build();
            wire.send(
                PRODUCE_VERSION,
                &calls::produce_request("paged", 0, -1, batch),
            )
        };
        let ids: Vec<_> = (first..first + 250).map(send).collect();
        for id in ids {
            let response = wire.receive::<ProduceRequest>(PRODUCE_VERSION, id);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    broker.restart();
    let mut wire = broker.wire();
    assert_eq!(
        calls::list_offsets(&mut wire, "paged", 0, calls::LATEST).offset,
        30_500
    );
    let fetched = bytes_read(&broker, || {
        let request = calls::fetch_request("paged", 0, 12_000).with_max_bytes(8 << 10);
        let response = wire.call(FETCH_VERSION, &request);
        let batches = calls::batches(&response.responses[0].partitions[0]);
        assert_eq!(batches[0].base_offset, 12_000);
    });
    let searched = bytes_read(&broker, || {
        let found = calls::list_offsets(&mut wire, "paged", 0, FIRST_MS + 27_000);
        assert_eq!(found.offset, 27_000);
    });
    assert!(
        fetched.max(searched) <= 128 << 10,
        "{fetched} and {searched} bytes"
    );
}

#[test]
#[ignore = "gate, release"]
fn consumers_that_resume_together_read_what_they_get() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let config = "ringmain.scrub.bytes.per.second = 0\nringmain.backlog.bytes = 0\n";
    let mut broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    calls::create_topic(&mut wire, "cold", 3);
    let batch = Batch::sized(1, 200_000).build();
    for number in 0..120 {
        calls::produce_ok(&mut wire, "cold", number % 3, batch.clone());
    }
    broker.restart();
    let read = bytes_read(&broker, || {
        let wires = [0, 1, 2].map(|partition| {
            let request = calls::fetch_request("cold", partition, i64::from(partition) * 10);
            let mut wire = broker.wire();
            wire.send(FETCH_VERSION, &request.with_max_bytes(1 << 20));
            wire
        });
        for mut wire in wires {
            assert_eq!(wire.read_frame().unwrap().len() / batch.len(), 5);
        }
    });
    assert!(
        read <= 3 * (5 * batch.len() as u64 + (256 << 10)),
        "{read} bytes"
    );
}

#[test]
#[ignore = "gate, release"]
fn a_startup_with_many_large_active_indexes_stays_within_its_memory() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    const MEMORY_BYTES: u64 = 128 << 20;
    const BATCHES: i64 = 100_000;
    let config = format!("ringmain.memory.bytes = {MEMORY_BYTES}\nringmain.shards = 1");
    let mut broker = Settings::default().config(&config).start();
    let configs = [("index.interval.bytes", "0"), ("retention.ms", "-1")];
    calls::create_topic_with(&mut broker.wire(), "t", 32, &configs);
    broker.stop();
    // Far quicker than producing them. The first startup finds them as after a kill.
    let (mut batch, mut segment) = (Batch::sized(1, 1).build().to_vec(), Vec::new());
    for offset in 0..BATCHES {
        batch[..8].copy_from_slice(&offset.to_be_bytes());
        batch[12..16].fill(0);
        for timestamp in batch[27..43].chunks_mut(8) {
            timestamp.copy_from_slice(&(FIRST_MS + offset).to_be_bytes());
        }
        let checksum = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&checksum.to_be_bytes());
        segment.extend_from_slice(&batch);
    }
    let path = |partition| {
        broker
            .data_dir()
            .join(format!("t-{partition}/{:020}.log", 0))
    };
    std::fs::write(path(0), segment).unwrap();
    (1..32).for_each(|it| std::fs::hard_link(path(0), path(it)).unwrap());
    for startup in ["with a scan", "after a clean stop"] {
        broker.start_again();
        let end = calls::list_offsets(&mut broker.wire(), "t", 31, calls::LATEST);
        assert_eq!(end.offset, BATCHES);
        let peak_bytes = broker.memory_bytes("VmHWM");
        println!("{startup}: {} MiB", peak_bytes >> 20);
        assert!(peak_bytes < MEMORY_BYTES, "{startup}: {peak_bytes}");
        broker.stop();
    }
}
