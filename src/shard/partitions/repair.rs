//! The tasks that run a shard's [repairs](crate::partition::repair).

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::zip;

use super::{Found, Partitions};
use crate::base::limits::PARTITIONS_OPENED_AT_A_TIME;
use crate::base::time::monotonic_now;
use crate::cluster::reports::ReplicaReport;
use crate::config::TopicConfig;
use crate::io::executor;
use crate::io::local::Semaphore;
use crate::shard::messages::PartitionKey;

const INTERVAL: Duration = Duration::from_millis(500);
/// The rate at which a core verifies suspect segments.
const SUSPECT_BYTES_PER_SECOND: f64 = 128e6;

impl Partitions {
    /// Without the log ends. Updates the metrics of repairs.
    pub(crate) fn report(&self) -> ReplicaReport {
        let (repairs, mut report) = (
            &self.0.repairs,
            ReplicaReport {
                lost: self.lost(),
                ..ReplicaReport::default()
            },
        );
        repairs.report(&mut report, monotonic_now());
        self.0.metrics.set_repair_state(
            repairs.unrepaired_count(&report) as u64,
            report.is_disk_full,
        );
        report
    }

    /// For a registered node of a cluster. Runs until it is dropped. `image_lock` keeps images, moves and the shutdown out.
    pub(crate) async fn keep_repairing(&self, image_lock: Semaphore) {
        let repairs = &self.0.repairs;
        repairs.resume().await;
        let repairing = async {
            loop {
                repairs
                    .verify_suspects(paced(SUSPECT_BYTES_PER_SECOND))
                    .await;
                self.0
                    .metrics
                    .count_repairs(repairs.release_copies(&self.image()).await);
                if !self.start_rebuilds(&image_lock).await {
                    executor::sleep(INTERVAL).await;
                }
            }
        };
        zip(repairing, self.keep_scrubbing()).await;
    }

    async fn keep_scrubbing(&self) {
        let config = self.config();
        let rate = config.scrub_bytes_per_second() as f64 / f64::from(self.0.router.shard_count());
        if rate > 0.0 {
            loop {
                self.0.repairs.scrub(paced(rate)).await;
                executor::sleep(config.scrub_interval()).await;
            }
        }
    }

    /// A few at a time, because elections wait meanwhile. False if none is due.
    async fn start_rebuilds(&self, image_lock: &Semaphore) -> bool {
        let lock = Rc::new(image_lock.acquire(1).await);
        let due = self.0.repairs.due(&self.image(), monotonic_now());
        for &key in due.iter().take(PARTITIONS_OPENED_AT_A_TIME) {
            let (this, lock) = (self.clone(), lock.clone());
            executor::spawn_local(async move {
                this.rebuild(key).await;
                drop(lock);
            })
            .detach();
        }
        !due.is_empty()
    }

    async fn rebuild(&self, key: PartitionKey) {
        if let Some(topic) = self.image().topic_by_id(key.topic_id)
            && self
                .0
                .repairs
                .set_aside(key, &topic.name, monotonic_now())
                .await
        {
            self.0
                .metrics
                .partition_not_offline(&format!("{}-{}", topic.name, key.partition));
            let config =
                TopicConfig::from_overrides(&self.config().topic_defaults, &topic.overrides);
            self.open_all(
                vec![(key, Arc::clone(topic), config)],
                &mut Found::default(),
            )
            .await;
            self.assign_roles([key]).await;
            self.wake_all(key);
        }
    }
}

fn paced(bytes_per_second: f64) -> impl AsyncFn(u64) {
    async move |bytes| {
        executor::sleep(Duration::from_secs_f64(bytes as f64 / bytes_per_second)).await
    }
}
