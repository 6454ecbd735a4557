//! One run each of `bench produce`, `consume` and `end-to-end`, compared with the hardware limits. These are the JSON
//! fields `results`, `produce`, `consume` and `end_to_end`.

use serde_json::{Value, json};

use super::evidence::Setup;
use super::hardware::Hardware;
use super::words::figure;
use ringmain_loadgen::limit::share_warning;
use ringmain_loadgen::report::Report;

pub(super) struct SingleRuns {
    pub produced: Report,
    pub consumed: Report,
    pub delivered: Report,
    /// The records per second of the `delivered` run.
    pub rate: f64,
}

impl SingleRuns {
    /// Returns a sentence that describes the latency.
    pub fn latency(&self, hardware: &Hardware) -> String {
        let found = |percentile| figure(self.delivery_ms(percentile));
        let floor = latency_limit(hardware, "p50")
            .map(|it| format!(" An fsync and a round trip alone take {} ms.", figure(it)));
        let reached = self.delivered.number("/records_per_second").unwrap_or(0.0);
        let late = (reached < 0.9 * self.rate).then(|| {
            format!(
                " Only {} records/s got through; give a lower --rate.",
                figure(reached)
            )
        });
        format!(
            "Latency from producer to consumer at {} records/s: p50 {} ms, p99 {} ms.{}",
            figure(self.rate),
            found("p50"),
            found("p99"),
            late.or(floor).unwrap_or_default()
        )
    }

    fn delivery_ms(&self, percentile: &str) -> f64 {
        let found = self
            .delivered
            .number(&format!("/end_to_end_ms/{percentile}"));
        found.unwrap_or(0.0)
    }

    pub fn add_to(self, report: &mut Report, setup: &Setup, hardware: Hardware) {
        let throughput = |what: &str, report: &Report, limit, limit_of| Row {
            what: what.to_owned(),
            found: report.number("/megabytes_per_second").unwrap_or(0.0),
            unit: "MB/s",
            limit,
            limit_of,
            bottleneck: report.text("/bottleneck/text"),
        };
        let latency = |percentile: &str| Row {
            what: format!("end to end, {} records/s, {percentile}", self.rate),
            found: self.delivery_ms(percentile),
            unit: "ms",
            limit: latency_limit(&hardware, percentile),
            limit_of: "flush + round trip",
            bottleneck: self.delivered.text("/bottleneck/text"),
        };
        let link = match setup.is_all_loopback() {
            true => "loopback",
            false => "network",
        };
        let rows = [
            throughput(
                "produce, 1 MiB batches, acks all",
                &self.produced,
                produce_limit(setup),
                "disk write",
            ),
            throughput(
                "consume",
                &self.consumed,
                setup.link_receive_megabytes,
                link,
            ),
            latency("p50"),
            latency("p99"),
        ];
        report.set("results", rows.iter().map(Row::json).collect::<Vec<_>>());
        report.include("end_to_end", self.delivered);
        report.include("produce", self.produced);
        report.include("consume", self.consumed);
        for (key, part) in [
            ("disk", Report::join("disks", hardware.disks)),
            ("net", hardware.net),
        ] {
            if let Some(part) = part {
                report.include(key, part);
            }
        }
    }
}

/// The MB/s that clients can produce before replication saturates a disk. Other brokers need not fsync.
fn produce_limit(setup: &Setup) -> Option<f64> {
    let limits = setup.disks.iter().filter_map(|disk| {
        let limit = match setup.is_durable() {
            true => disk.steady_write_limit(),
            false => disk.write_megabytes_per_second,
        };
        Some(limit? / setup.copies_on(disk))
    });
    limits.reduce(f64::min)
}

/// Returns the milliseconds of a small write with fsync, plus a network round trip.
fn latency_limit(hardware: &Hardware, percentile: &str) -> Option<f64> {
    let flush = format!("/write_and_flush_4096_ms/{percentile}");
    let trip = format!("/round_trip_ms/{percentile}");
    Some(hardware.disks.first()?.number(&flush)? + hardware.net.as_ref()?.number(&trip)?)
}

/// A result and its hardware limit.
#[derive(Debug)]
struct Row {
    what: String,
    found: f64,
    /// `MB/s` (higher is better) or `ms` (lower is better).
    unit: &'static str,
    limit: Option<f64>,
    limit_of: &'static str,
    bottleneck: String,
}

impl Row {
    fn share(&self) -> Option<f64> {
        let limit = self.limit?;
        let share = match self.unit {
            "ms" => limit / self.found,
            _ => self.found / limit,
        };
        share.is_finite().then_some(share)
    }

    fn json(&self) -> Value {
        json!({
            "what": self.what,
            "found": self.found,
            "unit": self.unit,
            "limit": self.limit,
            "limit_of": self.limit_of,
            "share": self.share(),
            "bottleneck": self.bottleneck,
            "warning": self.share().and_then(share_warning),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::all::evidence::NodeSetup;
    use crate::bench::results::Disk;

    #[test]
    fn the_produce_limit_is_the_durable_rate_if_the_brokers_fsync() {
        let two_replicas_on_one_disk = |is_ringmain| Setup {
            nodes: Vec::from([1, 2].map(|id| NodeSetup {
                id,
                is_ringmain,
                replica_share: 1.0,
                ..NodeSetup::default()
            })),
            disks: vec![Disk {
                nodes: vec![1, 2],
                write_megabytes_per_second: Some(3600.0),
                durable_write_megabytes_per_second: Some(800.0),
                ..Disk::default()
            }],
            ..Setup::default()
        };
        let [ringmain, other] = [true, false].map(two_replicas_on_one_disk);
        assert_eq!(produce_limit(&ringmain), Some(400.0));
        assert_eq!(produce_limit(&other), Some(1800.0));
    }

    #[test]
    fn a_share_nearer_to_one_is_better() {
        let row = |found, unit, limit| Row {
            what: "a".to_owned(),
            found,
            unit,
            limit,
            limit_of: "disk",
            bottleneck: "b".to_owned(),
        };
        assert_eq!(row(50.0, "MB/s", Some(100.0)).share(), Some(0.5));
        assert_eq!(row(0.5, "ms", Some(0.1)).share(), Some(0.2));
        assert_eq!(row(0.0, "ms", Some(0.1)).share(), None);
        assert!(row(105.0, "MB/s", Some(100.0)).json()["warning"].is_null());
        assert!(row(118.0, "MB/s", Some(100.0)).json()["warning"].is_string());
    }
}
