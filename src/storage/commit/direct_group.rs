//! A direct group: members that write to their own segments together, instead of waiting for a commit log that is behind.
//!
//! ```text
//!   member 1   | write |.....| fsync |
//!   member 2   |  write    |.| fsync  |
//!   member 3    |  write     | fsync |
//!                                     the next group is formed
//! ```
//! The commit log writes every byte twice, which halves the throughput of a busy device. Its backlog is then large enough
//! that a write per partition is cheaper. The fsyncs start together, so the file system and the block layer merge them
//! into few journal commits and cache flushes. Each member still fsyncs its own file before it acknowledges: a direct group
//! only affects timing.

use std::cell::Cell;
use std::rc::Rc;

use super::CommitMember;
use crate::io::local::Gate;

/// A backlog of so many full commit groups on all cores together means that their device is the bottleneck.
const BACKLOG_GROUPS: usize = 2;

/// The backlog is divided among at most so many cores. Less than half a commit group is not worth its fsyncs.
const SHARES_MAX: u16 = 4;

/// A direct group takes no further member beyond this many times its minimum, since small appends wait for it.
const BYTES_MAX_FACTOR: usize = 8;

/// Decides when the backlog of a commit log becomes a direct group.
pub(super) struct Backlog {
    pub bytes_min: Cell<usize>,
    /// What members could write directly at the last look, plus the appends since. It spares most groups a look at each
    /// member.
    bytes_estimate: Cell<usize>,
}

impl Backlog {
    pub fn new(group_bytes_max: usize, shard_count: u16) -> Self {
        let shares = usize::from(shard_count.clamp(1, SHARES_MAX));
        Self {
            bytes_min: Cell::new(BACKLOG_GROUPS * group_bytes_max / shares),
            bytes_estimate: Cell::new(0),
        }
    }

    pub fn note_append(&self, bytes: usize) {
        let estimate = self.bytes_estimate.get().saturating_add(bytes);
        self.bytes_estimate.set(estimate);
    }

    /// The members of a direct group, in their order of waiting; none while the commit log keeps up.
    pub fn choose<'a>(
        &self,
        waiting: impl IntoIterator<Item = &'a Rc<dyn CommitMember>>,
    ) -> Vec<Rc<dyn CommitMember>> {
        let bytes_min = self.bytes_min.get();
        let mut chosen = Vec::new();
        if self.bytes_estimate.get() < bytes_min {
            return chosen;
        }
        let mut total = 0;
        for member in waiting {
            let Some(bytes) = member.direct_bytes() else {
                continue;
            };
            chosen.push(Rc::clone(member));
            total += bytes;
            if total >= bytes_min * BYTES_MAX_FACTOR {
                // The estimate stays: more may be waiting.
                return chosen;
            }
        }
        if total < bytes_min {
            self.bytes_estimate.set(total);
            return Vec::new();
        }
        self.bytes_estimate.set(0);
        chosen
    }
}

/// Opens its gate when dropped. Shared through an `Rc`, it does so with the last holder, however each of them ends.
struct Opener(Gate);

impl Drop for Opener {
    fn drop(&mut self) {
        self.0.open();
    }
}

/// A member's part in a direct group. The group ends when all are dropped.
#[derive(Clone)]
pub struct DirectTicket {
    writing: Rc<Opener>,
    flushing: Rc<Opener>,
}

/// The part of a member that has written; it is dropped after the fsync.
pub(crate) struct FlushTicket {
    _flushing: Rc<Opener>,
}

impl DirectTicket {
    /// Has the members write. The returned gate opens when all are done.
    pub(super) fn start(members: Vec<Rc<dyn CommitMember>>) -> Gate {
        let ended = Gate::closed();
        let ticket = Self {
            writing: Rc::new(Opener(Gate::closed())),
            flushing: Rc::new(Opener(ended.clone())),
        };
        for member in members {
            member.write_directly(ticket.clone());
        }
        ended
    }

    /// The member has written. Resolves when the others have too.
    pub(crate) async fn wait_for_writes(self) -> FlushTicket {
        let written = self.writing.0.clone();
        drop(self.writing);
        written.pass().await;
        FlushTicket {
            _flushing: self.flushing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_share_the_backlog_that_starts_a_direct_group() {
        let kibibytes = |cores| Backlog::new(1 << 20, cores).bytes_min.get() >> 10;
        assert_eq!([1, 2, 4, 64].map(kibibytes), [2048, 1024, 512, 512]);
    }
}
