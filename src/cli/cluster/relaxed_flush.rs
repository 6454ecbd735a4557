//! The part of `ringmain cluster status` about brokers and topics that acknowledge before fsync.

use std::time::Duration;

use crate::base::compact::SortCompact;
use crate::client::configs::Resource;
use crate::client::{Cluster, ClusterInfo};
use crate::config::flush::{self, RelaxedFlush};

/// A broker that is slow to respond is skipped.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What the user may not describe is left out.
pub(super) fn find(cluster: &mut Cluster, info: &ClusterInfo) -> RelaxedFlush {
    let connector = cluster.connector().with_timeout(TIMEOUT);
    let mut found = RelaxedFlush::default();
    for broker in &info.brokers {
        let configs = connector.connect(&broker.address).and_then(|mut it| {
            it.describe_configs(Resource::Broker(broker.id), Some(&[flush::BROKER_KEY]))
        });
        let value = configs.ok().and_then(|mut it| it.pop()?.value);
        if value.is_some_and(|it| flush::is_relaxed(&it)) {
            found.brokers.push(broker.id);
        }
    }
    let names: Vec<&str> = info.topics.iter().map(|it| it.name.as_str()).collect();
    let overrides = cluster.home().topic_overrides(&names, flush::TOPIC_KEY);
    let relaxed = overrides
        .into_iter()
        .flatten()
        .filter(|it| flush::is_relaxed(&it.1));
    found.topics.extend(relaxed.map(|(topic, _)| topic));
    found.topics.sort_compact_by(|a, b| a.cmp(b));
    found
}
