//! Words, strings and punctuation.

use crate::SchemaError;
use crate::protobuf::budget::{Budget, NAME_BYTES_MAX};

pub(super) struct Scanner<'a> {
    text: &'a str,
    at: usize,
    /// Whether to refuse what Confluent refuses although its meaning is clear.
    pub is_strict: bool,
    pub declarations: &'a mut Budget,
}

impl<'a> Scanner<'a> {
    pub fn new(text: &'a str, is_strict: bool, declarations: &'a mut Budget) -> Self {
        Self {
            text: text.strip_prefix('\u{FEFF}').unwrap_or(text),
            at: 0,
            is_strict,
            declarations,
        }
    }

    /// The first byte after whitespace and comments, which it skips.
    pub fn peek(&mut self) -> Option<u8> {
        loop {
            let rest = self.rest();
            let skipped = match rest.as_bytes() {
                [b' ' | b'\t' | b'\n' | b'\r', ..] => Some(1),
                [b'/', b'/', ..] => rest.find('\n').or(Some(rest.len())),
                [b'/', b'*', ..] => rest[2..].find("*/").map(|it| it + 4),
                _ => None,
            };
            match skipped {
                Some(count) => self.at += count,
                None => return rest.bytes().next(),
            }
        }
    }

    pub fn skip(&mut self, mark: u8) -> bool {
        let is_there = self.peek() == Some(mark);
        self.at += usize::from(is_there);
        is_there
    }

    pub fn expect(&mut self, mark: u8) -> Result<(), SchemaError> {
        match self.skip(mark) {
            true => Ok(()),
            false => Err(self.error(&format!("expected `{}`", char::from(mark)))),
        }
    }

    pub fn is_at_word(&mut self, word: &str) -> bool {
        self.peek();
        let after = self.rest().strip_prefix(word);
        after.is_some_and(|it| !it.bytes().next().is_some_and(is_in_name))
    }

    pub fn skip_word(&mut self, word: &str) -> bool {
        let is_there = self.is_at_word(word);
        self.at += if is_there { word.len() } else { 0 };
        is_there
    }

    /// A name with its dots, or an integer.
    pub fn word(&mut self, what: &str) -> Result<&'a str, SchemaError> {
        self.take_while(is_in_name, what)
    }

    /// A word, or a number with a sign in its exponent.
    pub fn literal(&mut self) -> Result<&'a str, SchemaError> {
        self.take_while(is_in_literal, "a value")
    }

    /// A type's name, which may continue after whitespace with a dot.
    pub fn type_name(&mut self) -> Result<String, SchemaError> {
        let mut name = self.word("a type")?.to_owned();
        while self.peek() == Some(b'.') {
            name += self.word("a type")?;
            self.check_length(&name)?;
        }
        Ok(name)
    }

    /// Wire reads a number with a leading zero as decimal, not octal.
    pub fn integer(&mut self) -> Result<i32, SchemaError> {
        let word = self.word("an integer")?.to_ascii_lowercase();
        let number = match word.split_once("0x") {
            Some((sign @ ("" | "-"), digits)) => i32::from_str_radix(&[sign, digits].concat(), 16),
            _ => word.parse(),
        };
        number.map_err(|_| self.error(&format!("`{word}` is not an integer of 32 bits")))
    }

    pub fn is_at_string(&mut self) -> bool {
        matches!(self.peek(), Some(b'"' | b'\''))
    }

    /// Adjacent strings are concatenated.
    pub fn string(&mut self) -> Result<String, SchemaError> {
        if !self.is_at_string() {
            return Err(self.error("expected a string"));
        }
        let mut string = String::new();
        while self.is_at_string() {
            let rest = self.rest();
            let mut end = 1;
            while rest.as_bytes().get(end) != rest.as_bytes().first() {
                match rest.as_bytes().get(end) {
                    Some(b'\\') => end += 2,
                    Some(_) => end += 1,
                    None => return Err(self.error("the string has no closing quote")),
                }
            }
            let part = unescaped(&rest[1..end]);
            string += &part.ok_or_else(|| self.error("the string has an invalid escape"))?;
            self.at += end + 1;
        }
        Ok(string)
    }

    pub fn error(&self, problem: &str) -> SchemaError {
        SchemaError::Invalid(format!("invalid Protobuf at {}: {problem}", self.place()))
    }

    fn take_while(&mut self, is_part: fn(u8) -> bool, what: &str) -> Result<&'a str, SchemaError> {
        self.peek();
        let rest = self.rest();
        let word = &rest[..rest.bytes().take_while(|it| is_part(*it)).count()];
        if word.is_empty() {
            return Err(self.error(&format!("expected {what}")));
        }
        self.check_length(word)?;
        self.at += word.len();
        Ok(word)
    }

    fn check_length(&self, name: &str) -> Result<(), SchemaError> {
        match name.len() <= NAME_BYTES_MAX {
            true => Ok(()),
            false => Err(SchemaError::Limit(format!(
                "the name at {} has more than {NAME_BYTES_MAX} bytes; shorten it",
                self.place()
            ))),
        }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn place(&self) -> String {
        let before = &self.text[..self.at];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
        format!("line {line}, column {column}")
    }
}

/// Whether `text` would be read as one name.
pub(in crate::protobuf) fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_in_name)
}

/// Whether `text` would be read as one value without quotes.
pub(super) fn is_literal(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_in_literal)
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.')
}

fn is_in_literal(byte: u8) -> bool {
    is_in_name(byte) || byte == b'+'
}

/// The characters that have a letter as their escape.
pub(super) const ESCAPES: [(char, char); 7] = [
    ('\x07', 'a'),
    ('\x08', 'b'),
    ('\x0C', 'f'),
    ('\n', 'n'),
    ('\r', 'r'),
    ('\t', 't'),
    ('\x0B', 'v'),
];

/// As in Wire, a numeric escape is a character and not a byte.
pub(in crate::protobuf) fn unescaped(mut text: &str) -> Option<String> {
    let mut string = String::new();
    while let Some((before, after)) = text.split_once('\\') {
        string += before;
        let first = after.chars().next()?;
        let (digits, radix, count_max) = match first {
            'x' | 'X' => (&after[1..], 16, 2),
            '0'..='7' => (after, 8, 3),
            _ => {
                let escape = ESCAPES.iter().find(|it| it.1 == first);
                string.push(escape.map_or(first, |it| it.0));
                text = &after[first.len_utf8()..];
                continue;
            }
        };
        let candidates = digits.chars().take(count_max);
        let count = candidates.take_while(|it| it.is_digit(radix)).count();
        let code = u32::from_str_radix(&digits[..count], radix).ok()?;
        string.push(char::from_u32(code)?);
        text = &digits[count..];
    }
    Some(string + text)
}
