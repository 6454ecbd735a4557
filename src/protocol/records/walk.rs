//! Steps through the records of a batch, in memory or streamed, without keeping their keys and values.

use std::io::{self, BufRead, BufReader};

use super::RecordView;
use crate::batch::{self, BatchHeader};
use ringmain_base::crc;
use ringmain_base::limits::BATCH_HEADER_BYTES;

/// Visits every record, and checks that nothing follows the last. Returns the greatest length field of a record.
pub(super) fn walk(
    header: &BatchHeader,
    source: &mut impl Source,
    visit: &mut impl FnMut(RecordView),
) -> io::Result<u64> {
    walk_fields(header, source, &mut |record, &()| visit(record))
}

/// Like [`walk`], and also extracts `F` from each record.
pub(super) fn walk_fields<F: Fields>(
    header: &BatchHeader,
    source: &mut impl Source,
    visit: &mut impl FnMut(RecordView, &F),
) -> io::Result<u64> {
    let mut largest_bytes = 0_u64;
    for _ in 0..header.record_count {
        let buffered = source.buffered();
        let mut slice = SliceSource(buffered);
        // Filled in place: copying it after its narrow stores would stall the processor.
        let mut fields = F::default();
        let (record, bytes) = match read_record(header, &mut slice, &mut fields) {
            Ok(record) => {
                source.consume(buffered.len() - slice.0.len());
                record
            }
            // The record continues beyond the buffer, or is corrupt. Only reading from the source can tell which.
            Err(_) => read_unbuffered_record(header, source, &mut fields).map_err(Into::into)?,
        };
        largest_bytes = largest_bytes.max(bytes);
        visit(record, &fields);
    }
    if source.is_at_end()? {
        Ok(largest_bytes)
    } else {
        Err(damaged("bytes follow the last record"))
    }
}

#[inline(never)]
fn read_unbuffered_record<S: Source, F: Fields>(
    header: &BatchHeader,
    source: &mut S,
    fields: &mut F,
) -> Result<(RecordView, u64), S::Error> {
    *fields = F::default();
    read_record(header, source, fields)
}

/// Record: length varint, attributes i8, timestamp delta varlong, offset delta varint, key and
/// value (length varint, -1 is null), count of headers varint, headers (key, value).
///
/// This and its parts are always inlined, so that the position in a slice stays in registers.
#[inline(always)]
fn read_record<S: Source, F: Fields>(
    header: &BatchHeader,
    source: &mut S,
    fields: &mut F,
) -> Result<(RecordView, u64), S::Error> {
    let length = source.read_varint()?;
    let length = u64::try_from(length).map_err(|_| Damage::NegativeLength)?;
    let start = source.left();
    let _attributes = source.read_byte()?;
    let timestamp_delta = source.read_varlong()?;
    let offset_delta = source.read_varint()?;
    let has_key = fields.read_key(source)?;
    fields.read_value(source)?;
    let header_count = source.read_varint()?;
    if header_count < 0 {
        return Err(Damage::NegativeHeaderCount.into());
    }
    for _ in 0..header_count {
        if !fields.read_header(source)? {
            return Err(Damage::NullHeaderKey.into());
        }
    }
    if start - source.left() != length {
        return Err(Damage::WrongLength.into());
    }
    let record = RecordView {
        offset_delta,
        timestamp: header.timestamp_at(timestamp_delta),
        has_key,
    };
    Ok((record, length))
}

/// What a walk extracts from one record's key, value and headers. `()` extracts nothing.
pub(super) trait Fields: Default {
    /// Returns false if the key is null.
    fn read_key<S: Source>(&mut self, source: &mut S) -> Result<bool, S::Error>;
    fn read_value<S: Source>(&mut self, source: &mut S) -> Result<(), S::Error>;
    /// False if the header's key is null.
    fn read_header<S: Source>(&mut self, source: &mut S) -> Result<bool, S::Error>;
}

impl Fields for () {
    #[inline(always)]
    fn read_key<S: Source>(&mut self, source: &mut S) -> Result<bool, S::Error> {
        source.skip_field()
    }

    #[inline(always)]
    fn read_value<S: Source>(&mut self, source: &mut S) -> Result<(), S::Error> {
        source.skip_field().map(drop)
    }

    #[inline(always)]
    fn read_header<S: Source>(&mut self, source: &mut S) -> Result<bool, S::Error> {
        if !source.skip_field()? {
            return Ok(false);
        }
        source.skip_field().map(|_| true)
    }
}

/// The first bytes of a field, `N` at most.
pub(super) struct Prefix<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

impl<const N: usize> Prefix<N> {
    #[inline(always)]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// `None` if the field is shorter.
    #[inline(always)]
    pub fn whole(&self) -> Option<[u8; N]> {
        (self.len == N).then_some(self.bytes)
    }
}

/// Why bytes are not a record. Unlike an `io::Error` it does not allocate, which matters because one occurs at the end
/// of every buffer.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(super) enum Damage {
    #[error("the records end in the middle of one")]
    Cut,
    #[error("a record's length is negative")]
    NegativeLength,
    #[error("a record's length is not that of its fields")]
    WrongLength,
    #[error("a record's count of headers is negative")]
    NegativeHeaderCount,
    #[error("a record's header has no key")]
    NullHeaderKey,
    #[error("a field's length is negative")]
    NegativeFieldLength,
    #[error("a variable-length number does not end")]
    EndlessNumber,
    #[error("a 32-bit varint is longer than five bytes")]
    LongVarint,
    #[error("a number is too large")]
    LargeNumber,
}

impl From<Damage> for io::Error {
    fn from(damage: Damage) -> Self {
        match damage {
            Damage::Cut => Self::new(io::ErrorKind::UnexpectedEof, damage),
            _ => Self::new(io::ErrorKind::InvalidData, damage),
        }
    }
}

pub(super) fn damaged(text: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[inline]
fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Bytes of records, in memory or streamed.
pub(super) trait Source: Sized {
    type Error: From<Damage> + Into<io::Error>;

    /// Returns the buffered bytes, which may be empty.
    fn buffered(&self) -> &[u8];
    /// Skips `len` of the buffered bytes.
    fn consume(&mut self, len: usize);
    fn read_byte(&mut self) -> Result<u8, Self::Error>;
    fn skip(&mut self, len: u64) -> Result<(), Self::Error>;
    /// Returns a counter that decreases by one for every byte read.
    fn left(&self) -> u64;
    fn is_at_end(&mut self) -> io::Result<bool>;

    fn read_varlong(&mut self) -> Result<i64, Self::Error> {
        read_any_varlong(self)
    }

    fn read_varint(&mut self) -> Result<i32, Self::Error> {
        read_any_varint(self)
    }

    /// Skips a byte string with its length; false if it is null.
    #[inline(always)]
    fn skip_field(&mut self) -> Result<bool, Self::Error> {
        let length = self.read_varint()?;
        match u64::try_from(length) {
            Ok(length) => self.skip(length).map(|()| true),
            Err(_) if length == -1 => Ok(false),
            Err(_) => Err(Damage::NegativeFieldLength.into()),
        }
    }

    /// Like [`Self::skip_field`], but keeps the first bytes; `None` if it is null.
    #[inline(always)]
    fn read_prefix<const N: usize>(&mut self) -> Result<Option<Prefix<N>>, Self::Error> {
        let length = match self.read_varint()? {
            -1 => return Ok(None),
            length => usize::try_from(length).map_err(|_| Damage::NegativeFieldLength)?,
        };
        let (mut bytes, len) = ([0; N], length.min(N));
        if let Some(buffered) = self.buffered().first_chunk() {
            bytes = *buffered;
            self.skip(length as u64)?;
        } else {
            for byte in &mut bytes[..len] {
                *byte = self.read_byte()?;
            }
            self.skip((length - len) as u64)?;
        }
        Ok(Some(Prefix { bytes, len }))
    }
}

fn read_any_varlong<S: Source>(source: &mut S) -> Result<i64, S::Error> {
    let mut value = 0_u64;
    for shift in (0..70).step_by(7) {
        let byte = source.read_byte()?;
        value |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if byte & 0x80 == 0 {
            return Ok(unzigzag(value));
        }
    }
    Err(Damage::EndlessNumber.into())
}

fn read_any_varint<S: Source>(source: &mut S) -> Result<i32, S::Error> {
    const VARINT_BYTES_MAX: u64 = 5;
    let start = source.left();
    let value = read_any_varlong(source)?;
    if start - source.left() > VARINT_BYTES_MAX {
        return Err(Damage::LongVarint.into());
    }
    i32::try_from(value).map_err(|_| Damage::LargeNumber.into())
}

#[derive(Clone, Copy)]
pub(super) struct SliceSource<'a>(pub &'a [u8]);

impl SliceSource<'_> {
    /// Reads a number of up to three bytes, as nearly all are, and leaves others to `read_any`.
    #[inline(always)]
    fn read_number<T: From<i32>>(
        &mut self,
        read_any: fn(&mut Self) -> Result<T, Damage>,
    ) -> Result<T, Damage> {
        let bits = |byte: u8, place: u32| u64::from(byte & 0x7f) << (7 * place);
        let (value, rest) = match *self.0 {
            [low @ ..0x80, ref rest @ ..] => (bits(low, 0), rest),
            [low, high @ ..0x80, ref rest @ ..] => (bits(low, 0) | bits(high, 1), rest),
            [low, middle, high @ ..0x80, ref rest @ ..] => {
                (bits(low, 0) | bits(middle, 1) | bits(high, 2), rest)
            }
            _ => {
                // Passing `self` to a function would force it out of the registers on every path.
                let mut copy = *self;
                let number = read_any(&mut copy);
                *self = copy;
                return number;
            }
        };
        self.0 = rest;
        Ok(T::from(unzigzag(value) as i32))
    }
}

impl Source for SliceSource<'_> {
    type Error = Damage;

    #[inline]
    fn buffered(&self) -> &[u8] {
        self.0
    }

    #[inline]
    fn consume(&mut self, len: usize) {
        self.0 = &self.0[len..];
    }

    #[inline(always)]
    fn read_varlong(&mut self) -> Result<i64, Damage> {
        self.read_number(read_any_varlong)
    }

    #[inline(always)]
    fn read_varint(&mut self) -> Result<i32, Damage> {
        self.read_number(read_any_varint)
    }

    #[inline(always)]
    fn read_byte(&mut self) -> Result<u8, Damage> {
        let (byte, rest) = self.0.split_first().ok_or(Damage::Cut)?;
        self.0 = rest;
        Ok(*byte)
    }

    #[inline(always)]
    fn skip(&mut self, len: u64) -> Result<(), Damage> {
        let len = usize::try_from(len).map_err(|_| Damage::Cut)?;
        self.0 = self.0.get(len..).ok_or(Damage::Cut)?;
        Ok(())
    }

    #[inline(always)]
    fn left(&self) -> u64 {
        self.0.len() as u64
    }

    fn is_at_end(&mut self) -> io::Result<bool> {
        Ok(self.0.is_empty())
    }
}

/// A whole batch in memory, whose checksum is computed one window ahead of the walk, so that its bytes enter the CPU
/// cache only once.
pub(super) struct SummedSource<'a> {
    records: SliceSource<'a>,
    unsummed: &'a [u8],
    crc: u32,
}

impl<'a> SummedSource<'a> {
    const WINDOW_BYTES: usize = 16 * 1024;
    /// Most of a record's metadata fields are within this many bytes.
    const MARGIN_BYTES: usize = 64;

    pub fn new(batch: &'a [u8]) -> Self {
        let mut source = Self {
            records: SliceSource(&batch[BATCH_HEADER_BYTES..]),
            unsummed: &batch[batch::CHECKED_FROM..],
            crc: 0,
        };
        source.sum_ahead();
        source
    }

    fn sum_ahead(&mut self) {
        while self.unsummed.len() + Self::MARGIN_BYTES > self.records.0.len()
            && !self.unsummed.is_empty()
        {
            let len = self.unsummed.len().min(Self::WINDOW_BYTES);
            let (window, rest) = self.unsummed.split_at(len);
            self.crc = crc::crc32c_append(self.crc, window);
            self.unsummed = rest;
        }
    }

    /// The checksum of the whole batch.
    pub fn crc(&self) -> u32 {
        crc::crc32c_append(self.crc, self.unsummed)
    }
}

impl Source for SummedSource<'_> {
    type Error = Damage;

    /// Returns only bytes that are already checksummed.
    #[inline]
    fn buffered(&self) -> &[u8] {
        let records = self.records.0;
        &records[..records.len().saturating_sub(self.unsummed.len())]
    }

    #[inline]
    fn consume(&mut self, len: usize) {
        self.records.consume(len);
    }

    fn read_byte(&mut self) -> Result<u8, Damage> {
        self.records.read_byte()
    }

    fn skip(&mut self, len: u64) -> Result<(), Damage> {
        self.records.skip(len)?;
        self.sum_ahead();
        Ok(())
    }

    fn left(&self) -> u64 {
        self.records.left()
    }

    fn is_at_end(&mut self) -> io::Result<bool> {
        self.records.is_at_end()
    }
}

/// A stream, with a count of the bytes that were read.
pub(super) struct StreamSource<R> {
    stream: BufReader<R>,
    read_bytes: u64,
}

impl<R: io::Read> StreamSource<R> {
    pub fn new(stream: R) -> Self {
        Self {
            stream: BufReader::with_capacity(32 * 1024, stream),
            read_bytes: 0,
        }
    }
}

impl<R: io::Read> Source for StreamSource<R> {
    type Error = io::Error;

    fn buffered(&self) -> &[u8] {
        self.stream.buffer()
    }

    fn consume(&mut self, len: usize) {
        self.stream.consume(len);
        self.read_bytes += len as u64;
    }

    fn read_byte(&mut self) -> io::Result<u8> {
        let byte = *self.stream.fill_buf()?.first().ok_or(Damage::Cut)?;
        self.consume(1);
        Ok(byte)
    }

    fn skip(&mut self, len: u64) -> io::Result<()> {
        let mut left = len;
        while left > 0 {
            let buffered = self.stream.fill_buf()?.len();
            if buffered == 0 {
                return Err(Damage::Cut.into());
            }
            let step = left.min(buffered as u64);
            self.stream.consume(step as usize);
            left -= step;
        }
        self.read_bytes += len;
        Ok(())
    }

    fn left(&self) -> u64 {
        u64::MAX - self.read_bytes
    }

    fn is_at_end(&mut self) -> io::Result<bool> {
        Ok(self.stream.fill_buf()?.is_empty())
    }
}
