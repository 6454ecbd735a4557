//! The shard's side of `replica_manager::share`: [`calls`] from other cores, access to the coordinator and to
//! dead-letter topics, and [`sessions`].

pub(crate) mod calls;
pub mod sessions;

use bytes::Bytes;

use super::core::Shard;
use super::messages::{PartitionKey, ProduceItem};
use super::produce::commits::deadline_after;
use super::produce::{Produce, Producing};
use super::replication::messages::{MESSAGE_BYTES_MAX, PeerRequest, PeerResponse};
use crate::partition::PartitionError;
use crate::partition::replica::commit::AppendFailure::NotStored;
use crate::replica_manager::Replica;
use crate::replica_manager::share::{Appended, ShareHost, Shares};
use ringmain_base::NodeId;
use ringmain_coordinator::Text;
use ringmain_coordinator::share::state::{StateRequest, StateResponse};
use ringmain_protocol::records::RecordsError;
use std::rc::Rc;

const APPEND_TIMEOUT_MS: i32 = 5_000;

impl ShareHost for Shard {
    const DEAD_LETTER_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 1024;

    fn shares(&self) -> &Shares {
        self.shares()
    }

    fn leading(&self, key: PartitionKey) -> Result<Replica, PartitionError> {
        self.peers().writable(key, false)
    }

    async fn access_state(
        &self,
        group: &Text,
        key: PartitionKey,
        request: StateRequest,
    ) -> StateResponse {
        self.coordinators()
            .access_share_state(group, key, request)
            .await
    }

    async fn send_dead_letters(
        &self,
        leader: NodeId,
        key: PartitionKey,
        batch: Bytes,
    ) -> Option<Appended> {
        if leader == self.replicas().config().node_id {
            return Some(self.append_dead_letters(key, &batch).await);
        }
        let request = PeerRequest::DeadLetters(key, batch.into());
        match self.peers().request_peer(leader, request).await? {
            PeerResponse::DeadLetters(appended) => Some(appended),
            _ => None,
        }
    }
}

impl Shard {
    /// Runs on the node that leads the dead-letter topic's partition.
    pub(super) async fn append_dead_letters(&self, key: PartitionKey, batch: &[u8]) -> Appended {
        let call = Produce {
            transactional_id: None,
            deadline: deadline_after(APPEND_TIMEOUT_MS),
            refused: Vec::new(),
        };
        let item = ProduceItem {
            key,
            records: batch.into(),
            produce_version: 13,
            requires_all: true,
        };
        let mut producing = Producing::new(Rc::clone(self.produce_path()));
        producing.push(item);
        producing.start(call, Vec::new()).await;
        match &producing.finished().await.results[0] {
            Ok(_) => Appended::Committed,
            // The error's own message only counts the records.
            Err(NotStored(PartitionError::Records(RecordsError::Records {
                message,
                records,
                ..
            }))) => {
                let reason = records.first().map_or(message.as_str(), |it| it.message);
                Appended::Refused(reason.to_owned())
            }
            Err(NotStored(
                error @ (PartitionError::Records(_) | PartitionError::LargerThanSegment { .. }),
            )) => Appended::Refused(error.to_string()),
            Err(error) => Appended::Retry(error.to_string()),
        }
    }
}
