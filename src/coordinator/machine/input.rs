//! What goes into [`GroupCoordinator::decide`](super::GroupCoordinator::decide), and what comes out.

use crate::consumer::TopicRights;
use crate::consumer::records::Matches;
use crate::messages::Decision;
use crate::notices::Rebalance;
use crate::share::records::Encoded;

/// The sender of a request, and what the runtime has looked up for it.
#[derive(Default)]
pub enum Origin {
    /// Also used for events that are not requests.
    #[default]
    Client,
    /// The sender of a KIP-848 heartbeat.
    Member(Subscriber),
    /// A cluster link, which commits its source's offsets.
    Link,
}

#[derive(Default)]
pub struct Subscriber {
    /// The topics of its new pattern. A new pattern without them is refused.
    pub matches: Option<Matches>,
    /// `None` allows all topics.
    pub rights: Option<TopicRights>,
}

#[derive(Default)]
pub struct Effects {
    pub decision: Decision,
    /// Already replayed. They are appended after the decision's records.
    pub share_records: Vec<Encoded>,
    pub rebalances: Vec<Rebalance>,
}
