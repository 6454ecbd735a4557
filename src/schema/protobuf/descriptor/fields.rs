//! Reads one message of a descriptor by field number.

use std::collections::BTreeMap;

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
    pub fn numbers(&self, number: i32, wire_type: WireType) -> Result<Vec<u64>, SchemaError> {
        let mut all = Vec::new();
        for field in self.0.iter().filter(|it| it.number == number) {
            let mut packed = Reader(field.raw.bytes);
            if field.wire_type == wire_type {
                all.push(field.raw.bits);
            }
            while field.wire_type == WireType::Bytes && !packed.0.is_empty() {
                all.push(packed.value(wire_type)?.bits);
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
        self.bodies(number).map(Self::parse)
    }

    pub fn has_message(&self, number: i32) -> bool {
        self.bodies(number).next().is_some()
    }

    /// Merges the occurrences of a field that is not repeated.
    pub fn message(&self, number: i32) -> Result<Self, SchemaError> {
        let mut merged = Self::default();
        self.bodies(number).try_for_each(|it| merged.merge(it))?;
        Ok(merged)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The fields' numbers, as they are on the wire.
    pub fn tags(&self) -> impl Iterator<Item = i32> {
        self.0.iter().map(|it| it.number)
    }

    /// For a caller that reads all fields, whatever they are.
    pub fn by_number(&self) -> BTreeMap<i32, Self> {
        let mut all = BTreeMap::<_, Self>::new();
        for field in &self.0 {
            all.entry(field.number).or_default().0.push(*field);
        }
        all
    }

    /// Of messages and of groups.
    fn bodies(&self, number: i32) -> impl Iterator<Item = &'a [u8]> {
        let is_it = move |it: &&Tagged<'_>| {
            it.number == number && matches!(it.wire_type, WireType::Bytes | WireType::Group)
        };
        self.0.iter().filter(is_it).map(|it| it.raw.bytes)
    }

    fn merge(&mut self, bytes: &'a [u8]) -> Result<(), SchemaError> {
        let mut reader = Reader(bytes);
        while let Some(field) = reader.field()? {
            self.0.push(field);
        }
        Ok(())
    }
}
