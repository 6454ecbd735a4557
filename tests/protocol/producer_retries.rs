//! No response makes an idempotent producer store a batch twice, or out of order. Kafka responds otherwise here.

use crate::support::batch::Batch;
use crate::support::calls::{alter_topic, code, create_topic, produce, produce_ok};
use crate::support::{Settings, lacks_own_process, skip};

const KAFKA_STORAGE_ERROR: i16 = 56;

#[test]
fn a_retry_of_a_stored_batch_is_acknowledged_after_the_size_limit_was_lowered() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let broker = Settings::default().start();
    let wire = &mut broker.wire();
    create_topic(wire, "t", 1);
    let batch = |sequence| Batch::sized(2, 1000).producer(7, 0, sequence).build();
    let stored = batch(0);
    assert_eq!(produce_ok(wire, "t", 0, stored.clone()), 0);
    assert_eq!(alter_topic(wire, "t", "max.message.bytes", "500"), 0);
    let next = produce(wire, "t", 0, batch(2));
    assert_eq!(next.error_code, code::MESSAGE_TOO_LARGE);
    assert_eq!(produce_ok(wire, "t", 0, stored), 0);
}

#[test]
fn no_batch_overtakes_one_that_arrived_corrupt() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let broker = Settings::default().start();
    let wire = &mut broker.wire();
    create_topic(wire, "t", 1);
    let batch = |sequence| Batch::of(&["value"]).producer(7, 0, sequence).build();
    let mut corrupt = batch(0).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let sent = [corrupt.into(), batch(1), batch(0), batch(1)];
    assert_eq!(
        sent.map(|it| produce(wire, "t", 0, it).error_code),
        [code::CORRUPT_MESSAGE, KAFKA_STORAGE_ERROR, 0, 0]
    );
}
