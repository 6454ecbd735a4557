//! Warns about settings that have less effect than their names suggest. The Kafka protocol cannot carry a broker's
//! warnings, so the command takes them from its own settings table.

use ringmain_client::configs::Resource;
use ringmain_client::{ClientError, Cluster};
use ringmain_command::print_notice;
use ringmain_config::table::{Setting, topic_setting};
use ringmain_config::{families, flush};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const DEAD_LETTER_OPT_IN: &str = "errors.deadletterqueue.group.enable";

/// `is_stored` is false if the brokers have rejected the change.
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
pub(super) fn warn_of_group_settings(
    cluster: &mut Cluster,
    settings: &[(String, String)],
    profile_option: &str,
) {
    warn_of_inert(cluster, settings, |key| {
        families::setting_of(&format!("group.{key}"))
    });
    let topics = settings.iter().filter(|(key, _)| key == DEAD_LETTER_TOPIC);
    for topic in topics.map(|(_, it)| it.trim()).filter(|it| !it.is_empty()) {
        // The user may lack the rights to check.
        if let Ok(Some(advice)) = dead_letter_advice(cluster, topic, profile_option) {
            print_notice(&format!(
                "warning: dead letters wait, and hold up the group, until you {advice}"
            ));
        }
    }
}

/// Returns the steps still needed for brokers to write dead letters to the topic.
fn dead_letter_advice(
    cluster: &mut Cluster,
    topic: &str,
    profile_option: &str,
) -> Result<Option<String>, ClientError> {
    let mut setting = |name| cluster.broker_setting(name).map(|it| it?.value);
    let prefix = setting("errors.deadletterqueue.topic.name.prefix")?.unwrap_or_default();
    let is_created = setting("errors.deadletterqueue.auto.create.topics.enable")?;
    let is_true = |value: Option<String>| value.is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let run = |verb| {
        format!("run `ringmain topic {verb} {topic} -c {DEAD_LETTER_OPT_IN}=true{profile_option}`")
    };
    Ok(if !topic.starts_with(&prefix) {
        Some(format!("name a topic that starts with `{prefix}`"))
    } else if cluster.find_topic(topic)?.is_none() {
        (!is_true(is_created)).then(|| run("create"))
    } else {
        let opt_in = (cluster.home()).config_value(Resource::Topic(topic), DEAD_LETTER_OPT_IN)?;
        (!is_true(opt_in)).then(|| run("alter"))
    })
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
    // Only Ringmain has this setting. On Apache Kafka the given settings do take effect, so do not warn.
    if warnings.is_empty() || matches!(cluster.broker_setting("ringmain.cores"), Ok(None)) {
        return;
    }
    for warning in warnings {
        print_notice(&format!("warning: inert setting: {warning}"));
    }
}

fn warn_of_flush(settings: &[(String, String)]) {
    for warning in settings
        .iter()
        .filter_map(|(key, value)| flush::warning(key, value))
    {
        print_notice(&format!("warning: {warning}"));
    }
}
