//! Generates the reference part of `docs/configuration.md` and checks that the page is current.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Setting, Support, UpdateMode, broker_settings, topic_settings, topic_synonyms};
use crate::levels::is_cluster_only;
use crate::validator::Validator;
use crate::{BrokerConfig, Overrides};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
const MARKER: &str = "<!-- The rest of this page is generated from src/config/table/. -->\n";

#[test]
fn the_page_matches_the_settings_table() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once(MARKER).expect(MARKER);
    let expected = [
        introduction,
        MARKER,
        &sections("broker", broker_settings(), broker_row),
        &sections("topic", topic_settings(), topic_row),
        &sections("group", super::group::ROWS.iter(), |it| row(it, "")),
        &group_defaults(),
        &sections("client metrics", super::client_metrics::ROWS.iter(), |it| {
            row(it, "")
        }),
    ]
    .concat();
    if std::env::var_os("RINGMAIN_UPDATE_DOCS").is_some() {
        std::fs::write(PAGE, &expected).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE).unwrap() == expected,
        "docs/configuration.md is out of date; regenerate it with \
         `RINGMAIN_UPDATE_DOCS=1 cargo test --lib reference_page`"
    );
    check_example(introduction);
}

fn check_example(introduction: &str) {
    let (_, rest) = introduction.split_once("```toml").unwrap();
    let (example, _) = rest.split_once("```").unwrap();
    let files = [(Path::new("broker.toml"), example)];
    let (_, warnings) = BrokerConfig::from_texts(&files, Overrides::default()).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
}

/// A table of the effective settings, then the others grouped by their reason.
fn sections(
    resource: &str,
    settings: impl Iterator<Item = &'static Setting>,
    effective_row: fn(&Setting) -> String,
) -> String {
    let mut text = format!(
        "\n## Effective {resource} settings\n\n\
         | Key | Default | Values | Description |\n|---|---|---|---|\n"
    );
    let mut others = BTreeMap::<&str, BTreeMap<String, Vec<String>>>::new();
    for setting in settings {
        let mut key = format!("`{}`", setting.name);
        let (status, reason) = match setting.support {
            Support::Effective => {
                text += &effective_row(setting);
                continue;
            }
            Support::Inert(reason) => ("Inert", reason),
            Support::Refused(reason) => {
                if setting.default.is_some() {
                    key += &format!(" (default {})", default(setting));
                }
                ("Refused", reason.trim_end_matches("; remove the key"))
            }
        };
        let mut reason = reason.to_owned();
        reason[..1].make_ascii_uppercase();
        let reasons = others.entry(status).or_default();
        reasons.entry(reason).or_default().push(key);
    }
    for (status, reasons) in others {
        text += &format!("\n## {status} {resource} settings\n\n");
        for (reason, keys) in reasons {
            text += &format!("- **{reason}:** {}\n", keys.join(", "));
        }
    }
    text
}

/// Empty if the row would only repeat that of a topic or group setting.
fn broker_row(setting: &Setting) -> String {
    match repeats_topic_setting(setting) || is_about_group_setting(setting) {
        true => String::new(),
        false => row(setting, update_note(setting)),
    }
}

fn update_note(setting: &Setting) -> &'static str {
    match setting.update {
        UpdateMode::ReadOnly => "",
        UpdateMode::PerBroker => " (per-broker)",
        UpdateMode::ClusterWide if is_cluster_only(setting.name) => " (cluster default)",
        UpdateMode::ClusterWide => " (dynamic)",
    }
}

fn group_defaults() -> String {
    let mut text = "\n## Defaults and bounds of group settings\n\n\
        Each of these broker keys is the default of the [group setting](#effective-group-settings) that is named like it, \
        without `group.`.\nWith `min` or `max` as its third part, it is the lowest or highest value that a group may set.\n\n\
        | Key | Default | Values |\n|---|---|---|\n"
        .to_owned();
    for it in broker_settings().filter(|it| is_about_group_setting(it)) {
        let (name, note) = (it.name, update_note(it));
        text += &format!("| `{name}`{note} | {} | {} |\n", default(it), values(it));
    }
    text
}

fn is_about_group_setting(broker: &Setting) -> bool {
    let name = match Vec::from_iter(broker.name.splitn(4, '.'))[..] {
        ["group", kind, "min" | "max", rest] => format!("{kind}.{rest}"),
        ["group", ..] => broker.name["group.".len()..].to_owned(),
        _ => return false,
    };
    broker.support == Support::Effective && super::group::ROWS.iter().any(|it| it.name == name)
}

fn repeats_topic_setting(broker: &Setting) -> bool {
    topic_settings().any(|topic| {
        broker_key(topic) == Some(broker.name)
            && broker.update == UpdateMode::ClusterWide
            && topic.support == broker.support
            && topic.default == broker.default
            && values(topic) == values(broker)
            && broker.summary == format!("Default of the topic setting `{}`.", topic.name)
    })
}

fn topic_row(setting: &Setting) -> String {
    match broker_key(setting) {
        Some(name) => row(setting, &format!(" (broker: `{name}`)")),
        None => row(setting, ""),
    }
}

fn broker_key(topic: &Setting) -> Option<&'static str> {
    topic_synonyms(topic.name).first().map(|it| it.name)
}

fn row(setting: &Setting, note: &str) -> String {
    let (name, description) = (setting.name, description(setting));
    let (default, values) = (default(setting), values(setting));
    format!("| `{name}`{note} | {default} | {values} | {description} |\n")
}

/// The summary, without a unit that the key already names.
fn description(setting: &Setting) -> String {
    match setting.name.rsplit_once('.') {
        Some((_, "ms")) => setting.summary.replace(", in milliseconds", ""),
        Some((_, "bytes")) => setting.summary.replace(", in bytes", ""),
        _ => setting.summary.to_owned(),
    }
}

fn default(setting: &Setting) -> String {
    match setting.default {
        None => "unset".to_owned(),
        Some("") => "empty".to_owned(),
        Some(text) => format!("`{text}`"),
    }
}

fn values(setting: &Setting) -> String {
    let kind = format!("{:?}", setting.kind).to_lowercase();
    match setting.validator {
        Validator::AtLeast(min) => format!("{kind} ≥ {min}"),
        Validator::Between(min, max) => format!("{kind}, {min} to {max}"),
        Validator::OneOf(names) => format!("`{}`", names.join("`, `")),
        Validator::OneOfIgnoringCase(names) => format!("`{}`", names.join("`, `").to_lowercase()),
        Validator::EachOf(names) => format!("list of `{}`", names.join("`, `")),
        Validator::GzipLevel => format!("{kind}, 1 to 9 or -1"),
        Validator::Any
        | Validator::NonEmpty
        | Validator::ThrottledReplicas
        | Validator::PinnedPartitions
        | Validator::OffsetRanges
        | Validator::PoolName
        | Validator::PoolCores
        | Validator::CoreCount => kind,
    }
}
