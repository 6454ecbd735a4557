//! The response of `GET /v1/status`.

use serde::Serialize;

use super::can_stop::StopCheck;
use super::cluster::{BrokerRow, ClusterStatus};
use super::disk_problems::DiskProblem;
use super::disks::{self, DiskStatus};
use super::missing_records::MissingRecords;
use super::placement::{self, CoresInUse, PoolStatus};
use super::remote_problems::RemoteProblem;
use super::{AdminState, Status, status_filter};
use ringmain_observability::audience::Audience;
use ringmain_observability::schema_registry::RegistryStatus;

#[derive(Serialize)]
struct StatusBody {
    #[serde(flatten)]
    node: Status,
    is_dedicated_controller: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    io_backend: Option<&'static str>,
    /// On a dedicated controller, which serves no Metadata request.
    #[serde(skip_serializing_if = "Option::is_none")]
    brokers: Option<Vec<BrokerRow>>,
    disk_problems: Vec<DiskProblem>,
    remote_problems: Vec<RemoteProblem>,
    missing_records: Vec<MissingRecords>,
    disks: Vec<DiskStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<ClusterStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_checks: Option<Vec<StopCheck>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pools: Vec<PoolStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    placement_warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cores_in_use: Option<CoresInUse>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_registry: Option<RegistryStatus>,
}

/// While a node is down, this lists each of its partitions, which takes too long for the main thread.
pub fn status_json(
    state: &AdminState,
    stop_checks: Option<Vec<StopCheck>>,
    audience: &Audience,
) -> serde_json::Result<Vec<u8>> {
    let (pools, warnings) = placement::pools(state, None);
    let is_dedicated_controller = !state.has_broker_role();
    let body = StatusBody {
        is_dedicated_controller,
        io_backend: state.metrics().node().io_backend(),
        brokers: is_dedicated_controller.then(|| BrokerRow::all(&state.image())),
        pools,
        placement_warnings: warnings.into_iter().map(|it| it.text).collect(),
        cores_in_use: state.cores_in_use(),
        schema_registry: state.schema_registry(),
        node: Status::of(state),
        disk_problems: DiskProblem::all(state),
        remote_problems: RemoteProblem::all(state),
        missing_records: MissingRecords::all(state),
        disks: disks::list(state),
        cluster: state.cluster(),
        stop_checks,
    };
    match audience.sees_cluster && audience.topics.is_all() {
        true => serde_json::to_vec(&body),
        false => serde_json::to_vec(&status_filter::apply(serde_json::to_value(body)?, audience)),
    }
}
