//! GetTelemetrySubscriptions and PushTelemetry (KIP-714). The rules and the series are in `observability::client_metrics`.
//!
//! Both run on a worker thread, because they match patterns, decompress, and lock the node's table of clients.

mod otlp;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{
    ApiKey, GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
    PushTelemetryRequest, PushTelemetryResponse,
};
use ringmain_base::log::warn;
use uuid::Uuid;

use super::authorization::Call;
use super::errors::{ResponseError, text};
use crate::net::usage::ConnectionUsage;
use ringmain_base::TopicId;
use ringmain_cluster::MetadataImage;
use ringmain_config::observability::ClientMetricsLimits;
use ringmain_io::executor::thread_cpu_time;
use ringmain_io::workers::{self, Lane};
use ringmain_observability::client_metrics::instances::PushHeader;
use ringmain_observability::client_metrics::series::Push;
use ringmain_observability::client_metrics::subscriptions::Assignment;
use ringmain_observability::client_metrics::{Client, ClientMetrics, bounded};
use ringmain_observability::rate_limit::RateLimit;
use ringmain_protocol::api_versions::ClientSoftware;
use ringmain_protocol::batch::Compression;
use ringmain_protocol::compression::decompress_within;
use ringmain_protocol::frame::RequestHeader;

/// Clients use the first codec that they support. The order is Kafka's.
const COMPRESSIONS: [Compression; 4] = [
    Compression::Zstd,
    Compression::Lz4,
    Compression::Gzip,
    Compression::Snappy,
];

/// No size limit bounds the CPU cost of gzip. A push that exceeds this time gets INVALID_RECORD.
const DECOMPRESSION_CPU_TIME_MAX: Duration = Duration::from_millis(500);

/// Kafka's placeholder for a client that has not reported its software.
const UNKNOWN_SOFTWARE: &str = "unknown";

/// The APIs are served even when they are not advertised, for clients that connected while a subscription existed.
pub(super) fn is_advertised(image: &MetadataImage, api: ApiKey) -> bool {
    !matches!(
        api,
        ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry
    ) || !image.client_subscriptions().is_empty()
}

/// Records the client software that an ApiVersions request reports.
pub(super) fn note_software(usage: &ConnectionUsage, header: &RequestHeader, frame: &[u8]) {
    let body = frame.get(header.body_start..).unwrap_or_default();
    if let Ok(software) = ClientSoftware::decode(body, header.api_version)
        && software.is_valid()
    {
        usage.software.replace(Some(Box::new(ClientSoftware {
            name: bounded(&software.name),
            version: bounded(&software.version),
        })));
    }
}

pub(super) async fn get_subscriptions(
    call: Call<'_>,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let id = match request.client_instance_id {
        id if id.is_nil() => TopicId::random().0,
        id => id,
    };
    let result = on_worker(call, id, move |job| {
        let now = Instant::now();
        (job.metrics.instances(now)).subscribe(job.client, job.assignment, now)?;
        Ok(GetTelemetrySubscriptionsResponse::default()
            .with_client_instance_id(id)
            .with_subscription_id(job.assignment.id)
            .with_accepted_compression_types(COMPRESSIONS.map(|it| it.code() as i8).into())
            .with_push_interval_ms(job.assignment.interval_ms)
            .with_telemetry_max_bytes(job.limits.push_bytes)
            .with_delta_temporality(true)
            .with_requested_metrics(job.assignment.metrics.iter().map(|it| text(it)).collect()))
    });
    result.await.unwrap_or_else(|error| {
        GetTelemetrySubscriptionsResponse::default().with_error_code(error.code())
    })
}

pub(super) async fn push(call: Call<'_>, request: PushTelemetryRequest) -> PushTelemetryResponse {
    let result = match request.client_instance_id {
        // Kafka reserves the ids 0 and 1.
        id if id.as_u128() <= 1 => Err(ResponseError::InvalidRequest),
        id => on_worker(call, id, move |job| job.push(&request)).await,
    };
    PushTelemetryResponse::default().with_error_code(result.err().map_or(0, |it| it.code()))
}

/// One request, on its worker thread.
struct Job<'a> {
    metrics: &'a ClientMetrics,
    client: &'a Client,
    assignment: &'a Assignment<'a>,
    limits: ClientMetricsLimits,
}

/// Charges the work to the CPU budget of the client's source, and to its request quota.
async fn on_worker<T: Send + 'static>(
    call: Call<'_>,
    id: Uuid,
    work: impl FnOnce(Job<'_>) -> Result<T, ResponseError> + Send + 'static,
) -> Result<T, ResponseError> {
    let (software_name, software_version) = match call.usage.software.borrow().as_deref() {
        Some(it) => (it.name.clone(), it.version.clone()),
        None => (UNKNOWN_SOFTWARE.to_owned(), UNKNOWN_SOFTWARE.to_owned()),
    };
    let client = Client {
        // Kafka formats all UUIDs like topic ids.
        instance_id: TopicId(id).to_string(),
        client_id: bounded(call.header.client_id.as_deref().unwrap_or_default()),
        principal: bounded(&call.connection.principal),
        address: call.connection.peer,
        software_name,
        software_version,
    };
    let (stored, version) = {
        let image = call.broker.image();
        (Arc::clone(image.client_subscriptions()), image.version())
    };
    let limits = call.broker.config().observability.client_metrics;
    let node = Arc::clone(call.broker.shard().metrics().node());
    let job = move || {
        let metrics = node.clients();
        if let Err(error) = metrics.cpu_budget().admit(&client, Instant::now()) {
            return (Err(error), Duration::ZERO);
        }
        // Compiling the patterns is not charged to this client.
        let subscriptions = metrics.subscriptions(&stored, version);
        let began = thread_cpu_time();
        let result = work(Job {
            metrics,
            client: &client,
            assignment: &subscriptions.assign(&client),
            limits,
        });
        let cpu_time = thread_cpu_time().saturating_sub(began);
        metrics
            .cpu_budget()
            .charge(&client, cpu_time, Instant::now());
        (result, cpu_time)
    };
    let (result, cpu_time) = workers::run(Lane::ClientMetrics, job).await;
    if let Some(meter) = &call.context.meter {
        meter.add_worker_time(cpu_time);
    }
    result
}

impl Job<'_> {
    fn push(&self, request: &PushTelemetryRequest) -> Result<(), ResponseError> {
        let compression = Compression::from_code(request.compression_type.into());
        let header = PushHeader {
            subscription_id: request.subscription_id,
            is_terminating: request.terminating,
            has_known_compression: compression.is_some(),
            is_too_large: request.metrics.len() > self.limits.push_bytes as usize,
        };
        let now = Instant::now();
        (self.metrics.instances(now)).admit_push(self.client, self.assignment, header, now)?;
        let is_wanted = !request.metrics.is_empty() && !self.assignment.metrics.is_empty();
        let push = match compression.filter(|_| is_wanted) {
            Some(compression) => self.decode(compression, &request.metrics),
            None => Ok(Push::new(self.assignment)),
        };
        let push = push.map_err(|reason| {
            static WARNINGS: RateLimit<1, 10> = RateLimit::new();
            if WARNINGS.allows() {
                warn!(
                    peer = %self.client.address,
                    client_id = ?self.client.client_id,
                    reason,
                    "a client's metrics are refused, so it stops pushing; if they are too large, subscribe to fewer or raise telemetry.max.bytes"
                );
            }
            ResponseError::InvalidRecord
        })?;
        (self.metrics.instances(now)).store(self.client, push, self.limits.series_bytes, now);
        Ok(())
    }

    fn decode(&self, compression: Compression, packed: &[u8]) -> Result<Push<'_>, String> {
        let deadline = thread_cpu_time() + DECOMPRESSION_CPU_TIME_MAX;
        let is_overdue = || thread_cpu_time() > deadline;
        let plain = decompress_within(
            compression,
            packed,
            self.limits.push_bytes as usize,
            &is_overdue,
        );
        let plain = plain.map_err(|error| error.to_string())?;
        let mut push = Push::new(self.assignment);
        otlp::decode(&plain, &mut push).map_err(|error| format!("it is not OTLP: {error}"))?;
        Ok(push)
    }
}
