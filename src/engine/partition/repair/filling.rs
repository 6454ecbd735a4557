//! Fills the gaps of leaders and followers from whichever peers have the records, and finds those that none has.

use std::io;
use std::ops::Range;
use std::rc::Rc;

use ringmain_base::log::{info, warn};

use super::Repairs;
use crate::partition::Partition;
use crate::partition::gap_copy::{GapRequest, GapResponse};
use ringmain_base::{NodeId, Offset};
use ringmain_io::disk::Disk;
use ringmain_storage::log::CopiedBatches;
use ringmain_storage::log_manager::{ManagedLog, Slot};

/// The replicas of a log store that have gaps, each with its gaps.
type Gaps<D> = Vec<(Rc<Partition<D>>, Vec<Range<Offset>>)>;

/// No peer has sent usable records below `until`.
struct NoCopy {
    until: Offset,
    /// Whether every peer has reported that it lacks the records.
    is_lost: bool,
}

impl<D: Disk> Repairs<D>
where
    Rc<Partition<D>>: ManagedLog<D>,
{
    /// Requests each gap's records from the peers once. `send_request` returns `None` for a peer that does not respond. Returns
    /// how many replicas had their last gap filled.
    pub(crate) async fn fill_gaps(
        &self,
        send_request: &impl AsyncFn(NodeId, GapRequest) -> Option<GapResponse>,
    ) -> u64 {
        let with_gaps = self
            .unhealthy()
            .into_iter()
            .filter_map(|(_, slot)| match slot {
                Slot::Online(it) if it.log().has_gaps() => Some((Rc::clone(&it), it.log().gaps())),
                _ => None,
            });
        let all: Gaps<D> = with_gaps.collect();
        let (mut is_checkpointed, mut repaired) = (false, 0);
        for (replica, gaps) in &all {
            let (dir, mut has_copied) = (replica.log().dir(), false);
            for mut gap in gaps.iter().cloned() {
                while !gap.is_empty() {
                    let (peer, first) = match self
                        .find_copy(replica, gap.clone(), send_request)
                        .await
                    {
                        Ok(found) => found,
                        Err(NoCopy { until, is_lost }) => {
                            if is_lost && replica.mark_lost(gap.start..until) {
                                warn!(dir = %dir.display(), from = %gap.start, %until, "no replica has the records of a missing segment; put its files back, or let consumers skip it with `ringmain topic accept-loss`");
                            }
                            gap.start = until;
                            continue;
                        }
                    };
                    let filled = async {
                        if !is_checkpointed {
                            self.checkpoint_past(&all).await?;
                            is_checkpointed = true;
                        }
                        let more = async |next| {
                            self.gap_due_since.borrow_mut().remove(&replica.key());
                            let copied = self
                                .fetch_from_peer(replica, peer, next..gap.end, send_request)
                                .await;
                            copied.ok()
                        };
                        replica.log().refill(gap.start, first, more).await
                    };
                    match filled.await {
                        Ok(until) => {
                            info!(dir = %dir.display(), from = %gap.start, %until, peer = peer.0, "copied the records of a missing segment from another replica");
                            self.gap_due_since.borrow_mut().remove(&replica.key());
                            (gap.start, has_copied) = (until, true);
                        }
                        Err(error) => {
                            if self.fill_failures.allows() {
                                warn!(dir = %dir.display(), from = %gap.start, %error, "cannot store the records of a missing segment; retrying");
                            }
                            break;
                        }
                    }
                }
            }
            repaired += u64::from(has_copied && !replica.log().is_damaged());
        }
        repaired
    }

    /// Writes a checkpoint, so that recovery starts after all these gaps.
    async fn checkpoint_past(&self, all: &Gaps<D>) -> io::Result<()> {
        // Otherwise an idle log would repeat its last checkpoint.
        all.iter().for_each(|(it, _)| it.log().renew_snapshot());
        self.logs.write_checkpoint().await
    }

    /// The first batches for `offsets`, and the peer that had them.
    async fn find_copy(
        &self,
        replica: &Partition<D>,
        offsets: Range<Offset>,
        send_request: &impl AsyncFn(NodeId, GapRequest) -> Option<GapResponse>,
    ) -> Result<(NodeId, CopiedBatches), NoCopy> {
        let peers = replica.peers(self.node);
        let (mut until, mut is_lost) = (offsets.end, !peers.is_empty());
        for peer in peers {
            match self
                .fetch_from_peer(replica, peer, offsets.clone(), send_request)
                .await
            {
                Ok(batches) => return Ok((peer, batches)),
                Err(none) => (until, is_lost) = (until.min(none.until), is_lost && none.is_lost),
            }
        }
        Err(NoCopy { until, is_lost })
    }

    async fn fetch_from_peer(
        &self,
        replica: &Partition<D>,
        peer: NodeId,
        offsets: Range<Offset>,
        send_request: &impl AsyncFn(NodeId, GapRequest) -> Option<GapResponse>,
    ) -> Result<CopiedBatches, NoCopy> {
        let request = GapRequest {
            key: replica.key(),
            leader_epoch: replica.leader_epoch(),
            offset: offsets.start,
        };
        let may_have = NoCopy {
            until: offsets.end,
            is_lost: false,
        };
        match send_request(peer, request).await {
            Some(GapResponse::Records(records)) => {
                let accepted = replica.accept_records(offsets, peer, &records);
                accepted.map_err(|reason| {
                    if self.fill_failures.allows() {
                        warn!(dir = %replica.log().dir().display(), peer = peer.0, %reason, "cannot take the records of a missing segment from a replica");
                    }
                    may_have
                })
            }
            Some(GapResponse::Lacks { until }) if until > offsets.start => Err(NoCopy {
                until,
                is_lost: true,
            }),
            Some(GapResponse::Lacks { .. }) | None => Err(may_have),
        }
    }
}
