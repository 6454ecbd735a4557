//! Asks the leaders of partitions, on any node, for their log starts and high watermarks.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::shard::calls::{Lane, PartitionCall, Replies, all_of, replies_now};
use crate::shard::coordinators::Coordinators;
use crate::shard::messages::PartitionKey;
use crate::shard::replication::messages::{
    ITEMS_PER_MESSAGE_MAX, PeerRequest, PeerResponse, ReadableRange,
};
use ringmain_base::NodeId;
use ringmain_io::executor;

/// The timeout for all partitions of one leader.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Partitions in one request: few enough for the owner to read them without yielding.
const PARTITIONS_PER_REQUEST: usize = ITEMS_PER_MESSAGE_MAX / 4;

/// The reply is `None` unless this node leads the partition and its high watermark is reliable.
#[derive(Clone)]
pub(crate) struct ReadWatermarks;

impl PartitionCall for ReadWatermarks {
    const LANE: Lane = Lane::Replication;
    type Receiver = Coordinators;
    type Item = PartitionKey;
    type Reply = Option<ReadableRange>;

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(
        self,
        coordinators: &Rc<Coordinators>,
        keys: Vec<PartitionKey>,
    ) -> Replies<Self::Reply> {
        let range = |key| {
            let partition = coordinators.replicas.get(key).ok()?;
            Some(ReadableRange {
                log_start: partition.earliest_offset(),
                high_watermark: partition.confirmed_high_watermark()?,
            })
        };
        replies_now(keys.into_iter().map(range))
    }

    fn stopping() -> Self::Reply {
        None
    }
}

/// Queries all leaders concurrently. Partitions whose leader does not respond in time are omitted.
pub(crate) async fn query_leaders(
    coordinators: &Rc<Coordinators>,
    by_leader: BTreeMap<NodeId, Vec<PartitionKey>>,
) -> Vec<(PartitionKey, ReadableRange)> {
    let start =
        |(leader, keys)| executor::spawn_local(query_leader(Rc::clone(coordinators), leader, keys));
    let tasks = by_leader.into_iter().map(start).collect();
    all_of(tasks).await.concat()
}

async fn query_leader(
    coordinators: Rc<Coordinators>,
    leader: NodeId,
    keys: Vec<PartitionKey>,
) -> Vec<(PartitionKey, ReadableRange)> {
    let is_local = leader == coordinators.replicas.config().node_id;
    let mut found = Vec::with_capacity(keys.len());
    let ask = async {
        for keys in keys.chunks(PARTITIONS_PER_REQUEST) {
            let ranges = if is_local {
                coordinators
                    .mailbox
                    .fan_out(ReadWatermarks, keys.to_vec())
                    .await
                    .await
            } else {
                match coordinators
                    .peers
                    .request_peer(leader, PeerRequest::Watermarks(keys.to_vec()))
                    .await
                {
                    Some(PeerResponse::Watermarks(ranges)) => ranges,
                    _ => return,
                }
            };
            found.extend(
                keys.iter()
                    .zip(ranges)
                    .filter_map(|(key, range)| Some((*key, range?))),
            );
            executor::yield_if_needed().await;
        }
    };
    // On a timeout, keep the results received so far.
    let _ = executor::timeout(TIMEOUT, ask).await;
    found
}
