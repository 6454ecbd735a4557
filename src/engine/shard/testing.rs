//! One shard that leads one partition, for tests.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::core::Shard;
use super::handle::ShardsHandle;
use super::mailbox::{Router, mailboxes};
use super::messages::{PartitionKey, ShardDisk};
use super::partitions::Partitions;
use crate::partition::Partition;
use ringmain_base::{ShardId, TimestampMs, TopicId};
use ringmain_cluster::{MetadataImage, MetadataRecord, PartitionImage};
use ringmain_config::{BrokerConfig, Overrides};
use ringmain_io::executor::{self, ExecutorHandle, ExecutorSettings};
use ringmain_observability::ShardMetrics;
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_storage::CoreStorage;

pub const TOPIC: &str = "orders";

pub struct Leader {
    pub shard: Rc<Shard>,
    pub handle: ShardsHandle,
    pub key: PartitionKey,
    pub partition: Rc<Partition<ShardDisk>>,
}

pub fn with_leader(test: impl AsyncFnOnce(Leader) + Send + 'static) {
    let directory = tempfile::tempdir().unwrap();
    let overrides = Overrides {
        data_dir: Some(directory.path().to_owned()),
        ..Overrides::default()
    };
    let config = BrokerConfig::load(overrides).unwrap().0;
    let run = move || async move {
        let leader = start(Arc::new(config)).await;
        let shard = Rc::clone(&leader.shard);
        test(leader).await;
        shard.stop_jobs().await;
        // A write that the executor drops counts as a failure of the disk, which ends the process.
        shard.replicas().close_all().await.unwrap();
    };
    executor::spawn(ExecutorSettings::default(), false, run)
        .and_then(ExecutorHandle::join)
        .unwrap();
}

async fn start(config: Arc<BrokerConfig>) -> Leader {
    let key = PartitionKey {
        topic_id: TopicId::random(),
        partition: 0,
    };
    let created = MetadataRecord::TopicCreated {
        id: key.topic_id,
        name: TOPIC.into(),
        partitions: vec![PartitionImage::new(vec![config.node_id])],
        overrides: Default::default(),
    };
    let image = Arc::new(MetadataImage::empty("").with(&[created]).unwrap());
    let (addresses, _) = mailboxes(1);
    let router = Rc::new(Router::new(ShardId(0), addresses.clone()));
    let metrics = Arc::new(ShardMetrics::new(0, 0));
    let spawn = Rc::new(|task| executor::spawn_local(task).detach());
    let storage = CoreStorage::new(ShardDisk::probed_elsewhere(), spawn, 1 << 20, 1 << 20, 1);
    let partitions = Partitions::new(storage, config, Rc::clone(&router), Arc::clone(&metrics), 1);
    let shard = Shard::new(router, Arc::clone(&image), partitions, metrics, 1 << 20);
    shard.open_partitions(&image).await;
    Leader {
        partition: shard.replicas().get(key).unwrap(),
        handle: ShardsHandle(addresses),
        shard,
        key,
    }
}

/// One record for each value.
pub fn batch_of(mut builder: BatchBuilder, values: &[&[u8]], codec: Compression) -> Bytes {
    for value in values {
        builder.push(NOW, None, Some(value), &[]);
    }
    builder.build(codec)
}

pub const NOW: TimestampMs = TimestampMs(1_700_000_000_000);
