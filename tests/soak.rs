//! A soak test of everything at once: records are produced, read by a group whose members come and go, and removed by
//! retention and compaction, while partitions move between cores and the broker is stopped and killed. Then the broker
//! runs undisturbed, and memory, open files and latency must stay constant.
//!
//! `cargo test --profile checked --test soak` runs it for twenty seconds. An hour, with figures:
//! `RINGMAIN_SOAK_SECONDS=3600 cargo test --release -p ringmain --test soak -- --nocapture`. From an hour on,
//! latency that grows is a failure, too.

mod support;

#[path = "support/clients.rs"]
mod clients;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::message::BorrowedMessage;
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{ClientContext, Message};

use clients::Deliveries;
use support::batch::Batch;
use support::calls::{create_topic, create_topic_with, fetch_all, pin, produce_request};
use support::wire::{Wire, decode_response, encode_request};
use support::{Broker, Settings, eventually, lacks_own_process, pair_of_cores};

const CONFIG: &str = "log.retention.check.interval.ms = 1000
log.segment.delete.delay.ms = 1000
log.cleaner.backoff.ms = 1000
group.initial.rebalance.delay.ms = 100
ringmain.tail.cache.bytes = 8388608
";
const PARTITIONS: i32 = 4;
const KEYS: u64 = 1000;
/// Records per second, of 1 KiB each. Every eighth has a key and goes to the compacted topic.
const RECORDS: u64 = 4000;
const VALUE_BYTES: usize = 1000;
/// This bit is set in the number of a record that has a key.
const KEYED: usize = 1 << 40;
const MEMBERS: u64 = 2;
const MOVE_EVERY: Duration = Duration::from_secs(2);
/// Longer than any operation takes unless it is stuck.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The allowed fluctuation, in bytes and in files.
const MEMORY_SLACK: u64 = 48 << 20;
const FILES_SLACK: usize = 48;
/// In runs at least this long, the last windows must be as fast as the first.
const LONG: Duration = Duration::from_secs(3600);

/// The state that all threads share.
struct Shared {
    address: SocketAddr,
    is_over: AtomicBool,
    produced: AtomicU64,
    consumed: AtomicU64,
    /// The newest acknowledged number of each key.
    newest: Mutex<HashMap<u64, u64>>,
    /// Microseconds.
    latency: Mutex<Histogram<u64>>,
}

impl Shared {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

/// Returns a value that begins with the record's number.
fn value(number: u64) -> Vec<u8> {
    let mut value = vec![number as u8; VALUE_BYTES];
    value[..8].copy_from_slice(&number.to_be_bytes());
    value
}

fn number_of(value: &[u8]) -> u64 {
    let number = u64::from_be_bytes(value[..8].try_into().expect("eight bytes"));
    assert!(
        value == self::value(number),
        "record {number} has another value"
    );
    number
}

/// One writer for each partition, with sequence numbers: the record of number N gets offset N, whatever
/// happens to the broker.
fn produce_all(shared: &Shared) {
    let mut config = clients::config(&shared.address.to_string());
    config.set("enable.idempotence", "true");
    config.set("message.timeout.ms", "0");
    config.set("linger.ms", "5");
    let deliveries = Deliveries::default();
    let producer = clients::producer(&config, &deliveries);
    let mut next = [0_u64; PARTITIONS as usize];
    let mut keyed = 0;
    let started = Instant::now();
    for sent in 0.. {
        if shared.is_over() {
            break;
        }
        if sent % 8 == 0 {
            let key = (keyed % KEYS).to_be_bytes();
            let (value, number) = (value(keyed), Box::new(keyed as usize | KEYED));
            let record = BaseRecord::with_opaque_to("keyed", number);
            clients::send(
                &producer,
                record.partition(0).key(&key[..]).payload(&value[..]),
            );
            keyed += 1;
        } else {
            let partition = (sent % PARTITIONS as u64) as usize;
            let number = next[partition];
            next[partition] += 1;
            let value = value(number);
            let record = BaseRecord::with_opaque_to("records", Box::new(number as usize));
            let record = record.partition(partition as i32);
            clients::send(&producer, record.payload(&value[..]));
        }
        if sent % 64 == 0 {
            producer.poll(Duration::ZERO);
            note_acknowledged(shared, &deliveries);
            let due = started + Duration::from_secs(1) * (sent / 64) as u32 * 64 / RECORDS as u32;
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    }
    producer
        .flush(TIMEOUT)
        .expect("all records are acknowledged");
    note_acknowledged(shared, &deliveries);
}

fn note_acknowledged(shared: &Shared, deliveries: &Deliveries) {
    let delivered = deliveries.with(std::mem::take);
    assert!(delivered.failed.is_empty(), "{:?}", delivered.failed);
    shared
        .produced
        .fetch_add(delivered.acknowledged.len() as u64, Ordering::Relaxed);
    let mut newest = shared.newest.lock().unwrap();
    for (number, _, offset) in delivered.acknowledged {
        let is_keyed = number & KEYED != 0;
        let number = (number & !KEYED) as u64;
        assert_eq!(number as i64, offset, "a record is at another's offset");
        if is_keyed {
            let known = newest.entry(number % KEYS).or_default();
            *known = (*known).max(number);
        }
    }
}

/// Counts how often a member has lost or gained partitions.
#[derive(Default)]
struct Rebalances(AtomicU64);

impl ClientContext for Rebalances {}

impl ConsumerContext for Rebalances {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, _: &Rebalance<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Repeatedly joins the group, and consumes for a few seconds.
fn consume_all(shared: &Shared, member: u64) {
    let mut life = member;
    while !shared.is_over() {
        life += 1;
        let consumer: BaseConsumer<Rebalances> = clients::config(&shared.address.to_string())
            .set("group.id", "soak")
            .set("auto.offset.reset", "earliest")
            .set("auto.commit.interval.ms", "500")
            .set("check.crcs", "true")
            .create_with_context(Rebalances::default())
            .expect("a consumer");
        consumer.subscribe(&["records"]).expect("a subscription");
        let end = Instant::now() + Duration::from_secs(5 + life * 7 % 20);
        let (mut positions, mut rebalances) = (HashMap::new(), 0);
        while Instant::now() < end && !shared.is_over() {
            let polled = consumer.poll(Duration::from_millis(200));
            let count = consumer.context().0.load(Ordering::Relaxed);
            if std::mem::replace(&mut rebalances, count) != count {
                // Other members may have advanced in the meantime.
                positions.clear();
            }
            // Errors are transient, and occur while the broker is down.
            if let Some(Ok(message)) = polled {
                check(&consumer, &mut positions, &message);
                shared.consumed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Checks that each record is at its offset, and that only retention has removed records.
fn check(
    consumer: &BaseConsumer<Rebalances>,
    positions: &mut HashMap<i32, i64>,
    message: &BorrowedMessage<'_>,
) {
    let (partition, offset) = (message.partition(), message.offset());
    let number = number_of(message.payload().expect("a value"));
    assert_eq!(number as i64, offset, "partition {partition}");
    let due = positions.insert(partition, offset + 1).unwrap_or(offset);
    if offset > due {
        let asked = consumer.fetch_watermarks("records", partition, TIMEOUT);
        let (start, _) = asked.expect("the partition's start");
        assert!(
            start >= offset,
            "{due} to {offset} of partition {partition} are left out"
        );
    }
}

/// Measures the latency of single small batches.
fn probe(shared: &Shared) {
    let request = produce_request("probe", 0, -1, Batch::of(&["probe"]).build());
    let mut wire = None;
    while !shared.is_over() {
        let Some(open) = &mut wire else {
            wire = Wire::try_connect(shared.address).ok();
            thread::sleep(Duration::from_millis(20));
            continue;
        };
        let sent = Instant::now();
        let frame = open
            .send_frame(&encode_request(9, 1, &request))
            .and_then(|()| open.read_frame());
        let Ok(frame) = frame else {
            wire = None;
            continue;
        };
        let answer = decode_response::<kafka_protocol::messages::ProduceRequest>(9, 1, frame);
        if answer.responses[0].partition_responses[0].error_code == 0 {
            let took = sent.elapsed().as_micros() as u64;
            shared.latency.lock().unwrap().saturating_record(took);
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// The broker's resource usage at one time, and the latency since the previous sample.
#[derive(Debug, Clone, Copy)]
struct Sample {
    memory_bytes: u64,
    files: usize,
    p99: Duration,
}

struct Soak {
    cores: Option<[usize; 2]>,
    broker: Broker,
    shared: Arc<Shared>,
    started: Instant,
    last: (u64, u64),
    moves: usize,
}

impl Soak {
    /// Lets time pass, during which partitions move.
    fn wait(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            if let Some(cores) = self.cores {
                self.moves += 1;
                let core = cores[self.moves % 2];
                pin(
                    &mut self.broker.wire(),
                    "records",
                    &[core; PARTITIONS as usize],
                );
            }
            thread::sleep(MOVE_EVERY.min(end.saturating_duration_since(Instant::now())));
        }
    }

    /// Takes a sample. Fails if there is no progress, or if a key's newest record is gone.
    fn look(&mut self) -> Sample {
        let (produced, consumed) = (&self.shared.produced, &self.shared.consumed);
        let counts = || {
            (
                produced.load(Ordering::Relaxed),
                consumed.load(Ordering::Relaxed),
            )
        };
        eventually("records are produced and read", TIMEOUT, || {
            let now = counts();
            now.0 > self.last.0 && now.1 > self.last.1
        });
        self.last = counts();
        let due = self.shared.newest.lock().unwrap().clone();
        let mut found = HashMap::new();
        let batches = fetch_all(&mut self.broker.wire(), "keyed", 0, 0);
        for record in batches.iter().flat_map(|batch| &batch.records) {
            let number = number_of(record.value.as_ref().expect("a value"));
            found.insert(number % KEYS, number);
        }
        let missing = due
            .iter()
            .filter(|(key, number)| found.get(*key) < Some(*number));
        assert_eq!(
            missing.count(),
            0,
            "the newest records of some keys are gone"
        );
        let latency = std::mem::replace(&mut *self.shared.latency.lock().unwrap(), histogram());
        let quantile = |quantile| Duration::from_micros(latency.value_at_quantile(quantile));
        let open = std::fs::read_dir(format!("/proc/{}/fd", self.broker.pid()));
        let sample = Sample {
            memory_bytes: self.broker.memory_bytes("VmRSS"),
            files: open.expect("the broker's files").count(),
            p99: quantile(0.99),
        };
        println!(
            "{:6} s: {:4} MB, {:3} files, {:9} produced, {:9} read, {:6} kept of {KEYS} keys, p50 / p99 {:.1?} / {:.1?}",
            self.started.elapsed().as_secs(),
            sample.memory_bytes / 1_000_000,
            sample.files,
            self.last.0,
            self.last.1,
            batches
                .iter()
                .map(|batch| batch.records.len())
                .sum::<usize>(),
            quantile(0.5),
            sample.p99,
        );
        sample
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 600_000_000, 3).expect("the bounds are possible")
}

#[test]
fn everything_at_once_stays_right_and_does_not_grow() {
    if lacks_own_process("everything_at_once_stays_right_and_does_not_grow") {
        return;
    }
    let seconds =
        std::env::var("RINGMAIN_SOAK_SECONDS").map_or(20, |text| text.parse().expect("a number"));
    let length = Duration::from_secs(seconds);
    let broker = Settings::default().config(CONFIG).start();
    let mut wire = broker.wire();
    let kept = [
        ("retention.bytes", "33554432"),
        ("segment.bytes", "4194304"),
    ];
    create_topic_with(&mut wire, "records", PARTITIONS, &kept);
    let compacted = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    create_topic_with(&mut wire, "keyed", 1, &compacted);
    create_topic(&mut wire, "probe", 1);
    let shared = Arc::new(Shared {
        address: broker.address(),
        is_over: AtomicBool::new(false),
        produced: AtomicU64::new(0),
        consumed: AtomicU64::new(0),
        newest: Mutex::default(),
        latency: Mutex::new(histogram()),
    });
    let mut threads = Vec::new();
    for work in [produce_all as fn(&Shared), probe] {
        let shared = Arc::clone(&shared);
        threads.push(thread::spawn(move || work(&shared)));
    }
    for member in 0..MEMBERS {
        let shared = Arc::clone(&shared);
        threads.push(thread::spawn(move || consume_all(&shared, member)));
    }
    let mut soak = Soak {
        broker,
        shared,
        started: Instant::now(),
        last: (0, 0),
        moves: 0,
        cores: pair_of_cores(),
    };
    let is_alive = |threads: &[thread::JoinHandle<()>]| {
        assert!(
            !threads.iter().any(thread::JoinHandle::is_finished),
            "a promise is broken"
        );
    };
    // A third of the time with stops and kills, then four windows without.
    for turn in 0..4 {
        soak.wait(length / 12);
        soak.look();
        match turn % 2 {
            0 => soak.broker.restart(),
            _ => soak.broker.kill_and_restart(),
        }
        is_alive(&threads);
    }
    let mut windows = Vec::new();
    for _ in 0..4 {
        soak.wait(length / 6);
        windows.push(soak.look());
        is_alive(&threads);
    }
    soak.shared.is_over.store(true, Ordering::Relaxed);
    for thread in threads {
        thread.join().expect("no promise is broken");
    }
    let (first, last) = (windows[0], windows[3]);
    let slowdown = last.p99.as_secs_f64() / first.p99.as_secs_f64();
    println!("the last p99 is {slowdown:.2} times the first");
    assert!(
        last.memory_bytes <= first.memory_bytes + MEMORY_SLACK,
        "memory grows: {windows:?}"
    );
    assert!(
        last.files <= first.files + FILES_SLACK,
        "files stay open: {windows:?}"
    );
    assert!(
        length < LONG || slowdown <= 1.5,
        "it becomes slower: {windows:?}"
    );
    soak.broker.stop();
}
