//! A node's periodic work on delegation tokens.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{info, warn};
use tokio::time::sleep;

use ringmain_base::limits::SECURITY_CHANGES_PER_REQUEST_MAX;
use ringmain_cluster::ControlHandle;
use ringmain_cluster::controller::delegation_tokens::TokenCommand;
use ringmain_engine::replica_manager::clock::ClusterClock;
use ringmain_security::delegation::{SECRET_KEY, TokenAuthority};
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;

/// Runs until it is dropped.
pub(super) async fn maintain(
    state: &AdminState,
    security: &NodeSecurity,
    control: &ControlHandle,
    clock: &ClusterClock,
    expiry_interval: Duration,
) -> Infallible {
    let secret_id = security.token_authority().map(TokenAuthority::secret_id);
    tokio::select! {
        never = run_expiry(state, control, clock, expiry_interval) => never,
        never = warn_of_other_secrets(state, secret_id), if state.has_broker_role() => never,
    }
}

/// Only the active controller removes tokens, and it needs no secret to do so. An expired token is unusable even before
/// its removal.
async fn run_expiry(
    state: &AdminState,
    control: &ControlHandle,
    clock: &ClusterClock,
    interval: Duration,
) -> Infallible {
    loop {
        remove_expired(state, control, clock.time_range().earliest.0).await;
        sleep(interval).await;
    }
}

async fn remove_expired(state: &AdminState, control: &ControlHandle, now_ms: i64) {
    let count_expired = || {
        let image = state.image();
        let tokens = image.security().tokens.iter();
        tokens.filter(|it| it.has_expired(now_ms)).count()
    };
    let is_controller = || {
        let cluster = state.cluster();
        cluster.is_none_or(|it| it.quorum.controller == Some(state.node_id().0))
    };
    let count = count_expired();
    if count == 0 || !is_controller() {
        return;
    }
    for _ in 0..count.div_ceil(SECURITY_CHANGES_PER_REQUEST_MAX) {
        let command = TokenCommand::RemoveExpired { now_ms };
        if let Err(error) = control.change_tokens(command).await {
            return warn!(%error, "cannot remove expired delegation tokens; the next check tries again");
        }
    }
    info!(target: "audit", count, "removed expired delegation tokens");
}

/// Warns when the cluster begins to have tokens that cannot log in at this broker.
async fn warn_of_other_secrets(state: &AdminState, secret_id: Option<u16>) -> Infallible {
    let (mut seen, mut had_any) = (Arc::default(), false);
    loop {
        let changed = state.changed();
        let tokens = Arc::clone(&state.image().security().tokens);
        if !Arc::ptr_eq(&tokens, &seen) {
            let has_any = tokens.iter().any(|it| Some(it.secret_id) != secret_id);
            if has_any && !had_any {
                let problem = secret_id.map_or("is not set", |_| "differs from their issuer's");
                warn!(
                    "some delegation tokens cannot log in at this broker, because its `{SECRET_KEY}` {problem}; give all brokers the same"
                );
            }
            (seen, had_any) = (tokens, has_any);
        }
        changed.await;
    }
}
