//! Which replicas are damaged. Any node decides requested elections and may become the controller, so all must know.
//!
//! A broker with damaged replicas sends its heartbeats to every node. Releases that do not use them drop them.
//! The controller passes them on where one of two brokers accepts no connections.

use std::collections::BTreeMap;
use std::time::Duration;

use super::message::BrokerMessage;
use super::{Action, ControlPlane, Message};
use crate::addressing::Destination;
use crate::controller::sessions::Heartbeat;
use crate::reports::DamagedReplicas;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_storage::log_manager::PartitionKey;

/// Each node's last report and its time, unless it was empty.
pub(super) type DamageReports = BTreeMap<NodeId, (Vec<PartitionKey>, Duration)>;

impl<F: MetadataFiles> ControlPlane<F> {
    /// A report lasts for a session timeout, since the one that takes it back may be lost.
    pub(super) fn damaged_replicas(&self) -> DamagedReplicas {
        let timeout = self.settings.cluster.session_timeout;
        self.damage
            .iter()
            .filter(|(_, (_, at))| self.now <= *at + timeout)
            .flat_map(|(node, (keys, _))| keys.iter().map(|key| (*node, *key)))
            .collect_compact()
    }

    pub(super) fn record_damage(&mut self, heartbeat: &Heartbeat) {
        let (node, damaged) = (heartbeat.node, &heartbeat.report.damaged);
        let registration = self.image().registration(node);
        if registration.is_none_or(|it| it.epoch != heartbeat.epoch) {
            return;
        }
        if damaged.is_empty() {
            self.damage.remove(&node);
        } else {
            self.damage.insert(node, (damaged.clone(), self.now));
        }
    }

    /// Sends this broker's heartbeat to those that are not the controller, if it reports damage or ends such reports.
    pub(super) fn share_damage(&mut self, heartbeat: &Heartbeat) {
        if self.concerns_damage(heartbeat) {
            self.record_damage(heartbeat);
            self.send_to_others(heartbeat, |_| true);
        }
    }

    /// On the controller, before the heartbeat is recorded.
    pub(super) fn relay_damage(&mut self, heartbeat: &Heartbeat) {
        if self.controller.is_some() && self.concerns_damage(heartbeat) {
            let dial_only = self.quorum.dial_only_brokers().clone();
            let is_from_one = dial_only.contains(&heartbeat.node);
            self.send_to_others(heartbeat, |node| is_from_one || dial_only.contains(&node));
        }
    }

    fn concerns_damage(&self, heartbeat: &Heartbeat) -> bool {
        !heartbeat.report.damaged.is_empty() || self.damage.contains_key(&heartbeat.node)
    }

    fn send_to_others(&mut self, heartbeat: &Heartbeat, is_wanted: impl Fn(NodeId) -> bool) {
        let (image, controller) = (self.quorum.image(), self.quorum.leader_node());
        let brokers = image.brokers().filter(|it| !it.fenced).map(|it| it.id);
        let controllers = image.dedicated_controllers().map(|(node, _)| node);
        let others = brokers
            .chain(controllers.filter(|it| image.is_in_service(*it)))
            .filter(|it| *it != heartbeat.node && Some(*it) != controller && is_wanted(*it));
        let destination = |node| {
            let address = image.registration(node)?.controller.clone()?;
            Some(Destination::of(node, address))
        };
        for to in others.filter_map(destination) {
            let message = Message::ToController {
                cluster_id: image.cluster_id().to_string(),
                message: BrokerMessage::Heartbeat(heartbeat.clone()),
            };
            self.actions.push(Action::Send { to, message });
        }
    }
}
