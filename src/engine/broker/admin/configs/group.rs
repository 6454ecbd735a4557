//! Config requests for groups.

use std::sync::Arc;

use ringmain_base::log::warn;

use super::{Refusal, RequestedChange, invalid_request, refused};
use ringmain_base::limits::GROUP_TEXT_BYTES_MAX;
use ringmain_cluster::controller::ConfigEdit;
use ringmain_config::{BrokerConfig, group_overrides};

/// The config source of a group's override.
pub(super) const SOURCE: i8 = 8;

pub(super) fn check_id(id: &str) -> Result<(), Refusal> {
    match id.len() {
        1..=GROUP_TEXT_BYTES_MAX => Ok(()),
        _ => invalid_request(format!(
            "A group id must have 1 to {GROUP_TEXT_BYTES_MAX} bytes."
        )),
    }
}

pub(super) fn edit(config: Arc<BrokerConfig>, requested_change: RequestedChange) -> ConfigEdit {
    ConfigEdit::from_fn(move |present| {
        let altered = match &requested_change {
            RequestedChange::Replace(given) => group_overrides::replace(&config.settings, given),
            RequestedChange::Change(changes) => {
                group_overrides::alter(&config.settings, present, changes)
            }
        };
        let altered = altered.map_err(refused)?;
        for warning in altered.warnings {
            warn!("{warning}");
        }
        Ok(altered.entries)
    })
}
