//! The settings in force on a node: its file, with the dynamic settings and the cluster's common values from the
//! metadata. [`differences`] lists where the nodes have other values of their own.

pub mod differences;

use crate::controller::retention_files::unreported_brokers;
use crate::image::{ELECTION_SETTINGS, MetadataImage, Overrides};
use ringmain_config::levels::{BALANCING_SETTINGS, NodeKind};
use ringmain_config::rebalance::{LEADER_RACKS, MODE};
use ringmain_config::retention::{MAX_LAG, MIN_LAG, RETENTION_SETTINGS, RetentionSetting};
use ringmain_config::{BrokerConfig, BrokerSettings};

/// Returns the layers of settings for the node that has loaded `file`. A stored per-broker value that has no effect is
/// left out.
pub fn layers_in_force(image: &MetadataImage, file: &BrokerConfig) -> BrokerSettings {
    let own = image.broker_overrides(file.node_id);
    let mut settings = BrokerSettings {
        static_entries: file.settings.static_entries.clone(),
        dynamic_default_entries: image.broker_default_overrides().clone(),
        dynamic_broker_entries: own.clone(),
    };
    let is_broker = file.cluster.has_broker_role;
    let kind = match image.election_defaults() {
        _ if !is_broker => NodeKind::DedicatedController,
        Some(_) => NodeKind::BrokerOfCluster,
        None => NodeKind::SingleNode,
    };
    (settings.dynamic_broker_entries).retain(|key, _| kind.refusal(key).is_none());
    let Some(common) = image.election_defaults() else {
        return settings;
    };
    let of_controller = balancing_settings_of_controller(image, common);
    for &name in ELECTION_SETTINGS.iter().chain(of_controller) {
        match common.get(name) {
            Some(text) => (settings.static_entries).insert(name.to_owned(), text.clone()),
            None => settings.static_entries.remove(name),
        };
    }
    for name in ELECTION_SETTINGS {
        let in_force = (settings.dynamic_default_entries.get(name)).or(common.get(name));
        if let Some(text) = own.get(name).filter(|it| Some(*it) == in_force) {
            (settings.dynamic_broker_entries).insert(name.to_owned(), text.clone());
        }
    }
    let has_unreported = unreported_brokers(image, common).next().is_some();
    for setting in &RETENTION_SETTINGS {
        let own = setting.value_in(own).filter(|_| is_broker);
        let if_unset = is_broker.then(|| match has_unreported {
            true => setting.cautious_default(),
            false => setting.default_value(),
        });
        // The image lacks this node's file before it has registered, and under a controller of an earlier release.
        let of_node = (own.clone())
            .or_else(|| setting.value_in(&settings.static_entries))
            .or(if_unset);
        let of_files = setting.safest(of_node.into_iter().chain(setting.value_in(common)));
        if let Some(value) = &of_files {
            setting.set_in(&mut settings.static_entries, value);
        }
        let per_broker = match setting.value_in(&settings.dynamic_default_entries) {
            Some(default) => safer_than_default(image, setting, default),
            None => own.filter(|it| Some(it) == of_files.as_ref()),
        };
        let per_broker = per_broker.map(|it| (setting.name.to_owned(), it));
        settings.dynamic_broker_entries.extend(per_broker);
    }
    fit_compaction_lags(&mut settings);
    settings
}

/// The settings of automatic moves for which the controller's file replaces this node's. A controller of release 0.5.0
/// publishes only two of them.
pub(crate) fn balancing_settings_of_controller(
    image: &MetadataImage,
    common: &Overrides,
) -> &'static [&'static str] {
    match unreported_brokers(image, common).next() {
        Some(_) => &[LEADER_RACKS, MODE],
        None => &BALANCING_SETTINGS,
    }
}

/// A stored per-broker value overrides the cluster default on all nodes, if it keeps more.
fn safer_than_default(
    image: &MetadataImage,
    setting: &RetentionSetting,
    default: String,
) -> Option<String> {
    let overrides = image.brokers().map(|it| image.broker_overrides(it.id));
    let overrides = overrides.filter(|it: &&Overrides| it.contains_key(setting.name));
    let values = overrides.filter_map(|it| setting.value_in(it));
    let safest = setting.safest(values.chain([default.clone()]));
    safest.filter(|it| *it != default)
}

/// The two lags can come from different nodes. A conflict between them would keep every node from starting.
fn fit_compaction_lags(settings: &mut BrokerSettings) {
    let lag_ms = |name| settings.value(name).and_then(|it| it.as_integer());
    if let Some((min_ms, max_ms)) = lag_ms(MIN_LAG).zip(lag_ms(MAX_LAG))
        && min_ms > max_ms
        && !settings.dynamic_default_entries.contains_key(MAX_LAG)
    {
        settings.dynamic_broker_entries.remove(MAX_LAG);
        (settings.static_entries).insert(MAX_LAG.to_owned(), min_ms.to_string());
    }
}
