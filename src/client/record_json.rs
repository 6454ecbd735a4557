//! Records as JSON lines: `consume --json` and the console write them, `produce --format json` reads them back.
//!
//! ```json
//! {"topic":"orders","partition":0,"offset":7,"timestamp":1796119200000,"key":"a",
//!  "value":{"base64":"/wA="},"headers":[{"key":"origin","value":"web"}]}
//! ```
//! Valid UTF-8 is written as a string, other bytes as an object with their base64, and null as null, so every record
//! round-trips. On input, any other JSON value stands for its own text, and headers can also be a map. `kcat` parses
//! that tool's output, and `schemas` has the fields that a schema registry adds.

mod kcat;
mod schemas;

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use self::schemas::present;
pub use self::schemas::{DecodedPart, DecodedRecord, SchemaTag, WrittenParts};
use ringmain_base::object::Object;
use ringmain_protocol::contents::RecordContents;

/// A record with its topic, partition and offset.
#[derive(Debug, Serialize)]
pub struct PrintedRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    /// Milliseconds since 1970; -1 if it has none.
    timestamp: i64,
    key: PrintedPart<'a>,
    value: PrintedPart<'a>,
    headers: Vec<PrintedHeader<'a>>,
    /// `key_schema` and `value_schema` are present only with a schema registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema: Option<Option<&'a SchemaTag>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema: Option<Option<&'a SchemaTag>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    maybe_aborted: bool,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum PrintedPart<'a> {
    Bytes(JsonBytes<'a>),
    Decoded(&'a RawValue),
}

#[derive(Debug, Serialize)]
struct PrintedHeader<'a> {
    key: JsonBytes<'a>,
    value: JsonBytes<'a>,
}

impl<'a> PrintedRecord<'a> {
    pub fn new(topic: &'a str, partition: i32, record: &RecordContents<'a>) -> Self {
        let borrowed = |bytes: Option<&'a [u8]>| JsonBytes(bytes.map(Cow::Borrowed));
        let headers = record.headers.iter().map(|(key, value)| PrintedHeader {
            key: borrowed(Some(key)),
            value: borrowed(value),
        });
        Self {
            topic,
            partition,
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: PrintedPart::Bytes(borrowed(record.key)),
            value: PrintedPart::Bytes(borrowed(record.value)),
            headers: headers.collect(),
            key_schema: None,
            value_schema: None,
            maybe_aborted: false,
        }
    }

    /// For a record of a transaction whose outcome the reader does not know. A copy would store it as committed.
    pub fn maybe_aborted(mut self, maybe_aborted: bool) -> Self {
        self.maybe_aborted = maybe_aborted;
        self
    }

    pub fn show_decoded(&mut self, decoded: &'a DecodedRecord) {
        for (part, schema, decoded) in [
            (&mut self.key, &mut self.key_schema, &decoded.key),
            (&mut self.value, &mut self.value_schema, &decoded.value),
        ] {
            *schema = Some(decoded.as_ref().map(|it| &it.schema));
            if let Some(decoded) = decoded {
                *part = PrintedPart::Decoded(&decoded.json);
            }
        }
    }
}

/// A parsed input record. The producer chooses the values of missing fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReadRecord<'a> {
    #[serde(default, borrow)]
    pub key: JsonBytes<'a>,
    #[serde(default, borrow)]
    pub value: JsonBytes<'a>,
    #[serde(default, borrow)]
    pub headers: ReadHeaders<'a>,
    #[serde(default, deserialize_with = "integer")]
    pub partition: Option<i32>,
    #[serde(default, deserialize_with = "integer")]
    pub timestamp: Option<i64>,
    #[serde(default, deserialize_with = "present")]
    pub key_schema: Option<Option<SchemaTag>>,
    #[serde(default, deserialize_with = "present")]
    pub value_schema: Option<Option<SchemaTag>>,
    /// See [`PrintedRecord::maybe_aborted`].
    #[serde(default)]
    pub maybe_aborted: bool,
    /// The source topic and offset are accepted and ignored.
    #[serde(default, rename = "topic")]
    _topic: serde::de::IgnoredAny,
    #[serde(default, rename = "offset")]
    _offset: serde::de::IgnoredAny,
}

impl<'a> ReadRecord<'a> {
    /// Parses a line of `consume --json` or `kcat -J`.
    pub fn parse(line: &'a [u8]) -> serde_json::Result<Self> {
        let has = |field: &[u8]| memchr::memmem::find(line, field).is_some();
        match serde_json::from_slice(line).map(|Object(record)| record) {
            Err(ours) if has(br#""payload""#) => {
                kcat::read(line).map_err(|theirs| if has(br#""tstype""#) { theirs } else { ours })
            }
            outcome => outcome,
        }
    }
}

/// The prefix of the error message for an invalid integer.
pub const NO_INTEGER: &str = "expected an integer";

/// Accepts a quoted integer too, because CSV converters quote every value.
fn integer<'de, D: Deserializer<'de>, T: FromStr>(deserializer: D) -> Result<Option<T>, D::Error> {
    let json = Option::<&RawValue>::deserialize(deserializer)?;
    let number = json.map(|it| it.get().trim_matches('"').parse());
    number.transpose().map_err(|_| D::Error::custom(NO_INTEGER))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReadHeader<'a> {
    #[serde(borrow)]
    pub key: Cow<'a, str>,
    #[serde(default, borrow)]
    pub value: JsonBytes<'a>,
}

/// Any bytes, or null.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JsonBytes<'a>(pub Option<Cow<'a, [u8]>>);

impl Serialize for JsonBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(bytes) = &self.0 else {
            return serializer.serialize_none();
        };
        match std::str::from_utf8(bytes) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => {
                let mut object = serializer.serialize_map(Some(1))?;
                object.serialize_entry("base64", &STANDARD.encode(bytes))?;
                object.end()
            }
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for JsonBytes<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        bytes_of(json).map(Self).map_err(D::Error::custom)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Binary {
    base64: String,
}

/// Whether it is `{"base64": "…"}`.
pub fn is_binary(json: &str) -> bool {
    json.starts_with('{') && serde_json::from_str::<Binary>(json).is_ok()
}

/// The bytes that a valid JSON value stands for.
fn bytes_of(json: &str) -> Result<Option<Cow<'_, [u8]>>, String> {
    if json == "null" {
        return Ok(None);
    }
    let bytes = if let Some(text) = json.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        if text.contains('\\') {
            let text: String = serde_json::from_str(json)
                .map_err(|_| "a string has a \\u escape that is half of a surrogate pair")?;
            Cow::Owned(text.into_bytes())
        } else {
            Cow::Borrowed(text.as_bytes())
        }
    } else if json.starts_with('{')
        && let Ok(Binary { base64 }) = serde_json::from_str(json)
    {
        let bytes = STANDARD.decode(&base64);
        Cow::Owned(bytes.map_err(|error| format!("`{base64}` is no base64: {error}"))?)
    } else {
        Cow::Borrowed(json.as_bytes())
    };
    Ok(Some(bytes))
}

/// Headers in the order written, from an array of `{"key", "value"}` objects, a map or null.
#[derive(Debug, Default)]
pub struct ReadHeaders<'a>(pub Vec<ReadHeader<'a>>);

impl<'de: 'a, 'a> Deserialize<'de> for ReadHeaders<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(HeadersVisitor).map(Self)
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Vec<ReadHeader<'de>>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(r#"headers as {"h": "1"} or [{"key": "h", "value": "1"}]"#)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, headers: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(headers))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut headers = Vec::new();
        while let Some((key, value)) = map.next_entry()? {
            headers.push(ReadHeader { key, value });
        }
        Ok(headers)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use ringmain_base::TimestampMs;
    use ringmain_protocol::batch::Compression;
    use ringmain_protocol::builder::BatchBuilder;
    use ringmain_protocol::contents::BatchContents;

    fn read(line: &str) -> Result<ReadRecord<'_>, String> {
        ReadRecord::parse(line.as_bytes()).map_err(|error| error.to_string())
    }

    proptest! {
        #[test]
        fn any_record_round_trips(
            key: Option<Vec<u8>>,
            value: Option<Vec<u8>>,
            text in ".*",
            header: Option<Vec<u8>>,
            partition: i32,
            timestamp: i64,
        ) {
            let timestamp = TimestampMs(timestamp);
            let mut builder = BatchBuilder::new(timestamp);
            let headers = [(&text[..], header.as_deref()), ("", Some(text.as_bytes()))];
            builder.push(timestamp, key.as_deref(), value.as_deref(), &headers);
            let contents = BatchContents::read(&builder.build(Compression::None)).unwrap();
            let record = contents.records().next().unwrap().unwrap();
            let printed = PrintedRecord::new("a-topic", partition, &record);
            let line = serde_json::to_string(&printed).unwrap();
            prop_assert!(!line.contains('\n'));
            let back = read(&line).unwrap();
            prop_assert_eq!(back.key.0.as_deref(), key.as_deref());
            prop_assert_eq!(back.value.0.as_deref(), value.as_deref());
            prop_assert_eq!((back.partition, back.timestamp), (Some(partition), Some(timestamp.0)));
            prop_assert_eq!(&back.headers.0[0].key, &text);
            prop_assert_eq!(back.headers.0[0].value.0.as_deref(), header.as_deref());
            prop_assert_eq!(back.headers.0[1].value.0.as_deref(), Some(text.as_bytes()));
        }
    }

    #[test]
    fn json_other_than_strings_and_base64_is_kept_as_written() {
        for json in [
            "true",
            "-0.10",
            "123456789012345678901234567890",
            r#"["YQ=="]"#,
            r#"{"b": "\u00fc", "a":1}"#,
            r#"{"base64":1}"#,
            r#"{"base64":"YQ==","name":"a"}"#,
        ] {
            let line = format!(r#"{{"value": {json} }}"#);
            assert_eq!(
                read(&line).unwrap().value.0.as_deref(),
                Some(json.as_bytes())
            );
        }
    }

    #[test]
    fn a_line_of_kcat_keeps_its_bytes_headers_and_time() {
        let start = br#"{"topic":"t","partition":2,"offset":1,"tstype":"create","ts":1798331824382,"broker":1,"headers":["a","1","b",null],"key":null,"payload":"\u0000"#;
        let line = [&start[..], b"\xff\"}"].concat();
        let record = ReadRecord::parse(&line).unwrap();
        assert_eq!(
            (record.partition, record.timestamp),
            (Some(2), Some(1_798_331_824_382))
        );
        assert_eq!(record.key.0, None);
        assert_eq!(record.value.0.as_deref(), Some(&b"\0\xff"[..]));
        let headers = record.headers.0.iter();
        let headers: Vec<_> = headers
            .map(|it| (&*it.key, it.value.0.as_deref()))
            .collect();
        assert_eq!(headers, [("a", Some(&b"1"[..])), ("b", None)]);
    }

    #[test]
    fn an_invalid_line_is_rejected_with_its_reason() {
        let table = [
            ("hello", "expected value"),
            ("[]", "expected an object"),
            (r#"[{"key":"a","value":"1"}]"#, "expected an object"),
            (r#"[{"value":"1"},{"value":"2"}]"#, "expected an object"),
            (r#"["tstype","payload"]"#, "expected an object"),
            (r#"{"value":"\ud800"}"#, "half of a surrogate pair"),
            (r#"{"headers":"h=1"}"#, "expected headers as"),
            ("{\"value\":{\"base64\":\"?\"}}", "`?` is no base64"),
            ("{\"valeu\":\"a\"}", "unknown field `valeu`"),
            ("{\"headers\":[{\"value\":\"a\"}]}", "missing field `key`"),
            (r#"{"partition":"first"}"#, NO_INTEGER),
            (r#"{"partition":4294967296}"#, NO_INTEGER),
            (r#"{"value":"a","payload":"b"}"#, "unknown field `payload`"),
            (
                r#"{"tstype":"create","headers":["a"],"payload":"b"}"#,
                "header has no value",
            ),
        ];
        for (line, reason) in table {
            let error = read(line).unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
        let least = read("{}").unwrap();
        assert_eq!((least.key.0, least.value.0), (None, None));
    }
}
