//! Members of the consumer protocol (KIP-848), in which the broker computes the assignment and members do not wait for
//! each other.

use std::collections::BTreeMap;

use ringmain_io::sim_disk::SimRandom;

use super::{Interruption, Link, MemberFault, Shared, pause};
use crate::support::groups::{Consumer, code};

/// The member epoch that a member sends to leave the group.
const LEAVES: i32 = -1;

pub struct Member<'a> {
    shared: &'a Shared,
    random: SimRandom,
    consumer: Consumer,
    /// The fetch position in each assigned partition.
    positions: BTreeMap<i32, i64>,
}

impl<'a> Member<'a> {
    pub fn new(shared: &'a Shared, random: SimRandom) -> Self {
        let mut member = Self {
            shared,
            random,
            consumer: Consumer::new("", &shared.topic),
            positions: BTreeMap::new(),
        };
        member.reset_member_id();
        member
    }

    pub fn run(mut self) {
        while !self.shared.is_over() {
            match self.live() {
                Ok(()) | Err(Interruption::Over) => {}
                Err(Interruption::Refused(code::UNKNOWN_MEMBER_ID | code::FENCED_MEMBER_EPOCH)) => {
                    self.clear_assignment();
                }
                Err(Interruption::Broken | Interruption::Refused(_)) => pause(20),
            }
        }
    }

    /// Members choose their ids.
    fn reset_member_id(&mut self) {
        self.consumer.id = format!("member-{}", self.random.below(u64::MAX));
        self.clear_assignment();
    }

    fn clear_assignment(&mut self) {
        self.consumer.epoch = 0;
        self.consumer.has.clear();
        self.positions.clear();
    }

    /// Runs for the lifetime of one connection. The member keeps its state across connections.
    fn live(&mut self) -> Result<(), Interruption> {
        let mut link = Link::connect(self.shared)?;
        loop {
            self.beat(&mut link)?;
            for _ in 0..5 {
                match self.work(&mut link) {
                    // The member missed a response. The next heartbeat returns its epoch.
                    Err(Interruption::Refused(code::STALE_MEMBER_EPOCH)) => break,
                    other => other?,
                }
                pause(10);
            }
            match self.shared.random_fault(&mut self.random, 80) {
                None => {}
                Some(MemberFault::Leave) => {
                    self.consumer.epoch = LEAVES;
                    link.call(1, &self.consumer.heartbeat())?;
                    self.reset_member_id();
                    pause(self.random.below(500));
                }
                Some(MemberFault::Die) => {
                    self.reset_member_id();
                    return Ok(());
                }
                Some(MemberFault::Disconnect) => return Ok(()),
                Some(MemberFault::Stall(time)) => std::thread::sleep(time),
            }
        }
    }

    /// Reports the owned partitions, gives up revoked ones, and starts new ones at their committed offsets.
    fn beat(&mut self, link: &mut Link) -> Result<(), Interruption> {
        let request = self.consumer.full_heartbeat(&self.shared.topic);
        let answer = link.call(1, &request)?;
        self.shared.check(answer.error_code)?;
        self.consumer.apply_response(&answer);
        let (epoch, id) = (self.consumer.epoch, &self.consumer.id);
        self.shared.own(epoch, self.consumer.partitions(), id);
        let has: Vec<i32> = self.consumer.partitions().collect();
        self.positions
            .retain(|partition, _| has.contains(partition));
        for partition in has {
            if !self.positions.contains_key(&partition) {
                let committed = self.shared.committed(link, partition)?;
                self.positions.insert(partition, committed);
            }
        }
        Ok(())
    }

    fn work(&mut self, link: &mut Link) -> Result<(), Interruption> {
        let member = (self.consumer.epoch, &*self.consumer.id);
        for (partition, position) in &mut self.positions {
            self.shared.work(link, member, *partition, position)?;
        }
        Ok(())
    }
}
