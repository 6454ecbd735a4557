//! An idempotent producer for one partition, which reacts to errors as Java's `Sender` or librdkafka's
//! `rd_kafka_handle_Produce_error` does.

use std::collections::VecDeque;
use std::rc::Rc;

use kafka_protocol::error::ResponseError::{self, OutOfOrderSequenceNumber, UnknownProducerId};
use kafka_protocol::messages::InitProducerIdRequest;

use super::records::Batch;
use super::requests::Acks;
use super::wire::{CALL_TIMEOUT_MS, Client, Outcome, check};
use super::world::{CLIENTS, World};
use ringmain_base::{PartitionKey, ProducerEpoch, ProducerId, ProducerSession};
use ringmain_protocol::batch::Compression;

/// `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: usize = 5;
/// `retry.backoff.max.ms`.
const BACKOFF_MS_MAX: u64 = 400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Library {
    /// After an error, it sends only the oldest batch until that succeeds. After a gap in the sequence numbers, it sends
    /// its batches again in a new epoch.
    Java,
    /// After an error, it sends all batches again. It tells the application which failed records are not stored.
    Librdkafka,
}

struct Pending {
    batch: Batch,
    has_failed: bool,
    /// Whether any attempt has ended without proof that it had no effect.
    may_be_stored: bool,
}

pub struct Producer {
    client: Client,
    key: PartitionKey,
    library: Library,
    session: ProducerSession,
    next_sequence: i32,
    pending: VecDeque<Pending>,
}

impl Producer {
    pub async fn start(world: &Rc<World>, key: PartitionKey, library: Library) -> Outcome<Self> {
        let mut client = Client::new(world);
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let response = client.call(world.any_node(), 4, &request).await?;
        check(response.error_code)?;
        Ok(Self {
            client,
            key,
            library,
            session: ProducerSession::first(ProducerId(response.producer_id.0)),
            next_sequence: 0,
            pending: VecDeque::new(),
        })
    }

    pub fn id(&self) -> ProducerId {
        self.session.id
    }

    pub fn push(&mut self, batch: Batch) {
        let world = &self.client.world;
        let batch = Batch {
            producer: self.session,
            sequence: self.next_sequence,
            created: Some(world.clock.timestamp()),
            compression: world.pick(&[Compression::None, Compression::None, Compression::Lz4]),
            ..batch
        };
        self.next_sequence += batch.entries.len() as i32;
        self.pending.push_back(Pending {
            batch,
            has_failed: false,
            may_be_stored: false,
        });
    }

    /// Sends the batches until all are acknowledged, or `delivery.timeout.ms` has passed. Returns whether all are.
    pub async fn flush(&mut self, timeout_ms: u64) -> bool {
        let world = Rc::clone(&self.client.world);
        let deadline_ms = world.clock.now_ms() + timeout_ms;
        while !self.pending.is_empty() {
            let Err(error) = self.send_pending().await else {
                continue;
            };
            self.client.note_error(self.key, error);
            let is_gap = self.library == Library::Java
                && matches!(error, OutOfOrderSequenceNumber | UnknownProducerId);
            if !(is_gap || error.is_retriable()) || world.clock.now_ms() > deadline_ms {
                self.give_up();
                return false;
            } else if is_gap {
                (self.raise_epoch().into_iter()).for_each(|it| self.push(it.batch));
            }
            world.clients.sleep(world.below(BACKOFF_MS_MAX)).await;
        }
        true
    }

    /// Pipelines one round of requests. Returns the error of the first batch that fails.
    async fn send_pending(&mut self) -> Outcome<()> {
        let (world, key) = (Rc::clone(&self.client.world), self.key);
        let node = self.client.leader(key).await?;
        let count = match self.library {
            Library::Java if self.pending[0].has_failed => 1,
            _ => self.pending.len().min(IN_FLIGHT_MAX),
        };
        let gap_ms = world.pick(&[0, 0, 20, 250]);
        self.client.timeout_ms = CALL_TIMEOUT_MS + gap_ms * (count as u64 - 1);
        let batches: Vec<_> = self.pending.range(..count).map(|it| &it.batch).collect();
        let (responses, exchanged) = (self.client)
            .pipeline((node, key), &batches, gap_ms, Acks::All)
            .await;
        if responses.len() == IN_FLIGHT_MAX {
            world.trace.count(CLIENTS, "five batches in flight");
        }
        let is_reversed = {
            let (history, refusal) = (world.history(key), Err(ResponseError::PolicyViolation));
            (history.is_reversible() && responses.contains(&refusal))
                || history.has_written_before_cut(self.session.id)
        };
        for (pending, response) in self.pending.iter_mut().zip(&responses) {
            // Also behind a failed batch: librdkafka would raise its epoch, and send a stored batch again.
            assert!(
                response.err().is_none_or(|it| it.is_retriable())
                    || world.plan.allows_unclean_election
                    || is_reversed
                    || world.history(key).has_expired(self.session.id),
                "an idempotent producer gets the fatal error {response:?}: {:?}",
                pending.batch
            );
            pending.has_failed |= response.is_err();
            pending.may_be_stored |= matches!(
                response,
                Ok(_)
                    | Err(ResponseError::RequestTimedOut
                        | ResponseError::NotEnoughReplicasAfterAppend)
            );
        }
        // A batch behind a failed one is sent again, whatever its own response is.
        for response in responses {
            response?;
            self.pending.pop_front();
            world.trace.count(CLIENTS, "idempotent batch");
        }
        exchanged
    }

    fn give_up(&mut self) {
        for pending in self.raise_epoch() {
            if self.library == Library::Librdkafka && !pending.may_be_stored {
                let world = &self.client.world;
                world.trace.count(CLIENTS, "reported as not stored");
                world.history(self.key).report_as_not_stored(&pending.batch);
            }
        }
    }

    /// Restarts the sequence numbers (KIP-360). Returns the batches of the former epoch.
    fn raise_epoch(&mut self) -> VecDeque<Pending> {
        self.client.world.trace.count(CLIENTS, "epoch raised");
        self.session.epoch = ProducerEpoch(self.session.epoch.0 + 1);
        self.next_sequence = 0;
        std::mem::take(&mut self.pending)
    }
}
