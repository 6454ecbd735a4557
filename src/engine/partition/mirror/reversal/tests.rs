use futures_lite::future::block_on;

use super::*;
use ringmain_base::{ProducerEpoch, ProducerSession, TimestampMs};
use ringmain_cluster::image::tiers::TierState;
use ringmain_cluster::reports::LogEnd;
use ringmain_protocol::batch::{Attributes, Compression, assign, write_crc};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::marker::{EndMarker, TransactionResult};

const NOW: TimestampMs = TimestampMs(1_000);
const PRODUCER: ProducerId = ProducerId(7);

/// A log with one batch for each character: a space is a hole, `-` is deleted, a capital is a record of a transaction,
/// and `!` is its marker.
struct Log {
    text: String,
    era_start: i64,
    compacted_below: i64,
    dropped_below: i64,
    uncommitted_from: Option<Offset>,
    /// The ends of its objects.
    objects: Vec<i64>,
}

fn log(text: &str) -> Log {
    Log {
        text: text.to_owned(),
        era_start: text.len() as i64,
        compacted_below: 0,
        dropped_below: 0,
        uncommitted_from: None,
        objects: Vec::new(),
    }
}

fn batch(offset: usize, character: u8) -> Vec<u8> {
    let mut builder = BatchBuilder::new(NOW);
    if character.is_ascii_uppercase() {
        builder = builder.producer(PRODUCER, ProducerEpoch(0), offset as i32);
    }
    builder.push(NOW, None, Some(&[character]), &[]);
    let mut bytes = builder.build(Compression::None).to_vec();
    if character.is_ascii_uppercase() {
        bytes[22] |= Attributes::TRANSACTIONAL as u8;
        write_crc(&mut bytes);
    } else if character == b'!' {
        let marker = EndMarker {
            producer: ProducerSession::first(PRODUCER),
            result: TransactionResult::Commit,
            coordinator_epoch: 0,
        };
        bytes = marker.encode(NOW).to_vec();
    }
    assign(&mut bytes, Offset(offset as i64), LeaderEpoch(0));
    bytes
}

impl Log {
    /// A read returns at most three batches.
    fn page(&self, query: Query) -> Page {
        let deleted = self.text.bytes().take_while(|it| *it == b'-').count();
        let lowered = query.lowers_tier.is_some() && self.objects.last() > Some(&query.from.0);
        let end = self.objects.iter().copied().rfind(|it| *it <= query.from.0);
        let end = LogEnd {
            epoch: LeaderEpoch(0),
            offset: Offset(end.unwrap_or(0)),
        };
        let mut page = Page {
            facts: LogFacts {
                leader_epoch: LeaderEpoch(0),
                start: Offset(deleted as i64),
                end: Offset(self.text.len() as i64),
                era_start: Offset(self.era_start),
                compacted_below: Offset(self.compacted_below),
                dropped_below: Offset(self.dropped_below),
                has_open_transaction: false,
                is_fenced: true,
                is_settled: true,
            },
            batches: Vec::new(),
            next: query.until,
            uncommitted_from: self.uncommitted_from,
            tier: lowered.then_some(LoweredTier {
                previous: None,
                state: TierState {
                    start: Offset::ZERO,
                    end,
                    manifest: None,
                    bytes: 0,
                    aged_from: 0,
                },
            }),
        };
        let present = self.text.bytes().enumerate().skip(query.from.0 as usize);
        let present = present.filter(|it| !b" -".contains(&it.1)).take(3);
        let bytes = Vec::from_iter(present.flat_map(|(offset, it)| batch(offset, it)));
        page.add(&bytes, query.until);
        page
    }
}

struct Pair {
    ours: Log,
    theirs: Log,
    terms: Terms,
    reads: usize,
}

impl Logs for Pair {
    type Error = ();

    async fn read(&mut self, query: Query) -> Result<(Page, Page), ()> {
        self.reads += 1;
        Ok((self.ours.page(query), self.theirs.page(query)))
    }
}

impl Pair {
    /// The source had `copied` when it was promoted.
    fn new(ours: &str, copied: &str, theirs: &str) -> Self {
        let last = copied.bytes().last().map(|it| batch(copied.len() - 1, it));
        let seal = Seal {
            leader_epoch: LeaderEpoch(0),
            end: Offset(copied.len() as i64),
            aborted_transactions: 0,
            source_end: None,
            last_crc: last.map(|it| Fingerprint::of(&BatchView::header(&it).unwrap()).crc()),
            aborted_from: None,
        };
        let mut this = Self {
            ours: log(ours),
            theirs: log(theirs),
            terms: Terms::default(),
            reads: 0,
        };
        (this.theirs.era_start, this.terms.seal) = (seal.end.0, Some(seal));
        this
    }

    fn compacted(mut self, ours: i64, theirs: i64) -> Self {
        (self.ours.compacted_below, self.theirs.compacted_below) = (ours, theirs);
        self.terms.is_compacted = true;
        self
    }

    fn plan(&mut self) -> Result<Plan, Unproved> {
        let terms = self.terms;
        block_on(plan(self, terms)).unwrap()
    }

    /// The offset at which the mirror goes on, and the records that are kept.
    fn outcome(&mut self) -> Result<(i64, String), Unproved> {
        let plan = self.plan()?;
        let kept = self.ours.text.chars().zip(0..).filter(|(it, offset)| {
            let producer = if it.is_uppercase() {
                PRODUCER
            } else {
                ProducerId::NONE
            };
            it.is_alphabetic()
                && plan.kept_range().contains(&Offset(*offset))
                && plan.keeps(Offset(*offset), producer)
        });
        let kept = kept.map(|it| it.0).collect();
        Ok((plan.resumes_at().0, kept))
    }
}

fn goes_on(offset: i64, kept: &str) -> Result<(i64, String), Unproved> {
    Ok((offset, kept.to_owned()))
}

#[test]
fn a_mirror_goes_on_after_the_last_shared_batch_and_later_records_are_kept() {
    for (ours, copied, theirs, expected) in [
        ("abc", "abc", "abcx", goes_on(3, "")),
        ("abcde", "abc", "abcx", goes_on(3, "de")),
        ("", "", "x", goes_on(0, "")),
        ("de", "", "x", goes_on(0, "de")),
        // Unclean elections of the old primary.
        ("a", "abc", "abcx", goes_on(1, "")),
        (
            "abmnopqrst",
            "abcdefgh",
            "abcdefghx",
            goes_on(2, "mnopqrst"),
        ),
        ("mno", "abc", "abcx", Err(Unproved::NoSharedBatch)),
        // Retention on either side.
        ("abcd", "abc", "-----x", goes_on(3, "d")),
        ("abm", "abc", "-----x", Err(Unproved::NoSharedBatch)),
        ("---", "abc", "abcx", goes_on(3, "")),
        ("----e", "abc", "abcx", goes_on(0, "e")),
    ] {
        assert_eq!(
            Pair::new(ours, copied, theirs).outcome(),
            expected,
            "{ours}"
        );
    }
}

#[test]
fn the_seal_proves_nothing_that_the_source_has_lost_since() {
    let mut pair = Pair::new("abcd", "abcd", "ab  yz").compacted(0, 4);
    pair.theirs.era_start = 2;
    assert_eq!(pair.outcome(), goes_on(2, "cd"));
}

#[test]
fn records_that_the_source_has_deleted_stay() {
    let kept_below = |ours, theirs| {
        Pair::new(ours, "abc", theirs)
            .plan()
            .unwrap()
            .change
            .kept_below
    };
    assert_eq!(kept_below("abc", "--cx"), Some(Offset(2)));
    assert_eq!(kept_below("--c", "-bcx"), None);
}

#[test]
fn compaction_is_refused_only_where_the_mirror_would_differ() {
    let compacted = |ours, theirs, below: (i64, i64)| {
        Pair::new(ours, "abc", theirs).compacted(below.0, below.1)
    };
    assert_eq!(
        compacted("abcd", "   xy", (0, 4)).outcome(),
        goes_on(3, "d")
    );
    assert_eq!(compacted(" bcd", "abcx", (3, 0)).outcome(), goes_on(3, "d"));
    assert_eq!(compacted("a  ", "abcx", (3, 0)).outcome(), goes_on(3, ""));
    let mut pair = compacted(" bcde", "abcx", (4, 0));
    assert_eq!(pair.outcome(), Err(Unproved::Compacted(Offset(3))));
    pair.terms.recopies = true;
    assert_eq!(pair.outcome(), goes_on(0, "bcde"));

    let missed = Err(Unproved::Tombstones(Offset(3)));
    assert_eq!(compacted("abc", "----y", (0, 0)).outcome(), missed);
    for (below, expected) in [(3, goes_on(3, "")), (4, missed)] {
        let mut pair = compacted("abc", "abc y", (0, below));
        pair.terms.have_tombstones_expired = true;
        assert_eq!(pair.outcome(), expected);
    }
}

#[test]
fn a_transaction_that_the_failover_has_aborted_is_kept_whole() {
    let new = || Pair::new("A!BcDeF!", "A!BcD", "A!BcDxy");
    let (mut listed, mut sealed) = (new(), new());
    listed.theirs.uncommitted_from = Some(Offset(2));
    sealed.terms.seal.as_mut().unwrap().aborted_from = Some(Offset(0));
    assert_eq!(listed.outcome(), goes_on(5, "BDeF"));
    assert_eq!(sealed.outcome(), goes_on(5, "BDeF"));
    let refused = listed.compacted(3, 0).outcome();
    assert_eq!(refused, Err(Unproved::Compacted(Offset(2))));
}

#[test]
fn an_object_that_spans_the_cut_is_copied_again_or_kept() {
    for (theirs, objects, expected) in [
        ("abcdx", vec![2, 4], goes_on(4, "ef")),
        ("abcdx", vec![2, 5], goes_on(2, "ef")),
        ("---dx", vec![2, 5], goes_on(2, "cdef")),
        ("abcdx", vec![6], goes_on(0, "ef")),
    ] {
        let mut pair = Pair::new("abcdef", "abcd", theirs);
        pair.ours.objects = objects;
        assert_eq!(pair.outcome(), expected, "{theirs}");
    }
}

#[test]
fn a_commit_that_neither_the_lowered_tier_nor_the_source_has_is_refused() {
    let mut pair = Pair::new("aBC!ef", "aBC!e", "----ex");
    pair.ours.objects = vec![2, 6];
    assert_eq!(pair.outcome(), Err(Unproved::Transactions(Offset(2))));
    pair.terms.recopies = true;
    assert_eq!(pair.outcome(), goes_on(0, "aBCef"));
}

#[test]
fn the_number_of_reads_does_not_grow_with_the_shared_records() {
    let reads = [10, 10_000].map(|count| {
        let shared = "a".repeat(count);
        let mut pair = Pair::new(&format!("{shared}de"), &shared, &format!("{shared}x"));
        assert_eq!(pair.outcome(), goes_on(count as i64, "de"));
        pair.reads
    });
    assert_eq!(reads, [4, 4]);
}

#[test]
fn a_dropped_tombstone_is_refused_whatever_the_retention_is_now() {
    let mut pair = Pair::new("abc", "abc", "abc y").compacted(0, 4);
    pair.theirs.dropped_below = 4;
    assert_eq!(pair.outcome(), Err(Unproved::Tombstones(Offset(3))));
}

#[test]
fn old_records_that_only_the_source_has_are_counted_or_copied() {
    let mut pair = Pair::new("--cd", "abc", "abcx");
    let plan = pair.plan().unwrap();
    assert_eq!((plan.missing_offsets, plan.may_keep_copied()), (2, false));
    pair.terms.recopies = true;
    assert_eq!(pair.outcome(), goes_on(0, "cd"));
    assert!(pair.plan().unwrap().may_keep_copied());
}
