//! Steps through the records of a batch, in memory or streamed, without keeping their keys and values.

use std::io::{self, BufRead, BufReader};

use super::RecordView;
use crate::base::limits::BATCH_HEADER_BYTES;
use crate::protocol::batch::{self, BatchHeader};

/// Record: length varint, attributes i8, timestamp delta varlong, offset delta varint, key and
/// value (length varint, -1 is null), count of headers varint, headers (key, value).
pub(super) fn walk(
    header: &BatchHeader,
    source: &mut impl Source,
    visit: &mut impl FnMut(RecordView),
) -> io::Result<()> {
    for _ in 0..header.record_count {
        let length = source.read_varint()?;
        let length = u64::try_from(length).map_err(|_| damaged("a record's length is negative"))?;
        let start = source.left();
        let [_attributes] = source.read_byte()?;
        let timestamp_delta = source.read_varlong()?;
        let offset_delta = source.read_varint()?;
        let has_key = source.skip_field()?;
        source.skip_field()?;
        let header_count = source.read_varint()?;
        if header_count < 0 {
            return Err(damaged("a record's count of headers is negative"));
        }
        for _ in 0..header_count {
            if !source.skip_field()? {
                return Err(damaged("a record's header has no key"));
            }
            source.skip_field()?;
        }
        if start - source.left() != length {
            return Err(damaged("a record's length is not that of its fields"));
        }
        let timestamp = header.timestamp_at(timestamp_delta);
        visit(RecordView {
            offset_delta,
            timestamp,
            has_key,
        });
    }
    if source.is_at_end()? {
        Ok(())
    } else {
        Err(damaged("bytes follow the last record"))
    }
}

pub(super) fn damaged(text: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn cut() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the records end in the middle of one",
    )
}

#[inline]
fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Bytes of records, in memory or streamed.
pub(super) trait Source {
    fn read_byte(&mut self) -> io::Result<[u8; 1]>;
    fn skip(&mut self, len: u64) -> io::Result<()>;
    /// A number that falls by one for every byte read.
    fn left(&self) -> u64;
    fn is_at_end(&mut self) -> io::Result<bool>;

    fn read_varlong(&mut self) -> io::Result<i64> {
        self.read_any_varlong()
    }

    fn read_any_varlong(&mut self) -> io::Result<i64> {
        let mut value = 0_u64;
        for shift in (0..70).step_by(7) {
            let [byte] = self.read_byte()?;
            value |= u64::from(byte & 0x7f).wrapping_shl(shift);
            if byte & 0x80 == 0 {
                return Ok(unzigzag(value));
            }
        }
        Err(damaged("a variable-length number does not end"))
    }

    #[inline]
    fn read_varint(&mut self) -> io::Result<i32> {
        const VARINT_BYTES_MAX: u64 = 5;
        let start = self.left();
        let value = self.read_varlong()?;
        if start - self.left() > VARINT_BYTES_MAX {
            return Err(damaged("a 32-bit varint is longer than five bytes"));
        }
        i32::try_from(value).map_err(|_| damaged("a number is too large"))
    }

    /// Skips a byte string with its length; false if it is null.
    fn skip_field(&mut self) -> io::Result<bool> {
        let length = self.read_varint()?;
        match u64::try_from(length) {
            Ok(length) => self.skip(length).map(|()| true),
            Err(_) if length == -1 => Ok(false),
            Err(_) => Err(damaged("a field's length is negative")),
        }
    }
}

pub(super) struct SliceSource<'a>(pub &'a [u8]);

impl Source for SliceSource<'_> {
    /// Most numbers of a record have one byte or two.
    #[inline]
    fn read_varlong(&mut self) -> io::Result<i64> {
        let (value, rest) = match *self.0 {
            [low @ ..0x80, ref rest @ ..] => (u64::from(low), rest),
            [low, high @ ..0x80, ref rest @ ..] => {
                (u64::from(low & 0x7f) | u64::from(high) << 7, rest)
            }
            _ => return self.read_any_varlong(),
        };
        self.0 = rest;
        Ok(unzigzag(value))
    }

    fn read_byte(&mut self) -> io::Result<[u8; 1]> {
        let (byte, rest) = self.0.split_first().ok_or_else(cut)?;
        self.0 = rest;
        Ok([*byte])
    }

    fn skip(&mut self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(|_| cut())?;
        self.0 = self.0.get(len..).ok_or_else(cut)?;
        Ok(())
    }

    fn left(&self) -> u64 {
        self.0.len() as u64
    }

    fn is_at_end(&mut self) -> io::Result<bool> {
        Ok(self.0.is_empty())
    }
}

/// A whole batch in memory, whose checksum is taken a window ahead of the walk: so its bytes come into the
/// processor's cache once.
pub(super) struct SummedSource<'a> {
    records: SliceSource<'a>,
    unsummed: &'a [u8],
    crc: u32,
}

impl<'a> SummedSource<'a> {
    const WINDOW_BYTES: usize = 16 * 1024;
    /// Most of a record's own fields are within so many bytes.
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
            self.crc = crc32c::crc32c_append(self.crc, window);
            self.unsummed = rest;
        }
    }

    /// The checksum of the whole batch.
    pub fn crc(&self) -> u32 {
        crc32c::crc32c_append(self.crc, self.unsummed)
    }
}

impl Source for SummedSource<'_> {
    #[inline]
    fn read_varlong(&mut self) -> io::Result<i64> {
        self.records.read_varlong()
    }

    fn read_byte(&mut self) -> io::Result<[u8; 1]> {
        self.records.read_byte()
    }

    fn skip(&mut self, len: u64) -> io::Result<()> {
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
    fn read_byte(&mut self) -> io::Result<[u8; 1]> {
        let byte = *self.stream.fill_buf()?.first().ok_or_else(cut)?;
        self.stream.consume(1);
        self.read_bytes += 1;
        Ok([byte])
    }

    fn skip(&mut self, len: u64) -> io::Result<()> {
        let mut left = len;
        while left > 0 {
            let buffered = self.stream.fill_buf()?.len();
            if buffered == 0 {
                return Err(cut());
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
