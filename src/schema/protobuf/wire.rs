//! Protobuf's binary encoding, which records, descriptors and client metrics share.

use super::ast::{FIELD_NUMBER_MAX, Scalar};
use super::types::Kind;
use crate::SchemaError;

/// Numbered as in a field's tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Bytes = 2,
    /// A message between this tag and one that ends it: a group, or a field with the encoding `DELIMITED`.
    Group = 3,
    Fixed32 = 5,
}

/// The wire type of the tag that ends a group.
const GROUP_END: u64 = 4;

impl WireType {
    pub(super) fn of(kind: Kind) -> Self {
        use Scalar::*;
        match kind {
            Kind::Scalar(Double | Fixed64 | Sfixed64) => Self::Fixed64,
            Kind::Scalar(Float | Fixed32 | Sfixed32) => Self::Fixed32,
            Kind::Scalar(String | Bytes) | Kind::Message(_) | Kind::Unknown => Self::Bytes,
            Kind::Scalar(Int32 | Int64 | Uint32 | Uint64 | Sint32 | Sint64 | Bool)
            | Kind::Enum(_) => Self::Varint,
        }
    }
}

/// A value whose type is not known yet. The default is every type's zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Raw<'a> {
    pub bits: u64,
    pub bytes: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
pub struct Tagged<'a> {
    pub number: i32,
    pub wire_type: WireType,
    pub raw: Raw<'a>,
}

/// Holds what is left to read.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn field(&mut self) -> Result<Option<Tagged<'a>>, SchemaError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let (number, Some(wire_type)) = self.tag()? else {
            return Err(malformed("a field has an invalid wire type"));
        };
        let raw = match wire_type {
            WireType::Group => self.group(number)?,
            _ => self.value(wire_type)?,
        };
        Ok(Some(Tagged {
            number,
            wire_type,
            raw,
        }))
    }

    /// The end of a group has no wire type.
    fn tag(&mut self) -> Result<(i32, Option<WireType>), SchemaError> {
        let tag = self.varint()?;
        if !(1..=FIELD_NUMBER_MAX as u64).contains(&(tag >> 3)) {
            return Err(malformed("a field's number is out of range"));
        }
        let wire_type = match tag & 7 {
            0 => Some(WireType::Varint),
            1 => Some(WireType::Fixed64),
            2 => Some(WireType::Bytes),
            3 => Some(WireType::Group),
            GROUP_END => None,
            5 => Some(WireType::Fixed32),
            _ => return Err(malformed("a field has an invalid wire type")),
        };
        Ok(((tag >> 3) as i32, wire_type))
    }

    /// What lies between a group's tags.
    fn group(&mut self, number: i32) -> Result<Raw<'a>, SchemaError> {
        let (start, mut inner_groups) = (self.0, 0_usize);
        loop {
            let bytes = &start[..start.len() - self.0.len()];
            match self.tag()? {
                (_, Some(WireType::Group)) => inner_groups += 1,
                (_, Some(wire_type)) => _ = self.value(wire_type)?,
                (_, None) if inner_groups > 0 => inner_groups -= 1,
                (end, None) if end == number => return Ok(Raw { bits: 0, bytes }),
                (_, None) => return Err(malformed("a group ends with another field's number")),
            }
        }
    }

    pub fn value(&mut self, wire_type: WireType) -> Result<Raw<'a>, SchemaError> {
        let little_endian = |it: &[u8]| it.iter().rfold(0, |all, it| all << 8 | u64::from(*it));
        let mut raw = Raw::default();
        match wire_type {
            WireType::Varint => raw.bits = self.varint()?,
            WireType::Fixed64 => raw.bits = little_endian(self.take(8)?),
            WireType::Fixed32 => raw.bits = little_endian(self.take(4)?),
            WireType::Bytes => raw.bytes = self.varint().and_then(|it| self.take(it))?,
            WireType::Group => return Err(malformed("a group has no tag")),
        }
        Ok(raw)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, SchemaError> {
        let mut bits = 0;
        for (index, byte) in self.0.iter().take(10).enumerate() {
            bits |= u64::from(byte & 0x7F) << (7 * index);
            if byte & 0x80 == 0 {
                self.0 = &self.0[index + 1..];
                return Ok(bits);
            }
        }
        Err(malformed("a number does not end"))
    }

    fn take(&mut self, count: u64) -> Result<&'a [u8], SchemaError> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        (self.0.split_off(..count)).ok_or_else(|| malformed("a value is longer than what holds it"))
    }
}

fn malformed(problem: &str) -> SchemaError {
    SchemaError::Invalid(problem.to_owned())
}

#[derive(Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    pub fn integer(&mut self, number: i32, value: i64) {
        self.tag(number, WireType::Varint);
        self.varint(value as u64);
    }

    pub fn bytes(&mut self, number: i32, bytes: &[u8]) {
        self.tag(number, WireType::Bytes);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn string(&mut self, number: i32, text: &str) {
        self.bytes(number, text.as_bytes());
    }

    /// Starts a field whose length is not known yet. The result is for [`Self::close`].
    pub fn open(&mut self, number: i32) -> usize {
        self.tag(number, WireType::Bytes);
        self.0.len()
    }

    pub(crate) fn close(&mut self, start: usize) {
        let mut length = Self::default();
        length.varint((self.0.len() - start) as u64);
        self.0.splice(start..start, length.0);
    }

    pub fn tag(&mut self, number: i32, wire_type: WireType) {
        self.varint((number as u64) << 3 | wire_type as u64);
    }

    pub(crate) fn end_group(&mut self, number: i32) {
        self.varint((number as u64) << 3 | GROUP_END);
    }

    /// A number without its tag.
    pub fn bits(&mut self, wire_type: WireType, bits: u64) {
        match wire_type {
            WireType::Fixed64 => self.0.extend(bits.to_le_bytes()),
            WireType::Fixed32 => self.0.extend((bits as u32).to_le_bytes()),
            WireType::Varint | WireType::Bytes | WireType::Group => self.varint(bits),
        }
    }

    pub(crate) fn varint(&mut self, mut bits: u64) {
        while bits >= 0x80 {
            self.0.push(bits as u8 | 0x80);
            bits >>= 7;
        }
        self.0.push(bits as u8);
    }
}

pub(super) fn zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

pub(super) fn unzigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}
