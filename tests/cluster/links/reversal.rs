//! `link reverse` after a failover, while the command and the old primary's nodes are killed.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::{BorrowedMessage, Headers};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use super::start_single;
use crate::clients::{self, Deliveries};
use crate::harness::background::Background;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::support::batch::Batch;
use crate::support::calls::{self, LATEST, code};

const REVERSE: &str = "link reverse l --yes";
/// They take more requests than the command sends before a quota stops it.
const LARGE_RECORDS: usize = 100;
const LARGE_RECORD_BYTES: usize = 100_000;

#[test]
#[ignore = "gate, release"]
fn each_acknowledged_record_is_in_the_topic_or_kept_once_after_kills_at_each_step() {
    let (mut primary, standby) = (Cluster::start(&[]), start_single());
    primary.create("t", &[1, 2, 3], &[]);
    let (plain, spanning) = (Writer::new(&primary), Writer::begin(&primary, "spanning"));
    let mut current = plain.write("shared", 2, 0);
    let mut uncopied = spanning.write("before-the-cut", 2, 0);
    current.extend(plain.write("between", 1, 0));
    standby.run(&format!("link create l --source {}", primary.bootstrap()));
    wait_equal("the copy", 5, || standby.offset("t", LATEST));
    standby.run("link failover l --yes");
    // The standby uses all of the primary's offsets again.
    current.extend(Writer::new(&standby).write("new", 2 * LARGE_RECORDS, 0));

    uncopied.extend(spanning.write("after-the-cut", 2, 0));
    spanning.commit();
    uncopied.extend(plain.write("large", LARGE_RECORDS, LARGE_RECORD_BYTES));
    let [running, paused] = [(); 2].map(|()| {
        let consumer = clients::consumer(&primary.bootstrap(), "t", 1);
        clients::consume(&consumer, 3 + uncopied.len(), TIMEOUT, |_| {});
        consumer
    });
    paused.pause(&paused.assignment().unwrap()).unwrap();
    let open = Writer::begin(&primary, "open");
    uncopied.extend(open.write("open", 1, 0));
    primary[3].kill();
    primary.wait_state("t", 1, &[1, 2]);

    kill_behind_the_fence(&mut primary, &standby);
    let kept = mirror(&primary)["uncopied_topic"].take();
    let kept = kept.as_str().unwrap();
    kill_while_records_are_kept((&mut primary, &standby), &open, kept);
    assert!(primary.offset(kept, LATEST) < uncopied.len() as i64);
    let late = next_batch(&primary, kept);
    kill_after_the_cut(&primary, &standby);
    let done = &standby.json(REVERSE)["topics"][0];
    assert_eq!(done["kept_in"], kept);
    assert_eq!(done["uncopied_records"], uncopied.len());
    assert_eq!(standby.json("link status"), json!({"links": []}));

    // A request of a killed command may wait in a node's socket for as long as a throttle lasts.
    calls::produce(&mut primary.leader(kept).wire(), kept, 0, late.build());
    assert_eq!(primary.offset(kept, LATEST), uncopied.len() as i64);
    assert_eq!(read_kept(&primary, kept), uncopied);
    let end = standby.offset("t", LATEST);
    wait_equal("the copy", end, || primary.offset("t", LATEST));
    paused.resume(&paused.assignment().unwrap()).unwrap();
    [running, paused].iter().for_each(assert_sees_truncation);

    primary[3].start();
    primary.wait_healthy();
    for id in [3, 2, 1] {
        primary.elect("t", id);
        assert_refuses_writes(&primary);
        let (consumer, mut read) = (clients::consumer(&primary.bootstrap(), "t", 1), Vec::new());
        clients::consume(&consumer, current.len(), TIMEOUT, |it| {
            read.push((it.offset(), label(it)));
        });
        assert_eq!(read, current, "on node {id}");
    }
    primary.run("link verify l");
    primary.stop_and_compare(&[]);
}

/// The open transaction holds the command up. Then all nodes that run are killed.
fn kill_behind_the_fence(primary: &mut Cluster, standby: &Cluster) {
    let command = Background::start(standby, 1, REVERSE);
    wait_equal("the state", json!("fenced"), || {
        mirror(primary)["state"].take()
    });
    drop(command);
    (1..=2).for_each(|id| primary[id].kill());
    (1..=2).for_each(|id| primary[id].spawn());
    (1..=2).for_each(|id| primary[id].wait_ready());
    wait_in_sync(primary, "t");
    assert_refuses_writes(primary);
    assert_eq!(mirror(primary)["state"], "fenced");
}

/// A quota holds the command up. The leader of the `kept` topic is killed with it.
fn kill_while_records_are_kept(
    (primary, standby): (&mut Cluster, &Cluster),
    open: &Writer,
    kept: &str,
) {
    primary.run("quota set --client-id ringmain --producer-byte-rate 1KiB");
    let command = Background::start(standby, 1, REVERSE);
    open.commit();
    wait_until("the topic for the records", || {
        primary.run("topic list").contains(kept)
    });
    // The first four records are small.
    wait_until("a large record", || primary.offset(kept, LATEST) > 4);
    let leader = primary.leader(kept).id;
    drop(command);
    primary[leader].kill();
    primary[leader].start();
    wait_in_sync(primary, kept);
    wait_in_sync(primary, "t");
    primary.run("quota delete --client-id ringmain --yes");
}

/// The command cannot print its result, and so does not delete the standby's link.
fn kill_after_the_cut(primary: &Cluster, standby: &Cluster) {
    let (mut full, _unread) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write_all(&[0; 4096]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let mut command = Background::spawn(standby.command(REVERSE).stdout(OwnedFd::from(full)));
    wait_equal("the state", json!("copying"), || {
        mirror(primary)["state"].take()
    });
    command.signal(libc::SIGKILL);
    assert_eq!(command.exit_code(), None);
    assert_eq!(standby.json("link status l")["state"], "promoted");
}

/// A batch that continues the sequence of the topic's last producer.
fn next_batch(primary: &Cluster, topic: &str) -> Batch {
    let last = primary.batches(topic).pop().unwrap();
    let sequence = last.base_sequence + last.last_offset_delta + 1;
    Batch::of(&["late"]).producer(last.producer_id, last.producer_epoch, sequence)
}

/// The status of `t` in the new link, or null.
fn mirror(primary: &Cluster) -> Value {
    primary.json("link status")["links"][0]["topics"][0].clone()
}

/// Node 3 is down.
fn wait_in_sync(primary: &Cluster, topic: &str) {
    primary.wait_state(topic, primary.leader(topic).id, &[1, 2]);
}

#[track_caller]
fn assert_refuses_writes(primary: &Cluster) {
    let refusal = primary.leader("t").produce("t", -1, 30_000, "forgotten");
    assert_eq!(refusal, code::POLICY_VIOLATION);
}

/// The consumer has read uncopied records. It must get an error before any record of the standby.
fn assert_sees_truncation(consumer: &BaseConsumer) {
    wait_until("the consumer's error", || {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => assert_eq!(label(&message), "open-0"),
            Some(Err(error)) => {
                return error.rdkafka_error_code() == Some(RDKafkaErrorCode::AutoOffsetReset);
            }
            None => {}
        }
        false
    });
}

/// A record's offset in `t`, and the first word of its value.
type Placed = (i64, String);

fn label(message: &BorrowedMessage<'_>) -> String {
    let word = message.payload().unwrap().split(|it| *it == b' ').next();
    String::from_utf8(word.unwrap().to_vec()).unwrap()
}

fn read_kept(primary: &Cluster, kept: &str) -> Vec<Placed> {
    let (consumer, mut read) = (clients::consumer(&primary.bootstrap(), kept, 1), Vec::new());
    let count = primary.offset(kept, LATEST) as usize;
    clients::consume(&consumer, count, TIMEOUT, |message| {
        let mut headers = message.headers().unwrap().iter();
        let origin = headers.find(|it| it.key == "ringmain.origin.offset");
        let offset = str::from_utf8(origin.unwrap().value.unwrap()).unwrap();
        read.push((offset.parse().unwrap(), label(message)));
    });
    read
}

/// A librdkafka producer to `t`.
struct Writer(BaseProducer<Deliveries>, Deliveries);

impl Writer {
    fn new(cluster: &Cluster) -> Self {
        Self::with(cluster, ("enable.idempotence", "true"))
    }

    /// Opens a transaction that outlasts the test.
    fn begin(cluster: &Cluster, id: &str) -> Self {
        let writer = Self::with(cluster, ("transactional.id", id));
        writer.0.init_transactions(TIMEOUT).unwrap();
        writer.0.begin_transaction().unwrap();
        writer
    }

    fn with(cluster: &Cluster, (key, value): (&str, &str)) -> Self {
        let (mut config, deliveries) =
            (clients::config(&cluster.bootstrap()), Deliveries::default());
        config
            .set(key, value)
            .set("transaction.timeout.ms", "600000");
        Self(clients::producer(&config, &deliveries), deliveries)
    }

    /// Writes records with the labels `NAME-0` and so on, each followed by random bytes.
    fn write(&self, name: &str, count: usize, random_bytes: usize) -> Vec<Placed> {
        let mut padding = vec![0_u8; random_bytes];
        StdRng::seed_from_u64(0).fill(&mut padding[..]);
        for number in 0..count {
            let value = [format!("{name}-{number} ").as_bytes(), &padding].concat();
            let record = BaseRecord::with_opaque_to("t", Box::new(number));
            clients::send(&self.0, record.partition(0).payload(&value[..]));
        }
        self.0.flush(TIMEOUT).unwrap();
        let acknowledged = self.1.with(|it| std::mem::take(&mut it.acknowledged));
        assert_eq!(acknowledged.len(), count);
        let placed = |(number, _, offset)| (offset, format!("{name}-{number}"));
        acknowledged.into_iter().map(placed).collect()
    }

    fn commit(&self) {
        self.0.commit_transaction(TIMEOUT).unwrap();
    }
}
