//! What each class of background work has recently used of a disk.

use std::time::Instant;

use serde::{Deserialize, Serialize};

use ringmain_base::io_class::{ClassUsage, IoClass};

/// A scheduler's totals, and when they were taken.
pub(super) type IoSample = (Instant, Vec<ClassUsage>);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct IoClassStats {
    pub class: String,
    pub bytes_per_second: f64,
    /// The fractions of time in which the class had I/O in flight, and in which it waited for the scheduler.
    pub busy: f64,
    pub waiting: f64,
}

/// Returns the rates between the oldest and the newest sample. Idle classes are left out.
pub(super) fn rates<'a>(samples: impl Iterator<Item = &'a IoSample> + Clone) -> Vec<IoClassStats> {
    let (first, last) = (
        samples.clone().min_by_key(|it| it.0),
        samples.max_by_key(|it| it.0),
    );
    let Some((first, last)) = first.zip(last).filter(|(first, last)| first.0 < last.0) else {
        return Vec::new();
    };
    let time = last.0 - first.0;
    let classes = IoClass::ALL.into_iter().zip(first.1.iter().zip(&last.1));
    let active = classes.filter(|(_, (before, after))| before != after);
    let stats = active.map(|(class, (before, after))| IoClassStats {
        class: class.name().to_owned(),
        bytes_per_second: after.bytes.saturating_sub(before.bytes) as f64 / time.as_secs_f64(),
        busy: after
            .busy
            .saturating_sub(before.busy)
            .div_duration_f64(time),
        waiting: after
            .waited
            .saturating_sub(before.waited)
            .div_duration_f64(time),
    });
    stats.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_active_classes_have_rates() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let idle = vec![ClassUsage::default(); IoClass::ALL.len()];
        let mut later = idle.clone();
        later[IoClass::Compaction as usize] = ClassUsage {
            bytes: 400,
            busy: second,
            waited: 2 * second,
        };
        let samples = [(start, idle), (start + 4 * second, later)];
        let expected = IoClassStats {
            class: "compaction".to_owned(),
            bytes_per_second: 100.0,
            busy: 0.25,
            waiting: 0.5,
        };
        assert_eq!(rates(samples.iter()), [expected]);
        assert_eq!(rates(samples[..1].iter()), []);
    }
}
