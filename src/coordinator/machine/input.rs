//! What the runtime passes to [`GroupCoordinator::decide`](super::GroupCoordinator::decide) with an event.

use crate::consumer::TopicRights;
use crate::consumer::records::Matches;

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
