//! Measures batches and their records. Counts are weighted, so they are not whole numbers.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hasher};
use std::io::Read;
use std::ops::{Range, RangeInclusive};

use super::advice::{BATCH_BYTES_DEFAULT, BATCH_BYTES_LARGE, BATCH_LIMITS, LINGERS_MS};
use super::window::length;
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_protocol::batch::{BatchHeader, Compression};
use ringmain_protocol::compression::{compress, decompressor};
use ringmain_protocol::contents::{BatchContents, ContentsError};

/// If a batch decompresses to more than this, only its header is measured.
pub(super) const EXPANDED_BYTES_MAX: u64 = 32 << 20;
/// This many decompressed bytes count as one fetched byte towards the byte limit.
const EXPANSION_PER_COST: u64 = 16;
/// The most bytes that are test-compressed per batch, and the total after which a stratum's trials stop.
const TRIAL_BYTES_MAX: u64 = 256 << 10;
/// The most keys counted at a time. A key's fraction is underestimated by at most `2 / KEYS_MAX`.
const KEYS_MAX: usize = 2048;
const KEY_BYTES_SHOWN_MAX: usize = 100;
/// The most producers per stratum whose batching is simulated. The batches of others count as not mergeable.
const PRODUCERS_MAX: usize = 256;

/// Weighted values: exact below 2,048, and rounded down by at most 0.1 % above.
#[derive(Debug, Default)]
pub(super) struct Distribution {
    weights: BTreeMap<u64, f64>,
    pub max: u64,
}

impl Distribution {
    fn add(&mut self, value: u64, weight: f64) {
        let dropped_bits = (u64::BITS - value.leading_zeros()).saturating_sub(11);
        let rounded = value >> dropped_bits << dropped_bits;
        *self.weights.entry(rounded).or_default() += weight;
        self.max = self.max.max(value);
    }

    fn merge(&mut self, other: &Self, scale: f64) {
        for (value, weight) in &other.weights {
            self.add(*value, weight * scale);
        }
        self.max = self.max.max(other.max);
    }

    pub fn quantile(&self, quantile: f64) -> Option<u64> {
        let mut left = self.weights.values().sum::<f64>() * quantile;
        let found = self.weights.iter().find(|(_, weight)| {
            left -= **weight;
            left <= 0.0
        });
        found.map(|(value, _)| *value)
    }
}

#[derive(Debug)]
pub(super) struct KeyCount {
    pub records: f64,
    pub partition: i32,
    /// Empty unless keys are shown.
    pub start: Vec<u8>,
}

/// The most frequent keys by their hashes: a Misra-Gries summary.
#[derive(Debug, Default)]
pub(super) struct Keys(pub HashMap<u64, KeyCount>);

impl Keys {
    fn add(&mut self, hash: u64, records: f64, partition: i32, start: &[u8]) {
        let count = self.0.entry(hash).or_insert_with(|| KeyCount {
            records: 0.0,
            partition,
            start: start.to_vec(),
        });
        count.records += records;
        if self.0.len() > KEYS_MAX {
            let mut counts: Vec<f64> = self.0.values().map(|it| it.records).collect();
            let median = *counts
                .select_nth_unstable_by(KEYS_MAX / 2, f64::total_cmp)
                .1;
            self.0.retain(|_, it| {
                it.records -= median;
                it.records > 0.0
            });
        }
    }
}

/// For `BATCH_BYTES_DEFAULT` and `BATCH_BYTES_LARGE`, a value for each of [`LINGERS_MS`].
type PerSetting<T> = [[T; LINGERS_MS.len()]; 2];

/// Control batches count only as `offsets` and `markers`.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub offsets: f64,
    pub markers: f64,
    pub records: f64,
    pub batches: f64,
    pub bytes: f64,
    /// Batches without a producer id.
    pub anonymous_batches: f64,
    /// Stored bytes, in the order of `Compression::ALL`.
    pub codec_bytes: [f64; 5],
    /// The stored and decompressed size of the compressed batches that were decoded.
    pub compressed_bytes: [f64; 2],
    /// The stored size of the test-compressed batches, then their size with lz4 and with zstd.
    pub trial_bytes: [f64; 3],
    /// The records of the decoded batches. The next three fields count subsets of these.
    pub opened: f64,
    pub keyed: f64,
    pub tombstones: f64,
    pub mistimed: f64,
    /// The lowest and highest plausible timestamp.
    pub times_ms: Option<(i64, i64)>,
    pub batch_bytes: Distribution,
    pub batch_records: Distribution,
    pub record_bytes: Distribution,
    pub keys: Keys,
    /// Batches that look full, for each of [`BATCH_LIMITS`].
    pub full_batches: [f64; BATCH_LIMITS.len()],
    /// Batches that would have joined their producer's previous one.
    pub merged_batches: PerSetting<f64>,
}

impl Tally {
    pub fn merge(&mut self, other: Self, weight: f64) {
        let add = |sums: &mut [f64], parts: &[f64], weight: f64| {
            for (sum, part) in sums.iter_mut().zip(parts) {
                *sum += part * weight;
            }
        };
        self.offsets += other.offsets * weight;
        self.markers += other.markers * weight;
        self.records += other.records * weight;
        self.batches += other.batches * weight;
        self.bytes += other.bytes * weight;
        self.anonymous_batches += other.anonymous_batches * weight;
        self.opened += other.opened * weight;
        self.keyed += other.keyed * weight;
        self.tombstones += other.tombstones * weight;
        self.mistimed += other.mistimed * weight;
        add(&mut self.codec_bytes, &other.codec_bytes, weight);
        add(&mut self.compressed_bytes, &other.compressed_bytes, weight);
        add(&mut self.full_batches, &other.full_batches, weight);
        let merged = other.merged_batches.as_flattened();
        add(self.merged_batches.as_flattened_mut(), merged, weight);
        // Extrapolate the trial to all of the stratum's bytes.
        let trial_weight = weight * other.bytes / other.trial_bytes[0].max(1.0);
        add(&mut self.trial_bytes, &other.trial_bytes, trial_weight);
        if let Some(times) = other.times_ms {
            widen(&mut self.times_ms, times);
        }
        self.batch_bytes.merge(&other.batch_bytes, weight);
        self.batch_records.merge(&other.batch_records, weight);
        self.record_bytes.merge(&other.record_bytes, weight);
        for (hash, it) in other.keys.0 {
            (self.keys).add(hash, it.records * weight, it.partition, &it.start);
        }
    }
}

fn widen(times: &mut Option<(i64, i64)>, (first, last): (i64, i64)) {
    *times = Some(times.map_or((first, last), |it| (it.0.min(first), it.1.max(last))));
}

/// The batch that a producer would be filling under other settings.
#[derive(Debug, Clone, Copy, Default)]
struct OpenBatch {
    since_ms: i64,
    bytes: u64,
}

/// Measures consecutive batches within an offset range of a partition.
pub(super) struct Meter {
    pub tally: Tally,
    pub next: i64,
    /// The work so far, in bytes charged to the byte limit.
    pub cost_bytes: u64,
    pub damaged_batches: u64,
    pub oversized_batches: u64,
    partition: i32,
    end: i64,
    plausible_ms: RangeInclusive<i64>,
    trials_left: usize,
    shows_keys: bool,
    /// By producer id.
    open: HashMap<i64, PerSetting<OpenBatch>>,
}

impl Meter {
    pub fn new(
        partition: i32,
        offsets: Range<i64>,
        plausible_ms: RangeInclusive<i64>,
        trials: usize,
        shows_keys: bool,
    ) -> Self {
        Self {
            tally: Tally::default(),
            next: offsets.start,
            cost_bytes: 0,
            damaged_batches: 0,
            oversized_batches: 0,
            partition,
            end: offsets.end,
            plausible_ms,
            trials_left: trials,
            shows_keys,
            open: HashMap::new(),
        }
    }

    /// Measures the next batch of the log. Returns false if the caller should stop.
    pub fn add(&mut self, batch: &[u8]) -> bool {
        let Ok(header) = BatchHeader::parse_whole(batch) else {
            self.damaged_batches += 1;
            return false;
        };
        let (base, count) = (header.base_offset.0, header.last_offset_delta.max(0));
        let batch_end = base.saturating_add(i64::from(count) + 1);
        if batch_end <= self.next {
            return true;
        }
        // Offsets before the batch were removed by compaction.
        let passed = self.next..batch_end.min(self.end);
        let own = base.max(passed.start)..passed.end;
        self.next = passed.end;
        self.cost_bytes += batch.len() as u64;
        if BatchHeader::parse_checked(batch).is_err() {
            self.damaged_batches += 1;
            return self.next < self.end;
        }
        self.tally.offsets += length(&passed) as f64;
        if header.attributes.is_control() {
            self.tally.markers += length(&own) as f64;
            // A commit flushes the producer's pending batch.
            self.open.remove(&header.producer_id.0);
        } else if !own.is_empty() && header.record_count > 0 {
            // A fetch is more likely to start in a batch with many offsets. Counting only the part within the range
            // compensates for that.
            let part = length(&own) as f64 / (f64::from(count) + 1.0);
            self.add_data(batch, &header, own, part);
        }
        self.next < self.end
    }

    fn add_data(&mut self, batch: &[u8], header: &BatchHeader, own: Range<i64>, part: f64) {
        let (tally, bytes) = (&mut self.tally, batch.len() as u64);
        let codec = header.attributes.compression();
        tally.batches += part;
        tally.bytes += bytes as f64 * part;
        tally.batch_bytes.add(bytes, part);
        tally.batch_records.add(header.record_count as u64, part);
        if !header.has_producer() {
            tally.anonymous_batches += part;
        }
        if let Some(codec) = codec {
            tally.codec_bytes[codec.code() as usize] += bytes as f64 * part;
        }
        let before = tally.opened;
        let opened =
            BatchContents::read_without_crc_check(batch, EXPANDED_BYTES_MAX).and_then(|contents| {
                let plain_bytes = (BATCH_HEADER_BYTES + contents.records_bytes()) as u64;
                self.cost_bytes += (plain_bytes / EXPANSION_PER_COST).saturating_sub(bytes);
                Ok((plain_bytes, self.add_records(&contents, &own)?))
            });
        let (plain_bytes, times_ms) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                match error {
                    ContentsError::TooLarge(_) => self.oversized_batches += 1,
                    _ => self.damaged_batches += 1,
                }
                // Decompression may have failed at the very end, so charge the maximum.
                if codec != Some(Compression::None) {
                    self.cost_bytes += EXPANDED_BYTES_MAX / EXPANSION_PER_COST;
                }
                self.tally.records += f64::from(header.record_count) * part;
                return;
            }
        };
        let tally = &mut self.tally;
        tally.records += tally.opened - before;
        if codec != Some(Compression::None) {
            tally.compressed_bytes[0] += bytes as f64 * part;
            tally.compressed_bytes[1] += plain_bytes as f64 * part;
        }
        for (full, limit) in tally.full_batches.iter_mut().zip(BATCH_LIMITS) {
            if looks_full(limit, bytes, plain_bytes, header.record_count as u64) {
                *full += part;
            }
        }
        if let Some(times_ms) = times_ms {
            self.replay(header.producer_id.0, times_ms, plain_bytes, part);
        }
        if let Some(codec) = codec.filter(|_| self.trials_left > 0) {
            self.try_codecs(batch, codec, plain_bytes);
        }
    }

    /// Returns the lowest and highest plausible timestamp.
    fn add_records(
        &mut self,
        contents: &BatchContents<Cow<'_, [u8]>>,
        own: &Range<i64>,
    ) -> Result<Option<(i64, i64)>, ContentsError> {
        let (tally, mut times_ms) = (&mut self.tally, None);
        for record in contents.records() {
            let record = record?;
            if !own.contains(&record.offset.0) {
                continue;
            }
            tally.opened += 1.0;
            match self.plausible_ms.contains(&record.timestamp.0) {
                true => widen(&mut times_ms, (record.timestamp.0, record.timestamp.0)),
                false => tally.mistimed += 1.0,
            }
            let size = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
            let headers = record.headers.iter();
            let header_bytes: usize = headers.map(|(name, value)| name.len() + size(value)).sum();
            let bytes = size(record.key) + size(record.value) + header_bytes;
            tally.record_bytes.add(bytes as u64, 1.0);
            if let Some(key) = record.key {
                tally.keyed += 1.0;
                tally.tombstones += f64::from(u8::from(record.value.is_none()));
                let mut hasher = DefaultHasher::new();
                hasher.write(key);
                let shown = key.len().min(KEY_BYTES_SHOWN_MAX) * usize::from(self.shows_keys);
                (tally.keys).add(hasher.finish(), 1.0, self.partition, &key[..shown]);
            }
        }
        if let Some(times_ms) = times_ms {
            widen(&mut tally.times_ms, times_ms);
        }
        Ok(times_ms)
    }

    /// Finds the settings under which the batch would have joined the previous one of its producer.
    fn replay(&mut self, producer: i64, (first_ms, last_ms): (i64, i64), bytes: u64, part: f64) {
        if self.open.len() >= PRODUCERS_MAX && !self.open.contains_key(&producer) {
            return;
        }
        let open = self.open.entry(producer).or_default();
        for (size, limit) in [BATCH_BYTES_DEFAULT, BATCH_BYTES_LARGE].iter().enumerate() {
            for (linger, linger_ms) in LINGERS_MS.into_iter().enumerate() {
                let open = &mut open[size][linger];
                let joined_bytes = open.bytes + bytes - BATCH_HEADER_BYTES as u64;
                let is_in_time = first_ms >= open.since_ms && last_ms < open.since_ms + linger_ms;
                if is_in_time && joined_bytes <= *limit {
                    open.bytes = joined_bytes;
                    self.tally.merged_batches[size][linger] += part;
                } else {
                    (open.since_ms, open.bytes) = (first_ms, bytes);
                }
            }
        }
    }

    /// Compresses the batch on its own, as its producer would.
    fn try_codecs(&mut self, batch: &[u8], codec: Compression, plain_bytes: u64) {
        let mut plain = Vec::new();
        let read = decompressor(codec, &batch[BATCH_HEADER_BYTES..])
            .and_then(|it| it.take(TRIAL_BYTES_MAX).read_to_end(&mut plain));
        let sizes = [Compression::Lz4, Compression::Zstd].map(|it| compress(it, &plain[..]));
        let (Ok(1..), [Ok(lz4), Ok(zstd)]) = (read, sizes) else {
            return;
        };
        let header_bytes = BATCH_HEADER_BYTES as f64;
        let scale = (plain_bytes as f64 - header_bytes) / plain.len() as f64;
        let sums = &mut self.tally.trial_bytes;
        sums[0] += batch.len() as f64;
        sums[1] += header_bytes + lz4.len() as f64 * scale;
        sums[2] += header_bytes + zstd.len() as f64 * scale;
        self.trials_left = match sums[0] < TRIAL_BYTES_MAX as f64 && scale <= 1.0 {
            true => self.trials_left - 1,
            false => 0,
        };
    }
}

/// Whether another record would not have fitted a `batch.size` of `limit`. librdkafka applies it before compression,
/// and Java to an estimate of the compressed size.
fn looks_full(limit: u64, stored_bytes: u64, plain_bytes: u64, records: u64) -> bool {
    // A few large records are near some limit by chance.
    if records < 4 && limit != BATCH_BYTES_DEFAULT {
        return false;
    }
    let is_near =
        |bytes: u64, slack: u64| bytes <= limit && bytes + bytes / records + slack > limit;
    is_near(plain_bytes, 200 + limit / 100)
        || (stored_bytes < plain_bytes && is_near(stored_bytes, limit / 8))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
    use ringmain_protocol::batch::assign;
    use ringmain_protocol::builder::BatchBuilder;

    fn batch(offset: i64, records: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(TimestampMs(5));
        for _ in 0..records {
            builder.push(TimestampMs(5), None, Some(b"value"), &[]);
        }
        let mut bytes = builder.build(Compression::None).to_vec();
        assign(&mut bytes, Offset(offset), LeaderEpoch(0));
        bytes
    }

    #[test]
    fn partial_batches_gaps_and_damage_are_distinguished() {
        let mut meter = Meter::new(0, 2..30, 0..=10, 1, false);
        let mut damaged = batch(10, 5);
        damaged[BATCH_HEADER_BYTES + 3] ^= 1;
        let more = [batch(0, 4), batch(8, 2), damaged].map(|it| meter.add(&it));
        assert_eq!((more, meter.next), ([true; 3], 15));
        assert!(!meter.add(&[0; 70]));
        let tally = &meter.tally;
        assert_eq!(
            [tally.offsets, tally.records, tally.batches],
            [8.0, 4.0, 1.5]
        );
        assert_eq!(meter.damaged_batches, 2);
    }
}
