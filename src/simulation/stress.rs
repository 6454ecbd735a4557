//! Conditions that a short run would never reach by itself: an overloaded disk, and a full producer budget.

use std::rc::Rc;

use super::broker::Broker;
use ringmain_base::limits::PRODUCER_STATE_BYTES;
use ringmain_engine::shard::Shard;

/// More frequent than a broker's own ticks.
const TICK_MS: u64 = 200;

impl Broker {
    /// Runs on the shard until that stops.
    pub async fn stress(self: Rc<Self>, shard: Rc<Shard>) {
        while !self.is_closing.get() {
            self.tick_storage(&shard).await;
            self.update_admission(&shard);
            self.process.sleep(TICK_MS).await;
        }
    }

    async fn tick_storage(&self, shard: &Shard) {
        let world = &self.world;
        for store in shard.replicas().stores() {
            let backlog = &store.storage.backlog;
            if store.storage.commit_log().is_some() {
                // Overloaded for two seconds in three, at a different phase on each node.
                let second = world.clock.now_ms() / 1_000 + self.node.0 as u64;
                backlog.is_overload_forced.set(!second.is_multiple_of(3));
                (self.disk_with(&store.path))
                    .set_piece_bytes(second.is_multiple_of(2).then_some(4096));
            }
            for (count, event) in [
                (backlog.fetched_bytes.get(), "read from the backlog"),
                (backlog.written_back_bytes.get(), "write-back"),
                (shard.metrics().repair_count(), "damaged copy deleted"),
            ] {
                if count > 0 {
                    world.trace.count(self.node, event);
                }
            }
            store.storage.check_space(&store.path, 0).await;
            if !self.is_closing.get() {
                store.logs.tick(world.clock.timestamp());
            }
        }
    }

    /// Recounts a core's producers. At random, they fill its budget until the next tick.
    fn update_admission(&self, shard: &Shard) {
        let (world, online) = (&self.world, shard.replicas().online());
        let count: usize = online.iter().map(|(_, it)| it.producer_count()).sum();
        let is_full = world.percent(world.plan.full_producer_state_percent);
        let budget_bytes = (count + if is_full { 0 } else { 1_000 }) * PRODUCER_STATE_BYTES;
        let mut admission = shard.replicas().admission();
        if admission.take_refused_count() > 0 {
            world.trace.count(self.node, "producer state full");
        }
        admission.update(count, budget_bytes, world.clock.timestamp());
    }
}
