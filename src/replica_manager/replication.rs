//! The regular round over a core's replicas: ISR changes for leaders, fetchers and log starts for followers.

use std::time::Duration;

use tracing::warn;

use super::{Replica, ReplicaManager};
use crate::base::{NodeId, Offset};
use crate::cluster::MetadataImage;
use crate::cluster::reports::IsrChange;
use crate::config::cluster::ClusterConfig;
use crate::io::local::Permit;
use crate::io::runtime::{Runtime, Task};

const LOGGER: &str = "ringmain::shard::replication::upkeep";

const CHECKPOINT_RETRY_PAUSE: Duration = Duration::from_secs(5);

impl<R: Runtime> ReplicaManager<R> {
    /// Returns the changes that the leaders propose. `visit` gets each replicated partition first, with the node that it is
    /// to fetch from.
    pub async fn tick_replication(
        &self,
        image: &MetadataImage,
        config: &ClusterConfig,
        mut visit: impl FnMut(&Replica<R>, Option<NodeId>),
    ) -> Vec<IsrChange> {
        let (mut isr_changes, mut log_starts) = (Vec::new(), Vec::new());
        for (_, replica) in self.online() {
            if replica.is_sole_replica() {
                continue;
            }
            replica.set_announces_commits(config.has_rack_selector);
            let leader = replica.leader().filter(|_| !replica.is_leader());
            visit(&replica, leader);
            isr_changes.extend(replica.tick(image, config.replica_lag_max, R::now()));
            if leader.is_some() {
                log_starts.extend(replica.follow_log_start().map(|start| (replica, start)));
            }
            R::yield_if_needed().await;
        }
        if !log_starts.is_empty()
            && let Some(permit) = self.0.saving_log_starts.try_acquire(1)
        {
            R::spawn(self.clone().save_log_starts(log_starts, permit)).detach();
        }
        isr_changes
    }

    async fn save_log_starts(self, starts: Vec<(Replica<R>, Offset)>, _permit: Permit) {
        let keys: Vec<_> = starts
            .iter()
            .map(|(partition, _)| partition.key())
            .collect();
        match self.give_up_segments(&keys).await {
            Ok(()) => starts
                .iter()
                .for_each(|(partition, start)| partition.log_start_saved(*start)),
            Err(error) => {
                warn!(target: LOGGER, %error, "cannot write the checkpoint with the followers' log starts; retrying");
                R::sleep(CHECKPOINT_RETRY_PAUSE).await;
            }
        }
    }
}
