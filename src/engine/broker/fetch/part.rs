//! One partition of a fetch in progress.

use std::time::Duration;

use super::fetch_session::Session;
use crate::broker::errors::ResponseError;
use crate::net::reply::RangeCheck;
use crate::partition::EpochEnd;
use crate::partition::consumers::subscriptions::Slot;
use crate::partition::consumers::watch_set::{Position, Status};
use crate::partition::state::Isolation;
use crate::shard::messages::ReadItem;
use crate::shard::reads::PartitionRead;
use ringmain_base::NodeId;

/// The result of a read, or its error code.
pub(super) type Found = Result<PartitionRead, ResponseError>;

pub(crate) struct Part {
    /// The partition's slot in the session.
    pub slot: Slot,
    /// `None` if the partition does not exist, or the caller may not read it.
    pub item: Option<ReadItem>,
    /// `None` until the result is known.
    pub found: Option<Found>,
    /// The replica that the consumer should read from instead (KIP-392).
    pub preferred_replica: Option<NodeId>,
}

impl Part {
    /// Creates the part from the session's cached state, without calling the owner.
    pub fn of(session: &Session, slot: Slot, isolation: Isolation) -> Self {
        let cached = &session.partitions[slot];
        let mut part = Self {
            slot,
            item: cached.target.ok().map(|target| ReadItem {
                key: target.key,
                offset: cached.request.fetch_offset,
                bytes_max: usize::try_from(cached.request.max_bytes).unwrap_or(0),
                leader_epoch: cached.request.current_leader_epoch,
                isolation,
            }),
            found: cached.target.err().map(Err),
            preferred_replica: None,
        };
        let empty = |info, has_more| Some(Ok(PartitionRead::empty(info, isolation, has_more)));
        match part.status(session) {
            Status::Quiet(info) => part.found = empty(info, false),
            Status::Behind(info) => part.found = empty(info, true),
            Status::Unknown => {}
        }
        part
    }

    pub fn status(&self, session: &Session) -> Status {
        let status = |position| session.watch.status(self.slot, position);
        self.position().map_or(Status::Unknown, status)
    }

    pub fn position(&self) -> Option<Position> {
        self.item.map(|it| Position {
            offset: it.offset,
            leader_epoch: it.leader_epoch,
            isolation: it.isolation,
        })
    }

    pub fn read(&self) -> Option<&PartitionRead> {
        self.found.as_ref()?.as_ref().ok()
    }

    pub fn bytes(&self) -> u64 {
        self.read().map_or(0, |it| it.bytes)
    }

    /// Whether the partition has more records than the response includes.
    pub fn has_more(&self) -> bool {
        self.read().is_some_and(|it| it.has_more)
    }

    /// See [`PartitionRead::awaited_since`].
    pub fn awaited_since(&self) -> Option<Duration> {
        self.read()?.awaited_since
    }

    /// See [`PartitionRead::diverging_epoch`].
    pub fn diverging_epoch(&self) -> Option<&EpochEnd> {
        self.read()?.diverging_epoch.as_deref()
    }

    pub fn may_have_records(&self) -> bool {
        self.found.is_none() || self.has_more()
    }

    /// Whether the client has to act on the result. An offline partition does not count: it stays offline, and its
    /// consumers would fetch again immediately.
    pub fn ends_wait(&self) -> bool {
        self.preferred_replica.is_some()
            || self.diverging_epoch().is_some()
            || matches!(self.found, Some(Err(error)) if error != ResponseError::KafkaStorageError)
    }

    /// See [`PartitionRead::needed_bytes`].
    pub fn take_needed_bytes(&mut self) -> Option<usize> {
        let found = self.found.as_mut()?.as_mut().ok()?;
        Some(std::mem::take(&mut found.needed_bytes)).filter(|it| *it > 0)
    }

    /// See [`PartitionRead::check`].
    pub fn take_check(&mut self) -> Option<Box<dyn RangeCheck>> {
        Some(self.found.as_mut()?.as_mut().ok()?.check.take()?)
    }

    /// Drops the records and leaves them for a later read.
    pub fn drop_records(&mut self) {
        if let (Some(item), Some(Ok(found))) = (self.item, &mut self.found)
            && found.bytes > 0
        {
            *found = PartitionRead::empty(found.info, item.isolation, true);
        }
    }
}
