//! Decides which pages of an index a look-up reads. Keys mostly grow evenly, so interpolation needs one or two pages;
//! bisection bounds the other cases.

use std::ops::Range;

use super::SegmentIndex;
use super::paged::PagedIndex;
use ringmain_base::{Offset, TimestampMs};

/// After this many pages, every second page is chosen by bisection.
const INTERPOLATIONS: usize = 4;

/// A search finds the last entry whose key is at most this.
#[derive(Debug, Clone, Copy)]
pub enum Target {
    Offset(Offset),
    Position(u64),
    Time(TimestampMs),
}

impl Target {
    pub(crate) fn is_time(self) -> bool {
        matches!(self, Self::Time(_))
    }

    fn key(self) -> i64 {
        match self {
            Self::Offset(offset) => offset.0,
            Self::Position(position) => i64::try_from(position).unwrap_or(i64::MAX),
            Self::Time(timestamp) => timestamp.0,
        }
    }
}

/// The batch that an entry points to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hit {
    pub last_offset: Offset,
    /// 0 from the time index, which has no positions.
    pub position: u64,
}

#[derive(Debug)]
pub(crate) struct Search {
    /// The best entry so far.
    pub hit: Option<Hit>,
    /// No later entry is known.
    pub is_last: bool,
    target: Target,
    /// The stored entries that may be better, and the keys around them.
    open: Range<usize>,
    low_key: Option<i64>,
    high_key: i64,
    pages: usize,
}

impl Search {
    /// Starts with the entries in memory. The segment has `size_bytes` and ends before `end`.
    pub fn begin(index: &PagedIndex, target: Target, size_bytes: u64, end: Offset) -> Self {
        let PagedIndex { recent, stored, .. } = index;
        let (count, low_key, high_key) = match target {
            Target::Offset(_) => (stored.offsets, Some(recent.base.0), end.0),
            Target::Position(_) => (stored.offsets, Some(0), size_bytes as i64),
            Target::Time(_) => (
                stored.times,
                None,
                recent.max_timestamp.map_or(0, |it| it.0.0),
            ),
        };
        let mut search = Self {
            hit: None,
            is_last: true,
            target,
            open: 0..count,
            low_key,
            high_key,
            pages: 0,
        };
        search.narrow(count, recent);
        search
    }

    /// The number of a stored entry whose page is needed; `None` when the search has ended.
    pub fn wanted(&self) -> Option<usize> {
        let last = self.open.len().checked_sub(1)?;
        let ahead = match self.low_key {
            None => 0,
            Some(_) if self.pages > INTERPOLATIONS && self.pages % 2 == 1 => last / 2,
            Some(low) => {
                let above = |key: i64| i128::from(key) - i128::from(low);
                let ahead = above(self.target.key()) * last as i128 / above(self.high_key).max(1);
                ahead.clamp(0, last as i128) as usize
            }
        };
        Some(self.open.start + ahead)
    }

    /// Narrows the search with a page that begins at entry number `first`.
    pub fn narrow(&mut self, first: usize, page: &SegmentIndex) {
        self.pages += 1;
        let hit = |relative: i32, position: i32| Hit {
            last_offset: page.base.plus(relative.into()),
            position: position as u64,
        };
        match self.target {
            Target::Offset(_) => self.narrow_by(first, &page.offsets, |it| {
                let hit = hit(it.relative, it.position);
                (hit.last_offset.0, hit)
            }),
            Target::Position(_) => self.narrow_by(first, &page.offsets, |it| {
                (it.position.into(), hit(it.relative, it.position))
            }),
            Target::Time(_) => {
                self.narrow_by(first, &page.times, |it| {
                    (it.timestamp.0, hit(it.relative, 0))
                });
            }
        }
    }

    fn narrow_by<E>(&mut self, first: usize, entries: &[E], keyed: impl Fn(&E) -> (i64, Hit)) {
        let below = entries.partition_point(|it| keyed(it).0 <= self.target.key());
        if let Some((key, hit)) = entries[..below].last().map(&keyed) {
            self.open.start = first + below;
            (self.low_key, self.hit) = (Some(key), Some(hit));
        }
        if let Some((key, _)) = entries.get(below).map(&keyed) {
            self.open.end = first + below;
            (self.high_key, self.is_last) = (key, false);
        }
    }
}
