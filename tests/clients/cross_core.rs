//! The cross-core cost of a record, with librdkafka consumers that are caught up.

use std::thread;
use std::time::Duration;

use rdkafka::producer::{BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::support::calls::create_topic;
use crate::support::skip::{current_test, lacks_io_uring};
use crate::support::{Broker, Settings, lacks_own_process};

const TIMEOUT: Duration = Duration::from_secs(120);
const PARTITIONS: usize = 96;
const RECORDS: usize = 1_000;

/// Returns the counts of messages and wakeups. A sleeping core is woken by a write to an eventfd; records use other
/// system calls.
fn counts(broker: &Broker) -> [u64; 2] {
    [
        broker.metric("cross_core_messages_total"),
        broker.io_counter("syscw"),
    ]
}

#[test]
#[ignore = "gate, release"]
fn a_record_takes_at_most_five_messages_and_six_wakeups_on_any_number_of_shards() {
    if lacks_own_process(&current_test()) {
        return;
    }
    for shards in [8, 32] {
        let config = format!("ringmain.shards = {shards}\nringmain.commit.log.bytes = 4194304");
        let broker = Settings::default().config(&config).start();
        create_topic(&mut broker.wire(), "t", PARTITIONS as i32);
        let consumer = clients::consumer(&broker.bootstrap(), "t", PARTITIONS as i32);
        let producer = clients::producer(
            &clients::config(&broker.bootstrap()),
            &Deliveries::default(),
        );
        let run = |count| {
            for number in 0..count {
                let record = BaseRecord::with_opaque_to("t", Box::new(number));
                let partition = (number * 7 % PARTITIONS) as i32;
                clients::send(
                    &producer,
                    record.partition(partition).payload(&[0; 1024][..]),
                );
                thread::sleep(Duration::from_millis(2));
            }
            producer.flush(TIMEOUT).unwrap();
            clients::consume(&consumer, count, TIMEOUT, |_| {});
            counts(&broker)
        };
        let (before, after) = (run(3 * PARTITIONS), run(RECORDS));
        let [messages, wakeups] = [0, 1].map(|it| (after[it] - before[it]) as f64 / RECORDS as f64);
        println!("{shards} shards: {messages} messages and {wakeups} wakeups per record");
        assert!(messages > 0.0 && messages <= 5.0);
        // On epoll the same counter includes the writes to files, and their completions.
        assert!(lacks_io_uring() || wakeups <= 6.0);
    }
}
