//! Each topic's client traffic on this node, over time.

use super::query::TopicPoint;
use super::series::Series;
use super::{RECENT_SAMPLES, SAMPLE_MS};
use ringmain_base::TopicId;

/// The time between two scans of the partitions.
pub const TOPIC_STEP_MS: i64 = RECENT_SAMPLES as i64 * SAMPLE_MS;
pub const TOPIC_SECONDS: usize = 900;
/// The most topics kept per scan. The rates of less busy topics are unknown.
pub(super) const TOPICS_KEPT_MAX: usize = 1000;

/// Bytes in, bytes out and records in, per second, of the topics that had traffic.
pub(super) type Scan = Box<[(TopicId, [f32; 3])]>;

#[derive(Debug, Default)]
pub(super) struct TopicHistory(Series<Scan, TOPIC_SECONDS>);

impl TopicHistory {
    pub fn record(&mut self, time_ms: i64, scan: Scan) {
        self.0.push(time_ms, scan);
    }

    /// Nodes scan at different times, so each multiple of [`TOPIC_STEP_MS`] gets the rates of the scan that covers it.
    pub fn points(&self, topic: TopicId) -> Vec<TopicPoint> {
        let mut points = Vec::new();
        for ((from_ms, _), (to_ms, scan)) in self.0.iter().zip(self.0.iter().skip(1)) {
            let found = scan.iter().find(|it| it.0 == topic).map(|it| it.1);
            let rates = found.or((scan.len() < TOPICS_KEPT_MAX).then_some([0.0; 3]));
            let steps = from_ms / TOPIC_STEP_MS + 1..=to_ms / TOPIC_STEP_MS;
            points.extend(steps.map(|step| TopicPoint {
                time_ms: step * TOPIC_STEP_MS,
                rates,
            }));
        }
        points
    }

    pub fn memory_bytes(&self) -> usize {
        let scans = self.0.iter().map(|(_, scan)| size_of_val(&**scan));
        self.0.memory_bytes() + scans.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_has_the_rates_of_the_scan_that_covers_it() {
        let (topic, other) = (TopicId::random(), TopicId::random());
        let mut history = TopicHistory::default();
        history.record(2000, [(topic, [9.0; 3])].into());
        history.record(7000, [(topic, [1.0; 3])].into());
        // A late scan covers two steps.
        history.record(15_000, [(other, [2.0; 3])].into());
        history.record(20_000, vec![(other, [2.0; 3]); TOPICS_KEPT_MAX].into());
        let points = history.points(topic).into_iter();
        let points: Vec<_> = points.map(|it| (it.time_ms, it.rates)).collect();
        let (busy, idle) = (Some([1.0; 3]), Some([0.0; 3]));
        assert_eq!(
            points,
            [(5000, busy), (10_000, idle), (15_000, idle), (20_000, None)]
        );
    }
}
