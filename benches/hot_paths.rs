//! Each step that a record batch goes through on a core, measured in isolation:
//! `cargo bench -p ringmain --bench hot_paths`.
//!
//! One core at 1 GB/s handles about 4,000 batches of 256 KiB per second, or 60,000 of 16 KiB. The steps that read the
//! bytes (CRC, records) have a cost per byte, and all others a cost per batch.

mod engine;

use std::collections::VecDeque;
use std::hint::black_box;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use kafka_protocol::messages::{self, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use ringmain_base::schema_ids::{SchemaValidation, SubjectStrategy};
use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerSession, TimestampMs};
use ringmain_engine::partition::producers::{AppendedBatch, ProducerStates};
use ringmain_io::blocks::BlockPool;
use ringmain_io::executor::{ExecutorSettings, spawn};
use ringmain_io::sim_disk::SimRandom;
use ringmain_protocol::batch::{BatchHeader, Compression, assign};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::fetch::{
    FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopicResponse, TopicRef,
    encode_response,
};
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::ingest::Ingest;
use ringmain_protocol::leader_hints::LeaderHints;
use ringmain_protocol::produce::ProduceRequest;
use ringmain_protocol::records::{ValidationRules, validate};
use ringmain_storage::index::{IndexedBatch, SegmentIndex};

use engine::{Engine, Failure, NOW, placed};

const RECORD_BYTES: usize = 1024;
const PARTITIONS: i32 = 8;
const RULES: ValidationRules = ValidationRules {
    produce_version: 9,
    batch_bytes_max: 1 << 20,
    keys_required: false,
    log_append_time: false,
    timestamp_before_ms_max: i64::MAX,
    timestamp_after_ms_max: 3_600_000,
    now: NOW,
};

criterion_group!(
    hot_paths, checksums, batches, schema_ids, copies, appends, requests, producers, indexes
);
criterion_main!(hot_paths);

/// Returns a batch of 1 KiB records that compress to about half their size.
fn batch(records: usize, compression: Compression) -> Bytes {
    sized_batch(records, RECORD_BYTES, compression)
}

fn sized_batch(records: usize, record_bytes: usize, compression: Compression) -> Bytes {
    let mut builder = BatchBuilder::new(NOW);
    let mut random = SimRandom::new(0);
    for _ in 0..records {
        let mut value = Vec::with_capacity(record_bytes + 32);
        while value.len() < record_bytes {
            let reading = random.next_u64();
            value.extend_from_slice(format!("{{\"reading\":\"{reading:016x}\"}}").as_bytes());
        }
        value.truncate(record_bytes);
        builder.push(NOW, None, Some(&value), &[]);
    }
    builder.build(compression)
}

fn checksums(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("crc32c");
    for len in [1 << 10, 256 << 10] {
        let bytes = vec![7; len];
        group.throughput(Throughput::Bytes(len as u64));
        group.bench_function(BenchmarkId::from_parameter(len), |bencher| {
            bencher.iter(|| crc32c::crc32c(black_box(&bytes)));
        });
    }
    group.finish();
}

/// The operations on one batch: header, checksum, records and offset.
fn batches(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("batch");
    let large = batch(250, Compression::None);
    group.bench_function("header", |bencher| {
        bencher.iter(|| BatchHeader::parse(black_box(&large)));
    });
    group.bench_function("assign_offset", |bencher| {
        let mut bytes = large.to_vec();
        bencher.iter(|| assign(black_box(&mut bytes), Offset(12_345), LeaderEpoch(3)));
    });
    for records in [1, 15, 250] {
        let bytes = batch(records, Compression::None);
        group.throughput(Throughput::Bytes(bytes.len() as u64));
        group.bench_with_input(
            BenchmarkId::new("crc", records),
            &bytes,
            |bencher, bytes| {
                bencher.iter(|| BatchHeader::parse_checked(black_box(bytes)));
            },
        );
    }
    for compression in [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        // The second is a Java producer's default batch, full of small records.
        for (case, bytes) in [
            ("validate", batch(250, compression)),
            ("validate_16_kib", sized_batch(148, 100, compression)),
        ] {
            validate(&bytes, &RULES).expect("the batch is sound");
            group.throughput(Throughput::Bytes(bytes.len() as u64));
            let name = format!("{compression:?}").to_lowercase();
            group.bench_function(BenchmarkId::new(case, name), |bencher| {
                bencher.iter(|| validate(black_box(&bytes), &RULES));
            });
        }
    }
    group.finish();
}

/// What schema validation adds to the ingest of a Java producer's default batch, full of small records with one id.
fn schema_ids(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("ingest");
    let (mut builder, mut value) = (BatchBuilder::new(NOW), [7; 100]);
    value[0] = 0;
    for _ in 0..148 {
        builder.push(NOW, None, Some(&value), &[]);
    }
    let bytes = builder.build(Compression::None);
    group.throughput(Throughput::Bytes(bytes.len() as u64));
    for (case, value) in [
        ("without_ids", None),
        ("with_ids", Some(SubjectStrategy::TopicName)),
    ] {
        let ingest = Ingest {
            rules: RULES,
            record_bytes_max: None,
            compression: None,
            level: None,
            schema_validation: SchemaValidation { key: None, value },
        };
        group.bench_function(case, |bencher| {
            let run = |records| ingest.run(records).expect("the batch is sound");
            bencher.iter_batched(|| BytesMut::from(&bytes[..]), run, BatchSize::LargeInput);
        });
    }
    group.finish();
}

/// Copies a large batch into its write buffer, while retaining as much memory as the newest batches would.
fn copies(criterion: &mut Criterion) {
    const BATCH_BYTES: usize = 1 << 20;
    const HELD: usize = 250;
    let batch = vec![0x5a; BATCH_BYTES];
    let mut group = criterion.benchmark_group("copy_1_mib");
    group.throughput(Throughput::Bytes(BATCH_BYTES as u64));
    group.bench_function("blocks", |bencher| {
        let pool = BlockPool::new(256 * BATCH_BYTES);
        let mut held = VecDeque::new();
        bencher.iter(|| {
            let mut blocks = pool.buffer(0, BATCH_BYTES);
            blocks.push(&batch);
            held.push_back(blocks);
            if held.len() > HELD {
                held.pop_front();
            }
        });
    });
    group.bench_function("ordinary", |bencher| {
        let mut targets = vec![vec![1; BATCH_BYTES]; HELD];
        let mut next = (0..HELD).cycle();
        bencher.iter(|| {
            let target = &mut targets[next.next().unwrap_or_default()];
            black_box(target).copy_from_slice(&batch);
        });
    });
    group.finish();
}

/// The synchronous part of an append. Waits for the disk are not timed.
fn appends(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("append");
    group.sample_size(10); // each sample has its own log
    for records in [1, 15, 250] {
        let bytes = batch(records, Compression::None);
        group.throughput(Throughput::Bytes(bytes.len() as u64));
        group.bench_function(BenchmarkId::from_parameter(records), |bencher| {
            bencher.iter_custom(|count| {
                append(&bytes, records as i64, count).expect("the log takes it")
            });
        });
    }
    group.finish();
}

/// How long `count` appends of one batch took together.
fn append(batch: &Bytes, records: i64, count: u64) -> Result<Duration, Failure> {
    /// The bytes appended between two waits for the disk.
    const UNFLUSHED_BYTES: usize = 4 << 20;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let settings = ExecutorSettings {
        name: "append".to_owned(),
        ..ExecutorSettings::default()
    };
    let (path, batch) = (dir.path().to_owned(), batch.clone());
    let executor = spawn(settings, true, move || async move {
        let engine = Engine::start(path, 16 << 20).await?;
        let log = engine.open("log", None).await?;
        let mut took = Duration::ZERO;
        let mut unflushed_bytes = 0;
        for _ in 0..count {
            let placed = placed(&log, batch.clone(), records);
            let started = Instant::now();
            log.append(placed, NOW)?;
            took += started.elapsed();
            unflushed_bytes += batch.len();
            if unflushed_bytes >= UNFLUSHED_BYTES {
                log.wait_durable(log.log_end_offset()).await?;
                unflushed_bytes = 0;
            }
        }
        log.close().await?;
        engine.stop().await;
        Ok::<_, Failure>(took)
    })?;
    executor.join()?
}

/// The request and response framing around the batches. Batches must not be copied, so the times hold for batches of
/// any size.
fn requests(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("request");
    let header = |api_key, api_version| RequestHeader {
        api_key,
        api_version,
        correlation_id: 1,
        client_id: None,
        body_start: 0,
    };
    let produce = produce_body(&batch(15, Compression::None));
    group.bench_function("decode_produce_8_partitions", |bencher| {
        bencher.iter_batched(
            || produce.clone(),
            |body| ProduceRequest::decode(body, &header(0, 9)),
            BatchSize::SmallInput,
        );
    });
    let fetch = fetch_body();
    group.bench_function("decode_fetch_8_partitions", |bencher| {
        bencher.iter(|| FetchRequest::decode(black_box(&fetch), 12));
    });
    let records = batch(250, Compression::None);
    group.bench_function("encode_fetch_8_partitions", |bencher| {
        bencher.iter_batched(
            || fetch_response(&records),
            |response| encode_response(&header(1, 12), response, &LeaderHints::default()),
            BatchSize::SmallInput,
        );
    });
    group.finish();
}

fn topic_name() -> TopicName {
    TopicName(StrBytes::from_static_str("hot-paths"))
}

fn encoded(message: &impl Encodable, version: i16) -> BytesMut {
    let mut body = BytesMut::new();
    message
        .encode(&mut body, version)
        .expect("the message suits its version");
    body
}

fn produce_body(records: &Bytes) -> BytesMut {
    use messages::produce_request::{PartitionProduceData, TopicProduceData};
    let partitions = (0..PARTITIONS).map(|index| {
        PartitionProduceData::default()
            .with_index(index)
            .with_records(Some(records.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(topic_name())
        .with_partition_data(partitions.collect());
    let request = messages::ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic]);
    encoded(&request, 9)
}

fn fetch_body() -> BytesMut {
    use messages::fetch_request::{FetchPartition, FetchTopic};
    let partitions = (0..PARTITIONS).map(|index| {
        FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(1_000_000)
            .with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default()
        .with_topic(topic_name())
        .with_partitions(partitions.collect());
    let request = messages::FetchRequest::default()
        .with_max_wait_ms(500)
        .with_max_bytes(8 << 20)
        .with_topics(vec![topic]);
    encoded(&request, 12)
}

fn fetch_response(records: &Bytes) -> FetchResponse<Bytes> {
    let partitions = (0..PARTITIONS).map(|partition| FetchPartitionResponse {
        partition,
        error_code: 0,
        high_watermark: Offset(2_000_000),
        last_stable_offset: Offset(2_000_000),
        log_start_offset: Offset::ZERO,
        aborted: None,
        records: records.clone(),
        record_bytes: records.len(),
    });
    let topic = FetchTopicResponse {
        topic: TopicRef::Name("hot-paths".to_owned()),
        partitions: partitions.collect(),
    };
    FetchResponse {
        error_code: 0,
        session_id: 0,
        topics: vec![topic],
    }
}

/// The sequence check of an idempotent producer, with few and with many producers.
fn producers(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("producer");
    for count in [1_i64, 10_000] {
        group.bench_function(BenchmarkId::new("check_and_update", count), |bencher| {
            let mut states = ProducerStates::new();
            let mut turn = 0_i64;
            bencher.iter(|| {
                let producer_id = ProducerId(turn % count);
                let sequence = ((turn / count) & i64::from(i32::MAX)) as i32;
                let epoch = ProducerEpoch(0);
                let session = ProducerSession {
                    id: producer_id,
                    epoch,
                };
                let verdict = states.check(session, sequence, sequence, false);
                let batch = AppendedBatch {
                    producer_id,
                    epoch,
                    last_sequence: sequence,
                    base_offset: Offset(turn),
                    last_offset: Offset(turn),
                    timestamp: NOW,
                    is_transactional: false,
                };
                states.update(batch, NOW);
                turn += 1;
                verdict
            });
        });
    }
    group.finish();
}

/// The indexes of a full segment: 1 GiB of batches of 16 KiB, an entry each.
fn indexes(criterion: &mut Criterion) {
    const BATCH_BYTES: u64 = 16 << 10;
    const BATCH_RECORDS: i64 = 15;
    let batches = (1 << 30) / BATCH_BYTES;
    let fill = |index: &mut SegmentIndex, at: u64| {
        let batch = IndexedBatch {
            last_offset: Offset((at as i64 + 1) * BATCH_RECORDS - 1),
            position: at * BATCH_BYTES,
            len: BATCH_BYTES as usize,
            max_timestamp: TimestampMs(NOW.0 + at as i64),
        };
        index.note(batch, 4096);
    };
    let mut group = criterion.benchmark_group("index");
    group.bench_function("note", |bencher| {
        let mut index = SegmentIndex::new(Offset::ZERO);
        let mut at = 0;
        bencher.iter(|| {
            if at == batches {
                index = SegmentIndex::new(Offset::ZERO);
                at = 0;
            }
            fill(&mut index, at);
            at += 1;
        });
    });
    let mut index = SegmentIndex::new(Offset::ZERO);
    (0..batches).for_each(|at| fill(&mut index, at));
    group.bench_function("find_offset", |bencher| {
        let mut offset = 1_i64;
        bencher.iter(|| {
            // Random access, like the fetches of many consumers.
            offset = (offset * 48_271) % (batches as i64 * BATCH_RECORDS);
            index.position_at_or_before(black_box(Offset(offset)))
        });
    });
    group.finish();
}
