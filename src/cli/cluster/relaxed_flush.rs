//! The part of `ringmain cluster status` about brokers and topics that acknowledge before fsync.

use ringmain_base::compact::SortCompact;
use ringmain_client::broker_settings::BrokerSetting;
use ringmain_client::{Cluster, ClusterInfo};
use ringmain_config::flush::{self, RelaxedFlush};

/// Omits the brokers and topics that the user may not describe.
pub(super) fn find(
    cluster: &mut Cluster,
    info: &ClusterInfo,
    settings: &[BrokerSetting],
) -> RelaxedFlush {
    let mut found = RelaxedFlush::default();
    let relaxed = settings
        .iter()
        .filter(|it| it.key == flush::BROKER_KEY && flush::is_relaxed(&it.value));
    found.brokers.extend(relaxed.map(|it| it.broker));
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
