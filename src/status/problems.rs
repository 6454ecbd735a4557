//! The type for a cluster problem, and the problems that both the console and `cluster status` report. Commands in the
//! texts are enclosed in backticks.

use serde::{Deserialize, Serialize};

use super::cluster::{BrokerState, BrokerStatus};
use super::stats::shell_word;
use ringmain_cluster::controller::internal_topics::Shortfall;

/// These phrases follow a count such as "3 partitions".
pub const UNDER_MIN_ISR: &str = "below min.insync.replicas, where acks=all fails";
pub const UNDER_REPLICATED: &str = "with a replica that is not in sync";

pub const UNDER_MIN_ISR_ACTION: &str = "Start the nodes that are down, or free their disks.";
pub const UNDER_REPLICATED_ACTION: &str = "Before you stop another node, check that it is safe. Replicas catch up by themselves when their node runs";

/// The worst severity sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Critical,
    Warning,
}

#[derive(Debug, Serialize)]
pub struct Problem {
    pub severity: Severity,
    pub kind: &'static str,
    pub summary: String,
    pub action: String,
    pub topic: Option<String>,
    pub group: Option<String>,
    pub node_id: Option<i32>,
}

/// Formats commands with this cluster's bootstrap address.
pub struct Commands {
    bootstrap: String,
}

impl Commands {
    /// `address` is that of a broker that responds.
    pub fn new(address: Option<&str>) -> Self {
        let option = address.map(|it| format!(" --bootstrap {}", shell_word(it)));
        Self {
            bootstrap: option.unwrap_or_default(),
        }
    }

    pub fn of(&self, words: &str) -> String {
        format!("`ringmain {words}{}`", self.bootstrap)
    }
}

impl Problem {
    pub fn new(severity: Severity, kind: &'static str, summary: String, action: String) -> Self {
        Self {
            severity,
            kind,
            summary,
            action,
            topic: None,
            group: None,
            node_id: None,
        }
    }

    /// `view` names what the user is looking at, such as `page`. `voters` is empty if they are not known.
    pub fn no_controller(view: &str, voters: &[i32]) -> Self {
        let voters: Vec<String> = voters.iter().map(i32::to_string).collect();
        let summary = format!(
            "The cluster has no controller: no leader can be elected, and this {view} may be out of date"
        );
        let action = match voters.is_empty() {
            true => "Start or reconnect a majority of the voters.".to_owned(),
            false => format!(
                "Start or reconnect a majority of the voters, which are nodes {}.",
                voters.join(", ")
            ),
        };
        Self::new(Severity::Critical, "no_controller", summary, action)
    }

    /// For a node that is not fenced.
    pub fn unreachable(id: i32, address: &str, error: &str) -> Self {
        let summary = format!("Node {id} at {address} does not respond: {error}");
        let action = "Check that it runs and that the other nodes can reach it. Its log is in `journalctl -u ringmain` on its host.";
        Self::new(
            Severity::Warning,
            "node_unreachable",
            summary,
            action.to_owned(),
        )
    }

    /// For a fenced broker.
    pub fn broker_down(
        id: i32,
        address: Option<&str>,
        is_cordoned: bool,
        commands: &Commands,
    ) -> Self {
        let step = if is_cordoned {
            "unregister"
        } else {
            "decommission"
        };
        let place = address.map_or_else(String::new, |it| format!(" at {it}"));
        Self::down(
            &format!("Node {id}{place}"),
            &commands.of(&format!("cluster {step} {id}")),
        )
    }

    /// One for each dedicated controller that is fenced.
    pub fn controllers_down(
        controllers: &[BrokerStatus],
        voters: &[i32],
        commands: &Commands,
    ) -> Vec<Self> {
        let fenced = controllers
            .iter()
            .filter(|it| it.state == BrokerState::Fenced);
        let problems = fenced.map(|controller| {
            let (id, address) = (controller.id, &controller.address);
            let step = match voters.contains(&id) {
                true => "remove-voter",
                false => "unregister",
            };
            let removal = commands.of(&format!("cluster {step} {id}"));
            Self {
                node_id: Some(id),
                ..Self::down(&format!("Controller {id} at {address}"), &removal)
            }
        });
        problems.collect()
    }

    pub fn short_internal_topic(shortfall: &Shortfall, commands: &Commands) -> Self {
        let Shortfall {
            topic,
            replicas,
            wanted_replicas,
            min_in_sync,
            wanted_min_in_sync,
        } = shortfall;
        let (summary, action) = if replicas < wanted_replicas {
            (
                format!(
                    "{topic} has {replicas} of the {wanted_replicas} replicas that it should have"
                ),
                format!(
                    "The controller adds them once the brokers run; {} shows the progress.",
                    commands.of("cluster reassignments")
                ),
            )
        } else {
            let raise =
                format!("topic alter {topic} --config min.insync.replicas={wanted_min_in_sync}");
            (
                format!(
                    "{topic} has min.insync.replicas={min_in_sync}, and should have {wanted_min_in_sync}"
                ),
                format!("Run {}.", commands.of(&raise)),
            )
        };
        Self::new(Severity::Warning, "short_internal_topic", summary, action)
    }

    fn down(node: &str, removal: &str) -> Self {
        let summary = format!("{node} is down, cut off or still starting");
        let action = format!(
            "Start it, for example with `systemctl start ringmain` on its host. If it is gone for good, run {removal}."
        );
        Self::new(Severity::Warning, "node_down", summary, action)
    }
}
