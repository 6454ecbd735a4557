//! JSON that keeps the order of members and the spelling of numbers, since both are part of a schema's identity.
//!
//! `serde_json` keeps them only with features that would change every other user of it in the binary.

use std::collections::{HashMap, HashSet};
use std::fmt::{self, Write};

use crate::{SchemaError, limits};

/// Prints without whitespace, and with Jackson's escapes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Json {
    Null,
    Bool(bool),
    /// As written.
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// A repeated name keeps the position of its first member and the value of its last.
    Object(Vec<(String, Json)>),
}

impl Json {
    pub fn parse(text: &str) -> Result<Self, SchemaError> {
        Parser::new(text, Dialect::Standard).document()
    }

    /// Refuses a repeated name, since one of its values would be lost.
    pub(crate) fn parse_record(text: &str) -> Result<Self, SchemaError> {
        Parser::new(text, Dialect::UniqueNames).document()
    }

    /// Also accepts `//` and `/* */` comments, as Java's Avro does.
    pub(crate) fn parse_with_comments(text: &str) -> Result<Self, SchemaError> {
        Parser::new(text, Dialect::WithComments).document()
    }

    /// Takes time in proportion to the number of members.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let member = self.as_object()?.iter().find(|(key, _)| key == name)?;
        Some(&member.1)
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn as_object(&self) -> Option<&[(String, Self)]> {
        match self {
            Self::Object(members) => Some(members),
            _ => None,
        }
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index: usize| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => Quoted(text).fmt(f),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    f.write_str(comma(index))?;
                    item.fmt(f)?;
                }
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:", comma(index), Quoted(name))?;
                    value.fmt(f)?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Prints as a JSON string, with Jackson's escapes.
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        let mut rest = self.0;
        while let Some(at) = rest
            .bytes()
            .position(|it| it < b' ' || b"\"\\".contains(&it))
        {
            f.write_str(&rest[..at])?;
            match rest.as_bytes()[at] {
                0x08 => f.write_str("\\b"),
                b'\t' => f.write_str("\\t"),
                b'\n' => f.write_str("\\n"),
                0x0C => f.write_str("\\f"),
                b'\r' => f.write_str("\\r"),
                byte @ (b'"' | b'\\') => write!(f, "\\{}", char::from(byte)),
                byte => write!(f, "\\u{byte:04X}"),
            }?;
            rest = &rest[at + 1..];
        }
        f.write_str(rest)?;
        f.write_char('"')
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Dialect {
    Standard,
    WithComments,
    UniqueNames,
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    dialect: Dialect,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, dialect: Dialect) -> Self {
        Self {
            text,
            at: 0,
            dialect,
        }
    }

    fn document(mut self) -> Result<Json, SchemaError> {
        let value = self.value(0)?;
        match self.peek() {
            None => Ok(value),
            Some(_) => Err(self.expected("the end")),
        }
    }

    fn value(&mut self, depth: usize) -> Result<Json, SchemaError> {
        match self.peek() {
            Some(b'"') => self.string().map(Json::String),
            Some(b'[') => self.array(limits::deeper(depth)?),
            Some(b'{') => self.object(limits::deeper(depth)?),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.skip("null") => Ok(Json::Null),
            _ if self.skip("true") => Ok(Json::Bool(true)),
            _ if self.skip("false") => Ok(Json::Bool(false)),
            _ => Err(self.expected("a value")),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Json, SchemaError> {
        let mut items = Vec::new();
        self.at += 1;
        while self.has_next("]", items.is_empty())? {
            items.push(self.value(depth)?);
        }
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Json, SchemaError> {
        let mut members = Vec::new();
        self.at += 1;
        while self.has_next("}", members.is_empty())? {
            let name = self.string()?;
            if self.peek().is_none() || !self.skip(":") {
                return Err(self.expected("`:`"));
            }
            members.push((name, self.value(depth)?));
        }
        if self.dialect != Dialect::UniqueNames {
            return Ok(Json::Object(merge_repeated(members)));
        }
        let mut names = HashSet::with_capacity(members.len());
        match members.iter().find(|it| !names.insert(&it.0)) {
            Some((name, _)) => Err(SchemaError::Invalid(format!(
                "an object has `{:.200}` twice; remove one",
                name.escape_debug().to_string()
            ))),
            None => Ok(Json::Object(members)),
        }
    }

    fn has_next(&mut self, close: &str, is_first: bool) -> Result<bool, SchemaError> {
        self.peek();
        if self.skip(close) {
            Ok(false)
        } else if is_first || self.skip(",") {
            Ok(true)
        } else {
            Err(self.expected(&format!("`,` or `{close}`")))
        }
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        if self.peek() != Some(b'"') {
            return Err(self.expected("a string"));
        }
        let mut strings = serde_json::Deserializer::from_str(self.rest()).into_iter::<String>();
        let Some(Ok(string)) = strings.next() else {
            return Err(
                self.expected("a string with valid escapes, no line break and a closing quote")
            );
        };
        self.at += strings.byte_offset();
        Ok(string)
    }

    fn number(&mut self) -> Result<Json, SchemaError> {
        let rest = self.rest();
        let is_part = |it: &u8| it.is_ascii_digit() || b"+-.eE".contains(it);
        let number = &rest[..rest.bytes().take_while(is_part).count()];
        // This checks the grammar, and not the range.
        if serde_json::from_str::<serde::de::IgnoredAny>(number).is_err() {
            return Err(self.expected("a number"));
        }
        self.at += number.len();
        Ok(Json::Number(number.to_owned()))
    }

    /// The first byte after whitespace and comments, which it skips.
    fn peek(&mut self) -> Option<u8> {
        let takes_comments = self.dialect == Dialect::WithComments;
        loop {
            let rest = self.rest();
            let skipped = match rest.as_bytes() {
                [b' ' | b'\t' | b'\n' | b'\r', ..] => Some(1),
                [b'/', b'/', ..] if takes_comments => rest.find('\n').or(Some(rest.len())),
                [b'/', b'*', ..] if takes_comments => rest[2..].find("*/").map(|it| it + 4),
                _ => None,
            };
            match skipped {
                Some(count) => self.at += count,
                None => return rest.bytes().next(),
            }
        }
    }

    fn skip(&mut self, word: &str) -> bool {
        let is_there = self.rest().starts_with(word);
        self.at += if is_there { word.len() } else { 0 };
        is_there
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn expected(&self, what: &str) -> SchemaError {
        let before = &self.text[..self.at];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
        SchemaError::Invalid(format!(
            "invalid JSON at line {line}, column {column}: expected {what}"
        ))
    }
}

fn merge_repeated(mut members: Vec<(String, Json)>) -> Vec<(String, Json)> {
    let mut firsts = HashMap::with_capacity(members.len());
    let names = members.iter().enumerate();
    let places: Vec<usize> = names
        .map(|(index, (name, _))| *firsts.entry(name.as_str()).or_insert(index))
        .collect();
    for (index, place) in places.iter().enumerate() {
        members.swap(index, *place);
    }
    let mut is_first = places.iter().enumerate().map(|(index, it)| index == *it);
    members.retain(|_| is_first.next() == Some(true));
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_numbers_survive_and_whitespace_goes() {
        let text = "{ \"b\": [1.50, -0, 1e999], \"a\": \"\\u00e9\\u001f\\/\\n\", \"c\": {}, \"a\": null, \"d\":\"\\u001f\\\"\" }";
        let printed = r#"{"b":[1.50,-0,1e999],"a":null,"c":{},"d":"\u001F\""}"#;
        assert_eq!(Json::parse(text).unwrap().to_string(), printed);
    }

    #[test]
    fn only_json_is_accepted() {
        for text in [
            "", "[1,]", "{,}", "[1 2]", "01", "1.", "-", "{\"a\"}", "\"a", "1 1", "/**/1",
        ] {
            assert!(Json::parse(text).is_err(), "{text}");
        }
        assert_eq!(Json::parse_with_comments("/**/null// a"), Ok(Json::Null));
        assert!(Json::parse_with_comments("/*/null").is_err());
        let deep = Json::parse(&"[".repeat(1 << 20));
        assert!(matches!(deep, Err(SchemaError::Limit(_))));
    }
}
