//! The limits on the rate at which replicas are copied.

use super::layers::BrokerSettings;

pub const REASSIGNMENT_RATE: &str = "ringmain.reassignment.throttled.rate";

/// In bytes per second; `None` is no limit.
#[derive(Debug, Clone, PartialEq)]
pub struct Throttles {
    pub leader: Option<u64>,
    pub follower: Option<u64>,
    pub reassignment: Option<u64>,
    pub disk_move: Option<u64>,
}

impl Throttles {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let rate = |name| Some(reader.unsigned(name)).filter(|it| *it < i64::MAX as u64);
        Self {
            leader: rate("leader.replication.throttled.rate"),
            follower: rate("follower.replication.throttled.rate"),
            reassignment: rate(REASSIGNMENT_RATE),
            disk_move: rate(super::dir_moves::MOVE_RATE),
        }
    }
}
