//! What each class of background work uses of each disk.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::groups::label_of;
use super::{Sources, counters, family, gauges};
use ringmain_base::io_class::IoClass;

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
        let busy = series().map(|(labels, it)| (labels, ConstCounter::new(it.busy.as_secs_f64())));
        family(
            &mut encoder,
            "io_class_busy_seconds",
            help,
            MetricType::Counter,
            busy,
        )?;
        let help = "Time in which a class of background work waited for the disk's scheduler";
        let waited =
            series().map(|(labels, it)| (labels, ConstCounter::new(it.waited.as_secs_f64())));
        family(
            &mut encoder,
            "io_class_wait_seconds",
            help,
            MetricType::Counter,
            waited,
        )?;
        let help =
            "The most bytes of background writes that were in flight at once beside small appends";
        let peaks = (disks.iter()).map(|(dir, it)| ([("dir", dir.as_str())], it.peak_write_bytes));
        gauges(&mut encoder, "io_background_write_peak_bytes", help, peaks)
    }
}
