//! The shard as the core that runs a replica manager.

use std::rc::Rc;
use std::sync::Arc;

use super::core::Shard;
use super::replication::messages::{PeerRequest, PeerResponse};
use super::tiering::ShardHost;
use crate::partition::gap_copy::{GapRequest, GapResponse};
use crate::partition::tier::Tiering;
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::core::Core;
use crate::replica_manager::share::ShareHost;
use ringmain_base::{NodeId, PartitionKey, ShardId};
use ringmain_cluster::MetadataImage;

impl Core for Shard {
    type TierHost = ShardHost;

    fn tier(&self) -> Option<&Tiering<ShardHost>> {
        self.tiering().map(Rc::as_ref)
    }

    fn has_leader_contact(&self, leader: NodeId) -> bool {
        self.peers().has_leader_contact(leader)
    }

    fn replicas(&self) -> &ReplicaManager {
        self.replicas()
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.image()
    }

    async fn open_partitions(&self, image: &Arc<MetadataImage>) {
        self.open_partitions(image).await;
    }

    fn publish_image(&self, image: &Arc<MetadataImage>) {
        self.publish_image(image);
    }

    fn host_coordinators(&self) {
        self.coordinators().follow_leadership();
    }

    fn send_job(&self, to: ShardId, job: impl FnOnce(&Rc<Self>) + Send + 'static) {
        let _ = self.mailbox().run_on(to, job);
    }

    fn wake_followers(&self) {
        self.peers().image_changed.notify_all();
    }

    async fn verifications_ended(&self, key: PartitionKey) {
        self.produce_path().verifications_ended(key).await;
    }

    async fn query_gap(self: &Rc<Self>, peer: NodeId, request: GapRequest) -> Option<GapResponse> {
        match self
            .peers()
            .request_peer(peer, PeerRequest::Gap(request))
            .await?
        {
            PeerResponse::Gap(response) => response,
            _ => None,
        }
    }

    async fn validations_ended(&self, key: PartitionKey) {
        self.produce_path().validations_ended(key).await;
    }

    async fn pass_on_shares(&self, key: PartitionKey, to: ShardId) {
        self.send_shares(key, to).await;
    }
}
