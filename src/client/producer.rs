//! A producer for one topic. Records linger for a few milliseconds to form batches, or less if enough bytes accumulate.
//!
//! The caller fills one batch per partition, and a sender thread sends the batches to all leaders at once. With
//! `acks=all` the producer is idempotent (KIP-98), so a batch that is resent after a lost response is stored once, and
//! several requests may be in flight.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiKey, InitProducerIdRequest};

use super::cluster::Cluster;
use super::configs::Resource;
use super::connection::Client;
use super::error::ClientError;
use super::metadata::TopicInfo;
use super::partitioner::partition_of_key;
use super::produce_response::read_producer_id;
use ringmain_base::compact::SortCompact;
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{ProducerEpoch, ProducerId, TimestampMs};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;

mod sender;

use sender::Sender;

/// The most bytes of buffered, unsent records. Beyond it, [`Producer::send`] blocks.
const UNSENT_BYTES_MAX: usize = 32 << 20;
/// A batch is closed at this size, in bytes, or at the topic's limit if that is lower.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The linger time, as in Kafka's clients. It is too short for an interactive user to notice.
const LINGER_TIME: Duration = Duration::from_millis(5);
/// Once this many bytes have accumulated, they are sent without lingering.
const LINGER_BYTES_MAX: usize = 1 << 20;
/// The largest record that the producer accepts, in bytes. Lengths on the wire have 31 bits.
const RECORD_BYTES_MAX: usize = 512 << 20;
/// An upper bound on the bytes of a record's lengths, deltas and attributes.
const RECORD_OVERHEAD_BYTES: usize = 40;

#[derive(Debug, Clone, Copy)]
pub struct ProducerOptions {
    /// -1 waits for all in-sync replicas, 1 for the leader, and 0 for no response.
    pub acks: i16,
    pub compression: Compression,
    /// How long a batch is retried before it fails.
    pub timeout: Duration,
}

/// A record to send.
#[derive(Debug, Clone, Copy)]
pub struct OutgoingRecord<'a> {
    /// If `None`, the producer chooses the partition, by the key if there is one.
    pub partition: Option<i32>,
    pub timestamp: TimestampMs,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
    /// The record's position in the caller's input, which identifies it in the [`Report`].
    pub place: u64,
}

/// Why a record was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// An earlier record failed, or the producer is closing. The [`Report`] has the details.
    #[error("the producer takes no more records")]
    Stopped,
    #[error(
        "`{topic}` has no partition {partition}, it has 0 to {last}; give it more with `ringmain topic alter {topic} --partitions ...`"
    )]
    NoPartition {
        topic: String,
        partition: i32,
        last: usize,
    },
    #[error(
        "it has {bytes} bytes, and the largest that `{topic}` takes are {bytes_max}; raise that with `ringmain topic alter {topic} --config max.message.bytes=...`"
    )]
    TooLarge {
        topic: String,
        bytes: usize,
        bytes_max: usize,
    },
}

/// The outcome of all records.
#[derive(Debug, Default)]
pub struct Report {
    pub acknowledged: u64,
    /// The partitions that received records, in ascending order.
    pub partitions: Vec<PartitionReport>,
    /// The input positions of the records that were accepted but not acknowledged, in ascending order.
    pub unacknowledged: Vec<u64>,
    /// The input position of the last accepted record; 0 if there was none.
    pub last_input_position: u64,
    pub failure: Option<Failure>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionReport {
    pub partition: i32,
    pub records: u64,
    /// `None` if the broker reported no offsets.
    pub offsets: Option<(i64, i64)>,
}

#[derive(Debug)]
pub struct Failure {
    pub error: ClientError,
    /// The input position of the record that caused the failure, if known.
    pub place: Option<u64>,
}

/// Accepts records from one caller at a time.
#[derive(Debug)]
pub struct Producer {
    topic: String,
    record_bytes_max: usize,
    batch_bytes_max: usize,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Signalled when there are records to send, or the producer is closing.
    work: Condvar,
    /// Signalled when records were sent, or the sender thread has exited.
    progress: Condvar,
}

#[derive(Debug)]
struct State {
    queues: Vec<Queue>,
    producer: (ProducerId, ProducerEpoch),
    /// The sticky partition for records without a key. It changes with each batch.
    keyless: usize,
    unsent_bytes: usize,
    /// The bytes that the sender has not taken yet, and when the first of them was added.
    accumulated_bytes: usize,
    accumulated_since: Option<Instant>,
    is_sender_waiting: bool,
    is_closing: bool,
    has_ended: bool,
    failure: Option<Failure>,
    unacknowledged: Vec<u64>,
    last_input_position: u64,
}

/// The batches queued for one partition.
#[derive(Debug)]
struct Queue {
    partition: i32,
    next_sequence: i32,
    full: VecDeque<Filled>,
    open: Option<Filled>,
    acknowledged: u64,
    offsets: Option<(i64, i64)>,
}

/// A batch with the input positions of its records.
#[derive(Debug)]
struct Filled {
    builder: BatchBuilder,
    input_positions: Vec<u64>,
}

impl Filled {
    fn records_bytes(&self) -> usize {
        self.builder.size_bytes() - BATCH_HEADER_BYTES
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Poisoning can be ignored, because a panic under the lock ends the command.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Producer {
    /// Gets a producer id and starts the sender thread. Every partition of `topic` must have a leader.
    pub fn start(
        mut cluster: Cluster,
        topic: &TopicInfo,
        options: ProducerOptions,
    ) -> Result<Self, ClientError> {
        let producer = match options.acks {
            -1 => cluster.with_retries(|cluster| new_producer_id(cluster.home()))?,
            _ => (ProducerId::NONE, ProducerEpoch::NONE),
        };
        Self::resume(cluster, topic, options, producer, &|_| 0)
    }

    /// Like [`Self::start`], for a given producer that has already written `written(partition)` records.
    pub fn resume(
        mut cluster: Cluster,
        topic: &TopicInfo,
        options: ProducerOptions,
        producer: (ProducerId, ProducerEpoch),
        written: &dyn Fn(i32) -> i64,
    ) -> Result<Self, ClientError> {
        let message_bytes_max = message_bytes_max(cluster.home(), &topic.name);
        let queue = |partition: i32| Queue {
            partition,
            next_sequence: i32::try_from(written(partition).rem_euclid(1 << 31)).unwrap_or(0),
            full: VecDeque::new(),
            open: None,
            acknowledged: 0,
            offsets: None,
        };
        let queues: Vec<Queue> = topic.partitions.iter().map(|it| queue(it.index)).collect();
        let state = State {
            // Start at a random partition, so that many short runs do not all fill the first one.
            keyless: rand::random_range(0..queues.len().max(1)),
            queues,
            producer,
            unsent_bytes: 0,
            accumulated_bytes: 0,
            accumulated_since: None,
            is_sender_waiting: false,
            is_closing: false,
            has_ended: false,
            failure: None,
            unacknowledged: Vec::new(),
            last_input_position: 0,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            work: Condvar::new(),
            progress: Condvar::new(),
        });
        let sender = Sender::new(cluster, topic, options, Arc::clone(&shared))?;
        thread::spawn(move || sender.run());
        let is_compressed = options.compression != Compression::None;
        let batch_bytes_max = message_bytes_max.min(BATCH_BYTES_MAX);
        Ok(Self {
            topic: topic.name.clone(),
            // Only the broker can determine whether a compressed record fits.
            record_bytes_max: if is_compressed {
                RECORD_BYTES_MAX
            } else {
                message_bytes_max.min(RECORD_BYTES_MAX)
            },
            // Compression slightly expands incompressible data.
            batch_bytes_max: match is_compressed {
                true => batch_bytes_max - batch_bytes_max / 64,
                false => batch_bytes_max,
            },
            shared,
        })
    }

    /// Queues a record. Blocks while the buffer is full.
    pub fn send(&self, record: &OutgoingRecord<'_>) -> Result<(), SendError> {
        let len = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let headers = record.headers.iter();
        let header_bytes: usize = headers
            .map(|(name, value)| name.len() + len(*value) + 10)
            .sum();
        let bytes = len(record.key) + len(record.value) + header_bytes;
        if bytes > self.record_bytes_max {
            return Err(SendError::TooLarge {
                topic: self.topic.clone(),
                bytes,
                bytes_max: self.record_bytes_max,
            });
        }
        let mut state = self.shared.lock();
        while state.unsent_bytes > UNSENT_BYTES_MAX && !state.is_over() {
            let waited = self.shared.progress.wait(state);
            state = waited.unwrap_or_else(PoisonError::into_inner);
        }
        if state.is_over() {
            return Err(SendError::Stopped);
        }
        let was_empty = state.accumulated_since.is_none();
        let at = state.choose(record).ok_or_else(|| SendError::NoPartition {
            topic: self.topic.clone(),
            partition: record.partition.unwrap_or(-1),
            last: state.queues.len().saturating_sub(1),
        })?;
        state.put(
            at,
            record,
            bytes + RECORD_OVERHEAD_BYTES,
            self.batch_bytes_max,
        );
        let must_wake_sender = was_empty || state.accumulated_bytes >= LINGER_BYTES_MAX;
        if must_wake_sender && std::mem::take(&mut state.is_sender_waiting) {
            self.shared.work.notify_one();
        }
        Ok(())
    }

    /// Returns the number of records acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.lock().acknowledged()
    }

    /// Whether the producer has stopped accepting records, as it does after a permanent failure.
    pub fn has_failed(&self) -> bool {
        self.shared.lock().is_over()
    }

    /// Stops accepting records, flushes the buffered ones, and returns the outcome.
    pub fn close(&self) -> Report {
        let mut state = self.shared.lock();
        state.is_closing = true;
        self.shared.work.notify_one();
        self.shared.progress.notify_all();
        while !state.has_ended {
            let waited = self.shared.progress.wait(state);
            state = waited.unwrap_or_else(PoisonError::into_inner);
        }
        let mut unacknowledged = std::mem::take(&mut state.unacknowledged);
        for queue in &mut state.queues {
            let unsent = queue.full.drain(..).chain(queue.open.take());
            unacknowledged.extend(unsent.flat_map(|batch| batch.input_positions));
        }
        unacknowledged.sort_compact();
        Report {
            acknowledged: state.acknowledged(),
            partitions: state
                .queues
                .iter()
                .filter(|queue| queue.acknowledged > 0)
                .map(|queue| PartitionReport {
                    partition: queue.partition,
                    records: queue.acknowledged,
                    offsets: queue.offsets,
                })
                .collect(),
            unacknowledged,
            last_input_position: state.last_input_position,
            failure: state.failure.take(),
        }
    }
}

impl State {
    fn is_over(&self) -> bool {
        self.is_closing || self.has_ended || self.failure.is_some()
    }

    fn acknowledged(&self) -> u64 {
        self.queues.iter().map(|queue| queue.acknowledged).sum()
    }

    /// Returns the index of the queue for the record's partition.
    fn choose(&self, record: &OutgoingRecord<'_>) -> Option<usize> {
        match (record.partition, record.key) {
            (Some(wanted), _) => self.queues.iter().position(|it| it.partition == wanted),
            (None, Some(key)) => Some(partition_of_key(key, self.queues.len())),
            (None, None) => Some(self.keyless),
        }
    }

    fn put(
        &mut self,
        at: usize,
        record: &OutgoingRecord<'_>,
        bytes: usize,
        batch_bytes_max: usize,
    ) {
        let producer = self.producer;
        let queue = &mut self.queues[at];
        let is_full = |batch: &Filled| batch.builder.size_bytes() + bytes > batch_bytes_max;
        if queue.open.as_ref().is_some_and(is_full) {
            queue.full.extend(queue.open.take());
            if at == self.keyless && record.partition.is_none() && record.key.is_none() {
                // Later records without a key go to the next partition.
                self.keyless = (at + 1) % self.queues.len();
            }
        }
        let queue = &mut self.queues[at];
        let open = queue.open.get_or_insert_with(|| {
            let builder = BatchBuilder::new(record.timestamp);
            let (id, epoch) = producer;
            Filled {
                builder: match id {
                    ProducerId::NONE => builder,
                    id => builder.producer(id, epoch, queue.next_sequence),
                },
                input_positions: Vec::new(),
            }
        });
        let before = open.records_bytes();
        open.builder
            .push(record.timestamp, record.key, record.value, record.headers);
        open.input_positions.push(record.place);
        self.last_input_position = record.place;
        let bytes = open.records_bytes() - before;
        self.unsent_bytes += bytes;
        self.accumulated_bytes += bytes;
        self.accumulated_since.get_or_insert_with(Instant::now);
        // Sequences wrap from the greatest number to 0 (KIP-98).
        queue.next_sequence = queue.next_sequence.checked_add(1).unwrap_or(0);
    }
}

/// Returns the topic's `max.message.bytes`, or Kafka's default if the config cannot be described.
fn message_bytes_max(client: &mut Client, topic: &str) -> usize {
    const NAME: &str = "max.message.bytes";
    const DEFAULT: usize = 1_048_588;
    let value = client.config_value(Resource::Topic(topic), NAME).ok();
    value.and_then(|it| it?.parse().ok()).unwrap_or(DEFAULT)
}

fn new_producer_id(client: &mut Client) -> Result<(ProducerId, ProducerEpoch), ClientError> {
    let version = client.version(ApiKey::InitProducerId, 0, 4)?;
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(60_000);
    let (code, id, epoch) =
        client.query(ApiKey::InitProducerId, version, &request, read_producer_id)?;
    // Write on any topic is enough to get an id, so that is the ACL to add.
    if code == kafka_protocol::ResponseError::ClusterAuthorizationFailed.code() {
        return Err(ClientError::Refused {
            what: "cannot write to any topic".to_owned(),
            code,
            reason: "this user needs an ACL for Write on the topic, see `ringmain acl`".to_owned(),
        });
    }
    let what = "no producer id, which is needed to send each record once";
    ClientError::check(what, code, None)?;
    Ok((id, epoch))
}
