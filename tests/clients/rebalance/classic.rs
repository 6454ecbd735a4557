//! Members of the classic protocol, in which the group leader computes the assignment.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{JoinGroupResponse, LeaveGroupRequest};
use ringmain_io::sim_disk::SimRandom;

use super::{Interruption, Link, MemberFault, PARTITIONS, SESSION, Shared, pause};
use crate::support::calls::text;
use crate::support::groups::{self, code, group_id, heartbeat_request, join_request};

pub struct Member<'a> {
    shared: &'a Shared,
    random: SimRandom,
    id: String,
}

impl<'a> Member<'a> {
    pub fn new(shared: &'a Shared, random: SimRandom) -> Self {
        Self {
            shared,
            random,
            id: String::new(),
        }
    }

    pub fn run(mut self) {
        while !self.shared.is_over() {
            match self.live() {
                Ok(()) | Err(Interruption::Over) => {}
                Err(Interruption::Refused(code::UNKNOWN_MEMBER_ID)) => self.id.clear(),
                Err(Interruption::Broken | Interruption::Refused(_)) => pause(20),
            }
        }
    }

    /// Runs for the lifetime of one connection, and rejoins as often as needed.
    fn live(&mut self) -> Result<(), Interruption> {
        let mut link = Link::connect(self.shared)?;
        loop {
            let joined = self.join(&mut link)?;
            let partitions = self.sync(&mut link, &joined)?;
            match self.work(&mut link, &joined, &partitions) {
                Err(Interruption::Refused(code::REBALANCE_IN_PROGRESS)) => {}
                other => return other,
            }
        }
    }

    fn join(&mut self, link: &mut Link) -> Result<JoinGroupResponse, Interruption> {
        let group = &self.shared.topic;
        let session_ms = SESSION.as_millis() as i32;
        loop {
            let request = join_request(group, &self.id, group)
                .with_session_timeout_ms(session_ms)
                .with_rebalance_timeout_ms(session_ms);
            let joined = link.call(9, &request)?;
            self.id = joined.member_id.to_string();
            if joined.error_code != code::MEMBER_ID_REQUIRED {
                self.shared.check(joined.error_code)?;
                return Ok(joined);
            }
        }
    }

    fn sync(&self, link: &mut Link, joined: &JoinGroupResponse) -> Result<Vec<i32>, Interruption> {
        let mut assigned: Vec<BytesMut> = joined.members.iter().map(|_| BytesMut::new()).collect();
        // Only the leader knows the members.
        for (partition, place) in (0..PARTITIONS).zip((0..assigned.len()).cycle()) {
            assigned[place].put_i32(partition);
        }
        let assignments = joined
            .members
            .iter()
            .zip(assigned)
            .map(|(member, partitions)| {
                SyncGroupRequestAssignment::default()
                    .with_member_id(member.member_id.clone())
                    .with_assignment(partitions.freeze())
            });
        let mut request = groups::sync_request(joined, &self.shared.topic);
        request.assignments = assignments.collect();
        let synced = link.call(5, &request)?;
        self.shared.check(synced.error_code)?;
        let mut assignment: Bytes = synced.assignment;
        let mut partitions = Vec::new();
        while assignment.has_remaining() {
            partitions.push(assignment.get_i32());
        }
        let own = partitions.iter().copied();
        self.shared.own(joined.generation_id, own, &self.id);
        Ok(partitions)
    }

    /// Reads and commits until an error or a fault interrupts it.
    fn work(
        &mut self,
        link: &mut Link,
        joined: &JoinGroupResponse,
        partitions: &[i32],
    ) -> Result<(), Interruption> {
        let mut positions = Vec::new();
        for &partition in partitions {
            positions.push((partition, self.shared.committed(link, partition)?));
        }
        let generation = joined.generation_id;
        loop {
            for (partition, position) in &mut positions {
                let member = (generation, &*self.id);
                self.shared.work(link, member, *partition, position)?;
            }
            let beat = heartbeat_request(&self.shared.topic, generation, &self.id);
            let answer = link.call(4, &beat)?.error_code;
            self.shared.check(answer)?;
            pause(10);
            match self.shared.random_fault(&mut self.random, 400) {
                None => {}
                Some(MemberFault::Leave) => {
                    let member = MemberIdentity::default().with_member_id(text(&self.id));
                    let request = LeaveGroupRequest::default()
                        .with_group_id(group_id(&self.shared.topic))
                        .with_members(vec![member]);
                    link.call(5, &request)?;
                    self.id.clear();
                    pause(self.random.below(500));
                    return Ok(());
                }
                Some(MemberFault::Die) => {
                    self.id.clear();
                    return Ok(());
                }
                Some(MemberFault::Disconnect) => return Ok(()),
                Some(MemberFault::Stall(time)) => std::thread::sleep(time),
            }
        }
    }
}
