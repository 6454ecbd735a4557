//! The process as the kernel sees it, its uptime and its version.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::{gauge, gauges};
use crate::node_metrics::NodeMetrics;
use crate::process::ProcessUsage;

#[derive(Debug)]
pub(super) struct Process {
    pub started: Instant,
    pub node: Arc<NodeMetrics>,
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let usage = ProcessUsage::read();
        let values = [
            (
                "process_resident_bytes",
                "Memory in use by the process",
                usage.resident_bytes,
            ),
            (
                "process_open_files",
                "Open file descriptors",
                usage.open_files,
            ),
            ("process_threads", "Threads of the process", usage.threads),
            (
                "uptime_seconds",
                "Time since the start",
                Some(self.started.elapsed().as_secs()),
            ),
        ];
        for (name, help, value) in values {
            if let Some(value) = value {
                gauge(&mut encoder, name, help, value)?;
            }
        }
        if let Some(cpu_s) = usage.cpu_s {
            let help = "User and system time of the process";
            let counter = encoder.encode_descriptor(
                "process_cpu_seconds",
                help,
                None,
                MetricType::Counter,
            )?;
            ConstCounter::new(cpu_s).encode(counter)?;
        }
        if let Some(backend) = self.node.io_backend() {
            let help = "Always 1; the label says how the shards do I/O";
            let labels = [("backend", backend)];
            gauges(&mut encoder, "io_backend_info", help, [(labels, 1)])?;
        }
        let help = "Always 1; the labels say what runs";
        let labels = [("version", env!("CARGO_PKG_VERSION"))];
        gauges(&mut encoder, "build_info", help, [(labels, 1)])
    }
}
