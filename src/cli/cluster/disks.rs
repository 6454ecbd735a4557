//! The part of `ringmain cluster status` about disks that have failed, do not respond or are full.

use std::collections::BTreeMap;
use std::time::Duration;

use ringmain_client::{BrokerInfo, ClientError, Cluster};
use ringmain_status::disk_problems::{DiskProblem, DiskState};

/// A broker that is slow to respond is skipped.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Adds the failed disks that brokers report over the Kafka protocol. `known` comes from one node's admin HTTP server,
/// which has more detail. Returns the brokers that could not be reached.
pub(super) fn add_failed(
    cluster: &Cluster,
    brokers: &[BrokerInfo],
    known: &mut Vec<DiskProblem>,
) -> BTreeMap<i32, ClientError> {
    let mut unreachable = BTreeMap::new();
    let connector = cluster.connector().with_timeout(TIMEOUT);
    for broker in brokers {
        let failed = match connector.connect(&broker.address) {
            Ok(mut client) => client.failed_log_dirs().unwrap_or_default(),
            Err(error) => {
                unreachable.insert(broker.id, error);
                continue;
            }
        };
        for path in failed {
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
    unreachable
}
