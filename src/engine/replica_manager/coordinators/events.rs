//! The event log's lines for rebalances and fenced producers.
//!
//! **Invariant:** replaying a coordinator's log writes no event.

use ringmain_base::log::info;

use ringmain_base::text::shortened;
use ringmain_coordinator::notices::{Fencing, Rebalance};
use ringmain_observability::rate_limit::RateLimit;

/// The limit for the whole node. One client can cause a rebalance or a fencing with each request.
const LINES_PER_SECOND_MAX: u16 = 1000;

static REBALANCES: RateLimit<LINES_PER_SECOND_MAX, 1> = RateLimit::new();
static FENCINGS: RateLimit<LINES_PER_SECOND_MAX, 1> = RateLimit::new();

pub(super) fn log_rebalance(rebalance: Rebalance) {
    if let Some(admitted) = REBALANCES.admit() {
        info!(
            target: "events::groups",
            event = "group_rebalance",
            group = &*shortened(&rebalance.group),
            protocol = rebalance.protocol,
            reason = rebalance.reason.name(),
            member = rebalance.member.as_deref().map(shortened).as_deref(),
            generation = rebalance.generation,
            members = rebalance.members,
            suppressed = admitted.suppressed,
            "rebalance started"
        );
    }
}

pub(super) fn log_fencing(fencing: Fencing) {
    if let Some(admitted) = FENCINGS.admit() {
        info!(
            target: "events::transactions",
            event = "producer_fenced",
            transactional_id = &*shortened(&fencing.transactional_id),
            producer_id = fencing.producer.id.0,
            producer_epoch = fencing.producer.epoch.0,
            reason = fencing.reason.name(),
            aborted = fencing.aborts_transaction,
            suppressed = admitted.suppressed,
            "producer fenced"
        );
    }
}
