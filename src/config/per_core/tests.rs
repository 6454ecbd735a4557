use std::path::Path;

use super::*;
use crate::alter::{BrokerScope, Change, alter_broker};
use crate::describe::describe_families;
use crate::load::ExtraSources;
use crate::memory::{self, MEMORY};

const MIB: u64 = 1 << 20;

fn load(text: &str) -> Result<BrokerConfig, String> {
    let files = [(Path::new("broker.properties"), text)];
    match BrokerConfig::from_texts(&files, Default::default()) {
        Ok((config, _)) => Ok(config.on_cores(&[0, 1, 2, 3])),
        Err(error) => Err(error.to_string()),
    }
}

/// `KEY=VALUE` sets, and `KEY` deletes.
fn alter(
    config: &BrokerConfig,
    scope: BrokerScope,
    changes: &[&str],
) -> Result<BrokerConfig, String> {
    let change = |text: &&str| {
        let pair = text.split_once('=');
        Change {
            name: pair.map_or(*text, |it| it.0).to_owned(),
            operation: i8::from(pair.is_none()),
            value: pair.map(|it| it.1.to_owned()),
        }
    };
    let changes: Vec<Change> = changes.iter().map(change).collect();
    let altered = alter_broker(config, scope, &changes).map_err(|it| it.to_string())?;
    let settings = config.settings.clone();
    let (for_all, own) = match scope {
        BrokerScope::ClusterDefault => (altered.entries, settings.dynamic_broker_entries),
        BrokerScope::ThisBroker => (settings.dynamic_default_entries, altered.entries),
    };
    Ok(config.with_dynamic(for_all, own).unwrap())
}

fn set(config: &BrokerConfig, changes: &[&str]) -> Result<BrokerConfig, String> {
    alter(config, BrokerScope::ThisBroker, changes)
}

fn polls(config: &BrokerConfig) -> [u128; 4] {
    [0, 1, 2, 3].map(|core| config.of_core(core).poll.as_micros())
}

#[test]
fn a_list_overrides_the_node_then_the_layer_decides_then_the_length() {
    let file = "ringmain.poll.us=1\nringmain.core.0-2.poll.us=2\nringmain.core.1.poll.us=3";
    let config = load(file).unwrap();
    assert_eq!(polls(&config), [2, 3, 2, 1]);
    let config = set(&config, &["ringmain.poll.us=4"]).unwrap();
    assert_eq!(polls(&config), [2, 3, 2, 4]);
    let default = ["ringmain.core.1-2.poll.us=5"];
    let config = alter(&config, BrokerScope::ClusterDefault, &default).unwrap();
    let config = set(&config, &["ringmain.core.2_3.poll.us=6us"]).unwrap();
    assert_eq!(polls(&config), [2, 5, 6, 6]);
    let source = |core| {
        let mut all = config.effective_settings(core).into_iter();
        let it = all.find(|it| it.name == POLL).unwrap();
        format!("{} {} {}", it.value, it.source, it.key)
    };
    assert_eq!(source(0), "2 static ringmain.core.0-2.poll.us");
    assert_eq!(source(1), "5 cluster-default ringmain.core.1-2.poll.us");
    assert_eq!(source(2), "6 broker ringmain.core.2_3.poll.us");
}

#[test]
fn toml_variables_and_options_take_lists_and_units() {
    let toml = "[ringmain.core.0-1]\ntail.cache.bytes = '4GiB'\npoll.us = 50";
    let files = [(Path::new("broker.toml"), toml)];
    let (config, _) = BrokerConfig::from_texts(&files, Default::default()).unwrap();
    assert_eq!(config.of_core(1).tail_cache_bytes, 4 << 30);
    assert_eq!(polls(&config), [50, 50, 0, 0]);

    let variables = [
        ("KAFKA_RINGMAIN_CORE_0___1_POLL_US", "1"),
        ("KAFKA_RINGMAIN_CORE_2__3_POLL_US", "2"),
    ];
    let extra = ExtraSources {
        assignments: vec!["ringmain.core.2,3.poll.us=1ms".to_owned()],
        environment: variables.map(|(a, b)| (a.into(), b.into())).into(),
        reads_environment: true,
    };
    let (config, _) = BrokerConfig::load_with(Default::default(), &extra, |_| false).unwrap();
    assert_eq!(polls(&config), [1, 1, 1000, 1000]);
}

#[test]
fn bad_keys_and_values_are_refused_in_the_file_and_at_run_time() {
    let config = load("").unwrap();
    for (text, expected) in [
        ("ringmain.core.poll.us=1", "with a list of cores"),
        ("ringmain.core.all.poll.us=1", "for all cores"),
        ("ringmain.core.0.3.poll.us=1", "with a list of cores"),
        ("ringmain.core.3-1.poll.us=1", "runs backwards"),
        ("ringmain.core.99999.poll.us=1", "no such core"),
        ("ringmain.core.0.pol.us=1", "can precede `poll.us`"),
        ("ringmain.core.0.commit.log.bytes=1", "no setting of a core"),
        (
            "ringmain.core.0.poll.us=2ms",
            "ringmain.core.0.poll.us: Value must be no more than 1000",
        ),
        ("ringmain.core.0.direct.bytes=7d", "Not a size"),
        (
            "ringmain.core.0-1.poll.us=1\nringmain.core.1-2.poll.us=2",
            "gives core 1 another value",
        ),
    ] {
        let changes: Vec<&str> = text.lines().collect();
        for refusal in [load(text).unwrap_err(), set(&config, &changes).unwrap_err()] {
            assert!(refusal.contains(expected), "{text}: {refusal}");
        }
    }
    let refusal = set(&config, &["ringmain.core.0-4095.poll.us=1"; 2049]).unwrap_err();
    assert!(refusal.contains("at most 2048"), "{refusal}");
    let refusal = set(&config, &["log.retention.ms=7d"]).unwrap_err();
    assert!(refusal.contains("Not a number of type LONG"), "{refusal}");
}

#[test]
fn any_spelling_of_a_list_replaces_or_deletes_it() {
    let config = set(&load("").unwrap(), &["ringmain.core.0,1.poll.us=1"]).unwrap();
    let config = set(&config, &["ringmain.core.1_0.poll.us=1ms"]).unwrap();
    let described = describe_families(&config.settings, BrokerScope::ThisBroker);
    let described: Vec<_> = described
        .iter()
        .map(|it| (it.key.as_str(), it.described.value.as_deref()))
        .collect();
    assert_eq!(described, [("ringmain.core.1_0.poll.us", Some("1000"))]);
    let config = set(&config, &["ringmain.core.0-1.poll.us"]).unwrap();
    assert_eq!(config.settings.dynamic_broker_entries, Entries::new());
}

#[test]
fn a_missing_core_is_refused_unless_its_key_is_stored_already() {
    let config = load("").unwrap();
    for scope in [BrokerScope::ThisBroker, BrokerScope::ClusterDefault] {
        let refusal = alter(&config, scope, &["ringmain.core.3-5.poll.us=1"]).unwrap_err();
        assert!(
            refusal.contains("names core 4-5, but this broker runs on 0-3"),
            "{refusal}"
        );
    }
    let stored = set(&config, &["ringmain.core.1-3.poll.us=1"]).unwrap();
    let smaller = set(&stored.on_cores(&[0, 1]), &["ringmain.poll.us=2"]).unwrap();
    assert_eq!(polls(&smaller)[..2], [2, 1]);
    set(&smaller, &["ringmain.core.1-3.poll.us"]).unwrap();
}

#[test]
fn the_memory_holds_the_budgets_of_all_cores_together() {
    let fit = |text: &str| {
        let config = load(text).unwrap();
        let mut fitted = memory::shrunk_defaults(&config.settings, 2048 * MIB, 4);
        fitted.insert(MEMORY.to_owned(), (2048 * MIB).to_string());
        config.with_fitted(&fitted)
    };
    let (plain, config) = (fit(""), fit("ringmain.core.0.tail.cache.bytes=800MiB"));
    assert_eq!(config.of_core(0).tail_cache_bytes, 800 << 20);
    assert!(config.of_core(1).tail_cache_bytes < plain.of_core(1).tail_cache_bytes);
    assert!(memory::needed_bytes(&config.settings, 4) <= 2048 * MIB);
    let mut settings = config.effective_settings(1).into_iter();
    assert!(settings.any(|it| it.name == TAIL_CACHE && it.source == "fitted"));

    let larger = "ringmain.core.1.tail.cache.bytes=700MiB";
    let refusal = set(&config, &[larger]).unwrap_err();
    assert!(refusal.contains("ringmain.memory.bytes"), "{refusal}");
    let moved = set(&config, &[larger, "ringmain.core.0.tail.cache.bytes=0"]).unwrap();
    assert_eq!(moved.internal_budgets(4), config.internal_budgets(4));
    set(&config, &["ringmain.producer.state.bytes=1GiB"]).unwrap();
}
