//! A broker's repairs, driven as a shard drives them.

use std::rc::Rc;

use super::broker::{Broker, Core};
use super::disks::path_of;
use crate::storage::log_manager::Found;

const INTERVAL_MS: u64 = 300;

impl Broker {
    pub async fn repair_replicas(self: Rc<Self>) {
        for core in self.cores() {
            core.repairs.resume().await;
        }
        loop {
            self.process.sleep(INTERVAL_MS).await;
            if self.own_id().is_none() {
                continue;
            }
            for core in self.cores() {
                core.storage.check_space(path_of(core.dir), 0).await;
                core.repairs.verify_suspects(async |_| ()).await;
                if core.repairs.release_copies(&self.image()).await > 0 {
                    self.world.trace.count(self.node, "damaged copy deleted");
                }
                self.rebuild_due(&core).await;
            }
            if self.world.percent(self.world.plan.scrub_percent) {
                self.scrub().await;
            }
        }
    }

    pub async fn scrub(&self) {
        for core in self.cores() {
            core.repairs
                .scrub(async |_| self.process.sleep(1).await)
                .await;
        }
        for replica in self.replicas() {
            assert!(
                !replica.log().is_damaged()
                    || self.world.has_damaged_segment(self.node, replica.key()),
                "node {} takes an intact replica for damaged",
                self.node
            );
        }
    }

    async fn rebuild_due(self: &Rc<Self>, core: &Core) {
        let _lock = self.placement_lock.acquire(1).await;
        let (world, image, machine) = (&self.world, self.image(), self.world.machine(self.node));
        for key in core.repairs.due(&image, world.clock.now()) {
            assert!(
                self.replica(key).is_none_or(|it| !it.is_diverged())
                    || world.trace.count_of("foreign disk") > 0,
                "node {} takes its replica for one of another history",
                self.node
            );
            self.hosted.borrow_mut().remove(&key);
            assert!(
                core.repairs
                    .set_aside(key, &world.topic_name(key), world.clock.now())
                    .await
            );
            assert!(
                machine.damaged.get().is_some() || world.trace.count_of("offline replica") > 0,
                "node {} rebuilds an intact replica",
                self.node
            );
            world.trace.count(self.node, "rebuild");
            machine.damaged.take();
            self.open(core, key, &mut Found::default()).await;
            let replica = self.replica(key).expect("an empty replica opens");
            self.follow(&replica, &image).await;
        }
    }
}
