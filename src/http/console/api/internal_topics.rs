//! The coordinators' topics. The local image is consulted, since most users may not describe them.

use crate::console::{ApiError, Session};
use ringmain_engine::shard::coordinators::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// `action` completes "cannot ...".
pub(super) fn refuse(name: &str, action: &str) -> Result<(), ApiError> {
    match [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&name) {
        false => Ok(()),
        true => Err(refusal(name, action)),
    }
}

pub(super) fn refusal(name: &str, action: &str) -> ApiError {
    ApiError::bad_request(format!(
        "cannot {action} `{name}`: it is an internal topic, which the brokers manage; choose another topic"
    ))
}

/// While this is false, no group exists, and a FindCoordinator request would create the offsets topic.
pub(super) fn has_group_coordinators(session: &Session) -> bool {
    session.state().image().topic(OFFSETS_TOPIC).is_some()
}

/// If true, the brokers' group lists are silently incomplete.
pub(super) fn lacks_group_coordinator(session: &Session) -> bool {
    lacks_leader(session, OFFSETS_TOPIC)
}

pub(super) fn lacks_transaction_coordinator(session: &Session) -> bool {
    lacks_leader(session, TRANSACTIONS_TOPIC)
}

fn lacks_leader(session: &Session, name: &str) -> bool {
    let state = session.state();
    let image = state.image();
    // On a single node, a damaged partition keeps its leader.
    let shards = state.metrics().shards();
    let damaged = Vec::from_iter(shards.iter().flat_map(|it| it.offline_partitions()));
    let is_damaged = |index: usize| damaged.iter().any(|it| it.0 == format!("{name}-{index}"));
    image.topic(name).is_some_and(|topic| {
        let mut leaders = topic.partitions.iter().map(|it| it.leader).enumerate();
        leaders.any(|(index, it)| it.0 < 0 || (it == state.node_id() && is_damaged(index)))
    })
}
