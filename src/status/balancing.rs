//! What the controller's automatic repair and balancing does, and what blocks it.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::{MetricType, gauge::ConstGauge};
use serde::{Deserialize, Serialize};

use super::problems::{Commands, Problem, Severity};
use ringmain_base::text::counted;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::image::balancing::Hold;
use ringmain_cluster::planner::{Blocked, Goal, Obstacle};
use ringmain_config::rebalance::{DISK_PERCENT_MAX, ENABLE, LEADER_RACKS, Mode, RebalanceConfig};

/// The kind of its problems.
pub const KIND: &str = "rebalance_blocked";
/// The kind of the problem that partitions are in fewer racks than they could be.
pub const RACK_SPREAD_KIND: &str = "rack_spread";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BalancingStatus {
    pub mode: Mode,
    pub is_paused: bool,
    pub hold: Option<Hold>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<AutomaticMove>,
    /// The copies that are running or planned.
    pub pending_partitions: usize,
    pub pending_bytes: u64,
    /// `None` while a copy waits for something, so that no end is in sight.
    pub seconds_left: Option<u64>,
    pub blocked: Vec<Blocked>,
    /// The brokers that new partitions avoid.
    pub nearly_full_brokers: Vec<i32>,
    /// 0.5.0 does not send it.
    #[serde(default)]
    pub partitions_in_too_few_racks: usize,
}

/// The form in `/v1/status`. The commands of 0.5.0 fail on a `seconds_left` of null, so it is 0 there, as in the
/// metadata.
pub(super) mod in_node_status {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{BalancingStatus, known_seconds};

    pub fn serialize<S: Serializer>(
        status: &Option<BalancingStatus>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let status = status.clone().map(|it| BalancingStatus {
            seconds_left: it.seconds_left.or(Some(0)),
            ..it
        });
        status.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<BalancingStatus>, D::Error> {
        let status = Option::<BalancingStatus>::deserialize(deserializer)?;
        Ok(status.map(|it| BalancingStatus {
            seconds_left: known_seconds(it.seconds_left.unwrap_or(0), it.pending_partitions),
            ..it
        }))
    }
}

fn known_seconds(stored: u64, pending_partitions: usize) -> Option<u64> {
    (stored > 0 || pending_partitions == 0).then_some(stored)
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AutomaticMove {
    /// `topic-0`
    pub partition: String,
    pub goal: Goal,
}

impl BalancingStatus {
    pub fn of(image: &MetadataImage, config: &RebalanceConfig) -> Self {
        let state = image.balancing();
        let moves = image.automatic_moves().filter_map(|(key, _, automatic)| {
            Some(AutomaticMove {
                partition: format!(
                    "{}-{}",
                    image.topic_by_id(key.topic_id)?.name,
                    key.partition
                ),
                goal: automatic.goal,
            })
        });
        let mut nearly_full = image.nearly_full_brokers();
        nearly_full.retain(|it| image.is_active(*it));
        Self {
            mode: image.balancing_mode(),
            is_paused: config.is_paused,
            hold: state.hold,
            moves: moves.collect(),
            pending_partitions: state.pending_partitions,
            pending_bytes: state.pending_bytes,
            seconds_left: known_seconds(state.seconds_left, state.pending_partitions),
            partitions_in_too_few_racks: image.partitions_in_too_few_racks(),
            blocked: state.blocked.clone(),
            nearly_full_brokers: nearly_full.iter().map(|it| it.0).collect(),
        }
    }

    pub fn goal_of(&self, topic: &str, partition: i32) -> Option<Goal> {
        let name = format!("{topic}-{partition}");
        (self.moves.iter().find(|it| it.partition == name)).map(|it| it.goal)
    }

    pub fn problems(&self, commands: &Commands) -> Vec<Problem> {
        let hold = self.hold.and_then(|it| of_hold(it, commands));
        let blocked = self.blocked.iter().map(|it| of_blocked(it, commands));
        let unrelieved = self
            .nearly_full_brokers
            .iter()
            .filter(|_| self.mode == Mode::Off);
        let unrelieved = unrelieved.map(|id| {
            let action = format!(
                "Free some space, or run {}. With ringmain.rebalance.mode=repair, the cluster moves replicas by itself.",
                commands.of("cluster rebalance")
            );
            warning(format!("The disks of node {id} are nearly full"), action, Some(*id))
        });
        let all = hold.into_iter().chain(blocked).chain(unrelieved);
        all.chain(self.rack_spread_problem(commands)).collect()
    }

    fn rack_spread_problem(&self, commands: &Commands) -> Option<Problem> {
        let count = Some(self.partitions_in_too_few_racks as u64).filter(|it| *it > 0)?;
        let summary = format!(
            "{} in fewer racks than the cluster allows",
            counted(count, "partition")
        );
        let rebalance = commands.of("cluster rebalance");
        let remedy = match self.mode == Mode::Off || self.is_paused {
            true => format!("Run {rebalance}."),
            false => format!(
                "The cluster spreads them once its nodes have been up for a while; {rebalance} does it now."
            ),
        };
        let action = format!("{remedy} To keep a topic where it is, set its {ENABLE}=false.");
        Some(Problem::new(
            Severity::Warning,
            RACK_SPREAD_KIND,
            summary,
            action,
        ))
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauges = [
            (
                "rebalance_held",
                "1 while a dead node or a nearly full disk waits, because of a pause, an outage or a permit to stop",
                self.hold.is_some().into(),
            ),
            (
                "rebalance_pending_bytes",
                "Bytes that the running and planned automatic moves have yet to copy",
                self.pending_bytes,
            ),
        ];
        for (name, help, value) in gauges {
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        let seconds_left = self.seconds_left.map_or(f64::NAN, |it| it as f64);
        ConstGauge::new(seconds_left).encode(encoder.encode_descriptor(
            "rebalance_remaining_seconds",
            "Estimated time until the running and planned automatic moves end; NaN while a copy waits",
            None,
            MetricType::Gauge,
        )?)?;
        let moves = |goal| self.moves.iter().filter(|it| it.goal == goal).count();
        let blocked = |goal| self.blocked.iter().filter(|it| it.goal == goal).count();
        let families: [(_, _, &dyn Fn(Goal) -> usize); 2] = [
            ("rebalance_moves", "Running automatic moves", &moves),
            (
                "rebalance_obstacles",
                "Distinct obstacles that block a goal of automatic moves",
                &blocked,
            ),
        ];
        for (name, help, count) in families {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for goal in Goal::ALL {
                ConstGauge::new(count(goal) as u64)
                    .encode(family.encode_family(&[("goal", goal.name())])?)?;
            }
        }
        Ok(())
    }
}

fn warning(summary: String, action: String, node_id: Option<i32>) -> Problem {
    Problem {
        node_id,
        ..Problem::new(Severity::Warning, KIND, summary, action)
    }
}

/// `None` for a wait that ends by itself within minutes.
fn of_hold(hold: Hold, commands: &Commands) -> Option<Problem> {
    let (reason, action) = match hold {
        Hold::Paused => (
            "it is paused",
            format!("Run {}.", commands.of("cluster reassignments --resume")),
        ),
        Hold::Outage => (
            "over a quarter of the brokers, or a whole rack, are down",
            "Start them. If they are gone for good, replace or decommission them. Meanwhile, only partitions that are down to one copy are repaired.".to_owned(),
        ),
        Hold::StopPermit | Hold::AwaitsReports => return None,
    };
    Some(warning(
        format!("Automatic repair waits, because {reason}"),
        action,
        None,
    ))
}

pub fn of_blocked(blocked: &Blocked, commands: &Commands) -> Problem {
    let count = counted(blocked.partitions as u64, "partition");
    let node = blocked.node.unwrap_or(-1);
    let goal = match blocked.goal {
        Goal::Repair => {
            format!("The offline replicas of {count} on node {node} cannot be rebuilt")
        }
        Goal::DiskSpace => format!("A nearly full disk of node {node} cannot be relieved"),
        Goal::RackSpread => format!("{count} cannot be spread over the racks"),
        Goal::LeaderRack => format!("{count} cannot be led from the racks in {LEADER_RACKS}"),
        Goal::Balance => format!("{count} cannot be balanced"),
    };
    let (reason, action) = match blocked.obstacle {
        Obstacle::NoLeader => (
            "there is no leader to copy from",
            "Start a node that has a replica.".to_owned(),
        ),
        Obstacle::NoNode => (
            "every other node has a replica already, or takes none",
            "Add a node.".to_owned(),
        ),
        Obstacle::RackSpread => (
            "the replicas would be in fewer racks",
            format!(
                "Add a node to that rack. {} accepts fewer racks.",
                commands.of(&format!("cluster decommission {node} --allow-fewer-racks"))
            ),
        ),
        Obstacle::NoSpace => (
            "no other node has the disk space",
            format!("Add a node or a disk, shorten the retention, or raise {DISK_PERCENT_MAX}."),
        ),
        Obstacle::NoReplicaInRack => (
            "no replica is there",
            format!(
                "Check the names against broker.rack, and run {}.",
                commands.of("cluster rebalance")
            ),
        ),
        Obstacle::Excluded => (
            "their topics are excluded",
            format!("Move them with `ringmain topic move`, or remove the topics' {ENABLE}=false."),
        ),
        Obstacle::Promotion => (
            "their mirrors are being promoted",
            "Finish the promotion.".to_owned(),
        ),
        Obstacle::RecentlyMoved => (
            "its replicas were moved recently",
            format!("Wait, or run {}.", commands.of("cluster rebalance")),
        ),
        Obstacle::RecentlyCancelled => (
            "their last moves were cancelled",
            format!(
                "They start again within minutes, unless you run {}.",
                commands.of("cluster reassignments --pause")
            ),
        ),
        Obstacle::NoLargeReplica => (
            "other files than replicas fill it",
            "Remove them, or enlarge the disk.".to_owned(),
        ),
    };
    warning(format!("{goal}: {reason}"), action, blocked.node)
}
