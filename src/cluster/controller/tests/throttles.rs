//! A throttle that comes with a reassignment ends with it.

use super::cluster::{Cluster, new_controller};
use super::*;
use crate::controller::draft::{Drafts, PartitionDraft};
use crate::controller::reassign::Reassignments;
use crate::controller::throttles::Throttle;
use ringmain_base::PartitionKey;
use ringmain_config::throttles::REASSIGNMENT_RATE;

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Moves a partition to this node, with or without a throttle.
    Move(i32, i32, Option<Throttle>),
    Finish(i32),
    Cancel(i32),
    /// An operator sets or deletes the rate.
    Set(Option<&'static str>),
    SetOther,
    Failover,
    DeleteTopic,
}
use Step::*;

const SEVEN: Option<Throttle> = Some(Throttle(Some(7)));
const NINE: Option<Throttle> = Some(Throttle(Some(9)));

fn key(partition: i32) -> PartitionKey {
    PartitionKey {
        topic_id: id(2),
        partition,
    }
}

fn start() -> Cluster {
    let mut cluster = Cluster::new(&[1]);
    cluster.image.apply(&topic(2, "moved", 2, &[1])).unwrap();
    cluster
}

/// Returns the rate after the step, which is empty if there is none.
fn take(cluster: &mut Cluster, step: Step) -> String {
    let reassign = |partition, target: Option<i32>, throttle| {
        let request = Reassignments {
            targets: [(key(partition), target.map(|it| nodes(&[it])))].into(),
            keeps_replication_factor: false,
            throttle,
        };
        Request::Reassign(request, flume::bounded(1).0)
    };
    let set = |name: &'static str, value: Option<&'static str>| {
        let edit = ConfigEdit::from_fn(move |present| {
            let mut entries = present.clone();
            entries.remove(name);
            entries.extend(value.map(|it| (name.to_owned(), it.to_owned())));
            Ok(entries)
        });
        let resource = ConfigResource::BrokerDefault;
        Request::AlterConfigs {
            changes: vec![ConfigChange { resource, edit }],
            validate_only: false,
            reply: flume::bounded(1).0,
        }
    };
    let mut batch = Batch::new(&cluster.image);
    let mut decide = |request: Request| batch.decide(&request, &mut context());
    let mut entries = Vec::new();
    match step {
        Move(partition, node, throttle) => decide(reassign(partition, Some(node), throttle)),
        Cancel(partition) => decide(reassign(partition, None, None)),
        Set(value) => decide(set(REASSIGNMENT_RATE, value)),
        SetOther => decide(set("max.connections", Some("5"))),
        Failover => cluster.controller = new_controller(),
        DeleteTopic => entries.push(MetadataEntry::Record(MetadataRecord::TopicDeleted {
            id: id(2),
        })),
        Finish(index) => {
            let (topic, partition) = cluster.image.partition(key(index)).unwrap();
            let mut draft = PartitionDraft::new(&cluster.image, key(index), topic, partition);
            draft.set_isr(|_| true);
            draft.finish_reassignment(|_| true);
            let mut drafts = Drafts::default();
            drafts.insert(key(index), draft);
            entries = drafts.entries();
        }
    }
    cluster.image = batch.image.with_entries(&entries).unwrap();
    cluster.settle();
    let rate = (cluster.image.broker_default_overrides()).get(REASSIGNMENT_RATE);
    rate.cloned().unwrap_or_default()
}

#[test]
fn a_throttle_ends_with_its_moves_and_spares_the_operators() {
    let (begin, lifted) = ((Move(0, 2, SEVEN), "7"), Some(Throttle(None)));
    #[rustfmt::skip]
    let rows: [&[(Step, &str)]; 13] = [
        &[begin, (Failover, "7"), (SetOther, "7"), (Finish(0), "")],
        &[begin, (Cancel(0), "")],
        &[begin, (DeleteTopic, "")],
        &[(Move(0, 1, SEVEN), "")],
        // Other moves do not prolong it, not even a later one of the same partition.
        &[(Move(1, 2, None), ""), begin, (Finish(0), "")],
        &[begin, (Move(1, 2, SEVEN), "7"), (Finish(0), "7"), (Move(0, 3, None), "7"), (Finish(1), "")],
        // The latest command counts.
        &[begin, (Move(1, 2, NINE), "9"), (Finish(1), "7"), (Finish(0), "")],
        &[(Set(Some("5")), "5"), begin, (Move(0, 2, NINE), "9"), (Finish(0), "5")],
        // The operator's value stays, even if it is the same.
        &[(Set(Some("7")), "7"), begin, (Finish(0), "7")],
        &[begin, (Set(Some("7")), "7"), (Finish(0), "7")],
        &[(Set(Some("5")), "5"), begin, (Set(None), ""), (Finish(0), "")],
        &[(Set(Some("5")), "5"), (Move(0, 2, lifted), ""), (Finish(0), "5")],
        &[(Set(Some("5")), "5"), (Move(0, 2, lifted), ""), (Set(None), ""), (Finish(0), "")],
    ];
    for row in rows {
        let mut cluster = start();
        for (step, rate) in row {
            assert_eq!(take(&mut cluster, *step), *rate, "{step:?} in {row:?}");
        }
        let defaults = cluster.image.election_defaults().unwrap();
        assert!(
            defaults.keys().all(|it| !it.contains("throttle")),
            "{row:?}"
        );
    }
}

#[test]
fn a_stored_throttle_is_restored_unless_an_earlier_release_has_changed_the_rate() {
    let stored = include_str!("../../../../tests/fixtures/throttle-entries.json");
    for (present, last) in [("7", "500"), ("8", "8")] {
        let mut cluster = start();
        take(&mut cluster, Move(0, 2, None));
        take(&mut cluster, Set(Some(present)));
        let entries = decode_entries(stored).unwrap();
        cluster.image = cluster.image.with_entries(&entries).unwrap();
        assert_eq!(cluster.settle(), usize::from(present == "8"));
        assert_eq!(take(&mut cluster, Finish(0)), last);
    }
}

#[test]
fn a_throttle_survives_its_encoding() {
    for throttle in [None, Some(0), Some(i64::MAX as u64)].map(Throttle) {
        assert_eq!(Throttle::from_bytes(&throttle.to_bytes()), Some(throttle));
    }
    assert_eq!(Throttle::from_bytes(&[1]), None);
}
