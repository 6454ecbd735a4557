//! The families with one series for each core.

use std::fmt;
use std::sync::Arc;

use kafka_protocol::messages::ApiKey;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::{counters, family, gauges};
use crate::shard_metrics::ShardMetrics;
use crate::snapshot::DirBacklog;

#[derive(Debug)]
pub(super) struct Cores(pub Vec<Arc<ShardMetrics>>);

type Read = fn(&ShardMetrics) -> u64;
type ReadPerApi = fn(&ShardMetrics) -> Vec<(Option<i16>, u64)>;

/// Name (a counter's gets `_total`), help, how to read it.
const COUNTERS: [(&str, &str, Read); 46] = [
    ("received_bytes", "Bytes of requests received", |m| {
        m.received_bytes.get()
    }),
    ("sent_bytes", "Bytes of responses sent", |m| {
        m.sent_bytes.get()
    }),
    ("connections_opened", "Connections accepted", |m| {
        m.connections_opened.get()
    }),
    ("connections_closed", "Connections ended", |m| {
        m.connections_closed.get()
    }),
    (
        "connection_moves",
        "Connections that came from another core",
        |m| m.connection_moves.get(),
    ),
    (
        "connections_rejected",
        "Connections rejected by max.connections.per.ip, its overrides or an address's connection rate",
        |m| m.connections_rejected.get(),
    ),
    (
        "successful_authentications",
        "Connections that have logged in with SASL or a certificate",
        |m| m.successful_authentications.get(),
    ),
    (
        "failed_authentications",
        "Failed TLS handshakes and SASL log-ins, and expired sessions",
        |m| m.failed_authentications.get(),
    ),
    (
        "throttled_requests",
        "Requests after which a quota paused their connection",
        |m| m.throttled_requests.get(),
    ),
    (
        "schema_refused_batches",
        "Produced batches that schema validation has refused with INVALID_RECORD",
        |m| m.schema_refusals.get(),
    ),
    (
        "share_delivered_records",
        "Records delivered to members of share groups, redeliveries included",
        |m| m.share_delivered.get(),
    ),
    (
        "share_redelivered_records",
        "Records delivered to a share group for the second time or later",
        |m| m.share_redelivered.get(),
    ),
    (
        "share_accepted_records",
        "Records that members of share groups have accepted",
        |m| m.share_accepted.get(),
    ),
    (
        "share_released_records",
        "Records that members of share groups have released, or left when their session ended",
        |m| m.share_released.get(),
    ),
    (
        "share_rejected_records",
        "Records that members of share groups have rejected",
        |m| m.share_rejected.get(),
    ),
    (
        "share_expired_records",
        "Records of share groups whose lock has expired",
        |m| m.share_expired.get(),
    ),
    (
        "share_exhausted_records",
        "Records of share groups that have reached the delivery limit",
        |m| m.share_exhausted.get(),
    ),
    (
        "share_dead_letters_written",
        "Dead letters of share groups that were written",
        |m| m.share_letters_written.get(),
    ),
    (
        "share_dead_letters_dropped",
        "Records of share groups that were archived without their dead letter",
        |m| m.share_letters_dropped.get(),
    ),
    (
        "share_dead_letter_retries",
        "Failed attempts to write dead letters of share groups that will be repeated",
        |m| m.share_letter_retries.get(),
    ),
    (
        "appended_batches",
        "Record batches accepted from producers",
        |m| m.appended_batches.get(),
    ),
    ("appended_records", "Records accepted from producers", |m| {
        m.appended_records.get()
    }),
    (
        "appended_bytes",
        "Bytes of record batches accepted from producers",
        |m| m.appended_bytes.get(),
    ),
    (
        "fetched_memory_bytes",
        "Bytes of record batches served from memory",
        |m| m.fetched_memory_bytes.get(),
    ),
    (
        "fetched_spliced_bytes",
        "Bytes of record batches served from files without a copy",
        |m| m.fetched_spliced_bytes.get(),
    ),
    (
        "fetched_direct_bytes",
        "Bytes of record batches served from files by direct reads",
        |m| m.fetched_direct_bytes.get(),
    ),
    (
        "fetched_read_ahead_bytes",
        "Bytes of those direct reads that began before the consumer asked for them",
        |m| m.fetched_read_ahead_bytes.get(),
    ),
    (
        "commits",
        "Groups of batches committed, each with one flush of its partition",
        |m| m.commits.get(),
    ),
    (
        "replica_repairs",
        "Damaged replicas that were rebuilt and have rejoined the ISR",
        |m| m.replica_repairs.get(),
    ),
    (
        "partition_moves",
        "Partitions that came from another core; see /v1/status",
        |m| m.moves.get(),
    ),
    ("heartbeats", "Heartbeats of the core's executor", |m| {
        m.heartbeats.get()
    }),
    (
        "stalls",
        "Tasks that ran for 200 ms or more and kept all others of the core waiting; the log names them",
        |m| m.stalls.get(),
    ),
    (
        "producers_refused",
        "Batches of new producers that were refused because ringmain.producer.state.bytes was used up",
        |m| m.producers_refused.get(),
    ),
    (
        "producers_evicted",
        "Idle producers whose state was dropped early because ringmain.producer.state.bytes was used up",
        |m| m.producers_evicted.get(),
    ),
    (
        "cross_core_messages",
        "Calls, replies and notifications that the core has received from other cores",
        |m| m.cross_core_messages.get(),
    ),
    (
        "core_wakeups",
        "Times that another thread has ended the core's sleep",
        |m| m.wakeups.get(),
    ),
    ("core_tasks", "Tasks that the core has started", |m| {
        m.tasks.get()
    }),
    (
        "fetch_partition_reads",
        "Times that a fetch has asked the core about one of its partitions",
        |m| m.fetch_partition_reads.get(),
    ),
    (
        "fetch_located_bytes",
        "Bytes of records that the core has found for fetches, whether or not their responses had room",
        |m| m.fetch_located_bytes.get(),
    ),
    (
        "mailbox_depth_sum",
        "Messages of other cores that waited at each heartbeat, summed up",
        |m| m.mailbox_depth_sum.get(),
    ),
    (
        "ring_submissions",
        "System calls that handed operations to the core's ring",
        |m| m.executor.submissions.get(),
    ),
    ("ring_operations", "Operations handed over by them", |m| {
        m.executor.operations.get()
    }),
    (
        "flushes",
        "Files flushed, those of the commit log included",
        |m| m.executor.flushes.get(),
    ),
    (
        "commit_log_groups",
        "Groups that the core's commit log wrote and flushed; counted once a second, as all of it",
        |m| m.commit_log.groups.get(),
    ),
    (
        "commit_log_entries",
        "Batches, references and other entries in those groups",
        |m| m.commit_log.entries.get(),
    ),
    (
        "commit_log_bytes",
        "Bytes of those groups, padding included",
        |m| m.commit_log.bytes.get(),
    ),
];

const GAUGES: [(&str, &str, Read); 15] = [
    (
        "connections",
        "Connections that are open",
        ShardMetrics::open_connections,
    ),
    ("mailbox_depth", "Messages of other cores that wait", |m| {
        m.mailbox_depth.get()
    }),
    (
        "ring_operations_in_flight",
        "Operations that the kernel has of the core's ring",
        |m| m.executor.operations_in_flight.get(),
    ),
    (
        "ring_operations_waiting",
        "Operations that wait because the kernel has as many as the ring allows",
        |m| m.executor.operations_waiting.get(),
    ),
    (
        "unsent_response_bytes",
        "Memory of responses that clients have not read yet, and of fetches that are reading",
        |m| m.unsent_response_bytes.get(),
    ),
    (
        "core_in_use",
        "0 while the load is so low that another core runs this one's written partitions",
        |m| 1 - m.is_packed.get(),
    ),
    ("parked_fetches", "Fetches that wait for data", |m| {
        m.parked_fetches.get()
    }),
    (
        "producer_state_bytes",
        "Memory for the state of idempotent and transactional producers; ringmain.producer.state.bytes is its limit",
        |m| m.producer_state_bytes.get(),
    ),
    (
        "coordinator_bytes",
        "Memory that groups, their members and offsets, and transactions take; ringmain.coordinator.bytes is its limit",
        |m| m.coordinator_bytes.get(),
    ),
    (
        "open_transactions",
        "Transactions that have begun and not ended in all of their partitions",
        |m| m.open_transactions.get(),
    ),
    (
        "offline_partitions",
        "Partitions that cannot be served; see /v1/status",
        |m| m.offline_partitions().len() as u64,
    ),
    (
        "missing_offsets",
        "Offsets whose segment files are missing; see /v1/status",
        |m| m.snapshots().latest().missing_offsets(),
    ),
    (
        "damaged_replicas",
        "In a cluster: replicas that are offline, damaged or being rebuilt",
        |m| m.damaged_replicas.get(),
    ),
    (
        "disk_full",
        "In a cluster: 1 while the node hands over its partitions for lack of space",
        |m| m.disk_full.get(),
    ),
    (
        "commit_log_used_bytes",
        "Bytes of commit files whose entries are still needed",
        |m| m.commit_log.used_bytes.get(),
    ),
];

/// A metric in seconds, whose source counts in a smaller unit.
struct Time {
    name: &'static str,
    units_per_second: f64,
    help: &'static str,
    read: Read,
}

const TIME_COUNTERS: [Time; 7] = [
    Time {
        name: "busy_seconds",
        units_per_second: 1e9,
        help: "Time in which the core's executor or its worker threads ran tasks; with polling, delayed and parked, all of its time",
        read: |m| m.executor.busy_ns.get(),
    },
    Time {
        name: "polling_seconds",
        units_per_second: 1e9,
        help: "Time in which the core's executor looked for something to do",
        read: |m| m.executor.polling_ns.get(),
    },
    Time {
        name: "parked_seconds",
        units_per_second: 1e9,
        help: "Time in which the core's executor slept, having nothing to do",
        read: |m| m.executor.parked_ns.get(),
    },
    Time {
        name: "delayed_seconds",
        units_per_second: 1e9,
        help: "Time in which the core's executor could have gone on and others had its core",
        read: |m| m.executor.delayed_ns.get(),
    },
    Time {
        name: "heartbeat_late_seconds",
        units_per_second: 1e9,
        help: "Time by which heartbeats were late, summed up",
        read: |m| m.heartbeat_late_ns.get(),
    },
    Time {
        name: "commit_log_write_seconds",
        units_per_second: 1e9,
        help: "Time that the commit log's groups took to be on stable media, summed up",
        read: |m| m.commit_log.write_ns.get(),
    },
    Time {
        name: "partition_move_pause_seconds",
        units_per_second: 1e6,
        help: "Time that clients waited for partitions that came from another core, summed up",
        read: |m| m.move_pause_us.get(),
    },
];

const TIME_GAUGES: [Time; 2] = [
    Time {
        name: "heartbeat_late_max_seconds",
        units_per_second: 1e9,
        help: "The most by which a heartbeat was late",
        read: |m| m.heartbeat_late_ns_max.get(),
    },
    Time {
        name: "oldest_transaction_seconds",
        units_per_second: 1e3,
        help: "How long the oldest open transaction has been open",
        read: ShardMetrics::oldest_transaction_ms,
    },
];

const COUNTERS_PER_API: [(&str, &str, ReadPerApi); 2] = [
    ("requests", "Requests by API", |m| m.requests().collect()),
    (
        "request_errors",
        "Requests that could not be answered and ended their connection, by API",
        |m| m.request_errors().collect(),
    ),
];

impl Cores {
    fn series<T>(&self, read: impl Fn(&ShardMetrics) -> T) -> impl Iterator<Item = (Labels, T)> {
        self.0.iter().map(move |shard| (labels(shard), read(shard)))
    }

    fn encode_times(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        for time in TIME_COUNTERS {
            let series = self.series(|shard| time.seconds(shard));
            counters(encoder, time.name, time.help, series)?;
        }
        for time in TIME_GAUGES {
            let series = self.series(|shard| ConstGauge::new(time.seconds(shard)));
            family(encoder, time.name, time.help, MetricType::Gauge, series)?;
        }
        Ok(())
    }

    fn encode_backlog(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let backlog = |shard: &ShardMetrics| shard.snapshots().latest().backlog;
        let total = |shard: &ShardMetrics, of: fn(&DirBacklog) -> u64| {
            shard.snapshots().latest().backlog_total(of)
        };
        let help = "1 while the disk is the core's bottleneck, so that it writes to the backlog";
        let series = self.series(|shard| u64::from(backlog(shard).is_overloaded));
        gauges(encoder, "disk_overloaded", help, series)?;
        let help = "Time in which appends waited for space in the commit log";
        let series = self.series(|shard| backlog(shard).commit_log_full_time.as_secs_f64());
        counters(encoder, "commit_log_full_seconds", help, series)?;
        let help = "Bytes of batches written to the backlog instead of their segments";
        let series = self.series(|shard| total(shard, |it| it.deferred_bytes));
        counters(encoder, "backlog_deferred_bytes", help, series)?;
        let help = "Bytes of batches that fetches found in the backlog";
        let series = self.series(|shard| backlog(shard).fetched_bytes);
        counters(encoder, "backlog_fetched_bytes", help, series)?;
        let help = "Bytes of batches copied from the backlog to their segments";
        let series = self.series(|shard| total(shard, |it| it.written_back_bytes));
        counters(encoder, "backlog_written_back_bytes", help, series)
    }

    fn encode_disk_writes(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let writes = |shard: &ShardMetrics| shard.snapshots().latest().disk_writes;
        let help = "Bytes of batches written to the commit log, the backlog and segments, padding included";
        let series = self.series(|shard| writes(shard).bytes);
        counters(encoder, "disk_written_bytes", help, series)?;
        let help = "Flushes of the commit log, and of segments after appends";
        let series = self.series(|shard| writes(shard).flushes);
        counters(encoder, "log_flushes", help, series)?;
        let help = "Time that the flushes of ringmain_log_flushes_total took";
        let series = self.series(|shard| writes(shard).flush_time.as_secs_f64());
        counters(encoder, "log_flush_seconds", help, series)
    }
}

impl Time {
    fn seconds(&self, shard: &ShardMetrics) -> f64 {
        (self.read)(shard) as f64 / self.units_per_second
    }
}

impl Collector for Cores {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (name, help, read) in COUNTERS {
            counters(&mut encoder, name, help, self.series(read))?;
        }
        for (name, help, read) in GAUGES {
            gauges(&mut encoder, name, help, self.series(read))?;
        }
        for (name, help, read) in COUNTERS_PER_API {
            let series = self.series(read).flat_map(|(labels, apis)| {
                let labels = move |api_key| (labels, [("api", api_name(api_key))]);
                apis.into_iter()
                    .map(move |(api_key, count)| (labels(api_key), count))
            });
            counters(&mut encoder, name, help, series)?;
        }
        self.encode_times(&mut encoder)?;
        self.encode_backlog(&mut encoder)?;
        self.encode_disk_writes(&mut encoder)
    }
}

type Labels = [(&'static str, u64); 2];

fn labels(shard: &ShardMetrics) -> Labels {
    [
        ("shard", shard.shard().into()),
        ("core", shard.core() as u64),
    ]
}

/// Kafka's name of the API.
fn api_name(api_key: Option<i16>) -> String {
    let Some(api_key) = api_key else {
        return "unknown".to_owned();
    };
    ApiKey::try_from(api_key).map_or_else(|_| api_key.to_string(), |key| format!("{key:?}"))
}
