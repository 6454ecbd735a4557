//! Matches produced batches with consumed ones, to measure end-to-end latency.
//!
//! Producer and consumer are both in this process, and both learn a batch's offset: the producer from the response, the
//! consumer from the batch header. The side that reports second computes the latency. So the records need no embedded
//! timestamp, and any broker and any compression can be measured.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// When a batch or a fetch was due to be sent, and whether it is measured, which it is not during the warm-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendTime {
    pub due: Instant,
    pub counts: bool,
}

/// The report of whichever side saw the batch first.
#[derive(Debug, Clone, Copy)]
enum Half {
    Sent(SendTime),
    Received(Instant),
}

/// Shared by all producers and consumers of a run.
#[derive(Debug)]
pub struct BatchTracker {
    /// By partition, then by the offset of a batch's first record.
    partitions: Vec<Mutex<HashMap<i64, Half>>>,
    producers: AtomicU64,
    /// Batches that were acknowledged and not yet received.
    unreceived: AtomicU64,
    abandoned: AtomicBool,
}

impl BatchTracker {
    /// `partitions` is the topic's partition count.
    pub fn new(partitions: usize, producers: usize) -> Self {
        Self {
            partitions: (0..partitions).map(|_| Mutex::default()).collect(),
            producers: AtomicU64::new(producers as u64),
            unreceived: AtomicU64::new(0),
            abandoned: AtomicBool::new(false),
        }
    }

    /// Records that a batch was acknowledged. Returns its latency if it has already been received and is measured.
    pub fn sent(&self, partition: i32, offset: i64, send_time: SendTime) -> Option<Duration> {
        self.meet(partition, offset, Half::Sent(send_time))
    }

    /// Records that a consumer received a batch. Returns its latency if it has already been acknowledged and is
    /// measured.
    pub(crate) fn received(&self, partition: i32, offset: i64, at: Instant) -> Option<Duration> {
        self.meet(partition, offset, Half::Received(at))
    }

    fn meet(&self, partition: i32, offset: i64, half: Half) -> Option<Duration> {
        let partition = self.partitions.get(usize::try_from(partition).ok()?)?;
        let mut halves = partition.lock().ok()?;
        let (send_time, at) = match (halves.remove(&offset), half) {
            (Some(Half::Sent(send_time)), Half::Received(at)) => {
                self.unreceived.fetch_sub(1, Ordering::Relaxed);
                (send_time, at)
            }
            (Some(Half::Received(at)), Half::Sent(send_time)) => (send_time, at),
            (_, half) => {
                if matches!(half, Half::Sent(_)) {
                    self.unreceived.fetch_add(1, Ordering::Relaxed);
                }
                halves.insert(offset, half);
                return None;
            }
        };
        let took = at.saturating_duration_since(send_time.due);
        send_time.counts.then_some(took)
    }

    /// Called when a producer has received all its responses, or has failed.
    pub(crate) fn producer_ended(&self) {
        self.producers.fetch_sub(1, Ordering::Release);
    }

    pub(crate) fn unreceived(&self) -> u64 {
        self.unreceived.load(Ordering::Relaxed)
    }

    /// Called when a worker fails, so that the others stop waiting for its batches.
    pub(crate) fn abandon(&self) {
        self.abandoned.store(true, Ordering::Relaxed);
    }

    pub(crate) fn producers_ended(&self) -> bool {
        self.producers.load(Ordering::Acquire) == 0
    }

    /// Whether no further batches are expected.
    pub(crate) fn are_over(&self) -> bool {
        let all_received = self.producers_ended() && self.unreceived() == 0;
        all_received || self.abandoned.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_side_learns_how_long_a_batch_took() {
        let due = Instant::now();
        let at = due + Duration::from_millis(7);
        let counted = SendTime { due, counts: true };
        let flights = BatchTracker::new(2, 1);
        assert_eq!(flights.sent(1, 40, counted), None);
        assert_eq!(flights.received(0, 40, at), None, "another partition");
        assert_eq!(flights.unreceived(), 1);
        let took = Some(Duration::from_millis(7));
        assert_eq!(flights.received(1, 40, at), took);
        assert_eq!(flights.received(1, 41, at), None);
        assert_eq!(flights.sent(1, 41, counted), took);
        assert_eq!(flights.unreceived(), 0);
    }

    #[test]
    fn a_warm_up_is_waited_for_and_not_counted() {
        let due = Instant::now();
        let flights = BatchTracker::new(1, 1);
        let counts = false;
        assert_eq!(flights.sent(0, 0, SendTime { due, counts }), None);
        flights.producer_ended();
        assert!(!flights.are_over());
        assert_eq!(flights.received(0, 0, due), None);
        assert!(flights.are_over());
    }

    #[test]
    fn a_failure_ends_the_waiting() {
        let flights = BatchTracker::new(1, 1);
        assert!(!flights.are_over());
        flights.abandon();
        assert!(flights.are_over());
    }

    #[test]
    fn unknown_partitions_are_ignored() {
        let flights = BatchTracker::new(1, 0);
        for partition in [-1, 1] {
            assert_eq!(flights.received(partition, 0, Instant::now()), None);
        }
        assert!(flights.are_over());
    }
}
