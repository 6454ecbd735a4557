//! Validates produced batches and appends them to this shard's logs.
//!
//! A batch is validated and appended when its call starts. A batch that would stall the core goes to a worker thread
//! instead, as does a batch with a schema id that the registry must check. **Invariant:** later batches of that
//! partition queue behind it, so the partition's order is kept.
//!
//! Ordinary batches stay on the executor, because handing them over would break up commit groups. It validates up to 2
//! MiB of records, or 10 ms of gzip. The time limit is needed because a size limit low enough for crafted gzip streams
//! costs a third of the throughput.

use std::cell::{LazyCell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use super::commits::AppendedBatch;
use super::schema_checks::IdCheck;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::shard::mailbox::Stopping;
use crate::shard::messages::{PartitionKey, ProduceItem, ShardDisk};
use crate::shard::produce::ProducePath;

use crate::partition::{Busy, Partition, PartitionError};
use ringmain_base::TimestampMs;
use ringmain_base::limits::SMALL_FRAME_BYTES_MAX;
use ringmain_io::executor;
use ringmain_io::local::{Notify, OneshotReceiver, OneshotSender, Permit, Semaphore, oneshot};
use ringmain_io::workers::{self, Lane};
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::ingest::{Attempt, Effort, Ingest, Ingested};
use ringmain_protocol::records::RecordsError;
use ringmain_protocol::records::schema_ids::BatchIds;

/// After this much time on the executor, the remaining batches of a call are queued, however cheap.
const CALL_TIME_MAX: Duration = Duration::from_millis(10);

/// A gzip batch that takes more CPU time than this to decode is restarted in the long lane.
const SHORT_JOB_TIME_MAX: Duration = Duration::from_millis(500);

/// The minimum charge for a queued batch, which covers its bookkeeping.
const QUEUED_BATCH_BYTES_MIN: usize = 512;

pub(crate) type Appended = Result<AppendedBatch, PartitionError>;

/// The results of a call's appends, available now or later.
pub(crate) enum Appending {
    Now(Vec<Appended>),
    Later(OneshotReceiver<Vec<Appended>>),
}

impl Appending {
    /// Resolves when every batch is in its log or refused.
    pub async fn appended(self) -> Result<Vec<Appended>, Stopping> {
        match self {
            Self::Now(appended) => Ok(appended),
            Self::Later(appended) => appended.await.map_err(|_| Stopping),
        }
    }
}

/// The queued batches, by partition. A partition has an entry as long as a task drains its queue.
pub(crate) struct AppendQueues {
    queues: RefCell<HashMap<PartitionKey, VecDeque<Queued>>>,
    memory: Semaphore,
    pub drained: Notify,
}

struct Queued {
    item: ProduceItem,
    appended: OneshotSender<Appended>,
    call: CallPermits,
    _memory: Permit,
}

/// Shared by the queued batches of one call, so that it occupies one thread of a lane at most.
#[derive(Clone)]
struct CallPermits {
    /// For the executor and the short lane.
    short: Semaphore,
    long: Semaphore,
}

impl Default for CallPermits {
    fn default() -> Self {
        Self {
            short: Semaphore::new(1),
            long: Semaphore::new(1),
        }
    }
}

enum Outcome {
    Appended(AppendedBatch),
    Deferred(ProduceItem),
}

impl AppendQueues {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            queues: RefCell::default(),
            memory: Semaphore::new(bytes_max),
            drained: Notify::new(),
        }
    }

    pub(crate) fn resize(&self, bytes_max: usize) {
        self.memory.set_capacity(bytes_max);
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.memory.held()
    }

    /// Whether a batch of the partition is queued or on a worker thread.
    pub(crate) fn is_busy(&self, key: PartitionKey) -> bool {
        self.queues.borrow().contains_key(&key)
    }

    fn pop(&self, key: PartitionKey) -> Option<Queued> {
        let mut queues = self.queues.borrow_mut();
        let next = queues.get_mut(&key)?.pop_front();
        if next.is_none() {
            queues.remove(&key);
            self.drained.notify_all();
        }
        next
    }
}

impl ProducePath {
    /// Appends or queues the batches of one call. An error among `items` is that batch's result.
    pub(crate) fn append_all(
        &self,
        items: impl ExactSizeIterator<Item = Result<ProduceItem, PartitionError>>,
    ) -> Appending {
        let now = TimestampMs::now();
        let started = (items.len() > 1).then(Instant::now);
        let mut results = self.produces.spare_batches.take();
        results.reserve_exact(items.len());
        let mut queued = Vec::new();
        let mut call: Option<CallPermits> = None;
        for (index, item) in items.enumerate() {
            results.push(item.and_then(|item| {
                let must_wait = self.append_queues.is_busy(item.key)
                    || started
                        .is_some_and(|started| index > 0 && started.elapsed() > CALL_TIME_MAX);
                let outcome = match must_wait {
                    true => {
                        self.peers
                            .writable(item.key, false)
                            .map_err(|error| self.refuse(&item, error))?;
                        Outcome::Deferred(item)
                    }
                    false => self.append_if_cheap(item, now)?,
                };
                match outcome {
                    Outcome::Appended(batch) => Ok(batch),
                    Outcome::Deferred(item) => {
                        let call = call.get_or_insert_default().clone();
                        queued.push((index, self.enqueue(item, call)?));
                        // A placeholder, until the queue's result replaces it.
                        Err(PartitionError::Stopping)
                    }
                }
            }));
        }
        if queued.is_empty() {
            return Appending::Now(results);
        }
        let (sender, receiver) = oneshot();
        executor::spawn_local(async move {
            for (index, appended) in queued {
                if let Ok(appended) = appended.await {
                    results[index] = appended;
                }
            }
            let _ = sender.send(results);
        })
        .detach();
        Appending::Later(receiver)
    }

    /// Returns `error` for a batch that does not reach its log, and reports that to
    /// [`admission`](crate::partition::admission).
    pub(crate) fn refuse(
        &self,
        item: &ProduceItem,
        error: impl Into<PartitionError>,
    ) -> PartitionError {
        match BatchHeader::parse(&item.records) {
            Ok(header) => self.refuse_batch(item.key, &header, error, TimestampMs::now()),
            Err(_) => error.into(),
        }
    }

    fn refuse_batch(
        &self,
        key: PartitionKey,
        header: &BatchHeader,
        error: impl Into<PartitionError>,
        now: TimestampMs,
    ) -> PartitionError {
        let partition = self.replicas.get(key).ok();
        let knows = |id| partition.is_some_and(|it| it.knows_producer(id));
        let mut admission = self.replicas.admission();
        let error = error.into();
        let is_gap = matches!(error, PartitionError::OutOfOrderSequence { .. });
        let error = admission.refuse(key, header, knows, error, now);
        if is_gap && !matches!(error, PartitionError::OutOfOrderSequence { .. }) {
            self.replicas.reach("sequence gap");
        }
        error
    }

    /// Returns the result for a batch that has failed validation. A retry of a stored batch is acknowledged, even if
    /// the topic's limits or the time have changed since.
    fn invalid_batch(
        &self,
        key: PartitionKey,
        header: Option<BatchHeader>,
        requires_all: bool,
        error: RecordsError,
    ) -> Appended {
        let Some(header) = header else {
            return Err(error.into());
        };
        let refuse =
            |error: PartitionError| self.refuse_batch(key, &header, error, TimestampMs::now());
        if let RecordsError::TooLarge { .. } | RecordsError::Records { .. } = error {
            let partition = self.peers.writable(key, requires_all).map_err(refuse)?;
            if let Some(produced) = partition.produced_before(&header) {
                return Ok(AppendedBatch {
                    leader_epoch: partition.leader_epoch(),
                    partition,
                    produced,
                    flushed_ns: None,
                });
            }
        }
        Err(refuse(error.into()))
    }

    fn enqueue(
        &self,
        item: ProduceItem,
        call: CallPermits,
    ) -> Result<OneshotReceiver<Appended>, PartitionError> {
        let AppendQueues { queues, memory, .. } = &self.append_queues;
        let bytes = match item.records.len() {
            bytes if bytes > SMALL_FRAME_BYTES_MAX => QUEUED_BATCH_BYTES_MIN,
            bytes => bytes.max(QUEUED_BATCH_BYTES_MIN),
        };
        let Some(memory) = memory.try_acquire(bytes) else {
            return Err(self.refuse(&item, Busy::QueueFull));
        };
        let key = item.key;
        let is_drained = self.append_queues.is_busy(key);
        let (appended, receiver) = oneshot();
        let queued = Queued {
            item,
            appended,
            call,
            _memory: memory,
        };
        queues
            .borrow_mut()
            .entry(key)
            .or_default()
            .push_back(queued);
        if !is_drained {
            executor::spawn_local(drain(self.this.clone(), key)).detach();
        }
        Ok(receiver)
    }

    fn append_if_cheap(
        &self,
        item: ProduceItem,
        now: TimestampMs,
    ) -> Result<Outcome, PartitionError> {
        let partition = self
            .peers
            .writable(item.key, item.requires_all)
            .map_err(|error| self.refuse(&item, error))?;
        let (topic, validation) = (
            item.key.topic_id,
            partition.schema_validation_of(&item.records),
        );
        let ingest = Ingest {
            schema_validation: validation,
            ..partition.ingest(item.produce_version, now)
        };
        let can_validate = |ids: &BatchIds| {
            self.can_judge_ids(IdCheck {
                topic,
                validation,
                ids,
            })
        };
        let is_overdue = deadline(CALL_TIME_MAX);
        let header = BatchHeader::parse(&item.records).ok();
        Ok(
            match ingest.run_within(Effort::INLINE, &is_overdue, &can_validate, item.records) {
                Err(error) => Outcome::Appended(self.invalid_batch(
                    item.key,
                    header,
                    item.requires_all,
                    error,
                )?),
                Ok(Attempt::Done(ingested)) => {
                    let ids = &ingested.schema_ids;
                    self.check_ids(IdCheck {
                        topic,
                        validation,
                        ids,
                    })?;
                    Outcome::Appended(self.append(item.key, partition, ingested, now)?)
                }
                Ok(Attempt::Expensive(records)) => {
                    Outcome::Deferred(ProduceItem { records, ..item })
                }
            },
        )
    }

    async fn append_by_worker(
        &self,
        item: ProduceItem,
        short_permit: Permit,
        long: &Semaphore,
    ) -> Appended {
        let partition = self
            .peers
            .writable(item.key, item.requires_all)
            .map_err(|error| self.refuse(&item, error))?;
        let ProduceItem {
            key,
            records,
            produce_version,
            requires_all,
        } = item;

        let mut ingest = partition.ingest(produce_version, TimestampMs::now());
        let validation = partition.schema_validation_of(&records);
        ingest.schema_validation = validation;
        let header = BatchHeader::parse(&records).ok();
        if header.is_some_and(|header| partition.is_retry(&header)) {
            // A retry is not stored again, and recompression may be what made the first attempt time out.
            (ingest.compression, ingest.level) = (None, None);
        }
        let short = move || {
            let end = executor::thread_cpu_time() + SHORT_JOB_TIME_MAX;
            ingest.run_within(
                Effort::SHORT,
                &|| executor::thread_cpu_time() > end,
                &|_| true,
                records,
            )
        };
        let attempt = workers::run(Lane::Short, short).await;
        drop(short_permit);
        let ingested = match attempt {
            Err(error) => Err(error),
            Ok(Attempt::Done(ingested)) => Ok(ingested),
            Ok(Attempt::Expensive(records)) => {
                let _permit = long.acquire(1).await;
                workers::run(Lane::Long, move || ingest.run(records)).await
            }
        };
        let ingested = match ingested {
            Ok(ingested) => ingested,
            Err(error) => return self.invalid_batch(key, header, requires_all, error),
        };
        let refuse =
            |error| self.refuse_batch(key, &ingested.valid.header, error, TimestampMs::now());
        let (topic, ids) = (key.topic_id, &ingested.schema_ids);
        let confirmed = self.confirm_ids(IdCheck {
            topic,
            validation,
            ids,
        });
        confirmed.await.map_err(refuse)?;
        // The topic may have been deleted meanwhile, or another leader elected.
        let partition = self.peers.writable(key, requires_all).map_err(refuse)?;
        // The topic's settings may have changed, or the partition may have forgotten the original of this retry.
        let demanded = partition.schema_validation_of(&ingested.records);
        if demanded.is_on() && demanded != validation {
            let reason = "what the topic demands has changed meanwhile";
            return Err(refuse(Busy::SchemaRegistry(reason.into()).into()));
        }
        self.append(key, partition, ingested, TimestampMs::now())
    }

    pub(crate) fn append(
        &self,
        key: PartitionKey,
        partition: Rc<Partition<ShardDisk>>,
        ingested: Ingested,
        now: TimestampMs,
    ) -> Appended {
        let header = ingested.valid.header;
        let evict_producers = || self.replicas.free_producer_budget(now);
        self.replicas
            .observe(key, ReplicaEvent::Producing(&ingested.records));
        let produced = partition
            .append_admitted(
                ingested,
                self.replicas.admission_cell(),
                evict_producers,
                now,
            )
            .map_err(|error| self.refuse_batch(key, &header, error, now))?;
        self.replicas
            .observe(key, ReplicaEvent::Produced(&produced));
        partition.count_cost(produced.bytes);
        self.metrics
            .count_append(produced.record_count, produced.bytes);
        self.replicas.count_traffic(key, |traffic| {
            traffic.in_bytes += produced.bytes;
            traffic.in_records += produced.record_count;
        });
        let is_replicating = produced.bytes > 0 && !partition.is_sole_replica();
        Ok(AppendedBatch {
            flushed_ns: is_replicating.then(|| {
                partition.time_flush(
                    produced.last_offset.next(),
                    self.produces.spare_flush_times.take(),
                )
            }),
            leader_epoch: partition.leader_epoch(),
            partition,
            produced,
        })
    }
}

/// Returns a function that reports whether `time` has passed since its first call. Most batches never call it.
fn deadline(time: Duration) -> impl Fn() -> bool {
    let started = LazyCell::new(Instant::now);
    move || started.elapsed() > time
}

/// Appends the queued batches of a partition in order.
async fn drain(path: Weak<ProducePath>, key: PartitionKey) {
    let mut unyielded_since: Option<Instant> = None;
    while let Some(path) = path.upgrade()
        && let Some(queued) = path.append_queues.pop(key)
    {
        let permit = queued.call.short.acquire(1).await;
        if unyielded_since.is_none_or(|since| since.elapsed() > CALL_TIME_MAX) {
            executor::yield_to_ring().await;
            unyielded_since = Some(Instant::now());
        }
        let appended = match path.append_if_cheap(queued.item, TimestampMs::now()) {
            Ok(Outcome::Appended(batch)) => Ok(batch),
            Ok(Outcome::Deferred(item)) => {
                path.append_by_worker(item, permit, &queued.call.long).await
            }
            Err(error) => Err(error),
        };
        // The connection may have closed; the batch is in the log regardless.
        let _ = queued.appended.send(appended);
    }
}
