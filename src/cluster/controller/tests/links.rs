use super::*;
use crate::controller::links::following::{SourceTopic, SourceTopics};
use crate::controller::links::reversing::{Fencing, PartitionCut, TopicCut};
use crate::controller::links::{self, LinkCommand, LinkReply};
use crate::entries::{decode_entries, encode_entries};
use crate::links::{PROMOTED_EPOCH, Phase, Seal, Stop};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};

/// Link `l` has the mirror `m` of two partitions.
struct Linked(MetadataImage, ControllerContext);

impl Linked {
    fn new() -> Self {
        let mut this = Self(image(), context());
        this.run(LinkCommand::Create {
            spec: Box::default(),
            source_cluster_id: "source".to_owned(),
        });
        assert_eq!(this.follow("m", 2), []);
        this
    }

    /// Also asserts that the result survives a snapshot.
    fn run(&mut self, command: LinkCommand) -> LinkReply {
        let (entries, reply) = links::decide(&self.0, "l", &command, &mut self.1).unwrap();
        self.0 = self.0.with_entries(&entries).unwrap();
        let stored = String::from_utf8(encode_entries(&self.0.to_entries())).unwrap();
        let loaded =
            MetadataImage::empty("cluster").with_entries(&decode_entries(&stored).unwrap());
        assert_eq!(loaded.unwrap().links(), self.0.links());
        reply
    }

    fn follow(&mut self, name: &str, partitions: usize) -> LinkReply {
        self.run(LinkCommand::FollowTopics(SourceTopics {
            cluster_id: "source".to_owned(),
            topics: vec![SourceTopic {
                name: name.to_owned(),
                id: id(7),
                partitions,
                replicas: 3,
                settings: Overrides::new(),
            }],
            now: TimestampMs(0),
        }))
    }

    fn phase(&self, topic: &str) -> Phase {
        self.0
            .links()
            .mirror(self.0.topic(topic).unwrap().id)
            .unwrap()
            .phase
    }

    fn promote(&mut self, is_failover: bool) {
        let topics = Vec::new();
        self.run(LinkCommand::Promote {
            topics,
            is_failover,
            keeps_local_offsets: false,
        });
    }

    fn seal(&mut self, partition: i32, epoch: i32) {
        let seal = Seal {
            leader_epoch: LeaderEpoch(epoch),
            end: Offset(9),
            aborted_transactions: 0,
            source_end: None,
            last_crc: None,
            aborted_from: None,
        };
        self.run(LinkCommand::Sealed(vec![(
            self.0.topic("m").unwrap().key(partition),
            seal,
        )]));
    }
}

#[test]
fn a_topic_is_promoted_when_each_present_leader_has_sealed() {
    let mut linked = Linked::new();
    linked.promote(true);
    linked.seal(0, 0);
    linked.seal(1, 5);
    assert_eq!(linked.phase("m"), Phase::Sealed);
    linked.seal(1, 0);
    assert_eq!(linked.phase("m"), Phase::Promoted { partitions: 2 });
    let topic = linked.0.topic("m").unwrap().clone();
    assert!(
        topic
            .partitions
            .iter()
            .all(|it| it.leader_epoch == PROMOTED_EPOCH)
    );
    assert_eq!(linked.run(LinkCommand::Abort(Vec::new())), []);
    let was_mirror = [1, 2].map(|it| linked.0.links().was_mirror(topic.key(it)));
    assert_eq!(
        (was_mirror, linked.0.links().iter().len()),
        ([true, false], 0)
    );
}

#[test]
fn a_drain_takes_in_what_the_source_adds_meanwhile() {
    let mut linked = Linked::new();
    linked.promote(false);
    let Phase::Draining { request, .. } = linked.phase("m") else {
        panic!("not draining");
    };
    linked.follow("m", 3);
    linked.follow("new", 1);
    let [m, new] = ["m", "new"].map(|it| linked.0.topic(it).unwrap().id);
    for (topics, is_sealed) in [
        (vec![(m, 3)], false),
        (vec![(m, 2), (new, 1)], false),
        (vec![(m, 3), (new, 1)], true),
    ] {
        let topics = topics.into_iter().collect();
        linked.run(LinkCommand::Drained { request, topics });
        assert_eq!(linked.phase("m") == Phase::Sealed, is_sealed);
    }
    assert!(linked.follow("late", 1)[0].1.contains("was promoted"));
}

#[test]
fn a_link_leaves_local_and_aborted_topics_alone() {
    let mut linked = Linked::new();
    assert!(linked.follow("plain", 5)[0].1.contains("exists here"));
    assert_eq!(linked.0.topic("plain").unwrap().partitions.len(), 1);
    linked.run(LinkCommand::Abort(vec!["m".to_owned()]));
    linked.follow("m", 2);
    assert!(linked.0.topic("m").is_none());
}

#[test]
fn only_the_present_leader_stops_a_partition_and_that_prevents_a_promotion() {
    let mut linked = Linked::new();
    let key = linked.0.topic("m").unwrap().key(0);
    let promote = LinkCommand::Promote {
        topics: Vec::new(),
        is_failover: false,
        keeps_local_offsets: false,
    };
    for (epoch, is_stopped) in [(3, false), (0, true)] {
        let stop = Stop::Truncated { end: Offset(9) };
        linked.run(LinkCommand::Stopped(vec![(key, LeaderEpoch(epoch), stop)]));
        assert_eq!(
            links::decide(&linked.0, "l", &promote, &mut linked.1).is_err(),
            is_stopped
        );
    }
}

#[test]
fn entries_are_stored_as_level_2_first_wrote_them() {
    super::assert_rewritten_alike("link-entries.json");
}

#[test]
fn each_new_partition_is_stored_as_a_first_copy_until_it_catches_up() {
    let mut linked = Linked::new();
    let key = linked.0.topic("m").unwrap().key(1);
    linked.run(LinkCommand::EndFirstCopy(vec![key]));
    linked.follow("m", 3);
    let skipping = &linked.0.links().mirror(key.topic_id).unwrap().skipping;
    assert_eq!(skipping.first_copy, Some([0, 2].into()));
    assert_eq!(serde_json::to_string(skipping).unwrap(), "[-4,-2,-1]");
    super::assert_rewritten_alike("link-first-copy-entries.json");
}

#[test]
fn a_new_link_abandons_the_producer_ids_that_were_allocated_before_it() {
    for next in [0, 3_000, 1 << 50].map(ProducerId) {
        let allocated = MetadataRecord::ProducerIdsAllocated {
            next_producer_id: next,
        };
        let mut linked = Linked(image().with(&[allocated]).unwrap(), context());
        assert!(!producer_ids::is_abandoned(&linked.0, next));
        let create = LinkCommand::Create {
            spec: Box::default(),
            source_cluster_id: "source".to_owned(),
        };
        linked.run(create.clone());
        let first = linked.0.next_producer_id();
        assert!(producer_ids::is_unique(first), "{next}");
        assert!(producer_ids::is_abandoned(&linked.0, next), "{next}");
        linked.run(create);
        assert_eq!(linked.0.next_producer_id(), first);
    }
}

impl Linked {
    fn try_run(&mut self, command: &LinkCommand) -> Result<(), String> {
        let decided = links::decide(&self.0, "l", command, &mut self.1);
        decided.map(drop).map_err(|it| it.message)
    }

    /// `m` has been promoted, its link is deleted, and all nodes support reversals.
    fn promoted() -> Self {
        let mut this = Self::new();
        this.0 = this.0.clone().at_metadata_level(5);
        this.promote(true);
        (0..2).for_each(|partition| this.seal(partition, 0));
        this.run(LinkCommand::Delete);
        this
    }

    fn epochs(&self) -> Vec<LeaderEpoch> {
        let partitions = &self.0.topic("m").unwrap().partitions;
        partitions.iter().map(|it| it.leader_epoch).collect()
    }
}

fn fence(topics: &[&str]) -> LinkCommand {
    LinkCommand::Fence(Box::new(Fencing {
        spec: Default::default(),
        source_cluster_id: "source".to_owned(),
        topics: topics.iter().map(|it| (it.to_string(), id(7))).collect(),
        security: [1].into(),
        now: TimestampMs(5),
    }))
}

fn cut(epochs: &[LeaderEpoch]) -> LinkCommand {
    let partition = |epoch: &LeaderEpoch| PartitionCut {
        leader_epoch: *epoch,
        cut: None,
        tier: None,
        kept_below: None,
    };
    let topic = TopicCut {
        topic: "m".to_owned(),
        since_ms: None,
        partitions: epochs.iter().map(partition).collect(),
    };
    LinkCommand::Cut(vec![topic], TimestampMs(6))
}

#[test]
fn a_cut_needs_the_fence_and_the_leaders_that_were_compared() {
    let mut linked = Linked::promoted();
    let epochs = linked.epochs();
    linked.run(fence(&[]));
    assert!(
        linked
            .try_run(&cut(&epochs))
            .unwrap_err()
            .contains("has lost its fence")
    );
    linked.run(fence(&["m"]));
    assert_eq!(linked.phase("m"), Phase::Fenced);
    for other in [&[epochs[0], LeaderEpoch(3)][..], &epochs[..1]] {
        assert!(
            linked
                .try_run(&cut(other))
                .unwrap_err()
                .contains("has had an election")
        );
    }
    assert_eq!(linked.run(cut(&epochs)).len(), 1);
    assert_eq!(linked.run(cut(&epochs)), []);
    assert_eq!(linked.phase("m"), Phase::Copying);

    linked.follow("m", 3);
    assert_eq!(linked.epochs(), [LeaderEpoch(1_002_000_000); 3]);
    linked.promote(true);
    (0..3).for_each(|partition| linked.seal(partition, 1_002_000_000));
    assert_eq!(linked.epochs(), [LeaderEpoch(1_004_000_000); 3]);
    let topic = linked.0.topic("m").unwrap();
    let began = [1, 2].map(|it| linked.0.links().began_as_mirror(topic.key(it)));
    assert_eq!(began, [true, false]);
}

#[test]
fn a_fence_is_lifted_without_a_change_of_the_topic() {
    let failover = LinkCommand::Promote {
        topics: Vec::new(),
        is_failover: true,
        keeps_local_offsets: false,
    };
    for command in [fence(&[]), LinkCommand::Abort(Vec::new()), failover] {
        let mut linked = Linked::promoted();
        linked.run(fence(&["m"]));
        linked.run(command);
        assert_eq!(linked.phase("m"), Phase::Promoted { partitions: 2 });
        assert_eq!(linked.epochs(), [PROMOTED_EPOCH; 2]);
    }
}

#[test]
fn reversals_are_stored_as_level_5_first_wrote_them() {
    super::assert_rewritten_alike("link-reversal-entries.json");
}
