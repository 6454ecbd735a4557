//! Which replicas are damaged, and where the logs of leaderless partitions end. All nodes need this, because any node
//! decides requested elections and may become the controller.
//!
//! A broker with such replicas sends its heartbeats to every node. Releases that do not use them drop them. The
//! controller relays them if the sender or the receiver accepts no connections, and for releases that send log ends
//! only to the controller.

use std::sync::Arc;
use std::time::Duration;

use super::message::BrokerMessage;
use super::{Action, ControlPlane, Message};
use crate::addressing::Destination;
use crate::controller::sessions::Heartbeat;
use crate::reports::{LogEnds, ReplicaReport, SharedReports};
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_storage::log_manager::PartitionKey;

/// A node's log ends stay valid for this many heartbeat intervals. An election waits that long for a node that has
/// died.
const LOG_ENDS_HEARTBEATS: u32 = 4;

/// A node's last report, unless it had nothing to share.
pub(super) struct NodeReport {
    damaged: Vec<PartitionKey>,
    log_ends: Arc<LogEnds>,
    last_seen_at: Duration,
}

fn is_shared(report: &ReplicaReport) -> bool {
    !report.damaged.is_empty() || !report.log_ends.is_empty()
}

impl<F: MetadataFiles> ControlPlane<F> {
    /// Reported damage expires after a session timeout, since the report that clears it may be lost.
    pub(super) fn shared_reports(&self) -> SharedReports {
        let cluster = &self.settings.cluster;
        let within = |age: Duration| {
            (self.reports.iter()).filter(move |(_, it)| self.now <= it.last_seen_at + age)
        };
        SharedReports {
            damaged: within(cluster.session_timeout)
                .flat_map(|(node, it)| it.damaged.iter().map(|key| (*node, *key)))
                .collect_compact(),
            log_ends: within(LOG_ENDS_HEARTBEATS * cluster.heartbeat_interval)
                .map(|(node, it)| (*node, Arc::clone(&it.log_ends)))
                .collect_compact(),
        }
    }

    pub(super) fn record_report(&mut self, heartbeat: &Heartbeat) {
        let Heartbeat { node, report, .. } = heartbeat;
        let registration = self.image().registration(*node);
        if registration.is_none_or(|it| it.epoch != heartbeat.epoch) {
            return;
        }
        if !is_shared(report) {
            self.reports.remove(node);
            return;
        }
        let report = NodeReport {
            damaged: report.damaged.clone(),
            log_ends: Arc::new(LogEnds::new(&report.log_ends)),
            last_seen_at: self.now,
        };
        self.reports.insert(*node, report);
    }

    /// Sends this broker's heartbeat to all nodes but the controller, if it has a report to share or clears an earlier
    /// one.
    pub(super) fn share_report(&mut self, heartbeat: &Heartbeat) {
        if self.concerns_others(heartbeat) {
            self.record_report(heartbeat);
            self.send_to_others(heartbeat, |_| true);
        }
    }

    /// Called on the controller, before the heartbeat is recorded.
    pub(super) fn relay_report(&mut self, heartbeat: &Heartbeat) {
        if self.controller.is_some() && self.concerns_others(heartbeat) {
            let dial_only = self.quorum.dial_only_brokers().clone();
            let is_for_all = dial_only.contains(&heartbeat.node)
                || (heartbeat.node != self.settings.node && !heartbeat.report.log_ends.is_empty());
            self.send_to_others(heartbeat, |node| is_for_all || dial_only.contains(&node));
        }
    }

    fn concerns_others(&self, heartbeat: &Heartbeat) -> bool {
        is_shared(&heartbeat.report) || self.reports.contains_key(&heartbeat.node)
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
