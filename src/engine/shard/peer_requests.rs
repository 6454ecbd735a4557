//! Serves the requests of other brokers, each with the part of the shard that it concerns.

use std::rc::Rc;

use super::calls::Pending;
use super::coordinators::ReadLeaderStarts;
use super::coordinators::markers::WriteMarkers;
use super::coordinators::watermarks::ReadWatermarks;
use super::core::Shard;
use super::mirrors::ListLinked;
use super::replication::ServeGap;
use super::replication::messages::{PeerRequest, PeerResponse};

/// Markers are started here, in the order of their serial numbers.
pub(super) async fn start(shard: Rc<Shard>, request: PeerRequest) -> Pending<PeerResponse> {
    match request {
        PeerRequest::Markers(markers) => {
            let outcomes = shard.mailbox().fan_out(WriteMarkers, markers).await;
            Box::pin(async { PeerResponse::Markers(outcomes.await) })
        }
        PeerRequest::Watermarks(keys) => {
            let ranges = shard.mailbox().fan_out(ReadWatermarks, keys).await;
            Box::pin(async { PeerResponse::Watermarks(ranges.await) })
        }
        PeerRequest::LeaderStarts(items) => {
            let starts = shard.mailbox().fan_out(ReadLeaderStarts, items).await;
            Box::pin(async { PeerResponse::LeaderStarts(starts.await) })
        }
        PeerRequest::LinkedOffsets(linked) => {
            Box::pin(async move { PeerResponse::LinkedOffsets(shard.commit_linked(linked).await) })
        }
        PeerRequest::ListLinked(key, after) => {
            let pages = shard
                .mailbox()
                .fan_out(ListLinked, vec![(key, after)])
                .await;
            Box::pin(async { PeerResponse::ListLinked(pages.await.pop().flatten()) })
        }
        PeerRequest::ShareState(group, key, request) => Box::pin(async move {
            PeerResponse::ShareState(
                shard
                    .coordinators()
                    .access_local_share_state(&group.into(), key, request)
                    .await,
            )
        }),
        PeerRequest::DeadLetters(key, batch) => Box::pin(async move {
            PeerResponse::DeadLetters(shard.append_dead_letters(key, &batch).await)
        }),
        PeerRequest::Gap(request) => {
            Box::pin(
                async move { PeerResponse::Gap(shard.mailbox().call_one(ServeGap, request).await) },
            )
        }
        PeerRequest::Verify(request) => Box::pin(async move {
            PeerResponse::Verify(shard.coordinators().verify_for_peer(request).await)
        }),
    }
}
