//! One shard that leads one partition, for tests.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::base::Base;
use super::core::Shard;
use super::handle::ShardsHandle;
use super::mailbox::{Mailbox, queues};
use super::messages::{PartitionKey, ShardDisk};
use super::metadata_view::MetadataView;
use super::replication::NodePeers;
use crate::partition::Partition;
use crate::replica_manager::ManagerParts;
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::hooks::default_hooks;
use crate::replica_manager::startup::{DirReaders, StoreSetup};
use ringmain_base::{NodeId, ShardId, TimestampMs, TopicId};
use ringmain_cluster::entries::MetadataEntry;
use ringmain_cluster::image::Registration;
use ringmain_cluster::reports::{BrokerEpoch, Incarnation};
use ringmain_cluster::{BrokerImage, MetadataImage, MetadataRecord, PartitionImage};
use ringmain_config::{BrokerConfig, Overrides};
use ringmain_io::executor::{self, ExecutorHandle, ExecutorSettings};
use ringmain_observability::ShardMetrics;
use ringmain_placement::log_dirs::LogDirs;
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_storage::backlog::BacklogSetup;

pub(crate) const TOPIC: &str = "orders";
const INCARNATION: Incarnation = Incarnation(1);

pub struct Leader {
    pub shard: Rc<Shard>,
    pub handle: ShardsHandle,
    pub key: PartitionKey,
    pub partition: Rc<Partition<ShardDisk>>,
}

pub(crate) fn with_leader(test: impl AsyncFnOnce(Leader) + Send + 'static) {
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
        shard.mailbox().stop().await;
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
    let [broker, registration] = registered(config.node_id, "PLAINTEXT", false);
    let entries = [broker, registration, MetadataEntry::Record(created)];
    let image = Arc::new(MetadataImage::empty("").with_entries(&entries).unwrap());
    let (addresses, mut inboxes) = queues(1);
    let metrics = Arc::new(ShardMetrics::new(0, 0));
    let mailbox = Rc::new(Mailbox::new(
        ShardId(0),
        addresses.clone(),
        Arc::clone(&metrics),
    ));
    let dirs = Arc::new(LogDirs::single(
        String::new(),
        config.data_dir.clone(),
        None,
        1,
    ));
    let parts = ManagerParts {
        shard: ShardId(0),
        dirs: Arc::clone(&dirs),
        routes: Rc::clone(mailbox.routes()),
        metrics: Arc::clone(&metrics),
        hooks: default_hooks(),
        incarnation: INCARNATION,
        clock: None,
    };
    let timeout = config.cluster.session_timeout;
    let setup = StoreSetup {
        shard: ShardId(0),
        image: Arc::clone(&image),
        core_config: config.of_core(0),
        budgets: config.internal_budgets(1),
        open_segments_max: 1,
        backlog: BacklogSetup::new,
        compaction_share: Arc::default(),
        config,
    };
    let deleted = Default::default();
    let replicas = ReplicaManager::recover(parts, DirReaders::new(dirs), setup, &deleted).await;
    let replicas = replicas.unwrap();
    let base = Base {
        mailbox,
        view: Rc::new(MetadataView::new(&image, replicas.config())),
        replicas,
        metrics,
        security: Arc::default(),
    };
    let shard = Shard::new(base, NodePeers::new(timeout), Arc::default(), None);
    shard.mailbox().start(inboxes.remove(0));
    Leader {
        partition: shard.replicas().get(key).unwrap(),
        handle: ShardsHandle {
            addresses,
            dormant_loads: Vec::new(),
        },
        shard,
        key,
    }
}

pub fn registered(node: NodeId, listener: &str, fenced: bool) -> [MetadataEntry; 2] {
    let broker = BrokerImage {
        id: node,
        host: "first".to_owned(),
        port: 1,
        rack: None,
        fenced,
    };
    let registration = Box::new(Registration {
        metadata_levels: Default::default(),
        epoch: BrokerEpoch(1),
        incarnation: INCARNATION,
        directory_id: String::new(),
        is_shutting_down: false,
        is_disk_full: false,
        listeners: [(listener.to_owned(), "named:2".parse().unwrap())].into(),
        inter_broker: "first:1".parse().unwrap(),
        controller: None,
    });
    [
        MetadataEntry::Record(MetadataRecord::BrokerRegistered(broker)),
        MetadataEntry::RegistrationReplaced { node, registration },
    ]
}

/// One record for each value.
pub(crate) fn batch_of(mut builder: BatchBuilder, values: &[&[u8]], codec: Compression) -> Bytes {
    for value in values {
        builder.push(NOW, None, Some(value), &[]);
    }
    builder.build(codec)
}

pub const NOW: TimestampMs = TimestampMs(1_700_000_000_000);
