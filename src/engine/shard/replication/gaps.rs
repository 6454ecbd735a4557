//! Routes a peer's request for the records of a missing segment to the partition's core.

use std::rc::Rc;

use crate::partition::gap_copy::{GapRequest, GapResponse};
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::core::Shard;
use ringmain_base::PartitionKey;

#[derive(Clone)]
pub(super) struct ServeGap;

impl PartitionCall for ServeGap {
    const LANE: Lane = Lane::Read;
    type Item = GapRequest;
    type Reply = Option<GapResponse>;

    fn key(request: &GapRequest) -> PartitionKey {
        request.key
    }

    fn start(self, shard: &Rc<Shard>, requests: Vec<GapRequest>) -> Replies<Self::Reply> {
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let mut responses = Vec::new();
            for request in requests {
                responses.push(match shard.replicas().get(request.key) {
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
