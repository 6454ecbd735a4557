//! Says where a setting does less than it seems to. The Kafka protocol cannot carry a broker's warnings, so the command
//! takes them from its own settings table.

use ringmain_client::Cluster;
use ringmain_config::table::{Setting, topic_setting};
use ringmain_config::{families, flush};
use ringmain_tools::command::tell;

/// Given to brokers. `is_stored` is false if they have refused the change.
pub(super) fn warn_of_broker_settings(
    cluster: &mut Cluster,
    settings: &[(String, String)],
    is_stored: bool,
) {
    warn_of_inert(cluster, settings, families::setting_of);
    if is_stored {
        warn_of_flush(settings);
    }
}

/// A group's setting has no effect if the broker setting that it overrides has none.
pub(super) fn warn_of_group_settings(cluster: &mut Cluster, settings: &[(String, String)]) {
    warn_of_inert(cluster, settings, |key| {
        families::setting_of(&format!("group.{key}"))
    });
}

pub(crate) fn warn_of_topic_settings(cluster: &mut Cluster, settings: &[(String, String)]) {
    warn_of_inert(cluster, settings, topic_setting);
    warn_of_flush(settings);
}

fn warn_of_inert(
    cluster: &mut Cluster,
    settings: &[(String, String)],
    setting_of: fn(&str) -> Option<&'static Setting>,
) {
    let warnings = settings
        .iter()
        .filter_map(|(key, _)| setting_of(key)?.warning());
    let warnings: Vec<String> = warnings.collect();
    // Apache Kafka lacks this setting, and gives effect to the others.
    if warnings.is_empty() || matches!(cluster.broker_setting("ringmain.cores"), Ok(None)) {
        return;
    }
    for warning in warnings {
        tell(&format!("warning: inert setting: {warning}"));
    }
}

fn warn_of_flush(settings: &[(String, String)]) {
    for warning in settings
        .iter()
        .filter_map(|(key, value)| flush::warning(key, value))
    {
        tell(&format!("warning: {warning}"));
    }
}
