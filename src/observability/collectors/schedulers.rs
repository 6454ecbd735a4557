//! What each class of background work uses of each disk, and the limits of its volume.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::groups::label_of;
use super::{Sources, counters, family, gauges};
use crate::snapshot::SchedulerSnapshot;
use ringmain_base::io_class::{IoClass, Resource};

#[derive(Debug)]
pub(super) struct Schedulers(pub Sources);

impl Collector for Schedulers {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let shards = self.0.shards.iter();
        let disks = shards.flat_map(|it| it.snapshots().latest().schedulers.clone());
        let disks: Vec<_> = disks
            .map(|it| (label_of(&it.dir).into_owned(), it))
            .collect();
        let series = || {
            disks.iter().flat_map(|(dir, disk)| {
                let labels = IoClass::ALL.map(|it| [("dir", dir.as_str()), ("class", it.name())]);
                labels.into_iter().zip(&disk.classes)
            })
        };
        let help = "Bytes that a class of background work has read, written or freed";
        let bytes = series().map(|(labels, it)| (labels, it.bytes));
        counters(&mut encoder, "io_class_bytes", help, bytes)?;
        let help = "Time in which a class of background work had I/O in flight";
        let busy = series().map(|(labels, it)| (labels, it.busy.as_secs_f64()));
        counters(&mut encoder, "io_class_busy_seconds", help, busy)?;
        let help = "Time in which a class of background work waited for the disk's scheduler";
        let waited = series().map(|(labels, it)| (labels, it.waited.as_secs_f64()));
        counters(&mut encoder, "io_class_wait_seconds", help, waited)?;
        let help =
            "The most bytes of background writes that were in flight at once beside small appends";
        let peaks = (disks.iter()).map(|(dir, it)| ([("dir", dir.as_str())], it.peak_write_bytes));
        gauges(&mut encoder, "io_background_write_peak_bytes", help, peaks)?;
        encode_volumes(&mut encoder, &disks)
    }
}

/// Each disk comes with its label.
fn encode_volumes(
    encoder: &mut DescriptorEncoder,
    disks: &[(String, SchedulerSnapshot)],
) -> fmt::Result {
    let (mut limits, mut bottlenecks) = (Vec::new(), Vec::new());
    for (dir, disk) in disks {
        for (resource, limit) in Resource::ALL.into_iter().zip(disk.volume.limits) {
            let labels = [("dir", dir.as_str()), ("resource", resource.name())];
            limits.extend(limit.map(|it| (labels, it)));
            bottlenecks.push((labels, u64::from(disk.volume.bottleneck == Some(resource))));
        }
    }
    let help = "A volume's write limit in bytes or operations, if it was learnt or is stated";
    gauges(encoder, "volume_limit_per_second", help, limits)?;
    let help = "1 while a volume's writes are at or near its limit in bytes or operations";
    gauges(encoder, "volume_bottleneck", help, bottlenecks)?;
    let help =
        "Interval between a core's small commit groups; 0 while the volume has enough to spare";
    let intervals = disks.iter().map(|(dir, disk)| {
        let seconds = disk.volume.group_interval.as_secs_f64();
        ([("dir", dir.as_str())], ConstGauge::new(seconds))
    });
    let name = "volume_commit_interval_seconds";
    family(encoder, name, help, MetricType::Gauge, intervals)
}
