//! One producer thread: sends to the leaders of its partitions, and retries batches that fail.
//!
//! The thread keeps as many requests in flight as allowed, uses vectored writes straight from the shared batches, and
//! reads responses only when it cannot send. Small requests that are ready together are written with one call, as a
//! broker's responses are.
//!
//! With one call for each small request, the generator would be nearly as busy as the broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::batch_tracker::{BatchTracker, SendTime};
use super::load::Load;
use super::pipeline::{Attempt, Pipeline};
use super::request::{ProduceReply, batch_error};
use super::router::Router;
use super::skew::RequestSelector;
use super::space::Allowance;
use super::workload::Workload;
use ringmain_base::time::nanoseconds;
use ringmain_client::ClientError;
use ringmain_io::bench_disk::new_histogram;

/// If the next send is sooner than this, the thread spins instead of sleeping: a sleeping thread wakes about 60 us
/// late, which would count as latency.
const SPIN_BEFORE_SEND: Duration = Duration::from_micros(100);

/// The send schedule: one request every `interval`, starting at `offset`.
#[derive(Debug)]
pub(crate) struct Schedule {
    pub interval: Duration,
    pub offset: Duration,
}

/// One producer.
#[derive(Debug)]
pub struct Sender {
    pub(crate) router: Router<Pipeline>,
    pub workload: Arc<Workload>,
    pub(crate) selector: RequestSelector,
    pub(crate) in_flight_max: usize,
    pub(crate) request_records: u64,
    pub(crate) allowance: Arc<Allowance>,
    pub(crate) send_schedule: Option<Schedule>,
    /// Receives each batch's offset, if consumers are waiting for the batches.
    pub(crate) flights: Option<Arc<BatchTracker>>,
}

/// A worker's latencies in nanoseconds, measured from the send time or, with a schedule, the scheduled time.
#[derive(Debug)]
pub struct Timing {
    /// Until the response arrives.
    pub latency: Histogram<u64>,
    /// Until the request is actually sent.
    pub lateness: Histogram<u64>,
    /// Until the consumer receives the batch.
    pub delivery: Histogram<u64>,
}

impl Timing {
    pub fn new() -> Self {
        Self {
            latency: new_histogram(),
            lateness: new_histogram(),
            delivery: new_histogram(),
        }
    }

    /// Merges the timings of all workers.
    pub fn sum(timings: &[Self]) -> Self {
        let mut sum = Self::new();
        for timing in timings {
            // All histograms have the same bounds, so this cannot fail.
            let _ = sum.latency.add(&timing.latency);
            let _ = sum.lateness.add(&timing.lateness);
            let _ = sum.delivery.add(&timing.delivery);
        }
        sum
    }
}

/// A request from its first attempt until all of its batches are acknowledged.
#[derive(Debug, Clone)]
struct InFlight {
    send_time: SendTime,
    bytes: u64,
    /// Attempts that are outstanding or wait for a route.
    attempts: usize,
    failed_at: Option<Instant>,
}

/// The state of a sender during a run.
struct Run<'a> {
    sender: Sender,
    load: &'a Load,
    timing: Timing,
    slots: Vec<InFlight>,
    free_slots: Vec<usize>,
    /// Attempts that wait for a route. They keep their slots, which bounds their number.
    unrouted: Vec<Attempt>,
    begun: Instant,
    started: u64,
    is_over: bool,
}

impl Sender {
    pub fn send_until_over(self, load: &Load) -> Result<Timing, String> {
        let begun = Instant::now();
        let unused = InFlight {
            send_time: SendTime {
                due: begun,
                counts: false,
            },
            bytes: 0,
            attempts: 0,
            failed_at: None,
        };
        let run = Run {
            slots: vec![unused; self.in_flight_max],
            free_slots: (0..self.in_flight_max).collect(),
            sender: self,
            load,
            timing: Timing::new(),
            unrouted: Vec::new(),
            begun,
            started: 0,
            is_over: false,
        };
        run.send_until_over()
    }

    /// Returns the scheduled time of the given request, if there is a schedule.
    fn due(&self, begun: Instant, number: u64) -> Option<Instant> {
        let send_schedule = self.send_schedule.as_ref()?;
        Some(begun + send_schedule.offset + send_schedule.interval.mul_f64(number as f64))
    }
}

impl Run<'_> {
    fn send_until_over(mut self) -> Result<Timing, String> {
        let mut events = Vec::new();
        while !self.load.has_failed() {
            // 1. Send until a socket is full, the in-flight limit is reached, or the schedule allows no more.
            let next_due = self.start_due_requests();
            let had_backlog = self.has_backlog();
            self.flush()?;
            if self.recover()? || (had_backlog && !self.has_backlog()) {
                continue;
            }
            if self.is_over && self.free_slots.len() == self.slots.len() {
                break;
            }
            // 2. Wait for a writable socket, a response, or the next scheduled time.
            let timeout = next_due
                .map(|due| due.saturating_duration_since(Instant::now() + SPIN_BEFORE_SEND));
            self.sender.router.wait(timeout, &mut events)?;
            // 3. Read the available responses.
            for (broker, readable) in events.drain(..) {
                match readable {
                    Ok(()) => self.receive(broker)?,
                    Err(error) => self.disconnect(broker, &error)?,
                }
            }
        }
        Ok(self.timing)
    }

    fn has_backlog(&self) -> bool {
        self.sender.router.connections().any(Pipeline::has_backlog)
    }

    /// Starts the requests that are ready. Returns the next request's scheduled time, if only the schedule holds it
    /// back.
    fn start_due_requests(&mut self) -> Option<Instant> {
        while !self.is_over && !self.has_backlog() {
            let slot = *self.free_slots.last()?;
            let now = Instant::now();
            let due = self.sender.due(self.begun, self.started).unwrap_or(now);
            if due > now {
                self.is_over = self.load.is_over();
                return Some(due);
            }
            let Some(counts) = self.load.next_request() else {
                self.is_over = true;
                break;
            };
            let request = self.sender.selector.take();
            let bytes = self.sender.workload.requests[request].bytes;
            if !self.sender.allowance.claim(bytes) {
                self.load.stop();
                self.is_over = true;
                break;
            }
            if counts {
                self.timing
                    .lateness
                    .saturating_record(nanoseconds(now - due));
            }
            self.started += 1;
            self.free_slots.pop();
            self.slots[slot] = InFlight {
                send_time: SendTime { due, counts },
                bytes,
                attempts: 1,
                failed_at: None,
            };
            self.dispatch(Attempt {
                slot,
                request,
                part: None,
            });
        }
        None
    }

    /// Queues an attempt for its leader, or splits it if it has several.
    fn dispatch(&mut self, attempt: Attempt) {
        let Sender {
            router, workload, ..
        } = &mut self.sender;
        let partitions = attempt.partitions(workload);
        let mut routes = partitions.iter().map(|partition| router.route(*partition));
        let route = routes.next().flatten();
        if routes.all(|other| other == route) {
            match route.and_then(|broker| router.connection(broker)) {
                Some(pipeline) => pipeline.push(attempt, workload),
                None => self.defer(attempt),
            }
            return;
        }
        let mut by_route: BTreeMap<_, Vec<i32>> = BTreeMap::new();
        for &partition in partitions {
            by_route
                .entry(router.route(partition))
                .or_default()
                .push(partition);
        }
        self.slots[attempt.slot].attempts += by_route.len() - 1;
        for partitions in by_route.into_values() {
            self.dispatch(attempt.only(partitions));
        }
    }

    fn flush(&mut self) -> Result<(), String> {
        for broker in 0..self.sender.router.broker_count() {
            let Some(pipeline) = self.sender.router.connection(broker) else {
                continue;
            };
            let flushed = pipeline.flush(&self.sender.workload);
            while self.sender.workload.acks == 0
                && let Some(pipeline) = self.sender.router.connection(broker)
                && let Some(attempt) = pipeline.pop_sent()
            {
                self.finish(attempt.slot);
            }
            if let Err(error) = flushed {
                self.disconnect(broker, &error)?;
            }
        }
        Ok(())
    }

    fn receive(&mut self, broker: usize) -> Result<(), String> {
        if let Some(Err(error)) = self.sender.router.connection(broker).map(Pipeline::receive) {
            return self.disconnect(broker, &error);
        }
        while let Some(pipeline) = self.sender.router.connection(broker)
            && let Some((attempt, response)) = pipeline
                .next_response()
                .map_err(|error| error.to_string())?
        {
            self.handle_response(&attempt, response)?;
        }
        Ok(())
    }

    /// Reports the offsets of the accepted batches to the consumers, and retries the others.
    fn handle_response(&mut self, attempt: &Attempt, response: ProduceReply) -> Result<(), String> {
        self.load.note_throttle(response.throttle_ms);
        if let Some(refusal) = response.refusal {
            return Err(format!(
                "cannot write to `{}`: {refusal}",
                self.sender.workload.topic
            ));
        }
        let send_time = self.slots[attempt.slot].send_time;
        let mut failed = Vec::new();
        for batch in response.partitions {
            if batch.error_code != 0 {
                self.sender
                    .router
                    .suspend(batch.partition, &batch_error(&batch))?;
                failed.push(batch.partition);
            } else if let Some(flights) = &self.sender.flights
                && let Some(took) = flights.sent(batch.partition, batch.base_offset, send_time)
            {
                self.timing.delivery.saturating_record(nanoseconds(took));
            }
        }
        if failed.is_empty() {
            self.finish(attempt.slot);
        } else {
            self.retry(attempt.only(failed));
        }
        Ok(())
    }

    /// Completes a successful attempt. The request is counted when its last attempt completes.
    fn finish(&mut self, slot: usize) {
        let request = &mut self.slots[slot];
        request.attempts -= 1;
        if request.attempts > 0 {
            return;
        }
        self.free_slots.push(slot);
        if request.send_time.counts {
            let latency = nanoseconds(request.send_time.due.elapsed());
            self.timing.latency.saturating_record(latency);
            self.load.add(self.sender.request_records, request.bytes);
        }
    }

    fn disconnect(&mut self, broker: usize, error: &ClientError) -> Result<(), String> {
        if self.sender.workload.acks == 0 {
            // With acks=0, a broker also rejects a batch by closing the connection.
            return Err(format!(
                "cannot tell which batches to retry with --acks 0 (use 1 or all): {error}"
            ));
        }
        if let Some(pipeline) = self.sender.router.disconnect(broker, error)? {
            self.load.add_lost_connection();
            for attempt in pipeline.into_attempts() {
                self.retry(attempt);
            }
        }
        Ok(())
    }

    fn retry(&mut self, attempt: Attempt) {
        let batches = attempt.partitions(&self.sender.workload).len();
        self.load.add_retries(batches as u64);
        self.defer(attempt);
    }

    fn defer(&mut self, attempt: Attempt) {
        self.slots[attempt.slot]
            .failed_at
            .get_or_insert_with(Instant::now);
        self.unrouted.push(attempt);
    }

    /// Dispatches the deferred attempts again after a refresh, and returns whether it did.
    fn recover(&mut self) -> Result<bool, String> {
        let failed_at = |attempt: &Attempt| self.slots[attempt.slot].failed_at;
        let Some(oldest) = self.unrouted.iter().filter_map(failed_at).min() else {
            return Ok(false);
        };
        let is_refreshed = self.sender.router.recover(oldest)?;
        if is_refreshed {
            for attempt in std::mem::take(&mut self.unrouted) {
                self.dispatch(attempt);
            }
        }
        Ok(is_refreshed)
    }
}
