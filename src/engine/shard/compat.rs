//! Released names that the broker no longer uses, as adapters over the live code.
#![allow(deprecated)]

use std::future::ready;
use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::rc::Rc;
use std::sync::Arc;

use super::calls::{Lane, PartitionCall, Pending};
use super::commits::deadline_after;
use super::connections::{Acceptor, Connections, Places};
use super::core::Shard;
use super::mailbox::{Router, Stopping};
use super::markers::EndTransactions;
use super::messages::{
    Answer, EpochQuestion, OffsetQuestion, PartitionKey, PartitionRead, ProduceItem, ReadItem,
    Request, ShardDisk, Watcher,
};
use super::offsets::{DeleteRecords, EndOfEpochs, Inspect, ListOffsets};
use super::partitions::Partitions;
use super::produce::{Produce, ProduceResult};
use super::runtime::{Shards, ShardsSetup};
use crate::net::Service;
use crate::partition::replica::commit::AppendFailure;
use crate::partition::{
    ActiveProducer, EpochEnd, ListedOffset, Partition, PartitionError, Produced, ReplicaError,
};
use crate::replica_manager::reads::ReadReplicas;
use ringmain_base::{Offset, ShardId};
use ringmain_config::BrokerSettings;
use ringmain_coordinator::messages::ListedGroup;
use ringmain_coordinator::transaction::messages::ListedTransaction;
use ringmain_coordinator::transaction::{self, TransactionError};
use ringmain_coordinator::{Caller, GroupError, Request as GroupRequest, Text};
use ringmain_io::disk::Disk;
use ringmain_io::executor::{self, ExecutorError};
use ringmain_io::socket::Listener;
use ringmain_protocol::marker::EndMarker;
use ringmain_security::listener::ListenerSecurity;
use ringmain_storage::commit::LoggedEntries;

// Auto traits that the type had in release 0.1.0, and that its private fields no longer give it.
impl UnwindSafe for Places {}
impl RefUnwindSafe for Places {}

impl Places {
    #[deprecated(note = "the shards make their own")]
    pub fn new(count: usize) -> Self {
        Self::with_settings(count, &BrokerSettings::default())
    }
}

#[deprecated(note = "the shards accept connections themselves")]
pub async fn accept<S: Service<<ShardDisk as Disk>::File>>(
    listener: Listener,
    connections: Rc<Connections<S>>,
) {
    let service = Rc::clone(&connections.service);
    let acceptor = Acceptor::new(
        connections,
        service,
        Arc::new(ListenerSecurity::plaintext()),
        None,
        false,
    );
    acceptor.run(listener).await;
}

impl Shards {
    /// Starts one executor a core. `make_service` is called on each.
    ///
    /// # Errors
    /// A core cannot be used.
    #[deprecated(note = "run a whole node, as `ringmain serve` does")]
    pub fn spawn<S: Service<<ShardDisk as Disk>::File>>(
        setup: ShardsSetup,
        make_service: impl Fn(Rc<Shard>) -> S + Clone + Send + 'static,
    ) -> Result<Self, ExecutorError> {
        Self::spawn_with_listeners(setup, None, move |shard| vec![make_service(shard)])
    }

    /// Blocks until all shards have ended.
    ///
    /// # Errors
    /// The first failure, in one line.
    #[deprecated(note = "run a whole node, as `ringmain serve` does")]
    pub fn join(self) -> Result<(), String> {
        self.join_clean().map(drop)
    }
}

impl Partitions {
    /// Keeps what the logs carried over from former commit logs until this run's has it. To be called when all
    /// partitions of the shard are open.
    ///
    /// # Errors
    /// One line that says what could not be written.
    #[deprecated(note = "the shards do this at startup")]
    pub async fn keep_carried(&self) -> Result<(), String> {
        self.replicas.stores()[0].logs.keep_carried().await
    }

    /// Keeps what the commit logs hold of partitions that are offline, for the start that opens them,
    /// and puts aside what they hold of topics that the metadata does not know and whose deletion they
    /// do not tell: it is not ours to drop. The batches put aside become a segment that Kafka's tools
    /// read.
    ///
    /// # Errors
    /// One line that says what could not be written.
    #[deprecated(note = "the shards do this at startup")]
    pub async fn quarantine(&self, logged: LoggedEntries) -> Result<(), String> {
        self.replicas.stores()[0].logs.quarantine(logged).await
    }

    /// Closes all partitions and writes the last checkpoint.
    #[deprecated(note = "use `ShardsHandle::stop`")]
    pub async fn close(&self) -> io::Result<()> {
        self.replicas.close_all().await.map(drop)
    }
}

/// Work for the shard that owns the partitions named.
#[deprecated(note = "the broker uses typed calls")]
#[derive(Debug)]
pub enum Call {
    /// Appends batches. Answered when all of them are committed, or failed.
    Produce(Vec<ProduceItem>),
    /// The same for a producer with a transactional id; the reply is that of `Produce`.
    ProduceTransactional {
        transactional_id: Text,
        items: Vec<ProduceItem>,
    },
    Read(ReadCall),
    /// Forgets the wish of a parked fetch to be woken.
    Unwatch {
        watch: Watcher,
        keys: Vec<PartitionKey>,
    },
    ListOffsets(Vec<OffsetQuestion>),
    EndOfEpochs(Vec<EpochQuestion>),
    /// Moves log starts up; `None` means up to the high watermark.
    DeleteRecords(Vec<(PartitionKey, Option<Offset>)>),
    /// How many bytes the logs have.
    LogSizes(Vec<PartitionKey>),
    /// Who writes with sequence numbers.
    Producers(Vec<PartitionKey>),
    /// For the coordinator that a partition of the offsets topic has. Its reply goes to `from` by
    /// itself, whenever that may be.
    Coordinate {
        key: PartitionKey,
        from: Caller,
        request: GroupRequest,
    },
    /// All groups of the shard.
    ListGroups,
    /// For the transaction coordinator that a partition of the transaction topic has.
    Transact {
        key: PartitionKey,
        request: transaction::Request,
    },
    /// All transactional ids of the shard.
    ListTransactions,
    /// Ends transactions in the partitions' logs. Answered when the markers are committed.
    EndTransactions(Vec<(PartitionKey, EndMarker)>),
}

impl Call {
    /// Whether it may be made in order to answer another call.
    pub fn is_nested(&self) -> bool {
        use transaction::Request::AddPartitions;
        matches!(self, Self::Transact { request, .. } if matches!(request, AddPartitions(_)))
    }
}

/// The answer to a [`Call`], of the same name and in the order of its items.
#[deprecated(note = "the broker uses typed calls")]
#[derive(Debug)]
pub enum CallReply {
    Produce(Vec<Result<Produced, PartitionError>>),
    Read(Vec<Result<PartitionRead, PartitionError>>),
    Unwatch,
    ListOffsets(Vec<Result<ListedOffset, PartitionError>>),
    EndOfEpochs(Vec<Result<EpochEnd, PartitionError>>),
    DeleteRecords(Vec<Result<Offset, PartitionError>>),
    LogSizes(Vec<Result<u64, PartitionError>>),
    Producers(Vec<Result<Vec<ActiveProducer>, PartitionError>>),
    /// The coordinator has the request.
    Coordinate,
    ListGroups(Result<Vec<ListedGroup>, GroupError>),
    Transact(transaction::Reply),
    ListTransactions(Result<Vec<ListedTransaction>, TransactionError>),
    EndTransactions(Vec<Result<(), PartitionError>>),
}

/// Reads several partitions in one go.
#[deprecated(note = "the broker uses typed calls")]
#[derive(Debug)]
pub struct ReadCall {
    pub partitions: Vec<ReadItem>,
    /// Bytes for the whole call; the first batch found is returned even if it is larger (KIP-74).
    pub bytes_max: usize,
    /// Who is to hear of the next commit to these partitions after the read has begun, until
    /// [`Call::Unwatch`].
    pub watcher: Option<Watcher>,
}

fn released<T>(results: Vec<Result<T, impl Into<ReplicaError>>>) -> Vec<Result<T, PartitionError>> {
    let results = results.into_iter();
    results
        .map(|it| it.map_err(|error| error.into().into_released()))
        .collect()
}

fn start_read(
    shard: &Rc<Shard>,
    call: ReadCall,
) -> Pending<Vec<Result<PartitionRead, PartitionError>>> {
    if let Some(watcher) = call.watcher {
        let keys = call.partitions.iter().map(|it| it.key);
        shard.partitions().watch(watcher, keys);
    }
    let shard = Rc::clone(shard);
    Box::pin(async move {
        let (mut replies, mut read_bytes) = (Vec::new(), 0);
        for item in &call.partitions {
            let bytes_max = (call.bytes_max.saturating_sub(read_bytes)).min(item.bytes_max);
            let reading = async {
                let partition = shard.replicas().get(item.key)?;
                shard
                    .read_replica(&partition, item, bytes_max, (read_bytes == 0).into(), false)
                    .await
            };
            let reply = shard.replicas().unless_stalled(item.key, reading).await;
            let reply = reply
                .flatten()
                .map(|it| it.read)
                .map_err(ReplicaError::into_released);
            read_bytes += reply.as_ref().map_or(0, |it| it.bytes as usize);
            replies.push(reply);
        }
        replies
    })
}

/// A call that was started: what must happen in the order of the calls has happened.
#[deprecated(note = "the broker uses typed calls")]
pub struct StartedCall(Pending<Result<CallReply, Stopping>>);

impl StartedCall {
    fn new<T: 'static>(reply: Pending<T>, wrap: fn(T) -> CallReply) -> Self {
        Self(Box::pin(async move { Ok(wrap(reply.await)) }))
    }

    fn done(reply: CallReply) -> Self {
        Self(Box::pin(ready(Ok(reply))))
    }

    /// The reply, when all of the call is done.
    ///
    /// # Errors
    /// The owner is gone.
    pub async fn finish(self) -> Result<CallReply, Stopping> {
        self.0.await
    }
}

impl Router {
    /// Sends a call to another shard. Resolves when it is in the callee's mailbox, in the order of
    /// the calls to that shard; the future returned resolves with the reply.
    #[deprecated(note = "the broker uses typed calls")]
    pub async fn call(
        &self,
        to: ShardId,
        call: Call,
    ) -> Result<impl Future<Output = Result<CallReply, Stopping>> + 'static, Stopping> {
        let lane = match call.is_nested() {
            true => Lane::Verification,
            false => Lane::Request,
        };
        let (call_id, reply) = self.calls.begin(self.calls.permit(to, lane).await);
        let from = self.shard();
        // Not in the queue of the typed calls: the callee may be any reader of a public `Inbox`.
        let request = Request::Call {
            from,
            call_id,
            call,
        };
        if self.address(to).requests.try_send(request).is_err() {
            self.calls.complete(call_id, None);
            return Err(Stopping);
        }
        Ok(async move {
            let reply = reply.await.ok().and_then(|reply| reply.downcast().ok());
            reply.map(|reply| *reply).ok_or(Stopping)
        })
    }
}

impl Shard {
    /// Has a call carried out by the owner. Resolves when the call is started there, or is in the
    /// owner's mailbox in the order of the calls.
    #[deprecated(note = "the broker uses typed calls")]
    pub async fn call(&self, to: ShardId, call: Call) -> StartedCall {
        if to == self.id() {
            return self.start(call);
        }
        let reply = self.router().call(to, call).await;
        StartedCall(Box::pin(async { reply?.await }))
    }

    /// Starts a call on this shard.
    #[deprecated(note = "the broker uses typed calls")]
    pub fn start(&self, call: Call) -> StartedCall {
        use {CallReply as Reply, StartedCall as Started};
        let shard = &self.strong();
        let produce = |transactional_id, items| {
            let call = Produce {
                transactional_id,
                deadline: deadline_after(i32::MAX),
                refused: Vec::new(),
            };
            Started::new(
                Box::pin(shard.produce_here(call, items)),
                |replies: Vec<ProduceResult>| {
                    let cause = |failure| match failure {
                        AppendFailure::NotStored(error) => error,
                        AppendFailure::MayBeStored(error) => ReplicaError::from(error),
                    };
                    let replies = replies.into_iter().map(|it| it.map_err(cause));
                    Reply::Produce(released(replies.collect::<Vec<_>>()))
                },
            )
        };
        match call {
            Call::Produce(items) => produce(None, items),
            Call::ProduceTransactional {
                transactional_id,
                items,
            } => produce(Some(transactional_id), items),
            Call::Read(read) => Started::new(start_read(shard, read), Reply::Read),
            Call::Unwatch { watch, keys } => {
                shard.partitions().unwatch(watch, &keys);
                Started::new(Box::pin(ready(())), |()| Reply::Unwatch)
            }
            Call::ListOffsets(it) => Started::new(ListOffsets.start(shard, it), |it| {
                Reply::ListOffsets(released(it))
            }),
            Call::EndOfEpochs(it) => Started::new(EndOfEpochs.start(shard, it), Reply::EndOfEpochs),
            Call::DeleteRecords(it) => Started::new(DeleteRecords.start(shard, it), |it| {
                Reply::DeleteRecords(released(it))
            }),
            Call::LogSizes(keys) => {
                let call = Inspect(Partition::size_bytes);
                Started::new(call.start(shard, keys), Reply::LogSizes)
            }
            Call::Producers(keys) => {
                let call = Inspect(Partition::active_producers);
                Started::new(call.start(shard, keys), Reply::Producers)
            }
            Call::Coordinate { key, from, request } => {
                self.group_coordinators().take(key, from, request);
                Started::done(Reply::Coordinate)
            }
            Call::ListGroups => Started::done(Reply::ListGroups(self.group_coordinators().list())),
            Call::Transact { key, request } => {
                Started::new(self.start_transact(key, request, &[]), Reply::Transact)
            }
            Call::ListTransactions => Started::done(Reply::ListTransactions(
                self.transaction_coordinators().list(),
            )),
            Call::EndTransactions(it) => Started::new(EndTransactions.start(shard, it), |it| {
                Reply::EndTransactions(released(it))
            }),
        }
    }

    /// The callee's side of [`Router::call`].
    pub(super) fn serve_call(&self, from: ShardId, call_id: usize, call: Call) {
        let started = self.start(call);
        let address = self.router().address(from).clone();
        executor::spawn_local(async move {
            if let Ok(reply) = started.finish().await {
                address.answer(Answer::Reply { call_id, reply });
            }
        })
        .detach();
    }
}
