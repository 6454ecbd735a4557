//! Decodes the keys, values and headers of a batch's records.
//!
//! To validate produced records, the broker only checks their structure ([`super::records`]).

use std::borrow::Cow;
use std::io::{self, Read};
use std::ops::Deref;

use bytes::Bytes;

use super::batch::{BatchError, BatchHeader};
use super::compression::{DECOMPRESSED_BYTES_MAX, decompressor};
use super::wire::{Reader, WireError};
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{Offset, TimestampMs};

/// Why the records of a batch cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ContentsError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("compression {0} is not known")]
    Compression(i16),
    #[error("its records do not decompress: {0}")]
    Damaged(#[from] io::Error),
    #[error("its records expand to more than {0} bytes")]
    TooLarge(u64),
    #[error("record {place} of the batch is malformed: {reason}")]
    Record { place: i32, reason: WireError },
    #[error("{0} bytes follow the last record")]
    Rest(usize),
}

/// A batch whose records are decompressed; `B` holds them.
#[derive(Debug, Clone)]
pub struct BatchContents<B = Bytes> {
    pub header: BatchHeader,
    records: B,
}

/// One record, borrowed from its batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordContents<'a> {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Headers<'a>,
}

/// A record's headers, left encoded because a record may have millions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Headers<'a> {
    count: usize,
    /// Exactly the encoded headers, already validated.
    bytes: &'a [u8],
}

impl<'a> Headers<'a> {
    /// Returns names and values. The protocol says that names are text, but clients send other bytes too.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut reader = Reader::new(self.bytes);
        (0..self.count).map(move |_| {
            let name = read_field(&mut reader).ok().flatten();
            let value = read_field(&mut reader).ok().flatten();
            (name.unwrap_or_default(), value)
        })
    }
}

impl BatchContents {
    /// Reads the batch at the front of `bytes`, which must be complete and have a valid CRC.
    pub fn read(bytes: &Bytes) -> Result<Self, ContentsError> {
        BatchHeader::parse_checked(bytes)?;
        let BatchContents { header, records } =
            BatchContents::read_without_crc_check(bytes, DECOMPRESSED_BYTES_MAX)?;
        let records = match records {
            Cow::Borrowed(records) => bytes.slice_ref(records),
            Cow::Owned(records) => records.into(),
        };
        Ok(Self { header, records })
    }
}

impl<'a> BatchContents<Cow<'a, [u8]>> {
    /// Reads the complete batch at the front of `bytes`, without checking its CRC. Fails unless the decompressed
    /// records are smaller than `records_bytes_max`.
    pub fn read_without_crc_check(
        bytes: &'a [u8],
        records_bytes_max: u64,
    ) -> Result<Self, ContentsError> {
        let header = BatchHeader::parse_whole(bytes)?;
        let packed = &bytes[BATCH_HEADER_BYTES..header.total_bytes];
        let compression = header
            .attributes
            .compression()
            .ok_or(ContentsError::Compression(header.attributes.0 & 7))?;
        if compression.code() == 0 {
            return Ok(Self {
                header,
                records: Cow::Borrowed(packed),
            });
        }
        let mut records = Vec::new();
        // Old logs have empty batches, where compaction left nothing but the header.
        if !packed.is_empty() {
            let stream = decompressor(compression, packed)?;
            stream.take(records_bytes_max).read_to_end(&mut records)?;
        }
        if records.len() as u64 >= records_bytes_max {
            return Err(ContentsError::TooLarge(records_bytes_max));
        }
        Ok(Self {
            header,
            records: Cow::Owned(records),
        })
    }
}

impl<B: Deref<Target = [u8]>> BatchContents<B> {
    /// The records in order. An error is the last item.
    pub fn records(&self) -> Records<'_> {
        Records {
            header: &self.header,
            reader: Reader::new(&self.records),
            place: 0,
        }
    }

    /// Size of the records without compression, in bytes.
    pub fn records_bytes(&self) -> usize {
        self.records.len()
    }
}

/// See [`BatchContents::records`].
#[derive(Debug)]
pub struct Records<'a> {
    header: &'a BatchHeader,
    reader: Reader<'a>,
    place: i32,
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordContents<'a>, ContentsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.place >= self.header.record_count {
            let rest = self.reader.remaining();
            if self.place == i32::MAX || rest == 0 {
                return None;
            }
            self.place = i32::MAX;
            return Some(Err(ContentsError::Rest(rest)));
        }
        let place = self.place;
        self.place += 1;
        let record = self.read_record().map_err(|reason| {
            self.place = i32::MAX;
            ContentsError::Record { place, reason }
        });
        Some(record)
    }
}

impl<'a> Records<'a> {
    /// Record: length varint, attributes i8, timestamp delta varlong, offset delta varint, key and
    /// value (length varint, -1 is null), count of headers varint, headers (key, value).
    fn read_record(&mut self) -> Result<RecordContents<'a>, WireError> {
        let at = self.reader.position();
        let length = self.reader.read_varint()?;
        let length = usize::try_from(length).map_err(|_| WireError::Length {
            at,
            value: length.into(),
        })?;
        let mut record = Reader::new(self.reader.take(length)?);
        record.read_i8()?;
        let timestamp_delta = record.read_varlong()?;
        let offset_delta = record.read_varint()?;
        let key = read_field(&mut record)?;
        let value = read_field(&mut record)?;
        let header_count = record.read_varint()?;
        let bytes = record.clone().take(record.remaining())?;
        for _ in 0..header_count {
            let at = record.position();
            read_field(&mut record)?.ok_or(WireError::Length { at, value: -1 })?;
            read_field(&mut record)?;
        }
        let headers = Headers {
            count: header_count.max(0) as usize,
            bytes,
        };
        if record.remaining() > 0 || header_count < 0 {
            return Err(WireError::Length {
                at,
                value: length as i64,
            });
        }
        // With LogAppendTime, all records have the batch's timestamp.
        let timestamp = match self.header.attributes.is_log_append_time() {
            true => self.header.max_timestamp,
            false => self.header.timestamp_at(timestamp_delta),
        };
        Ok(RecordContents {
            offset: self.header.base_offset.plus(offset_delta.into()),
            timestamp,
            key,
            value,
            headers,
        })
    }
}

fn read_field<'a>(record: &mut Reader<'a>) -> Result<Option<&'a [u8]>, WireError> {
    let at = record.position();
    let length = record.read_varint()?;
    match usize::try_from(length) {
        Ok(length) => record.take(length).map(Some),
        Err(_) if length == -1 => Ok(None),
        Err(_) => Err(WireError::Length {
            at,
            value: length.into(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::batch::{Compression, assign, set_max_timestamp, write_crc};
    use crate::builder::BatchBuilder;

    #[test]
    fn every_part_of_a_record_is_read_in_each_compression() {
        for compression in Compression::ALL {
            let mut builder = BatchBuilder::new(TimestampMs(1000));
            let headers = [("a", Some(&b"1"[..])), ("a", None)];
            builder.push(TimestampMs(1000), Some(b"key"), None, &headers);
            builder.push(TimestampMs(990), None, Some(b""), &[]);
            let mut batch = builder.build(compression).to_vec();
            assign(&mut batch, Offset(40), ringmain_base::LeaderEpoch(0));
            let contents = BatchContents::read(&batch.clone().into()).unwrap();
            let records: Vec<_> = contents.records().map(Result::unwrap).collect();
            let wanted = [
                RecordContents {
                    offset: Offset(40),
                    timestamp: TimestampMs(1000),
                    key: Some(b"key"),
                    value: None,
                    headers: records[0].headers,
                },
                RecordContents {
                    offset: Offset(41),
                    timestamp: TimestampMs(990),
                    key: None,
                    value: Some(b""),
                    headers: Headers::default(),
                },
            ];
            assert_eq!(records, wanted, "{compression:?}");
            let read: Vec<_> = records[0].headers.iter().collect();
            assert_eq!(read, [(&b"a"[..], Some(&b"1"[..])), (b"a", None)]);

            set_max_timestamp(&mut batch, TimestampMs(77), true);
            let contents = BatchContents::read(&batch.into()).unwrap();
            let stamps: Vec<_> = contents.records().map(|it| it.unwrap().timestamp).collect();
            assert_eq!(stamps, [TimestampMs(77); 2], "the broker's clock");
        }
    }

    proptest! {
        #[test]
        fn no_records_make_the_reader_panic(records: Vec<u8>, count: i32, code in 0_i16..8) {
            let mut batch = BatchBuilder::new(TimestampMs(0)).build(Compression::None).to_vec();
            batch.extend_from_slice(&records);
            let length = (batch.len() - 12) as i32;
            batch[8..12].copy_from_slice(&length.to_be_bytes());
            batch[21..23].copy_from_slice(&code.to_be_bytes());
            batch[57..61].copy_from_slice(&count.to_be_bytes());
            write_crc(&mut batch);
            if let Ok(contents) = BatchContents::read(&batch.into()) {
                let results: Vec<_> = contents.records().take(1000).collect();
                for result in results.iter().rev().skip(1) {
                    prop_assert!(result.is_ok(), "an error is the last item");
                }
            }
        }
    }
}
