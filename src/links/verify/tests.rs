//! Runs the passes over models of two logs.

use proptest::prelude::*;

use super::*;
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession};
use ringmain_protocol::batch::{Attributes, Compression, assign};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::compaction::{Markers, Remains, compact};
use ringmain_protocol::marker::{EndMarker, TransactionResult};

const NOW: TimestampMs = TimestampMs(1_000);
const OURS: usize = Side::Ours as usize;
const THEIRS: usize = Side::Theirs as usize;

/// One offset. It is written as `a` for a value of that key, `A` for its tombstone, and `_` for no key. A producer's
/// digit before it puts it in a transaction, which `1+` commits and `1-` aborts. `&` puts it in the former batch.
#[derive(Debug, Clone, Copy)]
struct Entry {
    sign: u8,
    producer: Option<u8>,
    joins: bool,
}

impl Entry {
    fn is_marker(self) -> bool {
        b"+-".contains(&self.sign)
    }
}

#[derive(Debug, Clone, Default)]
struct Model {
    entries: Vec<Entry>,
    is_removed: [BTreeSet<usize>; 2],
    starts: [usize; 2],
    ends: [usize; 2],
    is_copying: bool,
    dropped_below: i64,
    gaps: Vec<std::ops::Range<Offset>>,
    expired_before: Option<TimestampMs>,
    /// Each call takes one, to compact or grow a side.
    events: Vec<(u8, u8)>,
}

impl Model {
    /// After a `|` come the records of this side since its promotion, and after a `/` those that are not yet copied.
    fn new(history: &str, ours_lacks: &[usize], theirs_lacks: &[usize]) -> Self {
        let (mut entries, mut shared) = (Vec::new(), None);
        for word in history.split_whitespace() {
            match word {
                "|" | "/" => shared = Some(entries.len()),
                _ => entries.push(Entry {
                    sign: word.bytes().next_back().unwrap(),
                    producer: word.bytes().find(u8::is_ascii_digit),
                    joins: word.starts_with('&'),
                }),
            }
        }
        let is_copying = !history.contains('|');
        let mut ends = [entries.len(); 2];
        ends[if is_copying { OURS } else { THEIRS }] = shared.unwrap_or(entries.len());
        Self {
            entries,
            is_removed: [ours_lacks, theirs_lacks].map(|it| it.iter().copied().collect()),
            ends,
            is_copying,
            expired_before: Some(NOW),
            ..Self::default()
        }
    }

    /// Returns the number of undecided records, or the difference.
    fn verify(mut self, keys_max: usize) -> Result<u64, String> {
        let from = self.starts[OURS].max(self.starts[THEIRS]) as i64;
        let mut verified = Verified {
            from,
            next: Some(from),
            until: self.ends[OURS].min(self.ends[THEIRS]) as i64,
            ..Verified::default()
        };
        let mut passes = Passes::new(Some(LossSearch::new(keys_max)));
        while !passes.is_done() {
            match passes.advance(&mut self, &mut verified) {
                Ok(()) => {}
                Err(Failure::Difference(difference)) => return Err(difference),
                Err(Failure::Error(error)) => panic!("{error}"),
            }
        }
        Ok(verified.undecided_records)
    }

    fn has(&self, side: usize, offset: usize) -> bool {
        !self.is_removed[side].contains(&offset)
    }

    /// The offset of the marker that ends the record's transaction, or the record's own outside of transactions.
    fn decided_at(&self, offset: usize) -> usize {
        let producer = self.entries[offset].producer;
        let ends_it =
            |it: &Entry| producer.is_none() || (it.is_marker() && it.producer == producer);
        let distance = self.entries[offset..].iter().position(ends_it);
        distance.map_or(usize::MAX, |it| offset + it)
    }

    fn is_committed(&self, offset: usize) -> bool {
        let decision = self.entries.get(self.decided_at(offset));
        !self.entries[offset].is_marker() && decision.is_some_and(|it| it.sign != b'-')
    }

    fn stable_end(&self, side: usize) -> usize {
        let end = self.ends[side];
        (0..end)
            .find(|it| self.decided_at(*it) >= end)
            .unwrap_or(end)
    }

    fn is_replaced(&self, side: usize, offset: usize, end: usize) -> bool {
        let key = self.entries[offset].sign;
        (offset + 1..end).any(|it| {
            self.has(side, it)
                && self.is_committed(it)
                && self.entries[it].sign.eq_ignore_ascii_case(&key)
        })
    }

    /// With `expires`, tombstones and markers go too, unless the mirror would miss them.
    fn compact(&mut self, side: usize, end: usize, expires: bool) {
        let (end, copied) = (end.min(self.stable_end(side)), self.stable_end(OURS));
        for offset in 0..end {
            let (entry, expires) = (self.entries[offset], expires && offset < copied);
            let goes = match entry.is_marker() {
                true => {
                    let is_own = |it: usize| self.has(side, it) && self.decided_at(it) == offset;
                    expires && !(0..offset).any(is_own)
                }
                false => {
                    !self.is_committed(offset)
                        || self.is_replaced(side, offset, end)
                        || (expires && entry.sign.is_ascii_uppercase())
                }
            };
            if goes {
                self.is_removed[side].insert(offset);
            }
        }
    }

    fn take_event(&mut self) {
        let Some((kind, size)) = self.events.pop() else {
            return;
        };
        let (kind, size) = (usize::from(kind % 12), usize::from(size));
        match kind {
            0..4 => self.compact(kind % 2, size % 64, kind >= 2),
            4 => self.ends[THEIRS] = self.entries.len().min(self.ends[THEIRS] + size % 16),
            5 => {
                let end = self.ends[THEIRS].min(self.ends[OURS] + size % 16);
                let copied = self.is_removed[THEIRS].range(self.ends[OURS]..end);
                let copied = Vec::from_iter(copied.copied());
                self.is_removed[OURS].extend(copied);
                self.ends[OURS] = end;
            }
            _ => {}
        }
    }

    /// The side's form of the batch at these offsets.
    fn batch(&self, side: usize, offsets: std::ops::Range<usize>) -> Option<Vec<u8>> {
        let first = self.entries[offsets.start];
        let producer = first.producer.map(|it| ProducerSession {
            id: ProducerId(it.into()),
            epoch: ProducerEpoch(0),
        });
        let mut builder = BatchBuilder::new(NOW);
        if let Some(it) = producer {
            builder = builder.producer(it.id, it.epoch, 0);
            builder = builder.attributes(Attributes::TRANSACTIONAL);
        }
        for entry in &self.entries[offsets.clone()] {
            let key = [entry.sign.to_ascii_lowercase()];
            let key = (entry.sign != b'_').then_some(&key[..]);
            let value = (!entry.sign.is_ascii_uppercase()).then_some(&b"v"[..]);
            builder.push(NOW, key, value, &[]);
        }
        let mut bytes = match producer.filter(|_| first.is_marker()) {
            None => builder.build(Compression::None).to_vec(),
            Some(producer) => {
                let marker = EndMarker {
                    producer,
                    result: match first.sign {
                        b'+' => TransactionResult::Commit,
                        _ => TransactionResult::Abort,
                    },
                    coordinator_epoch: 0,
                };
                marker.encode(NOW).to_vec()
            }
        };
        assign(&mut bytes, Offset(offsets.start as i64), LeaderEpoch(0));
        let kept = Vec::from_iter(offsets.map(|it| self.has(side, it)));
        if !kept.contains(&false) {
            return Some(bytes);
        }
        let markers = Markers {
            now: NOW,
            retention_ms: 1,
        };
        match compact(&bytes, markers, false, |_| kept.clone()).unwrap() {
            Remains::Some(bytes) => Some(bytes.to_vec()),
            Remains::All | Remains::Nothing => None,
        }
    }
}

impl Logs for Model {
    fn start(&mut self, side: Side) -> Result<i64, String> {
        Ok(self.starts[side as usize] as i64)
    }

    fn high_watermark(&mut self, side: Side) -> Result<i64, String> {
        self.take_event();
        Ok(self.ends[side as usize] as i64)
    }

    /// Returns one batch.
    fn read(&mut self, side: Side, from: i64) -> Result<Read, Failure> {
        self.take_event();
        let (mut base, end) = (from as usize, self.ends[side as usize]);
        while base < end {
            let joined = self.entries[base + 1..].iter().take_while(|it| it.joins);
            let next = base + 1 + joined.count();
            if let Some(batch) = self.batch(side as usize, base..next) {
                return Ok(Read::Batches(batch.into()));
            }
            base = next;
        }
        let last = Offset(end as i64 - 1);
        Ok(Read::Batches(gap_filler(last, 0, LeaderEpoch(0))))
    }

    fn is_copying(&self) -> bool {
        self.is_copying
    }

    fn removals(&mut self) -> Result<Removals, String> {
        Ok(Removals {
            dropped_below: Offset(self.dropped_below),
            gaps: self.gaps.clone(),
            expired_before: self.expired_before,
        })
    }
}

fn loss(side: Side, offset: usize) -> String {
    format!(
        "{side} lacks at least 1 record that {} has, from offset {offset} on, and compaction does not explain that",
        side.other()
    )
}

#[test]
fn either_side_may_lack_only_what_compaction_removes() {
    let rows: [(&str, &[usize], Option<usize>); 21] = [
        ("a b a", &[0], None),
        ("a b a", &[1], Some(1)),
        ("a b a", &[2], Some(2)),
        ("a b a c", &[0, 2], Some(2)),
        ("_ a", &[0], None),
        // Within a batch.
        ("a &b &a c", &[0], None),
        ("a &b &a c", &[1], Some(1)),
        // Tombstones.
        ("a A b", &[0], None),
        ("a A b", &[0, 1], None),
        ("a A b", &[1], Some(1)),
        ("a A a b", &[0, 1, 2], Some(2)),
        // Only committed records replace others, and only they can be lost.
        ("a 1a 1+", &[0], None),
        ("a 1a 1-", &[0], Some(0)),
        ("a 1a", &[0], Some(0)),
        ("a 1a 1- b", &[1, 2], None),
        ("1a 1+ b", &[0, 1], Some(0)),
        ("1a 2a 2+ 1+", &[0], None),
        ("a 1a 2a 1+ 2+", &[0, 2], Some(2)),
        // Markers.
        ("1a 1+ a", &[0, 1], None),
        ("1a 1+ b", &[1], Some(1)),
        ("1a 1- b", &[1], Some(1)),
    ];
    for (history, lacks, lost) in rows {
        for (side, model) in [
            (Side::Ours, Model::new(history, lacks, &[])),
            (Side::Theirs, Model::new(history, &[], lacks)),
        ] {
            let expected = lost.map_or(Ok(0), |it| Err(loss(side, it)));
            assert_eq!(model.verify(100), expected, "{history}: {lacks:?}");
        }
    }
}

#[test]
fn a_record_beyond_the_shared_offsets_explains_only_what_its_own_side_lacks() {
    for (history, side, is_lost) in [
        ("a b | a", Side::Ours, false),
        ("a b | A", Side::Ours, false),
        ("a b | a", Side::Theirs, true),
        ("a b | 1a 1-", Side::Ours, true),
        ("a b / c a", Side::Theirs, false),
        ("a b / c a", Side::Ours, true),
        ("a 1a / 1+", Side::Theirs, false),
        ("a 1a / 1-", Side::Theirs, true),
    ] {
        let mut model = Model::new(history, &[], &[]);
        model.is_removed[side as usize].insert(0);
        let expected = if is_lost { Err(loss(side, 0)) } else { Ok(0) };
        assert_eq!(model.verify(100), expected, "{history}: {side}");
    }
}

#[test]
fn a_key_that_may_have_been_deleted_after_the_promotion_is_undecided() {
    let mut model = Model::new("a b | A c", &[0, 2], &[]);
    assert_eq!(model.clone().verify(100), Err(loss(Side::Ours, 0)));
    model.dropped_below = 3;
    assert_eq!(model.clone().verify(100), Ok(1));
    model.gaps.push(Offset(0)..Offset(1));
    assert_eq!(model.verify(100), Err(loss(Side::Ours, 0)));

    // The tombstone would have removed the older value too.
    let mut model = Model::new("a a b | A c", &[1, 3], &[]);
    model.dropped_below = 4;
    assert_eq!(model.verify(100), Err(loss(Side::Ours, 1)));
}

#[test]
fn only_retention_explains_records_below_our_log_start() {
    let older = TimestampMs(NOW.0 + 1);
    for (history, starts, expired_before, lacks_from) in [
        ("a b c", [2, 1], Some(NOW), Some(1)),
        ("a b c", [2, 1], Some(older), None),
        ("a b c", [2, 1], None, None),
        ("a b c", [1, 2], Some(NOW), None),
        ("1a 1+ c", [2, 1], Some(NOW), None),
    ] {
        let model = Model {
            starts,
            expired_before,
            ..Model::new(history, &[], &[])
        };
        let expected = lacks_from.map_or(Ok(0), |it: i64| Err(format!(
            "this copy lacks records that the source has, from offset {it} on: it starts at offset 2, and its retention does not explain that"
        )));
        assert_eq!(model.verify(100), expected, "{history}: {starts:?}");
    }
}

#[test]
fn keys_beyond_the_limit_take_further_passes() {
    let keys = String::from_iter(('a'..='z').flat_map(|it| [it, ' ']));
    let mut model = Model::new(&keys.repeat(2), &[], &[]);
    model.compact(OURS, 52, false);
    assert_eq!(model.clone().verify(3), Ok(0));
    for offset in 26..52 {
        let mut model = model.clone();
        model.is_removed[OURS].insert(offset);
        assert_eq!(model.verify(3), Err(loss(Side::Ours, offset)));
    }
}

#[test]
fn a_tombstone_that_is_copied_and_expires_during_the_comparison_is_no_loss() {
    // The source has removed the first record. At any two later reads, the mirror copies the rest, and both expire it.
    for copied_at in 0..30 {
        for expired_at in copied_at + 3..40 {
            let mut model = Model::new("a b / c A d", &[], &[0]);
            model.events = vec![(11, 0); 40];
            model.events[copied_at] = (5, 15);
            model.events[copied_at + 1] = (3, 63);
            model.events[expired_at] = (2, 63);
            model.events.reverse();
            assert_eq!(model.verify(100), Ok(0), "{copied_at}, {expired_at}");
        }
    }
}

#[test]
fn a_paused_comparison_continues_once_and_expires() {
    let key = |partition| PartitionKey {
        topic_id: TopicId::ZERO,
        partition,
    };
    let paused = Paused::default();
    let tokens = Vec::from_iter((0..=PAUSED_MAX).map(|_| paused.keep(key(0), Passes::new(None))));
    let continues = |nth: usize, partition| paused.take(&tokens[nth], key(partition)).is_ok();
    assert!(!continues(0, 0) && !continues(1, 1));
    paused.expire(Instant::now());
    assert!(continues(1, 0) && !continues(1, 0));
    paused.expire(Instant::now() + PAUSE_MAX);
    assert!(!continues(2, 0));
}

fn histories() -> impl Strategy<Value = String> {
    let words = [
        "a", "b", "c", "d", "A", "B", "1a", "1c", "1A", "1+", "1-", "2a", "2b", "2+", "2-",
    ];
    let word = proptest::sample::select(words.to_vec());
    proptest::collection::vec(word, 1..50).prop_map(|it| it.join(" "))
}

proptest! {
    #[test]
    fn no_timing_of_compaction_fails_a_healthy_pair(
        history in histories(),
        copied in 0_usize..50,
        earlier in 0_usize..40,
        events in proptest::collection::vec(any::<(u8, u8)>(), 0..300),
        keys_max in 6_usize..12,
    ) {
        let mut model = Model { events, ..Model::new(&history, &[], &[]) };
        model.ends = [copied.min(model.entries.len()); 2];
        (0..earlier).for_each(|_| model.take_event());
        prop_assert_eq!(model.verify(keys_max), Ok(0));
    }

    #[test]
    fn no_compaction_hides_the_loss_of_a_newest_value(
        history in histories(),
        ends: [u8; 2],
        expires: [bool; 2],
        keys_max in 6_usize..12,
    ) {
        let mut model = Model::new(&history, &[], &[]);
        let end = model.entries.len();
        for side in [OURS, THEIRS] {
            model.compact(side, usize::from(ends[side] % 64), expires[side]);
        }
        for offset in (0..end).filter(|it| model.entries[*it].sign.is_ascii_lowercase()) {
            let is_newest = model.is_committed(offset)
                && [OURS, THEIRS].iter().all(|it| model.has(*it, offset) && !model.is_replaced(*it, offset, end));
            for side in Side::BOTH.into_iter().filter(|_| is_newest) {
                let mut model = model.clone();
                model.is_removed[side as usize].insert(offset);
                prop_assert_eq!(model.verify(keys_max), Err(loss(side, offset)));
            }
        }
    }
}
