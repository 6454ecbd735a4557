//! A listener that shows each core as a broker.

use std::collections::BTreeSet;

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::harness::{Cluster, PATIENCE, wait_equal};
use crate::support::batch::Batch;
use crate::support::calls::{PRODUCE_BY_NAME, describe_topic, metadata_request, produce_request};

const PARTITIONS: usize = 12;

#[test]
fn librdkafka_reaches_each_owner_directly_and_keeps_its_order_in_a_failover() {
    let mut cluster = Cluster::start(&[
        ("ringmain.shards", "2"),
        ("ringmain.placement.cores.min", "all"),
        ("ringmain.placement.core.brokers", "PLAINTEXT:2"),
    ]);
    cluster.run(&format!("topic create t -p {PARTITIONS} -r 3"));
    cluster.wait_healthy();
    let mut wire = cluster[1].wire();
    let brokers = wire.call(12, &metadata_request("t", false)).brokers;
    let ids: BTreeSet<i32> = brokers.iter().map(|it| it.node_id.0).collect();
    assert_eq!(
        ids,
        [1, 2, 3, 1_000_001_001, 1_000_002_001, 1_000_003_001].into()
    );
    let partitions = describe_topic(&mut wire, "t").partitions;
    let elsewhere = partitions
        .iter()
        .find(|it| it.leader_id.0 > 1_000_002_000)
        .unwrap();
    assert!(elsewhere.isr_nodes.contains(&elsewhere.leader_id));
    let request = produce_request(
        "t",
        elsewhere.partition_index,
        -1,
        Batch::of(&["refused"]).build(),
    );
    let response = wire.call(PRODUCE_BY_NAME, &request);
    assert_eq!(
        response.responses[0].partition_responses[0]
            .current_leader
            .leader_id,
        elsewhere.leader_id
    );

    let (deliveries, mut count) = (Deliveries::default(), 0);
    let producer = clients::producer(
        clients::config(&cluster.bootstrap())
            .set("enable.idempotence", "true")
            .set("linger.ms", "0"),
        &deliveries,
    );
    let mut send = || {
        for _ in 0..10 * PARTITIONS {
            let value = (count / PARTITIONS).to_string();
            clients::send(
                &producer,
                BaseRecord::with_opaque_to("t", Box::new(count))
                    .partition((count % PARTITIONS) as i32)
                    .payload(value.as_bytes()),
            );
            count += 1;
        }
    };
    wait_equal("the messages between cores", 0.0, || {
        let messages = || {
            cluster
                .up()
                .map(|it| it.metric("cross_core_messages_total"))
                .sum::<f64>()
        };
        let before = messages();
        send();
        producer.flush(PATIENCE).unwrap();
        messages() - before
    });
    send();
    cluster[2].kill();
    send();
    producer.flush(PATIENCE).unwrap();
    assert_eq!(deliveries.acknowledged_count(), count);
    let consumer = clients::consumer(&cluster.bootstrap(), "t", PARTITIONS as i32);
    clients::consume(&consumer, count, PATIENCE, |it| {
        assert_eq!(it.payload(), Some(it.offset().to_string().as_bytes()))
    });
}
