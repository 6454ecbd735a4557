//! Predicts the disk reads of the next response to a lagging consumer, so that they can be prefetched.

use super::{Fetch, Part};
use crate::net::ReplyCharge;
use crate::shard::messages::SharedExtent;
use crate::shard::reads::{Locate, ReadStart};
use ringmain_base::Offset;
use ringmain_base::limits::SPLICED_SCATTERED_BYTES_MIN;
use ringmain_io::disk::Extent;

/// Each partition may have to open a file before the current response is sent.
const PARTITIONS_MAX: usize = 64;

impl Fetch {
    /// Returns nothing unless the connection's responses use direct reads and this response has many bytes from files.
    pub(super) async fn next_extents(
        &self,
        parts: &[Part],
        charge: &ReplyCharge,
    ) -> Vec<SharedExtent> {
        let mut remaining_bytes = charge.prefetch_bytes_max().min(self.bytes_max as u64);
        let extents = parts.iter().filter_map(Part::read);
        let extents = extents.flat_map(|it| &it.extents);
        if remaining_bytes == 0
            || extents.map(Extent::file_bytes).sum::<u64>() < SPLICED_SCATTERED_BYTES_MIN
        {
            return Vec::new();
        }
        let served: Vec<bool> = parts.iter().map(|it| it.bytes() > 0).collect();
        let starts = next_order(&served, self.open.is_incremental()).filter_map(|at| {
            let (item, found) = (parts[at].item?, parts[at].read());
            parts[at].may_have_records().then_some(ReadStart {
                key: item.key,
                offset: Offset(item.offset.0 + found.map_or(0, |it| it.records as i64)),
                bytes_max: remaining_bytes.min(item.bytes_max as u64),
            })
        });
        let count = served.iter().filter(|it| **it).count() + 1;
        let count = count.min(PARTITIONS_MAX);
        let located = self
            .broker
            .shard
            .mailbox()
            .fan_out(Locate, starts.take(count).collect());
        let located = Box::pin(async { located.await.await }).await;
        let mut extents: Vec<_> = located.into_iter().flatten().collect();
        extents.retain_mut(|extent| {
            if let Extent::File { len, .. } = extent {
                *len = remaining_bytes.min(*len);
                remaining_bytes -= *len;
            }
            !extent.is_empty()
        });
        extents
    }
}

/// Returns this fetch's partitions in the expected order of the next fetch. A session moves partitions that returned
/// records to its end. Sessionless clients, such as librdkafka, start with a different partition each time.
fn next_order(served: &[bool], has_session: bool) -> impl Iterator<Item = usize> {
    let is_last = move |at: &usize| if has_session { served[*at] } else { *at == 0 };
    let first = (0..served.len()).filter(move |it| !is_last(it));
    first.chain((0..served.len()).filter(is_last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_continues_with_unserved_partitions_and_sessionless_clients_rotate() {
        let order = |it| Vec::from_iter(next_order(&[true, true, false, false], it));
        assert_eq!(order(true), [2, 3, 0, 1]);
        assert_eq!(order(false), [1, 2, 3, 0]);
    }
}
