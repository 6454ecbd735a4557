//! An object store that loses, delays and repeats requests, and the checks of what is in it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::broker::{Broker, running_broker};
use super::records::decode;
use super::requests::Request;
use super::scheduler::Process;
use super::wire::Client;
use super::world::{CLIENTS, World};
use ringmain_base::{NodeId, Offset};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::image::tiers::TierState;
use ringmain_config::tier::{Location, StoreConfig};
use ringmain_engine::shard::tiering::TierLink;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_tier::bucket::Bucket;
use ringmain_tier::bucket::sim::{Response, SimulatedStore, simulate_stores};
use ringmain_tier::manifest::Manifest;
use ringmain_tier::store::{Listed, StoreError};
use ringmain_tier::writers::{Access, Permission};

/// A request may take effect this long after its sender has given up.
const LATE_MS_MAX: u64 = 3_000;

/// The object store's state, which outlives all processes.
#[derive(Default)]
pub struct Objects {
    pub contents: RefCell<BTreeMap<String, Bytes>>,
    /// The keys that may not be read.
    pub denied: RefCell<BTreeSet<String>>,
    pub fault_percent: Cell<u64>,
    pub is_down: Cell<bool>,
    /// The node whose listings stall; the next field records whether one has.
    pub stalls_listings_of: Cell<Option<NodeId>>,
    pub has_stalled_listing: Cell<bool>,
    /// The key whose reads stall; the next field records whether one has.
    pub stalls_reads_of: RefCell<Option<String>>,
    pub has_stalled_read: Cell<bool>,
    /// Nodes that start meanwhile may only read, like those that find another writer.
    pub is_read_only: Cell<bool>,
    /// When the last late request takes effect.
    pub last_effect_ms: Cell<u64>,
}

/// One process's client.
struct SimStore {
    world: Rc<World>,
    process: Rc<Process>,
}

impl SimStore {
    async fn request<T>(&self, effect: impl Fn(&World) -> T + 'static) -> Result<T, StoreError> {
        let (world, node) = (&self.world, self.process.node);
        let is_faulty = || world.percent(world.objects.fault_percent.get());
        let lost = |event| {
            world.trace.count(node, event);
            Err(StoreError::Unavailable(event.to_owned()))
        };
        let delay_ms = || world.below(if is_faulty() { 1_500 } else { 20 });
        self.process.sleep(delay_ms()).await;
        if world.objects.is_down.get() || is_faulty() {
            return lost("lost store request");
        }
        let output = (!is_faulty()).then(|| effect(world));
        if output.is_none() || is_faulty() {
            let (late_ms, shared) = (world.below(LATE_MS_MAX), Rc::clone(world));
            let at_ms = world.clock.now_ms() + late_ms;
            world.objects.last_effect_ms.update(|it| it.max(at_ms));
            world.clients.after(late_ms, move || drop(effect(&shared)));
            world.trace.count(node, "late or repeated store request");
        }
        self.process.sleep(delay_ms()).await;
        match output.filter(|_| !is_faulty()) {
            Some(output) => Ok(output),
            None => lost("lost store response"),
        }
    }
}

impl SimulatedStore for SimStore {
    fn get(&self, key: String, range: Option<Range<u64>>) -> Response<'_, Bytes> {
        Box::pin(async move {
            let objects = &self.world.objects;
            while objects.stalls_reads_of.borrow().as_ref() == Some(&key) {
                objects.has_stalled_read.set(true);
                self.process.sleep(20).await;
            }
            let name = key.clone();
            let found =
                self.request(move |world| world.objects.contents.borrow().get(&name).cloned());
            let found = found.await?;
            if objects.denied.borrow().contains(&key) {
                self.world.trace.count(self.process.node, "denied read");
                let reason = "403".to_owned();
                return Err(StoreError::Denied { key, reason });
            }
            let bytes = found.ok_or(StoreError::Missing(key))?;
            Ok(range.map_or(bytes.clone(), |it| {
                bytes.slice(it.start as usize..it.end as usize)
            }))
        })
    }

    fn put(&self, key: String, bytes: Bytes) -> Response<'_, ()> {
        Box::pin(self.request(move |world| {
            let mut contents = world.objects.contents.borrow_mut();
            let former = contents.insert(key.clone(), bytes.clone());
            assert!(former.is_none_or(|it| it == bytes), "{key} is overwritten");
        }))
    }

    fn list(&self, prefix: String) -> Response<'_, Vec<Listed>> {
        Box::pin(async move {
            let objects = &self.world.objects;
            let is_of_writers = prefix.starts_with("writers/");
            while objects.stalls_listings_of.get() == Some(self.process.node) && !is_of_writers {
                objects.has_stalled_listing.set(true);
                self.process.sleep(20).await;
            }
            self.request(move |world| world.listed(&prefix)).await
        })
    }

    fn delete(&self, keys: Vec<String>) -> Response<'_, ()> {
        Box::pin(async move {
            for key in keys {
                self.request(move |world| world.delete_object(&key)).await?;
            }
            Ok(())
        })
    }
}

impl Broker {
    /// The bucket sends no request. There are no heartbeats, so another writer shows only by its uploads.
    pub fn tier_link(&self) -> TierLink {
        simulate_stores(|| {
            let broker = running_broker();
            Rc::new(SimStore {
                world: Rc::clone(&broker.world),
                process: Rc::clone(&broker.process),
            })
        });
        let config = StoreConfig {
            url: "simulated".to_owned(),
            location: Location::Directory("/tier".into()),
            threads: 1,
            upload_bytes: 0,
            memory_bytes: u64::MAX,
        };
        let bucket = Bucket::open(config, Arc::clone(&self.tier_metrics)).unwrap();
        bucket.guard().set(Permission {
            access: match self.world.objects.is_read_only.get() {
                true => Access::Read,
                false => Access::Delete,
            },
            ..Permission::default()
        });
        let control = self.control.handle.clone();
        TierLink { bucket, control }
    }
}

impl World {
    fn listed(&self, prefix: &str) -> Vec<Listed> {
        let (contents, prefix) = (self.objects.contents.borrow(), format!("{prefix}/"));
        let found = contents.iter().filter(|(key, _)| key.starts_with(&prefix));
        let listed = |(key, bytes): (&String, &Bytes)| Listed {
            key: key.clone(),
            bytes: bytes.len() as u64,
            // No key is overwritten here.
            modified_ms: 0,
        };
        found.map(listed).collect()
    }

    fn object(&self, key: &str) -> Bytes {
        let found = self.objects.contents.borrow().get(key).cloned();
        found.unwrap_or_else(|| panic!("a live object is missing: {key}"))
    }

    pub fn manifest(&self, image: &MetadataImage, key: PartitionKey) -> Option<Manifest> {
        let stamp = image.tier(key)?.manifest?;
        let bytes = self.object(&image.tier_place(key).manifest_key(stamp));
        Some(Manifest::decode(&bytes, stamp).expect("a committed manifest is valid"))
    }

    fn delete_object(&self, name: &str) {
        let image = self.image();
        for key in self.data_keys() {
            let live = self
                .manifest(&image, key)
                .map(|it| it.keys(&image.tier_place(key)));
            assert!(
                live.is_none_or(|it| !it.contains(name)),
                "a live object is deleted: {name}"
            );
        }
        if self.objects.contents.borrow_mut().remove(name).is_some() {
            self.trace.count(CLIENTS, "object deleted");
        }
    }

    /// Checks each new image: the tier only advances, and holds the committed records from its start to its end.
    pub fn check_tier(&self, before: Option<TierState>, image: &MetadataImage, key: PartitionKey) {
        let Some(tier) = image.tier(key).filter(|it| Some(*it) != before) else {
            return;
        };
        self.trace.log(CLIENTS, format_args!("{tier:?}"));
        assert!(
            before.is_none_or(|it| it.start <= tier.start && it.end.offset <= tier.end.offset),
            "the tier goes back: {before:?} to {tier:?}"
        );
        if before.is_some_and(|it| it.start < tier.start) {
            self.trace.count(CLIENTS, "tiered log start");
        }
        let (place, mut next) = (image.tier_place(key), tier.start);
        let (manifest, mut history) = (self.manifest(image, key), self.history(key));
        history.log_start = history.log_start.max(tier.start);
        for object in manifest.iter().flat_map(|it| it.objects_from(tier.start)) {
            self.object(&place.meta_key(object));
            let (records, _) = decode(self.object(&place.log_key(object)));
            for record in records.into_iter().filter(|it| it.offset >= tier.start) {
                next = history.skip_gaps(next);
                let written = match self.plan.allows_unclean_election {
                    true => history.appended.get(&(record.epoch, next)).copied(),
                    false => history.committed_at(next),
                };
                assert_eq!(Some(record), written, "the tier has another record");
                next = next.next();
            }
        }
        assert!(
            (next..=history.skip_gaps(next)).contains(&tier.end.offset),
            "the tier has a gap at {next}: {tier:?}"
        );
    }

    /// Checks that, without faults and load, all garbage is deleted, and every replica can read and search the whole
    /// log.
    pub fn check_tiers_settle(self: &Rc<Self>) {
        self.run_until("late store requests have arrived", || {
            self.clock.now_ms() > self.objects.last_effect_ms.get()
        });
        for key in self.data_keys() {
            self.run_until("no garbage is left", || {
                let image = self.image();
                let (place, manifest) = (image.tier_place(key), self.manifest(&image, key));
                let live = manifest.as_ref().map(|it| it.keys(&place));
                let listed = self.listed(&place.prefixes(|_| false)[0]).into_iter();
                listed.map(|it| it.key).eq(live.unwrap_or_default())
                    && manifest
                        .is_none_or(|it| image.tier(key).is_some_and(|tier| tier.start == it.start))
            });
            for node in self.partition(key).replicas {
                self.block_on(CLIENTS, Client::new(self).read_remote_records(node, key));
            }
        }
    }
}

impl Client {
    /// Also checks that the leader's search for the earliest time finds the log start.
    async fn read_remote_records(mut self, node: NodeId, key: PartitionKey) {
        let (world, mut next) = (Rc::clone(&self.world), Offset::ZERO);
        let replica = || world.replica(node, key).expect("it has converged");
        while next.max(replica().earliest_offset()) < replica().log_start() {
            match self.request(node, key, Request::Consume(next)).await {
                Ok(end) if end > next => next = end,
                _ => world.clients.sleep(20).await,
            }
        }
        let start = replica().earliest_offset();
        // A search takes several requests to the store.
        self.timeout_ms = 10_000;
        let found = self.list_offset(node, key, 0).await;
        if replica().is_leader()
            && start == replica().earliest_offset()
            && start < replica().log_start()
        {
            let first = world.history(key).skip_gaps(start);
            assert_eq!(found, Ok(first), "a search misses remote records");
            world.trace.count(node, "remote search");
        }
    }
}
