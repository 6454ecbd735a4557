//! Leader hints for clients that sent a request to the wrong node (KIP-951).

use std::rc::Rc;
use std::sync::Arc;

use super::errors::ResponseError;
use super::view::ClusterView;
use super::{Broker, find_topic};
use crate::shard::Shard;
use ringmain_base::PartitionIndex;
use ringmain_protocol::leader_hints::{LeaderHints, NodeEndpoint};
use ringmain_protocol::produce::TopicRef;

/// Kept until the response is built, because an election may happen while the request waits.
pub(super) struct Redirects {
    shard: Rc<Shard>,
    listener: Option<Rc<str>>,
}

impl Redirects {
    pub fn new(broker: &Broker) -> Self {
        Self {
            shard: Rc::clone(&broker.shard),
            listener: broker.listener.clone(),
        }
    }

    /// Returns the topic's name for error messages. An unknown topic is identified as in the request.
    pub fn topic_name(&self, topic: &TopicRef) -> String {
        match topic {
            TopicRef::Name(name) => name.clone(),
            TopicRef::Id(id) => match self.shard.image().topic_by_id(*id) {
                Some(topic) => topic.name.to_string(),
                None => id.to_string(),
            },
        }
    }

    /// `partitions` are those of a response, in its order, with their error codes.
    pub fn hints<'a>(
        &self,
        partitions: impl Iterator<Item = (&'a TopicRef, PartitionIndex, i16)>,
    ) -> LeaderHints {
        let codes = [
            ResponseError::NotLeaderOrFollower.code(),
            ResponseError::FencedLeaderEpoch.code(),
        ];
        let replicas = self.shard.replicas();
        // Use the replicas' image: requests fail as soon as the replicas have a new image, before it is published to
        // requests.
        let view = std::cell::LazyCell::new(|| ClusterView {
            image: Arc::new(replicas.image()),
            listener: self.listener.as_deref(),
            shard: Some(&self.shard),
        });
        let mut hints = LeaderHints::default();
        for (place, (topic, index, code)) in partitions.enumerate() {
            if codes.contains(&code)
                && let Some(topic) = find_topic(&view.image, topic)
                && let Some(partition) = topic.partition(index)
                && !self.shard.peers().is_cut_off(topic.key(index))
                && let Ok(leader) = view.leader(topic.key(index), partition)
                && let Some(leader) = view.live_broker(leader)
            {
                hints
                    .leaders
                    .insert(place, (leader.id, partition.leader_epoch));
                hints.endpoints.insert(
                    leader.id,
                    NodeEndpoint {
                        host: leader.host,
                        port: leader.port,
                        rack: leader.rack,
                    },
                );
            }
        }
        hints
    }
}
