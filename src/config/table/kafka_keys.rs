//! Compares the tables with Kafka's own definitions, which `tests/interop/config-keys` reads from its jars.

use super::*;

const KEYS: &str = include_str!("kafka_keys.tsv");

fn rows(resource: &str) -> Vec<&'static Setting> {
    match resource {
        "broker" => broker_settings().collect(),
        "topic" => topic_settings().collect(),
        _ => group::ROWS.iter().collect(),
    }
}

/// Resource, name, type, visibility and default.
fn keys() -> impl Iterator<Item = [&'static str; 5]> {
    let lines = KEYS.lines().filter(|it| !it.starts_with('#'));
    lines.map(|it| it.split('\t').collect::<Vec<_>>().try_into().unwrap())
}

#[test]
fn every_key_of_kafka_is_known_and_takes_its_default() {
    for [resource, name, kind, visibility, default] in keys() {
        let setting = rows(resource).into_iter().find(|it| it.name == name);
        let setting = setting.unwrap_or_else(|| panic!("the {resource} key {name} is missing"));
        let ours = format!("{:?}", setting.kind).to_uppercase();
        // Addresses and paths have parsers of their own.
        let is_list_as_text = (kind, &*ours) == ("LIST", "STRING");
        assert!(ours == kind || is_list_as_text, "{name} is {kind}");
        assert_eq!(is_internal(name), visibility == "internal", "{name}");
        if default != "null" {
            let value = setting.parse(default.trim_matches('"')).unwrap();
            assert_eq!(setting.refusal(&value), None, "{name}");
        }
    }
}

#[test]
fn every_key_without_our_prefix_is_kafkas() {
    for resource in ["broker", "topic", "group"] {
        for Setting { name, .. } in rows(resource) {
            let is_kafkas =
                UNDEFINED.contains(name) || keys().any(|it| it[..2] == [resource, *name]);
            let is_confluents =
                resource == "topic" && crate::schema_registry::is_topic_setting(name);
            assert!(
                is_kafkas || is_confluents || name.starts_with("ringmain."),
                "{name}"
            );
        }
    }
}
