use uuid::Uuid;

use super::reports::{CopyReport, ReplicaLoad, Reporter};
use super::*;
use crate::controller::draft::{Drafts, PartitionDraft};
use crate::controller::reassign::{self, Reassignments};
use crate::controller::stop_permit::{self, PermitRequest};
use crate::entries::{MetadataEntry, decode_entries, encode_entries};
use crate::image::{BrokerImage, Overrides, PartitionImage, Registration};
use crate::planner::{Dir, Obstacle};
use crate::records::MetadataRecord;
use crate::reports::{BrokerEpoch, Incarnation, SharedReports};
use ringmain_base::TopicId;
use ringmain_base::versions::{METADATA_LEVELS, VersionRange};
use ringmain_config::Endpoint;
use ringmain_config::rebalance::{DiskLimits, LEADER_RACKS, MODE};
use ringmain_protocol::dir_details::ReplicaActivity;

const GB: u64 = 1 << 30;
const MINUTE: Duration = Duration::from_secs(60);
const TOPIC: TopicId = TopicId(Uuid::from_u128(1));

/// Nodes with disks of 100 GB, and one topic whose partitions have 1 GB each. A copy takes one round.
struct Cluster {
    image: MetadataImage,
    balancer: Balancer,
    config: RebalanceConfig,
    term: u64,
    now: Duration,
    down_since: BTreeMap<NodeId, Duration>,
    foreign_gb: BTreeMap<i32, u64>,
    /// The size of a replica that each node reports, and whose topic the image no longer has.
    deleted_gb: u64,
    finishes_copies: bool,
    /// What replicas append in and outside the ISR. The latter are reported only if they append.
    produce_rate: u64,
    copy_rate: u64,
    copies: usize,
    /// What all nodes report of the copies.
    measured: CopyReport,
}

fn key(partition: i32) -> PartitionKey {
    PartitionKey {
        topic_id: TOPIC,
        partition,
    }
}

fn ids(nodes: &[i32]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

fn registered(node: i32, metadata_levels: VersionRange) -> MetadataEntry {
    let registration = Registration {
        epoch: BrokerEpoch(0),
        incarnation: Incarnation(0),
        directory_id: String::new(),
        is_shutting_down: false,
        is_disk_full: false,
        listeners: BTreeMap::new(),
        inter_broker: Endpoint {
            host: "host".to_owned(),
            port: 1,
        },
        controller: None,
        metadata_levels,
    };
    MetadataEntry::RegistrationReplaced {
        node: NodeId(node),
        registration: Box::new(registration),
    }
}

impl Cluster {
    /// Each character of `racks` is a node's rack. The partitions have three replicas, on the first `used` nodes.
    fn new(racks: &str, used: i32, partitions: i32) -> Self {
        let mut entries = vec![MetadataEntry::ElectionDefaultsSet(
            [(MODE.to_owned(), "repair".to_owned())].into(),
        )];
        for (id, rack) in (1..).zip(racks.chars()) {
            entries.push(registered(id, METADATA_LEVELS));
            entries.push(MetadataEntry::Record(MetadataRecord::BrokerRegistered(
                BrokerImage {
                    id: NodeId(id),
                    host: "host".to_owned(),
                    port: 1,
                    rack: Some(rack.to_string()),
                    fenced: false,
                },
            )));
        }
        let replicas = |first: i32| (first..first + 3).map(|it| NodeId(1 + it % used)).collect();
        entries.push(MetadataEntry::Record(MetadataRecord::TopicCreated {
            id: TOPIC,
            name: "t".into(),
            partitions: (0..partitions)
                .map(replicas)
                .map(PartitionImage::new)
                .collect(),
            overrides: Overrides::new(),
        }));
        Self {
            image: MetadataImage::empty("c").with_entries(&entries).unwrap(),
            balancer: Balancer::default(),
            config: RebalanceConfig {
                is_paused: false,
                node_timeout: 30 * MINUTE,
                disk: DiskLimits::default(),
                node_moves_max: 2,
                rate: 10 << 20,
            },
            term: 1,
            now: Duration::ZERO,
            down_since: BTreeMap::new(),
            foreign_gb: BTreeMap::new(),
            deleted_gb: 0,
            finishes_copies: true,
            produce_rate: 0,
            copy_rate: 0,
            copies: 0,
            measured: CopyReport::default(),
        }
    }

    fn apply(&mut self, entries: &[MetadataEntry]) {
        self.image = self.image.with_entries(entries).unwrap();
    }

    fn edit_all(&mut self, edit: impl Fn(&mut PartitionDraft)) {
        let (mut drafts, topic) = (Drafts::default(), self.image.topic("t").unwrap());
        for (key, partition) in topic.keys().zip(&topic.partitions) {
            let mut draft = PartitionDraft::new(&self.image, key, topic, partition);
            edit(&mut draft);
            if draft.partition != *partition {
                drafts.insert(key, draft);
            }
        }
        self.apply(&drafts.entries());
    }

    fn set_down(&mut self, id: i32, fenced: bool) {
        let node = NodeId(id);
        let broker = self.image.broker(node).unwrap().clone();
        let record = MetadataRecord::BrokerRegistered(BrokerImage { fenced, ..broker });
        self.apply(&[MetadataEntry::Record(record)]);
        self.down_since.remove(&node);
        self.down_since.extend(fenced.then_some((node, self.now)));
        self.edit_all(|draft| {
            let isr = draft.partition.isr.clone();
            draft.set_isr(|it| {
                if it == node {
                    !fenced
                } else {
                    isr.contains(&it)
                }
            });
            if let Some(&leader) = draft
                .partition
                .isr
                .first()
                .filter(|_| draft.partition.leader.0 < 0)
            {
                draft.elect(leader);
            }
        });
    }

    /// All present replicas of the node are on that disk.
    fn fail_disk(&mut self, id: i32) {
        self.edit_all(|draft| {
            let (node, isr) = (NodeId(id), draft.partition.isr.clone());
            if draft.partition.replicas.contains(&node) {
                draft.set_isr(|it| it != node && isr.contains(&it));
                draft.replica_states.offline.push(node);
                draft.elect(draft.partition.isr[0]);
            }
        });
    }

    fn configure(&mut self, name: &str, value: &str) {
        let overrides = [(name.to_owned(), value.to_owned())].into();
        let record = MetadataRecord::TopicConfigsReplaced {
            id: TOPIC,
            overrides,
        };
        self.apply(&[MetadataEntry::Record(record)]);
    }

    fn set_mode(&mut self, mode: Mode) {
        let record = MetadataRecord::BrokerConfigsReplaced {
            broker: None,
            overrides: [(MODE.to_owned(), mode.name().to_owned())].into(),
        };
        self.apply(&[MetadataEntry::Record(record)]);
    }

    fn reassign(&mut self, key: PartitionKey, target: Vec<NodeId>) {
        let request = Reassignments {
            targets: [(key, Some(target))].into(),
            ..Reassignments::default()
        };
        self.apply(&reassign::decide(&self.image, &request).0.entries());
    }

    fn count(&self, id: i32) -> usize {
        self.image.replica_count(NodeId(id))
    }

    fn report(&self, node: NodeId) -> LoadReport {
        let topic = self.image.topic("t").unwrap();
        let own = (topic.keys().zip(&topic.partitions)).filter(|(_, it)| {
            it.isr.contains(&node) || (self.copy_rate > 0 && it.replicas.contains(&node))
        });
        let mut replicas = Vec::from_iter(own.map(|(key, partition)| ReplicaLoad {
            key,
            dir: 0,
            size_bytes: GB,
            written: match partition.isr.contains(&node) {
                true => self.produce_rate,
                false => self.copy_rate,
            },
            read: 0,
        }));
        let used_gb = replicas.len() as u64 + self.foreign_gb.get(&node.0).unwrap_or(&0);
        replicas.extend((self.deleted_gb > 0).then_some(ReplicaLoad {
            key: PartitionKey {
                topic_id: TopicId(Uuid::from_u128(2)),
                partition: 0,
            },
            dir: 0,
            size_bytes: self.deleted_gb * GB,
            written: 0,
            read: 0,
        }));
        LoadReport {
            dirs: vec![Dir::new(
                100 * GB,
                0,
                (100 - used_gb - self.deleted_gb) * GB,
                true,
            )],
            replicas,
            has_disk_moves: false,
            copies: CopyReport {
                replicas: (self.measured.replicas.clone().into_iter())
                    .filter(|it| self.image.partition(it.0).unwrap().1.leader != node)
                    .collect(),
                ..self.measured
            },
        }
    }

    fn decide(&mut self) -> Option<Round> {
        self.now += self.config.interval();
        let nodes = || self.image.brokers().map(|it| it.id);
        let up = || nodes().filter(|it| !self.down_since.contains_key(it));
        let seen = Observation {
            term: self.term,
            now: self.now,
            image: Arc::new(self.image.clone()),
            heard_at: (nodes().map(|it| (it, *self.down_since.get(&it).unwrap_or(&self.now))))
                .collect(),
            loads: up().map(|it| (it, Arc::new(self.report(it)))).collect(),
            reported_at: up().map(|it| (it, self.now)).collect(),
        };
        self.balancer.decide(&seen, &self.config)
    }

    fn commit(&mut self, round: &Round) {
        let (drafts, entries) = round.decide(&self.image, &SharedReports::default());
        self.apply(&[drafts.entries(), entries].concat());
    }

    fn run(&mut self, minutes: u32) {
        for _ in 0..6 * minutes {
            if self.finishes_copies {
                self.copies += self.moving();
                let down = self.down_since.clone();
                self.edit_all(|draft| {
                    let offline = draft.replica_states.offline.clone();
                    draft.set_isr(|it| !down.contains_key(&it) && !offline.contains(&it));
                    draft.finish_reassignment(|_| true);
                });
            }
            self.decide().iter().for_each(|it| self.commit(it));
        }
    }

    fn moving(&self) -> usize {
        self.image.automatic_moves().count()
    }

    /// Makes the new replicas of the running moves report this from now on.
    fn measure(&mut self, bytes_per_second: u64, idle_seconds: u64) {
        let activity = ReplicaActivity {
            bytes_per_second: Some(bytes_per_second),
            idle_seconds,
            ..ReplicaActivity::default()
        };
        let running = self.image.automatic_moves();
        self.measured.replicas = running.map(|it| (it.0, activity)).collect();
    }

    /// The number of replicas of each partition that are in sync.
    fn in_sync(&self) -> Vec<usize> {
        let partitions = &self.image.topic("t").unwrap().partitions;
        partitions.iter().map(|it| it.isr.len()).collect()
    }

    fn obstacles(&self) -> Vec<(Goal, Obstacle)> {
        let blocked = self.image.balancing().blocked.iter();
        blocked.map(|it| (it.goal, it.obstacle)).collect()
    }

    /// Node 1 is dead, and the first copies have started.
    fn repairing(racks: &str) -> Self {
        let mut cluster = Self::new(racks, 4, 12);
        cluster.finishes_copies = false;
        cluster.set_down(1, true);
        cluster.run(31);
        assert!(cluster.moving() > 0);
        cluster
    }
}

#[test]
fn a_dead_nodes_replicas_are_rebuilt_after_the_timeout_and_each_once() {
    let mut cluster = Cluster::new("aaaaa", 4, 12);
    cluster.set_down(1, true);
    cluster.run(29);
    assert_eq!((cluster.copies, cluster.moving()), (0, 0));
    cluster.run(5);
    assert_eq!((cluster.count(1), cluster.copies), (0, 9));
    assert_eq!(*cluster.image.balancing(), BalancingState::default());
    assert!(cluster.decide().is_none());
}

#[test]
fn a_new_controller_waits_the_whole_timeout_again() {
    let mut cluster = Cluster::new("aaaa", 4, 4);
    cluster.set_down(1, true);
    cluster.run(29);
    (cluster.term, cluster.now) = (2, Duration::ZERO);
    cluster.run(29);
    assert_eq!(cluster.copies, 0);
    cluster.run(3);
    assert_eq!(cluster.count(1), 0);
}

#[test]
fn an_outage_or_a_lost_rack_starts_no_copy_and_restarts_the_timers() {
    for racks in ["aaaaaa", "aabbccddee"] {
        let mut cluster = Cluster::new(racks, racks.len() as i32, 1);
        // The partition keeps two copies.
        cluster.reassign(key(0), ids(&[1, 2, 3, 5]));
        cluster.run(1);
        [1, 2].into_iter().for_each(|it| cluster.set_down(it, true));
        cluster.run(90);
        assert_eq!(cluster.image.balancing().hold, Some(Hold::Outage));
        cluster.set_down(2, false);
        cluster.run(29);
        assert_eq!(cluster.copies, 0, "{racks}");
        cluster.run(5);
        assert_eq!(cluster.count(1), 0, "{racks}");
    }
}

#[test]
fn an_outage_does_not_last_for_ever_and_leaves_no_partition_with_one_copy() {
    let mut cluster = Cluster::new("aaaaaa", 6, 6);
    [1, 2].into_iter().for_each(|it| cluster.set_down(it, true));
    cluster.run(29);
    assert_eq!(cluster.in_sync(), [1, 2, 3, 3, 2, 1]);
    cluster.run(60);
    assert_eq!(cluster.image.balancing().hold, Some(Hold::Outage));
    assert_eq!(cluster.in_sync(), [2, 2, 3, 3, 2, 2]);
    cluster.run(65);
    assert_eq!(cluster.in_sync(), [3; 6]);
}

#[test]
fn a_node_that_cannot_be_repaired_makes_no_outage_of_a_later_death() {
    for has_failover in [false, true] {
        let mut cluster = Cluster::new("abcbc", 3, 1);
        cluster.reassign(key(0), ids(&[1, 2, 3, 4]));
        cluster.run(1);
        cluster.set_down(1, true);
        cluster.run(35);
        assert_eq!(cluster.obstacles(), [(Goal::Repair, Obstacle::RackSpread)]);
        if has_failover {
            (cluster.term, cluster.now) = (2, Duration::ZERO);
            cluster.down_since.insert(NodeId(1), Duration::ZERO);
        }
        cluster.set_down(3, true);
        cluster.run(32);
        let counts = [3, 5].map(|it| cluster.count(it));
        assert_eq!((cluster.image.balancing().hold, counts), (None, [0, 1]));
    }
}

#[test]
fn a_last_copy_gets_a_second_in_its_own_rack_and_the_spread_returns_with_the_racks() {
    let mut cluster = Cluster::new("abcaaaaa", 3, 1);
    cluster.set_down(2, true);
    cluster.run(40);
    cluster.set_down(3, true);
    cluster.run(29);
    assert_eq!(cluster.copies, 0);
    cluster.run(60);
    assert_eq!((cluster.copies, cluster.in_sync()), (1, vec![2]));
    assert_eq!(cluster.image.partitions_in_too_few_racks(), 0);
    [2, 3]
        .into_iter()
        .for_each(|it| cluster.set_down(it, false));
    cluster.run(9);
    assert_eq!(cluster.image.partitions_in_too_few_racks(), 1);
    cluster.run(12);
    assert_eq!([2, 3].map(|it| cluster.count(it)), [1, 1]);
    assert_eq!(cluster.image.partitions_in_too_few_racks(), 0);
}

#[test]
fn a_last_copy_beside_failed_disks_gets_a_second_after_the_timeout() {
    // The second cluster has no spare node in the racks of the failed disks.
    for racks in ["aaaaa", "abcaa"] {
        let mut cluster = Cluster::new(racks, 3, 1);
        cluster.fail_disk(2);
        cluster.run(60);
        cluster.fail_disk(3);
        cluster.run(29);
        assert_eq!((cluster.copies, cluster.moving()), (0, 0), "{racks}");
        cluster.config.is_paused = true;
        cluster.run(5);
        assert_eq!(cluster.image.balancing().hold, Some(Hold::Paused));
        cluster.config.is_paused = false;
        cluster.run(2);
        assert_eq!((cluster.copies, cluster.in_sync()), (1, vec![2]), "{racks}");
    }
}

#[test]
fn a_last_copy_beside_failed_disks_reports_that_no_node_is_left() {
    let mut cluster = Cluster::new("aaa", 3, 1);
    [2, 3].into_iter().for_each(|it| cluster.fail_disk(it));
    cluster.run(31);
    assert_eq!(cluster.obstacles(), [(Goal::Repair, Obstacle::NoNode); 2]);
}

#[test]
fn a_copy_to_a_disk_that_fails_starts_again() {
    let mut cluster = Cluster::new("aaaa", 3, 1);
    cluster.finishes_copies = false;
    cluster.set_down(1, true);
    cluster.run(31);
    cluster.fail_disk(4);
    cluster.finishes_copies = true;
    cluster.run(7);
    assert_eq!((cluster.count(1), cluster.in_sync()), (0, vec![3]));
}

#[test]
fn copies_that_make_no_progress_give_up_their_slots_and_the_estimate() {
    let mut cluster = Cluster::new("aaaa", 3, 12);
    cluster.finishes_copies = false;
    cluster.set_down(1, true);
    cluster.run(31);
    let after_a_minute = |cluster: &mut Cluster| {
        cluster.run(1);
        (cluster.moving(), cluster.image.balancing().seconds_left)
    };
    cluster.measured.throttle = Some(4 << 20);
    assert_eq!(after_a_minute(&mut cluster), (2, 3_072));
    cluster.measure(1 << 20, 0);
    // The leader of eight partitions sends one of the two copies.
    assert_eq!(after_a_minute(&mut cluster), (2, 8_192));
    cluster.measure(0, 60);
    assert_eq!(after_a_minute(&mut cluster), (4, 0));
}

#[test]
fn a_complete_copy_whose_move_cannot_end_has_no_estimate() {
    let mut cluster = Cluster::new("aaaa", 3, 1);
    cluster.finishes_copies = false;
    cluster.set_down(1, true);
    cluster.run(31);
    assert_eq!(cluster.image.balancing().seconds_left, 103);
    cluster.edit_all(|draft| draft.set_isr(|it| it != NodeId(1)));
    cluster.run(1);
    let state = cluster.image.balancing();
    assert_eq!((state.pending_partitions, state.seconds_left), (1, 0));
}

/// Release 0.5.0 ignores the bytes after a message.
#[test]
fn a_report_is_that_of_release_0_5_0_and_then_the_copies() {
    let released = [0, 0, 1];
    let mut report: LoadReport = postcard::from_bytes(&released).unwrap();
    assert_eq!(report.copies, CopyReport::default());
    report.copies.throttle = Some(9);
    report
        .copies
        .replicas
        .insert(key(0), ReplicaActivity::default());
    let bytes = postcard::to_stdvec(&report).unwrap();
    assert!(bytes.starts_with(&released));
    assert_eq!(postcard::from_bytes(&bytes), Ok(report));
}

#[test]
fn a_repair_that_would_do_harm_is_blocked_with_its_reason() {
    type Prepare = fn(&mut Cluster);
    let rows: [(&str, Prepare, _); 4] = [
        ("aaa", |_| {}, Obstacle::NoNode),
        ("abcb", |_| {}, Obstacle::RackSpread),
        (
            "aaaa",
            |it| it.foreign_gb = [(4, 90)].into(),
            Obstacle::NoSpace,
        ),
        (
            "aaaa",
            |it| it.configure("ringmain.rebalance.enable", "false"),
            Obstacle::Excluded,
        ),
    ];
    for (racks, prepare, obstacle) in rows {
        let mut cluster = Cluster::new(racks, 3, 3);
        prepare(&mut cluster);
        cluster.set_down(1, true);
        cluster.run(35);
        assert_eq!(cluster.obstacles()[0], (Goal::Repair, obstacle));
        assert_eq!((cluster.copies, cluster.moving()), (0, 0), "{obstacle:?}");
        assert!(cluster.decide().is_none(), "{obstacle:?} is stored again");
    }
}

#[test]
fn copies_are_limited_for_each_node_also_after_a_late_round() {
    let mut cluster = Cluster::new("aaaa", 3, 12);
    cluster.finishes_copies = false;
    cluster.set_down(1, true);
    cluster.now = 40 * MINUTE;
    let late = cluster.decide().unwrap();
    cluster.set_down(1, true);
    cluster.down_since.insert(NodeId(1), Duration::ZERO);
    let started = Step::new(
        &cluster.image,
        key(11),
        ids(&[4, 3, 2]),
        Automatic {
            goal: Goal::Repair,
            extra_rate: 0,
        },
    );
    assert!(late.steps.iter().all(|it| it.key != started.key));
    cluster.commit(&Round {
        steps: vec![started],
        ..late.clone()
    });
    cluster.commit(&late);
    assert_eq!(cluster.moving(), 1);
    cluster.run(1);
    let state = cluster.image.balancing();
    assert_eq!((cluster.moving(), state.pending_partitions), (2, 12));
    assert_eq!((state.pending_bytes, state.seconds_left), (12 * GB, 1229));
}

#[test]
fn a_returning_node_or_the_mode_off_cancels_running_repairs() {
    let ends: [fn(&mut Cluster); 2] = [|it| it.set_down(1, false), |it| it.set_mode(Mode::Off)];
    for end in ends {
        let mut cluster = Cluster::repairing("aaaaa");
        end(&mut cluster);
        cluster.run(1);
        assert_eq!(
            (cluster.moving(), cluster.count(1), cluster.count(5)),
            (0, 9, 0)
        );
        assert_eq!(*cluster.image.balancing(), BalancingState::default());
    }
}

#[test]
fn a_copy_gets_the_rate_of_its_producers_on_top_and_not_its_own() {
    let mut cluster = Cluster::repairing("aaaa");
    (cluster.produce_rate, cluster.copy_rate) = (1 << 20, 11 << 20);
    cluster.run(1);
    let rates = BTreeSet::from_iter(cluster.image.automatic_moves().map(|it| it.2.extra_rate));
    assert_eq!(rates, [1 << 20].into());
}

#[test]
fn a_failed_destination_is_replaced() {
    let mut cluster = Cluster::repairing("aaaaaaaaa");
    let (_, running, _) = cluster.image.automatic_moves().next().unwrap();
    let failed = running
        .target
        .iter()
        .find(|it| running.adds(**it))
        .unwrap()
        .0;
    cluster.set_down(failed, true);
    cluster.run(4);
    assert!(cluster.count(failed) > 0);
    cluster.run(2);
    assert_eq!(cluster.count(failed), 0);
    assert!(cluster.moving() > 0);
}

#[test]
fn a_failed_destination_does_not_cost_a_repair_its_other_copy() {
    let mut cluster = Cluster::new("aaaaaaaaaaaaa", 3, 1);
    cluster.finishes_copies = false;
    [2, 3].into_iter().for_each(|it| cluster.set_down(it, true));
    cluster.run(31);
    assert_eq!(
        cluster.image.reassignment(key(0)).unwrap().target,
        ids(&[1, 4, 5])
    );
    cluster.set_down(4, false);
    cluster.set_down(5, true);
    cluster.run(6);
    let running = cluster.image.reassignment(key(0)).unwrap();
    assert!(
        running.target.contains(&NodeId(4)) && !running.target.contains(&NodeId(5)),
        "{running:?}"
    );
    cluster.finishes_copies = true;
    cluster.run(2);
    assert_eq!([2, 3, 4, 5].map(|it| cluster.count(it)), [0, 0, 1, 0]);
}

#[test]
fn a_disk_is_relieved_beside_a_repair_that_is_blocked() {
    let mut cluster = Cluster::new("abcb", 3, 12);
    cluster.set_down(1, true);
    cluster.run(35);
    cluster.foreign_gb.insert(2, 69);
    cluster.run(5);
    assert_eq!((cluster.count(2), cluster.copies), (1, 11));
    assert_eq!(cluster.obstacles(), [(Goal::Repair, Obstacle::RackSpread)]);
}

#[test]
fn a_move_that_a_user_cancels_does_not_start_again_at_once() {
    let mut cluster = Cluster::repairing("aaaaa");
    let (key, running, _) = cluster.image.automatic_moves().next().unwrap();
    cluster.reassign(key, running.original.clone());
    cluster.finishes_copies = true;
    cluster.run(4);
    assert_eq!(
        cluster.obstacles(),
        [(Goal::Repair, Obstacle::RecentlyCancelled)]
    );
    cluster.run(2);
    assert_eq!(cluster.count(1), 0);
}

#[test]
fn nearly_full_brokers_are_stored_in_any_mode_at_the_first_metadata_level() {
    let mut cluster = Cluster::new("aaa", 3, 1);
    cluster.set_mode(Mode::Off);
    for (foreign_gb, is_listed) in [(79, false), (80, true), (75, true), (74, false)] {
        cluster.foreign_gb.insert(2, foreign_gb);
        cluster.run(1);
        assert_eq!(
            cluster.image.nearly_full_brokers().contains(&NodeId(2)),
            is_listed,
            "{foreign_gb}"
        );
        assert!(cluster.image.to_entries().iter().all(|it| it.level() == 1));
    }
}

#[test]
fn a_user_takes_a_move_over_and_it_is_then_left_alone() {
    let mut cluster = Cluster::repairing("aaaaa");
    let (key, running, _) = cluster.image.automatic_moves().next().unwrap();
    let target = running.target.clone();
    cluster.reassign(key, target.clone());
    cluster.set_mode(Mode::Off);
    cluster.run(1);
    let running = Vec::from_iter(
        cluster
            .image
            .reassignments()
            .map(|(key, it)| (key, &it.target)),
    );
    assert_eq!((running, cluster.moving()), (vec![(key, &target)], 0));
}

#[test]
fn nothing_starts_while_paused_or_while_a_node_may_stop() {
    let holds: [(fn(&mut Cluster), _); 2] = [
        (|it| it.config.is_paused = true, Hold::Paused),
        (
            |it| {
                let request = PermitRequest::new(&it.image, NodeId(2), 3600).unwrap();
                it.apply(&stop_permit::decide(&it.image, &request).unwrap());
            },
            Hold::StopPermit,
        ),
    ];
    for (hold, expected) in holds {
        let mut cluster = Cluster::new("aaaa", 4, 4);
        hold(&mut cluster);
        cluster.set_down(1, true);
        cluster.run(59);
        assert_eq!(
            (cluster.copies, cluster.image.balancing().hold),
            (0, Some(expected))
        );
        cluster.config.is_paused = false;
        cluster.run(4);
        assert_eq!(cluster.count(1), 0);
    }
}

#[test]
fn a_disk_is_relieved_from_80_to_70_percent() {
    let mut cluster = Cluster::new("aaaaa", 3, 30);
    cluster.foreign_gb.insert(1, 50);
    cluster.run(5);
    assert_eq!(cluster.copies, 0);
    cluster.foreign_gb = [(1, 51), (4, 72)].into();
    cluster.run(10);
    assert_eq!((cluster.count(1), cluster.copies), (19, 11));
    assert!(cluster.count(4) <= 3);
    cluster.foreign_gb.insert(4, 95);
    cluster.run(5);
    assert_eq!(
        cluster.obstacles(),
        [(Goal::DiskSpace, Obstacle::RecentlyMoved)]
    );
}

#[test]
fn a_topic_that_was_deleted_after_the_report_counts_towards_the_relief() {
    let mut cluster = Cluster::new("aaaaa", 3, 30);
    (cluster.foreign_gb, cluster.deleted_gb) = ([(1, 43)].into(), 8);
    cluster.run(10);
    assert_eq!((cluster.count(1), cluster.copies), (27, 3));
}

#[test]
fn balancing_waits_for_nodes_and_users_and_then_stops() {
    let mut cluster = Cluster::new("aaaa", 3, 20);
    cluster.set_mode(Mode::Continuous);
    cluster.run(9);
    cluster.reassign(key(0), ids(&[3, 2, 1]));
    cluster.run(59);
    assert_eq!(cluster.copies, 0);
    cluster.run(200);
    assert!(
        (14..=15).contains(&cluster.count(4)),
        "{}",
        cluster.count(4)
    );
    assert_eq!(cluster.copies, cluster.count(4));
    let version = cluster.image.version();
    cluster.run(200);
    assert_eq!(cluster.image.version(), version);
}

#[test]
fn leaders_go_to_their_racks_in_any_mode_and_release() {
    let mut cluster = Cluster::new("abc", 3, 6);
    cluster.apply(&[registered(3, VersionRange { min: 1, max: 3 })]);
    assert_eq!(cluster.image.balancing_mode(), Mode::Off);
    cluster.configure(LEADER_RACKS, "x, b,c");
    let (drafts, entries) = cluster
        .decide()
        .unwrap()
        .decide(&cluster.image, &SharedReports::default());
    assert!(entries.is_empty() && drafts.entries().iter().all(|it| it.level() == 1));
    cluster.apply(&drafts.entries());
    let partitions = &cluster.image.topic("t").unwrap().partitions;
    assert!(
        partitions
            .iter()
            .all(|it| [it.leader, it.replicas[0]] == [NodeId(2); 2])
    );
    assert!(cluster.decide().is_none());
}

#[test]
fn a_blocked_leader_rack_keeps_the_metadata_level_while_the_mode_is_off() {
    let mut cluster = Cluster::new("abc", 3, 2);
    cluster.set_mode(Mode::Off);
    cluster.configure(LEADER_RACKS, "x");
    cluster.run(20);
    assert!(cluster.image.to_entries().iter().all(|it| it.level() == 1));
}

#[test]
fn a_partition_without_a_replica_in_its_leader_racks_is_copied_only_in_continuous_mode() {
    let mut cluster = Cluster::new("abcd", 3, 2);
    cluster.configure(LEADER_RACKS, "d");
    cluster.run(20);
    assert_eq!(
        cluster.obstacles(),
        [(Goal::LeaderRack, Obstacle::NoReplicaInRack)]
    );
    cluster.set_mode(Mode::Continuous);
    cluster.run(5);
    assert_eq!((cluster.count(4), cluster.obstacles()), (2, Vec::new()));
}

#[test]
fn a_report_has_rates() {
    let replica = |partition, written| ReplicaLoad {
        key: key(partition),
        dir: 0,
        size_bytes: GB,
        written,
        read: 2 * written,
    };
    let mut reporter = Reporter::default();
    let mut report = |seconds, replicas: &[ReplicaLoad]| {
        let measured = LoadReport {
            dirs: vec![Dir::default()],
            replicas: replicas.to_vec(),
            ..LoadReport::default()
        };
        let report = reporter.report(Duration::from_secs(seconds), measured);
        report.replicas[0]
    };
    assert_eq!(report(0, &[replica(0, 500), replica(1, 0)]), replica(0, 0));
    assert_eq!(report(10, &[replica(0, 1_500)]), replica(0, 100));
    assert_eq!(report(71, &[replica(0, 1_500)]), replica(0, 0));
}

#[test]
fn a_node_with_many_replicas_reports_early_when_it_has_released_much() {
    let replica = |partition| ReplicaLoad {
        key: key(partition),
        dir: 0,
        size_bytes: 0,
        written: 0,
        read: 0,
    };
    let dirs = |released_bytes| {
        [Dir {
            released_bytes,
            ..Dir::new(100 * GB, 0, 10 * GB, true)
        }]
    };
    let (mut reporter, config) = (Reporter::default(), Cluster::new("abc", 3, 1).config);
    let report = LoadReport {
        dirs: dirs(0).into(),
        replicas: (0..3_000).map(replica).collect(),
        ..LoadReport::default()
    };
    reporter.report(Duration::ZERO, report);
    let is_due = |intervals: u32, released_bytes| {
        reporter.is_due(
            config.interval() * intervals,
            &dirs(released_bytes),
            &config,
        )
    };
    assert!(!is_due(1, GB));
    assert!(is_due(1, GB + 1));
    assert!(is_due(3, 0));
}

#[test]
fn the_fixture_is_read_written_alike_and_survives_a_snapshot() {
    let stored = include_str!("../../../tests/fixtures/balancing-entries.json").trim_end();
    let entries = decode_entries(stored).unwrap();
    assert_eq!(
        encode_entries(&entries),
        stored.replace('\n', "").as_bytes()
    );
    assert!(
        entries
            .iter()
            .skip(2)
            .all(|it| it.level() == BALANCING_LEVEL)
    );
    let image = MetadataImage::empty("c").with_entries(&entries).unwrap();
    let image = (MetadataImage::empty("c").with_entries(&image.to_entries())).unwrap();
    let moves = Vec::from_iter(
        image
            .automatic_moves()
            .map(|it| (it.2.goal, it.2.extra_rate)),
    );
    assert_eq!(moves, [(Goal::Repair, 1_000)]);
    assert_eq!(
        (image.balancing().hold, image.balancing().blocked.len()),
        (Some(Hold::Outage), 10)
    );
    assert_eq!(image.balancing_mode(), Mode::Repair);
    assert_eq!(image.nearly_full_brokers(), [NodeId(1), NodeId(3)].into());
    let upgraded = image.with_entries(&[MetadataEntry::ElectionDefaultsSet(Overrides::new())]);
    assert_eq!(upgraded.unwrap().balancing_mode(), Mode::Off);
}
