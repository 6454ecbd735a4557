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
