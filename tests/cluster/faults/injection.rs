//! The faults.

use std::thread::sleep;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::workload::EVENTS;
use crate::can_stop::can_stop;
use crate::harness::disk::{FIRST_RECORD, flip};
use crate::harness::network::Network;
use crate::harness::node::{CONTROLLER_PORT, INTERNAL_PORT};
use crate::harness::{Cluster, wait_for, wait_until};
use crate::support::backlog::is_marked;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    KillController,
    /// The controller is removed from the voters, and its successor is killed while it is added again.
    ChangeVoters,
    /// One node after another, so that their logs end at different offsets.
    KillMajority,
    KillAll,
    Stop,
    Pause,
    Wipe,
    DamageSegment,
    DamageCommitLog,
    DamageMetadata,
    /// Applies to the one node that has its own file system.
    FullDisk,
    /// The second disk of the node that has two gives errors. The node is restarted once the disk works again.
    DiskErrors,
    /// That disk gives errors, and is replaced while its node runs.
    DiskReplaced,
    /// That disk hangs, and responds again before it counts as failed.
    DiskHangs,
    DiskFills,
    /// The node is killed, and starts without that disk.
    DiskUnmounted,
    /// Every partition moves twice, and a node is killed during the second move.
    Reassign,
    /// Each node is stopped and started in turn, as soon as `cluster status` allows it.
    RollingRestart,
    /// The largest minority is partitioned from the other nodes. As in all network faults, clients reach both sides.
    Split,
    /// Packets are dropped in one direction.
    DropOneWay,
    /// The node can connect to its peers, but they cannot connect to it, or the reverse.
    ConnectOneWay,
    /// The node's controller port refuses connections, so it looks dead while it still leads.
    Refuse,
}

pub const PROCESS_FAULTS: [Fault; 13] = [
    Fault::Kill,
    Fault::KillController,
    Fault::ChangeVoters,
    Fault::KillMajority,
    Fault::KillAll,
    Fault::Stop,
    Fault::Pause,
    Fault::Wipe,
    Fault::DamageSegment,
    Fault::DamageCommitLog,
    Fault::DamageMetadata,
    Fault::Reassign,
    Fault::RollingRestart,
];
pub const SECOND_DISK_FAULTS: [Fault; 5] = [
    Fault::DiskErrors,
    Fault::DiskReplaced,
    Fault::DiskHangs,
    Fault::DiskFills,
    Fault::DiskUnmounted,
];
pub const NETWORK_FAULTS: [Fault; 4] = [
    Fault::Split,
    Fault::DropOneWay,
    Fault::ConnectOneWay,
    Fault::Refuse,
];

impl Fault {
    /// Starts the fault at the first of `nodes`, which lists all nodes.
    pub fn inject(
        self,
        cluster: &mut Cluster,
        network: Option<&Network>,
        nodes: &[i32],
        random: &mut StdRng,
    ) {
        let filter = |sources: &[i32], targets: &[i32], rule: &str| {
            for from in sources {
                for to in targets {
                    network.expect("a network").filter(*from, *to, rule);
                }
            }
        };
        let (victim, others) = nodes.split_at(1);
        let (from, to) = if random.random() {
            (victim, others)
        } else {
            (others, victim)
        };
        match self {
            Self::Kill | Self::KillController => cluster[nodes[0]].kill(),
            Self::ChangeVoters => change_voters(cluster, random),
            Self::KillMajority => {
                for id in &nodes[..=nodes.len() / 2] {
                    cluster[*id].kill();
                    sleep(Duration::from_millis(random.random_range(0..600)));
                }
            }
            Self::KillAll => drop(cluster.end_all(libc::SIGKILL)),
            Self::Stop => cluster[nodes[0]].stop(),
            Self::Pause => cluster[nodes[0]].pause(),
            Self::Wipe => {
                cluster[nodes[0]].kill();
                cluster[nodes[0]].wipe();
                if let Some(disk) = &mut cluster[nodes[0]].second_disk {
                    disk.replace();
                }
            }
            Self::Reassign => {
                reassign_all(cluster, nodes, 2, random);
                cluster.wait_reassigned();
                reassign_all(cluster, nodes, 3, random);
                cluster[nodes[0]].kill();
            }
            Self::RollingRestart => {
                for id in nodes {
                    wait_for("a safe stop", || can_stop(cluster, *id, *id));
                    cluster[*id].stop();
                    cluster[*id].start();
                }
            }
            Self::DamageSegment => damage_segment(cluster, nodes),
            Self::DamageCommitLog => {
                cluster[nodes[0]].kill();
                cluster[nodes[0]].damage_commit_log(0);
            }
            Self::DamageMetadata => {
                cluster[nodes[0]].kill();
                cluster[nodes[0]].damage_metadata();
            }
            Self::FullDisk => {
                let node = &cluster[nodes[0]];
                node.fill_disk();
                wait_until("a full disk", || node.metric("disk_full") > 0.0);
            }
            Self::DiskErrors | Self::DiskReplaced => {
                cluster[nodes[0]].second_disk().fail();
                cluster[nodes[0]].wait_for_disk("failed", true);
            }
            Self::DiskHangs => {
                cluster[nodes[0]].second_disk().hang();
                cluster[nodes[0]].wait_for_disk("stalled", true);
            }
            Self::DiskFills => {
                cluster[nodes[0]].second_disk().fill();
                cluster[nodes[0]].wait_for_disk("full", true);
            }
            Self::DiskUnmounted => {
                let node = &mut cluster[nodes[0]];
                node.kill();
                node.second_disk_mut().unmount();
                node.start();
            }
            Self::Split => {
                let (minority, majority) = nodes.split_at(nodes.len() / 2);
                filter(minority, majority, "drop");
                filter(majority, minority, "drop");
            }
            Self::DropOneWay => filter(from, to, "drop"),
            Self::ConnectOneWay => filter(
                from,
                to,
                &format!("tcp dport {CONTROLLER_PORT}-{INTERNAL_PORT} drop"),
            ),
            Self::Refuse => filter(
                others,
                victim,
                &format!("tcp dport {CONTROLLER_PORT} reject with tcp reset"),
            ),
        }
    }

    /// Ends one of the [`SECOND_DISK_FAULTS`], and leaves the node to be revived.
    pub fn repair_disk(self, cluster: &mut Cluster, id: i32) {
        let node = &mut cluster[id];
        match self {
            Self::DiskFills => node.second_disk().free(),
            Self::DiskReplaced => {
                node.second_disk_mut().replace();
                wait_for("the disk to be forgotten", || cluster.forget_disk(id, ""));
            }
            _ => {
                node.second_disk().heal();
                // A hang ends in a failure if a change of the metadata has waited for it.
                if !node.wait_for_working_disk() {
                    node.stop();
                    node.second_disk_mut().remount();
                }
            }
        }
    }

    /// Whether clients see closed connections and a majority remains, so they must carry on.
    pub fn ends_one_process(self) -> bool {
        matches!(
            self,
            Self::Kill | Self::KillController | Self::Stop | Self::Wipe
        )
    }

    /// Whether the fault destroys a replica, so that the other replicas must be complete.
    pub fn needs_healthy_cluster(self) -> bool {
        matches!(
            self,
            Self::Wipe
                | Self::DamageSegment
                | Self::DamageCommitLog
                | Self::DamageMetadata
                | Self::FullDisk
        ) || SECOND_DISK_FAULTS.contains(&self)
    }

    /// Silent faults mostly outlast the session timeout.
    pub fn duration(self, random: &mut StdRng) -> Duration {
        let is_silent = self == Self::Pause || NETWORK_FAULTS.contains(&self);
        Duration::from_millis(random.random_range(if is_silent { 1000..3000 } else { 0..800 }))
    }
}

fn reassign_all(cluster: &Cluster, nodes: &[i32], replicas: usize, random: &mut StdRng) {
    let (asked, mut nodes) = (&cluster[nodes[0]], nodes.to_vec());
    asked.set_throttle(
        "ringmain.reassignment.throttled.rate",
        random.random_bool(0.5).then_some(20 << 20),
    );
    for topic in asked.metadata().topics {
        let name = topic.name.unwrap();
        for partition in topic.partitions {
            nodes.shuffle(random);
            assert_eq!(
                asked.reassign(&name, partition.partition_index, Some(&nodes[..replicas])),
                0
            );
        }
    }
}

fn change_voters(cluster: &mut Cluster, random: &mut StdRng) {
    cluster.wait_healthy();
    let node = cluster.controller();
    cluster.run(&format!("cluster remove-voter {node}"));
    let successor = cluster.controller();
    let mut add = cluster.command(&format!("cluster add-voter {node}"));
    std::thread::scope(|scope| {
        // It is refused while the node is fenced.
        scope.spawn(|| {
            wait_for("add-voter", || {
                let output = add.output().unwrap();
                output.status.success().then_some(()).ok_or(output)
            })
        });
        sleep(Duration::from_millis(random.random_range(0..200)));
        cluster[successor].kill();
        cluster.revive();
    });
}

/// Returns when the rebuild has begun.
fn damage_segment(cluster: &mut Cluster, nodes: &[i32]) {
    let folder = format!("{EVENTS}-0");
    let id = nodes
        .iter()
        .find(|id| cluster[**id].data_dir.join(&folder).exists());
    let id = *id.expect("a replica");
    let keep_locally = |cluster: &Cluster, bytes: i64| {
        cluster.run(&format!(
            "topic alter {EVENTS} -c local.retention.bytes={bytes}"
        ));
    };
    let mut damaged = None;
    if cluster.store.is_some() {
        // Local retention would delete the segment before anything reads it.
        keep_locally(cluster, -2);
        let older = cluster[id].segments(&folder).pop();
        damaged = Some(wait_for("a closed segment that stays", || {
            let mut newer = cluster[id].segments(&folder);
            newer.retain(|it| Some(it) > older.as_ref());
            newer.iter().rev().nth(1).cloned().ok_or(newer)
        }));
    }
    let mut write_back = cluster.command("log write-back");
    let node = &mut cluster[id];
    node.stop();
    // The stop puts all other records into the segments.
    if is_marked(&node.data_dir.join(&folder)) {
        let output = write_back.arg(&node.data_dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let rebuilds = |log: String| log.matches("rebuilding a damaged replica").count();
    let before = rebuilds(node.log());
    flip(
        &damaged.unwrap_or_else(|| node.segments(&folder).remove(0)),
        FIRST_RECORD,
    );
    node.start();
    wait_until("a rebuild", || rebuilds(node.log()) > before);
    if cluster.store.is_some() {
        keep_locally(cluster, 1);
    }
}
