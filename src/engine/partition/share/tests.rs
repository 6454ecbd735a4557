//! The window against a model with one state per record, and the cases that Kafka got wrong.

mod parts;

use std::collections::BTreeMap;
use std::iter::repeat_with;
use std::time::Duration;

use proptest::prelude::*;

use super::window::{AcknowledgeError, Demand, Holder, Span, Window};
use ringmain_base::Offset;
use ringmain_config::share::ShareConfig;
use ringmain_coordinator::share::state::Snapshot;
use ringmain_protocol::share::AcknowledgeType::{self, Accept, Gap, Reject, Release, Renew};
use ringmain_protocol::share::Acknowledgement;

const LOCK_SECONDS: u64 = 3;

fn config(locks_max: i64) -> ShareConfig {
    ShareConfig {
        locks_max,
        deliveries_max: 3,
        lock_ms: LOCK_SECONDS as i32 * 1000,
        ..ShareConfig::with(&[])
    }
}

fn span(first: i64, end: i64, is_deliverable: bool) -> Span {
    Span {
        offsets: Offset(first)..Offset(end),
        is_deliverable,
    }
}

fn range(first: i64, last: i64, kind: AcknowledgeType) -> Acknowledgement {
    Acknowledgement {
        first: Offset(first),
        last: Offset(last),
        kind,
    }
}

/// Reads as the shard does, and returns offsets with their delivery counts.
fn fetch(
    window: &mut Window,
    log: &[Span],
    demand: Demand,
    now: u64,
    config: &ShareConfig,
) -> Vec<(i64, i16)> {
    let Some(from) = window.next_offset(config) else {
        return Vec::new();
    };
    let batches = &log[log.partition_point(|it| it.offsets.end <= from)..];
    let ranges = window.acquire(from, batches, demand, Duration::from_secs(now), config);
    let records = ranges
        .iter()
        .flat_map(|it| (it.first.0..=it.last.0).map(|offset| (offset, it.delivery_count)));
    records.collect()
}

fn demand(holder: u64, records_max: i64, is_exact: bool) -> Demand {
    Demand {
        holder: Holder(holder),
        records_max,
        is_exact,
        has_records: false,
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Record {
    Available,
    Held { by: u64, until: u64 },
    Finished,
}

/// The deliverable records that the log still has, with their delivery counts.
struct Model(BTreeMap<i64, (Record, i16)>);

impl Model {
    fn release(&mut self, is_due: impl Fn(i64, Record) -> bool) {
        for (offset, (record, count)) in &mut self.0 {
            if is_due(*offset, *record) {
                *record = if *count >= 3 {
                    Record::Finished
                } else {
                    Record::Available
                };
            }
        }
    }

    fn is_held(&self, offset: i64, member: u64) -> bool {
        matches!(self.0.get(&offset), Some((Record::Held { by, .. }, _)) if *by == member)
    }

    fn available(&self) -> impl Iterator<Item = i64> {
        self.0
            .iter()
            .filter(|(_, it)| it.0 == Record::Available)
            .map(|(offset, _)| *offset)
    }
}

#[derive(Debug, Clone)]
enum Step {
    Fetch(u64, i64, bool),
    /// Acknowledges a number of offsets, starting at the member's nth record, or else that far past the start offset.
    Acknowledge(u64, usize, i64, AcknowledgeType),
    Close(u64),
    Wait(u64),
    DeleteRecords(i64),
    Failover,
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop::sample::select(vec![Accept, Accept, Release, Reject, Renew, Gap]);
    prop_oneof![
        6 => (0..3_u64, 1..9_i64, any::<bool>()).prop_map(|(a, b, c)| Step::Fetch(a, b, c)),
        10 => (0..3_u64, 0..6_usize, 1..4_i64, kind).prop_map(|(a, b, c, d)| Step::Acknowledge(a, b, c, d)),
        1 => (0..3_u64).prop_map(Step::Close),
        2 => (1..3_u64).prop_map(Step::Wait),
        1 => (0..4_i64).prop_map(Step::DeleteRecords),
        1 => Just(Step::Failover),
    ]
}

proptest! {
    #[test]
    fn the_window_agrees_with_a_model_of_single_records(
        shapes in prop::collection::vec((prop::sample::select(vec![0_i64, 0, 0, 2, 30]), 1..7_i64, prop::bool::weighted(0.8)), 1..25),
        steps in prop::collection::vec(step(), 1..120),
        locks_max in 4..20_i64,
    ) {
        let (mut log, mut log_end, config) = (Vec::new(), 0, config(locks_max));
        for (gap, length, is_deliverable) in shapes {
            log.push(span(log_end + gap, log_end + gap + length, is_deliverable));
            log_end += gap + length;
        }
        let records = log.iter().filter(|it| it.is_deliverable).flat_map(|it| it.offsets.start.0..it.offsets.end.0);
        let mut model = Model(records.map(|it| (it, (Record::Available, 0))).collect());
        let (mut window, mut now, mut log_start) = (Window::load(&Snapshot::at(Offset::ZERO), Offset(log_end)), 0, 0);
        for step in steps {
            match step {
                Step::Fetch(member, records_max, is_exact) => {
                    let expected: Vec<i64> = model.available().collect();
                    let got = fetch(&mut window, &log, demand(member, records_max, is_exact), now, &config);
                    // The fetch returns the lowest available records, and at least one if the first is within the
                    // window.
                    prop_assert!(got.iter().map(|it| it.0).eq(expected.iter().copied().take(got.len())));
                    let is_due = expected.first().is_some_and(|it| *it < window.start().0 + locks_max);
                    prop_assert!(!is_due || !got.is_empty());
                    prop_assert!(!is_exact || got.len() as i64 <= records_max);
                    for (offset, count) in got {
                        let held = (Record::Held { by: member, until: now + LOCK_SECONDS }, count);
                        prop_assert_eq!(model.0.insert(offset, held), Some((Record::Available, count - 1)));
                        let batch = log.iter().find(|it| it.offsets.contains(&Offset(offset))).unwrap();
                        prop_assert!(batch.offsets.start.0 < window.start().0 + locks_max);
                    }
                }
                Step::Acknowledge(member, nth, length, kind) => {
                    let held = model.0.keys().copied().filter(|it| model.is_held(*it, member)).nth(nth);
                    let first = held.unwrap_or(window.start().0 + nth as i64);
                    let (offsets, before) = (first..first + length, window.clone());
                    let outcome = window.acknowledge(Holder(member), &[range(first, offsets.end - 1, kind)], Duration::from_secs(now), &config);
                    prop_assert_eq!(outcome.is_ok(), offsets.clone().all(|it| model.is_held(it, member)));
                    match (outcome, kind) {
                        (Err(_), _) => prop_assert_eq!(&window, &before),
                        (_, Release) => model.release(|offset, _| offsets.contains(&offset)),
                        (_, Renew) => model.0.range_mut(offsets).for_each(|(_, it)| it.0 = Record::Held { by: member, until: now + LOCK_SECONDS }),
                        _ => model.0.range_mut(offsets).for_each(|(_, it)| it.0 = Record::Finished),
                    }
                }
                Step::Close(member) => {
                    window.release_all(Holder(member), &config);
                    model.release(|_, it| matches!(it, Record::Held { by, .. } if by == member));
                }
                Step::Wait(seconds) => now += seconds,
                Step::DeleteRecords(count) => log_start = (window.start().0 + count).min(log_end),
                Step::Failover => {
                    window = Window::load(&window.snapshot(), Offset(log_end));
                    for it in model.0.values_mut().filter(|it| matches!(it.0, Record::Held { .. })) {
                        *it = (Record::Available, it.1 - 1);
                    }
                }
            }
            window.expire(Duration::from_secs(now), Offset(log_start), &config);
            model.0.retain(|offset, _| *offset >= log_start);
            model.release(|_, it| matches!(it, Record::Held { until, .. } if until <= now));
            prop_assert!(model.0.range(..window.start().0).all(|(_, it)| it.0 == Record::Finished));
        }
    }
}

/// Ten records in one batch, all held by member 0.
fn held_window(config: &ShareConfig) -> Window {
    let mut window = Window::load(&Snapshot::at(Offset::ZERO), Offset(10));
    assert_eq!(
        fetch(
            &mut window,
            &[span(0, 10, true)],
            demand(0, 1, false),
            0,
            config
        )
        .len(),
        10
    );
    window
}

fn acknowledge(
    window: &mut Window,
    ranges: &[Acknowledgement],
    config: &ShareConfig,
) -> Result<(), AcknowledgeError> {
    window.acknowledge(Holder(0), ranges, Duration::ZERO, config)
}

/// KAFKA-18494, KAFKA-19954 and KAFKA-17210.
#[test]
fn a_load_delivers_exactly_the_unfinished_records_of_a_batch_and_a_full_window() {
    let config = config(10);
    let mut window = held_window(&config);
    acknowledge(
        &mut window,
        &[
            range(0, 1, Accept),
            range(4, 5, Accept),
            range(8, 9, Reject),
        ],
        &config,
    )
    .unwrap();
    let mut window = Window::load(&window.snapshot(), Offset(20));
    let got = fetch(
        &mut window,
        &[span(0, 10, true), span(10, 20, true)],
        demand(1, 99, true),
        0,
        &config,
    );
    assert_eq!(got, [2, 3, 6, 7, 10, 11].map(|it| (it, 1)));
}

#[test]
fn records_that_keep_failing_are_delivered_in_smaller_groups_and_at_last_alone() {
    let config = ShareConfig::with(&[]);
    let log = [span(0, 3, true), span(3, 8, true)];
    let mut window = Window::load(&Snapshot::at(Offset::ZERO), Offset(8));
    let mut deliveries = Vec::new();
    while window.start() < Offset(8) {
        let got = fetch(&mut window, &log, demand(0, 99, false), 0, &config);
        let (first, last) = (got[0].0, got[got.len() - 1].0);
        acknowledge(&mut window, &[range(first, last, Release)], &config).unwrap();
        deliveries.push((first, last, got[0].1));
    }
    let alone = |first: i64| (first..first + 4).map(|it| (it, it, 5));
    let expected = [(0, 7, 1), (0, 7, 2), (0, 7, 3), (0, 3, 4)].into_iter();
    let expected = expected.chain(alone(0)).chain([(4, 7, 4)]).chain(alone(4));
    assert_eq!(deliveries, expected.collect::<Vec<_>>());
}

/// Twelve records were delivered together and have the given failure counts. New records follow them.
#[test]
fn the_record_that_has_failed_most_limits_a_delivery_of_mixed_counts() {
    let config = ShareConfig::with(&[]);
    let log = [span(0, 12, true), span(12, 15, true)];
    for (failures, expected) in [
        ([2, 3, 2, 3, 2, 3, 2, 3, 2, 3, 2, 3], &[6, 6, 3][..]),
        ([3, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1], &[6, 9]),
        ([1, 1, 1, 1, 1, 1, 1, 1, 3, 2, 3, 2], &[8, 4, 3]),
        ([3, 2, 4, 3, 3, 4, 4, 2, 2, 2, 2, 2], &[2, 1, 2, 1, 1, 8]),
    ] {
        let mut window = Window::load(&Snapshot::at(Offset::ZERO), Offset(15));
        fetch(&mut window, &log[..1], demand(0, 99, false), 0, &config);
        for (offset, count) in (0..).zip(failures) {
            for _ in 1..count {
                acknowledge(&mut window, &[range(offset, offset, Release)], &config).unwrap();
                fetch(&mut window, &log, demand(0, 1, true), 1, &config);
            }
        }
        window.release_all(Holder(0), &config);
        let reloaded = Window::load(&window.snapshot(), Offset(15));
        for (name, mut window) in [("kept", window), ("reloaded", reloaded)] {
            let size = || fetch(&mut window, &log, demand(0, 99, false), 0, &config).len();
            let sizes: Vec<_> = repeat_with(size).take_while(|it| *it > 0).collect();
            assert_eq!(sizes, expected, "{name}: {failures:?}");
        }
    }
}

#[test]
fn records_that_keep_failing_do_not_join_a_response_that_has_others() {
    let (config, log) = (ShareConfig::with(&[]), [span(0, 1, true)]);
    let mut window = Window::load(&Snapshot::at(Offset::ZERO), Offset(1));
    let alone = demand(0, 99, false);
    let joining = Demand {
        has_records: true,
        ..alone
    };
    for count in 1..=5 {
        let joined = fetch(&mut window.clone(), &log, joining, 0, &config);
        assert_eq!(joined.is_empty(), count > 3, "{count}");
        assert_eq!(fetch(&mut window, &log, alone, 0, &config), [(0, count)]);
        window.release_all(Holder(0), &config);
    }
}

#[test]
fn the_last_delivery_is_alone_at_every_limit() {
    for deliveries_max in 2..=10 {
        let config = ShareConfig {
            deliveries_max,
            ..config(10)
        };
        let mut window = held_window(&config);
        while window.release_all(Holder(0), &config) {
            let got = fetch(
                &mut window,
                &[span(0, 10, true)],
                demand(0, 99, false),
                0,
                &config,
            );
            assert!(
                got.len() == 1 || got.iter().all(|it| it.1 < deliveries_max),
                "{got:?}"
            );
        }
        assert_eq!(window.start(), Offset(10));
    }
}

#[test]
fn the_window_takes_the_rest_of_a_batch_unless_the_demand_is_exact() {
    let config = config(4);
    let log = [span(0, 3, true), span(3, 9, true), span(9, 12, true)];
    for (is_exact, count) in [(true, 4), (false, 9)] {
        let mut window = Window::load(&Snapshot::at(Offset::ZERO), Offset(12));
        let got = fetch(&mut window, &log, demand(0, 99, is_exact), 0, &config);
        assert_eq!((got.len(), window.next_offset(&config)), (count, None));
    }
}

#[test]
fn one_bad_range_changes_nothing() {
    let config = ShareConfig {
        allows_renewal: false,
        ..config(10)
    };
    let mut window = held_window(&config);
    let before = window.clone();
    for (bad, error) in [
        (range(1, 2, Accept), AcknowledgeError::NotAcquired),
        (range(9, 10, Accept), AcknowledgeError::PastEnd),
        (range(5, 5, Renew), AcknowledgeError::RenewalDisabled),
    ] {
        assert_eq!(
            acknowledge(&mut window, &[range(0, 1, Accept), bad], &config),
            Err(error)
        );
        assert_eq!(window, before);
    }
}

#[test]
fn state_above_the_log_end_is_dropped() {
    let config = config(10);
    let mut window = held_window(&config);
    acknowledge(&mut window, &[range(1, 9, Accept)], &config).unwrap();
    let mut window = Window::load(&window.snapshot(), Offset(8));
    let got = fetch(
        &mut window,
        &[span(0, 10, true)],
        demand(1, 99, false),
        0,
        &config,
    );
    assert_eq!(got, [(0, 1), (8, 1), (9, 1)]);
}

#[test]
fn a_rejected_record_holds_the_start_offset_until_its_dead_letter_is_written() {
    let config = ShareConfig::with(&[("errors.deadletterqueue.topic.name", "dlq.t")]);
    let mut window = held_window(&config);
    acknowledge(
        &mut window,
        &[range(0, 0, Reject), range(1, 9, Accept)],
        &config,
    )
    .unwrap();
    let mut window = Window::load(&window.snapshot(), Offset(10));
    assert_eq!(
        (window.start(), window.next_offset(&config)),
        (Offset(0), Some(Offset(10)))
    );
    let archiving = window.archiving().next().unwrap();
    window.finish_archiving(archiving.offsets);
    assert_eq!(window.start(), Offset(10));
}
