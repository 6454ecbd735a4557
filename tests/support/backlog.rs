//! Overloads a broker's disk, so that it writes to its backlog.
//!
//! An overload lasts a second longer than its load, and write-back begins three seconds after that, or after a startup.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;

use super::batch::Batch;
use super::calls::{PRODUCE_BY_NAME, create_topic, produce_request};
use super::waiting::TIMEOUT;
use super::wire::{Wire, encode_request};
use super::{Broker, wait_until};

/// A record of this size forms a backlog run by itself, and is too small for a direct write.
pub const RUN_BYTES: usize = 30_000;

/// Fills the topic `load` as fast as the broker takes it.
pub struct Load {
    wire: Wire,
    data_dir: PathBuf,
    request: Bytes,
}

impl Load {
    pub const TOPIC: &str = "load";
    pub const PARTITIONS: i32 = 32;
    const IN_FLIGHT: usize = 4;

    pub fn create(broker: &Broker) -> Self {
        create_topic(&mut broker.wire(), Self::TOPIC, Self::PARTITIONS);
        Self::connect(broker.wire(), broker.data_dir())
    }

    /// The topic must exist, and this node must lead it.
    pub fn connect(wire: Wire, data_dir: &Path) -> Self {
        let batch = Batch::sized(1, RUN_BYTES).build();
        let mut request = produce_request(Self::TOPIC, 0, -1, batch);
        let partitions = &mut request.topic_data[0].partition_data;
        let first = partitions[0].clone();
        partitions.extend((1..Self::PARTITIONS).map(|index| first.clone().with_index(index)));
        Self {
            wire,
            data_dir: data_dir.to_owned(),
            request: encode_request(PRODUCE_BY_NAME, 0, &request),
        }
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

    /// Loads until two cores have had an overload, and long enough for another one.
    pub fn overload(&mut self) {
        let folders = [0, 1].map(|index| self.data_dir.join(format!("{}-{index}", Self::TOPIC)));
        let started = Instant::now();
        self.until("an overload", || {
            started.elapsed() > Duration::from_millis(150) && folders.iter().all(|it| is_marked(it))
        });
    }

    /// Repeats `write`, which appends [`RUN_BYTES`] to each of the partitions, until some of that went to the backlog.
    pub fn defer(&mut self, partitions: &[&str], mut write: impl FnMut()) {
        wait_until("records in the backlog", || {
            self.overload();
            (0..16).for_each(|_| write());
            partitions.iter().all(|it| self.has_runs(it))
        });
    }

    /// A marker alone does not tell, because the overload may end right after its creation. Runs carry its id.
    fn has_runs(&self, partition: &str) -> bool {
        let Some(marker) = files(&self.data_dir.join(partition), "backlog").pop() else {
            return false;
        };
        let id = marker.to_str().unwrap().rsplit('.').nth(1).unwrap();
        let id = u64::from_str_radix(id, 16).unwrap().to_be_bytes();
        let newest_first = backlog_files(&self.data_dir).into_iter().rev();
        let mut contents = newest_first.filter_map(|path| fs::read(path).ok());
        contents.any(|bytes| memchr::memmem::find(&bytes, &id).is_some())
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
