//! The retention settings that follow from the nodes' files.

use std::path::Path;

use super::cluster::{Cluster, new_controller};
use super::*;
use crate::controller::retention_files::report;
use crate::entries::MetadataEntry;
use crate::image::Overrides;
use crate::settings::differences::{self, Cause};
use crate::settings::layers_in_force;
use ringmain_config::{BrokerConfig, BrokerSettings, TopicConfig, TopicDefaults};

const FOR_EVER: &str = "log.retention.ms=-1";
const HOUR: &str = "log.retention.hours=1";
const HOUR_MS: Option<u64> = Some(3_600_000);
const WEEK_MS: Option<u64> = Some(604_800_000);

fn entries(text: &str) -> Overrides {
    let pairs = text
        .split_whitespace()
        .map(|it| it.split_once('=').unwrap());
    pairs.map(|(key, it)| (key.into(), it.into())).collect()
}

fn start(cluster: &mut Cluster, node: i32, file: &str) {
    cluster.start(node, |it| it.file = Some(report(&entries(file))));
}

fn cluster_of(files: [&str; 3]) -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    for (node, file) in (1..).zip(files) {
        start(&mut cluster, node, file);
    }
    cluster
}

fn apply(cluster: &mut Cluster, entry: MetadataEntry) {
    cluster.image = cluster.image.with_entries(&[entry]).unwrap();
    cluster.settle();
}

fn unregister(cluster: &mut Cluster, node: i32) {
    cluster.kill(node);
    apply(cluster, MetadataEntry::BrokerUnregistered(NodeId(node)));
}

fn set_dynamic(cluster: &mut Cluster, broker: Option<i32>, text: &str) {
    let record = MetadataRecord::BrokerConfigsReplaced {
        broker: broker.map(NodeId),
        overrides: entries(text),
    };
    apply(cluster, MetadataEntry::Record(record));
}

/// The settings in force on a broker with this file.
fn layers(cluster: &Cluster, node: i32, file: &str) -> BrokerSettings {
    let text = format!("node.id={node} {file}").replace(' ', "\n");
    let files = [(Path::new("s.properties"), &*text)];
    let (config, _) = BrokerConfig::from_texts(&files, Default::default()).unwrap();
    layers_in_force(&cluster.image, &config)
}

fn topic_config(cluster: &Cluster, node: i32, file: &str) -> TopicConfig {
    let defaults = TopicDefaults::from_broker(&layers(cluster, node, file));
    TopicConfig::from_overrides(&defaults, &Overrides::new())
}

/// The retention on a broker with this file, and what its status gives as the causes of differences.
fn retention(cluster: &Cluster, node: i32, file: &str) -> (Option<u64>, Vec<Cause>) {
    let found = differences::find(&cluster.image, &layers(cluster, node, file));
    let found = found.iter().filter(|it| it.name == "log.retention.ms");
    let causes = found.map(|it| it.cause).collect();
    (topic_config(cluster, node, file).retention_ms, causes)
}

#[test]
fn the_longest_retention_counts_until_all_files_are_changed() {
    let mut cluster = cluster_of([FOR_EVER, "", HOUR]);
    assert_eq!(retention(&cluster, 3, HOUR), (None, vec![Cause::Files]));
    start(&mut cluster, 1, HOUR);
    assert_eq!(retention(&cluster, 3, HOUR), (WEEK_MS, vec![Cause::Files]));
    start(&mut cluster, 2, "log.retention.minutes=60");
    assert_eq!(retention(&cluster, 3, HOUR), (HOUR_MS, vec![]));
    // A node that has not registered its new file yet.
    assert_eq!(retention(&cluster, 3, FOR_EVER).0, None);
}

#[test]
fn a_value_outlasts_the_nodes_that_had_it_until_an_operator_changes_the_setting() {
    let mut cluster = cluster_of([FOR_EVER; 3]);
    for node in 1..=2 {
        start(&mut cluster, node + 3, HOUR);
        unregister(&mut cluster, node);
    }
    // The last one is replaced under its own id.
    cluster.kill(3);
    cluster.start(3, |it| {
        it.file = Some(report(&entries(HOUR)));
        it.identity.directory_id = "new".to_owned();
    });
    let held = (None, vec![Cause::FormerNode]);
    assert_eq!(retention(&cluster, 4, HOUR), held);

    cluster.controller = new_controller();
    for node in 3..=5 {
        cluster.heartbeat(node, |_| {});
    }
    start(&mut cluster, 4, HOUR);
    start(&mut cluster, 5, &format!("{HOUR} log.retention.bytes=9"));
    // A downgrade and an upgrade.
    cluster.start(4, |it| it.file = Some(Overrides::new()));
    start(&mut cluster, 4, HOUR);
    assert_eq!(retention(&cluster, 4, HOUR), held);

    set_dynamic(&mut cluster, None, "log.retention.ms=5");
    assert_eq!(retention(&cluster, 4, HOUR), (Some(5), vec![]));
    set_dynamic(&mut cluster, None, "");
    assert_eq!(retention(&cluster, 4, HOUR), held);
    start(&mut cluster, 5, "log.retention.minutes=30");
    assert_eq!(retention(&cluster, 4, HOUR), (HOUR_MS, vec![Cause::Files]));
}

#[test]
fn the_default_retention_waits_for_the_files_of_an_earlier_release() {
    for is_upgraded in [true, false] {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let suspended = (None, vec![Cause::EarlierRelease]);
        // As under a controller of that release, no file is stored yet.
        assert_eq!(retention(&cluster, 1, ""), suspended);
        assert_eq!(retention(&cluster, 1, HOUR), (HOUR_MS, vec![]));
        for node in 1..=2 {
            start(&mut cluster, node, "");
        }
        cluster.heartbeat(3, |it| it.file = Some(Overrides::new()));
        assert_eq!(retention(&cluster, 1, ""), suspended);
        let expected = if is_upgraded {
            start(&mut cluster, 3, "");
            (WEEK_MS, vec![])
        } else {
            unregister(&mut cluster, 3);
            (None, vec![Cause::FormerNode])
        };
        assert_eq!(retention(&cluster, 1, ""), expected);
    }
}

#[test]
fn a_dedicated_controllers_file_can_only_keep_more() {
    for (brokers, controller, expected) in [
        (HOUR, "", HOUR_MS),
        ("", HOUR, WEEK_MS),
        (HOUR, FOR_EVER, None),
    ] {
        let mut cluster = cluster_of([brokers; 3]);
        let mut request = cluster.request(4);
        request.file = Some(report(&entries(controller)));
        (cluster.controller).handle_registration(&cluster.image, request, false);
        cluster.settle();
        assert_eq!(retention(&cluster, 1, brokers).0, expected, "{controller}");
    }
}

#[test]
fn a_stored_per_broker_value_counts_on_all_nodes_if_it_keeps_more() {
    let mut cluster = cluster_of([""; 3]);
    set_dynamic(&mut cluster, Some(1), "log.retention.ms=5");
    assert_eq!(
        retention(&cluster, 1, ""),
        (WEEK_MS, vec![Cause::PerBroker])
    );
    set_dynamic(&mut cluster, Some(1), FOR_EVER);
    assert_eq!(retention(&cluster, 2, ""), (None, vec![Cause::Files]));
    set_dynamic(&mut cluster, None, "log.retention.ms=7");
    assert_eq!(retention(&cluster, 2, ""), (None, vec![Cause::PerBroker]));
    set_dynamic(&mut cluster, Some(1), "");
    assert_eq!(retention(&cluster, 2, ""), (Some(7), vec![]));
    set_dynamic(&mut cluster, None, "");
    assert_eq!(retention(&cluster, 2, ""), (WEEK_MS, vec![]));
}

#[test]
fn compaction_removes_only_what_all_files_allow() {
    let compact = "log.cleanup.policy=compact log.cleaner.min.compaction.lag.ms=9000 \
                   log.cleaner.max.compaction.lag.ms=9000 log.cleaner.delete.retention.ms=5";
    let mut cluster = cluster_of([compact, compact, ""]);
    let config = topic_config(&cluster, 1, compact);
    assert!(!config.cleanup_policy.compact && !config.cleanup_policy.delete);
    assert_eq!(config.delete_retention_ms, 86_400_000);
    assert_eq!(config.max_compaction_lag_ms, i64::MAX as u64);

    // The minimum lag of former nodes exceeds the maximum of the remaining one.
    for node in 1..=2 {
        unregister(&mut cluster, node);
    }
    let short = "log.cleaner.max.compaction.lag.ms=10";
    start(&mut cluster, 3, short);
    let config = topic_config(&cluster, 3, short);
    let lags = (config.min_compaction_lag_ms, config.max_compaction_lag_ms);
    assert_eq!(lags, (9000, 9000));
}

#[test]
fn a_stored_per_broker_value_without_effect_is_reported_and_not_in_force() {
    const MODE: &str = "ringmain.rebalance.mode";
    let mut cluster = cluster_of([""; 3]);
    set_dynamic(&mut cluster, Some(1), &format!("{MODE}=off"));
    // The controller's file does not have it.
    let settings = layers(&cluster, 1, &format!("{MODE}=continuous"));
    assert!(!settings.is_explicit(MODE));
    let found = differences::find(&cluster.image, &settings);
    let found = found.iter().find(|it| it.name == MODE).unwrap();
    assert_eq!((&*found.in_force, found.cause), ("auto", Cause::PerBroker));
}

#[test]
fn the_controllers_file_counts_for_automatic_moves_once_it_publishes_those_settings() {
    use ringmain_config::rebalance::PAUSED;
    let is_paused =
        |cluster: &Cluster| layers(cluster, 1, &format!("{PAUSED}=true")).is_explicit(PAUSED);
    assert!(is_paused(&Cluster::new(&[1, 2, 3])));
    assert!(!is_paused(&cluster_of([""; 3])));
}

#[test]
fn stored_files_are_read_and_written_alike() {
    let stored = include_str!("../../../../tests/fixtures/retention-files-entries.json");
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let entries = decode_entries(stored).unwrap();
    cluster.image = cluster.image.with_entries(&entries).unwrap();
    assert_eq!(cluster.settle(), 0);
    assert_eq!(retention(&cluster, 2, HOUR), (None, vec![Cause::Files]));
}
