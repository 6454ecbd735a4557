//! What one shard counts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use serde::{Deserialize, Serialize};

use super::api_metrics::{API_KEYS, ByApi};
use super::executor_usage::ExecutorUsage;
use super::histogram::HistogramSnapshot;
use super::node_metrics::NodeMetrics;
use super::snapshot::Snapshots;
use ringmain_base::TimestampMs;
use ringmain_base::sync::lock;
use ringmain_base::time::nanoseconds;

/// The counters of one shard, written by that shard and read by the admin thread.
///
/// Each counter is a separate relaxed atomic, so a scrape may see related counters slightly out of step. The struct has
/// its own cache lines, to avoid false sharing between cores.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct ShardMetrics {
    /// The shard's index.
    shard: u16,
    /// The core that the shard is pinned to.
    core: usize,
    node: Arc<NodeMetrics>,
    snapshots: Snapshots,
    pub(super) apis: ByApi,
    requests: PerApi,
    request_errors: PerApi,
    pub(super) received_bytes: Count,
    pub(super) sent_bytes: Count,
    pub(super) connections_opened: Count,
    pub(super) connections_closed: Count,
    pub(super) connections_rejected: Count,
    /// Connections moved from and to other cores, including those that were sent back.
    connections_arrived: Count,
    connections_departed: Count,
    pub(super) connection_moves: Count,
    pub(super) successful_authentications: Count,
    pub(super) failed_authentications: Count,
    pub(super) throttled_requests: Count,
    pub(super) schema_refusals: Count,
    pub(super) share_delivered: Count,
    pub(super) share_redelivered: Count,
    pub(super) share_accepted: Count,
    pub(super) share_released: Count,
    pub(super) share_rejected: Count,
    pub(super) share_expired: Count,
    pub(super) share_exhausted: Count,
    pub(super) share_letters_written: Count,
    pub(super) share_letters_dropped: Count,
    pub(super) share_letter_retries: Count,
    pub(super) appended_batches: Count,
    pub(super) appended_records: Count,
    pub(super) appended_bytes: Count,
    pub(super) fetched_memory_bytes: Count,
    pub(super) fetched_spliced_bytes: Count,
    pub(super) fetched_direct_bytes: Count,
    pub(super) fetched_read_ahead_bytes: Count,
    pub(super) commits: Count,
    pub(super) replica_repairs: Count,
    pub(super) damaged_replicas: Count,
    pub(super) disk_full: Count,
    pub(super) moves: Count,
    pub(super) move_pause_us: Count,
    pub(super) heartbeats: Count,
    pub(super) heartbeat_late_ns: Count,
    pub(super) heartbeat_late_ns_max: Count,
    pub(super) executor: ExecutorMetrics,
    pub(super) stalls: Count,
    pub(super) mailbox_depth: Count,
    pub(super) mailbox_depth_sum: Count,
    pub(super) parked_fetches: Count,
    /// 1 while its partitions are packed onto another core.
    pub(super) is_packed: Count,
    pub(super) cross_core_messages: Count,
    pub(super) wakeups: Count,
    pub(super) tasks: Count,
    pub(super) fetch_partition_reads: Count,
    pub(super) fetch_located_bytes: Count,
    pub(super) unsent_response_bytes: Count,
    pub(super) producer_state_bytes: Count,
    pub(super) producers_refused: Count,
    pub(super) producers_evicted: Count,
    pub(super) coordinator_bytes: Count,
    pub(super) open_transactions: Count,
    /// In milliseconds since 1970; 0 for none.
    pub(super) oldest_transaction_start: Count,
    pub(super) commit_log: CommitLogMetrics,
    /// The reason by `topic-partition`. Locked when a partition opens, fails or is removed, never on the data path.
    offline_partitions: Mutex<BTreeMap<String, String>>,
    /// Each as `topic-0`, with the bytes that it lacks. Locked for each heartbeat, never on the data path.
    waiting_rebuilds: Mutex<Vec<(String, u64)>>,
    /// Locked only when a stall occurs.
    last_stall: Mutex<Option<String>>,
}

impl ShardMetrics {
    pub fn new(shard: u16, core: usize) -> Self {
        Self::of_node(Arc::default(), shard, core)
    }

    pub(super) fn of_node(node: Arc<NodeMetrics>, shard: u16, core: usize) -> Self {
        Self {
            shard,
            core,
            node,
            ..Self::default()
        }
    }

    pub fn shard(&self) -> u16 {
        self.shard
    }

    pub fn core(&self) -> usize {
        self.core
    }

    pub fn node(&self) -> &Arc<NodeMetrics> {
        &self.node
    }

    pub fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// The latency of Produce requests on this core's connections.
    pub fn produce_latency(&self) -> HistogramSnapshot {
        let produce = self.apis.get(ApiKey::Produce);
        produce.map(|api| api.total.snapshot()).unwrap_or_default()
    }

    pub fn damaged_replicas(&self) -> u64 {
        self.damaged_replicas.get()
    }

    pub fn coordinator_bytes(&self) -> usize {
        self.coordinator_bytes.get() as usize
    }

    pub fn is_disk_full(&self) -> bool {
        self.disk_full.get() != 0
    }

    /// Counts a batch appended to one of this shard's logs.
    pub fn count_append(&self, records: u64, bytes: u64) {
        self.appended_batches.add(1);
        self.appended_records.add(records);
        self.appended_bytes.add(bytes);
    }

    /// Counts a request whose header was parsed.
    pub fn count_request(&self, api_key: i16) {
        self.requests.count(api_key);
    }

    /// Counts a request that closed its connection immediately.
    pub fn count_error(&self, api_key: i16) {
        self.request_errors.count(api_key);
    }

    /// Bytes of frames, length prefixes included.
    pub fn count_bytes(&self, received: u64, sent: u64) {
        self.received_bytes.add(received);
        self.sent_bytes.add(sent);
    }

    pub fn connection_opened(&self) {
        self.connections_opened.add(1);
    }

    /// `has_moved` is false for a connection that the other core has sent back.
    pub fn connection_arrived(&self, has_moved: bool) {
        self.connections_arrived.add(1);
        self.connection_moves.add(has_moved.into());
    }

    pub fn connection_departed(&self) {
        self.connections_departed.add(1);
    }

    pub fn connection_rejected(&self) {
        self.connections_rejected.add(1);
    }

    pub fn count_successful_authentication(&self) {
        self.successful_authentications.add(1);
    }

    pub fn count_failed_authentication(&self) {
        self.failed_authentications.add(1);
    }

    pub fn count_throttled_request(&self) {
        self.throttled_requests.add(1);
    }

    pub fn count_schema_refusal(&self) {
        self.schema_refusals.add(1);
    }

    pub fn count_share_records(&self, counts: &super::share::Counts) {
        self.share_delivered.add(counts.delivered);
        self.share_redelivered.add(counts.redelivered);
        self.share_accepted.add(counts.accepted);
        self.share_released.add(counts.released);
        self.share_rejected.add(counts.rejected);
        self.share_expired.add(counts.expired);
        self.share_exhausted.add(counts.exhausted);
        self.share_letters_written.add(counts.letters_written);
        self.share_letters_dropped.add(counts.letters_dropped);
        self.share_letter_retries.add(counts.letter_retries);
    }

    pub fn connection_closed(&self) {
        self.connections_closed.add(1);
    }

    /// Counts batch bytes served to consumers from memory.
    pub fn count_fetched_from_memory(&self, bytes: u64) {
        self.fetched_memory_bytes.add(bytes);
    }

    /// Counts batch bytes served to consumers from files: spliced, read directly, and the part of the direct reads that
    /// was read ahead.
    pub fn count_fetched_from_files(&self, spliced: u64, direct: u64, read_ahead: u64) {
        self.fetched_spliced_bytes.add(spliced);
        self.fetched_direct_bytes.add(direct);
        self.fetched_read_ahead_bytes.add(read_ahead);
    }

    /// Counts one flush that committed a group of one partition's batches.
    pub fn count_commit(&self) {
        self.commits.add(1);
    }

    /// Counts a partition's move from another core. `pause_us` is the longest that its clients waited.
    pub fn count_move(&self, pause_us: u64) {
        self.moves.add(1);
        self.move_pause_us.add(pause_us);
    }

    /// Records the mailbox depth at a heartbeat: other shards' requests, and replies to this shard's.
    pub fn mailbox_depth(&self, messages: u64) {
        self.mailbox_depth.set(messages);
        self.mailbox_depth_sum.add(messages);
    }

    /// Sets the executor's cumulative statistics.
    pub fn set_executor(&self, usage: &ExecutorUsage) {
        let ExecutorUsage { time, ring } = usage;
        let metrics = &self.executor;
        metrics.busy_ns.set(nanoseconds(time.busy));
        metrics.polling_ns.set(nanoseconds(time.polling));
        metrics.parked_ns.set(nanoseconds(time.parked));
        metrics.delayed_ns.set(nanoseconds(time.delayed));
        metrics.submissions.set(ring.submissions);
        metrics.operations.set(ring.operations);
        metrics.flushes.set(ring.flushes);
        metrics.operations_in_flight.set(ring.in_flight);
        metrics.operations_waiting.set(ring.waiting);
    }

    /// Counts a task that blocked the core. `what` describes the task and the duration.
    pub fn count_stall(&self, what: &str) {
        self.stalls.add(1);
        self.set_last_stall(what);
    }

    /// Updates the description of the last stall.
    pub fn set_last_stall(&self, what: &str) {
        *lock(&self.last_stall) = Some(what.to_owned());
    }

    pub fn last_stall(&self) -> Option<String> {
        lock(&self.last_stall).clone()
    }

    /// Sets the commit log's cumulative statistics and current usage.
    pub fn set_commit_log(&self, usage: CommitLogUsage) {
        let metrics = &self.commit_log;
        metrics.groups.set(usage.groups);
        metrics.entries.set(usage.entries);
        metrics.bytes.set(usage.bytes);
        metrics.write_ns.set(nanoseconds(usage.write_time));
        metrics.used_bytes.set(usage.used_bytes);
    }

    /// Sets the number of transactions not yet completed in all partitions, and the start time of the oldest.
    pub fn set_open_transactions(&self, count: u64, oldest: Option<TimestampMs>) {
        self.open_transactions.set(count);
        let started_at = oldest.and_then(|at| u64::try_from(at.0).ok());
        self.oldest_transaction_start.set(started_at.unwrap_or(0));
    }

    /// How long the oldest open transaction has been open.
    pub fn oldest_transaction_ms(&self) -> u64 {
        match self.oldest_transaction_start.get() {
            0 => 0,
            start => u64::try_from(TimestampMs::now().0).map_or(0, |now| now.saturating_sub(start)),
        }
    }

    /// Memory that groups, their offsets and transactions take.
    pub fn set_coordinator_bytes(&self, bytes: u64) {
        self.coordinator_bytes.set(bytes);
    }

    /// Reports the usage of `ringmain.producer.state.bytes`, and the producers rejected and evicted since the last
    /// call.
    pub fn report_producer_state(&self, bytes: u64, refused: u64, evicted: u64) {
        self.producer_state_bytes.set(bytes);
        self.producers_refused.add(refused);
        self.producers_evicted.add(evicted);
    }

    pub fn set_in_use(&self, is_in_use: bool) {
        self.is_packed.set((!is_in_use).into());
    }

    /// Fetches that wait for data.
    pub fn set_parked_fetches(&self, fetches: u64) {
        self.parked_fetches.set(fetches);
    }

    pub fn set_wakeups(&self, count: u64) {
        self.wakeups.set(count);
    }

    pub fn set_tasks(&self, count: u64) {
        self.tasks.set(count);
    }

    /// Counted by the receiver.
    pub fn count_cross_core_message(&self) {
        self.cross_core_messages.add(1);
    }

    pub fn count_fetch_reads(&self, partitions: u64, bytes: u64) {
        self.fetch_partition_reads.add(partitions);
        self.fetch_located_bytes.add(bytes);
    }

    pub fn set_unsent_response_bytes(&self, bytes: u64) {
        self.unsent_response_bytes.set(bytes);
    }

    pub fn count_repairs(&self, repairs: u64) {
        self.replica_repairs.add(repairs);
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn repair_count(&self) -> u64 {
        self.replica_repairs.get()
    }

    pub fn set_repair_state(&self, damaged_replicas: u64, is_disk_full: bool) {
        self.damaged_replicas.set(damaged_replicas);
        self.disk_full.set(is_disk_full.into());
    }

    /// Records how late the executor's heartbeat ran, which is the worst-case wait of a ready task.
    pub fn heartbeat(&self, late: Duration) {
        let late = nanoseconds(late);
        self.heartbeats.add(1);
        self.heartbeat_late_ns.add(late);
        self.heartbeat_late_ns_max.raise(late);
    }

    pub fn set_waiting_rebuilds(&self, rebuilds: Vec<(String, u64)>) {
        *lock(&self.waiting_rebuilds) = rebuilds;
    }

    /// The damaged replicas whose rebuild waits for disk space, each with the bytes that it lacks.
    pub fn waiting_rebuilds(&self) -> Vec<(String, u64)> {
        lock(&self.waiting_rebuilds).clone()
    }

    /// Marks a partition (`topic-0`) as offline. `reason` includes the remedy.
    pub fn partition_offline(&self, partition: &str, reason: &str) {
        lock(&self.offline_partitions).insert(partition.to_owned(), reason.to_owned());
    }

    /// Clears a partition's offline state, after it has recovered or was removed.
    pub fn partition_not_offline(&self, partition: &str) {
        lock(&self.offline_partitions).remove(partition);
    }

    /// The partitions that cannot be served, with their reasons.
    pub fn offline_partitions(&self) -> BTreeMap<String, String> {
        lock(&self.offline_partitions).clone()
    }

    /// Connections that are open now.
    pub fn open_connections(&self) -> u64 {
        // Read the closed count first, so that it cannot exceed the opened count.
        let closed = self.connections_closed.get() + self.connections_departed.get();
        (self.connections_opened.get() + self.connections_arrived.get()).saturating_sub(closed)
    }

    /// Returns the shard's cumulative statistics.
    pub fn activity(&self) -> ShardActivity {
        ShardActivity {
            received_bytes: self.received_bytes.get(),
            sent_bytes: self.sent_bytes.get(),
            appended_batches: self.appended_batches.get(),
            appended_records: self.appended_records.get(),
            fetched_memory_bytes: self.fetched_memory_bytes.get(),
            fetched_spliced_bytes: self.fetched_spliced_bytes.get(),
            fetched_direct_bytes: self.fetched_direct_bytes.get(),
            requests: self.requests().map(|(_, count)| count).sum(),
            heartbeats: self.heartbeats.get(),
            heartbeat_late_ns: self.heartbeat_late_ns.get(),
            busy_ns: self.executor.busy_ns.get(),
            polling_ns: self.executor.polling_ns.get(),
            parked_ns: self.executor.parked_ns.get(),
            delayed_ns: self.executor.delayed_ns.get(),
            stalls: self.stalls.get(),
            mailbox_depth_sum: self.mailbox_depth_sum.get(),
            submissions: self.executor.submissions.get(),
            operations: self.executor.operations.get(),
            flushes: self.executor.flushes.get(),
            operations_in_flight: self.executor.operations_in_flight.get(),
            operations_waiting: self.executor.operations_waiting.get(),
        }
    }

    /// The nonzero request counts by API key. `None` stands for all unknown keys.
    pub(super) fn requests(&self) -> impl Iterator<Item = (Option<i16>, u64)> + '_ {
        self.requests.counted()
    }

    pub(super) fn request_errors(&self) -> impl Iterator<Item = (Option<i16>, u64)> + '_ {
        self.request_errors.counted()
    }
}

/// See [`ShardMetrics::activity`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardActivity {
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub appended_batches: u64,
    pub appended_records: u64,
    /// Bytes of batches for consumers, by where they came from: memory, files by splices, and files by
    /// direct reads.
    pub fetched_memory_bytes: u64,
    pub fetched_spliced_bytes: u64,
    pub fetched_direct_bytes: u64,
    pub requests: u64,
    pub heartbeats: u64,
    /// The sum over all heartbeats. Divided by `heartbeats`, it is the mean wait of a ready task.
    pub heartbeat_late_ns: u64,
    /// See [`CoreTime`](super::CoreTime).
    pub busy_ns: u64,
    pub polling_ns: u64,
    pub parked_ns: u64,
    pub delayed_ns: u64,
    pub stalls: u64,
    /// The sum of the mailbox depths at all heartbeats.
    pub mailbox_depth_sum: u64,
    /// See [`RingUsage`](super::RingUsage).
    pub submissions: u64,
    pub operations: u64,
    pub flushes: u64,
    /// This field and the next are current values, not cumulative.
    pub operations_in_flight: u64,
    pub operations_waiting: u64,
}

/// See [`ShardMetrics::set_commit_log`].
#[derive(Debug, Clone, Copy, Default)]
pub struct CommitLogUsage {
    /// Commit groups written and flushed.
    pub groups: u64,
    /// Entries in those groups: batches, references and others.
    pub entries: u64,
    /// Bytes of the groups, padding included.
    pub bytes: u64,
    /// The total time from submission until the groups were durable.
    pub write_time: Duration,
    /// Bytes of commit files whose entries are still needed.
    pub used_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct CommitLogMetrics {
    pub groups: Count,
    pub entries: Count,
    pub bytes: Count,
    pub write_ns: Count,
    pub used_bytes: Count,
}

/// See [`ExecutorUsage`].
#[derive(Debug, Default)]
pub(super) struct ExecutorMetrics {
    pub busy_ns: Count,
    pub polling_ns: Count,
    pub parked_ns: Count,
    pub delayed_ns: Count,
    pub submissions: Count,
    pub operations: Count,
    pub flushes: Count,
    pub operations_in_flight: Count,
    pub operations_waiting: Count,
}

#[derive(Debug, Default)]
pub(super) struct Count(AtomicU64);

impl Count {
    fn add(&self, count: u64) {
        self.0.fetch_add(count, Relaxed);
    }

    fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    fn raise(&self, value: u64) {
        self.0.fetch_max(value, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A counter for each API key. The last slot is for unknown keys.
#[derive(Debug)]
struct PerApi([Count; API_KEYS + 1]);

impl Default for PerApi {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Count::default()))
    }
}

impl PerApi {
    fn count(&self, api_key: i16) {
        let place = usize::try_from(api_key).map_or(API_KEYS, |key| key.min(API_KEYS));
        self.0[place].add(1);
    }

    fn counted(&self) -> impl Iterator<Item = (Option<i16>, u64)> + '_ {
        let keys = (0..).map(|place| {
            usize::try_from(place)
                .is_ok_and(|p| p < API_KEYS)
                .then_some(place)
        });
        keys.zip(&self.0)
            .map(|(key, count)| (key, count.get()))
            .filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_key_and_foreign_keys_together() {
        let metrics = ShardMetrics::new(0, 0);
        for key in [0, 0, 18, i16::MIN, -1, 128, i16::MAX, 127] {
            metrics.count_request(key);
        }
        let counted: Vec<_> = metrics.requests().collect();
        let expected = [(Some(0), 2), (Some(18), 1), (Some(127), 1), (None, 4)];
        assert_eq!(counted, expected);
        assert_eq!(metrics.request_errors().count(), 0);
    }

    #[test]
    fn the_maximum_heartbeat_delay_is_recorded() {
        let metrics = ShardMetrics::new(0, 0);
        metrics.heartbeat(Duration::from_nanos(700));
        metrics.heartbeat(Duration::from_nanos(50));
        assert_eq!(metrics.heartbeats.get(), 2);
        assert_eq!(metrics.heartbeat_late_ns.get(), 750);
        assert_eq!(metrics.heartbeat_late_ns_max.get(), 700);
    }

    #[test]
    fn an_offline_partition_keeps_its_last_reason_until_it_is_back() {
        let metrics = ShardMetrics::new(0, 0);
        metrics.partition_offline("a-0", "first");
        metrics.partition_offline("a-0", "second");
        metrics.partition_offline("b-1", "other");
        assert_eq!(metrics.offline_partitions()["a-0"], "second");
        metrics.partition_not_offline("a-0");
        assert_eq!(
            metrics.offline_partitions(),
            BTreeMap::from([("b-1".to_owned(), "other".to_owned())])
        );
    }

    #[test]
    fn open_connections_are_those_opened_less_those_closed() {
        let metrics = ShardMetrics::new(0, 0);
        metrics.connection_opened();
        metrics.connection_opened();
        metrics.connection_closed();
        assert_eq!(metrics.open_connections(), 1);
    }
}
