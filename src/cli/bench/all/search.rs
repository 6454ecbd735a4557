//! Decides how far a load is raised, and which step is the best. Pure.

use crate::bench::results::{Offered, Step};

/// A step is flat if its throughput is less than this multiple of the best earlier step's.
const GAIN_MIN: f64 = 1.05;

/// The limit on outstanding bytes, per connection of the first step. Further requests would only queue.
const OUTSTANDING_BYTES_MAX: u64 = 256 << 20;

const IN_FLIGHT_MAX: u16 = 128;
const CONNECTIONS_MAX: usize = 512;

/// Returns the ramp for producers. Each step doubles both connections and in-flight requests, because Apache Kafka
/// serves one request per connection at a time.
pub(super) fn producer_ramp(broker_cores: usize, batch_bytes: u64) -> Vec<Offered> {
    let first = first_connections(broker_cores);
    let in_flight = (0..=IN_FLIGHT_MAX.ilog2()).map(|doublings| 1_u16 << doublings);
    in_flight
        .take_while(|it| u64::from(*it).pow(2) * batch_bytes <= OUTSTANDING_BYTES_MAX)
        .map(|in_flight| Offered {
            connections: (first * usize::from(in_flight)).min(CONNECTIONS_MAX) as u16,
            in_flight,
        })
        .collect()
}

/// Returns the ramp for consumers, up to `connections_max`. A consumer has a second fetch in flight if it has a second
/// partition.
pub(super) fn consumer_ramp(broker_cores: usize, connections_max: usize) -> Vec<Offered> {
    let last = connections_max.clamp(1, CONNECTIONS_MAX);
    let first = first_connections(broker_cores).min(last);
    std::iter::successors(Some(first), |it| (*it < last).then(|| last.min(it * 2)))
        .map(|connections| Offered {
            connections: connections as u16,
            in_flight: 2,
        })
        .collect()
}

fn first_connections(broker_cores: usize) -> usize {
    (broker_cores / 4).max(1)
}

/// The load to try after `steps`, or none if the search is over.
pub(super) fn next(ramp: &[Offered], steps: &[Step]) -> Option<Offered> {
    // One flat step may be noise, unless its median latency is already a large part of its duration.
    let is_queueing = |step: &Step| step.latency_ms.p50 / 1e3 > step.seconds / 8.0;
    let is_over = match flat_steps(steps) {
        0 => false,
        1 => steps.last().is_some_and(is_queueing),
        _ => true,
    };
    ramp.get(steps.len()).copied().filter(|_| !is_over)
}

/// Returns the number of flat steps at the end.
pub(super) fn flat_steps(steps: &[Step]) -> usize {
    let is_flat = |at: &usize| steps[*at].megabytes_per_second < GAIN_MIN * peak(&steps[..*at]);
    (0..steps.len()).rev().take_while(is_flat).count()
}

/// The lightest load that comes close to the highest throughput: a heavier one only adds latency.
pub(super) fn best(steps: &[Step]) -> Option<Offered> {
    let peak = peak(steps);
    let is_close = |step: &&Step| step.megabytes_per_second * GAIN_MIN >= peak;
    steps.iter().find(is_close).map(|step| step.offered)
}

/// Returns the index of the sample with the median throughput.
pub(super) fn median(samples: &[Step]) -> Option<usize> {
    let rate = |at: usize| samples[at].megabytes_per_second;
    let not_above = |at: usize| {
        (0..samples.len())
            .filter(|it| rate(*it) <= rate(at))
            .count()
    };
    (0..samples.len())
        .filter(|at| not_above(*at) * 2 >= samples.len())
        .min_by(|a, b| rate(*a).total_cmp(&rate(*b)))
}

fn peak(steps: &[Step]) -> f64 {
    let rates = steps.iter().map(|step| step.megabytes_per_second);
    rates.fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(ramp: &[Offered]) -> Vec<(u16, u16)> {
        let pair = |it: &Offered| (it.connections, it.in_flight);
        ramp.iter().map(pair).collect()
    }

    fn step(offered: Offered, megabytes_per_second: f64, p50: f64) -> Step {
        let mut step = Step {
            offered,
            seconds: 1.0,
            megabytes_per_second,
            ..Step::default()
        };
        step.latency_ms.p50 = p50;
        step
    }

    #[test]
    fn a_ramp_fits_the_batches_and_the_cores() {
        let large = [(1, 1), (2, 2), (4, 4), (8, 8), (16, 16)];
        assert_eq!(pairs(&producer_ramp(2, 1 << 20)), large);
        assert_eq!(pairs(&producer_ramp(0, 1024)).last(), Some(&(128, 128)));
        let many = pairs(&producer_ramp(64, 1024));
        assert_eq!((many[0], many[7]), ((16, 1), (512, 128)));
        let readers = [(1, 2), (2, 2), (4, 2), (8, 2), (9, 2)];
        assert_eq!(pairs(&consumer_ramp(3, 9)), readers);
        assert_eq!(pairs(&consumer_ramp(64, 1)), [(1, 2)]);
    }

    #[test]
    fn the_load_is_raised_until_throughput_stops_rising() {
        // Columns: MB/s at each step, median latency, expected number of steps, and the best step's connections.
        let table: [(&str, [f64; 5], f64, usize, u16); 7] = [
            ("a knee", [10.0, 40.0, 41.0, 40.0, 99.0], 1.0, 4, 2),
            ("full at once", [20.0, 20.0, 20.0, 99.0, 0.0], 1.0, 3, 1),
            ("a noisy step", [10.0, 9.0, 80.0, 81.0, 82.0], 1.0, 5, 4),
            ("overload", [10.0, 90.0, 60.0, 30.0, 99.0], 1.0, 4, 2),
            ("long queues", [20.0, 20.0, 99.0, 0.0, 0.0], 400.0, 2, 1),
            ("still rising", [1.0, 2.0, 4.0, 8.0, 16.0], 400.0, 5, 16),
            ("nothing came", [0.0; 5], 0.0, 5, 1),
        ];
        let ramp = producer_ramp(1, 1 << 20);
        for (name, rates, p50, count, connections) in table {
            let mut steps = Vec::new();
            while let Some(offered) = next(&ramp, &steps) {
                steps.push(step(offered, rates[steps.len()], p50));
            }
            let found = (steps.len(), best(&steps).unwrap().connections);
            assert_eq!(found, (count, connections), "{name}");
        }
    }

    #[test]
    fn the_median_sample_is_reported() {
        let of = |rates: &[f64]| {
            let sample = |rate: &f64| step(Offered::default(), *rate, 0.0);
            median(&rates.iter().map(sample).collect::<Vec<_>>())
        };
        assert_eq!(of(&[9.0, 1.0, 5.0]), Some(2));
        assert_eq!(of(&[9.0, 1.0]), Some(1));
        assert_eq!(of(&[3.0, 3.0, 3.0]), Some(0));
        assert_eq!(of(&[]), None);
    }
}
