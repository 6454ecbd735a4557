//! A large cluster's control planes, without partition logs. `RINGMAIN_SCALE_NODES` and `RINGMAIN_SCALE_PARTITIONS` set
//! the size, and `--nocapture` shows what each step costs the controller.

use std::collections::BTreeMap;

use super::network::Work;
use super::*;
use crate::PartitionImage;
use crate::controller::PARTITIONS_PER_REQUEST_MAX;
use ringmain_storage::log_manager::PartitionKey;

const VOTERS: i32 = 5;
const PARTITIONS_PER_TOPIC: usize = 100;
const WAIT_MS_MAX: u64 = 60_000;
/// A learner that keeps running.
const OBSERVER: i32 = VOTERS + 1;

fn size(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |it| it.parse().expect(variable))
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = (PartitionKey, &PartitionImage)> {
    image
        .topics()
        .flat_map(|topic| topic.keys().zip(&topic.partitions))
}

impl Network {
    fn measure(&mut self, name: &str, step: impl FnOnce(&mut Self)) -> Work {
        self.nodes
            .values_mut()
            .for_each(|node| node.work = Work::default());
        let started = self.now;
        step(self);
        self.within_ms(WAIT_MS_MAX, |it| {
            it.nodes
                .keys()
                .all(|id| it.image(*id).version() == it.image(OBSERVER).version())
        });
        let work = self.nodes[&self.controller()].work;
        println!(
            "{name}: {:.2?} simulated; controller {work:.1?}; a learner {:.1?}",
            self.now - started,
            self.nodes[&OBSERVER].work.total
        );
        work
    }

    fn controller(&self) -> i32 {
        self.quorum(OBSERVER).leader.unwrap().0
    }

    fn scans(&self) -> usize {
        self.nodes[&self.controller()]
            .plane
            .controller
            .as_ref()
            .unwrap()
            .state
            .scans
    }

    fn start_all(&mut self, ids: impl IntoIterator<Item = i32>) {
        ids.into_iter().for_each(|id| self.start(id));
        self.within_ms(WAIT_MS_MAX, |it| {
            it.nodes.values().all(|node| node.is_ready)
        });
    }

    fn create_partitions(&mut self, count: usize) {
        let topic = |number| NewTopic {
            num_partitions: PARTITIONS_PER_TOPIC as i32,
            replication_factor: 3,
            ..NewTopic::with_defaults(format!("topic-{number}"))
        };
        let topics = Vec::from_iter((0..count / PARTITIONS_PER_TOPIC).map(topic));
        for topics in topics.chunks(PARTITIONS_PER_REQUEST_MAX / PARTITIONS_PER_TOPIC) {
            self.call(1, create_topics(topics.to_vec())).unwrap();
        }
        assert_eq!(self.image(1).partition_count(), count);
    }

    fn fail_over(&mut self, ids: &[i32]) {
        self.nodes.retain(|id, _| !ids.contains(id));
        let has_failed_over = |it: &PartitionImage| {
            let live = it.replicas.iter().filter(|node| !ids.contains(&node.0));
            live.eq(&it.isr) && (it.isr.is_empty() || it.isr.contains(&it.leader))
        };
        self.within_ms(2000, |it| {
            partitions(it.image(OBSERVER)).all(|(_, it)| has_failed_over(it))
        });
    }

    /// The leaders add the node to their ISRs one after the other, which is the worst case for batching.
    fn rejoin(&mut self, id: i32) {
        self.start_all([id]);
        let image = self.image(id).clone();
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for (key, it) in partitions(&image).filter(|(_, it)| it.isr != it.replicas) {
            by_leader.entry(it.leader).or_default().push(IsrChange {
                key,
                leader: it.leader,
                leader_epoch: it.leader_epoch,
                partition_epoch: it.partition_epoch,
                isr: it
                    .replicas
                    .iter()
                    .map(|node| (*node, image.registration(*node).unwrap().epoch))
                    .collect(),
            });
        }
        for (leader, changes) in by_leader {
            self.handle(leader.0, Event::IsrChanges(changes));
            self.pass_ms(10);
        }
        self.within_ms(1000, |it| {
            partitions(it.image(OBSERVER)).all(|(_, it)| it.isr == it.replicas)
        });
    }
}

#[test]
#[ignore = "gate"]
fn a_large_cluster_fails_over() {
    let (nodes, count) = (
        size("RINGMAIN_SCALE_NODES", 20) as i32,
        size(
            "RINGMAIN_SCALE_PARTITIONS",
            ringmain_base::testing::sized(1500, 4000),
        ),
    );
    assert!(nodes >= 10, "the steps need ten nodes");
    let mut network = Network::new(VOTERS);
    network.publishes_at_once = true;
    network.measure("all nodes start", |it| it.start_all(1..=nodes));
    network.measure("create the topics", |it| it.create_partitions(count));
    let idle = network.measure("an idle second", |it| it.pass_ms(1000));
    assert!(idle.sent_bytes < 2000 * nodes as usize);
    network.measure("create one more topic", |it| {
        assert!(is_created(it.call(1, create("small"))))
    });

    for (role, id) in [
        ("a broker", nodes),
        ("the controller", network.controller()),
    ] {
        let replicas = partitions(network.image(id))
            .filter(|(_, it)| it.replicas.contains(&NodeId(id)))
            .count();
        let work = network.measure(&format!("{role} with {replicas} replicas dies"), |it| {
            it.fail_over(&[id])
        });
        assert!(work.largest_message_bytes < 1000 + 120 * replicas);
        let scans = network.scans();
        network.measure("the next second", |it| it.pass_ms(1000));
        assert!(network.scans() - scans < 6, "heartbeats share their scans");
        network.measure("it rejoins its ISRs", |it| it.rejoin(id));
    }
    let snapshot = network.measure("an empty node joins", |it| it.start_all([nodes + 1]));
    assert!(snapshot.largest_message_bytes < 1000 * nodes as usize + 40 * count);
    let third = Vec::from_iter(nodes - nodes / 3 + 1..=nodes);
    network.measure("a third of the nodes die", |it| it.fail_over(&third));
    network.measure("all nodes crash and start", |it| {
        it.nodes.clear();
        it.start_all(1..=nodes + 1);
    });
    assert!(
        network
            .nodes
            .keys()
            .all(|id| network.image(*id) == network.image(OBSERVER))
    );
}

#[test]
#[ignore = "gate"]
fn a_large_failover_is_split_into_several_entries() {
    let mut network = Network::new(VOTERS);
    network.start_all(1..=OBSERVER);
    network.create_partitions(24_000);
    network.pass_ms(100);
    network.node(OBSERVER).published.clear();
    network.fail_over(&[2]);
    network.pass_ms(100);
    let changed = |image: &Arc<MetadataImage>| {
        partitions(image)
            .filter(|(_, it)| it.isr != it.replicas)
            .count()
    };
    assert_eq!(
        Vec::from_iter(network.node(OBSERVER).published.iter().map(changed)),
        [10_000, 12_000]
    );
}
