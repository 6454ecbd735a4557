//! The texts of schemas, values and records.

use std::fmt::{self, Write};

use crate::decimal::{self, Decimal};
use crate::json::{Json, Quoted};
use crate::{SchemaError, limits};

/// Spells numbers as Confluent does. Returns false if it had to leave one that Java cannot hold.
pub(super) fn respell_numbers(json: &mut Json) -> bool {
    let mut are_in_range = true;
    change_all(json, &mut |json| {
        if let Json::Number(text) = json {
            match decimal::java_spelling(text) {
                Some(spelling) => *text = spelling,
                None => are_in_range = false,
            }
        }
    });
    are_in_range
}

/// Java orders strings by their UTF-16 code units.
pub(super) fn sort_members(json: &mut Json) {
    change_all(json, &mut |json| {
        if let Json::Object(members) = json {
            members.sort_unstable_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
        }
    });
}

/// The same text for all values that JSON Schema calls equal, such as `1` and `1.0`.
pub(super) fn canonical(value: &Json) -> String {
    let mut text = String::new();
    write_canonical(value, &mut text);
    text
}

fn write_canonical(value: &Json, text: &mut String) {
    let comma = |index: usize| if index == 0 { "" } else { "," };
    match value {
        // Short natural numbers are the most common, and canonical already.
        Json::Number(it) if it.len() <= 20 && it.bytes().all(|it| it.is_ascii_digit()) => {
            text.push_str(it);
        }
        Json::Number(it) => _ = write!(text, "{}", Decimal::new(it)),
        Json::Array(items) => {
            text.push('[');
            for (index, item) in items.iter().enumerate() {
                text.push_str(comma(index));
                write_canonical(item, text);
            }
            text.push(']');
        }
        Json::Object(members) => {
            let mut members: Vec<_> = members.iter().map(|it| (it.0.as_str(), &it.1)).collect();
            members.sort_unstable_by_key(|it| it.0);
            text.push('{');
            for (index, (name, value)) in members.into_iter().enumerate() {
                _ = write!(text, "{}{}:", comma(index), Quoted(name));
                write_canonical(value, text);
            }
            text.push('}');
        }
        _ => _ = write!(text, "{value}"),
    }
}

/// The parser has bounded the depth.
fn change_all(json: &mut Json, change: &mut dyn FnMut(&mut Json)) {
    change(json);
    match json {
        Json::Array(items) => items.iter_mut().for_each(|it| change_all(it, change)),
        Json::Object(members) => (members.iter_mut()).for_each(|it| change_all(&mut it.1, change)),
        _ => {}
    }
}

/// Checks a record and drops its whitespace, without building a tree, which could take thirty times its size.
pub(super) fn compact(payload: &[u8]) -> Result<String, SchemaError> {
    let invalid =
        |error: &dyn fmt::Display| SchemaError::Invalid(format!("the record is not JSON: {error}"));
    let text = str::from_utf8(payload).map_err(|it| invalid(&it))?;
    serde_json::from_str::<serde::de::IgnoredAny>(text).map_err(|it| invalid(&it))?;
    let mut line = String::with_capacity(text.len());
    let (mut depth, mut is_quoted, mut is_escaped) = (0, false, false);
    for character in text.chars() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '[' | '{' => depth = limits::deeper(depth)?,
            ']' | '}' => depth -= 1,
            ' ' | '\t' | '\n' | '\r' => continue,
            _ => {}
        }
        line.push(character);
    }
    Ok(line)
}

/// Prints the start of a user's text on one line, for a message.
pub(super) struct Brief<'a>(pub &'a str);

impl fmt::Display for Brief<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut characters = self.0.chars();
        for character in characters.by_ref().take(200) {
            match character.is_control() {
                true => write!(f, "{}", character.escape_default()),
                false => f.write_char(character),
            }?;
        }
        characters.next().map_or(Ok(()), |_| f.write_str("..."))
    }
}

/// One step from a value to a part of it.
#[derive(Clone, Copy)]
pub(super) enum Segment<'a> {
    /// The value itself.
    Here,
    Property(&'a str),
    OtherProperties,
    Item(usize),
    Items,
}

/// The subject of a sentence, such as "property `lines[0].price`".
pub(super) fn subject(path: &[Segment<'_>]) -> String {
    let mut text = String::new();
    for segment in path {
        let dot = if text.is_empty() { "" } else { "." };
        // Writing to a string cannot fail.
        let _ = match segment {
            Segment::Here => Ok(()),
            Segment::Property(name) => write!(text, "{dot}{}", Brief(name)),
            Segment::OtherProperties => write!(text, "{dot}*"),
            Segment::Item(index) => write!(text, "[{index}]"),
            Segment::Items => write!(text, "[]"),
        };
    }
    match path.iter().rfind(|it| !matches!(it, Segment::Here)) {
        None => "the top-level value".to_owned(),
        Some(Segment::Item(_) | Segment::Items) => format!("item `{text}`"),
        Some(_) => format!("property `{text}`"),
    }
}
