//! Merges the nodes' series. Their timestamps and lengths are not trusted: only points within the requested steps are
//! used.

use serde::Serialize;

use super::missing::MissingRange;
use ringmain_status::stats::query::{LagPoint, NodeOverview, TopicPoint};
use ringmain_status::stats::{LAG_POINTS, LAG_STEP_MS, SAMPLE_MS, TOPIC_SECONDS, TOPIC_STEP_MS};

const POINTS_MAX: u32 = 300;
/// A second is sampled when it has ended, and clocks differ a little.
const SETTLE_MS: i64 = 1500;
const TOPIC_STEPS_UNSURE: usize = 4;

/// `count` steps of equal length.
#[derive(Debug, Clone, Copy)]
pub(super) struct Steps {
    pub from_ms: i64,
    pub step_ms: i64,
    pub count: usize,
}

impl Steps {
    pub fn of_window(seconds: u32, now_ms: i64) -> Self {
        let step_seconds = seconds.div_ceil(POINTS_MAX).max(1);
        let step_ms = i64::from(step_seconds) * SAMPLE_MS;
        Self::until(
            now_ms - SETTLE_MS,
            step_ms,
            (seconds / step_seconds) as usize,
        )
    }

    /// Ends with the last step that every node has sampled. Nodes scan at different times, so the oldest steps, which
    /// some nodes may have dropped already, are left out.
    pub fn of_topic(now_ms: i64) -> Self {
        let count =
            TOPIC_SECONDS * SAMPLE_MS as usize / TOPIC_STEP_MS as usize - TOPIC_STEPS_UNSURE;
        Self::until(now_ms - TOPIC_STEP_MS - SETTLE_MS, TOPIC_STEP_MS, count)
    }

    pub fn of_lag(now_ms: i64) -> Self {
        Self::until(now_ms, LAG_STEP_MS, LAG_POINTS)
    }

    pub fn until(time_ms: i64, step_ms: i64, count: usize) -> Self {
        let from_ms = (time_ms / step_ms + 1 - count as i64) * step_ms;
        Self {
            from_ms,
            step_ms,
            count,
        }
    }

    /// Returns the start time of a step.
    pub fn time_ms(&self, index: usize) -> i64 {
        self.from_ms + index as i64 * self.step_ms
    }

    pub fn index(&self, time_ms: i64) -> Option<usize> {
        let index = time_ms.checked_sub(self.from_ms)?.div_euclid(self.step_ms);
        usize::try_from(index).ok().filter(|it| *it < self.count)
    }

    /// Pairs the values with their times, skipping leading unknown values.
    fn timed<T>(self, values: Vec<Option<T>>) -> impl Iterator<Item = (i64, Option<T>)> {
        let times = (0..).map(move |index| self.time_ms(index));
        times.zip(values).skip_while(|(_, value)| value.is_none())
    }
}

#[derive(Debug, Default, Serialize)]
pub(super) struct History {
    time_ms: Vec<i64>,
    in_bytes_per_second: Vec<Option<f64>>,
    out_bytes_per_second: Vec<Option<f64>>,
    in_records_per_second: Vec<Option<f64>>,
    produce_p50_seconds: Vec<Option<f64>>,
    produce_p99_seconds: Vec<Option<f64>>,
    pub missing: Vec<MissingRange>,
}

#[derive(Clone)]
struct Sum {
    in_bytes: f64,
    out_bytes: f64,
    in_records: f64,
    latency: Vec<f64>,
}

impl History {
    /// A node whose histogram has other `bounds` is left out of the percentiles.
    pub fn merge<'a>(
        steps: Steps,
        bounds: &[f64],
        nodes: impl Iterator<Item = &'a NodeOverview>,
    ) -> Self {
        let mut sums: Vec<Option<Sum>> = vec![None; steps.count];
        for node in nodes {
            for step in &node.traffic {
                let Some(index) = steps.index(step.time_ms) else {
                    continue;
                };
                let sum = sums[index].get_or_insert_with(|| Sum {
                    in_bytes: 0.0,
                    out_bytes: 0.0,
                    in_records: 0.0,
                    latency: vec![0.0; bounds.len() + 1],
                });
                sum.in_bytes += step.in_bytes_per_second;
                sum.out_bytes += step.out_bytes_per_second;
                sum.in_records += step.in_records_per_second;
                if node.latency_bounds_seconds == bounds {
                    for (sum, count) in sum.latency.iter_mut().zip(&step.produce_latency) {
                        *sum += *count as f64;
                    }
                }
            }
        }
        let mut all = Self::default();
        for (time_ms, sum) in steps.timed(sums) {
            let sum = sum.as_ref();
            let latency = |share| quantile(bounds, &sum?.latency, share);
            all.time_ms.push(time_ms);
            all.in_bytes_per_second.push(sum.map(|it| it.in_bytes));
            all.out_bytes_per_second.push(sum.map(|it| it.out_bytes));
            all.in_records_per_second.push(sum.map(|it| it.in_records));
            all.produce_p50_seconds.push(latency(0.5));
            all.produce_p99_seconds.push(latency(0.99));
        }
        all
    }
}

/// Interpolates within a bucket, as Prometheus does, so that both show the same.
fn quantile(bounds: &[f64], counts: &[f64], share: f64) -> Option<f64> {
    let mut rank = Some(share * counts.iter().sum::<f64>()).filter(|rank| *rank > 0.0)?;
    let mut lower = 0.0;
    for (upper, count) in bounds.iter().zip(counts) {
        if rank <= *count {
            return Some(lower + (upper - lower) * rank / count);
        }
        rank -= count;
        lower = *upper;
    }
    Some(lower)
}

#[derive(Debug, Serialize)]
pub(super) struct LagHistory {
    time_ms: Vec<i64>,
    lag: Vec<Option<u64>>,
    pub missing: Vec<MissingRange>,
}

impl LagHistory {
    /// An old and a new coordinator can both have a step; the higher lag is shown.
    pub fn merge(nodes: impl Iterator<Item = Vec<LagPoint>>, now_ms: i64) -> Self {
        let steps = Steps::of_lag(now_ms);
        let mut lags = vec![None; steps.count];
        for point in nodes.flatten() {
            if let Some(index) = steps.index(point.time_ms) {
                lags[index] = lags[index].max(Some(point.lag));
            }
        }
        // The current step may not have been sampled yet.
        lags.pop_if(|lag| lag.is_none());
        let (time_ms, lag) = steps.timed(lags).unzip();
        Self {
            time_ms,
            lag,
            missing: Vec::new(),
        }
    }

    /// The steps that have a value.
    pub fn known_times(&self) -> impl Iterator<Item = i64> {
        let points = self.time_ms.iter().zip(&self.lag);
        points.filter_map(|(time_ms, lag)| lag.map(|_| *time_ms))
    }
}

#[derive(Debug, Default, Serialize)]
pub(super) struct TopicHistory {
    time_ms: Vec<i64>,
    in_bytes_per_second: Vec<Option<f32>>,
    out_bytes_per_second: Vec<Option<f32>>,
    in_records_per_second: Vec<Option<f32>>,
    pub missing: Vec<MissingRange>,
    pub errors: Vec<String>,
}

impl TopicHistory {
    /// A step is unknown if it is unknown on any node.
    pub fn merge(points: Vec<TopicPoint>, now_ms: i64) -> Self {
        let steps = Steps::of_topic(now_ms);
        let mut sums: Vec<Option<Option<[f32; 3]>>> = vec![None; steps.count];
        for point in points {
            if let Some(index) = steps.index(point.time_ms) {
                let both = sums[index].unwrap_or(Some([0.0; 3])).zip(point.rates);
                sums[index] = Some(both.map(|(a, b)| [0, 1, 2].map(|it| a[it] + b[it])));
            }
        }
        let mut all = Self::default();
        for (time_ms, sum) in steps.timed(sums) {
            let sum = sum.flatten();
            all.time_ms.push(time_ms);
            all.in_bytes_per_second.push(sum.map(|it| it[0]));
            all.out_bytes_per_second.push(sum.map(|it| it[1]));
            all.in_records_per_second.push(sum.map(|it| it[2]));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_status::stats::query::TrafficStep;

    const BOUNDS: [f64; 2] = [1.0, 3.0];

    fn node(bounds: &[f64], steps: &[(i64, &[u64])]) -> NodeOverview {
        let traffic = steps.iter().map(|(time_ms, counts)| TrafficStep {
            time_ms: *time_ms,
            in_bytes_per_second: 10.0,
            produce_latency: counts.to_vec(),
            ..TrafficStep::default()
        });
        NodeOverview {
            latency_bounds_seconds: bounds.to_vec(),
            traffic: traffic.collect(),
            ..NodeOverview::default()
        }
    }

    #[test]
    fn percentiles_come_from_the_sum_of_the_histograms() {
        let nodes = [
            node(&BOUNDS, &[(2000, &[98]), (4000, &[]), (5000, &[0, 0, 1])]),
            node(&BOUNDS, &[(2000, &[0, 2])]),
            node(&[7.0], &[(2000, &[0, 1000])]),
        ];
        let merged = History::merge(Steps::until(5000, 1000, 5), &BOUNDS, nodes.iter());
        assert_eq!(merged.time_ms, [2000, 3000, 4000, 5000]);
        assert_eq!(
            merged.in_bytes_per_second,
            [Some(30.0), None, Some(10.0), Some(10.0)]
        );
        assert_eq!(
            merged.produce_p99_seconds,
            [Some(2.0), None, None, Some(3.0)]
        );
        assert_eq!(merged.produce_p50_seconds[0], Some(50.0 / 98.0));
    }

    #[test]
    fn any_times_and_counts_give_a_series_of_our_length() {
        let huge = [u64::MAX; 100];
        let times = [i64::MIN, -1, 999, 1000, 1000, 6000, i64::MAX];
        let nodes = [node(&BOUNDS, &times.map(|time| (time, &huge[..])))];
        let merged = History::merge(Steps::until(5000, 1000, 5), &BOUNDS, nodes.iter());
        assert_eq!(merged.time_ms.len(), 5);
        assert_eq!(merged.in_bytes_per_second[0], Some(20.0));
        for seconds in [1, 300, 301, 3600] {
            assert!((1..=300).contains(&Steps::of_window(seconds, 1 << 40).count));
        }
    }

    #[test]
    fn a_topic_s_rates_add_up_until_the_last_complete_step() {
        let known = Some([1.0, 2.0, 3.0]);
        let points = [
            (5000, known),
            (5000, known),
            (10_000, None),
            (10_000, known),
            (15_000, known),
            (i64::MIN, known),
        ];
        let points = points.map(|(time_ms, rates)| TopicPoint { time_ms, rates });
        let merged = TopicHistory::merge(points.to_vec(), 19_000);
        assert_eq!(merged.time_ms, [5000, 10_000]);
        assert_eq!(merged.out_bytes_per_second, [Some(4.0), None]);
    }

    #[test]
    fn lag_continues_over_a_change_of_coordinator() {
        let points = |points: &[(i64, u64)]| -> Vec<LagPoint> {
            let point = |&(time_ms, lag)| LagPoint { time_ms, lag };
            points.iter().map(point).collect()
        };
        let old = points(&[(10_000, 1), (20_000, 2)]);
        let new = points(&[(20_000, 3), (40_000, 4), (i64::MAX, 5)]);
        let merged = LagHistory::merge([old, new].into_iter(), 55_000);
        assert_eq!(merged.time_ms, [10_000, 20_000, 30_000, 40_000]);
        assert_eq!(merged.lag, [Some(1), Some(3), None, Some(4)]);
    }
}
