//! Consumers that wait at the end of each replica, and read only when they are notified. After every step, their cached
//! result must equal that of a fresh read.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::broker::{Broker, Replica};
use ringmain_engine::partition::ReadInfo;
use ringmain_engine::partition::consumers::watch_set::{Position, Status, WatchSet};
use ringmain_engine::partition::state::Isolation;
use ringmain_storage::log_manager::PartitionKey;

/// How long a removed replica may take to notify its consumers. It waits for its disk first.
const REMOVAL_MS_MAX: u64 = 5_000;

/// The waiting consumers of one broker.
#[derive(Default)]
pub struct WaitingConsumers {
    watch: WatchSet,
    consumers: Vec<Consumer>,
}

struct Consumer {
    key: PartitionKey,
    position: Position,
    /// When its replica was last seen.
    hosted_at_ms: u64,
}

impl WaitingConsumers {
    pub fn check(&mut self, broker: &Broker) {
        let (world, hosted) = (&broker.world, broker.replicas());
        let now_ms = world.clock.now_ms();
        for replica in &hosted {
            if !self
                .consumers
                .iter()
                .any(|known| known.key == replica.key())
            {
                self.watch.reset(self.consumers.len());
                self.consumers.push(Consumer {
                    key: replica.key(),
                    position: end_of(replica),
                    hosted_at_ms: now_ms,
                });
            }
        }
        self.watch.take_changes(drop);
        for (slot, consumer) in self.consumers.iter_mut().enumerate() {
            let (node, key) = (broker.node, consumer.key);
            // No read reaches a replica while it moves.
            if broker.is_moving(key) {
                continue;
            }
            let status = self.watch.status(slot, consumer.position);
            let Some(replica) = hosted.iter().find(|it| it.key() == key) else {
                assert!(
                    status == Status::Unknown || now_ms < consumer.hosted_at_ms + REMOVAL_MS_MAX,
                    "a wakeup is lost: node {node} no longer has {key:?}"
                );
                continue;
            };
            consumer.hosted_at_ms = now_ms;
            if let Status::Quiet(known) = status {
                let current = read(replica, consumer.position);
                assert_eq!(
                    Some(known),
                    current,
                    "a wakeup is lost: node {node}, {key:?}"
                );
                continue;
            }
            assert!(self.watch.due().any(|it| it == slot));
            consumer.position = end_of(replica);
            replica.subscribe(self.watch.begin_read(slot));
            if let Some(info) = read(replica, consumer.position) {
                self.watch.end_read(slot, consumer.position, info);
                self.watch.settle(slot);
                if info.last_stable_offset < info.high_watermark {
                    world.trace.count(node, "consumer waits for a marker");
                }
            }
        }
    }
}

fn end_of(replica: &Replica) -> Position {
    Position {
        offset: replica.visible_end(Isolation::Committed),
        leader_epoch: replica.leader_epoch(),
        isolation: Isolation::Committed,
    }
}

/// `None` for any error.
fn read(replica: &Replica, at: Position) -> Option<ReadInfo> {
    let (offset, epoch) = (at.offset, at.leader_epoch);
    let context = &mut Context::from_waker(Waker::noop());
    let polled = match replica.is_leader() {
        true => {
            pin!(replica.read_on_leader(offset, epoch, at.isolation, 0, false.into())).poll(context)
        }
        false => {
            pin!(replica.read_on_follower(offset, epoch, at.isolation, 0, false.into(), false))
                .poll(context)
        }
    };
    let Poll::Ready(result) = polled else {
        panic!("a read of no bytes waits");
    };
    Some(result.ok()?.info)
}
