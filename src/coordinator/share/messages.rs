//! The requests to a share group's coordinator, and their results.

use super::records::Member;
use crate::consumer::Partitions;
use crate::{GroupError, Text};
use ringmain_base::Offset;
pub use ringmain_protocol::share::{JOINS, LEAVES};

#[derive(Debug, Clone)]
pub struct Heartbeat {
    pub member: Text,
    pub epoch: i32,
    pub client_id: String,
    pub client_host: String,
    /// `None` if unchanged, like `topics`.
    pub rack: Option<String>,
    /// Sorted and distinct.
    pub topics: Option<Vec<String>>,
    pub session_timeout_ms: u32,
    pub members_max: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Beat {
    pub epoch: i32,
    /// `None` if the member already has it.
    pub assignment: Option<Partitions>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    pub state: &'static str,
    pub epoch: i32,
    pub assignment_epoch: i32,
    pub members: Vec<(Text, Member)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub start: Offset,
    /// See [`super::state::Snapshot::progress`].
    pub progress: Offset,
}

pub type Outcome<T> = Result<T, GroupError>;
