//! Controlled shutdown: hand over the partitions, then the leadership of the quorum, then stop.

use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{info, warn};

use super::{Action, ControlPlane};
use crate::control::stopping;
use crate::image::MetadataImage;
use crate::store::MetadataFiles;
use ringmain_config::Endpoint;

/// After this long the node stops anyway, and its partitions fail over as after a crash.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(30);
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) enum Shutdown {
    HandingOver { until: Duration },
    Transferring { until: Duration },
    Done,
}

impl<F: MetadataFiles> ControlPlane<F> {
    pub(super) fn hands_over(&self) -> bool {
        self.settings.cluster.is_clustered() && self.settings.cluster.controlled_shutdown
    }

    pub(super) fn begin_shutdown(&mut self) {
        if self.shutdown.is_none() && self.hands_over() && self.settings.cluster.has_broker_role {
            info!("controlled shutdown: handing over partitions");
        }
        self.shutdown.get_or_insert(Shutdown::HandingOver {
            until: self.now + HANDOVER_TIME_MAX,
        });
    }

    pub(super) fn poll_shutdown(&mut self) -> bool {
        let node = self.settings.node;
        match self.shutdown {
            None => return false,
            Some(Shutdown::HandingOver { until }) => {
                if self.hands_over() && self.may_lead_partitions() {
                    if self.has_lost_quorum() || self.have_most_voters_stopped() {
                        info!("stopping without a handover: there is no quorum");
                    } else if self.now >= until {
                        warn!("stopping anyway: the handover took over {HANDOVER_TIME_MAX:?}");
                    } else {
                        return false;
                    }
                }
                let (image, mut until) = (Arc::clone(self.image()), self.now);
                if self.quorum.is_leader()
                    && self
                        .quorum
                        .transfer_leadership(|it| image.is_in_service(it))
                {
                    until += TRANSFER_TIME_MAX;
                }
                self.shutdown = Some(Shutdown::Transferring { until });
            }
            Some(Shutdown::Transferring { until }) => {
                // The successor may need this node's vote.
                if self.now < until
                    && !self.have_most_voters_stopped()
                    && self
                        .quorum
                        .leader_node()
                        .is_none_or(|leader| leader == node)
                {
                    return false;
                }
                let epoch = self
                    .broker
                    .as_ref()
                    .and_then(|it| it.lifecycle.clean_stop_epoch());
                self.actions.push(Action::MayStop { epoch });
                self.shutdown = Some(Shutdown::Done);
            }
            Some(Shutdown::Done) => {
                self.refuse_commands(&stopping());
                return false;
            }
        }
        true
    }

    /// When all nodes are stopped together, the last ones need not wait for an election.
    fn have_most_voters_stopped(&self) -> bool {
        self.are_most_voters(|address| self.stopped_peers.contains(address))
    }

    /// Whether so many voters have stopped that the rest are not a majority.
    pub(super) fn are_most_voters(&self, is_stopped: impl Fn(&Endpoint) -> bool) -> bool {
        let voters = self.quorum.voters();
        let stopped = voters.iter().filter(|(_, address)| is_stopped(address));
        2 * stopped.count() >= voters.len()
    }

    /// The shards complete their pending requests when they get the image in which this broker is inactive.
    fn may_lead_partitions(&self) -> bool {
        self.broker.as_ref().is_some_and(|it| {
            it.lifecycle.is_active_in(self.image())
                || it.lifecycle.is_active_in(it.publisher.published())
                || self.is_handing_over_in(it.publisher.published())
        })
    }

    /// A large handover takes several entries.
    fn is_handing_over_in(&self, image: &MetadataImage) -> bool {
        let node = self.settings.node;
        image
            .registration(node)
            .is_some_and(|it| it.is_shutting_down && it.incarnation == self.settings.incarnation)
            && image
                .topics()
                .flat_map(|it| &it.partitions)
                .any(|it| it.isr.contains(&node))
    }
}
