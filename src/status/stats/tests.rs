use std::sync::Arc;
use std::time::{Duration, Instant};

use super::lag::GROUPS_MAX;
use super::sampler::CoreCounters;
use super::series::CoreShares;
use super::*;
use ringmain_base::TopicId;
use ringmain_observability::ShardMetrics;
use ringmain_observability::snapshot::{DiskWrites, PartitionSnapshot, ShardSnapshot};
use ringmain_observability::traffic::Traffic;

const START_MS: i64 = 1_800_000_000_000;

fn traffic(in_bytes: u64) -> Traffic {
    Traffic {
        in_bytes,
        ..Traffic::default()
    }
}

/// Returns the snapshot of a core whose partitions have received the given byte counts.
fn snapshot(at: Instant, topic: TopicId, received: &[u64]) -> ShardSnapshot {
    let name: Arc<str> = "t".repeat(249).into();
    let partitions = (0..)
        .zip(received)
        .map(|(partition, bytes)| PartitionSnapshot {
            gaps: Vec::new(),
            damaged: None,
            topic: Arc::clone(&name),
            topic_id: topic,
            partition,
            tier: None,
            is_leader: true,
            traffic: traffic(*bytes),
            size_bytes: 0,
            start_offset: 0,
            end_offset: 0,
            high_watermark: 0,
        });
    ShardSnapshot {
        taken_at: Some(at),
        traffic: traffic(received.iter().sum()),
        partitions: partitions.collect(),
        ..ShardSnapshot::default()
    }
}

fn lag_of(values: impl IntoIterator<Item = u64>) -> LagHistory {
    let mut history = LagHistory::default();
    for (step, lag) in (0..).zip(values) {
        history.record(START_MS + step * LAG_STEP_MS, [("g", lag)].into_iter());
    }
    history
}

#[test]
fn memory_is_bounded_with_64_cores_10_000_partitions_and_ever_new_groups() {
    let mut samples = Samples::default();
    for second in 0..2 * TRAFFIC_SAMPLES as i64 {
        let time_ms = START_MS + second * SAMPLE_MS;
        samples.traffic.push(time_ms, TrafficSample::default());
        samples
            .cores
            .push(time_ms, [CoreSample::default(); 64].into());
    }
    let shard = |_| Arc::new(snapshot(Instant::now(), TopicId::random(), &[1; 157]));
    samples
        .hot
        .scan(&(0..64).map(shard).collect::<Vec<_>>(), |_| true);
    for round in 0..4 {
        let names: Vec<String> = (0..GROUPS_MAX + 1000)
            .map(|group| format!("{round}-{group:0100}"))
            .collect();
        let now_ms = START_MS + round * LAG_STEP_MS;
        samples
            .lag
            .record(now_ms, names.iter().map(String::as_str).zip(0..));
        let kept = |group: usize| samples.lag.points(&names[group], None, now_ms).len();
        assert_eq!([999, 1000, names.len() - 1].map(kept), [0, 1, 1]);
    }
    let bytes = samples.memory_bytes();
    assert!((14_000_000..17_000_000).contains(&bytes), "{bytes}");
    let topics: Vec<Arc<str>> = (0..2 * GROUPS_MAX)
        .map(|it| it.to_string().into())
        .collect();
    let lags = topics.iter().map(|topic| ("g", topic, 1));
    samples.lag.record_by_topic(START_MS, lags);
    let bytes = samples.memory_bytes();
    assert!((28_000_000..32_000_000).contains(&bytes), "{bytes}");
}

#[test]
fn steps_are_aligned_and_keep_every_request() {
    let mut samples = Samples::default();
    for second in 3..12 {
        let mut sample = TrafficSample {
            in_bytes: second as f32,
            ..TrafficSample::default()
        };
        sample.produce_latency[1] = 2;
        samples.traffic.push(START_MS + second * SAMPLE_MS, sample);
    }
    let steps = samples.traffic_steps(START_MS, 5000).into_iter();
    let steps: Vec<_> = steps
        .map(|it| {
            (
                it.time_ms - START_MS,
                it.in_bytes_per_second,
                it.produce_latency,
            )
        })
        .collect();
    let expected = [
        (0, 3.5, vec![0, 4]),
        (5000, 7.0, vec![0, 10]),
        (10_000, 10.5, vec![0, 4]),
    ];
    assert_eq!(steps, expected);
    assert_eq!(samples.traffic_steps(i64::MIN, i64::MAX).len(), 1);
    assert_eq!(samples.traffic_steps(i64::MIN, i64::MIN).len(), 9);
}

#[test]
fn a_clock_that_jumps_leaves_times_in_order() {
    let mut series = Series::<(), 10>::default();
    let mut push = |second: i64| {
        series.push(second * SAMPLE_MS, ());
        series.iter().map(|it| it.0 / SAMPLE_MS).collect::<Vec<_>>()
    };
    push(1);
    assert_eq!(push(5), [1, 5]);
    assert_eq!(push(3), [1, 3]);
    assert_eq!(push(12), [3, 12]);

    let mut history = lag_of([1, 2, 3, 4]);
    history.record(START_MS + LAG_STEP_MS, [("g", 9)].into_iter());
    history.record(START_MS + 4 * LAG_STEP_MS, [("g", 5)].into_iter());
    let points = history.points("g", None, START_MS + 4 * LAG_STEP_MS);
    assert_eq!(
        points.iter().map(|it| it.lag).collect::<Vec<_>>(),
        [1, 9, 5]
    );
}

#[test]
fn lag_is_kept_for_an_hour_even_after_its_group_has_left() {
    let mut history = lag_of(0..400);
    let now_ms = START_MS + 399 * LAG_STEP_MS;
    let points = history.points("g", None, now_ms);
    assert_eq!((points.len(), points[0].lag), (LAG_POINTS, 40));
    history.record(now_ms + 1_800_000, std::iter::empty());
    assert_eq!(
        history.points("g", None, now_ms + 1_800_000).len(),
        LAG_POINTS / 2
    );
    history.record(now_ms + 3_600_000, std::iter::empty());
    assert!(history.points("g", None, now_ms).is_empty());
}

#[test]
fn lag_and_its_growth_count_only_the_topics_that_the_caller_may_describe() {
    let [open, late, secret]: [Arc<str>; 3] = ["open", "late", "secret"].map(Arc::from);
    let mut history = LagHistory::default();
    for step in 0..30 {
        let mut lags = vec![
            ("g", &open, 7),
            ("g", &secret, 1000 * step),
            ("other", &open, 500),
        ];
        lags.extend((step == 29).then_some(("g", &late, 2)));
        history.record_by_topic(START_MS + step as i64 * LAG_STEP_MS, lags.into_iter());
    }
    let last_two = |filter: &dyn Fn(&str) -> bool| -> Vec<u64> {
        let points = history.points("g", Some(filter), START_MS + 29 * LAG_STEP_MS);
        points.iter().skip(28).map(|it| it.lag).collect()
    };
    assert_eq!(last_two(&|topic| topic != "secret"), [7, 9]);
    assert_eq!(last_two(&|_| true), [28_007, 29_009]);
    assert!(last_two(&|_| false).is_empty());
    let growth = |filter: &dyn Fn(&str) -> bool| {
        let growth = history.growth("g", Some(filter));
        growth.map(|it| (it.to, it.is_filtered))
    };
    assert_eq!(growth(&|topic| topic != "secret"), None);
    assert_eq!(growth(&|topic| topic == "secret"), Some((29_000, true)));
}

#[test]
fn lag_grows_only_if_it_rises_for_minutes_beyond_its_noise() {
    let growth = lag_of((0..30).map(|step| 100 * step))
        .growth("g", None)
        .unwrap();
    assert_eq!((growth.from, growth.to), (0, 2900));
    let sawtooth = (0..30).map(|step| 100 * step + 50_000 * (step % 2));
    let one_burst = (0..30).map(|step| if step < 20 { 0 } else { 50_000 });
    let young = (0..20).map(|step| 1000 * step);
    for history in [
        lag_of(sawtooth),
        lag_of(one_burst),
        lag_of(young),
        lag_of(0..30),
    ] {
        assert_eq!(history.growth("g", None), None);
    }
}

#[test]
fn the_hottest_partitions_are_those_of_the_last_interval() {
    let (start, topic) = (Instant::now(), TopicId::random());
    let mut hot = Hot::default();
    let mut scan = |seconds, received: &[u64]| {
        let shard = snapshot(start + Duration::from_secs(seconds), topic, received);
        hot.scan(&[Arc::new(shard)], |_| true);
        let hottest = hot.partitions[0].iter();
        let hottest: Vec<_> = hottest
            .map(|it| (it.partition, it.in_bytes_per_second))
            .collect();
        (hottest, hot.topics.first().map(|it| it.in_bytes_per_second))
    };
    scan(0, &[9000, 0, 0]);
    assert_eq!(
        scan(5, &[9000, 50, 500]),
        (vec![(2, 100.0), (1, 10.0)], Some(110.0))
    );
    for seconds in [10, 15, 20, 25] {
        assert_eq!(scan(seconds, &[9000, 50, 500]), (vec![], None));
    }
    assert_eq!(scan(30, &[9005, 50, 500]), (vec![(0, 1.0)], Some(1.0)));
}

#[test]
fn load_excludes_polling_and_rates_follow_the_snapshots_own_clock() {
    let (start, topic) = (Instant::now(), TopicId::random());
    let mut activity = ShardMetrics::new(0, 0).activity();
    let mut core = CoreCounters::default();
    core.advance(activity, &snapshot(start, topic, &[0]));
    (activity.busy_ns, activity.polling_ns) = (250, 750);
    let mut later = snapshot(start + Duration::from_secs(2), topic, &[1000]);
    later.disk_writes = DiskWrites {
        bytes: 4096,
        flushes: 4,
        flush_time: Duration::from_secs(1),
    };
    let sample = core.advance(activity, &later);
    assert_eq!(sample.time.map(|it| it.busy), Some(0.25));
    assert_eq!(
        (sample.rates.in_bytes, sample.rates.disk_bytes),
        (500.0, 2048.0)
    );
    assert_eq!(sample.flush_seconds, Some(0.25));
    assert_eq!(core.advance(activity, &later).rates.in_bytes, 500.0);
    let silent = core.advance(activity, &later);
    assert!(silent.time.is_none() && silent.rates.in_bytes == 0.0);
}

#[test]
fn a_core_without_idle_time_is_saturated_even_if_others_took_half() {
    let core = |busy, idle| CoreSample {
        time: Some(CoreShares { busy, idle }),
        ..CoreSample::default()
    };
    let mut samples = Samples::default();
    for second in 0..30 {
        assert!(!samples.is_saturated(0));
        let cores = [core(0.5, 0.0), core(0.8, 0.2)];
        samples.cores.push(second * SAMPLE_MS, cores.into());
    }
    assert!(samples.is_saturated(0) && !samples.is_saturated(1));
}

#[test]
fn a_word_is_quoted_only_if_the_shell_would_change_it() {
    assert_eq!(shell_word("/var/lib/ringmain"), "/var/lib/ringmain");
    assert_eq!(shell_word(""), "''");
    assert_eq!(shell_word("it's $(x)"), r"'it'\''s $(x)'");
}
