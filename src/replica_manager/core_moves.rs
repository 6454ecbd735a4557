//! A partition moves to another core while it is written and read.
//!
//! ```text
//!   old owner             new owner              other shards
//!      |---- expect ---------->|  its checkpoint says whose partitions its commit log may hold
//!      |---- hold ----------------------------------->|  calls for the partition wait where they
//!      |<----------------------------------- held ----|  come from; those before are in the mailbox
//!      | held behind them: nobody appends
//!      | pending -> segment, flushed; closed
//!      |---- adopt ----------->|  opened from memory
//!      |<------------------- release ---------------->|  calls go to the new owner
//! ```
//! So no call is forwarded, none is refused, and each connection's batches keep their order. Reads that
//! were under way are [asked again](super::calls::retry_after_moves) where they came too late; parked fetches are woken
//! and look again. What cannot be done in time is given up, and the partition stays.
//!
//! A coordinator ends when the calls of its partition are held, and is loaded again by whoever owns the partition
//! afterwards. Its clients retry, as after an election.
//!
//! One partition moves at a time, and no image is applied by the old owner meanwhile: a deletion finds the
//! partition on one of the two. Whoever stops the shards lets a move end first.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::coordinators::OFFSETS_TOPIC;
use super::coordinators::transactions::TRANSACTIONS_TOPIC;
use super::core::Shard;
use super::messages::{PartitionKey, Request};
use crate::base::ShardId;
use crate::cluster::TopicImage;
use crate::io::executor;
use crate::io::ring::across_threads;
use crate::partition::PartitionParts;

/// What a client's request waits at most for a step of a move.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long compaction or retention may keep a partition before a move of it is put off.
const MAINTENANCE_PATIENCE: Duration = Duration::from_secs(2);

/// The same for a batch whose transaction its coordinator has to confirm: it may itself wait for a marker in this
/// partition.
const OPENING_PATIENCE: Duration = Duration::from_millis(20);
const OPENING_PAUSE: Duration = Duration::from_micros(200);

/// A partition between two shards.
#[derive(Debug)]
pub struct Departed {
    pub key: PartitionKey,
    pub topic: Arc<TopicImage>,
    /// How often it moved in this run, this time included.
    pub moves: u16,
    pub parts: PartitionParts,
}

impl Shard {
    /// Moves a partition of this shard to another one. Returns for how long its clients waited at most; when
    /// it resolves, all shards know the owner.
    ///
    /// # Errors
    /// One line that says why the partition stays.
    pub async fn move_partition(
        self: Rc<Self>,
        key: PartitionKey,
        to: ShardId,
    ) -> Result<Duration, String> {
        let partitions = self.partitions();
        let partition = partitions.get(key).map_err(|error| error.to_string())?;
        if partition.log().refuses_appends() || partitions.lost().contains(&key) {
            return Err("it takes no records at present".to_owned());
        }
        if partition.log().is_damaged() {
            return Err("it is damaged".to_owned());
        }
        if partition.log().is_being_copied() {
            return Err("it is moving to another disk".to_owned());
        }
        if !partitions.log_dirs().homes().shards_of(key).contains(&to) {
            return Err("that core does not serve its disk".to_owned());
        }
        let from = self.router().routes().home_of(key);
        let expect = |done| Request::Expect { from, done };
        // Images wait for the move, and must not wait for a stalled disk.
        if partitions
            .unless_stalled(key, self.ask(&[to], expect))
            .await
            .unwrap_or(0)
            == 0
        {
            return Err("the other core cannot write its checkpoint".to_owned());
        }
        let kept = executor::timeout(MAINTENANCE_PATIENCE, partition.keep_segments()).await;
        let _kept = kept.map_err(|_| "it is being compacted".to_owned())?;

        let begun = Instant::now();
        let departed = self.detach(key).await;
        let owner = if departed.is_ok() { to } else { self.id() };
        let reason = match departed {
            Ok(departed) => {
                self.send_departed(departed, to).await;
                None
            }
            Err(reason) => Some(reason),
        };
        self.release_calls(key, owner).await;
        reason.map_or_else(|| Ok(begun.elapsed()), Err)
    }

    /// Resolves when `to` has opened the partition.
    pub(super) async fn send_departed(&self, departed: Departed, to: ShardId) {
        if &*departed.topic.name == TRANSACTIONS_TOPIC {
            self.pass_on_marker_serial(to).await;
        }
        self.pass_on_shares(departed.key, to).await;
        let adopt = |done| Request::Adopt {
            departed: Box::new(departed),
            done,
        };
        self.ask_once(to, adopt).await;
    }

    pub(super) async fn release_calls(&self, key: PartitionKey, owner: ShardId) {
        let release = |done| Request::Release { key, owner, done };
        self.ask(&self.all(), release).await;
    }

    /// Ends or loads the partition's coordinator, if it has one, after its calls were held or released.
    pub(super) fn rehost_coordinator(&self, key: PartitionKey) {
        let image = self.image();
        let topic = image.topic_by_id(key.topic_id);
        if topic.is_some_and(|topic| [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&&*topic.name)) {
            self.host_coordinators(&image);
        }
    }

    /// Keeps calls away, and takes the partition apart.
    async fn detach(&self, key: PartitionKey) -> Result<Departed, String> {
        self.hold_calls(key).await?;
        match executor::timeout(PATIENCE, self.partitions().detach(key)).await {
            Ok(detached) => detached,
            Err(_) => Err("the disk takes too long".to_owned()),
        }
    }

    /// Resolves when nobody appends to the partition. Calls must be released after an error too.
    pub(super) async fn hold_calls(&self, key: PartitionKey) -> Result<(), String> {
        let hold = |done| Request::Hold { key, done };
        let mut others = self.all();
        others.retain(|shard| *shard != self.id());
        // The own one comes last: its message is behind all calls of the others.
        for shards in [&others[..], &[self.id()]] {
            let held = executor::timeout(PATIENCE, self.ask(shards, hold)).await;
            if held.ok() != Some(shards.len()) {
                return Err("calls of it are under way for too long".to_owned());
            }
        }
        let begun = Instant::now();
        while self.openings().is_expected(key) {
            if begun.elapsed() > OPENING_PATIENCE {
                return Err("transactions are being opened in it".to_owned());
            }
            executor::sleep(OPENING_PAUSE).await;
        }
        while self.append_queues().is_busy(key) {
            if begun.elapsed() > PATIENCE {
                return Err("large batches of it are being validated".to_owned());
            }
            executor::sleep(OPENING_PAUSE).await;
        }
        if self.partitions().admission().awaits_retry(key) {
            return Err("a new producer is retrying its first batch".to_owned());
        }
        Ok(())
    }

    pub(super) fn all(&self) -> Vec<ShardId> {
        (0..self.shard_count()).map(ShardId).collect()
    }

    /// Sends a message to each; returns how many answered.
    async fn ask(
        &self,
        shards: &[ShardId],
        request: impl Fn(flume::Sender<ShardId>) -> Request,
    ) -> usize {
        let (done, answers) = flume::bounded(shards.len());
        for shard in shards {
            // One that is gone does not answer.
            let address = self.router().address(*shard);
            let _ = address.send_control(request(done.clone())).await;
        }
        drop(done);
        let mut count = 0;
        while across_threads(answers.recv_async()).await.is_ok() {
            count += 1;
        }
        count
    }

    async fn ask_once(
        &self,
        shard: ShardId,
        request: impl FnOnce(flume::Sender<ShardId>) -> Request,
    ) {
        let (done, answer) = flume::bounded(1);
        let address = self.router().address(shard);
        let _ = address.send_control(request(done)).await;
        let _ = across_threads(answer.recv_async()).await;
    }
}
