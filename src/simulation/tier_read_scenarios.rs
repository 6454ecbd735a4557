//! How much consumers of any speed download through one core's cache. Sizes are 1/128 of a broker's.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::scheduler::{Clock, Process};
use ringmain_base::time::monotonic_now;
use ringmain_base::{LeaderEpoch, NodeId, Offset, PartitionKey, TimestampMs, TopicId};
use ringmain_io::executor;
use ringmain_io::sim::Simulation;
use ringmain_protocol::batch::{self, Compression};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_storage::BatchView;
use ringmain_tier::bucket::sim::AnyUpload;
use ringmain_tier::cache::{Cache, CacheHost, Found, RemoteRead};
use ringmain_tier::keys::{Place, Stamp};
use ringmain_tier::manifest::{Manifest, Meta, Object};
use ringmain_tier::store::{Listed, Store, StoreError};

const MIB: usize = 8 << 10;
const LATENCY_MS: u64 = 50;
const STAMP: Stamp = Stamp {
    generation: 0,
    leader_epoch: LeaderEpoch(2),
    broker_epoch: 1,
    serial: 1,
};

/// All partitions have the same single object.
struct Source {
    log: Bytes,
    meta: Bytes,
    manifest: Arc<Manifest>,
    /// The size of each request for batches.
    requests: RefCell<Vec<usize>>,
    in_flight: Cell<usize>,
    in_flight_max: Cell<usize>,
}

impl Source {
    /// Batches of one record, whose sizes are taken from `values` in turn.
    fn new(bytes: usize, values: &[usize]) -> Rc<Self> {
        let mut meta = Meta {
            stamp: STAMP,
            ranges: Vec::new(),
            aborted: Vec::new(),
            producers: Vec::new(),
        };
        let (mut log, mut object) = (Vec::new(), Object::empty_at(STAMP, Offset::ZERO));
        while log.len() < bytes {
            let value = vec![7; values[object.end.0 as usize % values.len()]];
            let mut builder = BatchBuilder::new(TimestampMs(1));
            builder.push(TimestampMs(1), None, Some(&value[..]), &[]);
            let mut built = BytesMut::from(&builder.build(Compression::None)[..]);
            batch::assign(&mut built, object.end, STAMP.leader_epoch);
            meta.add(&BatchView::whole(&built).unwrap(), 4 * MIB as u64);
            log.extend_from_slice(&built);
            (object.end, object.bytes) = (object.end.next(), log.len() as u64);
        }
        Rc::new(Self {
            log: log.into(),
            meta: meta.encode(),
            manifest: Arc::new(Manifest {
                stamp: STAMP,
                start: Offset::ZERO,
                end: object.end,
                end_epoch: STAMP.leader_epoch,
                objects: vec![object],
                epochs: vec![(STAMP.leader_epoch, Offset::ZERO)],
            }),
            requests: RefCell::default(),
            in_flight: Cell::new(0),
            in_flight_max: Cell::new(0),
        })
    }

    fn downloaded_bytes(&self) -> usize {
        self.requests.borrow().iter().sum()
    }
}

impl CacheHost for Source {
    type Store = Self;

    fn store(&self) -> &Self {
        self
    }

    /// Consumers poll.
    fn wake_fetches(&self, _: PartitionKey) {}

    fn needs_manifest(&self, _: PartitionKey, _: Stamp) -> bool {
        true
    }

    fn needs_object(&self, _: PartitionKey, _: Stamp) -> bool {
        true
    }
}

impl Store for Source {
    type Upload = AnyUpload;

    async fn get<T: Send + 'static>(
        &self,
        _: String,
        range: Option<Range<u64>>,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<T, StoreError> {
        let batches = range.map(|it| self.log.slice(it.start as usize..it.end as usize));
        self.requests
            .borrow_mut()
            .extend(batches.as_ref().map(Bytes::len));
        self.in_flight.update(|it| it + 1);
        self.in_flight_max.update(|it| it.max(self.in_flight.get()));
        sleep(LATENCY_MS).await;
        self.in_flight.update(|it| it - 1);
        Ok(decode(batches.unwrap_or_else(|| self.meta.clone())).unwrap())
    }

    async fn put(&self, _: String, _: Bytes) -> Result<(), StoreError> {
        unreachable!("a cache only reads")
    }

    fn upload(&self, _: String) -> AnyUpload {
        unreachable!("a cache only reads")
    }

    async fn list(&self, _: String) -> Result<Vec<Listed>, StoreError> {
        unreachable!("a cache only reads")
    }

    async fn delete(&self, _: Vec<String>) -> Result<(), StoreError> {
        unreachable!("a cache only reads")
    }
}

struct Consumer<'a> {
    source: &'a Source,
    cache: &'a Cache<Source>,
    /// As in a fetch session, a partition that got records goes last.
    order: Vec<i32>,
    /// Offset and position.
    next: BTreeMap<i32, (Offset, usize)>,
}

impl<'a> Consumer<'a> {
    fn new(source: &'a Source, cache: &'a Cache<Source>, partitions: Range<i32>) -> Self {
        Self {
            source,
            cache,
            order: partitions.collect(),
            next: BTreeMap::new(),
        }
    }

    fn read_bytes(&self) -> usize {
        self.next.values().map(|it| it.1).sum()
    }

    /// Returns as soon as any records were read, while the other partitions' loads continue.
    async fn fetch(&mut self) {
        let before = self.read_bytes();
        loop {
            self.cache.trim();
            for partition in self.order.clone() {
                self.read(partition);
            }
            if self.read_bytes() > before {
                return;
            }
            sleep(LATENCY_MS / 2).await;
        }
    }

    async fn finish(&mut self, pauses_ms: &[u64]) {
        for pause_ms in pauses_ms.iter().cycle() {
            self.fetch().await;
            if self.order.is_empty() {
                return;
            }
            sleep(*pause_ms).await;
        }
    }

    fn read(&mut self, partition: i32) {
        let (source, next) = (self.source, self.next.entry(partition).or_default());
        let place = Place {
            cluster_id: "c".into(),
            key: PartitionKey {
                topic_id: TopicId::ZERO,
                partition,
            },
            generation: STAMP.generation,
            origins: Vec::new(),
        };
        let request = RemoteRead {
            offset: next.0,
            visible_end: source.manifest.end,
            local_start: source.manifest.end,
            bytes_max: MIB,
            at_least_one: true,
            load_bytes: MIB,
        };
        let found = self.cache.read(&place, Some(&source.manifest), request);
        if let Found::Batches { bytes, end, .. } = found.unwrap() {
            assert!(source.log[next.1..].starts_with(&bytes), "at {next:?}");
            *next = (end, next.1 + bytes.len());
            self.order.retain(|it| *it != partition);
            self.order
                .extend((end < source.manifest.end).then_some(partition));
        }
    }
}

async fn sleep(ms: u64) {
    executor::sleep(Duration::from_millis(ms)).await;
}

fn run(scenario: impl Future<Output = ()> + 'static) {
    let (clock, is_done) = (Clock(Simulation::new(1)), Rc::new(Cell::new(false)));
    let (process, done) = (Process::new(&clock, NodeId(1)), Rc::clone(&is_done));
    process.spawn(async move {
        scenario.await;
        done.set(true);
    });
    while !is_done.get() {
        assert!(
            clock.0.step(Duration::from_secs(100_000)).is_some(),
            "a consumer is stuck"
        );
    }
    clock.0.end();
}

#[test]
#[ignore = "gate"]
fn a_consumer_of_any_pace_downloads_little_more_than_it_reads() {
    let batches: [&[usize]; 4] = [
        &[500],
        &[MIB * 6 / 10],
        &[2 * MIB],
        &[900, 3_000, 40, 1_700, 2_200],
    ];
    let paces: [&[u64]; 5] = [&[1], &[700], &[3_000], &[300_000], &[1, 1, 1, 1, 1, 40_000]];
    for (partitions, cache_mib, log_mib) in [(1, 64, 100), (24, 64, 12), (24, 8, 12)] {
        for (values, pauses_ms) in batches
            .into_iter()
            .flat_map(|it| paces.map(|pace| (it, pace)))
        {
            run(async move {
                let source = Source::new(log_mib * MIB, values);
                let cache = Cache::new(Rc::clone(&source), cache_mib * MIB);
                let mut consumer = Consumer::new(&source, &cache, 0..partitions);
                consumer.finish(pauses_ms).await;
                let ratio = source.downloaded_bytes() as f64 / consumer.read_bytes() as f64;
                let row = (partitions, cache_mib, values, pauses_ms);
                assert!(ratio <= 1.3, "{ratio}: {row:?}");
            });
        }
    }
}

#[test]
fn a_consumer_can_stop_anywhere_without_much_waste() {
    for (partitions, fetches, pause_ms) in [(1, 90, 1), (24, 12, 3_000)] {
        run(async move {
            let source = Source::new(100 * MIB, &[500]);
            let cache = Cache::new(Rc::clone(&source), 64 * MIB);
            let mut consumer = Consumer::new(&source, &cache, 0..partitions);
            for fetch in 0..fetches {
                consumer.fetch().await;
                let ratio = source.downloaded_bytes() as f64 / consumer.read_bytes() as f64;
                assert!(ratio <= 1.3, "{ratio} after fetch {fetch} of {partitions}");
                sleep(pause_ms).await;
            }
        });
    }
}

#[test]
fn a_fast_consumer_gets_whole_ranges_several_at_a_time() {
    run(async {
        let source = Source::new(400 * MIB, &[500]);
        let cache = Cache::new(Rc::clone(&source), 64 * MIB);
        Consumer::new(&source, &cache, 0..1).finish(&[1]).await;
        let requests = source.requests.borrow().len();
        assert_eq!(source.downloaded_bytes(), source.log.len());
        assert!(requests <= 115, "{requests}");
        assert!(
            source.in_flight_max.get() >= 8,
            "{:?}",
            source.in_flight_max
        );
    });
}

#[test]
fn a_fast_consumer_leaves_a_slow_one_what_was_loaded_for_it() {
    run(async {
        let source = Source::new(400 * MIB, &[500]);
        let cache = Cache::new(Rc::clone(&source), 64 * MIB);
        let mut slow = Consumer::new(&source, &cache, 0..1);
        slow.fetch().await;
        slow.read(0);
        let before = slow.read_bytes();
        sleep(20_000).await;
        Consumer::new(&source, &cache, 1..2).finish(&[1]).await;
        slow.read(0);
        assert!(slow.read_bytes() > before);
    });
}

#[test]
fn abandoned_loads_delay_others_only_briefly() {
    run(async {
        let source = Source::new(4 * MIB, &[500]);
        let cache = Cache::new(Rc::clone(&source), 8 * MIB);
        Consumer::new(&source, &cache, 0..50).fetch().await;
        Consumer::new(&source, &cache, 50..51).fetch().await;
        assert!(monotonic_now() < Duration::from_secs(6));
    });
}
