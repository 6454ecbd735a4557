//! Whether a value that was tried is better than the default.

use crate::base::compact::SortCompact;

/// A value has to be better by a tenth in each round...
const GAIN_MIN: f64 = 0.10;
/// ...and may cost so much of the other figure.
const LOSS_MAX: f64 = 0.05;

/// What the storage did with one value, in one round.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Run {
    pub appends_per_s: f64,
    /// Processor time of an append.
    pub processor_us: f64,
}

/// One value beside the default, as factors: 1.1 is a tenth more.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Comparison {
    pub value: u64,
    /// Medians of the rounds.
    pub rate: f64,
    pub processor_time: f64,
    /// It was better in each round.
    pub is_gain: bool,
}

impl Comparison {
    /// Each round has the default and the value side by side: what disturbs the machine for longer
    /// disturbs both.
    pub fn new(value: u64, rounds: &[(Run, Run)]) -> Self {
        let factors = rounds.iter().map(|(default, tried)| {
            (
                tried.appends_per_s / default.appends_per_s.max(f64::MIN_POSITIVE),
                tried.processor_us / default.processor_us.max(f64::MIN_POSITIVE),
            )
        });
        let (rates, processor_times): (Vec<f64>, Vec<f64>) = factors.unzip();
        let mut factors = rates.iter().zip(&processor_times);
        Self {
            value,
            is_gain: !rounds.is_empty() && factors.all(|(rate, time)| is_better(*rate, *time)),
            rate: median(rates),
            processor_time: median(processor_times),
        }
    }

    /// Appends for the same processor time.
    fn merit(&self) -> f64 {
        self.rate / self.processor_time
    }
}

fn is_better(rate: f64, processor_time: f64) -> bool {
    let is_faster = rate >= 1.0 + GAIN_MIN && processor_time <= 1.0 + LOSS_MAX;
    let is_cheaper = processor_time <= 1.0 - GAIN_MIN && rate >= 1.0 - LOSS_MAX;
    is_faster || is_cheaper
}

/// The best of those that are a gain.
pub fn best(compared: &[Comparison]) -> Option<&Comparison> {
    let gains = compared.iter().filter(|it| it.is_gain);
    gains.max_by(|one, other| one.merit().total_cmp(&other.merit()))
}

fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_compact_by(f64::total_cmp);
    numbers.get(numbers.len() / 2).copied().unwrap_or(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends a second and processor time in each round; the default has 100 of both.
    fn compared(value: u64, rounds: &[(f64, f64)]) -> Comparison {
        let run = |(appends_per_s, processor_us)| Run {
            appends_per_s,
            processor_us,
        };
        let rounds: Vec<_> = rounds
            .iter()
            .map(|round| (run((100.0, 100.0)), run(*round)))
            .collect();
        Comparison::new(value, &rounds)
    }

    #[test]
    fn a_gain_is_a_tenth_in_each_round_at_hardly_any_cost() {
        let table = [
            ("faster", [(111.0, 100.0), (130.0, 104.0)], true),
            ("cheaper", [(96.0, 80.0), (100.0, 89.0)], true),
            ("faster once", [(150.0, 100.0), (109.0, 100.0)], false),
            ("faster for more", [(150.0, 120.0), (150.0, 120.0)], false),
            ("cheaper and slower", [(90.0, 50.0), (90.0, 50.0)], false),
        ];
        for (name, rounds, is_gain) in table {
            assert_eq!(compared(1, &rounds).is_gain, is_gain, "{name}");
        }
        assert!(!compared(1, &[]).is_gain, "nothing was tried");
    }

    #[test]
    fn the_best_gain_wins() {
        let tried = [
            compared(1, &[(200.0, 200.0)]),
            compared(2, &[(120.0, 100.0)]),
            compared(3, &[(130.0, 90.0)]),
            compared(4, &[(100.0, 85.0)]),
        ];
        assert_eq!(best(&tried).map(|it| it.value), Some(3));
        assert_eq!(best(&tried[..1]), None);
    }
}
