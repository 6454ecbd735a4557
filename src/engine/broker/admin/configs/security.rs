//! Tests a change of certificates or users before it is stored, because a node with broken settings cannot start or
//! join.

use std::sync::Arc;

use super::{BROKER, Refusal, RequestedChange, alter_broker};
use crate::broker::admin::AdminAccess;
use ringmain_base::NodeId;
use ringmain_cluster::image::{MetadataImage, Registration};
use ringmain_cluster::{ControllerError, ControllerErrorKind};
use ringmain_config::alter::BrokerScope;
use ringmain_config::{BrokerSettings, Endpoint, Entries};
use ringmain_security::dry_run::ListenerAddresses;

/// Returns this broker's settings after the change, if the change affects TLS or SASL and is otherwise valid.
pub(super) fn proposed_settings(
    broker: &AdminAccess,
    kind: i8,
    name: &str,
    requested_change: &RequestedChange,
) -> Option<BrokerSettings> {
    if kind != BROKER || !broker.security().has_secured_listener() {
        return None;
    }
    let scope = BrokerScope::of_resource(name, broker.node_id().0).ok()?;
    let is_concerned = match requested_change {
        RequestedChange::Replace(_) => true,
        RequestedChange::Change(changes) => changes.iter().any(|it| is_security_key(&it.name)),
    };
    if !is_concerned || scope != BrokerScope::ThisBroker {
        return None;
    }
    let config = broker.config();
    let altered = alter_broker(
        &config,
        scope,
        &config.settings.dynamic_broker_entries,
        requested_change,
    )
    .ok()?;
    Some(BrokerSettings {
        dynamic_broker_entries: altered.entries,
        ..config.settings.clone()
    })
}

pub(super) async fn check(broker: &AdminAccess, settings: BrokerSettings) -> Result<(), Refusal> {
    let security = Arc::clone(broker.security());
    let (present, peers) = (broker.config(), peer_addresses(broker));
    let check = move || security.check(&present.settings, &settings, peers.as_ref());
    let checked = broker.run(check).await;
    checked.map_err(|error| Refusal::invalid(&error.0))
}

/// Returns the addresses of the controller listener and the inter-broker listener, or `None` on a single node.
fn peer_addresses(broker: &AdminAccess) -> Option<[ListenerAddresses; 2]> {
    let (image, own) = (broker.image(), broker.node_id());
    let addresses = |select: fn(&Registration) -> Option<Endpoint>,
                     is_peer: fn(&MetadataImage, NodeId) -> bool| {
        let address_of = |node| select(image.registration(node)?);
        let others = image.nodes();
        let others = others.filter(|it| *it != own && is_peer(&image, *it));
        Some(ListenerAddresses {
            own: address_of(own)?,
            others: others
                .filter_map(|it| Some((it, address_of(it)?)))
                .collect(),
        })
    };
    Some([
        addresses(|it| it.controller.clone(), MetadataImage::is_in_service)?,
        addresses(|it| Some(it.inter_broker.clone()), MetadataImage::is_active)?,
    ])
}

/// Only a node itself can test its TLS and SASL settings. While it is down, they may be deleted, because they may be
/// what prevents it from starting.
pub(super) fn check_for_other_node(
    is_in_service: bool,
    present: &Entries,
    altered: &Entries,
) -> Result<(), ControllerError> {
    let mut kept = altered.iter().filter(|(key, _)| is_security_key(key));
    let only_deletes = kept.all(|(key, value)| present.get(key) == Some(value));
    if are_same(present, altered) || (only_deletes && !is_in_service) {
        return Ok(());
    }
    Err(ControllerErrorKind::InvalidRequest.with(
        "A node must try out its TLS and SASL settings itself; send the change to that node. While it is down, they can only be deleted.",
    ))
}

/// Whether both have the same TLS and SASL settings.
pub(super) fn are_same(first: &Entries, second: &Entries) -> bool {
    let is_wanted = |(key, _): &(&String, &String)| is_security_key(key);
    first
        .iter()
        .filter(is_wanted)
        .eq(second.iter().filter(is_wanted))
}

fn is_security_key(key: &str) -> bool {
    key.contains("ssl.") || key.contains("sasl.")
}
