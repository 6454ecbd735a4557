//! How evenly replicas and leaders spread.

use super::*;

fn place(
    image: &MetadataImage,
    topics: i32,
    num_partitions: i32,
    replicas: i32,
) -> Vec<PartitionImage> {
    let topic = |number| NewTopic {
        num_partitions,
        replication_factor: replicas as i16,
        ..NewTopic::with_defaults(format!("new-{number}"))
    };
    let (records, _) = create(image, (0..topics).map(topic).collect());
    assert_eq!(records.len(), topics as usize);
    let partitions = records.into_iter().flat_map(|record| match record {
        MetadataRecord::TopicCreated { partitions, .. } => partitions,
        other => panic!("{other:?}"),
    });
    partitions.collect()
}

#[test]
fn leaders_replicas_and_followers_of_each_leader_are_even() {
    for brokers in 2..=6 {
        let records: Vec<_> = (1..=brokers).map(|node| broker(node, false)).collect();
        let image = MetadataImage::empty("cluster").with(&records).unwrap();
        for replicas in 1..=brokers.min(3) {
            for (topics, count) in [(1, 50), (100, 1), (30, 2), (20, 7), (20, brokers)] {
                let placed = place(&image, topics, count, replicas);
                let counts = |matches: &dyn Fn(&PartitionImage, NodeId) -> bool| -> Vec<usize> {
                    (1..=brokers)
                        .map(|node| placed.iter().filter(|it| matches(it, NodeId(node))).count())
                        .collect()
                };
                let spread =
                    |counts: &[usize]| counts.iter().max().unwrap() - counts.iter().min().unwrap();
                let led = counts(&|it, node| it.leader == node);
                let held = counts(&|it, node| it.replicas.contains(&node));
                let following = counts(&|it, node| it.leader.0 == 1 && it.replicas.contains(&node));
                let row = (brokers, replicas, topics, count, &led, &held, &following);
                assert_eq!(
                    held.iter().sum::<usize>(),
                    (topics * count * replicas) as usize,
                    "{row:?}"
                );
                assert!(spread(&led) <= 1 && spread(&held) <= 2, "{row:?}");
                assert!(
                    replicas == 1
                        || following.iter().filter(|it| **it > 0).count()
                            >= brokers.min(3) as usize,
                    "{row:?}"
                );
            }
        }
    }
}

#[test]
fn a_new_topic_goes_to_the_broker_with_the_fewest_replicas() {
    assert_eq!(place(&image_of_four(), 1, 1, 1)[0].leader, NodeId(3));
}

#[test]
fn a_fenced_broker_completes_the_replicas_outside_the_isr() {
    for partition in place(&image_of_four(), 1, 5, 4) {
        assert_eq!(partition.replicas[3], NodeId(4));
        assert_eq!(partition.isr, partition.replicas[..3]);
    }
}

#[test]
fn replicas_spread_over_racks_and_evenly_within_each() {
    for racks in ["aabbcc", "abcabc", "aaab", "aabb", "aaabc", "abcd"].map(str::as_bytes) {
        let rack_of = |node: &NodeId| racks[node.0 as usize - 1];
        let nodes = || (1..=racks.len() as i32).map(NodeId);
        let register = |id| {
            MetadataRecord::BrokerRegistered(BrokerImage {
                id,
                host: "host".to_owned(),
                port: 1,
                rack: Some(rack_of(&id).to_string()),
                fenced: false,
            })
        };
        let image = MetadataImage::empty("cluster")
            .with(&nodes().map(register).collect::<Vec<_>>())
            .unwrap();
        let rack_count = BTreeSet::from_iter(racks).len();
        for (topics, count, replicas) in [(1, 60, 3), (60, 1, 3), (9, 7, 2)] {
            let placed = place(&image, topics, count, replicas);
            for partition in &placed {
                let used: BTreeSet<u8> = partition.replicas.iter().map(rack_of).collect();
                assert_eq!(
                    used.len(),
                    rack_count.min(replicas as usize),
                    "{racks:?}: {partition:?}"
                );
            }
            let held = |node| {
                placed
                    .iter()
                    .filter(|it| it.replicas.contains(&node))
                    .count()
            };
            for (a, b) in nodes().flat_map(|a| nodes().map(move |b| (a, b))) {
                assert!(
                    rack_of(&a) != rack_of(&b) || held(a) <= held(b) + 3,
                    "{racks:?}, {topics} topics: {} and {}",
                    held(a),
                    held(b)
                );
            }
        }
    }
}

#[test]
fn a_cordoned_broker_gets_no_replicas() {
    let cordon = MetadataRecord::BrokerConfigsReplaced {
        broker: Some(NodeId(3)),
        overrides: [("ringmain.cordoned".to_owned(), "true".to_owned())].into(),
    };
    for partition in place(&image_of_four().with([&cordon]).unwrap(), 2, 5, 3) {
        assert_eq!(
            BTreeSet::from_iter(partition.replicas),
            [1, 2, 4].map(NodeId).into()
        );
    }
}
