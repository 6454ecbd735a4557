//! The producer's sender thread, which keeps several requests in flight.
//!
//! A retried batch is never overtaken by its partition's next batch: the broker rejects an idempotent producer's
//! batches after a sequence gap, and other producers have only one request in flight. After a failure, the sender first
//! reads all outstanding responses, and then resends the failed batches, one per partition at a time.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ProduceRequest};

use super::{
    Failure, Filled, LINGER_BYTES_MAX, LINGER_TIME, ProducerOptions, Queue, Shared, State,
};
use crate::cluster::Cluster;
use crate::connection::{Client, InFlightRequest};
use crate::connector::Connector;
use crate::error::ClientError;
use crate::metadata::TopicInfo;
use crate::produce_response::{ProducedPartition, parse_produce_response};
use crate::retry::{BACKOFF, Retry};
use crate::topics::topic_name;
use ringmain_base::compact::CollectCompact;
use ringmain_base::limits::PRODUCER_BATCHES_REMEMBERED;
use ringmain_protocol::batch::Compression;

/// The versions of Produce that name topics by name.
const PRODUCE_VERSIONS: (i16, i16) = (3, 12);
/// The most bytes of batches sent in one round, before compression.
const ROUND_BYTES_MAX: usize = 16 << 20;

const UNKNOWN_SERVER_ERROR: i16 = -1;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;

#[derive(Debug)]
pub(super) struct Sender {
    shared: Arc<Shared>,
    topic: String,
    options: ProducerOptions,
    addresses: String,
    connect: Connector,
    /// By partition.
    leaders: BTreeMap<i32, String>,
    /// By `HOST:PORT`.
    connections: BTreeMap<String, Client>,
    /// Oldest first.
    in_flight: VecDeque<Request>,
    /// Batches to resend before any new batch, by partition and batch number.
    retries: BTreeMap<(i32, u64), Batch>,
    /// Whether a batch has failed since the last backoff.
    has_failed: bool,
    /// The leader of the last batch that failed; its metadata may be stale.
    suspect: String,
    next_number: u64,
}

/// An in-flight request.
#[derive(Debug)]
struct Request {
    leader: String,
    batches: Vec<Batch>,
    sent: InFlightRequest,
}

/// The sender's next action.
enum Step {
    Send(Vec<(i32, Filled)>),
    ReadResponse,
    Resend,
}

/// An encoded batch.
#[derive(Debug)]
struct Batch {
    partition: i32,
    /// Increases with each batch.
    number: u64,
    bytes: Bytes,
    input_positions: Vec<u64>,
    /// The batch's contribution to `unsent_bytes`.
    filled_bytes: usize,
    retry: Retry,
}

impl Sender {
    pub(super) fn new(
        mut cluster: Cluster,
        topic: &TopicInfo,
        options: ProducerOptions,
        shared: Arc<Shared>,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            shared,
            topic: topic.name.clone(),
            options: ProducerOptions {
                timeout: cluster.retry_time(topic, options.timeout),
                ..options
            },
            addresses: cluster.addresses()?,
            connect: cluster.connector().clone(),
            leaders: leaders(topic),
            connections: BTreeMap::new(),
            in_flight: VecDeque::new(),
            retries: BTreeMap::new(),
            has_failed: false,
            suspect: String::new(),
            next_number: 0,
        })
    }

    /// Runs until the producer is closed and flushed, or until a batch fails permanently.
    pub(super) fn run(mut self) {
        while let Some(step) = self.next_step() {
            match step {
                Step::Send(filled) => {
                    let batches = filled.into_iter().map(|(at, filled)| self.pack(at, filled));
                    let batches = batches.collect();
                    self.send(batches);
                }
                Step::ReadResponse => self.handle_next_response(),
                Step::Resend => self.resend(),
            }
            self.shared.progress.notify_all();
        }
        let mut state = self.shared.lock();
        let input_positions = self
            .retries
            .into_values()
            .flat_map(|batch| batch.input_positions);
        state.unacknowledged.extend(input_positions);
        state.has_ended = true;
        drop(state);
        self.shared.progress.notify_all();
    }

    /// Waits for the next step. Returns `None` when the sender should exit.
    fn next_step(&self) -> Option<Step> {
        let mut state = self.shared.lock();
        loop {
            let is_over = state.failure.is_some();
            if (is_over || !self.retries.is_empty()) && !self.in_flight.is_empty() {
                return Some(Step::ReadResponse);
            }
            if is_over {
                return None;
            }
            if !self.retries.is_empty() {
                return Some(Step::Resend);
            }
            let pause = state.remaining_linger();
            if pause == Some(Duration::ZERO) && self.in_flight.len() < self.requests_max() {
                let taken = state.take_batches(|queue| self.may_send(queue));
                if !taken.is_empty() {
                    return Some(Step::Send(taken));
                }
            }
            if !self.in_flight.is_empty() {
                return Some(Step::ReadResponse);
            }
            if state.is_closing && pause.is_none() {
                return None;
            }
            state.is_sender_waiting = true;
            let work = &self.shared.work;
            state = work
                .wait_timeout(state, pause.unwrap_or(Duration::MAX))
                .unwrap_or_else(PoisonError::into_inner)
                .0;
            state.is_sender_waiting = false;
        }
    }

    /// The broker detects duplicates only among an idempotent producer's last few batches, which limits the requests in
    /// flight.
    fn requests_max(&self) -> usize {
        // Requests behind a throttled one would only wait in the socket.
        let is_throttled = |client: &Client| client.throttled_until().is_some();
        match self.options.acks {
            -1 if !self.connections.values().any(is_throttled) => PRODUCER_BATCHES_REMEMBERED,
            _ => 1,
        }
    }

    /// Whether a partition's next batch may be sent. The broker accepts any sequence number from an unknown producer,
    /// so the first batch must be acknowledged before the second is sent.
    fn may_send(&self, queue: &Queue) -> bool {
        let mut in_flight = self.in_flight.iter().flat_map(|request| &request.batches);
        queue.acknowledged > 0 || !in_flight.any(|batch| batch.partition == queue.partition)
    }

    fn pack(&mut self, partition: i32, filled: Filled) -> Batch {
        self.next_number += 1;
        Batch {
            partition,
            number: self.next_number,
            bytes: filled.builder.build(self.options.compression),
            filled_bytes: filled.records_bytes(),
            input_positions: filled.input_positions,
            retry: Retry::new(self.options.timeout),
        }
    }

    /// Sends a request to each leader.
    fn send(&mut self, batches: Vec<Batch>) {
        let mut by_leader: BTreeMap<String, Vec<Batch>> = BTreeMap::new();
        for batch in batches {
            let partition = batch.partition;
            match self.leaders.get(&partition) {
                Some(leader) => by_leader.entry(leader.clone()).or_default().push(batch),
                None => {
                    let topic = self.topic.clone();
                    let error = ClientError::NoLeader { topic, partition };
                    self.fail(vec![batch], error, None);
                }
            }
        }
        for (leader, batches) in by_leader {
            match self.send_request(&leader, &batches) {
                Ok(Some(sent)) => self.in_flight.push_back(Request {
                    leader,
                    batches,
                    sent,
                }),
                // With acks=0 there is no response.
                Ok(None) => batches.iter().for_each(|batch| self.acknowledge(batch, -1)),
                Err(error) => self.drop_connection(&leader, batches, error),
            }
        }
    }

    fn handle_next_response(&mut self) {
        let Some(request) = self.in_flight.pop_front() else {
            return;
        };
        match self.responses(&request.leader, &request.sent) {
            Ok(responses) => self.complete_batches(request.batches, &responses),
            Err(error) => self.drop_connection(&request.leader, request.batches, error),
        }
    }

    /// Resends the oldest failed batch of each partition.
    fn resend(&mut self) {
        if std::mem::take(&mut self.has_failed) {
            std::thread::sleep(BACKOFF);
            self.find_leaders();
        }
        let mut first: BTreeMap<i32, u64> = BTreeMap::new();
        for (partition, number) in self.retries.keys() {
            first.entry(*partition).or_insert(*number);
        }
        let first = first
            .into_iter()
            .filter_map(|key| self.retries.remove(&key));
        let batches = first.collect();
        self.send(batches);
    }

    fn connection(&mut self, leader: &str) -> Result<&mut Client, ClientError> {
        match self.connections.entry(leader.to_owned()) {
            Entry::Occupied(there) => Ok(there.into_mut()),
            Entry::Vacant(free) => {
                let client = self.connect.connect(leader);
                Ok(free.insert(client.map_err(ClientError::of_advertised)?))
            }
        }
    }

    /// Sends a request. Returns a handle for reading the response, or `None` with acks=0.
    fn send_request(
        &mut self,
        leader: &str,
        batches: &[Batch],
    ) -> Result<Option<InFlightRequest>, ClientError> {
        let acks = self.options.acks;
        let partitions = batches.iter().map(|batch| {
            PartitionProduceData::default()
                .with_index(batch.partition)
                .with_records(Some(batch.bytes.clone()))
        });
        let topic = TopicProduceData::default()
            .with_name(topic_name(&self.topic))
            .with_partition_data(partitions.collect());
        let timeout_ms =
            i32::try_from(self.connect.options.timeout.as_millis()).unwrap_or(i32::MAX);
        let request = ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(acks)
            .with_timeout_ms(timeout_ms)
            .with_topic_data(vec![topic]);
        // Brokers accept zstd from version 7 on (KIP-110).
        let oldest = match self.options.compression {
            Compression::Zstd => 7,
            _ => PRODUCE_VERSIONS.0,
        };
        let client = self.connection(leader)?;
        let version = client.version(ApiKey::Produce, oldest, PRODUCE_VERSIONS.1)?;
        let in_flight_request = client.send_request(ApiKey::Produce, version, &request)?;
        Ok((acks != 0).then_some(in_flight_request))
    }

    fn responses(
        &mut self,
        leader: &str,
        sent: &InFlightRequest,
    ) -> Result<Vec<ProducedPartition>, ClientError> {
        let client = self.connection(leader)?;
        let body = client.response(sent)?;
        parse_produce_response(&body, sent.version)
            .map(|(partitions, _)| partitions)
            .map_err(|source| client.unreadable(ApiKey::Produce, source))
    }

    fn complete_batches(&mut self, batches: Vec<Batch>, responses: &[ProducedPartition]) {
        for batch in batches {
            let response = responses.iter().find(|it| it.partition == batch.partition);
            let what = format!("partition {} of `{}`", batch.partition, self.topic);
            let Some(response) = response else {
                let error = ClientError::refused(what, UNKNOWN_SERVER_ERROR, Some("no answer"));
                self.fail(vec![batch], error, None);
                continue;
            };
            if [0, DUPLICATE_SEQUENCE_NUMBER].contains(&response.error_code) {
                self.acknowledge(&batch, response.base_offset);
                continue;
            }
            let before = (batch.partition, 0)..(batch.partition, batch.number);
            let is_early = self.retries.range(before).next().is_some();
            if is_early && response.error_code == OUT_OF_ORDER_SEQUENCE_NUMBER {
                self.retries.insert((batch.partition, batch.number), batch);
                continue;
            }
            let (place, message) = match &response.wrong_record {
                Some((place, message)) => (usize::try_from(*place).ok(), message.as_deref()),
                None => (None, None),
            };
            let place = place.and_then(|place| batch.input_positions.get(place).copied());
            let message = message.or(response.message.as_deref());
            let what = match response.error_code {
                TOPIC_AUTHORIZATION_FAILED => format!("cannot write to {what}"),
                _ => what,
            };
            let error = ClientError::refused(what, response.error_code, message);
            self.fail(vec![batch], error, place);
        }
    }

    fn acknowledge(&self, batch: &Batch, first: i64) {
        let mut state = self.shared.lock();
        state.unsent_bytes = state.unsent_bytes.saturating_sub(batch.filled_bytes);
        let mut queues = state.queues.iter_mut();
        let Some(queue) = queues.find(|queue| queue.partition == batch.partition) else {
            return;
        };
        let count = batch.input_positions.len() as u64;
        queue.acknowledged += count;
        if first >= 0 {
            let last = first.saturating_add_unsigned(count).saturating_sub(1);
            // A retried batch may be acknowledged after later batches.
            let (begin, end) = queue.offsets.unwrap_or((first, last));
            queue.offsets = Some((begin.min(first), end.max(last)));
        }
    }

    /// Drops a failed connection, and fails all batches that are in flight on it.
    fn drop_connection(&mut self, leader: &str, mut batches: Vec<Batch>, error: ClientError) {
        self.connections.remove(leader);
        let requests = std::mem::take(&mut self.in_flight).into_iter();
        let (lost, kept) = requests.partition(|request| request.leader == leader);
        self.in_flight = kept;
        let lost: VecDeque<Request> = lost;
        batches.extend(lost.into_iter().flat_map(|request| request.batches));
        self.fail(batches, error, None);
    }

    /// Queues batches for a retry, or fails them permanently if a retry cannot help.
    fn fail(&mut self, batches: Vec<Batch>, error: ClientError, place: Option<u64>) {
        self.has_failed = true;
        if let Some(leader) = batches
            .first()
            .and_then(|it| self.leaders.get(&it.partition))
        {
            self.suspect.clone_from(leader);
        }
        let mut given_up = Vec::new();
        for batch in batches {
            if error.is_transient() && !batch.retry.is_expired() {
                self.retries.insert((batch.partition, batch.number), batch);
            } else {
                given_up.extend(batch.input_positions);
            }
        }
        if !given_up.is_empty() {
            let mut state = self.shared.lock();
            state.unacknowledged.append(&mut given_up);
            state.failure.get_or_insert(Failure { error, place });
        }
    }

    /// Refreshes the partition leaders. If that fails, keeps the current ones.
    fn find_leaders(&mut self) {
        let found = Cluster::connect_avoiding(&self.addresses, &self.suspect, &self.connect)
            .and_then(|mut cluster| cluster.find_topic(&self.topic));
        if let Ok(Some(topic)) = found {
            self.leaders = leaders(&topic);
        }
    }
}

impl State {
    /// Returns the remaining linger time, or `None` if no records are waiting.
    fn remaining_linger(&self) -> Option<Duration> {
        let since = self.accumulated_since?;
        let is_enough = self.accumulated_bytes >= LINGER_BYTES_MAX || self.is_closing;
        Some(match is_enough {
            true => Duration::ZERO,
            false => LINGER_TIME.saturating_sub(since.elapsed()),
        })
    }

    /// Takes one batch from each partition that `is_free` accepts, up to the size of a request.
    fn take_batches(&mut self, is_free: impl Fn(&Queue) -> bool) -> Vec<(i32, Filled)> {
        let mut taken = Vec::new();
        let mut taken_bytes = 0;
        for at in 0..self.queues.len() {
            let queue = &mut self.queues[at];
            if taken_bytes >= ROUND_BYTES_MAX || !is_free(queue) {
                continue;
            }
            let batch = queue.full.pop_front().or_else(|| {
                let open = queue.open.take();
                if open.is_some() && at == self.keyless {
                    self.keyless += 1;
                }
                open
            });
            if let Some(batch) = batch {
                taken_bytes += batch.builder.size_bytes();
                self.accumulated_bytes -= batch.records_bytes();
                taken.push((queue.partition, batch));
            }
        }
        self.keyless %= self.queues.len().max(1);
        if self.accumulated_bytes == 0 {
            self.accumulated_since = None;
        }
        taken
    }
}

fn leaders(topic: &TopicInfo) -> BTreeMap<i32, String> {
    topic
        .partitions
        .iter()
        .filter_map(|partition| Some((partition.index, partition.leader.clone()?)))
        .collect_compact()
}
