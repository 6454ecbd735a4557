use proptest::prelude::*;
use uuid::Uuid;

use super::*;

fn id(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

fn created(number: u128, name: &str, partitions: usize) -> MetadataRecord {
    MetadataRecord::TopicCreated {
        id: id(number),
        name: name.into(),
        partitions: vec![PartitionImage::new(vec![NodeId(1)]); partitions],
        overrides: Overrides::new(),
    }
}

fn overrides(value: &str) -> Overrides {
    [("retention.ms".to_owned(), value.to_owned())].into()
}

#[test]
fn an_image_tells_which_topics_changed_since_another_and_which_are_gone() {
    let former = MetadataImage::empty("cluster");
    let former = former
        .with(&[
            created(1, "same", 1),
            created(2, "again", 1),
            created(3, "altered", 1),
        ])
        .unwrap();
    let altered = MetadataRecord::TopicConfigsReplaced {
        id: id(3),
        overrides: overrides("1"),
    };
    let deleted = MetadataRecord::TopicDeleted { id: id(2) };
    let later = former
        .with(&[deleted, created(4, "again", 1), altered])
        .unwrap();
    let ids = |topics: &mut dyn Iterator<Item = &Arc<TopicImage>>| {
        topics.map(|topic| topic.id).collect::<Vec<_>>()
    };
    assert_eq!(
        ids(&mut later.topics_changed_since(&former)),
        [id(4), id(3)]
    );
    assert_eq!(ids(&mut former.topics_gone_in(&later)), [id(2)]);
    assert_eq!(ids(&mut later.topics_changed_since(&later)), []);
}

fn changed_partitions(later: &MetadataImage, former: &MetadataImage) -> Vec<PartitionIndex> {
    let changes = later.partitions_changed_since(former);
    let keys = changes.iter().flat_map(|it| it.keys());
    keys.map(|it| it.partition).collect()
}

fn reassigned(
    index: PartitionIndex,
    replicas: &[i32],
    states: Option<ReplicaStates>,
) -> MetadataEntry {
    let partition = PartitionImage::new(replicas.iter().copied().map(NodeId).collect());
    MetadataEntry::PartitionsChanged {
        id: id(1),
        changes: vec![PartitionChange(index, partition, states)],
    }
}

#[test]
fn one_more_topic_beside_20_000_copies_few_entries() {
    let records: Vec<_> = (0..20_000)
        .map(|it| created(2 * it, &format!("t.{it}"), 1))
        .collect();
    let former = MetadataImage::empty("cluster").with(&records).unwrap();
    let later = former.with(&[created(777, "t.5x", 2)]).unwrap();
    // Each topic is in two tables.
    let copied = former.topics().filter(|it| Arc::strong_count(it) > 2);
    assert!(copied.count() <= 256);
    assert_eq!(changed_partitions(&later, &former), [0, 1]);
}

#[test]
fn a_change_names_only_the_partitions_that_it_concerns() {
    let topics = [created(1, "a", 3), created(2, "b", 3)];
    let former = MetadataImage::empty("cluster").with(&topics).unwrap();
    let offline = ReplicaStates {
        offline: vec![NodeId(1)],
        ..ReplicaStates::default()
    };
    let added = MetadataRecord::PartitionsAdded {
        id: id(1),
        partitions: vec![PartitionImage::new(vec![NodeId(1)])],
    };
    let altered = MetadataRecord::TopicConfigsReplaced {
        id: id(1),
        overrides: overrides("1"),
    };
    let retiered = tiers::TierChange::Topic {
        id: id(1),
        generation: 1,
        origins: Vec::new(),
    };
    let mirror = crate::links::Mirror::new("link", id(9), ringmain_base::TimestampMs(0));
    let mirrored = LinkChange::MirrorReplaced { id: id(1), mirror };
    for (entry, expected) in [
        (reassigned(1, &[2], None), vec![1]),
        (reassigned(2, &[1], Some(offline)), vec![2]),
        (MetadataEntry::Record(added), vec![3]),
        (MetadataEntry::Record(altered), vec![0, 1, 2]),
        (retiered.into_entry(), vec![0, 1, 2]),
        (MetadataEntry::from_link(mirrored), vec![0, 1, 2]),
    ] {
        let later = former.with_entries(std::slice::from_ref(&entry)).unwrap();
        assert_eq!(changed_partitions(&later, &former), expected, "{entry:?}");
        // After a snapshot, two images share no memory.
        let loaded = MetadataImage::empty("cluster").with_entries(&later.to_entries());
        assert_eq!(
            changed_partitions(&loaded.unwrap(), &former),
            expected,
            "{entry:?}"
        );
    }
}

#[test]
fn recent_changes_are_complete_or_unknown() {
    let mut image = MetadataImage::empty("cluster");
    let mut recent = recent::RecentChanges::new(&image);
    let defaults = MetadataRecord::BrokerConfigsReplaced {
        broker: None,
        overrides: overrides("1"),
    };
    // The number of changes since each earlier version.
    for (record, expected) in [
        (created(1, "a", 1000), vec![Some(1000)]),
        (created(2, "b", 20), vec![Some(1020), Some(20)]),
        (
            MetadataRecord::TopicDeleted { id: id(2) },
            vec![None, Some(40), Some(20)],
        ),
        (defaults, vec![None; 4]),
        (created(3, "c", 2000), vec![None; 5]),
        (
            created(4, "d", 1),
            vec![None, None, None, None, None, Some(1)],
        ),
    ] {
        let next = image.with([&record]).unwrap();
        recent.follow(&image, &next);
        image = next;
        let counts = (0..image.version()).map(|it| recent.since(it).map(Iterator::count));
        assert_eq!(counts.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn totals_and_indexes_follow_the_topics() {
    let empty = MetadataImage::empty("cluster");
    let image = empty.with(&[created(1, "a.b_c", 3)]).unwrap();
    let image = image.with_entries(&[reassigned(1, &[2, 3], None)]).unwrap();
    assert_eq!(
        [1, 2, 3].map(|it| image.replica_count(NodeId(it))),
        [2, 1, 1]
    );
    let collides = ["a_b.c", "a_b_c", "a.b"].map(|it| image.colliding_topic(it).is_some());
    assert_eq!(collides, [true, true, false]);
    let image = image.with(&[MetadataRecord::TopicDeleted { id: id(1) }]);
    assert_eq!(image.unwrap().topics, empty.topics);
}

#[test]
fn a_tier_commit_changes_its_partition_and_not_its_topic() {
    let commit = |partition, offset| {
        let state = tiers::TierState::empty_at(crate::reports::LogEnd {
            epoch: LeaderEpoch(0),
            offset: ringmain_base::Offset(offset),
        });
        let states = vec![(partition, state)];
        tiers::TierChange::Partitions { id: id(1), states }.into_entry()
    };
    let committed = |later: &MetadataImage, former: &MetadataImage| {
        let keys = later.tier_commits_since(former);
        keys.iter().map(|it| it.partition).collect::<Vec<_>>()
    };
    let empty = MetadataImage::empty("cluster");
    let new = empty.with(&[created(1, "t", 3)]).unwrap();
    let first = new.with_entries(&[commit(0, 0), commit(2, 0)]).unwrap();
    let second = first.with_entries(&[commit(2, 5)]).unwrap();
    assert_eq!(committed(&first, &new), [0, 2]);
    assert_eq!(committed(&second, &first), [2]);
    let both = second.with_entries(&[reassigned(1, &[2], None)]).unwrap();
    assert_eq!(changed_partitions(&both, &first), [1, 2]);
    assert_eq!(second.topics_changed_since(&new).count(), 0);
    assert!(second.has_catalog_of(&new));
    assert!(!new.has_catalog_of(&empty));
    assert!(second.tier_commits_since(&empty).is_empty());
    assert!(empty.with_entries(&[commit(0, 0)]).is_err());
}

#[test]
fn topics_are_found_by_name_and_by_id_until_they_are_deleted() {
    let image = MetadataImage::empty("cluster");
    let image = image
        .with(&[created(1, "b", 3), created(2, "a", 1)])
        .unwrap();
    let names: Vec<&str> = image.topics().map(|topic| &*topic.name).collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(image.topic("b"), image.topic_by_id(id(1)));
    assert_eq!((image.topic_count(), image.partition_count()), (2, 4));
    let later = image
        .with(&[MetadataRecord::TopicDeleted { id: id(1) }])
        .unwrap();
    assert_eq!((later.topic("b"), later.topic_by_id(id(1))), (None, None));
    assert_eq!((later.topic_count(), later.partition_count()), (1, 1));
    assert_eq!((image.version(), later.version()), (2, 3));
    assert!(image.topic("b").is_some(), "the older image has changed");
}

#[test]
fn changes_of_a_topic_show_under_both_keys() {
    let mut image = MetadataImage::empty("cluster");
    for record in [
        created(1, "t", 1),
        MetadataRecord::PartitionsAdded {
            id: id(1),
            partitions: vec![PartitionImage::new(vec![NodeId(2)]); 2],
        },
        MetadataRecord::TopicConfigsReplaced {
            id: id(1),
            overrides: overrides("5"),
        },
    ] {
        image.apply(&record).unwrap();
    }
    let topic = image.topic("t").unwrap();
    assert_eq!(topic.partitions.len(), 3);
    assert_eq!(topic.partition(2).unwrap().leader, NodeId(2));
    assert_eq!((topic.partition(3), topic.partition(-1)), (None, None));
    assert_eq!(topic.overrides, overrides("5"));
    assert_eq!(image.topic_by_id(id(1)), Some(topic));
    assert_eq!(image.partition_count(), 3);
}

#[test]
fn records_that_do_not_fit_are_errors_and_change_nothing() {
    let mut image = MetadataImage::empty("cluster");
    image.apply(&created(1, "t", 1)).unwrap();
    image
        .apply(&MetadataRecord::ProducerIdsAllocated {
            next_producer_id: ProducerId(1000),
        })
        .unwrap();
    let before = image.clone();
    for (record, expected) in [
        (created(2, "t", 1), ApplyError::TopicExists("t".into())),
        (created(1, "u", 1), ApplyError::TopicIdExists(id(1))),
        (
            MetadataRecord::TopicDeleted { id: id(2) },
            ApplyError::UnknownTopicId(id(2)),
        ),
        (
            MetadataRecord::PartitionsAdded {
                id: id(2),
                partitions: Vec::new(),
            },
            ApplyError::UnknownTopicId(id(2)),
        ),
        (
            MetadataRecord::TopicConfigsReplaced {
                id: id(2),
                overrides: Overrides::new(),
            },
            ApplyError::UnknownTopicId(id(2)),
        ),
        (
            MetadataRecord::ProducerIdsAllocated {
                next_producer_id: ProducerId(999),
            },
            ApplyError::ProducerIdGoesBack {
                from: ProducerId(1000),
                to: ProducerId(999),
            },
        ),
    ] {
        assert_eq!(image.apply(&record), Err(expected), "{record:?}");
        assert_eq!(image, before, "{record:?}");
    }
}

fn any_record() -> impl Strategy<Value = MetadataRecord> {
    let number = 0..6_u128;
    prop_oneof![
        (number.clone(), 0..6_usize, 1..4_usize).prop_map(|(number, name, partitions)| created(
            number,
            &format!("t{name}"),
            partitions
        )),
        number
            .clone()
            .prop_map(|number| MetadataRecord::TopicDeleted { id: id(number) }),
        (number.clone(), 1..4_usize).prop_map(|(number, count)| MetadataRecord::PartitionsAdded {
            id: id(number),
            partitions: vec![PartitionImage::new(vec![NodeId(2), NodeId(1)]); count],
        }),
        (number, "[0-9]{1,2}").prop_map(|(number, value)| MetadataRecord::TopicConfigsReplaced {
            id: id(number),
            overrides: overrides(&value),
        }),
        (
            proptest::option::of(0..3_i32),
            proptest::option::of("[0-9]")
        )
            .prop_map(|(broker, value)| MetadataRecord::BrokerConfigsReplaced {
                broker: broker.map(NodeId),
                overrides: value.map(|value| overrides(&value)).unwrap_or_default(),
            }),
        (0..9_i64).prop_map(|next| MetadataRecord::ProducerIdsAllocated {
            next_producer_id: ProducerId(next),
        }),
        (0..3_i32, any::<u16>()).prop_map(|(broker, port)| MetadataRecord::BrokerRegistered(
            BrokerImage {
                id: NodeId(broker),
                host: "h".to_owned(),
                port,
                rack: None,
                fenced: port % 2 == 0,
            }
        )),
    ]
}

proptest! {
    #[test]
    fn an_images_own_records_lead_to_the_same_image(
        records in proptest::collection::vec(any_record(), 0..60),
    ) {
        let mut image = MetadataImage::empty("cluster");
        for record in &records {
            // Records that do not apply are skipped; another test covers them.
            let _ = image.apply(record);
        }
        let rebuilt = MetadataImage::empty("cluster")
            .with(&image.to_records())
            .unwrap()
            .at_version(image.version());
        prop_assert_eq!(&rebuilt, &image);
        let counted: usize = image.topics().map(|topic| topic.partitions.len()).sum();
        prop_assert_eq!(image.partition_count(), counted);
    }
}

/// As stored in the metadata log. Later releases must keep reading it.
#[test]
fn stored_entries_of_the_controller_keep_their_meaning() {
    let stored = r#"[
        {"record":{"topic-created":{"id":"AAECAwQFBgcICQoLDA0ODw","name":"t",
            "partitions":[[1,[1,2,3],[1,2,3],0,0]],"overrides":{}}}},
        {"election-defaults-set":{"min.insync.replicas":"2"}},
        {"registration-replaced":{"node":1,"registration":{"epoch":7,"incarnation":9,
            "directory_id":"d","is_shutting_down":false,"listeners":{"A":{"host":"h","port":1}},
            "inter_broker":{"host":"h","port":2},"controller":{"host":"h","port":3}}}},
        {"partitions-changed":{"id":"AAECAwQFBgcICQoLDA0ODw",
            "changes":[[0,[2,[1,2,3],[2],4,5],{"eligible":[1],"crashed":[1],"offline":[3]}]]}}]"#;
    let entries: Vec<MetadataEntry> = serde_json::from_str(stored).unwrap();
    assert_eq!(
        serde_json::to_string(&entries).unwrap(),
        stored.replace([' ', '\n'], "")
    );
    let image = MetadataImage::empty("cluster")
        .with_entries(&entries)
        .unwrap();
    let key = image.topic("t").unwrap().key(0);
    let (_, partition) = image.partition(key).unwrap();
    assert_eq!((partition.leader, image.min_in_sync(key)), (NodeId(2), 2));
    assert_eq!(image.eligible_leaders(key), [NodeId(1)]);
    assert_eq!(image.registration(NodeId(1)).unwrap().epoch.0, 7);
}

#[test]
fn stored_entries_of_moves_and_repairs_keep_their_meaning() {
    let stored = r#"[
        {"record":{"broker-registered":{"id":3,"host":"h","port":1,"rack":null,"fenced":true}}},
        {"broker-unregistered":3},
        {"record":{"topic-created":{"id":"AAECAwQFBgcICQoLDA0ODw","name":"t",
            "partitions":[[1,[1],[1],0,0]],"overrides":{}}}},
        {"partitions-changed":{"id":"AAECAwQFBgcICQoLDA0ODw","changes":[[0,[1,[2,1],[1],0,1],
            {"eligible":[],"crashed":[],"offline":[],"emptied":[2],"reassignment":{"original":[1],"target":[2]},
             "had_unclean_election":true}]]}},
        {"registration-replaced":{"node":1,"registration":{"epoch":7,"incarnation":9,"directory_id":"d",
            "is_shutting_down":false,"is_disk_full":true,"listeners":{},"inter_broker":{"host":"h","port":2},
            "controller":null}}}]"#;
    let entries: Vec<MetadataEntry> = serde_json::from_str(stored).unwrap();
    let image = MetadataImage::empty("cluster")
        .with_entries(&entries)
        .unwrap();
    assert_eq!(image.brokers().len(), 0);
    let key = image.topic("t").unwrap().key(0);
    assert!(image.reassignment(key).unwrap().adds(NodeId(2)));
    assert!(image.replica_states(key).unwrap().had_unclean_election);
    assert!(image.is_disk_full(NodeId(1)));
}
