//! Streams groups (KIP-1071), on top of [`membership`](crate::membership). Members are the threads of a Kafka Streams
//! application, and are assigned *tasks*: one partition index of all the source topics of a subtopology.
//!
//! Reading order: [`topology`] (what the application sends), [`layout`] (its tasks and internal topics), [`messages`],
//! `state`, `heartbeat`, `assignor`, `endpoints` (for interactive queries), `records`.
//!
//! The tasks are derived from the topology whenever one of its topics changes. Members' task offsets, a request to shut
//! down and the epoch of the endpoints are only in memory.
//!
//! **Invariant:** a process has a task in at most one of its members, whatever the role, because they share its state
//! directory.

mod assignor;
mod endpoints;
mod heartbeat;
pub mod layout;
pub mod messages;
mod records;
mod state;
pub mod topology;

use crate::Text;
use crate::membership::{Assignment, AssignmentKey, EpochGroup, GroupRecord};

/// The only assignor.
pub const ASSIGNOR_NAME: &str = "sticky";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsProtocol;

pub type StreamsGroup = EpochGroup<StreamsProtocol>;
pub type StreamsRecord = GroupRecord<StreamsProtocol>;
pub type Tasks = Assignment<TaskKey>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    Active,
    /// Keeps a copy of the task's state.
    Standby,
    /// Members may report it, but like Kafka 4.4, the coordinator never assigns it.
    Warmup,
}

impl Role {
    /// In the order of the wire and the log.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];

    pub fn of(self, subtopology: &Text) -> TaskKey {
        TaskKey {
            role: self,
            subtopology: subtopology.clone(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskKey {
    pub role: Role,
    pub subtopology: Text,
}

impl AssignmentKey for TaskKey {
    fn is_exclusive(&self) -> bool {
        self.role == Role::Active
    }

    fn promoted(&self) -> Option<Self> {
        (self.role == Role::Standby).then(|| Role::Active.of(&self.subtopology))
    }

    fn heap_bytes(&self) -> usize {
        self.subtopology.len()
    }
}

impl Tasks {
    /// The indexes of the tasks in one role, by subtopology.
    pub fn in_role(&self, role: Role) -> impl Iterator<Item = (&Text, &[i32])> {
        let own = self.by_key().filter(move |(key, _)| key.role == role);
        own.map(|(key, indexes)| (&key.subtopology, indexes))
    }
}

/// The settings of Streams groups: `group.streams.…`, or a group's own `streams.…`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// `max.size`
    pub members_max: usize,
    pub initial_rebalance_delay_ms: i32,
    /// `num.standby.replicas`
    pub standbys: i32,
    /// `rack.aware.assignment.tags`
    pub required_tags: Vec<String>,
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
}

#[cfg(test)]
impl StreamsSettings {
    pub(crate) fn for_tests() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            members_max: 6,
            initial_rebalance_delay_ms: 0,
            standbys: 1,
            required_tags: Vec::new(),
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 10_000,
        }
    }
}
