//! What a data directory must contain: the values that clients sent, and the ids that the broker assigned.
//!
//! Archives hold this as JSON, so a new field needs `#[serde(default)]`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::support::batch::{Batch, Record};
use crate::support::transactions::Session;

pub const TRANSACTIONAL: i16 = 0x10;
pub const TIMEOUT_MS: i32 = 900_000;
pub const TOPIC_RESOURCE: i8 = 2;
pub const BROKER_RESOURCE: i8 = 4;

pub type Configs = BTreeMap<String, String>;

#[derive(Default, Serialize, Deserialize)]
pub struct Manifest {
    pub cluster_id: String,
    /// By resource name: a node id, or empty for the cluster's defaults.
    pub broker_configs: BTreeMap<String, Configs>,
    pub topics: BTreeMap<String, Topic>,
    pub groups: BTreeMap<String, Group>,
    pub transactions: BTreeMap<String, Transaction>,
}

#[derive(Serialize, Deserialize)]
pub struct Topic {
    pub id: String,
    pub configs: Configs,
    pub partitions: Vec<Partition>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Partition {
    pub log_start: i64,
    pub log_end: i64,
    /// The first offset of the open transaction.
    pub open_from: Option<i64>,
    /// Producer id and first offset of each aborted transaction.
    pub aborted: Vec<(i64, i64)>,
    /// The records that are neither deleted nor compacted away.
    pub rows: Vec<Row>,
    /// The last batch of each idempotent producer, by producer id.
    pub last_batches: BTreeMap<i64, Vec<Row>>,
}

/// A record with the fields that it takes from its batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<String>,
    pub value: Option<String>,
    /// The codec and the transactional flag.
    pub attributes: i16,
    /// Producer id, epoch and sequence number.
    pub producer: Option<(i64, i16, i32)>,
}

/// A group that reads the topic `codecs`.
#[derive(Serialize, Deserialize)]
pub struct Group {
    pub member: Member,
    /// By partition.
    pub offsets: Vec<i64>,
}

#[derive(Serialize, Deserialize)]
pub enum Member {
    None,
    Classic { id: String, generation: i32 },
    Consumer { id: String, epoch: i32 },
}

#[derive(Serialize, Deserialize)]
pub struct Transaction {
    pub session: Session,
    pub state: String,
    /// What it commits for partition 0 in the group `transactional`.
    pub group_offset: i64,
}

impl Manifest {
    pub fn load(home: &Path) -> Self {
        serde_json::from_slice(&fs::read(home.join("manifest.json")).unwrap()).unwrap()
    }

    pub fn save(&self, home: &Path) {
        fs::write(
            home.join("manifest.json"),
            serde_json::to_vec(self).unwrap(),
        )
        .unwrap();
    }

    pub fn partition(&mut self, topic: &str, index: i32) -> &mut Partition {
        &mut self.topics.get_mut(topic).unwrap().partitions[index as usize]
    }
}

/// The batch in which a producer sends these rows.
pub fn encode(rows: &[Row]) -> Bytes {
    let first = &rows[0];
    let records = rows.iter().map(|row| Record {
        offset_delta: row.offset - first.offset,
        timestamp_delta: row.timestamp_ms - first.timestamp_ms,
        key: row.key.clone().map(Bytes::from),
        value: row.value.clone().map(Bytes::from),
    });
    let (id, epoch, sequence) = first.producer.unwrap_or((-1, -1, -1));
    let mut batch = Batch::with_records(records.collect())
        .timestamp(first.timestamp_ms)
        .producer(id, epoch, sequence);
    batch.attributes = first.attributes;
    batch.build()
}
