//! A record as `kcat -J` prints it. kcat copies bytes that are not UTF-8 into its strings as they are.
//!
//! ```json
//! {"topic":"t","partition":0,"offset":7,"tstype":"create","ts":1796119200000,"broker":1,
//!  "headers":["origin","web"],"key":"a","payload":"b"}
//! ```

use std::borrow::Cow;
use std::fmt;

use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{JsonBytes, ReadHeader, ReadHeaders, ReadRecord, integer};
use ringmain_base::object::Object;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Record {
    key: Option<Bytes>,
    payload: Option<Bytes>,
    headers: Headers,
    #[serde(deserialize_with = "integer")]
    partition: Option<i32>,
    #[serde(deserialize_with = "integer")]
    ts: Option<i64>,
    #[serde(rename = "topic")]
    _topic: IgnoredAny,
    #[serde(rename = "offset")]
    _offset: IgnoredAny,
    #[serde(rename = "tstype")]
    _tstype: IgnoredAny,
    #[serde(rename = "broker")]
    _broker: IgnoredAny,
}

pub(super) fn read(line: &[u8]) -> serde_json::Result<ReadRecord<'static>> {
    let Object::<Record>(record) = serde_json::from_slice(line)?;
    Ok(ReadRecord {
        key: owned(record.key),
        value: owned(record.payload),
        headers: ReadHeaders(record.headers.0),
        partition: record.partition,
        timestamp: record.ts,
        key_schema: None,
        value_schema: None,
        maybe_aborted: false,
        _topic: IgnoredAny,
        _offset: IgnoredAny,
    })
}

fn owned(bytes: Option<Bytes>) -> JsonBytes<'static> {
    JsonBytes(bytes.map(|it| Cow::Owned(it.0)))
}

#[derive(Default)]
struct Bytes(Vec<u8>);

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Self::default())
    }
}

impl Visitor<'_> for Bytes {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, as kcat prints without -s")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self, E> {
        Ok(Self(bytes.to_vec()))
    }
}

#[derive(Default)]
struct Headers(Vec<ReadHeader<'static>>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl Headers {
    fn push(&mut self, name: String, value: Option<Bytes>) {
        self.0.push(ReadHeader {
            key: name.into(),
            value: owned(value),
        });
    }
}

impl<'de> Visitor<'de> for Headers {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(r#"headers as ["name", "value"] or {"name": "value"}"#)
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(name) = items.next_element()? {
            let value = items.next_element()?;
            self.push(
                name,
                value.ok_or_else(|| A::Error::custom("the last header has no value"))?,
            );
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry()? {
            self.push(name, value);
        }
        Ok(self)
    }
}
