//! Sends a broker's appends to its backlog, and keeps them there.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;

use super::batch::Batch;
use super::calls::{PRODUCE_BY_NAME, alter_brokers, create_topic, produce_request};
use super::waiting::TIMEOUT;
use super::wire::{Wire, encode_request};
use super::{Broker, wait_until};

/// The setting that makes a broker treat its disks as overloaded.
pub const OVERLOAD: &str = "ringmain.test.overload";

/// A record of this size forms a backlog run by itself, and is too small for a direct write.
pub const RUN_BYTES: usize = 30_000;

/// From now on, also after restarts, the node's large appends go to the backlog and stay there. Only a deleted topic,
/// a lack of space, or a reader of many small runs still causes a write-back.
pub fn hold_backlog(wire: &mut Wire, node: i32) {
    set_overload(wire, node, "true");
}

/// Ends [`hold_backlog`]. Write-back begins three seconds later.
pub fn release_backlog(wire: &mut Wire, node: i32) {
    set_overload(wire, node, "false");
}

fn set_overload(wire: &mut Wire, node: i32, value: &str) {
    let errors = alter_brokers(wire, &[&node.to_string()], OVERLOAD, value);
    assert_eq!(errors, [0]);
}

/// Repeats `write`, which appends [`RUN_BYTES`] to each of the partitions, until they use the backlog, and then 16 times
/// more. The node must [hold](hold_backlog) its backlog.
pub fn defer(data_dir: &Path, partitions: &[&str], mut write: impl FnMut()) {
    let mut write_round = || (0..16).for_each(|_| write());
    // The first appends take the other routes, while the broker creates a backlog file and the backlog markers.
    wait_until("records in the backlog", || {
        write_round();
        partitions.iter().all(|it| has_runs(data_dir, it))
    });
    write_round();
}

/// Runs carry the id of their segment's backlog marker.
fn has_runs(data_dir: &Path, partition: &str) -> bool {
    let Some(marker) = files(&data_dir.join(partition), "backlog").pop() else {
        return false;
    };
    let id = marker.to_str().unwrap().rsplit('.').nth(1).unwrap();
    let id = u64::from_str_radix(id, 16).unwrap().to_be_bytes();
    let newest_first = backlog_files(data_dir).into_iter().rev();
    let mut contents = newest_first.filter_map(|path| fs::read(path).ok());
    contents.any(|bytes| memchr::memmem::find(&bytes, &id).is_some())
}

/// Fills the topic `load`, for tests that need much data or many partitions.
pub struct Load {
    wire: Wire,
    request: Bytes,
}

impl Load {
    pub const TOPIC: &str = "load";
    pub const PARTITIONS: i32 = 32;
    const IN_FLIGHT: usize = 4;

    pub fn create(broker: &Broker) -> Self {
        create_topic(&mut broker.wire(), Self::TOPIC, Self::PARTITIONS);
        Self::connect(broker)
    }

    /// The topic must exist.
    pub fn connect(broker: &Broker) -> Self {
        let batch = Batch::sized(1, RUN_BYTES).build();
        let mut request = produce_request(Self::TOPIC, 0, -1, batch);
        let partitions = &mut request.topic_data[0].partition_data;
        let first = partitions[0].clone();
        partitions.extend((1..Self::PARTITIONS).map(|index| first.clone().with_index(index)));
        Self {
            wire: broker.wire(),
            request: encode_request(PRODUCE_BY_NAME, 0, &request),
        }
    }

    /// Appends [`RUN_BYTES`] to each partition.
    pub fn append(&mut self) {
        self.wire.send_frame(&self.request).expect("a request");
        self.receive();
    }

    #[track_caller]
    pub fn until(&mut self, what: &str, mut is_done: impl FnMut() -> bool) {
        let (started, mut in_flight) = (Instant::now(), 0);
        while !is_done() {
            assert!(started.elapsed() < TIMEOUT, "{what}: not under load");
            self.wire.send_frame(&self.request).expect("a request");
            in_flight += 1;
            if in_flight == Self::IN_FLIGHT {
                self.receive();
                in_flight -= 1;
            }
        }
        (0..in_flight).for_each(|_| self.receive());
    }

    fn receive(&mut self) {
        let response = self.wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, 0);
        let partitions = &response.responses[0].partition_responses;
        assert!(partitions.iter().all(|it| it.error_code == 0));
    }
}

/// Whether a partition's folder has a backlog marker.
pub fn is_marked(folder: &Path) -> bool {
    !files(folder, "backlog").is_empty()
}

/// Oldest first.
pub fn backlog_files(data_dir: &Path) -> Vec<PathBuf> {
    files(&data_dir.join("backlog"), "log")
}

/// Sorted; none if the folder is missing.
pub fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == extension));
    paths.sort();
    paths
}

/// The format of a data directory.
pub fn format(data_dir: &Path) -> u64 {
    let identity = fs::read(data_dir.join("ringmain.json")).unwrap();
    let identity: serde_json::Value = serde_json::from_slice(&identity).unwrap();
    identity["format"].as_u64().unwrap()
}
