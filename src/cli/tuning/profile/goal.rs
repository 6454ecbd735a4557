//! For each goal: the loads, the figures that are read from them, and the values that are tried.

use clap::ValueEnum;
use serde::Serialize;

use ringmain_config::BrokerConfig;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Goal {
    /// The shortest time from producer to consumer under a light load, whatever the CPU cost
    Latency,
    /// The most megabytes per second produced
    Throughput,
}

/// One `ringmain bench` command.
#[derive(Debug)]
pub struct Load {
    /// Excludes the duration option.
    pub command: String,
    pub(crate) figures: Vec<Figure>,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub struct Figure {
    pub name: &'static str,
    pub(crate) unit: &'static str,
    /// `None` for a cost that is only displayed.
    pub(crate) better: Option<Better>,
    /// The figure's JSON pointer in the command's output.
    #[serde(skip)]
    pub pointer: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    Higher,
    Lower,
}

/// A value for a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Candidate {
    pub key: &'static str,
    pub value: u64,
    /// The broker's value without the profile.
    pub current: u64,
}

impl Goal {
    pub fn name(self) -> &'static str {
        match self {
            Self::Latency => "latency",
            Self::Throughput => "throughput",
        }
    }

    /// Returns the loads, which run in sequence on one broker and scale with its cores.
    pub(crate) fn loads(self, cores: usize) -> Vec<Load> {
        let figure = |name, unit, better, pointer| Figure {
            name,
            unit,
            better,
            pointer,
        };
        match self {
            Self::Latency => {
                let latency = |name, pointer| figure(name, "ms", Some(Better::Lower), pointer);
                let cpu = "/broker_cpu_seconds_per_million_records";
                let rate = (1000 * cores).clamp(2000, 20_000);
                vec![
                    Load {
                        command: format!(
                            "end-to-end --topic small --partitions {cores} --rate {rate}"
                        ),
                        figures: vec![
                            latency("p50, 1 KiB records", "/end_to_end_ms/p50"),
                            latency("p99, 1 KiB records", "/end_to_end_ms/p99"),
                            figure("CPU per 1 KiB record", "us", None, cpu),
                        ],
                    },
                    Load {
                        command: format!(
                            "end-to-end --topic large --partitions {cores} --rate 400 --record-size 64KiB"
                        ),
                        figures: vec![latency("p50, 64 KiB records", "/end_to_end_ms/p50")],
                    },
                ]
            }
            Self::Throughput => {
                let rate =
                    |name| figure(name, "MB/s", Some(Better::Higher), "/megabytes_per_second");
                let cpu = "/broker_cpu_seconds_per_gigabyte";
                let (partitions, connections) = (8 * cores, (4 * cores).min(64));
                let spread = format!("--partitions {partitions} --connections {connections}");
                // Large batches come first, because they leave no write-back for the next load.
                vec![
                    Load {
                        command: format!("produce --topic large {spread} --batch-bytes 256KiB"),
                        figures: vec![rate("256 KiB batches")],
                    },
                    Load {
                        command: format!(
                            "produce --topic small {spread} --batch-bytes 16KiB --batches-per-request 8"
                        ),
                        figures: vec![
                            rate("16 KiB batches"),
                            figure("CPU, 16 KiB batches", "s/GB", None, cpu),
                        ],
                    },
                ]
            }
        }
    }

    /// The candidates include the defaults, in case the configuration has changed them.
    pub(crate) fn candidates(self, config: &BrokerConfig) -> Vec<Candidate> {
        let (poll, direct): (&[u64], &[u64]) = match self {
            Self::Latency => (&[0, 50, 200, 1000], &[32 << 10, 128 << 10]),
            Self::Throughput => (&[0, 50], &[32 << 10, 128 << 10, 512 << 10]),
        };
        let mut candidates = Vec::new();
        for (key, current, values) in [
            ("ringmain.poll.us", config.poll.as_micros() as u64, poll),
            ("ringmain.direct.bytes", config.direct_bytes as u64, direct),
        ] {
            let others = values.iter().filter(|value| **value != current);
            candidates.extend(others.map(|&value| Candidate {
                key,
                value,
                current,
            }));
        }
        candidates
    }
}
