//! All responses of a run, and the file that stores Kafka's responses.
//!
//! ```text
//! { "Metadata": { "an unknown topic": { "0-3,5": {"topics": ...}, "4": ... }}}
//! ```
//!
//! One line for each response, with the versions that returned it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::Value;

/// By API, row and version.
#[derive(Default)]
pub struct Responses(pub BTreeMap<String, BTreeMap<String, BTreeMap<i16, Value>>>);

impl Responses {
    pub fn add(&mut self, api: &str, row: &str, version: i16, answer: Value) {
        let rows = self.0.entry(api.to_owned()).or_default();
        let versions = rows.entry(row.to_owned()).or_default();
        let earlier = versions.insert(version, answer);
        assert!(earlier.is_none(), "{api} v{version}, {row}: asked twice");
    }

    pub fn read(path: &Path) -> Self {
        type Rows = BTreeMap<String, BTreeMap<String, BTreeMap<String, Value>>>;
        let text = fs::read_to_string(path).expect("the recorded answers");
        let apis: Rows = serde_json::from_str(&text).expect("the recorded answers are JSON");
        let mut answers = Self::default();
        for (api, rows) in apis {
            for (row, by_versions) in rows {
                for (versions, answer) in by_versions {
                    for version in parse_versions(&versions) {
                        answers.add(&api, &row, version, answer.clone());
                    }
                }
            }
        }
        answers
    }

    pub fn write(&self, path: &Path) {
        let mut apis = Vec::new();
        for (api, rows) in &self.0 {
            let mut texts = Vec::new();
            for (row, answers) in rows {
                let lines = group(answers);
                let lines: Vec<String> = lines
                    .iter()
                    .map(|(versions, it)| format!("\"{versions}\": {it}"))
                    .collect();
                texts.push(format!(
                    "{}: {{\n{}\n}}",
                    Value::from(row.as_str()),
                    lines.join(",\n")
                ));
            }
            apis.push(format!("\"{api}\": {{\n{}\n}}", texts.join(",\n")));
        }
        fs::write(path, format!("{{\n{}\n}}\n", apis.join(",\n")))
            .expect("the answers are written");
    }
}

/// Groups the versions that have the same value, ordered by each group's first version.
pub fn group<T: PartialEq>(by_version: &BTreeMap<i16, T>) -> Vec<(String, &T)> {
    let mut groups: Vec<(Vec<i16>, &T)> = Vec::new();
    for (version, value) in by_version {
        match groups.iter_mut().find(|(_, it)| *it == value) {
            Some((versions, _)) => versions.push(*version),
            None => groups.push((vec![*version], value)),
        }
    }
    let groups = groups.into_iter();
    groups
        .map(|(versions, value)| (format_versions(&versions), value))
        .collect()
}

/// `0-3,5`
fn format_versions(versions: &[i16]) -> String {
    let parts = versions.chunk_by(|one, next| one + 1 == *next);
    let parts = parts.map(|part| match part {
        [one] => one.to_string(),
        _ => format!("{}-{}", part[0], part[part.len() - 1]),
    });
    parts.collect::<Vec<String>>().join(",")
}

fn parse_versions(text: &str) -> Vec<i16> {
    let number = |text: &str| text.parse::<i16>().expect("a version");
    let parts = text.split(',').flat_map(|part| {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        number(from)..=number(to)
    });
    parts.collect()
}
