//! Determines what limited a step. Only a step limited by the broker's cores shows how the broker scales.

use super::plan::Placement;
use super::results::{Sample, mean};
use crate::bench::page::number;
use crate::bench::results::{Bound, Verdict};
use ringmain_base::text::percent;

/// Even a saturated core idles briefly, until an fsync completes or a wakeup arrives.
const FULL_SHARE: f64 = 0.85;
/// Interrupts and the file system's threads stay below this fraction of the broker's cores.
const FOREIGN_SHARE: f64 = 0.25;
/// A fraction of all cores' time.
const STEAL_SHARE: f64 = 0.1;
/// If the cores are less busy than this and the generator is idle, requests can only be waiting for the disk. A disk
/// that a cgroup or a hypervisor throttles may not look busy.
const IDLE_SHARE: f64 = 0.6;

pub(crate) fn verdict(placement: &Placement, sample: &Sample, cpu_quota: Option<f64>) -> Verdict {
    let found = Verdict::new;
    let (cores, is_shared) = (placement.broker.len() as f64, placement.is_shared());
    let busy = mean(&sample.broker_core_busy_shares);
    let busy_text = format!("The broker's cores were {} busy", percent(busy));
    let both = sample.broker_cpu_cores + sample.generator_cpu_cores;
    let foreign = busy
        - if is_shared {
            both
        } else {
            sample.broker_cpu_cores
        } / cores;
    let generator_busy = sample.generator_core_busy_share;
    let is_generator_full = !is_shared && generator_busy >= FULL_SHARE;
    let generator_own = sample.generator_cpu_cores / placement.generator.len() as f64;
    let busiest = sample
        .broker_core_busy_shares
        .iter()
        .copied()
        .fold(0.0, f64::max);
    let others = |text| {
        found(
            Bound::OtherPrograms,
            "other programs",
            text,
            "Run it again on an idle host.",
        )
    };
    let disk = |text| {
        let next_step =
            "Give a --data-dir on a faster disk, a smaller --record-size, or more --in-flight.";
        found(Bound::Disk, "disk", text, next_step)
    };
    if let Some(quota) =
        cpu_quota.filter(|quota| *quota < cores + 1.0 && both >= FULL_SHARE * quota)
    {
        let text = format!(
            "Broker and generator used {} of the {quota} CPUs that their control group allows.",
            number(both)
        );
        found(
            Bound::Quota,
            "CPU quota",
            text,
            "Raise the CPU limit of the container or service.",
        )
    } else if foreign >= FOREIGN_SHARE {
        others(format!(
            "Other programs took {} of the broker's cores.",
            percent(foreign)
        ))
    } else if sample.steal_share >= STEAL_SHARE {
        others(format!(
            "The hypervisor gave {} of the CPU time to other machines.",
            percent(sample.steal_share)
        ))
    } else if busy >= FULL_SHARE && is_shared {
        let text = format!(
            "{busy_text}, and the generator took {} of them.",
            percent(sample.generator_cpu_cores / cores)
        );
        found(
            Bound::SharedCores,
            "cores, shared with the generator",
            text,
            "Leave some cores out of --cores for the generator.",
        )
    } else if busy >= FULL_SHARE {
        found(Bound::Core, "cores", format!("{busy_text}."), "")
    } else if is_generator_full && generator_own < generator_busy / 2.0 {
        others(format!(
            "Other programs took {} of the generator's cores.",
            percent(generator_busy - generator_own)
        ))
    } else if is_generator_full {
        let text = format!(
            "{busy_text} and the generator's {}.",
            percent(generator_busy)
        );
        found(
            Bound::Generator,
            "generator",
            text,
            "Leave more cores to the generator, or raise --batches-per-request.",
        )
    } else if sample.busiest_generator_thread_share >= FULL_SHARE {
        let text = format!(
            "{busy_text} and a thread of the generator {}.",
            percent(sample.busiest_generator_thread_share)
        );
        found(
            Bound::Generator,
            "generator",
            text,
            "Raise --connections-per-core.",
        )
    } else if busiest >= 0.95 {
        let text = format!(
            "{busy_text} on average, but the busiest {}.",
            percent(busiest)
        );
        found(
            Bound::Core,
            "one core",
            text,
            "Raise --connections-per-core to even out the load, and see `ringmain tune check` for interrupts.",
        )
    } else if sample.disk_busy_share >= FULL_SHARE {
        let (share, rate) = (
            percent(sample.disk_busy_share),
            number(sample.megabytes_per_second),
        );
        disk(format!(
            "{busy_text} and the disk {share}, at {rate} MB/s of records."
        ))
    } else if busy < IDLE_SHARE {
        disk(format!(
            "{busy_text} and the generator was not full, so requests were waiting for fsyncs."
        ))
    } else {
        let text = format!(
            "{busy_text} and the disk {}; part of the time, requests waited for fsyncs.",
            percent(sample.disk_busy_share)
        );
        found(
            Bound::Unknown,
            "nothing was full",
            text,
            "Raise --in-flight or --connections-per-core.",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_named() {
        type Change = fn(&mut Sample, &mut Placement, &mut Option<f64>);
        fn load(sample: &mut Sample, shares: [f64; 2]) {
            sample.broker_core_busy_shares = shares.into();
            sample.broker_cpu_cores = shares.iter().sum();
        }
        let table: [(&str, Change); 12] = [
            ("nothing was full", |_, _, _| {}),
            ("cores", |it, _, _| {
                load(it, [0.97, 0.93]);
                it.disk_busy_share = 1.0;
            }),
            ("cores, shared with the generator", |it, cores, _| {
                load(it, [1.0, 1.0]);
                (it.broker_cpu_cores, it.generator_cpu_cores) = (1.4, 0.6);
                cores.generator = vec![0, 1];
            }),
            ("one core", |it, _, _| load(it, [1.0, 0.4])),
            ("disk", |it, _, _| it.disk_busy_share = 0.99),
            ("disk", |it, _, _| load(it, [0.1, 0.1])),
            ("generator", |it, _, _| {
                (it.generator_core_busy_share, it.generator_cpu_cores) = (1.0, 0.98)
            }),
            ("generator", |it, _, _| {
                it.busiest_generator_thread_share = 0.99
            }),
            ("other programs", |it, _, _| {
                it.generator_core_busy_share = 1.0
            }),
            ("other programs", |it, _, _| {
                it.broker_core_busy_shares = vec![1.0, 1.0]
            }),
            ("other programs", |it, _, _| it.steal_share = 0.2),
            ("CPU quota", |_, _, quota| *quota = Some(1.5)),
        ];
        for (row, (expected, change)) in table.into_iter().enumerate() {
            let mut placement = Placement {
                broker: vec![0, 1],
                generator: vec![2],
            };
            let (mut sample, mut quota) = (Sample::default(), None);
            load(&mut sample, [0.7, 0.7]);
            change(&mut sample, &mut placement, &mut quota);
            assert_eq!(
                verdict(&placement, &sample, quota).label,
                expected,
                "row {row}"
            );
        }
    }
}
