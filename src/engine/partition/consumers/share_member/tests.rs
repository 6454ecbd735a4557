//! Runs members against a model of their partitions' owners, in a seeded random order.

use std::net::Ipv4Addr;

use futures_lite::future::{block_on, poll_once};

use super::*;
use crate::partition::consumers::subscriptions::Subscriptions;
use ringmain_base::testing::sized;
use ringmain_io::sim_disk::SimRandom;

const PARTITIONS: usize = 3;
const MEMBERS: usize = 4;

#[derive(Default)]
struct Owner {
    records: usize,
    queue: Subscriptions,
}

impl Owner {
    fn wake_next(&self) {
        if self.records > 0 {
            self.queue.notify_next();
        }
    }
}

enum State {
    Away,
    Asking,
    Called(Slot, Notifier),
    Replied {
        slot: Slot,
        is_quiet: bool,
        has_records: bool,
    },
    Waiting,
}

struct Member {
    watch: MemberWatch,
    state: State,
    unread: Vec<Slot>,
    /// The slot that the member may not read. Also serves as the image version.
    refused: Slot,
}

impl Member {
    fn new() -> Self {
        Self {
            watch: MemberWatch::new(PARTITIONS),
            state: State::Away,
            unread: Vec::new(),
            refused: PARTITIONS,
        }
    }

    fn sleeps(&self) -> bool {
        matches!(self.state, State::Waiting)
            && block_on(poll_once(self.watch.subscriber().changed())).is_none()
    }

    /// The rest of the start of a fetch. Returns the member's next state.
    fn authorize(&mut self, passed_on: &mut Vec<Slot>) -> State {
        let caller = Caller {
            principal: "User:a",
            address: Ipv4Addr::LOCALHOST.into(),
        };
        self.watch
            .check(self.refused as i64, caller, |it| it != self.refused);
        passed_on.extend(self.watch.take_refused());
        self.unread = self.watch.due(0);
        State::Asking
    }

    fn step(&mut self, owners: &mut [Owner], passed_on: &mut Vec<Slot>, random: &mut SimRandom) {
        if self.sleeps() {
            return;
        }
        self.state = match std::mem::replace(&mut self.state, State::Away) {
            State::Away => {
                if random.percent(20) {
                    self.refused = random.below(2 * PARTITIONS as u64) as Slot;
                }
                self.watch.begin_fetch();
                // Another core may interleave here.
                if random.percent(10) {
                    owners[0].records += 1;
                    owners[0].wake_next();
                }
                self.authorize(passed_on)
            }
            State::Waiting => {
                self.unread = self.watch.due(random.below(PARTITIONS as u64) as Slot);
                State::Asking
            }
            State::Asking => (self.unread.pop()).map_or(State::Waiting, |it| {
                State::Called(it, self.watch.begin_call(it))
            }),
            State::Called(slot, notifier) => {
                let owner = &mut owners[slot];
                let has_records = owner.records > 0;
                owner.records -= usize::from(has_records);
                let is_quiet = owner.records == 0;
                match is_quiet {
                    true => owner.queue.add(notifier),
                    false => owner.wake_next(),
                }
                State::Replied {
                    slot,
                    is_quiet,
                    has_records,
                }
            }
            State::Replied {
                slot,
                is_quiet,
                has_records,
            } => {
                self.watch.end_call(slot, is_quiet, has_records);
                if has_records {
                    return passed_on.extend(self.watch.end_fetch());
                }
                State::Asking
            }
        };
    }
}

fn loses_a_wakeup(seed: u64) -> bool {
    let random = &mut SimRandom::new(seed);
    let (mut owners, mut passed_on) = (<[Owner; PARTITIONS]>::default(), Vec::new());
    let mut members: [_; MEMBERS] = std::array::from_fn(|_| Member::new());
    for _ in 0..random.below(400) {
        let member = &mut members[random.below(MEMBERS as u64) as usize];
        let owner = &mut owners[random.below(PARTITIONS as u64) as usize];
        match random.below(100) {
            // A commit, a transaction marker, or released records.
            0..5 => {
                owner.records += 1 + random.below(2) as usize;
                owner.wake_next();
            }
            // A move, an election or a deletion ends the share-partition.
            5 => owner.queue = Subscriptions::default(),
            // The fetch times out, or the connection closes.
            event @ 6..10 => {
                passed_on.extend(member.watch.end_fetch());
                member.state = State::Away;
                if event == 6 {
                    *member = Member::new();
                }
            }
            10..20 => passed_on.drain(..).for_each(|it| owners[it].wake_next()),
            _ => member.step(&mut owners, &mut passed_on, random),
        }
    }
    ends_with_a_lost_wakeup(&mut members, &mut owners, passed_on, random)
}

/// Finishes the work in progress, without starting new fetches.
fn ends_with_a_lost_wakeup(
    members: &mut [Member],
    owners: &mut [Owner],
    mut passed_on: Vec<Slot>,
    random: &mut SimRandom,
) -> bool {
    loop {
        passed_on.drain(..).for_each(|it| owners[it].wake_next());
        match members
            .iter_mut()
            .find(|it| !matches!(it.state, State::Away) && !it.sleeps())
        {
            Some(member) => member.step(owners, &mut passed_on, random),
            None => break,
        }
    }
    let has_records_for =
        |it: &Member| (0..PARTITIONS).any(|slot| slot != it.refused && owners[slot].records > 0);
    members.iter().any(|it| it.sleeps() && has_records_for(it))
}

#[test]
fn no_member_sleeps_while_records_are_available() {
    assert_eq!(
        (0..sized(1_000, 10_000)).find(|seed| loses_a_wakeup(*seed)),
        None
    );
}

#[test]
fn a_notification_that_is_not_passed_on_is_noticed() {
    for passes_on in [true, false] {
        let random = &mut SimRandom::new(0);
        let (mut owners, mut passed_on) = (<[Owner; PARTITIONS]>::default(), Vec::new());
        let mut members = [Member::new(), Member::new()];
        for member in &mut members {
            member.watch.begin_fetch();
            member.state = member.authorize(&mut passed_on);
            while !member.sleeps() {
                member.step(&mut owners, &mut passed_on, random);
            }
        }
        owners[0].records = 1;
        owners[0].wake_next();
        // The fetch of the notified member times out before it reads.
        let notified = members.iter_mut().find(|it| !it.sleeps()).unwrap();
        let unused = notified.watch.end_fetch();
        passed_on.extend(unused.into_iter().filter(|_| passes_on));
        notified.state = State::Away;
        let is_lost = ends_with_a_lost_wakeup(&mut members, &mut owners, passed_on, random);
        assert_eq!(is_lost, !passes_on);
    }
}
