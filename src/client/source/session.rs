//! The client side of a fetch session (KIP-227). A request lists only the partitions whose position has changed, and a
//! response only those with new data or offsets. The session hides this: the caller passes all partitions, and gets a
//! result for each.

use std::collections::BTreeMap;

use bytes::BytesMut;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::ForgottenTopic;

use super::{FetchLimits, SourceFetch, SourceFetched, fetch_request};
use crate::fetch_response::{FetchHead, TOPIC_IDS_FROM};
use ringmain_base::TopicId;

/// The client's copy of one broker's session state. If the broker grants no session, every request is a full fetch.
#[derive(Debug, Default)]
pub struct FetchSession {
    id: i32,
    /// The next request's epoch. 0 makes it a full fetch, which replaces the session `id`.
    epoch: i32,
    topics: BTreeMap<String, BTreeMap<(TopicId, i32), CachedPartition>>,
}

#[derive(Debug, Default)]
struct CachedPartition {
    /// The offset, the leader epoch and the limit in bytes.
    last_sent: Option<(i64, i32, i32)>,
    /// The log start and the high watermark. `None` after an error.
    range: Option<(i64, i64)>,
    /// Set only while a request is being built.
    is_wanted: bool,
}

impl FetchSession {
    /// The caller must then call [`Self::handle_response`]. Otherwise the next request is a full fetch.
    pub(super) fn request(
        &mut self,
        wanted: &[SourceFetch<'_>],
        limits: FetchLimits,
        version: i16,
    ) -> FetchRequest {
        if self.epoch == 0 {
            self.topics.clear();
        }
        let mut changed = Vec::new();
        for fetch in wanted {
            let partitions = match self.topics.get_mut(fetch.topic) {
                Some(partitions) => partitions,
                None => self.topics.entry(fetch.topic.to_owned()).or_default(),
            };
            let known = partitions
                .entry((fetch.topic_id, fetch.partition))
                .or_default();
            let last_sent = (fetch.offset, fetch.leader_epoch, limits.partition_bytes);
            known.is_wanted = true;
            if known.last_sent.replace(last_sent) != Some(last_sent) {
                changed.push(*fetch);
            }
        }
        let forgotten = self.forget_unwanted();
        // Without topic ids, the broker would confuse a recreated topic with the forgotten one.
        if version < TOPIC_IDS_FROM && !forgotten.is_empty() {
            self.epoch = 0;
            return self.request(wanted, limits, version);
        }
        fetch_request(&changed, limits, version)
            .with_session_id(self.id)
            .with_session_epoch(std::mem::take(&mut self.epoch))
            .with_forgotten_topics_data(forgotten)
    }

    fn forget_unwanted(&mut self) -> Vec<ForgottenTopic> {
        let mut forgotten = BTreeMap::<TopicId, Vec<i32>>::new();
        self.topics.retain(|_, partitions| {
            partitions.retain(|(id, partition), known| {
                if !known.is_wanted {
                    forgotten.entry(*id).or_default().push(*partition);
                }
                std::mem::take(&mut known.is_wanted)
            });
            !partitions.is_empty()
        });
        let topics = forgotten.into_iter().map(|(id, partitions)| {
            ForgottenTopic::default()
                .with_topic_id(id.0)
                .with_partitions(partitions)
        });
        topics.collect()
    }

    /// Handles a response without a top-level error. Fills in the `results` that the response omitted as unchanged.
    pub(super) fn handle_response(
        &mut self,
        request: &FetchRequest,
        head: FetchHead,
        wanted: &[SourceFetch<'_>],
        results: &mut [Option<SourceFetched>],
    ) {
        self.id = head.session_id;
        if self.id == 0 {
            return;
        }
        self.epoch = request.session_epoch.checked_add(1).unwrap_or(1);
        // Kafka throttles with an empty response, which leaves out the changed partitions too.
        if head.throttle_ms > 0 && results.iter().all(Option::is_none) {
            return;
        }
        for (fetch, result) in wanted.iter().zip(results) {
            let partitions = self.topics.get_mut(fetch.topic);
            let Some(known) =
                partitions.and_then(|it| it.get_mut(&(fetch.topic_id, fetch.partition)))
            else {
                continue;
            };
            match result {
                Some(it) => {
                    known.range = (it.error_code == 0).then_some((it.log_start, it.high_watermark))
                }
                None => {
                    *result = known
                        .range
                        .map(|(log_start, high_watermark)| SourceFetched {
                            error_code: 0,
                            log_start,
                            high_watermark,
                            batches: BytesMut::new(),
                        });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: FetchLimits = FetchLimits {
        wait_ms: 0,
        bytes: 9,
        partition_bytes: 9,
    };

    fn at(offsets: &[i64]) -> Vec<SourceFetch<'static>> {
        let fetch = |(partition, offset): (i32, &i64)| SourceFetch {
            topic: "t",
            topic_id: TopicId::ZERO,
            partition,
            leader_epoch: 0,
            offset: *offset,
        };
        (0..).zip(offsets).map(fetch).collect()
    }

    fn head(session_id: i32, throttle_ms: i32) -> FetchHead {
        FetchHead {
            throttle_ms,
            error_code: 0,
            session_id,
        }
    }

    #[test]
    fn a_request_names_what_has_changed_unless_the_session_is_in_doubt() {
        let mut session = FetchSession::default();
        // Expected: the id, the epoch, the named partitions and the forgotten topics.
        for row in [
            (&[0_i64, 0, 0][..], 13, (0, 0, 3, 0), Some(0)),
            (&[0, 0, 0], 13, (0, 0, 3, 0), Some(7)),
            (&[0, 0, 0], 13, (7, 1, 0, 0), Some(7)),
            (&[0, 5], 13, (7, 2, 1, 1), Some(7)),
            (&[0, 5, 0], 13, (7, 3, 1, 0), None),
            (&[0, 5, 0], 12, (7, 0, 3, 0), Some(8)),
            (&[0, 5], 12, (8, 0, 2, 0), None),
        ] {
            let (offsets, version, expected, granted) = row;
            let request = session.request(&at(offsets), LIMITS, version);
            let named: usize = request.topics.iter().map(|it| it.partitions.len()).sum();
            let forgotten = request.forgotten_topics_data.len();
            assert_eq!(
                (request.session_id, request.session_epoch, named, forgotten),
                expected,
                "{row:?}"
            );
            if let Some(id) = granted {
                session.handle_response(&request, head(id, 0), &[], &mut []);
            }
        }
    }

    #[test]
    fn a_throttled_response_that_names_a_partition_leaves_out_only_unchanged_ones() {
        let (mut session, wanted) = (FetchSession::default(), at(&[4, 4]));
        for named in [[true, true], [true, false]] {
            let request = session.request(&wanted, LIMITS, 13);
            let mut results = named.map(|is_named| {
                is_named.then(|| SourceFetched {
                    error_code: 0,
                    log_start: 0,
                    high_watermark: 4,
                    batches: BytesMut::new(),
                })
            });
            session.handle_response(&request, head(7, 100), &wanted, &mut results);
            assert_eq!(results[1].as_ref().map(|it| it.high_watermark), Some(4));
        }
    }

    #[test]
    fn an_omitted_partition_is_unchanged_unless_it_has_failed_or_the_broker_throttles() {
        let (mut session, wanted) = (FetchSession::default(), at(&[4]));
        for row in [
            (Some((0, 4)), 0, Some(4)),
            (None, 0, Some(4)),
            (None, 100, None),
            (None, 0, Some(4)),
            (Some((6, -1)), 0, Some(-1)),
            (None, 0, None),
        ] {
            let (told, throttle_ms, expected) = row;
            let request = session.request(&wanted, LIMITS, 13);
            let mut results = [told.map(|(error_code, high_watermark)| SourceFetched {
                error_code,
                log_start: 0,
                high_watermark,
                batches: BytesMut::new(),
            })];
            session.handle_response(&request, head(7, throttle_ms), &wanted, &mut results);
            assert_eq!(
                results[0].as_ref().map(|it| it.high_watermark),
                expected,
                "{row:?}"
            );
        }
    }
}
