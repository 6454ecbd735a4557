//! The batches of a read, indexed by their headers. ShareFetch has no list of aborted transactions, so the broker
//! filters. Transaction markers are delivered, as in Kafka: clients acknowledge them as gaps.

use bytes::Bytes;

use super::window::Span;
use ringmain_base::Offset;
use ringmain_protocol::batch::{BatchError, BatchHeader};
use ringmain_protocol::share::AcquiredRange;
use ringmain_storage::AbortedTransaction;

pub struct Batches {
    bytes: Bytes,
    pub spans: Vec<Span>,
    /// Where each batch ends in `bytes`.
    ends: Vec<usize>,
}

impl Batches {
    /// `bytes` are whole batches.
    pub fn parse(bytes: Bytes, aborted: &[AbortedTransaction]) -> Result<Self, BatchError> {
        let (mut spans, mut ends, mut at) = (Vec::new(), Vec::new(), 0);
        while at < bytes.len() {
            let header = BatchHeader::parse(&bytes[at..])?;
            at += header.total_bytes;
            if at > bytes.len() {
                break;
            }
            let is_aborted = header.attributes.is_transactional()
                && !header.attributes.is_control()
                && aborted.iter().any(|it| {
                    it.producer_id == header.producer_id
                        && (it.first_offset..=it.last_offset).contains(&header.base_offset)
                });
            spans.push(Span {
                offsets: header.base_offset..header.next_offset(),
                is_deliverable: !is_aborted && header.record_count > 0,
            });
            ends.push(at);
        }
        Ok(Self { bytes, spans, ends })
    }

    /// The average size per offset, used to size the next read.
    pub(crate) fn bytes_per_offset(&self) -> Option<usize> {
        let offsets = self
            .spans
            .iter()
            .map(|it| it.offsets.end.0.abs_diff(it.offsets.start.0));
        self.bytes.len().checked_div(offsets.sum::<u64>() as usize)
    }

    /// The offset after the last batch.
    pub fn end(&self) -> Option<Offset> {
        self.spans.last().map(|it| it.offsets.end)
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.spans.capacity() * (size_of::<Span>() + size_of::<usize>())
    }

    /// The batches that a read at `from` with these limits would return.
    pub(crate) fn within(&self, from: Offset, bytes_max: usize, at_least_one: bool) -> &[Span] {
        let (first, start) = self.find(from);
        let count = self.ends[first..].partition_point(|end| end - start <= bytes_max);
        let end = first + count.max(at_least_one.into());
        &self.spans[first..end.min(self.spans.len())]
    }

    /// The size of the batch that a read at `from` begins with.
    pub(crate) fn first_bytes(&self, from: Offset) -> usize {
        let (first, start) = self.find(from);
        self.ends.get(first).map_or(0, |end| end - start)
    }

    /// The index and position of the batch with `offset`, or of the next one.
    fn find(&self, offset: Offset) -> (usize, usize) {
        let index = self.spans.partition_point(|it| it.offsets.end <= offset);
        (index, self.ends[..index].last().copied().unwrap_or(0))
    }

    /// The batches that have acquired records.
    pub(crate) fn select(&self, acquired: &[AcquiredRange]) -> Vec<Bytes> {
        let mut parts = Vec::<std::ops::Range<usize>>::new();
        let (first, mut start) = self.find(acquired.first().map_or(Offset::ZERO, |it| it.first));
        for (span, &end) in self.spans[first..].iter().zip(&self.ends[first..]) {
            let index = acquired.partition_point(|it| it.last < span.offsets.start);
            let Some(next) = acquired.get(index) else {
                break;
            };
            if next.first < span.offsets.end {
                match parts.last_mut() {
                    Some(last) if last.end == start => last.end = end,
                    _ => parts.push(start..end),
                }
            }
            start = end;
        }
        // A response is charged only for its length, so a small slice must not pin the whole read buffer.
        let is_most = 2 * parts.iter().map(|it| it.len()).sum::<usize>() >= self.bytes.len();
        let part = |range| match is_most {
            true => self.bytes.slice(range),
            false => Bytes::copy_from_slice(&self.bytes[range]),
        };
        parts.into_iter().map(part).collect()
    }
}
