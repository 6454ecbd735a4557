//! Transactional producers. Each transaction writes to some partitions, and may commit an offset.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::clients::{ATTEMPTS_MAX, Load};
use super::coordinators::{Call, Reply as CallReply};
use super::members::offset_commit;
use super::world::{CLIENTS, World};
use ringmain_base::{PartitionIndex, ProducerSession};
use ringmain_coordinator::Text;
use ringmain_coordinator::messages::{self as group, Membership};
use ringmain_coordinator::transaction::messages::{AddPartitions, EndTransaction, InitProducer};
use ringmain_coordinator::transaction::{Reply, Request, TransactionError as Error};
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;
use ringmain_engine::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;
use ringmain_protocol::marker::TransactionResult::{self, Abort, Commit};
use ringmain_storage::log_manager::PartitionKey;

/// Each transaction commits its offset for the partition with the transaction's number, so a fetch reveals its outcome.
const GROUP: &str = "transactional";

impl Load {
    /// Producers that share a transactional id fence each other.
    pub fn start_transactional_producers(self: &Rc<Self>) {
        for _ in 0..=self.world.below(3) {
            let (load, id) = (Rc::clone(self), Text::from(self.world.pick(&["a", "b"])));
            self.world.clients.spawn(async move {
                while load.pause(1_000).await {
                    load.run_producer(&id).await;
                }
            });
        }
    }

    /// One process, until it crashes, is fenced or gives up.
    async fn run_producer(&self, id: &Text) -> Option<()> {
        let (world, ledger) = (&self.world, &self.world.ledger);
        let (process, has_own_epoch) = (ledger.next_number(), world.percent(50));
        let (mut producer, mut sequences) = (self.init(id, None, process).await?, BTreeMap::new());
        while self.pause(400).await {
            let number = ledger.begin(Some(id.clone()), producer, has_own_epoch);
            let is_written = self.write(number, &mut sequences).await.is_some();
            if world.percent(5) {
                break;
            }
            let next = if is_written || has_own_epoch {
                let commits = is_written && world.percent(70);
                self.end(number, if commits { Commit } else { Abort })
                    .await?
            } else {
                // Only a new epoch keeps a late batch out of the next transaction (KIP-360).
                self.init(id, Some(producer), process).await?
            };
            ledger.observe_session(next, process);
            if std::mem::replace(&mut producer, next) != next {
                sequences.clear();
            }
            world.check_transactional_offset(number).await;
        }
        Some(())
    }

    pub async fn init(
        &self,
        id: &Text,
        expected: Option<ProducerSession>,
        process: u64,
    ) -> Option<ProducerSession> {
        let init = Request::InitProducer(InitProducer {
            transactional_id: id.clone(),
            timeout_ms: self.world.pick(&[1_000, 3_000, 3_000]),
            expected,
            new_id: Some(self.world.ledger.new_producer().id),
        });
        let session = self.send_and_wait(init, false).await??;
        self.world.ledger.observe_session(session, process);
        Some(session)
    }

    /// Returns the session for the next transaction.
    pub async fn end(&self, number: u64, result: TransactionResult) -> Option<ProducerSession> {
        let (ledger, transaction) = (&self.world.ledger, self.world.ledger.transaction(number));
        if result == Commit {
            ledger.request_commit(number);
        }
        let end = Request::End(EndTransaction {
            transactional_id: transaction.transactional_id?,
            producer: transaction.producer,
            result,
            bumps_epoch: transaction.has_own_epoch,
            new_id: None,
        });
        let next = self.send_and_wait(end, transaction.has_own_epoch).await??;
        ledger.observe_result(number, result, "EndTxn");
        let event = match result {
            Commit => "transaction committed",
            Abort => "transaction aborted",
        };
        self.world.trace.count(CLIENTS, event);
        Some(next)
    }

    /// `None` unless all writes were acknowledged.
    pub async fn write(
        &self,
        number: u64,
        sequences: &mut BTreeMap<PartitionKey, i32>,
    ) -> Option<()> {
        let (world, transaction) = (&self.world, self.world.ledger.transaction(number));
        let keys: Vec<_> = (0..=world.below(2))
            .map(|_| world.pick(&world.data_keys()))
            .collect();
        let offsets_key = world.percent(60).then(|| world.key_of(OFFSETS_TOPIC));
        if !transaction.has_own_epoch {
            let all = keys.iter().copied().chain(offsets_key);
            let add = Request::AddPartitions(AddPartitions {
                transactional_id: transaction.transactional_id?,
                producer: transaction.producer,
                partitions: all.map(|key| world.topic_partition(key)).collect(),
                verify_only: false,
            });
            self.send_and_wait(add, false).await?;
        }
        for key in keys {
            let batch = self.next_batch(
                transaction.producer,
                sequences.entry(key).or_default(),
                Some(number),
            );
            let timeout_ms = world.pick(&[50, 3_000, 3_000, 3_000]);
            world
                .clients
                .timeout(timeout_ms, self.deliver(key, batch))
                .await?
                .then_some(())?;
            self.pause(200).await;
        }
        if offsets_key.is_some() {
            let nobody = Membership {
                group: GROUP.into(),
                generation: -1,
                member: "".into(),
                instance: None,
            };
            let commit = group::Request::CommitOffsets(group::CommitRequest {
                transaction: Some(group::Transaction {
                    producer: transaction.producer,
                    verification: None,
                }),
                ..offset_commit(nobody, number as PartitionIndex, 1)
            });
            let call = Call::Group(commit, Some(number));
            let reply = world
                .request_coordinator(OFFSETS_TOPIC, call, transaction.has_own_epoch)
                .await?;
            let CallReply::Group(group::Reply::CommitOffsets(Ok(verdicts)), epoch) = reply else {
                return None;
            };
            assert_eq!(verdicts, [Ok(())]);
            world.ledger.transactions.borrow_mut()[number as usize].offset_epoch = Some(epoch);
        }
        Some(())
    }

    /// Sends a request with retries. On success, returns the session in the response.
    async fn send_and_wait(
        &self,
        request: Request,
        may_be_late: bool,
    ) -> Option<Option<ProducerSession>> {
        for _ in 0..ATTEMPTS_MAX {
            let call = Call::Transaction(request.clone());
            let outcome = match self
                .world
                .request_coordinator(TRANSACTIONS_TOPIC, call, may_be_late)
                .await
            {
                Some(CallReply::Transaction(Reply::InitProducer(it) | Reply::End(it))) => {
                    it.map(Some)
                }
                Some(CallReply::Transaction(Reply::AddPartitions(it))) => it.map(|_| None),
                _ => Err(Error::NotAvailable),
            };
            match outcome {
                Ok(session) => return Some(session),
                Err(
                    Error::Loading
                    | Error::NotAvailable
                    | Error::NotCoordinator
                    | Error::Concurrent,
                ) => self.pause(600).await,
                Err(error) => {
                    self.world.trace.count(
                        CLIENTS,
                        if error == Error::Fenced {
                            "producer fenced"
                        } else {
                            "producer failed"
                        },
                    );
                    return None;
                }
            };
        }
        None
    }
}

impl World {
    /// Checks that an acknowledged offset has its transaction's outcome. Returns false while the offset cannot be
    /// fetched.
    pub async fn check_transactional_offset(self: &Rc<Self>, number: u64) -> bool {
        let Some(acknowledged_in) = self.ledger.transaction(number).offset_epoch else {
            return true;
        };
        match self
            .fetch_offset(&(GROUP.into(), number as PartitionIndex))
            .await
        {
            Some((offset, epoch)) if epoch >= acknowledged_in => {
                self.ledger
                    .observe_result(number, offset.map_or(Abort, |_| Commit), "OffsetFetch");
                self.trace.count(CLIENTS, "transactional offset fetched");
                true
            }
            _ => false,
        }
    }
}
