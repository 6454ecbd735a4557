//! How a [cut-off](super::cut_off) node redirects a client to another broker. Pure; times are monotonic.
//!
//! After an error, Java and librdkafka clients request metadata on an existing connection, and open no new one. So an
//! error alone keeps them on this node. A broker list without this node would move them, but permanently, and the node
//! cannot tell whether it is the last one alive. Instead, for each connection:
//!
//! 1. Writes are refused. Reads are served while there are records, and refused periodically at the log end.
//! 2. Briefly after a refusal, Metadata names a follower as that partition's leader, in the same epoch.
//! 3. The client connects there, learns the new epoch, and then ignores this node's metadata for the partition.
//! 4. A client that cannot reach that follower requests metadata again, which then names this node as the leader.
//! 5. A connection that only repeats lookups is closed: its client waits for something that this node cannot know.

use std::collections::BTreeSet;
use std::time::Duration;

use ringmain_storage::log_manager::PartitionKey;

/// Long enough for several attempts: the named follower may not be the new leader, and the client may request metadata
/// here again.
const REDIRECT_TIME: Duration = Duration::from_secs(3);
/// How long a consumer is served at the log end before it is refused, so that it sees the log end.
const END_OF_LOG_TIME: Duration = Duration::from_secs(1);
/// The most consecutive lookups that are served. A starting client needs fewer.
const LOOKUPS_MAX: u32 = 6;

/// Chooses which possible successor to name. Rotates through the candidates once a second, since some may be down.
///
/// The responses to a burst of lookups must agree. If librdkafka sees leaders A, B and A within a millisecond, it
/// fetches from B indefinitely. It also reconnects at each change of its coordinator.
pub(crate) fn successor_at<T: Copy>(candidates: &[T], now: Duration) -> Option<T> {
    let index = now.as_secs().checked_rem(candidates.len() as u64)?;
    Some(candidates[index as usize])
}

/// The state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Redirection {
    refused: BTreeSet<PartitionKey>,
    /// Set by the first Metadata request after a refusal, which the client may delay.
    redirects_until: Option<Duration>,
    at_end_since: Option<Duration>,
    lookups: u32,
}

impl Redirection {
    /// Returns false if the connection must be closed instead.
    pub fn admit_request(&mut self, is_lookup: bool, now: Duration) -> bool {
        if self.redirects_until.take_if(|it| now >= *it).is_some() {
            self.refused.clear();
        }
        if !is_lookup {
            self.lookups = 0;
        } else if self.redirects_until.is_none() {
            self.lookups += 1;
        }
        self.lookups <= LOOKUPS_MAX
    }

    pub fn record_refusal(&mut self, key: PartitionKey) {
        self.refused.insert(key);
    }

    /// Called when a fetch reaches the log end on a cut-off leader. Returns true if the fetch must be refused.
    pub fn refuses_at_end(&mut self, now: Duration) -> bool {
        let is_due = now >= *self.at_end_since.get_or_insert(now) + END_OF_LOG_TIME;
        self.at_end_since.take_if(|_| is_due).is_some()
    }

    /// Whether a Metadata response should name another leader for the partition.
    pub fn redirects(&mut self, key: PartitionKey, now: Duration) -> bool {
        let is_refused = self.refused.contains(&key);
        if is_refused {
            self.redirects_until.get_or_insert(now + REDIRECT_TIME);
        }
        is_refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_refused_client_is_sent_away_and_is_served_again_when_it_returns() {
        let [key, other] = [0, 1].map(|partition| PartitionKey {
            topic_id: TopicId::ZERO,
            partition,
        });
        let mut connection = Redirection::default();
        let refusals = [0, 500, 1_000].map(|at| connection.refuses_at_end(ms(at)));
        assert_eq!(refusals, [false, false, true]);
        connection.record_refusal(key);
        for at in (5_000..=8_000).step_by(50) {
            assert!(connection.admit_request(true, ms(at)));
            assert_eq!(connection.redirects(key, ms(at)), at < 8_000);
            assert!(!connection.redirects(other, ms(at)));
        }
        assert!(!connection.refuses_at_end(ms(8_000)));
    }

    #[test]
    fn each_successor_is_named_for_a_second() {
        let named = [7_000, 7_001, 7_999, 8_000, 9_000].map(|at| successor_at(&[2, 3], ms(at)));
        assert_eq!(named, [3, 3, 3, 2, 3].map(Some));
        assert_eq!(successor_at::<i32>(&[], ms(0)), None);
    }

    #[test]
    fn only_lookups_in_a_row_close_a_connection() {
        let mut connection = Redirection::default();
        for _ in 0..2 {
            assert!(connection.admit_request(false, ms(0)));
            assert!((0..LOOKUPS_MAX).all(|_| connection.admit_request(true, ms(0))));
        }
        assert!(!connection.admit_request(true, ms(0)));
    }
}
