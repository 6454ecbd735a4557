//! The part of `ringmain cluster status` that comes from the admin HTTP server of a clustered node.

use serde::Serialize;

use super::can_stop;
use ringmain_base::text::{counted, printable};
use ringmain_services::admin::can_stop::StopCheck;
use ringmain_services::admin::cluster::{
    BrokerState, BrokerStatus, ClusterStatus, FollowerLag, QuorumSummary,
};

/// Per list in the text; JSON has all.
const LINES_MAX: usize = 20;

#[derive(Debug, Serialize)]
pub(super) struct Replication {
    pub quorum: QuorumSummary,
    dedicated_controllers: Vec<BrokerStatus>,
    fenced_brokers: Vec<BrokerStatus>,
    cordoned_brokers: Vec<i32>,
    under_min_isr_partitions: Vec<String>,
    single_copy_topics: Vec<String>,
    replica_lag: Vec<FollowerLag>,
    stop_checks: Vec<StopCheck>,
}

impl Replication {
    pub fn new(status: ClusterStatus, stop_checks: Vec<StopCheck>) -> Self {
        Self {
            fenced_brokers: status.brokers_in(BrokerState::Fenced).cloned().collect(),
            dedicated_controllers: status.dedicated_controllers,
            quorum: status.quorum,
            cordoned_brokers: status.cordoned_brokers,
            under_min_isr_partitions: status.under_min_isr_partitions,
            single_copy_topics: status.single_copy_topics,
            replica_lag: status.replica_lag,
            stop_checks,
        }
    }

    pub fn has_trouble(&self) -> bool {
        let is_voter = |broker: &BrokerStatus| self.quorum.voters.contains(&broker.id);
        let controllers = self.dedicated_controllers.iter();
        let fenced = controllers.filter(|it| it.state == BrokerState::Fenced);
        self.quorum.controller.is_none() || fenced.chain(&self.fenced_brokers).any(is_voter)
    }

    pub fn text(&self) -> String {
        let ids = |ids: &[i32]| {
            ids.iter()
                .map(i32::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        };
        let QuorumSummary {
            controller,
            term,
            voters,
            learners,
        } = &self.quorum;
        let leader = controller.map_or("no controller".to_owned(), |id| format!("controller {id}"));
        let mut text = format!("\n\nquorum: {leader}; term {term}; voters {}", ids(voters));
        if !learners.is_empty() {
            text += &format!("; learners {}", ids(learners));
        }
        if controller.is_none() {
            text +=
                "\n  this report may be out of date; start or reconnect a majority of the voters";
        }
        for node in &self.dedicated_controllers {
            let state = match node.state {
                BrokerState::Active => "up",
                _ => "down, unreachable or starting",
            };
            let address = printable(&node.address);
            text += &format!("\ndedicated controller {} at {address}: {state}", node.id);
        }
        if !self.cordoned_brokers.is_empty() {
            text += &format!(
                "\ncordoned (no new replicas): {}",
                ids(&self.cordoned_brokers)
            );
        }
        text.push('\n');
        for check in &self.stop_checks {
            text += &format!("\n{}", can_stop::line(check));
        }
        let fenced = self
            .fenced_brokers
            .iter()
            .map(|it| format!("broker {} at {}", it.id, it.address));
        let lag = self.replica_lag.iter().map(|it| {
            format!(
                "{} on broker {}: {}",
                it.partition,
                it.follower,
                counted(it.records, "record")
            )
        });
        for (what, title, lines) in [
            (
                "broker",
                "fenced (down, unreachable or starting)",
                &fenced.collect(),
            ),
            (
                "partition",
                "below min.insync.replicas, where acks=all fails",
                &self.under_min_isr_partitions,
            ),
            (
                "replica",
                "lagging, in the partitions that this node leads",
                &lag.collect(),
            ),
            ("topic", "with only one copy", &self.single_copy_topics),
        ] {
            text += &section(what, title, Vec::as_slice(lines));
        }
        text
    }
}

fn section(what: &str, title: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let mut text = format!("\n\n{} {title}:", counted(lines.len() as u64, what));
    for line in lines.iter().take(LINES_MAX) {
        text += &format!("\n  {}", printable(line));
    }
    if lines.len() > LINES_MAX {
        text += &format!("\n  and {} more; --json lists all", lines.len() - LINES_MAX);
    }
    text
}
