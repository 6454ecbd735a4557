//! The numbers, lengths and counts of Avro's binary encoding.

use super::invalid;
use crate::SchemaError;

/// Holds what is left to read.
#[derive(Clone, Copy)]
pub(super) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], SchemaError> {
        self.0
            .split_off(..count)
            .map_or_else(|| invalid(format_args!("the record ends too early")), Ok)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], SchemaError> {
        Ok(self.take(N)?.try_into().expect("it has N bytes"))
    }

    pub fn long(&mut self) -> Result<i64, SchemaError> {
        let mut zigzag = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            zigzag |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        invalid(format_args!("an integer has more than 64 bits"))
    }

    pub fn position(&mut self, count: usize, what: &str) -> Result<usize, SchemaError> {
        let value = self.long()?;
        match usize::try_from(value) {
            Ok(position) if position < count => Ok(position),
            _ => invalid(format_args!("there is no {what} at position {value}")),
        }
    }

    /// A negative count is followed by the block's size, for readers that skip it.
    pub fn block_count(&mut self) -> Result<u64, SchemaError> {
        let count = self.long()?;
        if count < 0 {
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], SchemaError> {
        let length = self.long()?;
        match usize::try_from(length) {
            Ok(length) => self.take(length),
            Err(_) => invalid(format_args!("{length} is not a length")),
        }
    }

    pub fn string(&mut self) -> Result<&'a str, SchemaError> {
        str::from_utf8(self.bytes()?).or_else(|_| invalid(format_args!("a string is not UTF-8")))
    }
}

#[derive(Default)]
pub(super) struct Writer(pub Vec<u8>);

impl Writer {
    /// An empty array or map has only the terminating count.
    pub(crate) fn block_count(&mut self, count: usize) {
        if count > 0 {
            self.long(count as i64);
        }
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.0.extend_from_slice(bytes);
    }

    pub fn long(&mut self, value: i64) {
        let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
        while zigzag >= 0x80 {
            self.0.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.0.push(zigzag as u8);
    }
}
