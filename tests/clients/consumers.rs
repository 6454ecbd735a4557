//! Unmodified librdkafka consumers in groups: they share a topic, continue after the broker is killed, and get their
//! partitions back after a restart.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};

use crate::clients;
use crate::clients::{Deliveries, producer, send};
use crate::support::calls::create_topic;
use crate::support::{Broker, Settings, lacks_own_process, unique_topic};

const PARTITIONS: i32 = 4;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Counts the assignments that a consumer got.
#[derive(Clone, Default)]
struct Assignments(Arc<AtomicUsize>);

impl ClientContext for Assignments {}

impl ConsumerContext for Assignments {
    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if matches!(rebalance, Rebalance::Assign(_)) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

type GroupConsumer = BaseConsumer<Assignments>;

fn consumer(broker: &Broker, topic: &str, instance: Option<&str>) -> GroupConsumer {
    subscriber(broker, topic, &[topic], instance)
}

fn subscriber(
    broker: &Broker,
    group: &str,
    topics: &[&str],
    instance: Option<&str>,
) -> GroupConsumer {
    let mut config = clients::config(&broker.bootstrap());
    config
        .set("group.id", group)
        .set("session.timeout.ms", "10000")
        .set("heartbeat.interval.ms", "200")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("fetch.wait.max.ms", "50");
    if let Some(instance) = instance {
        config.set("group.instance.id", instance);
    }
    let consumer: GroupConsumer = config
        .create_with_context(Assignments::default())
        .expect("a consumer");
    consumer.subscribe(topics).expect("a subscription");
    consumer
}

fn partitions_of(consumer: &GroupConsumer) -> BTreeSet<i32> {
    let assignment = consumer.assignment().expect("an assignment");
    assignment
        .elements()
        .iter()
        .map(|it| it.partition())
        .collect()
}

/// The partitions and offsets of all received records.
type Seen = RefCell<BTreeSet<(i32, i64)>>;

/// Polls all consumers until `done`, and adds the received records to `seen`.
fn poll_until(consumers: &[&GroupConsumer], seen: &Seen, what: &str, done: impl Fn() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < end, "{what}: not within {TIMEOUT:?}");
        for consumer in consumers {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) {
                seen.borrow_mut()
                    .insert((message.partition(), message.offset()));
            }
        }
    }
}

/// Whether each partition has exactly one owner, and each consumer owns a partition.
fn is_shared(consumers: &[&GroupConsumer]) -> bool {
    let owned: Vec<_> = consumers.iter().map(|it| partitions_of(it)).collect();
    let count: usize = owned.iter().map(BTreeSet::len).sum();
    let all: BTreeSet<i32> = owned.iter().flatten().copied().collect();
    count == all.len() && all.len() == PARTITIONS as usize && owned.iter().all(|it| !it.is_empty())
}

fn produce(broker: &Broker, topic: &str, count: usize) {
    let deliveries = Deliveries::default();
    let producer = producer(&clients::config(&broker.bootstrap()), &deliveries);
    for number in 0..count {
        let record = BaseRecord::with_opaque_to(topic, Box::new(number))
            .partition(number as i32 % PARTITIONS)
            .key(&b"key"[..])
            .payload(&b"value"[..]);
        send(&producer, record);
    }
    producer.flush(TIMEOUT).expect("everything is delivered");
    assert_eq!(deliveries.acknowledged_count(), count);
}

/// The committed offsets, as a new client sees them.
fn committed(broker: &Broker, topic: &str) -> Vec<Offset> {
    let consumer: BaseConsumer = clients::config(&broker.bootstrap())
        .set("group.id", topic)
        .create()
        .expect("a consumer");
    let mut asked = TopicPartitionList::new();
    asked.add_partition_range(topic, 0, PARTITIONS - 1);
    let found = consumer
        .committed_offsets(asked, TIMEOUT)
        .expect("committed offsets");
    found.elements().iter().map(|it| it.offset()).collect()
}

#[test]
fn two_members_share_a_topic_and_go_on_after_sigkill() {
    let mut broker = Broker::start_without_join_delay();
    let topic = unique_topic("shared");
    create_topic(&mut broker.wire(), &topic, PARTITIONS);
    produce(&broker, &topic, 1000);
    let seen = Seen::default();
    let one = consumer(&broker, &topic, None);
    poll_until(&[&one], &seen, "one member has all", || {
        partitions_of(&one).len() == PARTITIONS as usize
    });
    let two = consumer(&broker, &topic, None);
    let both = [&one, &two];
    poll_until(&both, &seen, "two members share", || is_shared(&both));
    poll_until(&both, &seen, "all records come", || {
        seen.borrow().len() == 1000
    });
    commit(&both);
    assert_eq!(committed(&broker, &topic), [Offset::Offset(250); 4]);
    if broker.is_foreign() {
        return;
    }

    broker.kill_and_restart();
    assert_eq!(
        committed(&broker, &topic),
        [Offset::Offset(250); 4],
        "after SIGKILL"
    );
    produce(&broker, &topic, 400);
    let new = Seen::default();
    poll_until(&both, &new, "the new records come", || {
        new.borrow().len() == 400
    });
    let first = new.borrow().iter().map(|(_, offset)| *offset).min();
    assert_eq!(first, Some(250), "what was committed does not come again");
    poll_until(&both, &new, "they still share", || is_shared(&both));
    commit(&both);
    assert_eq!(committed(&broker, &topic), [Offset::Offset(350); 4]);
}

/// Commits each consumer's position. If a partition was reassigned, its new owner starts at the last commit, and has
/// nothing to commit until it has read a record.
fn commit(consumers: &[&GroupConsumer]) {
    for consumer in consumers {
        match consumer.commit_consumer_state(CommitMode::Sync) {
            Ok(()) => {}
            Err(error) => assert_eq!(error.rdkafka_error_code(), Some(RDKafkaErrorCode::NoOffset)),
        }
    }
}

/// KIP-345: a member that restarts within its session timeout causes no rebalance.
#[test]
#[ignore = "gate"]
fn a_static_member_comes_back_to_its_partitions() {
    if lacks_own_process("a_static_member_comes_back_to_its_partitions") {
        return;
    }
    let config = "group.initial.rebalance.delay.ms = 500\n";
    let mut broker = Settings::default().config(config).start();
    let topic = unique_topic("static");
    create_topic(&mut broker.wire(), &topic, PARTITIONS);
    let seen = Seen::default();
    let one = consumer(&broker, &topic, Some("one"));
    let two = consumer(&broker, &topic, Some("two"));
    poll_until(&[&one, &two], &seen, "two members share", || {
        is_shared(&[&one, &two])
    });
    let mine = partitions_of(&one);
    let assignments = two.context().0.load(Ordering::Relaxed);
    drop(one);
    let again = consumer(&broker, &topic, Some("one"));
    poll_until(&[&again, &two], &seen, "it is back", || {
        partitions_of(&again) == mine
    });
    poll_until(&[&again, &two], &seen, "they share", || {
        is_shared(&[&again, &two])
    });
    let now = two.context().0.load(Ordering::Relaxed);
    assert_eq!(now, assignments, "the other one was left alone");

    broker.kill_and_restart();
    produce(&broker, &topic, 100);
    poll_until(&[&again, &two], &seen, "the records come", || {
        seen.borrow().len() == 100
    });
    assert_eq!(partitions_of(&again), mine, "after SIGKILL");
}

#[test]
#[ignore = "gate"]
fn a_static_member_that_comes_back_with_one_more_topic_gets_it() {
    if lacks_own_process("a_static_member_that_comes_back_with_one_more_topic_gets_it") {
        return;
    }
    let broker = Broker::start_without_join_delay();
    let (first, second) = (unique_topic("first"), unique_topic("second"));
    create_topic(&mut broker.wire(), &first, PARTITIONS);
    create_topic(&mut broker.wire(), &second, PARTITIONS);
    produce(&broker, &second, 100);
    let seen = Seen::default();
    let one = consumer(&broker, &first, Some("one"));
    let two = consumer(&broker, &first, Some("two"));
    poll_until(&[&one, &two], &seen, "two members share", || {
        is_shared(&[&one, &two])
    });
    drop(two);
    let again = subscriber(&broker, &first, &[&first, &second], Some("two"));
    poll_until(&[&one, &again], &seen, "the other topic is read", || {
        seen.borrow().len() == 100
    });
}
