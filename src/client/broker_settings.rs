//! Reads a few settings from each broker, on a best-effort basis, for reports.

use std::time::Duration;

use super::Cluster;
use super::configs::Resource;
use super::metadata::BrokerInfo;

const TIMEOUT: Duration = Duration::from_secs(2);

pub struct BrokerSetting {
    pub broker: i32,
    pub key: String,
    pub value: String,
}

/// Skips slow brokers, and settings that a broker lacks or the user may not describe.
pub fn find(cluster: &Cluster, brokers: &[BrokerInfo], keys: &[&str]) -> Vec<BrokerSetting> {
    let connector = cluster.connector().with_timeout(TIMEOUT);
    let mut found = Vec::new();
    for BrokerInfo { id, address, .. } in brokers {
        let configs = connector
            .connect(address)
            .and_then(|mut it| it.describe_configs(Resource::Broker(*id), Some(keys)));
        let asked = configs
            .into_iter()
            .flatten()
            .filter(|it| keys.contains(&&*it.name));
        found.extend(asked.filter_map(|it| {
            Some(BrokerSetting {
                broker: *id,
                key: it.name,
                value: it.value?,
            })
        }));
    }
    found
}
