//! Routes a peer's request for the records of a missing segment to the partition's core.

use std::rc::Rc;

use crate::partition::gap_copy::{GapRequest, GapResponse};
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::replication::Peers;
use ringmain_base::PartitionKey;

#[derive(Clone)]
pub(in crate::shard) struct ServeGap;

impl PartitionCall for ServeGap {
    const LANE: Lane = Lane::Read;
    type Receiver = Peers;
    type Item = GapRequest;
    type Reply = Option<GapResponse>;

    fn key(request: &GapRequest) -> PartitionKey {
        request.key
    }

    fn start(self, peers: &Rc<Peers>, requests: Vec<GapRequest>) -> Replies<Self::Reply> {
        let peers = Rc::clone(peers);
        Box::pin(async move {
            let mut responses = Vec::new();
            for request in requests {
                responses.push(match peers.replicas.get(request.key) {
                    Ok(replica) => replica.serve_gap(request).await,
                    Err(_) => None,
                });
            }
            responses
        })
    }

    fn stopping() -> Self::Reply {
        None
    }
}
