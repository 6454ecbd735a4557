//! The type for a cluster problem, and the problems that both the console and `cluster status` report. Commands in the
//! texts are enclosed in backticks.

use serde::{Deserialize, Serialize};

use super::cluster::{BrokerState, BrokerStatus};
use super::disk_problems::{DiskProblem, DiskState};
use super::missing_records;
use super::remote_problems::RemoteKind;
use super::stats::shell_word;
use ringmain_base::text::counted;
use ringmain_cluster::controller::internal_topics::Shortfall;
use ringmain_engine::shard::coordinators::TRANSACTIONS_TOPIC;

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

    pub fn of_disk(disk: &DiskProblem) -> Self {
        let kind = match disk.state {
            DiskState::Failed => "disk_failed",
            DiskState::Stalled => "disk_stalled",
            DiskState::Full => "disk_full",
        };
        let action = disk.action().to_owned();
        Self::new(Severity::Critical, kind, disk.summary(), action)
    }

    pub fn missing_records(summary: String) -> Self {
        let action = missing_records::ACTION.to_owned();
        Self::new(Severity::Critical, missing_records::KIND, summary, action)
    }

    pub fn remote(kind: RemoteKind, summary: String) -> Self {
        let action = kind.action().to_owned();
        Self::new(Severity::Warning, kind.name(), summary, action)
    }

    /// `count` is a phrase such as "3 partitions". `listing` is the command that lists them, if the caller does not.
    pub fn under_min_isr(count: &str, listing: Option<&str>) -> Self {
        let summary = format!("{count} below min.insync.replicas, where acks=all fails");
        let end = listing.map_or_else(String::new, |it| {
            format!(" {it} lists the missing replicas.")
        });
        let action = format!("Start the nodes that are down, or free their disks.{end}");
        Self::new(
            Severity::Critical,
            "under_min_isr_partitions",
            summary,
            action,
        )
    }

    /// Takes the same arguments as [`Self::under_min_isr`].
    pub fn under_replicated(count: &str, listing: Option<&str>) -> Self {
        let summary = format!("{count} with a replica that is not in sync");
        let end = listing.map_or_else(String::new, |it| format!("; {it} lists them"));
        let action = format!(
            "Before you stop another node, check that it is safe. Replicas catch up by themselves when their node runs{end}."
        );
        Self::new(
            Severity::Warning,
            "under_replicated_partitions",
            summary,
            action,
        )
    }

    /// The summary counts the topics, and the caller names them.
    pub fn no_spare_replica(topics: &[String], commands: &Commands) -> Self {
        let summary = format!(
            "{} without a spare replica, where acks=all fails as soon as one is down",
            counted(topics.len() as u64, "topic")
        );
        let mut action = format!(
            "Raise the replication factor above min.insync.replicas with {}, after adding a broker if needed. Or accept fewer copies of a record with {}.",
            commands.of("topic alter TOPIC --replication-factor N"),
            commands.of("topic alter TOPIC --config min.insync.replicas=N")
        );
        // Otherwise the lower value would make it a short internal topic.
        if topics.iter().any(|it| it == TRANSACTIONS_TOPIC) {
            action += " For __transaction_state, that needs the same transaction.state.log.min.isr on all nodes.";
        }
        Self::new(Severity::Warning, "no_spare_replica", summary, action)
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

    fn unreachable(summary: String, action: &str) -> Self {
        Self::new(
            Severity::Warning,
            "node_unreachable",
            summary,
            action.to_owned(),
        )
    }

    fn on_node(self, id: i32) -> Self {
        Self {
            node_id: Some(id),
            ..self
        }
    }
}

/// Who looks for problems, which decides what advice applies.
#[derive(Debug, Clone, Copy)]
pub enum Observer {
    Console,
    Command {
        is_ringmain: bool,
        /// Whether the command knows which nodes reach each other, from the console's overview.
        has_overview: bool,
    },
}

/// Why a broker does not serve.
#[derive(Debug)]
pub enum Outage<'a> {
    Fenced {
        address: Option<&'a str>,
    },
    /// It is not fenced, and does not respond.
    Unreachable {
        address: &'a str,
        error: String,
    },
    /// It responds to the other nodes, but not to the observer's host.
    UnreachableFromHere {
        address: &'a str,
        error: String,
    },
}

/// What an observer knows about the cluster's nodes.
#[derive(Debug)]
pub struct Nodes<'a> {
    pub observer: Observer,
    pub lacks_controller: bool,
    /// Empty if they are not known.
    pub voters: &'a [i32],
    pub dedicated_controllers: &'a [BrokerStatus],
    pub cordoned_brokers: &'a [i32],
    /// Each with its broker's id, in the order in which they are reported.
    pub outages: Vec<(i32, Outage<'a>)>,
}

impl Nodes<'_> {
    /// Returns the problem of the quorum, then those of the dedicated controllers, then those of the brokers.
    pub fn problems(&self, commands: &Commands) -> Vec<Problem> {
        let mut found = Vec::new();
        if self.lacks_controller {
            found.push(self.no_controller());
        }
        let controllers = self.dedicated_controllers.iter();
        for controller in controllers.filter(|it| it.state == BrokerState::Fenced) {
            let (id, address) = (controller.id, &controller.address);
            let step = match self.voters.contains(&id) {
                true => format!("cluster replace {id} --with NEW"),
                false => format!("cluster unregister {id}"),
            };
            let removal = commands.of(&step);
            found.push(
                Problem::down(&format!("Controller {id} at {address}"), &removal).on_node(id),
            );
        }
        for (id, outage) in &self.outages {
            found.push(self.of_broker(*id, outage, commands).on_node(*id));
        }
        found.extend(self.fragile_quorum(commands));
        found
    }

    /// A quorum of several voters that one more failure would end.
    fn fragile_quorum(&self, commands: &Commands) -> Option<Problem> {
        let is_up = |id: &&i32| {
            let mut controllers = self.dedicated_controllers.iter();
            !controllers.any(|it| it.id == **id && it.state == BrokerState::Fenced)
                && !(self.outages.iter())
                    .any(|it| it.0 == **id && matches!(it.1, Outage::Fenced { .. }))
        };
        let (all, up) = (self.voters.len(), self.voters.iter().filter(is_up).count());
        let action = match up == all {
            true => format!(
                "Add a third voter with {}.",
                commands.of("cluster add-voter NODE")
            ),
            false => "Stop no other voter until those that are down run again or are replaced."
                .to_owned(),
        };
        let summary = format!("The quorum cannot lose a voter: it needs all {up} that are up");
        (!self.lacks_controller && all > 1 && up == all / 2 + 1)
            .then(|| Problem::new(Severity::Warning, "fragile_quorum", summary, action))
    }

    fn no_controller(&self) -> Problem {
        let view = match self.observer {
            Observer::Console => "page",
            Observer::Command { .. } => "report",
        };
        let voters: Vec<String> = self.voters.iter().map(i32::to_string).collect();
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
        Problem::new(Severity::Critical, "no_controller", summary, action)
    }

    fn of_broker(&self, id: i32, outage: &Outage<'_>, commands: &Commands) -> Problem {
        match outage {
            Outage::Fenced { address } => {
                let step = match self.cordoned_brokers.contains(&id) {
                    true => "unregister",
                    false => "decommission",
                };
                let place = address.map_or_else(String::new, |it| format!(" at {it}"));
                let mut removal = commands.of(&format!("cluster {step} {id}"));
                if self.voters.contains(&id) {
                    let replace = commands.of(&format!("cluster replace {id} --with NEW"));
                    removal = format!("{replace} once a new node is up, or {removal}");
                }
                let mut problem = Problem::down(&format!("Node {id}{place}"), &removal);
                if let Observer::Command {
                    is_ringmain: false, ..
                } = self.observer
                {
                    problem.action =
                        "Start it. If it is gone for good, move its replicas to other brokers."
                            .to_owned();
                }
                problem
            }
            Outage::Unreachable { address, error } => {
                let action = match self.observer {
                    Observer::Command {
                        has_overview: false,
                        ..
                    } => "Check that it runs and that this host can reach it.",
                    _ => {
                        "Check that it runs and that the other nodes can reach it. Its log is in `journalctl -u ringmain` on its host."
                    }
                };
                Problem::unreachable(
                    format!("Node {id} at {address} does not respond: {error}"),
                    action,
                )
            }
            Outage::UnreachableFromHere { address, error } => Problem::unreachable(
                format!("Node {id} runs, but this host cannot reach it at {address}: {error}"),
                "Check the route from this host, or the node's advertised.listeners.",
            ),
        }
    }
}
