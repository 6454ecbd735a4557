//! How far a log has been scrubbed. The position moves with the log between cores, and is saved across restarts.
//!
//! ```text
//!   log start        resumed here              log end at the start of the pass
//!       | second part      | first part            |
//! ```
//! A pass that was interrupted continues where it stopped, and then verifies the part before. Logs take turns of one
//! segment each, and the one that has waited longest goes first. So all records are verified, however often the node restarts.

use std::ops::Range;

use bytes::{Buf, BufMut};

use super::Log;
use super::verify::ScanScope;
use crate::DerivedState;
use crate::changed::Reader;
use crate::high_watermarks::SavedValue;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::Disk;

/// The name of the [file](crate::high_watermarks) with a core's positions.
pub const SCRUB_POSITIONS: &str = "scrub-positions";

/// What a restart keeps. A later position is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScrubPosition {
    /// When a scan last reached the end of a segment; [`TimestampMs::NONE`] if none has.
    pub turn_ended_at: TimestampMs,
    /// Where the current pass continues; zero between passes.
    pub next: Offset,
    /// The first segment in which damage is known; [`Offset::UNKNOWN`] if there is none.
    pub damaged: Offset,
}

/// Three `i64`, in the order of the fields.
impl SavedValue for ScrubPosition {
    const MAGIC: &[u8; 4] = b"RMSP";
    const BYTES: usize = 24;

    fn put(&self, body: &mut Vec<u8>) {
        for field in [self.turn_ended_at.0, self.next.0, self.damaged.0] {
            body.put_i64(field);
        }
    }

    fn get(mut bytes: &[u8]) -> Self {
        Self {
            turn_ended_at: TimestampMs(bytes.get_i64()),
            next: Offset(bytes.get_i64()),
            damaged: Offset(bytes.get_i64()),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Scrub {
    turn_ended_at: Option<TimestampMs>,
    /// What the current part of the pass has yet to verify.
    pub unscrubbed: Range<Offset>,
    /// The end of the second part; zero if there is none.
    resumed_at: Offset,
}

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// `None` for a log that has not been scrubbed at all.
    pub fn scrub_position(&self) -> Option<ScrubPosition> {
        let damaged = self.damaged_segments().map(|it| it.start);
        let scrub = &self.inner.state.borrow().integrity.scrub;
        let next = scrub.unscrubbed.start;
        (scrub.turn_ended_at.is_some() || next > Offset::ZERO || damaged.is_some()).then(|| {
            ScrubPosition {
                turn_ended_at: scrub.turn_ended_at.unwrap_or(TimestampMs::NONE),
                next,
                damaged: damaged.unwrap_or(Offset::UNKNOWN),
            }
        })
    }

    /// Takes over the position of the last run, and requests a scan of the segment that was damaged then.
    pub fn restore_scrub(&self, saved: ScrubPosition, now: TimestampMs) {
        self.inner.state.borrow_mut().integrity.scrub = Scrub {
            // A clock that was ahead must not put the log last for long.
            turn_ended_at: Some(saved.turn_ended_at.min(now)),
            unscrubbed: saved.next..saved.next,
            resumed_at: Offset::ZERO,
        };
        if saved.damaged != Offset::UNKNOWN {
            self.suspect(saved.damaged);
        }
    }

    /// Begins a pass over all records that the log has now.
    pub fn begin_scrub(&self) {
        let state = &mut *self.inner.state.borrow_mut();
        let (scrub, end) = (&mut state.integrity.scrub, state.log_end);
        let is_inside = (state.log_start..end).contains(&scrub.unscrubbed.start);
        scrub.resumed_at = match is_inside {
            true => scrub.unscrubbed.start,
            false => Offset::ZERO,
        };
        scrub.unscrubbed = scrub.resumed_at..end;
    }

    /// The log's turn in the current pass, lowest first. `None` if the pass has nothing left to verify in it.
    pub fn scrub_turn(&self) -> Option<TimestampMs> {
        let state = self.inner.state.borrow();
        let scrub = &state.integrity.scrub;
        (!scrub.unscrubbed.is_empty() && !state.is_closed())
            .then(|| scrub.turn_ended_at.unwrap_or(TimestampMs::NONE))
    }

    /// Verifies the rest of the next segment, like [`Log::verify_segment`].
    pub async fn scrub_segment(
        &self,
        epoch_max: Option<LeaderEpoch>,
        now: impl Fn() -> TimestampMs,
        pace: &impl AsyncFn(u64),
    ) {
        let inner = &self.inner;
        let note_change = || (inner.core.changed).keep(Reader::Scrub, [inner.identity.key()]);
        let from = inner.state.borrow().integrity.scrub.unscrubbed.start;
        let from = from.max(self.log_start_offset());
        let pace = async |bytes| {
            note_change();
            pace(bytes).await;
        };
        let next = self.scan_segment(from, ScanScope::Scrub, epoch_max, &pace);
        let next = next.await;
        note_change();
        let mut state = inner.state.borrow_mut();
        if state.is_closed() {
            return;
        }
        let scrub = &mut state.integrity.scrub;
        scrub.turn_ended_at = Some(now());
        match next.filter(|it| *it < scrub.unscrubbed.end) {
            Some(next) => scrub.unscrubbed.start = next,
            None => scrub.unscrubbed = Offset::ZERO..std::mem::take(&mut scrub.resumed_at),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use futures_lite::future::block_on;

    use super::*;
    use crate::high_watermarks::{read_all, write};
    use ringmain_base::{PartitionKey, ShardId, TopicId};
    use ringmain_io::sim_disk::SimDisk;

    #[test]
    fn the_fixture_opens_and_is_written_again_unchanged() {
        let fixture = include_bytes!("../../../tests/fixtures/scrub-positions");
        let key = PartitionKey {
            topic_id: TopicId(uuid::Uuid::from_u128(1)),
            partition: 2,
        };
        let position = ScrubPosition {
            turn_ended_at: TimestampMs(1_800_000_000_000),
            next: Offset(500),
            damaged: Offset::UNKNOWN,
        };
        let (disk, data) = (SimDisk::new(1), Path::new("/data"));
        let path = data.join("core-000").join(SCRUB_POSITIONS);
        block_on(async {
            disk.create_dir_all(&data.join("core-000")).await.unwrap();
            disk.write_file(&path, fixture).await.unwrap();
            let all = read_all(&disk, data, SCRUB_POSITIONS).await;
            assert_eq!(all, BTreeMap::from([(key, position)]));
            let written = write(&disk, data, ShardId(0), SCRUB_POSITIONS, &all);
            written.await.unwrap();
            assert_eq!(disk.read_file(&path).await.unwrap(), fixture);
        });
    }
}
