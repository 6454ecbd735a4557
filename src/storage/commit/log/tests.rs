use std::collections::BTreeMap;
use std::future::pending;

use bytes::Bytes;
use uuid::Uuid;

use super::super::format::{EntryKind, EntryPlace};
use super::super::replay::{self, LoggedEntries};
use futures_lite::future::yield_now;

use super::*;
use crate::checkpoint::{self, CoreCheckpoint};
use ringmain_base::testing::sized;
use ringmain_base::{LeaderEpoch, ShardId, TopicId};
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

const DATA_DIR: &str = "/data";
/// Each file holds a header and four one-block commit groups.
const LOG_BYTES: u64 = 4 * 8 * BLOCK;
const GROUPS_PER_FILE: i64 = 4;
const CONTROL_TOPIC: u128 = 1_000;

/// A commit log with mock logs that a test controls.
struct World {
    disk: SimDisk,
    executor: SimExecutor,
    log: Rc<CommitLog<SimDisk>>,
    members: Vec<Rc<Member>>,
    /// The last released commit group, as recorded by each checkpoint.
    released: Rc<RefCell<Vec<u64>>>,
}

struct Member {
    topic_id: TopicId,
    log: RefCell<Option<Rc<CommitLog<SimDisk>>>>,
    waiting: RefCell<VecDeque<Entry>>,
    /// The entries that were appended, acknowledged, and written to the segment.
    appended: Cell<i64>,
    acks: RefCell<Vec<i64>>,
    in_segment: Cell<i64>,
    /// The end of the log's entries in each file.
    ends: RefCell<BTreeMap<u64, i64>>,
    /// A release waits for this gate, and then fails if `release_fails` is set.
    gate: Gate,
    release_fails: Cell<bool>,
    released_files: RefCell<Vec<u64>>,
    failures: RefCell<Vec<String>>,
    was_notified_full: Cell<bool>,
    was_notified_out_of_space: Cell<bool>,
    /// How many more times the log appends again when it is acknowledged.
    is_busy_for: Cell<usize>,
}

impl CommitMember for Member {
    fn key(&self) -> PartitionKey {
        PartitionKey {
            topic_id: ringmain_base::TopicId::default(),
            partition: 0,
        }
    }

    fn stage(self: Rc<Self>) -> usize {
        0
    }

    fn fill(self: Rc<Self>, group: &mut Group<'_>) -> bool {
        let number = group.file_number();
        let mut waiting = self.waiting.borrow_mut();
        let mut end = None;
        while let Some(entry) = waiting.pop_front() {
            let position = i64::from(entry.place.position);
            if !group.push(&entry) {
                waiting.push_front(entry);
                break;
            }
            end = Some(position + 1);
        }
        if let Some(end) = end {
            if self.ends.borrow_mut().insert(number, end).is_none() {
                group.join_file(self.clone());
            }
            group.acknowledge(self.clone(), Ack::Durable(Offset(end)));
        }
        !waiting.is_empty()
    }

    fn committed(self: Rc<Self>, ack: Ack) {
        let Ack::Durable(Offset(end)) = ack else {
            panic!("nothing is logged again here");
        };
        assert!(end > self.acknowledged(), "acknowledged out of order");
        assert_eq!(self.failures.borrow().len(), 0, "it was told of a failure");
        self.acks.borrow_mut().push(end);
        if let Some(left) = self.is_busy_for.get().checked_sub(1) {
            self.is_busy_for.set(left);
            let log = self.log.borrow().clone().expect("it was started");
            log.state.borrow_mut().lane_mut(Lane::Commit).has_arrivals = true;
            self.append(1, 100);
        }
    }

    fn commit_failed(&self, error: &io::Error) {
        self.failures.borrow_mut().push(error.to_string());
    }

    fn out_of_space(&self) {
        self.was_notified_out_of_space.set(true);
    }

    fn commit_log_full(self: Rc<Self>) {
        self.was_notified_full.set(true);
    }

    fn release(self: Rc<Self>, number: u64) -> LocalResult<()> {
        Box::pin(async move {
            self.gate.pass().await;
            if self.release_fails.get() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.released_files.borrow_mut().push(number);
            let ends = self.ends.borrow();
            let end = ends.range(..=number).map(|(_, end)| *end).max();
            self.in_segment
                .set(end.unwrap_or(0).max(self.in_segment.get()));
            Ok(())
        })
    }
}

impl Member {
    fn acknowledged(&self) -> i64 {
        self.acks.borrow().last().copied().unwrap_or(0)
    }

    /// Queues entries, and submits the log unless it is already waiting for its `fill`.
    fn append(self: &Rc<Self>, entries: usize, entry_bytes: usize) {
        let was_idle = self.waiting.borrow().is_empty();
        for _ in 0..entries {
            let number = self.appended.get();
            self.appended.set(number + 1);
            let bytes = Bytes::from(vec![number as u8; entry_bytes]);
            let entry = entry_at(self.topic_id, number, EntryKind::Inline(bytes));
            self.waiting.borrow_mut().push_back(entry);
        }
        if was_idle {
            let log = self.log.borrow().clone();
            log.expect("it was started").submit(self.clone());
        }
    }
}

fn entry_at(topic_id: TopicId, number: i64, kind: EntryKind) -> Entry {
    Entry {
        place: EntryPlace {
            topic_id,
            partition: 0,
            ownership: 1,
            leader_epoch: LeaderEpoch(0),
            segment_base: Offset(0),
            position: number as u32,
        },
        kind,
    }
}

fn control(number: i64) -> Entry {
    let topic_id = TopicId(Uuid::from_u128(CONTROL_TOPIC));
    let end = Offset(number);
    entry_at(topic_id, number, EntryKind::Truncation { end })
}

fn core_dir() -> std::path::PathBuf {
    checkpoint::core_dir(Path::new(DATA_DIR), ShardId(0))
}

fn header(generation: u64) -> FileHeader {
    FileHeader {
        generation,
        log_id: generation,
        shard: ShardId(0),
        shard_count: 1,
    }
}

async fn write_checkpoint(disk: &SimDisk, sequence: u64, released_group: u64) -> io::Result<()> {
    let checkpoint = CoreCheckpoint {
        generation: 1,
        sequence,
        released_group,
        foreign_shards: Default::default(),
        entries: Vec::new(),
    };
    checkpoint::write(disk, Path::new(DATA_DIR), ShardId(0), &checkpoint).await
}

impl World {
    fn new(seed: u64, members: usize) -> Self {
        Self::of_size(seed, members, LOG_BYTES)
    }

    fn of_size(seed: u64, members: usize, log_bytes: u64) -> Self {
        let disk = SimDisk::new(seed);
        let executor = SimExecutor::new(seed);
        let released: Rc<RefCell<Vec<u64>>> = Rc::default();
        let before_reuse: BeforeReuse = {
            let (disk, released) = (disk.clone(), released.clone());
            Box::new(move |group| {
                released.borrow_mut().push(group);
                let sequence = released.borrow().len() as u64 + 1;
                let disk = disk.clone();
                Box::pin(async move { write_checkpoint(&disk, sequence, group).await })
            })
        };
        let log = executor.run(async {
            disk.create_dir_all(&core_dir()).await.unwrap();
            disk.sync_dir(Path::new(DATA_DIR)).await.unwrap();
            disk.sync_dir(Path::new("/")).await.unwrap();
            write_checkpoint(&disk, 1, 0).await.unwrap();
            let spawn = executor.spawn();
            CommitLog::start(
                &disk,
                spawn,
                &core_dir(),
                header(1),
                log_bytes,
                before_reuse,
            )
            .await
            .unwrap()
        });
        let log = log.unwrap();
        let members = (1..=members).map(|number| {
            Rc::new(Member {
                topic_id: TopicId(Uuid::from_u128(number as u128)),
                log: RefCell::new(Some(log.clone())),
                waiting: RefCell::default(),
                appended: Cell::new(0),
                acks: RefCell::default(),
                in_segment: Cell::new(0),
                ends: RefCell::default(),
                gate: Gate::opened(),
                release_fails: Cell::new(false),
                released_files: RefCell::default(),
                failures: RefCell::default(),
                was_notified_full: Cell::new(false),
                was_notified_out_of_space: Cell::new(false),
                is_busy_for: Cell::new(0),
            })
        });
        Self {
            members: members.collect(),
            disk,
            executor,
            log,
            released,
        }
    }

    /// Runs until no task can make progress.
    fn settle(&self) {
        assert!(self.executor.run(pending::<()>()).is_none());
    }

    /// Logs a control entry in a new task, and returns the cell that receives the result.
    fn log_control(&self, number: i64) -> Rc<RefCell<Option<io::Result<()>>>> {
        let outcome: Rc<RefCell<Option<io::Result<()>>>> = Rc::default();
        let (log, slot) = (self.log.clone(), Rc::clone(&outcome));
        (self.executor.spawn())(Box::pin(async move {
            let result = log.log_control(control(number)).await;
            *slot.borrow_mut() = Some(result);
        }));
        outcome
    }

    /// Appends `groups` commit groups in sequence, each with entries of all logs.
    fn append_groups(&self, groups: i64) {
        for _ in 0..groups {
            for member in &self.members {
                member.append(1, 100);
            }
            self.settle();
        }
    }

    /// Checks that the disk has every log's acknowledged entries, in order.
    fn check_promises(&self, disk: &SimDisk) -> Result<(), String> {
        let found = replayed(disk)?;
        for (nth, member) in self.members.iter().enumerate() {
            let numbers = numbers(&found, member.topic_id);
            let follow = numbers.windows(2).all(|pair| pair[1] == pair[0] + 1);
            if !follow {
                return Err(format!("member {nth} has a gap: {numbers:?}"));
            }
            let first = numbers.first().copied().unwrap_or(0);
            let end = numbers.last().map_or(0, |last| last + 1);
            if first > member.in_segment.get() {
                return Err(format!("member {nth} begins only at {first}"));
            }
            let known = end.max(member.in_segment.get());
            if known < member.acknowledged() {
                let promised = member.acknowledged();
                return Err(format!("member {nth} has {known} of {promised}"));
            }
        }
        Ok(())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for member in &self.members {
            member.log.borrow_mut().take();
        }
    }
}

fn replayed(disk: &SimDisk) -> Result<LoggedEntries, String> {
    let read = async {
        let dir = Path::new(DATA_DIR);
        let checkpoints = checkpoint::read_all(disk, dir)
            .await
            .map_err(|error| error.to_string())?;
        replay::read_all(disk, dir, &checkpoints, ShardId(0), 1, |_, _| true)
            .await
            .map_err(|error| error.to_string())
    };
    SimExecutor::new(0).run(read).expect("it goes on")
}

fn numbers(found: &LoggedEntries, topic_id: TopicId) -> Vec<i64> {
    let entries = found.partitions.get(&(topic_id, 0));
    let positions = entries.into_iter().flatten();
    positions
        .map(|entry| i64::from(entry.place.position))
        .collect()
}

// --- groups ------------------------------------------------------------------------------------

#[test]
fn what_members_append_together_is_one_group_and_acknowledged_once() {
    let world = World::new(1, 3);
    for member in &world.members {
        member.append(2, 100);
    }
    world.settle();
    for member in &world.members {
        assert_eq!(*member.acks.borrow(), [2]);
    }
    assert_eq!(world.log.counters().groups.get(), 1);
    assert_eq!(world.log.counters().bytes.get(), BLOCK);
    assert_eq!(world.log.counters().entries.get(), 6);
    assert_eq!(world.log.usage().widths, 3);
    assert_eq!(world.log.used_bytes(), 2 * BLOCK);
}

#[test]
fn entries_are_acknowledged_in_order_and_found_by_the_next_start() {
    for seed in 0..20 {
        let world = World::new(seed, 3);
        for _ in 0..3 {
            for member in &world.members {
                member.append(1, 100);
            }
            // The next entries arrive while a write or flush is in flight.
            world.executor.run(async {
                for _ in 0..4 {
                    yield_now().await;
                }
            });
        }
        world.settle();
        for member in &world.members {
            assert_eq!(member.acknowledged(), 3, "seed {seed}");
        }
        let found = replayed(&world.disk.crash(seed)).unwrap();
        for member in &world.members {
            assert_eq!(numbers(&found, member.topic_id), [0, 1, 2], "seed {seed}");
        }
    }
}

#[test]
fn a_full_group_goes_on_in_the_next_one() {
    let world = World::new(1, 2);
    world.members[0].append(7, 3_000);
    world.members[1].append(1, 100);
    world.settle();
    // A group takes half a file, which is five entries of this size.
    assert_eq!(*world.members[0].acks.borrow(), [5, 7]);
    assert_eq!(*world.members[1].acks.borrow(), [1]);
    assert_eq!(world.log.counters().groups.get(), 2);
    world.check_promises(&world.disk.crash(1)).unwrap();
}

/// Each file holds eight commit groups, and the log fills six at once.
fn world_with_six_groups(seed: u64) -> World {
    let world = World::of_size(seed, 1, 32 * GROUP_BYTES_MAX as u64);
    world.members[0].append(12, GROUP_BYTES_MAX * 2 / 5);
    world
}

#[test]
fn four_groups_are_in_flight_and_are_acknowledged_in_order() {
    let world = world_with_six_groups(1);
    world.disk.hold_flushes();
    let mut held = Vec::new();
    let mut release_all_but = |count| {
        held.truncate(count);
        world.settle();
        held.extend(world.disk.take_held_flushes());
        held.len()
    };
    assert_eq!(release_all_but(0), 4);
    release_all_but(1);
    let acks = world.members[0].acks.borrow().clone();
    assert!(acks.len() < 4, "{acks:?} with one of four flushes held");
    while release_all_but(0) > 0 {}
    assert_eq!(*world.members[0].acks.borrow(), [2, 4, 6, 8, 10, 12]);
}

#[test]
fn only_an_idle_log_is_sealed_once_and_the_next_group_does_not_wait() {
    let world = World::of_size(1, 1, 32 * GROUP_BYTES_MAX as u64);
    world.disk.hold_flushes();
    let new_writes = || {
        world.settle();
        world.disk.take_held_flushes()
    };
    let seal = || {
        world.log.seal();
        new_writes()
    };
    assert_eq!(seal().len(), 0, "it has no group");
    world.members[0].append(1, 100);
    let group = new_writes();
    assert_eq!((group.len(), seal().len()), (1, 0), "it is busy");
    drop(group);
    world.settle();
    let held = seal();
    world.members[0].append(1, 100);
    assert_eq!((held.len(), new_writes().len()), (1, 1));
    drop(held);
    world.settle();
    assert_eq!(world.members[0].acknowledged(), 2);
    assert_eq!(seal().len(), 1);
    world.settle();
    assert_eq!(seal().len(), 0, "it is sealed");
    world.check_promises(&world.disk.crash(1)).unwrap();
}

#[test]
#[ignore = "gate"]
fn groups_behind_a_gap_are_a_torn_tail() {
    let mut torn_groups = 0;
    for seed in 0..12 {
        let world = world_with_six_groups(seed);
        world.disk.crash_at(world.disk.operations() + 4 + seed % 6);
        world.settle();
        let disk = world.disk.kill(seed);
        world.check_promises(&disk).unwrap();
        torn_groups += replayed(&disk).unwrap().torn_groups;
    }
    assert!(torn_groups > 0);
}

#[test]
fn a_control_entry_resolves_when_it_is_flushed() {
    let world = World::new(1, 1);
    let outcome = world.log_control(0);
    world.members[0].append(1, 100);
    world.settle();
    assert!(matches!(*outcome.borrow(), Some(Ok(()))));
    assert_eq!(world.members[0].acknowledged(), 1);
}

// --- crashes -----------------------------------------------------------------------------------

/// Logs batches and control entries until files must be reused. Returns the number of disk operations and of releases.
fn busy_world(seed: u64, prepare: impl FnOnce(&SimDisk)) -> Result<(u64, usize), String> {
    let world = World::new(seed, 2);
    prepare(&world.disk);
    let mut outcomes = Vec::new();
    for round in 0..6 * GROUPS_PER_FILE {
        for (nth, member) in world.members.iter().enumerate() {
            if (round + nth as i64) % 3 != 2 {
                member.append(1 + nth, 700);
            }
        }
        if round % 8 == 1 {
            outcomes.push((round, world.log_control(round)));
        }
        world.executor.run(async {
            for _ in 0..10 + seed % 30 {
                yield_now().await;
            }
        });
    }
    world.settle();
    let operations = world.disk.operations();
    let disk = world.disk.crash(seed);
    world.check_promises(&disk)?;
    let is_released = !world.released.borrow().is_empty();
    let found = numbers(&replayed(&disk)?, TopicId(Uuid::from_u128(CONTROL_TOPIC)));
    for (number, outcome) in outcomes {
        let is_logged = matches!(*outcome.borrow(), Some(Ok(())));
        if is_logged && !found.contains(&number) && !is_released {
            return Err(format!("control entry {number} is gone"));
        }
    }
    let released = world.released.borrow().len();
    Ok((operations, released))
}

#[test]
fn what_was_acknowledged_survives_a_crash_at_any_operation() {
    for seed in 0..sized(2, 12) {
        let start = World::new(seed, 2).disk.operations();
        let (end, released) = busy_world(seed, |_| {}).unwrap();
        assert!(released >= 2, "seed {seed}: {released} times");
        for operation in start + 1..=end {
            busy_world(seed, |disk| disk.crash_at(operation))
                .unwrap_or_else(|error| panic!("seed {seed}, operation {operation}: {error}"));
        }
    }
}

/// The power fails when the first entry is acknowledged, and keeps nothing unflushed.
fn crash_after_one_group(prepare: fn(&SimDisk)) -> Result<(), String> {
    let world = World::new(1, 1);
    world.settle();
    prepare(&world.disk);
    world.disk.lose_all_unflushed();
    // A later flush, such as that of a seal, would cover the entry too.
    world.disk.hold_flushes();
    world.members[0].append(1, 100);
    world.settle();
    drop(world.disk.take_held_flushes());
    world.settle();
    assert_eq!(world.members[0].acknowledged(), 1);
    world.check_promises(&world.disk.crash(1))
}

#[test]
fn a_disk_that_lies_about_flushes_is_caught() {
    assert_eq!(crash_after_one_group(|_| {}), Ok(()));
    let lost = crash_after_one_group(SimDisk::lie_about_flushes);
    assert_eq!(lost.unwrap_err(), "member 0 has 0 of 1");
}

#[test]
fn a_flush_that_begins_before_its_write_is_complete_is_caught() {
    let lost = crash_after_one_group(SimDisk::complete_writes_early);
    assert_eq!(lost.unwrap_err(), "member 0 has 0 of 1");
}

// --- file reuse --------------------------------------------------------------------------------

#[test]
fn half_of_the_files_are_released_at_a_time_and_used_again() {
    let world = World::new(1, 2);
    world.append_groups(10 * GROUPS_PER_FILE);
    for member in &world.members {
        assert_eq!(member.acknowledged(), 10 * GROUPS_PER_FILE);
        assert_eq!(*member.released_files.borrow(), [2, 4, 6, 8]);
    }
    let released = [2, 4, 6, 8].map(|file| file * GROUPS_PER_FILE as u64);
    assert_eq!(*world.released.borrow(), released);
    world.check_promises(&world.disk.crash(1)).unwrap();
}

#[test]
fn groups_wait_when_all_files_are_used_and_go_on_when_a_release_ends() {
    let world = World::new(1, 2);
    world.members[0].gate.close();
    world.append_groups(4 * GROUPS_PER_FILE);
    assert!(world.log.is_out_of_capacity());
    assert!(!world.members[1].was_notified_full.get());

    world.members[1].append(1, 100);
    let outcome = world.log_control(0);
    world.settle();
    assert_eq!(world.members[1].acknowledged(), 4 * GROUPS_PER_FILE);
    assert!(world.members[1].was_notified_full.get());
    assert!(outcome.borrow().is_none());
    assert!(!world.log.is_out_of_space());
    assert_eq!(*world.released.borrow(), Vec::<u64>::new());

    world.members[0].gate.open();
    world.settle();
    assert_eq!(world.members[1].acknowledged(), 4 * GROUPS_PER_FILE + 1);
    assert!(matches!(*outcome.borrow(), Some(Ok(()))));
    assert!(!world.log.is_out_of_capacity());
    world.check_promises(&world.disk.crash(1)).unwrap();
}

#[test]
fn a_log_submitted_while_no_file_is_free_is_notified() {
    let world = World::new(1, 2);
    world.members[0].gate.close();
    world.append_groups(4 * GROUPS_PER_FILE);
    for member in &world.members {
        assert!(!member.was_notified_full.get());
        member.append(1, 100);
        world.settle();
        assert!(member.was_notified_full.get());
    }
}

#[test]
fn a_stop_during_the_checkpoint_of_a_release_frees_no_file() {
    let world = World::new(1, 1);
    let member = &world.members[0];
    member.gate.close();
    world.append_groups(4 * GROUPS_PER_FILE);
    member.gate.open();
    let stopped = world.executor.run(async {
        while world.released.borrow().is_empty() {
            yield_now().await;
        }
        member.append(1, 100);
        world.log.stop().await;
    });
    world.settle();
    assert!(stopped.is_some() && member.was_notified_full.get());
    assert_eq!(member.acknowledged(), 4 * GROUPS_PER_FILE);
    assert!(world.log.is_out_of_capacity());
    world.check_promises(&world.disk.crash(1)).unwrap();
}

#[test]
fn a_failed_release_is_reported_and_retried() {
    let world = World::new(1, 2);
    world.members[0].release_fails.set(true);
    world.append_groups(4 * GROUPS_PER_FILE);
    world.members[1].append(1, 100);
    world.settle();
    assert!(world.log.is_out_of_space());
    assert!(world.members[1].was_notified_out_of_space.get());
    assert_eq!(world.members[1].acknowledged(), 4 * GROUPS_PER_FILE);
    world.log.retry();
    world.settle();
    assert!(world.log.is_out_of_space());

    world.members[0].release_fails.set(false);
    world.log.retry();
    world.settle();
    assert!(!world.log.is_out_of_space());
    assert_eq!(world.members[1].acknowledged(), 4 * GROUPS_PER_FILE + 1);
    assert!(world.members[0].failures.borrow().is_empty());
    world.check_promises(&world.disk.crash(1)).unwrap();
}

#[test]
fn a_file_whose_checkpoint_failed_is_used_again_only_after_another() {
    let world = World::new(1, 1);
    world.members[0].gate.close();
    world.append_groups(4 * GROUPS_PER_FILE);
    // The checkpoint is the next to touch the disk.
    let next = world.disk.operations() + 1;
    world.disk.fail_at(next, io::ErrorKind::StorageFull);
    world.members[0].gate.open();
    world.settle();
    assert!(world.log.is_out_of_space());
    assert_eq!(*world.released.borrow(), [8]);
    // An append that needs the file retries the release.
    world.append_groups(1);
    assert!(!world.log.is_out_of_space());
    assert_eq!(*world.released.borrow(), [8, 12]);
    let acknowledged = world.members[0].acknowledged();
    assert_eq!(acknowledged, 4 * GROUPS_PER_FILE + 1);
    world.check_promises(&world.disk.crash(1)).unwrap();
}

// --- failures ----------------------------------------------------------------------------------

#[test]
fn a_failed_write_or_flush_fails_all_members_and_acknowledges_nothing_more() {
    for seed in 0..8 {
        // Each group takes a write and a flush. Fail each of them in turn, for the groups in the first file.
        for nth in 1..=6 {
            let world = World::new(seed, 3);
            let operation = world.disk.operations() + nth;
            world.disk.fail_at(operation, io::ErrorKind::Other);
            world.append_groups(3);
            let row = format!("seed {seed}, operation {nth}");
            for member in &world.members {
                let groups_before = i64::try_from(nth - 1).unwrap() / 2;
                assert_eq!(member.acknowledged(), groups_before, "{row}");
                assert!(!member.failures.borrow().is_empty(), "{row}");
                assert!(member.failures.borrow()[0].contains("injected"), "{row}");
            }
            let outcome = world.log_control(0);
            world.members[0].append(1, 100);
            world.settle();
            assert!(matches!(*outcome.borrow(), Some(Err(_))), "{row}");
            world.check_promises(&world.disk.crash(seed)).unwrap();
        }
    }
}

#[test]
fn a_control_entry_whose_flush_fails_returns_an_error() {
    for nth in 1..=2 {
        let world = World::new(1, 1);
        let operation = world.disk.operations() + nth;
        world.disk.fail_at(operation, io::ErrorKind::Other);
        let outcome = world.log_control(0);
        world.settle();
        assert!(matches!(*outcome.borrow(), Some(Err(_))), "operation {nth}");
    }
}

// --- shutdown ----------------------------------------------------------------------------------

#[test]
fn a_clean_stop_leaves_files_that_hold_nothing() {
    for seed in 0..10 {
        let world = World::new(seed, 2);
        world.append_groups(2 * GROUPS_PER_FILE + 1);
        let closed = world.executor.run(async {
            world.log.stop().await;
            world.log.close(&core_dir(), header(2)).await
        });
        closed.expect("it goes on").unwrap();
        let found = replayed(&world.disk.crash(seed)).unwrap();
        assert!(found.partitions.is_empty(), "seed {seed}");
        assert_eq!((found.generation, found.torn_groups), (2, 0), "seed {seed}");
    }
}

#[test]
fn a_stop_waits_for_a_release_and_then_requests_no_checkpoint() {
    let world = World::new(1, 1);
    world.members[0].gate.close();
    world.append_groups(2 * GROUPS_PER_FILE + 1);
    let is_stopped = Rc::new(Cell::new(false));
    let (log, stopped) = (world.log.clone(), is_stopped.clone());
    (world.executor.spawn())(Box::pin(async move {
        log.stop().await;
        stopped.set(true);
    }));
    world.settle();
    assert!(!is_stopped.get());
    world.members[0].gate.open();
    world.settle();
    assert!(is_stopped.get());
    assert_eq!(*world.released.borrow(), Vec::<u64>::new());
}

#[test]
fn a_stop_ends_groups_that_wait_for_a_free_file() {
    let world = World::new(1, 2);
    world.members[0].release_fails.set(true);
    world.append_groups(4 * GROUPS_PER_FILE);
    world.members[1].append(1, 100);
    let outcome = world.log_control(0);
    world.settle();
    // An operation that frees space, such as a deletion, gets an error instead of waiting.
    assert!(matches!(*outcome.borrow(), Some(Err(_))));
    let closed = world.executor.run(async {
        world.log.stop().await;
        world.log.close(&core_dir(), header(2)).await
    });
    closed.expect("it goes on").unwrap();
    assert_eq!(world.members[1].acknowledged(), 4 * GROUPS_PER_FILE);
    assert!(world.members[1].failures.borrow().is_empty());
}
