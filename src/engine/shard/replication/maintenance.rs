//! Runs the replicas' periodic round, with a fetcher for each leader that they follow and each of their disks.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use ringmain_base::log::{info, warn};

use super::fetcher::FetcherHandle;
use super::{ClusterLink, live_epoch};
use crate::partition::Partition;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::shard::core::Shard;
use crate::shard::messages::ShardDisk;
use ringmain_base::NodeId;
use ringmain_io::executor;

/// Also the precision of a request's timeout, and the most by which an idle follower's high watermark lags.
const TICK: Duration = Duration::from_millis(200);

/// Runs until the task is dropped, which stops the fetchers.
pub(crate) async fn replicate(shard: Rc<Shard>, link: ClusterLink) {
    let config = shard.replicas().config().cluster.clone();
    let quorum_contact = &shard.peers().quorum_contact;
    quorum_contact.get_or_init(|| Arc::clone(&link.quorum_contact));
    let partitions = shard.replicas().clone();
    let _saving =
        executor::spawn_local(async move { partitions.run_high_watermark_checkpoints().await });
    let mut fetchers = BTreeMap::new();
    let mut was_cut_off = false;
    let mut were_silent: Vec<NodeId> = Vec::new();
    loop {
        let image_changed = shard.peers().image_changed.notified();
        let image = shard.image();
        // Idle replicas do not notice a lost quorum or a silent leader by themselves. While its leader is silent, a
        // follower stays in the round.
        let mut silent = shard.replicas().followed_leaders();
        silent.retain(|leader| !shard.has_leader_contact(*leader));
        if shard.has_lost_quorum() || silent.iter().any(|it| !were_silent.contains(it)) {
            shard.replicas().tick_all_next();
        }
        were_silent = silent;
        let mut cut_off = 0;
        let visit = |partition: &Rc<Partition<ShardDisk>>, leader: Option<NodeId>| {
            let key = partition.key();
            shard.replicas().observe(key, ReplicaEvent::Ticked);
            shard.update_cut_off(key, partition);
            cut_off += usize::from(partition.is_cut_off());
            if let Some((leader, dir)) = leader.zip(shard.replicas().dir_with(key)) {
                if !shard.has_leader_contact(leader) {
                    partition.notify_consumers();
                }
                // A leader that has restarted gets a new connection at once.
                let id = (leader, live_epoch(&image, leader), dir);
                let start = || FetcherHandle::start(&shard, leader, dir);
                fetchers.entry(id).or_insert_with(start).follow(key);
            }
        };
        let isr_changes = shard
            .replicas()
            .tick_replication(&image, &config, visit)
            .await;
        shard.replicas().end_round(shard.id(), &image);
        let followed = shard.replicas().followed_leaders();
        fetchers.retain(|(leader, epoch, _), _| {
            followed.contains(leader) && *epoch == live_epoch(&image, *leader)
        });
        if shard.peers().has_cut_off_changed.take() {
            shard.host_coordinators(&shard.image());
        }
        if std::mem::replace(&mut was_cut_off, cut_off > 0) != was_cut_off {
            log_cut_off(&shard, cut_off);
        }
        if !isr_changes.is_empty() {
            // Leaders resend changes that get no result.
            let _ = link.isr_changes.try_send(isr_changes);
        }
        or(image_changed, executor::tick(TICK)).await;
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
