//! A little traffic from librdkafka, and a group that is behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::BaseRecord;
use rdkafka::{Offset, TopicPartitionList};

use crate::clients::{self, Deliveries};
use crate::harness::{Cluster, wait_for};

pub const RECORD_BYTES: usize = 2000;
pub const LAG: u64 = 7;

/// Writes and reads partition 0 of a topic until it is dropped.
pub struct Workload {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Workload {
    pub fn start(bootstrap: &str, topic: &'static str) -> Self {
        let producer = clients::producer(&clients::config(bootstrap), &Deliveries::default());
        let consumer = clients::consumer(bootstrap, topic, 1);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            while !stopped.load(Relaxed) {
                let record = BaseRecord::with_opaque_to(topic, Box::new(0));
                clients::send(
                    &producer,
                    record.partition(0).payload(&[7; RECORD_BYTES][..]),
                );
                producer.poll(Duration::ZERO);
                while consumer.poll(Duration::ZERO).is_some() {}
                thread::sleep(Duration::from_millis(50));
            }
        });
        let thread = Some(thread);
        Self { stop, thread }
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            // Its panic has been printed, and the test fails for lack of traffic.
            let _ = thread.join();
        }
    }
}

/// Creates the topic `backlog`, in which the group is [`LAG`] records behind.
pub fn fall_behind(cluster: &Cluster, group: &str) {
    cluster.create("backlog", &[1, 2, 3], &[]);
    for _ in 0..=LAG {
        cluster.write("backlog", "x");
    }
    let consumer: BaseConsumer = clients::config(&cluster.bootstrap())
        .set("group.id", group)
        .create()
        .unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset("backlog", 0, Offset::Offset(1))
        .unwrap();
    wait_for("the commit", || consumer.commit(&offsets, CommitMode::Sync));
}
