//! Tries a change of certificates or users before it is stored, because a node cannot start with one that fails.

use std::sync::Arc;

use super::{BROKER, Refusal, Wish, alter_broker};
use crate::broker::Broker;
use crate::broker::errors::ResponseError;
use crate::config::BrokerSettings;
use crate::config::alter::BrokerScope;
use crate::io::workers::{self, Lane};

/// This broker's settings after the change, if that concerns TLS or SASL and is otherwise valid.
pub(super) fn proposed_settings(
    broker: &Broker,
    kind: i8,
    name: &str,
    wish: &Wish,
) -> Option<BrokerSettings> {
    if kind != BROKER || !broker.shard().security().has_secured_listener() {
        return None;
    }
    let scope = BrokerScope::of_resource(name, broker.node_id().0).ok()?;
    let is_security_key = |key: &str| key.contains("ssl.") || key.contains("sasl.");
    let is_concerned = match wish {
        Wish::Replace(_) => true,
        Wish::Change(changes) => changes.iter().any(|it| is_security_key(&it.name)),
    };
    if !is_concerned || scope != BrokerScope::ThisBroker {
        return None;
    }
    let config = broker.config();
    let altered = alter_broker(
        &config,
        scope,
        &config.settings.dynamic_broker_entries,
        wish,
    )
    .ok()?;
    Some(BrokerSettings {
        dynamic_broker_entries: altered.entries,
        ..config.settings.clone()
    })
}

pub(super) async fn check(broker: &Broker, settings: BrokerSettings) -> Result<(), Refusal> {
    let security = Arc::clone(broker.shard().security());
    let checked = workers::run(Lane::Long, move || security.check(&settings)).await;
    checked.map_err(|error| (ResponseError::InvalidRequest, error.0))
}
