//! Parses the messages of a compatibility check. Registries return only text, in Confluent's format:
//! `{errorType:'RULE', description:'…'}` for each incompatibility, followed by notes such as `{oldSchemaVersion: 2}`.

use serde::{Deserialize, Serialize};

const NOTES: [&str; 4] = [
    "{oldSchemaVersion:",
    "{oldSchema:",
    "{validateFields:",
    "{compatibility:",
];
/// In a description, the location of the incompatibility follows the first of these words.
const PLACE_WORDS: [&str; 6] = ["field", "fields", "property", "path", "item", "message"];

#[derive(Debug, Deserialize)]
pub(super) struct Checked {
    is_compatible: bool,
    messages: Option<Vec<String>>,
}

#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    is_compatible: bool,
    /// The version with which the schema is incompatible.
    version: Option<i32>,
    refusals: Vec<Refusal>,
}

#[derive(Debug, Serialize)]
struct Refusal {
    field: Option<String>,
    rule: Option<String>,
    description: String,
}

impl Verdict {
    pub fn of(checked: Checked) -> Self {
        let messages = checked.messages.unwrap_or_default();
        let version = |message: &String| {
            message
                .strip_prefix(NOTES[0])?
                .trim_matches([' ', '}'])
                .parse()
                .ok()
        };
        let refusals = messages
            .iter()
            .filter(|it| !NOTES.iter().any(|note| it.starts_with(note)));
        Self {
            is_compatible: checked.is_compatible,
            version: messages.iter().find_map(version),
            refusals: refusals.map(|it| Refusal::of(it)).collect(),
        }
    }
}

impl Refusal {
    fn of(message: &str) -> Self {
        let parts = message
            .strip_prefix("{errorType:")
            .and_then(|it| it.split_once(", description:"));
        let Some((rule, rest)) = parts else {
            return Self {
                field: None,
                rule: None,
                description: message.to_owned(),
            };
        };
        let rest = rest.strip_suffix('}').unwrap_or(rest);
        let description = unquoted(
            rest.rsplit_once(", additionalInfo:")
                .map_or(rest, |it| it.0),
        );
        Self {
            field: place(description).map(str::to_owned),
            rule: Some(unquoted(rule).to_owned()),
            description: description.to_owned(),
        }
    }
}

fn place(description: &str) -> Option<&str> {
    let mut rest = description;
    loop {
        let word;
        (word, rest) = rest.split_once(' ')?;
        let next = match rest.chars().next()? {
            quote @ ('\'' | '`') => rest[1..].split(quote).next()?,
            _ => rest.split([' ', ',']).next()?,
        };
        // Confluent writes "a property or item at path '#/a'".
        if PLACE_WORDS.iter().any(|it| it.eq_ignore_ascii_case(word))
            && !(rest.starts_with("or ") || rest.starts_with("at "))
        {
            return Some(next);
        }
    }
}

fn unquoted(text: &str) -> &str {
    let text = text.strip_prefix(['\'', '"']).unwrap_or(text);
    text.strip_suffix(['\'', '"']).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_becomes_a_field_and_a_rule() {
        for (message, field, rule) in [
            (
                "{errorType:'A', description:'The field 'b' at path '/fields/1' has no default', additionalInfo:'b'}",
                Some("b"),
                Some("A"),
            ),
            (
                "{errorType:\"B\", description:\"It has a property or item at path '#/c' that is new'}",
                Some("#/c"),
                Some("B"),
            ),
            (
                "{errorType:'C', description:'The package differs'}",
                None,
                Some("C"),
            ),
            (
                "{errorType:'D', description:'Property `a b` is new'}",
                Some("a b"),
                Some("D"),
            ),
            (
                "{errorType:'E', description:'The field id (number 1) of message M'}",
                Some("id"),
                Some("E"),
            ),
            ("Invalid schema: the field a has no type", None, None),
        ] {
            let refusal = Refusal::of(message);
            assert_eq!(
                (refusal.field.as_deref(), refusal.rule.as_deref()),
                (field, rule),
                "{message}"
            );
        }
    }
}
