//! A member's side of ShareFetch and ShareAcknowledge, in version 2, which `kafka-protocol` lacks.

use bytes::{BufMut, Bytes, BytesMut};

use super::{AcquiredRange, PartitionResponse, ShareRequest, ShareResponse, Status};
use crate::wire::{Reader, WireError, Writer};
use ringmain_base::{Offset, TopicId};

pub const VERSION: i16 = 2;

impl ShareRequest {
    /// A ShareFetch if it has limits, or else a ShareAcknowledge.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_nullable_string(self.group.as_deref(), true);
        out.put_nullable_string(self.member.as_deref(), true);
        out.put_i32(self.session_epoch);
        if let Some(it) = self.limits {
            let batch_size = it.records_max;
            for number in [
                it.wait_ms_max,
                it.bytes_min,
                it.bytes_max,
                it.records_max,
                batch_size,
            ] {
                out.put_i32(number);
            }
            out.put_i8(it.acquire_mode);
        }
        out.put_u8(self.has_renewals.into());
        let topics: Vec<_> = self.partitions.chunk_by(|a, b| a.0 == b.0).collect();
        put_structs(&mut out, &topics, |out, topic| {
            out.put_slice(topic[0].0.0.as_bytes());
            put_structs(out, topic, |out, (_, partition, batches)| {
                out.put_i32(*partition);
                put_structs(out, batches, |out, batch| {
                    out.put_i64(batch.first.0);
                    out.put_i64(batch.last.0);
                    out.put_count(batch.types.len(), true);
                    batch.types.iter().for_each(|it| out.put_i8(*it));
                });
            });
        });
        if self.limits.is_some() {
            let topics: Vec<_> = self.forgotten.chunk_by(|a, b| a.0 == b.0).collect();
            put_structs(&mut out, &topics, |out, topic| {
                out.put_slice(topic[0].0.0.as_bytes());
                out.put_count(topic.len(), true);
                topic
                    .iter()
                    .for_each(|(_, partition)| out.put_i32(*partition));
            });
        }
        out.put_no_tags(true);
        out.freeze()
    }
}

fn put_structs<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    out.put_count(items.len(), true);
    for item in items {
        put(out, item);
        out.put_no_tags(true);
    }
}

impl ShareResponse {
    /// Decodes a body, ignoring the leader hints.
    pub fn decode(body: &Bytes, is_fetch: bool) -> Result<Self, WireError> {
        let reader = &mut Reader::of_response(body);
        reader.read_i32()?; // throttle time
        let mut response = Self {
            status: read_status(reader)?,
            lock_ms: reader.read_i32()?,
            ..Self::default()
        };
        for _ in 0..reader.read_count(true, 18)? {
            let topic = TopicId(reader.read_uuid()?);
            for _ in 0..reader.read_count(true, 17)? {
                let (index, mut partition) = (reader.read_i32()?, PartitionResponse::default());
                if is_fetch {
                    partition.fetch = read_status(reader)?;
                }
                partition.acknowledge = read_status(reader)?;
                reader.read_i64()?; // leader and epoch
                reader.skip_tagged_fields(true)?;
                if is_fetch {
                    let length = reader.read_bytes_length(true)?.unwrap_or(0);
                    partition.records.push(body.slice_ref(reader.take(length)?));
                    for _ in 0..reader.read_count(true, 19)? {
                        partition.acquired.push(AcquiredRange {
                            first: Offset(reader.read_i64()?),
                            last: Offset(reader.read_i64()?),
                            delivery_count: reader.read_i16()?,
                        });
                        reader.skip_tagged_fields(true)?;
                    }
                }
                reader.skip_tagged_fields(true)?;
                response.partitions.push((topic, index, partition));
            }
            reader.skip_tagged_fields(true)?;
        }
        Ok(response)
    }
}

fn read_status(reader: &mut Reader<'_>) -> Result<Status, WireError> {
    Ok(Status {
        code: reader.read_i16()?,
        message: reader.read_nullable_string(true)?.map(str::to_owned),
    })
}
