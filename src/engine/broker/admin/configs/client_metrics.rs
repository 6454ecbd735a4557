//! Config requests for client metrics subscriptions.

use super::{Refusal, RequestedChange, invalid_request, refused};
use crate::broker::admin::AdminAccess;
use ringmain_cluster::controller::ConfigEdit;
use ringmain_cluster::controller::named_configs::Named;
use ringmain_config::client_metrics::{self, Subscription};
use ringmain_config::{AlterError, Entries};

/// The config source of a subscription's override.
pub(super) const SOURCE: i8 = 7;

const NAME_BYTES_MAX: usize = 255;

pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        _ => invalid_request(format!(
            "The name of a client metrics subscription must have 1 to {NAME_BYTES_MAX} bytes."
        )),
    }
}

/// Validates the change on a worker thread first, so that neither a shard nor the quorum thread compiles its patterns.
pub(super) async fn edit(
    broker: &AdminAccess,
    name: &str,
    requested_change: RequestedChange,
) -> Result<ConfigEdit, Refusal> {
    check_name(name)?;
    let present = Named::ClientMetrics
        .overrides(&broker.image(), name)
        .clone();
    let trial = move || {
        Subscription::compile(&altered(&present, &requested_change)?).map(|_| requested_change)
    };
    let requested_change = broker.run(trial).await?;
    Ok(ConfigEdit::from_fn(move |present| {
        altered(present, &requested_change).map_err(refused)
    }))
}

fn altered(present: &Entries, requested_change: &RequestedChange) -> Result<Entries, AlterError> {
    match requested_change {
        RequestedChange::Replace(given) => client_metrics::replace(given),
        RequestedChange::Change(changes) => client_metrics::alter(present, changes),
    }
}
