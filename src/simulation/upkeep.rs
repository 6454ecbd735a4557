//! A broker's background work: ISR changes, log starts, checkpoints, retention, compaction and moves between cores.

use std::rc::Rc;
use std::time::Duration;

use super::broker::{Broker, Replica};
use super::network::Message;
use crate::io::local::Semaphore;
use crate::partition::Partition;
use crate::storage::log_manager::{PartitionKey, moves_of};

const TICK_MS: u64 = 200;
const MOVE_TIMEOUT_MS: u64 = 500;

impl Broker {
    pub fn start_upkeep(self: &Rc<Self>) {
        self.spawn(Self::tick_replicas);
        self.spawn(Self::clean_logs);
        self.spawn(Self::repair_replicas);
        if self.world.plan.is_tiered {
            self.start_tiering();
        }
    }

    async fn tick_replicas(self: Rc<Self>) {
        let (world, checkpointing) = (&self.world, Semaphore::new(1));
        let lag_max = Duration::from_millis(world.plan.replica_lag_ms_max);
        loop {
            let (image, mut changes) = (self.image(), Vec::new());
            for replica in self.replicas() {
                self.update_cut_off(&replica);
                if let Some(leader) = replica.leader().filter(|_| !replica.is_leader()) {
                    world.ping(self.node, leader);
                }
                changes.extend(replica.tick(&image, lag_max, world.clock.now()));
                self.wake_fetcher(replica.key());
                if let Some(start) = replica.follow_log_start()
                    && let Some(permit) = checkpointing.try_acquire(1)
                {
                    self.spawn(async move |this| {
                        this.save_log_start(&replica).await;
                        replica.log_start_saved(start);
                        drop(permit);
                    });
                }
            }
            if self.coordinators.has_cut_off_changed.take() {
                self.host_coordinators();
            }
            if !changes.is_empty() {
                world.send(self.node, self.node, Message::IsrChanges(changes));
            }
            for core in self.cores() {
                if let Some(commit_log) = core.storage.commit_log() {
                    // Two of three seconds, at another time on each node.
                    let second = world.clock.now_ms() / 1_000 + self.node.0 as u64;
                    commit_log.force_overload(!second.is_multiple_of(3));
                }
                let backlog = &core.storage.backlog;
                for (bytes, event) in [
                    (&backlog.fetched_bytes, "read from the backlog"),
                    (&backlog.written_back_bytes, "write-back"),
                ] {
                    if bytes.get() > 0 {
                        world.trace.count(self.node, event);
                    }
                }
                core.logs.tick(world.clock.timestamp());
                self.update_admission(&core);
            }
            self.process
                .timeout(TICK_MS, self.image_changed.notified())
                .await;
        }
    }

    pub fn update_cut_off(&self, replica: &Replica) {
        let is_cut_off = self.follower_contacts.borrow().is_cut_off(
            self.control.quorum_contact(),
            &self.image(),
            (replica.key(), self.node),
            self.world.clock.now(),
        );
        if replica.set_cut_off(is_cut_off) {
            self.coordinators.has_cut_off_changed.set(true);
            if is_cut_off {
                self.world.trace.count(self.node, "leader cut off");
            }
        }
    }

    async fn clean_logs(self: Rc<Self>) {
        let world = &self.world;
        loop {
            self.process.sleep(300 + world.below(1_000)).await;
            for replica in self.replicas() {
                world.observe(&self);
                world
                    .machine(self.node)
                    .high_watermarks
                    .borrow_mut()
                    .insert(replica.key(), replica.high_watermark_to_save());
                let local = replica.apply_local_retention(false, world.clock.timestamp());
                let local = local.await;
                let (start, dropped_below) = (replica.log_start(), replica.dropped_below());
                let expired = replica.apply_retention(world.clock.timestamp()).await;
                if replica.is_leader() && replica.log_start() > start {
                    world.trace.count(self.node, "retention");
                    // A replica that is being closed is no longer observed.
                    let mut history = world.history(replica.key());
                    history.log_start = history.log_start.max(replica.log_start());
                }
                if replica.has_old_segments() || world.percent(25) {
                    self.save_log_start(&replica).await;
                }
                match local
                    .and(expired)
                    .and(replica.compact(64, world.clock.timestamp()).await)
                {
                    Ok(None) => {}
                    Ok(Some(_)) if replica.dropped_below() > dropped_below => {
                        world.trace.count(self.node, "tombstone or marker dropped")
                    }
                    Ok(Some(_)) => world.trace.count(self.node, "compaction"),
                    // A truncation, move or shutdown interrupts them.
                    Err(error) => world
                        .trace
                        .log(self.node, format_args!("cleaning failed: {error}")),
                }
            }
        }
    }

    /// Writes a checkpoint. The segments below the log start go some time later.
    pub async fn save_log_start(self: &Rc<Self>, replica: &Replica) {
        let (key, start) = (replica.key(), replica.log_start());
        let Some(core) = self.core_of(key) else {
            return;
        };
        let has_flushed = replica.log().last_checkpoint().flushed_offset.0 > 0;
        let written = core.logs.write_checkpoint().await;
        if core.logs.has_failed() {
            return;
        }
        written.unwrap();
        let has_flushed = has_flushed && self.world.dir_of(self.node, key) == core.dir;
        self.world
            .machine(self.node)
            .checkpointed
            .borrow_mut()
            .extend(has_flushed.then_some(key));
        self.spawn(async move |this| {
            this.process.sleep(this.world.below(300)).await;
            if let Some(replica) = this.replica(key)
                && let Err(error) = replica.remove_old_segments(start).await
            {
                this.world
                    .trace
                    .log(this.node, format_args!("removing segments failed: {error}"));
            }
        });
    }

    /// Moves a replica to another core. `None` if it stays, as a coordinator's does.
    pub async fn move_replica(&self, key: PartitionKey) -> Option<()> {
        self.own_id().filter(|_| !self.world.is_internal(key))?;
        let _lock = self.placement_lock.acquire(1).await;
        let (replica, from) = self.replica(key).zip(self.core_of(key))?;
        let to = self
            .cores()
            .into_iter()
            .find(|core| core.dir == from.dir && !Rc::ptr_eq(&core.logs, &from.logs))?;
        let home = self.home_of(key)?;
        to.logs.expect_guests(home.position).await.unwrap();
        let _segments = self
            .process
            .timeout(MOVE_TIMEOUT_MS, replica.keep_segments())
            .await?;
        if from.admission.borrow().awaits_retry(key) {
            self.world
                .trace
                .count(self.node, "move refused for a retry");
            return None;
        }
        self.calls.close();
        let moves = moves_of(replica.log()) + 1;
        let parts = self
            .process
            .timeout(MOVE_TIMEOUT_MS, replica.take_apart())
            .await;
        self.calls.open();
        let parts = parts?.ok()?;
        from.logs.depart(key);
        let moved = Rc::new(Partition::of_parts(
            &to.storage,
            self.setup(&to, key, moves),
            parts,
        ));
        self.host(&to, &moved);
        to.logs.adopt(key, moved);
        self.routing.moved_to.borrow_mut().insert(key, to);
        self.world.trace.count(self.node, "core move");
        Some(())
    }
}
