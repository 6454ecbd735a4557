//! The time of this node's last contact with the quorum. The replicas use it to detect that they are cut off.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ControlPlane;
use crate::control::Request;
use crate::controller::ControllerError;
use crate::controller::security::SecurityRefusals;
use crate::reports::QuorumContact;
use crate::store::MetadataFiles;
use ringmain_config::Endpoint;

#[derive(Default)]
pub(super) struct Contact {
    at: Duration,
    barrier: Option<Barrier>,
    /// When each controller listener last refused a connection.
    refusals: BTreeMap<Endpoint, Duration>,
}

/// An empty change, which completes when the shards have everything that was committed before it.
struct Barrier {
    sent_at: Duration,
    response: flume::Receiver<Result<SecurityRefusals, ControllerError>>,
}

impl<F: MetadataFiles> ControlPlane<F> {
    pub fn quorum_contact(&self) -> QuorumContact {
        let is_stopped = |address: &Endpoint| {
            let refused_at = self.contact.refusals.get(address);
            refused_at.is_some_and(|at| self.now <= *at + self.refusal_lifetime())
        };
        QuorumContact {
            at: self.contact.at,
            is_down: self.has_contact_lapsed() && self.are_most_voters(is_stopped),
        }
    }

    pub(super) fn record_refusal(&mut self, address: &Endpoint) {
        let oldest = self.now.saturating_sub(self.refusal_lifetime());
        self.contact.refusals.retain(|_, at| *at >= oldest);
        self.contact.refusals.insert(address.clone(), self.now);
    }

    /// After a lapse the node may have been fenced. The first messages after a network partition heals, and those
    /// queued during a pause of the process, arrive before the image that shows the fencing. So only a barrier renews a
    /// lapsed contact.
    pub(super) fn renew_contact(&mut self, has_quorum_message: bool) {
        if !self.readiness.was_ready || !self.settings.cluster.is_clustered() {
            self.contact.at = self.now;
            return;
        }
        if let Some(barrier) = self.contact.barrier.take_if(|it| !it.response.is_empty())
            && matches!(barrier.response.try_recv(), Ok(Ok(_)))
        {
            self.contact.at = self.contact.at.max(barrier.sent_at);
        }
        if self.quorum.leader_node().is_none() {
            return;
        }
        if !self.has_contact_lapsed() {
            // Being the leader counts as contact, because a leader steps down when it loses contact with a majority.
            if has_quorum_message || self.quorum.is_leader() {
                self.contact.at = self.now;
            }
        } else if self.contact.barrier.is_none() && self.shutdown.is_none() {
            let (reply, response) = flume::bounded(1);
            self.commands.push(Request::AlterSecurity {
                changes: Vec::new(),
                validate_only: false,
                reply,
            });
            self.contact.barrier = Some(Barrier {
                sent_at: self.now,
                response,
            });
        }
    }

    fn has_contact_lapsed(&self) -> bool {
        self.now >= self.contact.at + self.settings.cluster.session_timeout
    }

    /// A voter without a leader dials all others at least every two election timeouts.
    fn refusal_lifetime(&self) -> Duration {
        4 * self.settings.cluster.election_timeout
    }
}
