use std::collections::BTreeSet;

use proptest::prelude::*;

use crate::partition::producers::{AppendedBatch, NO_SEQUENCE, ProducerStates};
use crate::partition::state::{Assignment, Isolation, LogRange, PartitionState};
use ringmain_base::testing::sized;
use ringmain_base::{
    LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, ProducerSession, TimestampMs,
};
use ringmain_protocol::marker::{EndMarker, TransactionResult};

const NOW: TimestampMs = TimestampMs(1_000);
const NODE: NodeId = NodeId(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Transactional,
    End(TransactionResult),
}

#[derive(Debug, Clone)]
enum Step {
    Write {
        producer: i64,
        is_transactional: bool,
    },
    End {
        producer: i64,
        result: TransactionResult,
    },
    /// This many more batches become durable.
    Flush(usize),
    /// Restarts from a snapshot taken this many batches ago, and replays the rest.
    Restart(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let result = prop_oneof![
        Just(TransactionResult::Commit),
        Just(TransactionResult::Abort)
    ];
    prop_oneof![
        6 => (0_i64..4, prop::bool::weighted(0.8))
            .prop_map(|(producer, is_transactional)| Step::Write { producer, is_transactional }),
        4 => (0_i64..4, result).prop_map(|(producer, result)| Step::End { producer, result }),
        3 => (1_usize..6).prop_map(Step::Flush),
        1 => (0_usize..10).prop_map(Step::Restart),
    ]
}

/// A partition without a disk: each batch has one record.
struct Host {
    producers: ProducerStates,
    state: PartitionState,
    log: Vec<(ProducerId, Kind)>,
    /// The snapshot before each batch.
    snapshots: Vec<Vec<u8>>,
}

impl Host {
    fn new() -> Self {
        Self {
            producers: ProducerStates::new(),
            state: state_at(Offset(0)),
            log: Vec::new(),
            snapshots: vec![ProducerStates::new().encode_snapshot()],
        }
    }

    fn end(&self) -> Offset {
        Offset(self.log.len() as i64)
    }

    /// The first offset of the producer's open transaction.
    fn open(&self, producer: ProducerId) -> Option<Offset> {
        let active = self.producers.active();
        let found = active.iter().find(|one| one.id == producer);
        found.and_then(|one| one.transaction_first_offset)
    }

    fn append(&mut self, producer: ProducerId, kind: Kind) {
        let offset = self.end();
        self.log.push((producer, kind));
        self.state.appended(self.end());
        match apply(&mut self.producers, producer, kind, offset) {
            Change::None => {}
            Change::Began => self.state.transaction_began(offset),
            Change::Ended(first) => self.state.transaction_ended(first, offset),
        }
        self.snapshots.push(self.producers.encode_snapshot());
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Write {
                producer,
                is_transactional,
            } => {
                let producer = ProducerId(producer);
                if is_transactional {
                    self.append(producer, Kind::Transactional);
                } else if self.open(producer).is_none() {
                    self.append(producer, Kind::Plain);
                }
            }
            Step::End { producer, result } => self.append(ProducerId(producer), Kind::End(result)),
            Step::Flush(count) => {
                let durable = self.state.durable().plus(count as i64);
                self.state.flushed(durable.min(self.end()));
            }
            Step::Restart(behind) => {
                let at = self.log.len().saturating_sub(behind);
                self.producers
                    .restore(&self.snapshots[at], NOW)
                    .expect("our own snapshot");
                for (offset, (producer, kind)) in self.log.iter().enumerate().skip(at) {
                    apply(&mut self.producers, *producer, *kind, Offset(offset as i64));
                }
                self.state = state_at(self.end());
                for first in self.producers.transactions().open() {
                    self.state.transaction_began(first);
                }
            }
        }
    }

    /// The outcome of the transaction that contains the record at `offset`, found by scanning the log.
    fn transaction_outcome(&self, offset: usize) -> Option<(usize, TransactionResult)> {
        let producer = self.log[offset].0;
        let rest = self.log.iter().enumerate().skip(offset);
        let mut ends = rest.filter_map(|(at, (of, kind))| match kind {
            Kind::End(result) if *of == producer => Some((at, *result)),
            _ => None,
        });
        ends.next()
    }

    fn is_undecided(&self, offset: usize) -> bool {
        let high_watermark = self.state.high_watermark().0 as usize;
        self.log[offset].1 == Kind::Transactional
            && self
                .transaction_outcome(offset)
                .is_none_or(|(at, _)| at >= high_watermark)
    }

    /// The offsets that a consumer accepts from `from` to `until`, filtering by the list of aborted transactions.
    fn consumed(&self, from: usize, until: usize) -> Vec<usize> {
        let (first, end) = (Offset(from as i64), Offset(until as i64));
        let listed = self.producers.transactions().aborted_within(first, end);
        assert!(listed.is_sorted_by_key(|one| one.first_offset));
        let mut listed = listed.into_iter().peekable();
        let mut aborted = BTreeSet::new();
        let mut taken = Vec::new();
        for (offset, (producer, kind)) in self.log.iter().enumerate().take(until).skip(from) {
            while let Some(one) = listed.next_if(|one| one.first_offset.0 <= offset as i64) {
                aborted.insert(one.producer_id);
            }
            match kind {
                Kind::End(TransactionResult::Abort) => drop(aborted.remove(producer)),
                Kind::End(TransactionResult::Commit) => {}
                Kind::Transactional if aborted.contains(producer) => {}
                Kind::Transactional | Kind::Plain => taken.push(offset),
            }
        }
        taken
    }
}

enum Change {
    None,
    Began,
    Ended(Offset),
}

fn state_at(end: Offset) -> PartitionState {
    let log = LogRange {
        start: Offset(0),
        end,
    };
    PartitionState::new(NODE, Assignment::single(NODE, LeaderEpoch(0)), log)
}

fn session(id: ProducerId) -> ProducerSession {
    let epoch = ProducerEpoch(0);
    ProducerSession { id, epoch }
}

fn apply(
    producers: &mut ProducerStates,
    producer_id: ProducerId,
    kind: Kind,
    offset: Offset,
) -> Change {
    if let Kind::End(result) = kind {
        let marker = EndMarker {
            producer: session(producer_id),
            result,
            coordinator_epoch: 0,
        };
        let first = producers.end(&marker, offset, NOW, NOW);
        return first.map_or(Change::None, Change::Ended);
    }
    let batch = AppendedBatch {
        is_transactional: kind == Kind::Transactional,
        ..AppendedBatch::single(producer_id, NO_SEQUENCE, offset, NOW)
    };
    match producers.update(batch, NOW) {
        true => Change::Began,
        false => Change::None,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(100, 1000)))]

    #[test]
    fn read_committed_shows_what_was_committed_and_nothing_else(
        steps in prop::collection::vec(step(), 1..80),
        from in 0_usize..60,
        len in 0_usize..60,
    ) {
        let mut host = Host::new();
        for step in steps {
            host.run(step);
            let high_watermark = host.state.high_watermark().0 as usize;
            let stable = host.state.last_stable_offset().0 as usize;
            let undecided = (0..high_watermark).find(|offset| host.is_undecided(*offset));
            prop_assert_eq!(stable, undecided.unwrap_or(high_watermark));
            prop_assert_eq!(host.state.visible_end(Isolation::Committed).0 as usize, stable);
            let from = from.min(stable);
            let until = (from + len).min(stable);
            let is_committed = |offset: &usize| match host.log[*offset].1 {
                Kind::Plain => true,
                Kind::Transactional => {
                    host.transaction_outcome(*offset).is_some_and(|(_, result)| result == TransactionResult::Commit)
                }
                Kind::End(_) => false,
            };
            let wanted: Vec<usize> = (from..until).filter(is_committed).collect();
            prop_assert_eq!(host.consumed(from, until), wanted, "{} to {}", from, until);
        }
    }
}
