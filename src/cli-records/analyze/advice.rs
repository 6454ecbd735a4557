//! Recommends producer settings from the figures. A rule stops applying once its advice is followed.

use serde::Serialize;

use super::report::Skew;
use ringmain_base::text::{grouped, percent};
use ringmain_base::units::show_bytes;

/// The values of `linger.ms` that are considered.
pub(super) const LINGERS_MS: [i64; 5] = [5, 10, 20, 50, 100];
/// Java's default `batch.size`, and the one that is suggested instead.
pub(super) const BATCH_BYTES_DEFAULT: u64 = 16 << 10;
pub(super) const BATCH_BYTES_LARGE: u64 = 256 << 10;
/// The values of `batch.size` that are recognised, the likeliest first. Raising a higher one gains little.
pub(super) const BATCH_LIMITS: [u64; 10] = [
    BATCH_BYTES_DEFAULT,
    32 << 10,
    64 << 10,
    128 << 10,
    8 << 10,
    4 << 10,
    100_000,
    50_000,
    20_000,
    10_000,
];

const SAMPLED_RECORDS_MIN: u64 = 100;
/// Below this rate, batches cost a broker too little to justify added latency.
const BATCHES_PER_SECOND_MIN: f64 = 10.0;
/// Bursts can have a low mean rate, or none. Saving this many batches is worthwhile at any rate.
const SAVED_BATCHES_MIN: f64 = 1000.0;
const SMALL_BATCH_BYTES: f64 = 8192.0;
/// The factor by which the number of batches must fall.
const BATCH_GAIN_MIN: f64 = 2.0;
/// The shortest linger that achieves this fraction of the longest linger's gain is chosen.
const GAIN_SHARE_MIN: f64 = 0.8;
/// Compression is suggested if it saves `SAVING_MIN` of the bytes, and advised against if it saves less than
/// `USELESS_SAVING_MAX`.
const SAVING_MIN: f64 = 0.2;
const USELESS_SAVING_MAX: f64 = 0.05;
/// zstd costs more CPU time than lz4, so its output must be at most this fraction of lz4's.
const ZSTD_SIZE_MAX: f64 = 0.75;
const SKEW_RATIO_MIN: f64 = 2.0;
/// How often the busiest partition must have been chosen before its lead is more than chance.
const SKEW_DRAWS_MIN: f64 = 50.0;
/// Derived from librdkafka's default `sticky.partitioning.linger.ms`.
const STICKY_CHOICES_PER_SECOND: f64 = 100.0;

/// Sizes are means of stored bytes.
#[derive(Debug, Clone)]
pub(super) struct Evidence {
    pub sampled_records: u64,
    pub records: u64,
    pub records_per_batch: f64,
    pub batch_bytes: f64,
    /// The number of batches in the range. `None` if their timing is unknown.
    pub timed_batches: Option<f64>,
    /// Also `None` if the range is too short.
    pub batches_per_second: Option<f64>,
    /// The fraction of batches without a producer id, whose producers cannot be distinguished.
    pub anonymous_share: f64,
    /// The factor by which the number of batches would fall: for the default and the large batch size, and each of
    /// [`LINGERS_MS`].
    pub batch_gains: [[f64; LINGERS_MS.len()]; 2],
    /// The `batch.size` that most batches appear to fill, and the fraction of batches that fill it.
    pub limit_bytes: u64,
    pub full_share: f64,
    /// The topic's `max.message.bytes`.
    pub batch_bytes_max: Option<u64>,
    pub is_recompressed: bool,
    pub uncompressed_share: f64,
    pub compression_ratio: Option<f64>,
    /// The size with lz4 and with zstd, relative to the stored size.
    pub trial_sizes: Option<[f64; 2]>,
    pub partitions: usize,
    pub skew: Option<Skew>,
    pub keyed_share: f64,
    /// The fraction of all records that have the busiest partition's hottest key.
    pub hot_key_share: f64,
}

impl Evidence {
    fn is_keyed(&self) -> bool {
        self.keyed_share >= 0.5
    }
}

#[derive(Debug, Serialize)]
pub struct Advice {
    /// `linger.ms`, `batch.size`, `compression.type`, `key` or `partitioner`.
    pub setting: &'static str,
    pub reason: String,
    pub java: String,
    pub librdkafka: String,
    pub gain: String,
}

impl Advice {
    fn for_both(setting: &'static str, reason: String, change: String, gain: String) -> Self {
        Self {
            setting,
            reason,
            java: change.clone(),
            librdkafka: change,
            gain,
        }
    }
}

/// `None` if there are too few records to judge.
pub(super) fn advise(evidence: &Evidence) -> Option<Vec<Advice>> {
    if evidence.sampled_records < SAMPLED_RECORDS_MIN {
        return None;
    }
    let batching = batch_size(evidence).or_else(|| linger(evidence));
    let compression = match evidence.is_recompressed {
        true => None,
        // Larger batches may compress although the current ones do not.
        false => compress(evidence).or_else(|| decompress(evidence).filter(|_| batching.is_none())),
    };
    let all = [batching, compression, spread(evidence)];
    Some(all.into_iter().flatten().collect())
}

/// Returns the linger to suggest, and a description of the gain.
fn best_linger(evidence: &Evidence, gains: [f64; LINGERS_MS.len()]) -> Option<(i64, String)> {
    let batches = evidence.timed_batches?;
    let wanted = (gains.into_iter().fold(0.0, f64::max) * GAIN_SHARE_MIN).max(BATCH_GAIN_MIN);
    let (linger_ms, gain) = LINGERS_MS
        .into_iter()
        .zip(gains)
        .find(|it| it.1 >= wanted)?;
    let assumption = match evidence.anonymous_share > 0.5 {
        true => ", if each partition has one producer (these have no producer id)",
        false => "",
    };
    let fewer = match evidence.batches_per_second {
        Some(rate) if rate >= BATCHES_PER_SECOND_MIN => format!(
            "{} batches/s instead of {}",
            grouped((rate / gain).max(1.0).round() as u64),
            grouped(rate.round() as u64)
        ),
        _ if batches - batches / gain >= SAVED_BATCHES_MIN => {
            format!("{} times fewer batches", grouped(gain.round() as u64))
        }
        _ => return None,
    };
    let text = format!("about {fewer}, for up to {linger_ms} ms more latency{assumption}");
    Some((linger_ms, text))
}

fn batch_size(evidence: &Evidence) -> Option<Advice> {
    let is_allowed = (evidence.batch_bytes_max).is_none_or(|it| it >= BATCH_BYTES_LARGE);
    if evidence.full_share < 0.5 || !is_allowed {
        return None;
    }
    let (linger_ms, gain) = best_linger(evidence, evidence.batch_gains[1])?;
    let change = format!("batch.size={BATCH_BYTES_LARGE} and linger.ms={linger_ms}");
    Some(Advice {
        setting: "batch.size",
        reason: format!(
            "{} of the batches are full at a limit of {}",
            percent(evidence.full_share),
            show_bytes(evidence.limit_bytes)
        ),
        java: format!("{change}; buffer.memory must hold a batch for each partition"),
        librdkafka: change,
        gain,
    })
}

fn linger(evidence: &Evidence) -> Option<Advice> {
    if evidence.batch_bytes >= SMALL_BATCH_BYTES {
        return None;
    }
    let (linger_ms, gain) = best_linger(evidence, evidence.batch_gains[0])?;
    let reason = format!(
        "batches are small ({}, {:.1} records on average), although records arrive fast enough to fill larger ones",
        show_bytes(evidence.batch_bytes as u64),
        evidence.records_per_batch
    );
    let change = format!("linger.ms={linger_ms}, and do not wait for each send");
    Some(Advice::for_both("linger.ms", reason, change, gain))
}

/// Returns the fraction that compression currently saves, if most bytes are compressed to little effect.
fn useless_saving(evidence: &Evidence) -> Option<f64> {
    let saving = 1.0 - 1.0 / evidence.compression_ratio?;
    (evidence.uncompressed_share < 0.5 && saving < USELESS_SAVING_MAX).then_some(saving.max(0.0))
}

fn compress(evidence: &Evidence) -> Option<Advice> {
    let [lz4, zstd] = evidence.trial_sizes?;
    let (codec, size) = match 1.0 - lz4 >= SAVING_MIN && zstd > lz4 * ZSTD_SIZE_MAX {
        true => ("lz4", lz4),
        false => ("zstd", zstd),
    };
    let reason = match useless_saving(evidence) {
        _ if 1.0 - size < SAVING_MIN => return None,
        Some(saving) => format!("the present codec saves only {}", percent(saving)),
        None if evidence.uncompressed_share < 0.5 => return None,
        None => format!(
            "{} of the bytes are not compressed",
            percent(evidence.uncompressed_share)
        ),
    };
    let gain = format!(
        "about {} fewer bytes on the network and on disk, in a trial on the sample",
        percent(1.0 - size)
    );
    let change = format!("compression.type={codec}");
    Some(Advice::for_both("compression.type", reason, change, gain))
}

fn decompress(evidence: &Evidence) -> Option<Advice> {
    let saving = percent(useless_saving(evidence)?);
    Some(Advice::for_both(
        "compression.type",
        format!("compression saves only {saving} of the bytes"),
        "compression.type=none".to_owned(),
        format!("no CPU time for compression in producers and consumers, for {saving} more bytes"),
    ))
}

fn high_skew(evidence: &Evidence) -> Option<Skew> {
    // With two partitions, neither can have more than twice the mean.
    let ratio_min = SKEW_RATIO_MIN.min(0.8 * evidence.partitions as f64);
    evidence.skew.filter(|it| it.ratio >= ratio_min)
}

/// Whether skew is high, but producers chose a partition too few times to rule out chance.
pub(super) fn may_be_skewed_by_chance(evidence: &Evidence) -> bool {
    high_skew(evidence).is_some_and(|skew| {
        let records = evidence.records as f64 * skew.busiest_share;
        let batches = records / evidence.records_per_batch.max(1.0);
        // Without keys, a partitioner stays with a partition for a batch, or for some time.
        let draws = match (evidence.batches_per_second, evidence.timed_batches) {
            _ if evidence.is_keyed() => records,
            (Some(rate), _) => batches * (STICKY_CHOICES_PER_SECOND / rate).min(1.0),
            // One short burst.
            (None, Some(_)) => 1.0,
            (None, None) => batches,
        };
        draws < SKEW_DRAWS_MIN
    })
}

fn spread(evidence: &Evidence) -> Option<Advice> {
    let skew = high_skew(evidence).filter(|_| !may_be_skewed_by_chance(evidence))?;
    let partitions = evidence.partitions as f64;
    let reason = format!(
        "partition {} gets {:.1} times the mean",
        skew.busiest_partition, skew.ratio
    );
    let gain = format!(
        "up to {:.1} times less load on the busiest partition and its consumer",
        skew.ratio
    );
    if evidence.hot_key_share >= (skew.busiest_share - 1.0 / partitions) / 2.0 {
        let share = percent(evidence.hot_key_share);
        let reason = format!("{reason}, and one key has {share} of all records");
        let change = "use a finer key, or none where order does not matter".to_owned();
        return Some(Advice::for_both("key", reason, change, gain));
    }
    let (cause, more) = match evidence.is_keyed() {
        true => ("no single key explains it", "; or use more distinct keys"),
        false => ("most records have no key", ""),
    };
    Some(Advice {
        setting: "partitioner",
        reason: format!("{reason}, and {cause}"),
        java: format!("leave partitioner.class unset, and name no partition{more}"),
        librdkafka: format!("partitioner=murmur2_random, and name no partition{more}"),
        gain,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Well batched, compressed and spread.
    fn healthy() -> Evidence {
        Evidence {
            sampled_records: 10_000,
            records: 200_000,
            records_per_batch: 100.0,
            batch_bytes: 12_000.0,
            timed_batches: Some(2000.0),
            batches_per_second: Some(1000.0),
            anonymous_share: 0.0,
            batch_gains: [[1.0; 5]; 2],
            limit_bytes: BATCH_BYTES_DEFAULT,
            full_share: 0.0,
            batch_bytes_max: Some(1 << 20),
            is_recompressed: false,
            uncompressed_share: 0.0,
            compression_ratio: Some(3.0),
            trial_sizes: Some([1.0, 0.6]),
            partitions: 10,
            skew: None,
            keyed_share: 1.0,
            hot_key_share: 0.0,
        }
    }

    fn small(it: &mut Evidence) {
        it.batch_bytes = 200.0;
        it.batch_gains[0] = [5.0, 10.0, 20.0, 45.0, 50.0];
    }

    fn full(it: &mut Evidence) {
        it.full_share = 0.9;
        it.batch_gains[1] = [4.0, 8.0, 15.0, 16.0, 16.0];
    }

    fn plain(it: &mut Evidence) {
        (it.uncompressed_share, it.compression_ratio) = (1.0, None);
        it.trial_sizes = Some([0.4, 0.35]);
    }

    fn useless(it: &mut Evidence) {
        (it.compression_ratio, it.trial_sizes) = (Some(1.01), Some([1.0, 0.99]));
    }

    fn skewed(it: &mut Evidence) {
        it.skew = Some(Skew {
            busiest_partition: 3,
            busiest_share: 0.5,
            ratio: 5.0,
            idle_partitions: 0,
        });
    }

    fn keyless(it: &mut Evidence) {
        skewed(it);
        it.keyed_share = 0.0;
    }

    fn untimed(it: &mut Evidence) {
        (it.timed_batches, it.batches_per_second) = (None, None);
    }

    fn few_and_slow(it: &mut Evidence) {
        (it.timed_batches, it.batches_per_second) = (Some(500.0), Some(2.0));
    }

    #[test]
    fn advice_is_given_only_where_the_figures_support_it() {
        type Change = fn(&mut Evidence);
        let same: Change = |_| {};
        let table: [(Change, Change, &str); 26] = [
            (same, same, ""),
            (small, same, "linger.ms=50,"),
            (small, |it| it.batch_gains[0] = [1.5; 5], ""),
            (small, untimed, ""),
            (small, |it| it.batches_per_second = None, "linger.ms=50,"),
            (small, |it| it.batches_per_second = Some(2.0), "linger.ms"),
            (small, few_and_slow, ""),
            (keyless, untimed, "partitioner="),
            (keyless, |it| it.batches_per_second = None, ""),
            (small, |it| it.batch_bytes = 9000.0, ""),
            (small, useless, "linger.ms=50,"),
            (full, same, "batch.size=262144 and linger.ms=20"),
            (full, |it| it.full_share = 0.2, ""),
            (full, |it| it.batch_gains[1] = [1.0; 5], ""),
            (full, |it| it.batch_bytes_max = Some(20_000), ""),
            (plain, same, "compression.type=lz4"),
            (plain, |it| it.trial_sizes = Some([0.4, 0.2]), "=zstd"),
            (plain, |it| it.trial_sizes = Some([0.95, 0.9]), ""),
            (plain, |it| it.is_recompressed = true, ""),
            (useless, same, "compression.type=none"),
            (useless, |it| it.trial_sizes = Some([1.0, 0.7]), "=zstd"),
            (skewed, same, "more distinct keys"),
            (skewed, |it| it.hot_key_share = 0.4, "a finer key"),
            (skewed, |it| it.keyed_share = 0.0, "partitioner="),
            (skewed, |it| (it.keyed_share, it.records) = (0.0, 2000), ""),
            (skewed, |it| it.skew.as_mut().unwrap().ratio = 1.5, ""),
        ];
        for (row, (first, second, expected)) in table.into_iter().enumerate() {
            let mut evidence = healthy();
            first(&mut evidence);
            second(&mut evidence);
            let advice = advise(&evidence).unwrap();
            let count = usize::from(!expected.is_empty());
            assert_eq!(advice.len(), count, "row {row}: {advice:?}");
            let is_right = advice.iter().all(|it| it.librdkafka.contains(expected));
            assert!(is_right, "row {row}: {advice:?}");
        }
    }

    #[test]
    fn a_few_records_are_not_judged() {
        let mut evidence = healthy();
        small(&mut evidence);
        evidence.sampled_records = 99;
        assert!(advise(&evidence).is_none());
    }
}
