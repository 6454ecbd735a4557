//! One pass of a fetch over its due partitions: it reserves memory, divides it, and calls the owners.

use futures_lite::future::or;

use super::fetch_session::SessionError;
use super::{Fetch, Part};
use crate::broker::errors::{ResponseError, partition_code};
use crate::net::unsent::RecordMemory;
use crate::partition::PartitionError;
use crate::partition::consumers::limits::{Candidate, FIRST_BATCH_BYTES, Rounds, is_worth_reading};
use crate::shard::reads::{GrantedRead, Read, Wanted};
use ringmain_io::disk::Extent;

/// The memory for one partition's call and reply.
const PARTITION_OVERHEAD_BYTES: usize = 256;

impl Fetch {
    /// Reads the partitions that may have records, and returns the memory reserved for the records.
    pub(super) async fn read(
        &mut self,
        parts: &mut [Part],
    ) -> Result<Option<RecordMemory>, SessionError> {
        let mut is_memory_short = false;
        loop {
            let candidates = self.candidates(parts, Part::may_have_records);
            if candidates.is_empty() {
                return Ok(None);
            }
            let wanted: usize = candidates.iter().map(|it| it.bytes_max).sum();
            let wanted = (wanted + FIRST_BATCH_BYTES).min(self.bytes_max);
            let needed = (candidates.len() * PARTITION_OVERHEAD_BYTES).max(self.needed_bytes);
            let interrupted = async {
                if !parts.iter().any(Part::ends_wait) {
                    (&mut self.interrupted).await;
                }
                None
            };
            let unsent = self.broker.shard.clients().unsent();
            let reserved = unsent.reserve_by(&self.memory_deadline, needed, wanted);
            let Some(mut memory) = or(reserved, interrupted).await else {
                self.call_owners(parts, &candidates, None, Wanted::Sizes { up_to: 0 })
                    .await?;
                return Ok(None);
            };
            is_memory_short |= unsent.is_short();
            let reserved_bytes = memory.bytes();
            let records = Wanted::Records {
                copied_bytes_max: memory.bytes().max(unsent.allowance()),
                is_memory_short,
            };
            let bytes_max = memory.bytes().min(wanted);
            self.read_within(parts, candidates, bytes_max, records)
                .await?;
            if parts.iter().any(|it| it.awaited_since().is_some()) {
                Box::pin(self.read_awaited(parts, bytes_max, records)).await?;
            }
            if let Some(bytes) = parts.iter_mut().find_map(Part::take_needed_bytes) {
                self.needed_bytes = bytes;
                parts.iter_mut().for_each(Part::drop_records);
                continue;
            }
            let reads = parts.iter().filter_map(Part::read);
            let extents = reads.flat_map(|it| &it.extents);
            let fits = memory.fill(extents.filter_map(|extent| match extent {
                Extent::Memory(bytes) => Some(bytes),
                Extent::File { .. } => None,
            }));
            let is_too_large =
                memory.bytes() > reserved_bytes && self.broker.shard.clients().unsent().is_short();
            if !is_memory_short && (!fits || is_too_large) {
                is_memory_short = true;
            } else if fits {
                return Ok(Some(memory));
            } else {
                self.needed_bytes = memory.bytes();
            }
            parts.iter_mut().for_each(Part::drop_records);
        }
    }

    /// Whether `min_bytes` are available. Reads no records, and queries only the partitions that have changed.
    pub(super) async fn measure(&mut self, parts: &mut [Part]) -> Result<bool, SessionError> {
        let is_new = |it: &Part| it.may_have_records() && !self.measured.contains_key(&it.slot);
        let candidates = self.candidates(parts, is_new);
        let up_to = self.bytes_min;
        self.call_owners(parts, &candidates, None, Wanted::Sizes { up_to })
            .await?;
        self.remember_sizes(parts);
        Ok(self.measured.values().sum::<u64>() >= self.bytes_min)
    }

    /// Drops the records and remembers their sizes. The records would otherwise stay in memory for as long as the
    /// client chooses to wait.
    pub(super) fn remember_sizes(&mut self, parts: &mut [Part]) {
        for part in parts.iter_mut().filter(|it| it.bytes() > 0) {
            self.measured.insert(part.slot, part.bytes());
            part.drop_records();
        }
    }

    fn candidates(&self, parts: &[Part], is_wanted: impl Fn(&Part) -> bool) -> Vec<Candidate> {
        let candidate = |(index, part): (usize, &Part)| {
            let item = part.item.filter(|_| is_wanted(part))?;
            Some(Candidate {
                index,
                owner: self.broker.shard.owner_of(item.key),
                bytes_max: item.bytes_max,
                is_unknown: part.found.is_none(),
                granted_bytes: 0,
            })
        };
        parts.iter().enumerate().filter_map(candidate).collect()
    }

    async fn read_within(
        &mut self,
        parts: &mut [Part],
        candidates: Vec<Candidate>,
        bytes_max: usize,
        wanted: Wanted,
    ) -> Result<(), SessionError> {
        let is_unserved = |it: &Part| {
            it.bytes() == 0 && it.may_have_records() && !it.read().is_some_and(|it| it.is_loading)
        };
        let mut first = candidates[0].index;
        let (mut rounds, mut read_bytes) = (Rounds::new(candidates, bytes_max), 0);
        while let Some(round) = rounds.next(read_bytes) {
            read_bytes += self.call_owners(parts, &round, Some(first), wanted).await?;
            if parts[first].read().is_some_and(|it| it.needed_bytes > 0) {
                break;
            }
            // If the first partition had nothing after all, the next one with records takes its place and its grant.
            if parts[first].bytes() == 0
                && let Some(next) = (first + 1..parts.len())
                    .find(|it| parts[*it].bytes() > 0 || is_unserved(&parts[*it]))
            {
                first = next;
                if parts[first].bytes() == 0 {
                    let mut rest = self.candidates(parts, is_unserved);
                    rest.retain(|it| it.index >= first);
                    rounds.restart(rest);
                }
            }
        }
        trim(&mut parts[first..], bytes_max as u64);
        Ok(())
    }

    /// Fills the rest of the response with remote records, once they are loaded.
    async fn read_awaited(
        &mut self,
        parts: &mut [Part],
        bytes_max: usize,
        wanted: Wanted,
    ) -> Result<(), SessionError> {
        let mut read_bytes: usize = parts.iter().map(|it| it.bytes() as usize).sum();
        let remaining_bytes = bytes_max.saturating_sub(read_bytes);
        let awaited = self.candidates(parts, |it| it.awaited_since().is_some());
        let fits = |it: &Candidate| is_worth_reading(it.bytes_max, remaining_bytes, bytes_max);
        if !awaited.iter().any(fits) || !self.wait_for_loads(parts).await {
            return Ok(());
        }
        if read_bytes == 0 {
            return self.read_within(parts, awaited, bytes_max, wanted).await;
        }
        let mut rounds = Rounds::new(awaited, bytes_max);
        while let Some(round) = rounds.next(read_bytes) {
            read_bytes += self.call_owners(parts, &round, None, wanted).await?;
        }
        Ok(())
    }

    pub(super) fn call(&self, wanted: Wanted) -> Read {
        Read {
            is_debugging: self.access.is_debugging,
            wanted,
            response_bytes_max: self.bytes_max,
        }
    }

    /// Calls the owners concurrently, and returns the number of bytes found. `first` gets at least one batch.
    async fn call_owners(
        &mut self,
        parts: &mut [Part],
        round: &[Candidate],
        first: Option<usize>,
        wanted: Wanted,
    ) -> Result<usize, SessionError> {
        let reads: Vec<GrantedRead> = self.with_session(|session| {
            let begin = |it: &Candidate| GrantedRead {
                item: parts[it.index].item.expect("a candidate has a target"),
                last_fetched_epoch: (session.partitions[parts[it.index].slot].request)
                    .last_fetched_epoch,
                granted_bytes: it.granted_bytes,
                at_least_one: Some(it.index) == first,
                notifier: session.watch.begin_read(parts[it.index].slot),
            };
            round.iter().map(begin).collect()
        })?;
        let call = self.call(wanted);
        let replies = (self
            .broker
            .shard
            .mailbox()
            .call_retrying(call, || reads.clone()))
        .await;
        let image = self.broker.image();
        for ((candidate, read), reply) in round.iter().zip(reads).zip(replies) {
            let is_from_log = matches!(
                reply,
                Ok(_)
                    | Err(PartitionError::OffsetOutOfRange { .. }
                        | PartitionError::OffsetNotAvailable { .. })
            );
            let found = match is_from_log && self.access.lacks_leader(&image, read.item.key) {
                true => Err(ResponseError::NotLeaderOrFollower),
                false => reply.map_err(|error| partition_code(&error)),
            };
            let part = &mut parts[candidate.index];
            if let Err(error) = found {
                self.failed.insert(part.slot, error);
            }
            part.found = Some(found);
        }
        self.with_session(|session| {
            let asked = round.iter().map(|it| &parts[it.index]);
            for part in asked.clone() {
                // A divergence is reported to every fetch, like an error. A partition that waits for its manifest at
                // the log end must not be marked quiet, or a failed load would not be retried.
                if let Some((position, found)) = part.position().zip(part.read())
                    && found.diverging_epoch.is_none()
                    && !(found.is_loading && position.offset >= found.info.last_stable_offset)
                {
                    session.watch.end_read(part.slot, position, found.info);
                }
            }
            asked.map(|it| it.bytes() as usize).sum()
        })
    }
}

/// Drops the records that no longer fit because of the first partition's oversized batch.
fn trim(parts: &mut [Part], mut remaining_bytes: u64) {
    for (index, part) in parts.iter_mut().enumerate() {
        if index > 0 && part.bytes() > remaining_bytes {
            part.drop_records();
        }
        remaining_bytes = remaining_bytes.saturating_sub(part.bytes());
    }
}
