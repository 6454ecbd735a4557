//! Sends consumers to an in-sync replica in their own rack (KIP-392).

use std::collections::BTreeMap;

use super::Broker;
use super::errors::ResponseError;
use crate::base::NodeId;
use crate::partition::replica::ReadInfo;
use crate::protocol::fetch::FetchRequest;
use crate::shard::follower_reads::SelectReplica;
use crate::shard::messages::ReadItem;

const FOLLOWER_READS_FROM: i16 = 11;

/// By the partition's position in the fetch.
pub(super) type PreferredReplicas = BTreeMap<usize, (NodeId, ReadInfo)>;

/// The rack, perhaps empty, of a consumer that followers may serve. One that names a rack is served without a selector
/// too, because its leader may have one.
pub(super) fn client_rack(broker: &Broker, request: &FetchRequest, version: i16) -> Option<String> {
    let is_consumer = version >= FOLLOWER_READS_FROM && request.replica_id < 0;
    (is_consumer && (broker.has_rack_selector || !request.rack_id.is_empty()))
        .then(|| request.rack_id.clone())
}

pub(super) async fn select(
    broker: &Broker,
    rack: &str,
    places: &[Result<ReadItem, ResponseError>],
) -> PreferredReplicas {
    if !broker.has_rack_selector || rack.is_empty() || broker.config().rack.as_deref() == Some(rack)
    {
        return PreferredReplicas::new();
    }
    let view = broker.view();
    let in_rack = view
        .image
        .brokers()
        .filter(|it| it.rack.as_deref() == Some(rack));
    let nodes: Vec<NodeId> = in_rack
        .map(|it| it.id)
        .filter(|it| view.is_live(*it))
        .collect();
    let has_candidate = |item: &ReadItem| {
        view.image
            .partition(item.key)
            .is_some_and(|(_, it)| it.isr.iter().any(|node| nodes.contains(node)))
    };
    let (positions, items): (Vec<usize>, Vec<ReadItem>) = places
        .iter()
        .enumerate()
        .filter_map(|(position, place)| Some((position, place.ok().filter(has_candidate)?)))
        .unzip();
    let selected = broker
        .shard
        .fan_out(SelectReplica(nodes), items)
        .await
        .await;
    positions
        .into_iter()
        .zip(selected)
        .filter_map(|(position, it)| Some((position, it?)))
        .collect()
}
