//! Input: a byte that selects versions and rules, and what a link's source may send: a response, or record batches.
#![no_main]

use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use ringmain_links::fuzzing::{source_bytes};
use ringmain_protocol::batch::{Compression, assign};
use ringmain_protocol::builder::BatchBuilder;

ringmain_fuzz::target!(source_bytes, seeds);

const NOW: TimestampMs = TimestampMs(5_000);
const TRANSACTIONAL: i16 = 0x10;

/// Returns batches with an offset gap and a transaction.
fn batches() -> Vec<u8> {
    let mut bytes = Vec::new();
    for (base, attributes) in [(0, 0), (1, TRANSACTIONAL), (7, 0)] {
        let mut builder = BatchBuilder::new(NOW)
            .producer(ProducerId(9), ProducerEpoch(1), base)
            .attributes(attributes);
        builder.push(NOW, Some(b"k"), Some(b"v"), &[]);
        let mut batch = builder.build(Compression::None).to_vec();
        assign(&mut batch, Offset(base.into()), LeaderEpoch(4));
        bytes.extend(batch);
    }
    bytes
}

/// Returns a Fetch v10 response, which choice 0 selects, for partition 0 of the topic `t`.
fn fetch_response(batches: &[u8]) -> Vec<u8> {
    let (one, none) = (1_i32.to_be_bytes(), (-1_i32).to_be_bytes());
    let (end, length) = (8_i64.to_be_bytes(), (batches.len() as i32).to_be_bytes());
    let head: [&[u8]; 5] = [&[0; 10], &one, b"\0\x01t", &one, &[0; 6]];
    let partition: [&[u8]; 6] = [&end, &end, &[0; 8], &none, &length, batches];
    [head.concat(), partition.concat()].concat()
}

fn seeds() -> Vec<Vec<u8>> {
    let batches = batches();
    let mut seeds = vec![[&[0], &fetch_response(&batches)[..]].concat()];
    seeds.extend([0, 32, 64, 0xf0].map(|choice| [&[choice], &batches[..]].concat()));
    seeds
}
