//! Serves requests from clients and coordinators, with the same calls that the shards make.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::{FutureExt, ready};

use super::broker::{Broker, Replica};
use super::records::{Batch, Content, bytes_of, decode};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_engine::partition::producers::verification::TransactionStart;
use ringmain_engine::partition::replica::commit::{CommitError, CommitTarget};
use ringmain_engine::partition::replication::MarkerStamp;
use ringmain_engine::partition::state::Isolation;
use ringmain_engine::partition::{PartitionError, Produced, StorageError};
use ringmain_engine::replica_manager::coordinators::markers::confirm_marker;
use ringmain_engine::replica_manager::reads::{ReadItem, ReadReplicas};
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::log_manager::PartitionKey;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The last version in which a producer keeps its epoch across transactions, so that only its stamp stops a late
/// marker.
const PRODUCE_VERSION: i16 = 11;

#[derive(Debug, Clone)]
pub enum Request {
    Produce(Batch, Acks),
    /// Requests with `acks=all` on one connection, which arrive the given milliseconds apart. The response is that of
    /// the last request.
    Pipeline(Vec<Batch>, u64),
    Marker(EndMarker, MarkerStamp),
    /// With read_committed, from the offset or the log start.
    Consume(Offset),
    /// Like `Consume`, from a leader or a follower.
    ConsumeNearby(Offset),
    DeleteRecords(Offset),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    Leader,
    All,
}

/// The offset after the records that were written, read or deleted.
pub type Response = Result<Offset, CommitError>;

impl Broker {
    pub async fn serve(self: &Rc<Self>, key: PartitionKey, request: Request) -> Response {
        let replica = match request {
            Request::Produce(batch, acks) => return self.produce(key, &[batch], 0, acks).await,
            Request::Pipeline(batches, gap_ms) => {
                return self.produce(key, &batches, gap_ms, Acks::All).await;
            }
            Request::ConsumeNearby(_) => self.route(key).await.ok_or(PartitionError::NotHere)?,
            _ => self.leading(key, LeaderEpoch::UNKNOWN).await?,
        };
        match request {
            Request::Produce(..) | Request::Pipeline(..) => unreachable!("answered above"),
            Request::Marker(marker, stamp) => self.write_marker(replica, marker, stamp).await,
            Request::Consume(from) => {
                self.consume(&replica, from.max(replica.earliest_offset()))
                    .await
            }
            Request::ConsumeNearby(from) => {
                self.consume(&replica, from.max(replica.earliest_offset()))
                    .await
            }
            Request::DeleteRecords(before) => {
                replica.check_deletable()?;
                self.world.observe(self);
                let start = replica
                    .delete_records_with(self.tiering(replica.key()), Some(before))
                    .await?;
                let saved = self
                    .owner(key)
                    .replicas
                    .schedule_segment_deletion(&[key])
                    .await;
                saved.map_err(|error| {
                    PartitionError::from(StorageError::Checkpoint(error.to_string()))
                })?;
                self.commit(replica, CommitTarget::LogStart(start)).await?;
                self.world.trace.count(self.node, "DeleteRecords");
                Ok(start)
            }
        }
    }

    async fn leading(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
    ) -> Result<Replica, PartitionError> {
        let replica = self.route(key).await.ok_or(PartitionError::NotHere)?;
        replica.check_leadership(epoch)?;
        self.update_cut_off(&replica);
        Ok(replica)
    }

    async fn produce(
        &self,
        key: PartitionKey,
        batches: &[Batch],
        gap_ms: u64,
        acks: Acks,
    ) -> Response {
        // A broker serves no connection before it has seen its registration.
        self.own_id().ok_or(PartitionError::NotHere)?;
        let (batch, earlier) = batches.split_last().expect("at least one batch");
        for batch in earlier {
            let _ = self.append_or_refuse(key, batch, acks).await;
            self.process.sleep(gap_ms).await;
        }
        let (replica, produced) = self.append_or_refuse(key, batch, acks).await?;
        let (world, epoch) = (&self.world, replica.leader_epoch());
        let end = produced.last_offset.next();
        match acks {
            Acks::Leader => {
                replica.wait_durable(end, epoch).await?;
                world.trace.count(self.node, "acks=1");
            }
            Acks::All => {
                self.commit(replica, CommitTarget::Records(end)).await?;
                world.check_acknowledged(self, key, produced.base_offset, batch.contents());
                world.trace.count(self.node, "acks=all");
            }
        }
        Ok(end)
    }

    async fn append_or_refuse(
        &self,
        key: PartitionKey,
        batch: &Batch,
        acks: Acks,
    ) -> Result<(Replica, Produced), PartitionError> {
        let records = batch.encode(self.world.clock.timestamp());
        self.route_batch(key, &records).await?;
        match self.append(key, batch, records.clone(), acks).await {
            Err(error) => Err(self.refuse(key, &records, error).await),
            appended => appended,
        }
    }

    async fn append(
        &self,
        key: PartitionKey,
        batch: &Batch,
        records: Bytes,
        acks: Acks,
    ) -> Result<(Replica, Produced), PartitionError> {
        let mut replica = self.leading(key, LeaderEpoch::UNKNOWN).await?;
        let (world, epoch) = (&self.world, replica.leader_epoch());
        let opening = TransactionStart {
            producer: batch.producer,
            first_sequence: batch.sequence,
            has_own_epoch: batch
                .transaction
                .is_some_and(|it| world.ledger.transaction(it).has_own_epoch),
        };
        if let Some(transaction) = batch.transaction
            && let Some(guard) = replica.begin_verification(opening, world.clock.timestamp())
        {
            self.verify(key, transaction).await?;
            replica = self.leading(key, epoch).await?;
            replica.confirm(guard)?;
        }
        if acks == Acks::All {
            replica.check_in_sync()?;
        }
        world
            .history(key)
            .expire_producer(&replica, batch.producer.id);
        let now = world.clock.timestamp();
        let ingested = replica.ingest(PRODUCE_VERSION, now).run(records.into())?;
        let produced = replica.append_admitted(ingested, self.admission(key), || (), now)?;
        if produced.record_count == 0 {
            world.trace.count(self.node, "retry recognized");
        } else {
            world.history(key).appended(
                epoch,
                produced.base_offset,
                batch.producer,
                batch.contents(),
            );
        }
        Ok((replica, produced))
    }

    async fn write_marker(
        &self,
        replica: Replica,
        marker: EndMarker,
        stamp: MarkerStamp,
    ) -> Response {
        let (world, key) = (&self.world, replica.key());
        replica
            .admit_marker(stamp)
            .inspect_err(|_| world.trace.count(self.node, "stale marker refused"))?;
        replica.check_in_sync()?;
        let appended = match self
            .owner(key)
            .coordinators
            .groups
            .end_transaction(key, &marker)
        {
            Some(committed) => committed.boxed_local(),
            None => {
                let appended =
                    replica.append_marker(&marker, self.admission(key), world.clock.timestamp());
                ready(appended.map(|_| world.history(key).appended_marker(&replica, &marker)))
                    .boxed_local()
            }
        };
        let end = replica.log_end();
        confirm_marker(
            appended,
            self.commit(replica, CommitTarget::SyncedRecords(end)),
        )
        .await?;
        let content = std::iter::once(Content::Marker(marker.result));
        world.check_acknowledged(self, key, end.plus(-1), content);
        Ok(end)
    }

    pub async fn consume(&self, replica: &Replica, from: Offset) -> Response {
        // Local retention may have deleted the damage before it was detected.
        let is_local = from >= replica.log_start();
        let is_damaged = || {
            is_local
                && self.world.has_damaged_segment(self.node, replica.key())
                && !replica.log().has_gaps()
        };
        let was_damaged = is_damaged();
        let item = ReadItem {
            key: replica.key(),
            offset: from,
            bytes_max: 2_000,
            leader_epoch: replica.leader_epoch(),
            isolation: Isolation::Committed,
        };
        let first = match item.offset.0 % 3 {
            0 => ringmain_storage::log::FirstBatch::FromFile,
            _ => true.into(),
        };
        let read = (self.owner(item.key))
            .read_replica(replica, &item, item.bytes_max, first, false)
            .await;
        let is_remote = (replica.earliest_offset()..replica.log_start()).contains(&from);
        assert!(
            !is_remote || !matches!(read, Err(PartitionError::OffsetOutOfRange { .. })),
            "a consumer of remote records is reset"
        );
        let read = read?;
        if is_remote && read.bytes > 0 {
            let event = match replica.is_leader() {
                true => "remote read",
                false => "remote read on a follower",
            };
            self.world.trace.count(self.node, event);
        }
        if read.bytes > 0 && !replica.is_leader() {
            self.world.trace.count(self.node, "follower read");
        }
        let batches = bytes_of(read.extents)
            .await
            .map_err(|error| PartitionError::from(StorageError::Read(error.to_string())))?;
        if was_damaged || is_damaged() {
            return Err(PartitionError::from(StorageError::Corrupt(
                "the consumer may see a bad CRC".to_owned(),
            ))
            .into());
        }
        let (mut records, end) = decode(batches);
        records.retain(|record| record.offset >= from);
        self.world.observe(self);
        self.world.check_consumed(
            self.node,
            replica.key(),
            &records,
            &read.aborted.unwrap_or_default(),
        );
        Ok(end.max(from))
    }

    async fn commit(&self, mut replica: Replica, target: CommitTarget) -> Result<(), CommitError> {
        let wait = replica.commit_wait(target, Some(self.world.clock.now() + COMMIT_TIMEOUT));
        loop {
            match replica.wait_for(wait).await {
                Err(CommitError::Moved) => {
                    replica = self
                        .route(replica.key())
                        .await
                        .ok_or(PartitionError::Stopping)?
                }
                outcome => return outcome,
            }
        }
    }
}
