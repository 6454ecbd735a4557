//! Reads one message of a descriptor by field number.

use crate::SchemaError;
use crate::protobuf::text::is_name;
use crate::protobuf::wire::{Raw, Reader, Tagged, WireType};

/// Each method scans all fields, so a caller makes a fixed number of calls.
#[derive(Default)]
pub(super) struct Fields<'a>(Vec<Tagged<'a>>);

impl<'a> Fields<'a> {
    pub fn parse(bytes: &'a [u8]) -> Result<Self, SchemaError> {
        let mut fields = Self::default();
        fields.merge(bytes)?;
        Ok(fields)
    }

    pub fn all(&self, number: i32, wire_type: WireType) -> impl Iterator<Item = Raw<'a>> {
        let is_it = move |it: &&Tagged<'_>| it.number == number && it.wire_type == wire_type;
        self.0.iter().filter(is_it).map(|it| it.raw)
    }

    pub fn integer(&self, number: i32) -> Option<i32> {
        Some(self.all(number, WireType::Varint).last()?.bits as i32)
    }

    pub fn flag(&self, number: i32) -> bool {
        self.integer(number).is_some_and(|it| it != 0)
    }

    /// Packed or not.
    pub fn integers(&self, number: i32) -> Result<Vec<u64>, SchemaError> {
        let mut all: Vec<_> = (self.all(number, WireType::Varint).map(|it| it.bits)).collect();
        for packed in self.all(number, WireType::Bytes) {
            let mut reader = Reader(packed.bytes);
            while !reader.0.is_empty() {
                all.push(reader.varint()?);
            }
        }
        Ok(all)
    }

    pub fn strings(&self, number: i32) -> impl Iterator<Item = String> {
        let all = self.all(number, WireType::Bytes);
        all.map(|it| String::from_utf8_lossy(it.bytes).into_owned())
    }

    pub fn string(&self, number: i32) -> Option<String> {
        self.strings(number).last()
    }

    /// Names are printed without quotes, so anything else could add declarations to the text.
    pub fn name(&self, number: i32) -> Result<String, SchemaError> {
        let name = self.string(number).unwrap_or_default();
        if is_name(&name) {
            return Ok(name);
        }
        let start: String = name.chars().take(100).collect();
        Err(SchemaError::Invalid(format!("{start:?} is not a name")))
    }

    pub fn messages(&self, number: i32) -> impl Iterator<Item = Result<Self, SchemaError>> {
        (self.all(number, WireType::Bytes)).map(|it| Self::parse(it.bytes))
    }

    /// Merges the occurrences of a field that is not repeated.
    pub fn message(&self, number: i32) -> Result<Self, SchemaError> {
        let mut merged = Self::default();
        (self.all(number, WireType::Bytes)).try_for_each(|it| merged.merge(it.bytes))?;
        Ok(merged)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn merge(&mut self, bytes: &'a [u8]) -> Result<(), SchemaError> {
        let mut reader = Reader(bytes);
        while let Some(field) = reader.field()? {
            self.0.push(field);
        }
        Ok(())
    }
}
