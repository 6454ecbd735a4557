//! `ringmain cluster status` from the admin HTTP server of a dedicated controller. It needs no broker.

use super::availability::Availability;
use super::replication::Replication;
use super::{Report, StatusArgs, Trouble};
use crate::cluster::admin::{StatusPages, warn_of_hidden_text};
use ringmain_command::{AdminClient, Failure};

/// `None` unless `--admin` names a dedicated controller.
pub(super) fn report(args: &StatusArgs) -> Result<Option<Report>, Failure> {
    let Some(address) = &args.admin else {
        return Ok(None);
    };
    let (admin, timeout) = (
        AdminClient::new(address, &args.connect)?,
        args.connect.timeout,
    );
    let first = admin.status(timeout)?;
    if !first.is_dedicated_controller {
        return Ok(None);
    }
    if args.cores {
        return Err(Failure::usage(format!(
            "{address} is a dedicated controller, which has no cores to show; give --admin of a broker"
        )));
    }
    let status = admin.status_with_stop_checks(timeout).unwrap_or(first);
    warn_of_hidden_text(&status);
    let cluster = status.cluster.unwrap_or_default();
    let troubles = |partitions: &[String], reason: &str| -> Vec<Trouble> {
        let trouble = |partition: &String| Trouble {
            partition: partition.clone(),
            reason: reason.to_owned(),
        };
        partitions.iter().map(trouble).collect()
    };
    let offline = troubles(&cluster.leaderless_partitions, "it has no leader");
    let behind = troubles(
        &cluster.under_replicated_partitions,
        "a replica is not in sync",
    );
    let mut report = Report {
        cluster_id: Some(status.cluster_id).filter(|it| !it.is_empty()),
        is_healthy: Some(offline.is_empty() && behind.is_empty()),
        brokers: status.brokers.unwrap_or_default(),
        topic_count: status.topic_count,
        partition_count: status.partition_count,
        offline_partitions: offline,
        under_replicated_partitions: behind,
        ..Report::default()
    };
    let replication = Replication::new(cluster, status.stop_checks.unwrap_or_default());
    report.availability = Availability::of(&replication, &report.brokers);
    report.add_replication(replication);
    Ok(Some(report))
}
