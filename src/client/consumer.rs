//! Reads offset ranges of partitions. One thread per topic and leader prefetches batches, and the caller receives them
//! in arrival order.
//!
//! A thread that loses its broker looks up the partitions' new leaders and starts a thread for each. All threads exit
//! once all ranges are read.

mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, FetchRequest};

use self::target::Target;
use super::cluster::{Cluster, by_leader, require_leaders};
use super::connection::Client;
use super::connector::Connector;
use super::error::ClientError;
use super::fetch_response::{FetchedPartition, parse_fetch_response, whole_batches};
use super::metadata::TopicInfo;
use super::retry::Retry;
use super::topics::{EARLIEST, EARLIEST_LOCAL, LATEST, all_of};
use ringmain_base::TopicId;
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::contents::{BatchContents, ContentsError, RecordContents};

/// How long a broker may wait for records before it sends an empty response.
const FETCH_WAIT_MS_MAX: i32 = 500;
/// Fetch size limits, per partition and in total. A larger batch is still returned whole.
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const FETCH_BYTES_MAX: i32 = 16 << 20;
/// A single batch may be as large as a broker's largest frame.
const RESPONSE_BYTES_MAX: usize = 1 << 30;
/// The most batches queued for the caller. When the queue is full, the fetch threads block.
const BATCHES_AHEAD_MAX: usize = 16;
/// The backoff before reconnecting to a lost broker.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(250);
/// After this many consecutive empty fetches, no more records are expected below the end offset that the cluster
/// reported.
const EMPTY_FETCHES_MAX: u32 = 5;

const OFFSET_OUT_OF_RANGE: i16 = 1;
const REQUEST_TIMED_OUT: i16 = 7;

/// The offsets to read in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionRange {
    pub partition: i32,
    /// The next offset to read.
    pub next: i64,
    /// The offset at which to stop; `None` reads indefinitely.
    pub end: Option<i64>,
}

impl PartitionRange {
    fn is_read(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }
}

#[derive(Debug)]
pub enum Event {
    Batch(FetchedBatch),
    /// No more records will be delivered for the partition below `next`.
    Passed {
        partition: i32,
        next: i64,
    },
    /// A message for the user. Reading continues.
    Notice(String),
}

/// A batch that contains records of the requested range.
#[derive(Debug)]
pub struct FetchedBatch {
    pub partition: i32,
    contents: BatchContents,
    from: i64,
    end: Option<i64>,
}

impl FetchedBatch {
    /// Returns the records within the range, in order. An error is the last item.
    pub fn records(&self) -> impl Iterator<Item = Result<RecordContents<'_>, ContentsError>> {
        self.contents.records().filter(|record| match record {
            Ok(record) => {
                record.offset.0 >= self.from && self.end.is_none_or(|end| record.offset.0 < end)
            }
            Err(_) => true,
        })
    }

    pub fn producer_id(&self) -> ringmain_base::ProducerId {
        self.contents.header.producer_id
    }

    pub fn is_transactional(&self) -> bool {
        self.contents.header.attributes.is_transactional()
    }

    /// The offset after the batch, or the end of the range if that is lower.
    pub fn next_offset(&self) -> i64 {
        let next = self.contents.header.next_offset().0;
        self.end.map_or(next, |end| next.min(end))
    }
}

/// The result of [`Consumer::next`].
#[derive(Debug)]
pub enum Next {
    /// An event, after its topic's index in the list given to [`Consumer::start`].
    Event(usize, Event),
    /// The wait timed out.
    Nothing,
    /// All ranges have been read.
    End,
}

#[derive(Debug)]
pub struct Consumer {
    events: Receiver<TopicEvent>,
    /// Lets idle fetch threads detect that the consumer was dropped.
    _alive: Arc<()>,
}

#[derive(Debug, Clone, Copy)]
pub struct ConsumerOptions {
    /// Leave out records of aborted and open transactions.
    pub read_committed: bool,
    /// How long to retry after losing a broker; `None` retries indefinitely.
    pub timeout: Option<Duration>,
}

impl Consumer {
    /// Starts to read. Fails if a partition that has something to read has no leader.
    pub fn start(
        cluster: &mut Cluster,
        topics: &[(&TopicInfo, Vec<PartitionRange>)],
        options: ConsumerOptions,
    ) -> Result<Self, ClientError> {
        let (sender, events) = sync_channel(BATCHES_AHEAD_MAX);
        let alive = Arc::new(());
        let addresses = cluster.with_retries(Cluster::addresses)?;
        for (topic_index, (topic, ranges)) in topics.iter().enumerate() {
            let reader = Arc::new(Reader {
                addresses: addresses.clone(),
                connect: cluster.connector().clone(),
                topic: topic.name.clone(),
                topic_id: topic.id,
                options: ConsumerOptions {
                    timeout: options.timeout.map(|it| cluster.retry_time(topic, it)),
                    ..options
                },
            });
            let open: Vec<PartitionRange> = ranges
                .iter()
                .filter(|range| !range.is_read())
                .copied()
                .collect();
            require_leaders(topic, &Vec::from_iter(open.iter().map(|it| it.partition)))?;
            let events = Events {
                topic_index,
                sender: sender.clone(),
                consumer: Arc::downgrade(&alive),
            };
            reader.spawn_fetchers(topic, &open, reader.new_retry(), &events);
        }
        Ok(Self {
            events,
            _alive: alive,
        })
    }

    /// Waits at most `timeout`.
    pub fn next(&mut self, timeout: Duration) -> Result<Next, ClientError> {
        match self.events.recv_timeout(timeout) {
            Ok((topic_index, event)) => Ok(Next::Event(topic_index, event?)),
            Err(RecvTimeoutError::Timeout) => Ok(Next::Nothing),
            Err(RecvTimeoutError::Disconnected) => Ok(Next::End),
        }
    }
}

type TopicEvent = (usize, Result<Event, ClientError>);

/// Where the threads of one topic send their events.
#[derive(Clone)]
struct Events {
    topic_index: usize,
    sender: SyncSender<TopicEvent>,
    consumer: Weak<()>,
}

impl Events {
    fn are_wanted(&self) -> bool {
        self.consumer.strong_count() > 0
    }

    fn send(&self, event: Result<Event, ClientError>) -> Result<(), Stop> {
        self.sender
            .send((self.topic_index, event))
            .map_err(|_| Stop::Unwanted)
    }
}

/// Why a thread stops fetching from a broker.
enum Stop {
    /// The consumer was dropped.
    Unwanted,
    Failed(ClientError),
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Self {
        Self::Failed(error)
    }
}

/// The state that a topic's fetch threads share.
#[derive(Debug)]
struct Reader {
    addresses: String,
    connect: Connector,
    topic: String,
    topic_id: TopicId,
    options: ConsumerOptions,
}

impl Reader {
    /// The retry timeout runs from a leader's last response.
    fn new_retry(&self) -> Retry {
        Retry::new(self.options.timeout.unwrap_or(Duration::MAX)).with_backoff(RECONNECT_BACKOFF)
    }

    /// Starts a thread for each leader.
    fn spawn_fetchers(
        self: &Arc<Self>,
        topic: &TopicInfo,
        ranges: &[PartitionRange],
        retry: Retry,
        events: &Events,
    ) {
        let partitions: Vec<i32> = ranges.iter().map(|range| range.partition).collect();
        for (leader, indexes) in by_leader(topic, &partitions) {
            let own = ranges
                .iter()
                .filter(|range| indexes.contains(&range.partition))
                .copied()
                .collect();
            let led = (topic.partitions.iter()).find(|it| indexes.contains(&it.index));
            let leader_id = led.map_or(-1, |it| it.leader_id);
            let (reader, events) = (Arc::clone(self), events.clone());
            thread::spawn(move || reader.read(&leader, leader_id, own, retry, &events));
        }
    }

    /// Fetches from one leader until all ranges are read. After a failure, continues with the current leaders.
    fn read(
        self: &Arc<Self>,
        leader: &str,
        leader_id: i32,
        mut ranges: Vec<PartitionRange>,
        mut retry: Retry,
        events: &Events,
    ) {
        let mut failure = match self.fetch(leader, leader_id, &mut ranges, &mut retry, events) {
            Ok(()) | Err(Stop::Unwanted) => return,
            Err(Stop::Failed(error)) => error,
        };
        loop {
            if !failure.is_transient() || retry.is_expired() || !events.are_wanted() {
                // The thread exits whether or not the consumer still receives the error.
                let _ = events.send(Err(failure));
                return;
            }
            if retry.take_notice(self.connect.options.timeout) {
                let notice = Event::Notice(format!("{failure}; trying again"));
                if events.send(Ok(notice)).is_err() {
                    return;
                }
            }
            retry.back_off();
            match self.find_leaders(leader, &ranges) {
                Ok(topic) => return self.spawn_fetchers(&topic, &ranges, retry, events),
                Err(error) => failure = error,
            }
        }
    }

    fn find_leaders(
        &self,
        failed: &str,
        ranges: &[PartitionRange],
    ) -> Result<TopicInfo, ClientError> {
        let partitions: Vec<i32> = ranges.iter().map(|range| range.partition).collect();
        let mut cluster = Cluster::connect_avoiding(&self.addresses, failed, &self.connect)?;
        let topic = cluster.led_topic(&self.topic, Some(&partitions))?;
        if topic.id != self.topic_id && ![topic.id, self.topic_id].contains(&TopicId::ZERO) {
            return Err(ClientError::NoTopic {
                name: topic.name,
                advice: "it was deleted, and another has its name now; start again to read that"
                    .to_owned(),
            });
        }
        Ok(topic)
    }

    fn fetch(
        &self,
        leader: &str,
        leader_id: i32,
        ranges: &mut Vec<PartitionRange>,
        retry: &mut Retry,
        events: &Events,
    ) -> Result<(), Stop> {
        let mut client = self
            .connect
            .connect(leader)
            .map_err(ClientError::of_advertised)?;
        client.set_response_bytes_max(RESPONSE_BYTES_MAX);
        let target = Target::find(&mut client, self, leader_id, ranges)?;
        let version = target.version;
        let mut empty_fetches = 0;
        while !ranges.is_empty() && events.are_wanted() {
            let request = self.request(&target, ranges);
            let body = client.call(ApiKey::Fetch, version, &request)?;
            let response = parse_fetch_response(&body, version)
                .map_err(|source| client.unreadable(ApiKey::Fetch, source))?;
            if response.error_code != 0 {
                let what = format!("{leader} does not let us read");
                return Err(ClientError::refused(what, response.error_code, None).into());
            }
            let is_empty = response.partitions.iter().all(|it| it.records.is_empty());
            // A throttled response is empty even if records are available.
            let is_drained = is_empty && client.throttled_until().is_none();
            empty_fetches = if is_drained { empty_fetches + 1 } else { 0 };
            for fetched in &response.partitions {
                let range = ranges
                    .iter_mut()
                    .find(|range| range.partition == fetched.partition);
                if let Some(range) = range {
                    let records = body.slice(fetched.records.clone());
                    let from = range.next;
                    self.take(&mut client, fetched, records, range, events)?;
                    // Restart the timeout: the caller may have blocked for long, and the next partition may have an
                    // error.
                    if range.next > from {
                        *retry = self.new_retry();
                    }
                }
            }
            if !is_drained || ranges.iter().all(|it| it.end.is_none()) {
                *retry = self.new_retry();
            }
            ranges.retain(|range| !range.is_read());
            if empty_fetches >= EMPTY_FETCHES_MAX {
                // The remaining offsets below the reported end are unreadable, or were never written.
                self.require_current_high_watermark(&mut client, ranges)?;
                self.require_local(&mut client, ranges)?;
                ranges.retain(|range| range.end.is_none());
            }
            if !ranges.is_empty() {
                // Rotate the partitions, so that none is starved when responses are full.
                ranges.rotate_left(1);
            }
        }
        Ok(())
    }

    /// A new leader's high watermark may lag behind the end offset that the former leader reported. Until it catches
    /// up, fetches are empty and ListOffsets for the latest offset fails (KIP-207).
    fn require_current_high_watermark(
        &self,
        client: &mut Client,
        ranges: &[PartitionRange],
    ) -> Result<(), ClientError> {
        let bounded = ranges.iter().filter(|it| it.end.is_some());
        let partitions: Vec<i32> = bounded.map(|it| it.partition).collect();
        if !partitions.is_empty() {
            all_of(client.list_offsets(&self.topic, &partitions, LATEST, false)?)?;
        }
        Ok(())
    }

    /// Fetches are also empty while a tiered topic's object store does not respond.
    fn require_local(
        &self,
        client: &mut Client,
        ranges: &[PartitionRange],
    ) -> Result<(), ClientError> {
        let (time, version) = EARLIEST_LOCAL;
        let bounded = || ranges.iter().filter(|it| it.end.is_some());
        let partitions: Vec<i32> = bounded().map(|it| it.partition).collect();
        if partitions.is_empty()
            || client
                .version(ApiKey::ListOffsets, version, version)
                .is_err()
        {
            return Ok(());
        }
        let starts = all_of(client.list_offsets(&self.topic, &partitions, time, false)?)?;
        let is_remote = |it: &&PartitionRange| {
            starts
                .get(&it.partition)
                .is_some_and(|start| it.next < *start)
        };
        let Some(range) = bounded().find(is_remote) else {
            return Ok(());
        };
        let what = format!(
            "offset {} of partition {} of `{}` does not arrive from the object store",
            range.next, range.partition, self.topic
        );
        Err(ClientError::refused(what, REQUEST_TIMED_OUT, None))
    }

    fn request(&self, target: &Target, ranges: &[PartitionRange]) -> FetchRequest {
        FetchRequest::default()
            .with_max_wait_ms(FETCH_WAIT_MS_MAX)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES_MAX)
            .with_isolation_level(i8::from(self.options.read_committed))
            .with_topics(vec![target.fetch_topic(ranges)])
    }

    /// Sends one partition's batches to the caller, and advances the partition's next offset past them.
    fn take(
        &self,
        client: &mut Client,
        fetched: &FetchedPartition,
        records: Bytes,
        range: &mut PartitionRange,
        events: &Events,
    ) -> Result<(), Stop> {
        match fetched.error_code {
            0 => {}
            OFFSET_OUT_OF_RANGE => return self.skip_deleted(client, range, events),
            code => {
                let what = format!(
                    "cannot read partition {} of `{}`",
                    range.partition, self.topic
                );
                return Err(ClientError::refused(what, code, None).into());
            }
        }
        let partition = range.partition;
        let unreadable = |offset, reason: String| ClientError::Records {
            topic: self.topic.clone(),
            partition,
            offset,
            reason,
        };
        let has_records = !records.is_empty();
        let mut batches = whole_batches(records).peekable();
        if has_records && batches.peek().is_none() {
            // Brokers send the first batch whole, however large it is (KIP-74).
            let reason = "its length is not that of a batch";
            return Err(unreadable(range.next, reason.to_owned()).into());
        }
        let mut aborted = AbortedTransactions::new(&fetched.aborted);
        for batch in batches {
            if range.is_read() {
                break;
            }
            let contents = BatchContents::read(&batch)
                .map_err(|error| unreadable(range.next, error.to_string()))?;
            let next = contents.header.next_offset().0;
            let is_aborted = aborted.covers(&contents.header) && self.options.read_committed;
            let is_control = contents.header.attributes.is_control();
            let is_wanted = next > range.next && !is_control && !is_aborted;
            let event = match is_wanted {
                true => Event::Batch(FetchedBatch {
                    partition,
                    contents,
                    from: range.next,
                    end: range.end,
                }),
                false => Event::Passed { partition, next },
            };
            let is_news = next > range.next;
            range.next = range.next.max(next);
            if is_news && events.send(Ok(event)).is_err() {
                return Err(Stop::Unwanted);
            }
        }
        Ok(())
    }

    /// Skips to the log start offset if the next records to read have been deleted.
    fn skip_deleted(
        &self,
        client: &mut Client,
        range: &mut PartitionRange,
        events: &Events,
    ) -> Result<(), Stop> {
        let partition = range.partition;
        let mut found = client.list_offsets(&self.topic, &[partition], EARLIEST, false)?;
        match found.remove(&partition).transpose()? {
            Some(first) if first > range.next => {
                let notice = format!(
                    "offsets {} to {} of partition {partition} of `{}` were deleted before they were read; going on at {first}",
                    range.next,
                    first - 1,
                    self.topic
                );
                range.next = first;
                events.send(Ok(Event::Notice(notice)))
            }
            _ => {
                let what = format!(
                    "partition {partition} of `{}` has no offset {} any more",
                    self.topic, range.next
                );
                Err(ClientError::refused(what, OFFSET_OUT_OF_RANGE, None).into())
            }
        }
    }
}

/// Tracks which producers have an aborted transaction at the current log position (KIP-98). A transaction spans from
/// its first offset to its abort marker.
pub(super) struct AbortedTransactions {
    /// The producer ids of the transactions not reached yet, by first offset.
    ahead: BTreeMap<i64, Vec<i64>>,
    open: BTreeSet<i64>,
}

impl AbortedTransactions {
    pub fn new(aborted: &[(i64, i64)]) -> Self {
        let mut ahead: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        for (producer, first_offset) in aborted {
            ahead.entry(*first_offset).or_default().push(*producer);
        }
        Self {
            ahead,
            open: BTreeSet::new(),
        }
    }

    /// Whether the log's next batch belongs to an aborted transaction.
    pub fn covers(&mut self, header: &BatchHeader) -> bool {
        let behind = self.ahead.split_off(&header.next_offset().0);
        let begun = std::mem::replace(&mut self.ahead, behind);
        self.open.extend(begun.into_values().flatten());
        let producer = header.producer_id.0;
        if header.attributes.is_control() {
            // A transaction marker ends its producer's transaction.
            return self.open.remove(&producer);
        }
        header.attributes.is_transactional() && self.open.contains(&producer)
    }
}

#[cfg(test)]
mod tests;
