//! The limits of a disk and of the network, and when they are unreliable. [`super::disk::find_limit`] and
//! [`super::net::find_limit`] measure them. Rates are in MB/s.

use serde::Serialize;

use ringmain_io::bench_disk::Transfer;
use ringmain_io::bench_disk::sweep::{Sweep, WINDOWS};
use ringmain_io::network_interface::Link;

/// Usage beyond this multiple of a limit means that the limit was measured too low.
pub const SHARE_MAX: f64 = 1.05;
/// A write rate that falls below this fraction of its peak, and stays there, was a burst.
const BURST_SHARE: f64 = 0.7;
/// The lower of two measurements of a steady limit is at least this fraction of the higher.
const STEADY_SHARE: f64 = 0.75;

/// Returns a warning if `share`, the used fraction of a limit, is implausibly high.
pub fn share_warning(share: f64) -> Option<String> {
    (share > SHARE_MAX).then(|| {
        format!(
            "the limit is unsure: the broker reached {:.0} % of it, so the hardware's speed varies or was measured too low",
            share * 100.0
        )
    })
}

/// All rates but the burst are means of long runs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct DiskLimit {
    #[serde(rename = "read_megabytes_per_second")]
    pub read: f64,
    /// Measured without fsync, so a volatile cache may inflate it. It is at least `durable_write`.
    #[serde(rename = "write_megabytes_per_second")]
    pub write: f64,
    /// With an fsync after each queue depth of writes: the limit of a broker's writes.
    #[serde(rename = "durable_write_megabytes_per_second")]
    pub durable_write: f64,
    /// For 4 KiB writes with one fsync each, at the best number of writers.
    pub fsyncs_per_second: f64,
    /// For 4 KiB writes.
    pub write_iops: f64,
    /// The fastest short write.
    #[serde(rename = "burst_write_megabytes_per_second")]
    pub(crate) burst_write: f64,
    /// The rate that a node can sustain: `durable_write`, or the last third of that run if a burst ended during it.
    #[serde(rename = "sustained_write_megabytes_per_second")]
    pub sustained_write: f64,
    /// Whether the rate fell well below the burst and stayed there.
    pub has_burst: bool,
    /// These two repeat `durable_write` and `read`, for programs that read the JSON of earlier releases.
    #[serde(rename = "huge_page_durable_write_megabytes_per_second")]
    pub(crate) huge_page_durable_write: f64,
    #[serde(rename = "huge_page_read_megabytes_per_second")]
    pub huge_page_read: f64,
    /// Why the figures are unreliable; empty if they are reliable.
    pub unsure: Vec<String>,
}

impl DiskLimit {
    /// `first_write` is the write that filled the file, and so started on an idle device.
    pub fn new(first_write: Transfer, sweep: &Sweep) -> Self {
        let rate = |transfer: &Transfer| transfer.bytes_per_second() / 1e6;
        let thirds = sweep.windows.chunks(WINDOWS / 3);
        let thirds: Vec<f64> = thirds.map(|it| rate(&Transfer::sum(it))).collect();
        let (middle, end) = (thirds[1], thirds[2]);
        let read = rate(&sweep.read.transfer);
        let durable_write = rate(&sweep.durable_write.transfer);
        let write = rate(&sweep.write.transfer).max(durable_write);
        let short_writes = sweep
            .windows
            .iter()
            .chain([&first_write, &sweep.early_write]);
        let burst_write = short_writes.map(rate).fold(write, f64::max);
        let mut last = sweep.windows[WINDOWS * 2 / 3..].iter();
        // Fsyncs alone may lower the rate as much as the end of a burst, so plain writes must have slowed too.
        let has_burst = last.all(|it| rate(it) < burst_write * BURST_SHARE)
            && rate(&sweep.write.transfer) < burst_write * BURST_SHARE;
        let (low, high) = (middle.min(end), middle.max(end));
        let unsteady = (low < high * STEADY_SHARE).then(|| {
            format!(
                "a steady write went from {middle:.0} to {end:.0} MB/s; measure for longer with `ringmain bench disk --sustain-seconds 60`"
            )
        });
        Self {
            read,
            write,
            durable_write,
            fsyncs_per_second: sweep.fsyncs.operations_per_second(),
            write_iops: sweep.small_writes.operations_per_second(),
            burst_write,
            sustained_write: match has_burst {
                true => end.min(durable_write),
                false => durable_write,
            },
            has_burst,
            huge_page_durable_write: durable_write,
            huge_page_read: read,
            unsure: unsteady.into_iter().collect(),
        }
    }
}

/// Where a network limit comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkSource {
    /// A measurement against a second host.
    SecondHost,
    /// The speed that this host's interface reports, less the headers of TCP, IP and Ethernet.
    LinkSpeed,
    /// A measurement within this host. It is a limit of the CPU, and says nothing about a NIC.
    Loopback,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct NetworkLimit {
    pub source: NetworkSource,
    /// This host's interface; `None` for loopback.
    pub interface: Option<String>,
    /// The outbound rate, which limits a producer on this host.
    #[serde(rename = "send_megabytes_per_second")]
    pub send: f64,
    /// The inbound rate, which limits a consumer on this host.
    #[serde(rename = "receive_megabytes_per_second")]
    pub receive: f64,
    /// Why the figures are unreliable; empty if they are reliable.
    pub unsure: Vec<String>,
}

impl NetworkLimit {
    /// Returns `None` if the interface reports no credible speed.
    pub(crate) fn of_link(link: &Link) -> Option<Self> {
        let rate = link.bytes_per_second()? / 1e6;
        Some(Self {
            source: NetworkSource::LinkSpeed,
            interface: Some(link.interface.clone()),
            send: rate,
            receive: rate,
            unsure: Vec::new(),
        })
    }

    /// Returns the limit's label. Loopback is not labelled as a network.
    pub(crate) fn label(&self) -> &'static str {
        match self.source {
            NetworkSource::SecondHost => "network",
            NetworkSource::LinkSpeed => "link speed",
            NetworkSource::Loopback => "loopback",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use ringmain_io::bench_disk::Access;
    use ringmain_io::bench_disk::sweep::{Shape, Trial};

    #[test]
    fn only_a_share_above_105_percent_carries_a_warning() {
        for share in [0.0, 1.0, 1.05, f64::NAN] {
            assert_eq!(share_warning(share), None, "{share}");
        }
        let warning = share_warning(1.18).unwrap();
        assert!(warning.contains("unsure") && warning.contains("118 %"));
    }

    #[test]
    fn a_burst_is_distinguished_from_the_sustained_rate_and_from_noise() {
        let transfer = |megabytes: u64| Transfer {
            bytes: megabytes * 1_000_000,
            took: Duration::from_secs(1),
        };
        let trial = |megabytes| Trial {
            access: Access::Write,
            shape: Shape {
                block_bytes: 4096,
                depth: 1,
                writers: 1,
            },
            lead_in: Duration::ZERO,
            transfer: transfer(megabytes),
        };
        let credits_end = [900, 900, 900, 300, 300, 300, 300, 300, 300];
        let still_falling = [900, 900, 900, 900, 900, 900, 300, 300, 300];
        let one_stall = [900, 900, 900, 900, 900, 900, 900, 450, 900];
        // Columns: the first, early and long plain write; the long durable write; then the expected plain, burst and
        // sustained write limits, and whether they are unreliable.
        #[rustfmt::skip]
        let rows = [
            ([500, 850, 850], [840; WINDOWS], (850.0, 850.0, 840.0, false)),
            ([900, 900, 300], credits_end, (500.0, 900.0, 300.0, false)),
            ([900, 300, 300], [300; WINDOWS], (300.0, 900.0, 300.0, false)),
            ([900, 900, 300], still_falling, (700.0, 900.0, 300.0, true)),
            ([900, 900, 900], one_stall, (900.0, 900.0, 850.0, false)),
            ([900, 900, 900], [480; WINDOWS], (900.0, 900.0, 480.0, false)),
            ([500, 900, 700], [600; WINDOWS], (700.0, 900.0, 600.0, false)),
        ];
        for ([first, early, plain], windows, expected) in rows {
            let sweep = Sweep {
                trials: Vec::new(),
                total_bytes: 0,
                read: trial(1000),
                write: trial(plain),
                early_write: transfer(early),
                durable_write: trial(windows.iter().sum::<u64>() / WINDOWS as u64),
                fsyncs: trial(4),
                small_writes: trial(40),
                windows: windows.map(transfer),
            };
            let it = DiskLimit::new(transfer(first), &sweep);
            let is_unsure = !it.unsure.is_empty();
            let found = (it.write, it.burst_write, it.sustained_write, is_unsure);
            assert_eq!(found, expected, "{windows:?}");
        }
    }
}
