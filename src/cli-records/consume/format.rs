//! How `consume` prints a record: its value, JSON, or a template with names in braces.

use std::io::Write;

use jiff::tz::TimeZone;

use ringmain_base::text::needs_escape;
use ringmain_client::record_json::{DecodedPart, DecodedRecord, PrintedRecord};
use ringmain_command::output::append_json;
use ringmain_command::when::show_time;
use ringmain_protocol::contents::RecordContents;

/// How a null key or value is shown.
const NULL: &[u8] = b"null";

/// The fields that a template may name.
const FIELDS: [(&str, Field); 9] = [
    ("topic", Field::Topic),
    ("partition", Field::Partition),
    ("offset", Field::Offset),
    ("timestamp", Field::Timestamp),
    ("time", Field::Time),
    ("key", Field::Key),
    ("value", Field::Value),
    ("headers", Field::Headers),
    ("size", Field::Size),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Time,
    Key,
    Value,
    Headers,
    Size,
}

impl Field {
    fn part_of(self, decoded: &DecodedRecord) -> Option<&DecodedPart> {
        match self {
            Self::Key => decoded.key.as_ref(),
            Self::Value => decoded.value.as_ref(),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(Vec<u8>),
    Field(Field),
}

/// The form of a printed record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordFormat {
    Json,
    Template(Template),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template(Vec<Piece>);

impl RecordFormat {
    /// The value alone.
    pub fn value() -> Self {
        Self::Template(Template(vec![Piece::Field(Field::Value)]))
    }

    pub(crate) fn shows_key_and_value(&self) -> [bool; 2] {
        [Field::Key, Field::Value].map(|field| match self {
            Self::Json => true,
            Self::Template(template) => template.0.contains(&Piece::Field(field)),
        })
    }

    pub(crate) fn key_and_value(separator: &str) -> Self {
        Self::Template(Template(vec![
            Piece::Field(Field::Key),
            Piece::Text(separator.as_bytes().to_vec()),
            Piece::Field(Field::Value),
        ]))
    }
}

/// Parses `text`, `json` or a template for clap, which shows the error after the option's name.
pub(crate) fn parse_format(text: &str) -> Result<RecordFormat, String> {
    match text {
        "text" => Ok(RecordFormat::value()),
        "json" => Ok(RecordFormat::Json),
        _ => parse_template(text).map(RecordFormat::Template),
    }
}

fn parse_template(text: &str) -> Result<Template, String> {
    let names = || {
        let names: Vec<String> = FIELDS
            .iter()
            .map(|(name, _)| format!("{{{name}}}"))
            .collect();
        names.join(" ")
    };
    let mut pieces = Vec::new();
    let mut plain = Vec::new();
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        rest = &rest[character.len_utf8()..];
        match character {
            '{' | '}' if rest.starts_with(character) => {
                plain.push(character as u8);
                rest = &rest[1..];
            }
            '{' => {
                let (name, behind) = rest
                    .split_once('}')
                    .ok_or_else(|| "a `{` is not closed; write `{{` for a brace".to_owned())?;
                rest = behind;
                let field = FIELDS.iter().find(|(known, _)| *known == name);
                let (_, field) =
                    field.ok_or_else(|| format!("there is no {{{name}}}; use {}", names()))?;
                if !plain.is_empty() {
                    pieces.push(Piece::Text(std::mem::take(&mut plain)));
                }
                pieces.push(Piece::Field(*field));
            }
            '\\' => {
                let escaped = rest.chars().next();
                plain.push(match escaped {
                    Some('n') => b'\n',
                    Some('t') => b'\t',
                    Some('0') => 0,
                    Some('\\') => b'\\',
                    _ => return Err("behind a `\\` comes n, t, 0 or another `\\`".to_owned()),
                });
                rest = &rest[1..];
            }
            _ => {
                let mut bytes = [0; 4];
                plain.extend_from_slice(character.encode_utf8(&mut bytes).as_bytes());
            }
        }
    }
    if pieces.is_empty() {
        return Err(format!(
            "it names no part of a record; use text, json, or {}",
            names()
        ));
    }
    if !plain.is_empty() {
        pieces.push(Piece::Text(plain));
    }
    Ok(Template(pieces))
}

/// Prints records of one topic.
#[derive(Debug)]
pub struct Printer {
    topic: String,
    format: RecordFormat,
    /// If set, control characters are escaped, since a terminal would interpret them.
    is_terminal: bool,
    zone: TimeZone,
}

impl Printer {
    pub fn new(topic: &str, format: RecordFormat, is_terminal: bool) -> Self {
        Self {
            topic: topic.to_owned(),
            format,
            is_terminal,
            zone: TimeZone::system(),
        }
    }

    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Appends a record and a newline. `decoded` is `None` without a registry.
    pub(crate) fn print(
        &self,
        out: &mut Vec<u8>,
        partition: i32,
        record: &RecordContents<'_>,
        decoded: Option<&DecodedRecord>,
        maybe_aborted: bool,
    ) {
        match &self.format {
            RecordFormat::Json => {
                let mut printed =
                    PrintedRecord::new(&self.topic, partition, record).maybe_aborted(maybe_aborted);
                if let Some(decoded) = decoded {
                    printed.show_decoded(decoded);
                }
                // Writing to memory cannot fail, and neither can serializing these fields.
                let _ = append_json(out, &printed);
            }
            RecordFormat::Template(template) => {
                for piece in &template.0 {
                    match piece {
                        Piece::Text(text) => out.extend_from_slice(text),
                        Piece::Field(field) => match decoded.and_then(|it| field.part_of(it)) {
                            Some(part) => self.print_bytes(out, Some(part.json.get().as_bytes())),
                            None => self.print_field(out, *field, partition, record),
                        },
                    }
                }
            }
        }
        out.push(b'\n');
    }

    fn print_field(
        &self,
        out: &mut Vec<u8>,
        field: Field,
        partition: i32,
        record: &RecordContents<'_>,
    ) {
        let mut number = |number: i64| {
            let _ = write!(out, "{number}");
        };
        match field {
            Field::Partition => number(partition.into()),
            Field::Offset => number(record.offset.0),
            Field::Timestamp => number(record.timestamp.0),
            Field::Size => {
                let len = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
                number((len(record.key) + len(record.value)) as i64);
            }
            Field::Topic => out.extend_from_slice(self.topic.as_bytes()),
            Field::Time => {
                out.extend_from_slice(show_time(record.timestamp, &self.zone).as_bytes());
            }
            Field::Key => self.print_bytes(out, record.key),
            Field::Value => self.print_bytes(out, record.value),
            Field::Headers => {
                for (place, (name, value)) in record.headers.iter().enumerate() {
                    if place > 0 {
                        out.push(b',');
                    }
                    self.print_bytes(out, Some(name));
                    out.push(b'=');
                    self.print_bytes(out, value);
                }
            }
        }
    }

    fn print_bytes(&self, out: &mut Vec<u8>, bytes: Option<&[u8]>) {
        let bytes = bytes.unwrap_or(NULL);
        if !self.is_terminal {
            out.extend_from_slice(bytes);
            return;
        }
        for chunk in bytes.utf8_chunks() {
            for character in chunk.valid().chars() {
                if needs_escape(character) && !['\n', '\t'].contains(&character) {
                    let _ = write!(out, "{}", character.escape_default());
                } else {
                    let _ = write!(out, "{character}");
                }
            }
            for byte in chunk.invalid() {
                let _ = write!(out, "\\x{byte:02x}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::{Offset, TimestampMs};
    use ringmain_protocol::batch::Compression;
    use ringmain_protocol::builder::BatchBuilder;
    use ringmain_protocol::contents::BatchContents;

    fn printed(format: &str, is_terminal: bool) -> String {
        let mut builder = BatchBuilder::new(TimestampMs(1000));
        let headers = [("a", Some(&b"1"[..])), ("b", None)];
        builder.push(TimestampMs(1000), Some(b"k\x1b\xff"), None, &headers);
        let contents = BatchContents::read(&builder.build(Compression::None)).unwrap();
        let record = RecordContents {
            offset: Offset(7),
            ..contents.records().next().unwrap().unwrap()
        };
        let printer = Printer::new("orders", parse_format(format).unwrap(), is_terminal);
        let mut out = Vec::new();
        printer.print(&mut out, 3, &record, None, false);
        String::from_utf8_lossy(&out).into_owned()
    }

    #[test]
    fn templates_print_what_they_name() {
        let table = [
            ("{topic}/{partition}/{offset}", "orders/3/7\n"),
            ("{headers}\\t{timestamp} {size}", "a=1,b=null\t1000 3\n"),
            ("{{{value}}}", "{null}\n"),
            ("text", "null\n"),
            ("\u{20ac}{offset}\u{20ac}", "\u{20ac}7\u{20ac}\n"),
        ];
        for (format, wanted) in table {
            assert_eq!(printed(format, false), wanted, "{format}");
        }
    }

    #[test]
    fn control_characters_are_escaped_for_a_terminal() {
        assert_eq!(printed("{key}", true), "k\\u{1b}\\xff\n");
        assert_eq!(printed("{key}", false), "k\u{1b}\u{fffd}\n");
    }

    #[test]
    fn an_invalid_template_error_lists_the_valid_choices() {
        let table = [
            ("%k %s", "names no part"),
            ("{valeu}", "there is no {valeu}; use {topic}"),
            ("{value", "not closed"),
            ("{value}\\q", "behind a `\\`"),
            ("{value}\\", "behind a `\\`"),
        ];
        for (format, reason) in table {
            let error = parse_format(format).unwrap_err();
            assert!(error.contains(reason), "{format}: {error}");
        }
    }
}
