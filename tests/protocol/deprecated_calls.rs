//! The released Rust API for calls between shards, which the broker itself no longer uses.
#![allow(deprecated)]

use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::zip;
use ringmain::base::{ShardId, TopicId};
use ringmain::cluster::MetadataImage;
use ringmain::config::{BrokerConfig, Overrides};
use ringmain::io::executor::{ExecutorHandle, ExecutorSettings, spawn_local, spawn_pinned};
use ringmain::io::real_disk::RealDisk;
use ringmain::observability::ShardMetrics;
use ringmain::partition::PartitionError;
use ringmain::shard::Shard;
use ringmain::shard::mailbox::{Address, Router, mailboxes};
use ringmain::shard::messages::{Answer, Call, CallReply, PartitionKey, Request};
use ringmain::shard::partitions::Partitions;
use ringmain::shard::scatter::ask_all;
use ringmain::storage::CoreStorage;

/// Shard 0, without partitions.
fn empty_shard(addresses: Vec<Address>) -> Rc<Shard> {
    let config = Arc::new(BrokerConfig::load(Overrides::default()).unwrap().0);
    let router = Rc::new(Router::new(ShardId(0), addresses));
    let metrics = Arc::new(ShardMetrics::new(0, 0));
    let spawn = Rc::new(|task| spawn_local(task).detach());
    let storage = CoreStorage::new(RealDisk::probed_elsewhere(), spawn, 1 << 20, 1 << 20, 1);
    let partitions = Partitions::new(storage, config, router.clone(), metrics.clone(), 1);
    let image = Arc::new(MetadataImage::empty(""));
    Shard::new(router, image, partitions, metrics, 1 << 20)
}

async fn ask_two_shards() {
    let (addresses, mut inboxes) = mailboxes(2);
    let (shard, other) = (empty_shard(addresses), inboxes.remove(1));
    let topic_id = TopicId(uuid::Uuid::from_u128(5));
    let keys = [0, 1, 2, 3].map(|partition| PartitionKey {
        topic_id,
        partition,
    });
    let open = |reply| match reply {
        CallReply::LogSizes(sizes) => Some(sizes),
        _ => None,
    };
    let ask = || ask_all(&shard, || keys.to_vec(), |key| *key, Call::LogSizes, open);
    let size_of = |key: PartitionKey| Ok(key.partition as u64);
    let check = |sizes: Vec<_>, remote: &dyn Fn(PartitionKey) -> Result<u64, PartitionError>| {
        let expected = keys.map(|key| match shard.owner_of(key) {
            ShardId(0) => Err(PartitionError::NotHere),
            _ => remote(key),
        });
        assert_eq!(format!("{sizes:?}"), format!("{expected:?}"));
    };

    let serve = async {
        let Ok(Request::Call {
            call_id,
            call: Call::LogSizes(keys),
            ..
        }) = other.requests.recv_async().await
        else {
            panic!("shard 1 is asked for sizes");
        };
        let reply = CallReply::LogSizes(keys.into_iter().map(size_of).collect());
        shard.router().accept(Answer::Reply { call_id, reply });
    };
    check(zip(ask(), serve).await.0, &size_of);

    drop(other);
    check(ask().await, &|_| Err(PartitionError::Stopping));
}

#[test]
fn replies_come_in_the_order_of_the_items_and_a_stopped_shard_is_an_error() {
    let settings = ExecutorSettings {
        core: core_affinity::get_core_ids().unwrap()[0].id,
        ..ExecutorSettings::default()
    };
    spawn_pinned(settings, ask_two_shards)
        .and_then(ExecutorHandle::join)
        .unwrap();
}

#[test]
fn the_released_handles_reach_the_coordinators_of_a_shard() {
    let settings = ExecutorSettings {
        core: core_affinity::get_core_ids().unwrap()[0].id,
        ..ExecutorSettings::default()
    };
    let list = || async {
        let (addresses, _inboxes) = mailboxes(1);
        let shard = empty_shard(addresses);
        let (groups, transactions) = (shard.coordinators(), shard.transactions());
        groups.start(shard.image());
        transactions.start(shard.image());
        assert!(groups.list().unwrap().is_empty());
        assert!(transactions.list().unwrap().is_empty());
        assert!(std::ptr::eq(groups.kind(), groups.clone().kind()));
    };
    spawn_pinned(settings, list)
        .and_then(ExecutorHandle::join)
        .unwrap();
}
