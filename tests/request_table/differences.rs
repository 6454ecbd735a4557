//! The differences between two brokers' responses, and which of them are known and intended.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::Path;

use serde_json::{Map, Value};

use super::answers::{Responses, group};

/// One row of the table of differences. In a known difference, `*` matches anything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// API, row, versions, field, Kafka's value and ours.
    cells: [String; 6],
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "| {} |", self.cells.join(" | "))
    }
}

impl Difference {
    fn covers(&self, other: &Self) -> bool {
        let mut cells = self.cells.iter().zip(&other.cells);
        cells.all(|(pattern, text)| matches(pattern, text))
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((before, after)) => {
            let rest = text.strip_prefix(before);
            let mut ends = rest
                .into_iter()
                .flat_map(|rest| rest.char_indices().map(|(at, _)| &rest[at..]).chain([""]));
            ends.any(|end| matches(after, end))
        }
    }
}

pub fn between(kafka: &Responses, ours: &Responses) -> Vec<Difference> {
    const NOT_ASKED: &str = "not asked";
    let mut found = Vec::new();
    let mut apis: Vec<&String> = kafka.0.keys().chain(ours.0.keys()).collect();
    apis.sort();
    apis.dedup();
    let none = BTreeMap::new();
    for api in apis {
        let kafkas = kafka.0.get(api).unwrap_or(&none);
        let own = ours.0.get(api).unwrap_or(&none);
        let mut rows: Vec<&String> = kafkas.keys().chain(own.keys()).collect();
        rows.sort();
        rows.dedup();
        for row in rows {
            let (left, right) = (kafkas.get(row), own.get(row));
            let versions = left.into_iter().chain(right).flat_map(BTreeMap::keys);
            let mut fields: BTreeMap<String, BTreeMap<i16, (String, String)>> = BTreeMap::new();
            for version in versions {
                let missing = Value::from(NOT_ASKED);
                let left = left.and_then(|it| it.get(version)).unwrap_or(&missing);
                let right = right.and_then(|it| it.get(version)).unwrap_or(&missing);
                compare("", left, right, &mut |field, left, right| {
                    let by_version = fields.entry(field).or_default();
                    by_version.insert(*version, (left, right));
                });
            }
            for (field, by_version) in fields {
                for (versions, (left, right)) in group(&by_version) {
                    let cells =
                        [api, row, &versions, &field, left, right].map(|it| it.replace('|', "/"));
                    found.push(Difference { cells });
                }
            }
        }
    }
    found
}

fn compare(
    path: &str,
    left: &Value,
    right: &Value,
    report: &mut impl FnMut(String, String, String),
) {
    if left == right {
        return;
    }
    let (Some(lefts), Some(rights)) = (elements(left), elements(right)) else {
        return report(path.to_owned(), shown(left), shown(right));
    };
    let mut keys: Vec<&String> = lefts.keys().chain(rights.keys()).collect();
    keys.sort();
    keys.dedup();
    for key in keys {
        let path = format!("{path}{}{key}", if path.is_empty() { "" } else { "." });
        match (lefts.get(key), rights.get(key)) {
            (Some(left), Some(right)) => compare(&path, left, right, report),
            (left, right) => {
                report(
                    path,
                    left.map_or("-".into(), shown),
                    right.map_or("-".into(), shown),
                );
            }
        }
    }
}

fn elements(value: &Value) -> Option<Map<String, Value>> {
    match value {
        Value::Object(fields) => Some(fields.clone()),
        Value::Array(elements) if elements.is_empty() => Some(Map::new()),
        _ => None,
    }
}

/// Short enough for a table.
fn shown(value: &Value) -> String {
    const CHARS_MAX: usize = 120;
    let text = match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    text.chars().take(CHARS_MAX).collect()
}

/// The rows of the first table of a Markdown file; the last cell of each is its reason.
pub fn known(path: &Path) -> Vec<Difference> {
    let text = fs::read_to_string(path).expect("the known differences");
    let rows = text.lines().filter(|line| line.starts_with('|')).skip(2);
    let rows = rows.map(|line| {
        let cells: Vec<String> = line
            .trim_matches('|')
            .split('|')
            .map(|cell| cell.trim().to_owned())
            .collect();
        let [cells @ .., reason] = &cells[..] else {
            panic!("{line}: no cells");
        };
        assert!(!reason.is_empty(), "{line}: no reason");
        let cells = cells.to_vec().try_into().expect("six cells and a reason");
        Difference { cells }
    });
    rows.collect()
}

pub fn assert_known(found: &[Difference], known: &[Difference]) {
    let is_unknown = |it: &&Difference| !known.iter().any(|known| known.covers(it));
    let is_gone = |it: &&Difference| !found.iter().any(|found| it.covers(found));
    let list = |rows: Vec<&Difference>| rows.iter().map(|it| format!("{it}\n")).collect::<String>();
    let unknown = list(found.iter().filter(is_unknown).collect());
    let gone = list(known.iter().filter(is_gone).collect());
    assert!(
        unknown.is_empty() && gone.is_empty(),
        "\ndifferences that are not listed:\n\
         | API | row | versions | field | Kafka | here |\n{unknown}\n\
         listed differences that are gone:\n{gone}"
    );
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answers(versions: &[(i16, Value)]) -> Responses {
        let mut answers = Responses::default();
        for (version, answer) in versions {
            answers.add("Fetch", "a row", *version, answer.clone());
        }
        answers
    }

    #[test]
    fn differences_name_versions_field_and_values() {
        let kafka = answers(&[
            (0, json!({"a": {"x": 1}})),
            (1, json!({"a": {"x": 1}})),
            (2, json!({"a": []})),
            (3, json!("closed")),
        ]);
        let ours = answers(&[
            (0, json!({"a": {"x": 2}})),
            (1, json!({"a": {"x": 2}})),
            (2, json!({"a": {"y": {}}})),
        ]);
        let found: Vec<String> = between(&kafka, &ours)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(
            found,
            [
                "| Fetch | a row | 3 |  | closed | not asked |",
                "| Fetch | a row | 0-1 | a.x | 1 | 2 |",
                "| Fetch | a row | 2 | a.y | - | {} |",
            ]
        );
    }

    #[test]
    fn a_star_stands_for_anything() {
        for (pattern, text, expected) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("*", "", true),
            ("a*", "ab", true),
            ("*.code", "topics.a.code", true),
            ("topics.*.code", "topics.a.code", true),
            ("topics.*.code", "topics.a.codes", false),
            ("a*b*c", "a-b-c", true),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} and {text}");
        }
    }
}
