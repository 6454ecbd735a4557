//! The regular round over a shard's replicas: fetchers for followers, ISR changes for leaders, log starts.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use tracing::{info, warn};

use super::fetcher::FetcherHandle;
use super::{ClusterLink, live_epoch};
use crate::base::Offset;
use crate::base::time::monotonic_now;
use crate::io::executor;
use crate::io::local::{Permit, Semaphore};
use crate::partition::Partition;
use crate::shard::core::Shard;
use crate::shard::messages::ShardDisk;

/// Also the precision of a request's timeout, and the most by which an idle follower's high watermark lags.
const TICK: Duration = Duration::from_millis(200);
const CHECKPOINT_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs until the task is dropped, which stops the fetchers.
pub(crate) async fn replicate(shard: Rc<Shard>, link: ClusterLink) {
    let config = shard.partitions().config().cluster();
    let lag_max = config.replica_lag_max;
    let quorum_contact = &shard.peers().quorum_contact;
    quorum_contact.get_or_init(|| Arc::clone(&link.quorum_contact));
    let partitions = shard.partitions().clone();
    let _saving =
        executor::spawn_local(async move { partitions.keep_saving_high_watermarks().await });
    let checkpointing = Semaphore::new(1);
    let mut fetchers = BTreeMap::new();
    let mut was_cut_off = false;
    loop {
        let image_changed = shard.peers().image_changed.notified();
        let image = shard.image();
        let mut unused = std::mem::take(&mut fetchers);
        let (mut isr_changes, mut log_starts) = (Vec::new(), Vec::new());
        let mut cut_off = 0;
        for (key, partition) in shard.partitions().online() {
            if partition.is_sole_replica() {
                continue;
            }
            partition.set_announces_commits(config.has_rack_selector);
            shard.update_cut_off(key, &partition);
            cut_off += usize::from(partition.is_cut_off());
            isr_changes.extend(partition.tick(&image, lag_max, monotonic_now()));
            if let Some(leader) = partition.leader().filter(|_| !partition.is_leader()) {
                if !shard.hears_leader(leader) {
                    partition.notify_consumers();
                }
                // A leader that has restarted gets a new connection at once.
                let id = (leader, live_epoch(&image, leader));
                let start = || {
                    unused
                        .remove(&id)
                        .unwrap_or_else(|| FetcherHandle::start(&shard, leader))
                };
                fetchers.entry(id).or_insert_with(start).follow(key);
                log_starts.extend(partition.follow_log_start().map(|start| (partition, start)));
            }
            executor::yield_if_needed().await;
        }
        drop(unused);
        if shard.peers().has_cut_off_changed.take() {
            shard.host_coordinators(&shard.image());
        }
        if std::mem::replace(&mut was_cut_off, cut_off > 0) != was_cut_off {
            log_cut_off(&shard, cut_off);
        }
        if !isr_changes.is_empty() {
            // Leaders repeat what gets no result.
            let _ = link.isr_changes.try_send(isr_changes);
        }
        if !log_starts.is_empty()
            && let Some(permit) = checkpointing.try_acquire(1)
        {
            executor::spawn_local(save_log_starts(Rc::clone(&shard), log_starts, permit)).detach();
        }
        or(image_changed, executor::sleep(TICK)).await;
    }
}

fn log_cut_off(shard: &Shard, partitions: usize) {
    let shard = shard.id().0;
    if partitions == 0 {
        info!(shard, "no longer cut off from the quorum and the followers");
    } else {
        warn!(
            shard,
            partitions,
            "cut off from the quorum and the followers: refusing writes and sending clients to other brokers; \
             check the network and the other nodes"
        );
    }
}

async fn save_log_starts(
    shard: Rc<Shard>,
    starts: Vec<(Rc<Partition<ShardDisk>>, Offset)>,
    _permit: Permit,
) {
    let keys: Vec<_> = starts
        .iter()
        .map(|(partition, _)| partition.key())
        .collect();
    match shard.partitions().give_up_segments(&keys).await {
        Ok(()) => starts
            .iter()
            .for_each(|(partition, start)| partition.log_start_saved(*start)),
        Err(error) => {
            warn!(%error, "cannot write the checkpoint with the followers' log starts; retrying");
            executor::sleep(CHECKPOINT_RETRY_PAUSE).await;
        }
    }
}
