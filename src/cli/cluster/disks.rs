//! The part of `ringmain cluster status` about disks that have failed, do not respond or are full.

use std::time::Duration;

use ringmain_base::text::printable;
use ringmain_client::{BrokerInfo, Cluster};
use ringmain_services::admin::disk_problems::{DiskProblem, DiskState};

/// A broker that is slow to respond is skipped.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Adds what the brokers tell any client. `known` is from one node's admin HTTP, which tells more.
pub(super) fn add_failed(cluster: &Cluster, brokers: &[BrokerInfo], known: &mut Vec<DiskProblem>) {
    let connector = cluster.connector().with_timeout(TIMEOUT);
    for broker in brokers {
        let client = connector.connect(&broker.address);
        let failed = client.and_then(|mut it| it.failed_log_dirs());
        for path in failed.unwrap_or_default() {
            if !known
                .iter()
                .any(|it| it.node_id == broker.id && it.path == path)
            {
                known.push(DiskProblem {
                    node_id: broker.id,
                    path,
                    state: DiskState::Failed,
                    id: None,
                    reason: None,
                });
            }
        }
    }
}

pub(super) fn text(problems: &[DiskProblem]) -> String {
    let paragraph =
        |it: &DiskProblem| format!("\n\n{}\n  {}", printable(&it.summary()), it.action());
    problems.iter().map(paragraph).collect()
}
