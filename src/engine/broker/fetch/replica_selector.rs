//! Sends consumers to an in-sync replica in their own rack (KIP-392).

use super::Part;
use super::resolution::Access;
use crate::broker::Broker;
use crate::partition::state::Isolation;
use crate::shard::messages::ReadItem;
use crate::shard::reads::PartitionRead;
use crate::shard::replication::follower_reads::SelectReplica;
use ringmain_base::NodeId;
use ringmain_protocol::fetch::FetchRequest;

const FOLLOWER_READS_FROM: i16 = 11;

/// Returns the consumer's rack, possibly empty, if followers may serve the consumer.
pub(crate) fn client_rack(request: &FetchRequest, version: i16) -> Option<&str> {
    (version >= FOLLOWER_READS_FROM && request.replica_id < 0).then_some(&request.rack_id)
}

/// Returns the brokers to which this broker may redirect a consumer in `rack`.
pub(crate) fn nearby_brokers(broker: &Broker, rack: &str) -> Vec<NodeId> {
    if !broker.has_rack_selector || rack.is_empty() || broker.config().rack.as_deref() == Some(rack)
    {
        return Vec::new();
    }
    let view = broker.view();
    let in_rack = view
        .image
        .brokers()
        .filter(|it| it.rack.as_deref() == Some(rack));
    in_rack
        .map(|it| it.id)
        .filter(|it| view.is_live(*it))
        .collect()
}

/// A partition that gets a preferred replica gets no records.
pub(crate) async fn select(broker: &Broker, access: &Access, parts: &mut [Part]) {
    let image = broker.image();
    let has_candidate = |item: &ReadItem| access.has_nearby_replica(&image, item.key);
    let (items, parts): (Vec<ReadItem>, Vec<&mut Part>) = parts
        .iter_mut()
        .filter_map(|part| Some((part.item.filter(has_candidate)?, part)))
        .unzip();
    let call = SelectReplica(access.nearby.clone());
    let selected = broker.shard.mailbox().fan_out(call, items).await.await;
    for (part, selected) in parts.into_iter().zip(selected) {
        if let Some((node, info)) = selected {
            part.preferred_replica = Some(node);
            part.found = Some(Ok(PartitionRead::empty(
                info,
                Isolation::HighWatermark,
                false,
            )));
        }
    }
}
