//! The interface from a [`ReplicaManager`] to the core that runs it, and the steps that involve the node's other cores.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::ReplicaManager;
use crate::partition::gap_copy::{GapRequest, GapResponse};
use crate::partition::tier::{TierHost, Tiering};
use ringmain_base::{NodeId, PartitionKey, ShardId};
use ringmain_cluster::MetadataImage;
use ringmain_io::executor;
use ringmain_io::ring::across_threads;

/// How long a core waits for the other cores to open their replicas, before it exposes the replicas to clients.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(1);

/// The shard, which is a layer above.
pub trait Core: Sized + 'static {
    type TierHost: TierHost;

    fn replicas(&self) -> &ReplicaManager;
    /// `None` on a node without an object store.
    fn tier(&self) -> Option<&Tiering<Self::TierHost>>;
    /// Whether this node is in contact with `leader`, so that its followers here may serve consumers.
    fn has_leader_contact(&self, leader: NodeId) -> bool;
    /// Returns the image that requests see.
    fn image(&self) -> Arc<MetadataImage>;
    /// Runs [`ReplicaManager::apply`], and updates everything else that depends on the settings.
    async fn open_partitions(&self, image: &Arc<MetadataImage>);
    /// Publishes the image to requests.
    fn publish_image(&self, image: &Arc<MetadataImage>);
    /// Loads and unloads coordinators after a change of the partitions that this core can write to.
    fn host_coordinators(&self);
    /// Queues a job on any core, behind the calls in its mailbox. A stopping core drops the job.
    fn send_job(&self, to: ShardId, job: impl FnOnce(&Rc<Self>) + Send + 'static);
    /// Makes the followers that have moved to this core fetch immediately.
    fn wake_followers(&self);
    /// Resolves when no batch for the partition waits for its transaction coordinator.
    async fn verifications_ended(&self, key: PartitionKey);
    /// Resolves when no batch for the partition waits for a worker thread.
    async fn validations_ended(&self, key: PartitionKey);
    /// Sends a departing partition's share-partitions ahead of it.
    async fn pass_on_shares(&self, key: PartitionKey, to: ShardId);
    /// Queries another node's replica about a gap. Returns `None` on a timeout.
    async fn query_gap(self: &Rc<Self>, peer: NodeId, request: GapRequest) -> Option<GapResponse>;

    /// Runs a function on another core. Returns `None` if that core is stopping.
    async fn call<T: Send + 'static>(
        &self,
        to: ShardId,
        call: impl FnOnce(&Rc<Self>) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, reply) = flume::bounded::<Box<dyn Any + Send>>(1);
        self.send_job(to, move |core| drop(sender.try_send(Box::new(call(core)))));
        let output = across_threads(reply.recv_async()).await.ok()?;
        Some(*output.downcast().expect("the output of this call"))
    }

    /// Drops `opened` when this core has opened its replicas. `others` disconnects when all cores have opened theirs.
    async fn follow_image(
        &self,
        image: Arc<MetadataImage>,
        opened: flume::Sender<()>,
        others: flume::Receiver<()>,
    ) {
        let _lock = self.replicas().image_lock().acquire(1).await;
        self.open_partitions(&image).await;
        drop(opened);
        let _ = executor::timeout(OTHERS_TIMEOUT, across_threads(others.recv_async())).await;
        self.publish_image(&image);
    }
}
