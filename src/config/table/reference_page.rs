//! Generates the reference part of `docs/configuration.md` and checks that the page is current.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Setting, Support, UpdateMode, broker_settings, topic_settings};
use crate::config::validator::Validator;
use crate::config::{BrokerConfig, Overrides};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/configuration.md");
const MARKER: &str = "<!-- The rest of this page is generated from src/config/table/. -->\n";

#[test]
fn the_page_matches_the_settings_table() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once(MARKER).expect(MARKER);
    let expected = [
        introduction,
        MARKER,
        &sections("broker", broker_settings()),
        &sections("topic", topic_settings()),
        &sections("group", super::group::ROWS.iter()),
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

fn sections(resource: &str, settings: impl Iterator<Item = &'static Setting>) -> String {
    let mut text = format!(
        "\n## Effective {resource} settings\n\n\
         | Key | Default | Values | Dynamic | Description |\n|---|---|---|---|---|\n"
    );
    let mut others = BTreeMap::<_, Vec<_>>::new();
    for setting in settings {
        let (status, reason) = match setting.support {
            Support::Effective => {
                text += &effective_row(setting);
                continue;
            }
            Support::Inert(reason) => ("Inert", reason),
            Support::Refused(reason) => ("Refused", reason.trim_end_matches("; remove the key")),
        };
        let row = format!("| `{}` | {} | {reason} |\n", setting.name, default(setting));
        others.entry(status).or_default().push(row);
    }
    for (status, rows) in others {
        text += &format!(
            "\n## {status} {resource} settings\n\n| Key | Default | Reason |\n|---|---|---|\n"
        );
        text += &rows.concat();
    }
    text
}

fn effective_row(setting: &Setting) -> String {
    let dynamic = match setting.update {
        UpdateMode::ReadOnly => "no",
        UpdateMode::PerBroker => "per broker",
        UpdateMode::ClusterWide => "yes",
    };
    let Setting { name, summary, .. } = setting;
    let (default, values) = (default(setting), values(setting));
    format!("| `{name}` | {default} | {values} | {dynamic} | {summary} |\n")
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
        Validator::AtLeast(min) => format!("{kind}, at least {min}"),
        Validator::Between(min, max) => format!("{kind}, {min} to {max}"),
        Validator::OneOf(names) => format!("`{}`", names.join("`, `")),
        Validator::OneOfIgnoringCase(names) => format!("`{}`", names.join("`, `").to_lowercase()),
        Validator::EachOf(names) => format!("list of `{}`", names.join("`, `")),
        Validator::GzipLevel => format!("{kind}, 1 to 9 or -1"),
        Validator::Any
        | Validator::NonEmpty
        | Validator::ThrottledReplicas
        | Validator::PinnedPartitions => kind,
    }
}
