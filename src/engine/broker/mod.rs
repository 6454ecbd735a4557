//! The Kafka request handlers, which run on the shards.
//!
//! [`dispatch`] takes a frame to its handler, through the API's rule in `authorization`. The handlers are grouped by family:
//! [`produce`], [`fetch`], [`offsets`], [`metadata`], [`groups`], [`transactions`], `share`, `telemetry` and [`admin`].
//! [`errors`] is the one table of error codes.
//!
//! Deliberately absent: sockets, files, and state beyond what a connection's shard needs.

pub mod admin;
mod authorization;
pub(crate) mod context;
mod cut_off;
pub(crate) mod dispatch;
pub mod errors;
pub(crate) mod fetch;
pub mod groups;
mod handover;
pub(crate) mod metadata;
pub(crate) mod offsets;
pub(crate) mod produce;
mod redirects;
mod share;
mod telemetry;
mod throttling;
pub mod transactions;
mod view;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use crate::partition::admission::early::EarlyBatches;
use crate::shard::messages::PartitionKey;
use crate::shard::{ClusterLink, Shard, Shards, ShardsSetup};
use admin::links;
use fetch::fetch_session;
use fetch::fetch_session::FetchSessionCache;
use fetch::fetch_session::sessionless::SessionlessCache;
use ringmain_base::compact::CollectCompact;
use ringmain_base::{NodeId, PartitionIndex};
use ringmain_cluster::{ControlHandle, MetadataImage, TopicImage};
use ringmain_config::BrokerConfig;
use ringmain_io::executor::ExecutorError;
use ringmain_io::local::Semaphore;
use ringmain_protocol::fetch::TopicRef;
use ringmain_security::acl::{Authorizer, Rules};
use view::ClusterView;

pub use dispatch::{AdminRequest, AdminResponse, ServeAdmin};

/// Starts a node's shards, each with a broker for every listener.
#[inline(never)] // So that the data path is compiled here, and not by the caller.
pub fn spawn_shards(
    setup: ShardsSetup,
    link: ClusterLink,
    control: ControlHandle,
    link_calls: flume::Sender<links::LinkCall>,
    listeners: Vec<String>,
    serve_admin: ServeAdmin,
) -> Result<Shards, ExecutorError> {
    Shards::spawn(setup, link, move |shard| {
        let broker = Broker::new(shard, control.clone(), link_calls.clone(), serve_admin);
        let service = |name| dispatch::BrokerService(Rc::new(broker.on_listener(name)));
        listeners.iter().cloned().map(service).collect()
    })
}

/// One shard's part of the broker: it serves the shard's connections of one listener.
pub struct Broker {
    shard: Rc<Shard>,
    control: ControlHandle,
    link_calls: flume::Sender<links::LinkCall>,
    serve_admin: ServeAdmin,
    /// The listener's name; `None` for the first one.
    listener: Option<Rc<str>>,
    has_rack_selector: bool,
    /// This core's own copy, so that requests share no reference count with other cores.
    authorizer: Option<Arc<Authorizer>>,
    /// The rules that the last request used.
    rules: RefCell<Option<Rc<Rules>>>,
    fetch_sessions: Rc<RefCell<FetchSessionCache>>,
    sessionless_cache: SessionlessCache,
    /// The remainder of this shard's block of producer ids.
    producer_ids: Rc<RefCell<Range<i64>>>,
    produce_buffers: Rc<produce::Buffers>,
    early_batches: EarlyBatches,
    redirections: cut_off::Redirections,
    /// Describing thousands of topics takes milliseconds and megabytes, so such responses are built one at a time, and
    /// other tasks run between them.
    describing: Semaphore,
    topic_creations: authorization::streams::TopicCreations,
}

impl Broker {
    fn new(
        shard: Rc<Shard>,
        control: ControlHandle,
        link_calls: flume::Sender<links::LinkCall>,
        serve_admin: ServeAdmin,
    ) -> Self {
        shard.shares().control.get_or_init(|| control.clone());
        let slots = shard.replicas().config().fetch_session_slots;
        let partitions_max = fetch_session::partitions_max(
            shard.clients().unsent().full_bytes() / shard.connection_cores(),
        );
        let sessions = FetchSessionCache::new(slots, shard.id(), shard.shard_count())
            .with_partitions_max(partitions_max);
        Self {
            has_rack_selector: shard.replicas().config().cluster.has_rack_selector,
            authorizer: shard.security().authorizer().cloned().map(Arc::new),
            rules: RefCell::default(),
            shard,
            control,
            link_calls,
            serve_admin,
            listener: None,
            fetch_sessions: Rc::new(RefCell::new(sessions)),
            sessionless_cache: SessionlessCache::new(partitions_max),
            producer_ids: Rc::default(),
            produce_buffers: Rc::default(),
            early_batches: Default::default(),
            redirections: Default::default(),
            describing: Semaphore::new(1),
            topic_creations: Rc::default(),
        }
    }

    /// Returns the same broker for the clients of the named listener.
    pub(crate) fn on_listener(&self, name: String) -> Self {
        Self {
            shard: Rc::clone(&self.shard),
            topic_creations: Rc::clone(&self.topic_creations),
            control: self.control.clone(),
            link_calls: self.link_calls.clone(),
            serve_admin: self.serve_admin,
            listener: Some(name.into()),
            has_rack_selector: self.has_rack_selector,
            authorizer: self.authorizer.clone(),
            rules: RefCell::default(),
            fetch_sessions: Rc::clone(&self.fetch_sessions),
            sessionless_cache: self.sessionless_cache.clone(),
            producer_ids: Rc::clone(&self.producer_ids),
            produce_buffers: Rc::clone(&self.produce_buffers),
            early_batches: Default::default(),
            redirections: Default::default(),
            describing: self.describing.clone(),
        }
    }

    fn view(&self) -> ClusterView<'_> {
        ClusterView {
            image: self.image(),
            listener: self.listener.as_deref(),
            shard: Some(&self.shard),
        }
    }

    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    /// Returns the rules with the current ACLs, or `None` on a node without an authorizer.
    fn rules(&self) -> Option<Rc<Rules>> {
        let authorizer = self.authorizer.as_ref()?;
        let (image, mut rules) = (self.shard.view().security_image(), self.rules.borrow_mut());
        if !rules.as_ref().is_some_and(|it| it.has_acls(&image.acls)) {
            *rules = Some(Rc::new(Rules::new(
                Arc::clone(authorizer),
                Arc::clone(&image.acls),
            )));
        }
        Option::clone(&rules)
    }

    /// Returns the effective settings.
    fn config(&self) -> Arc<BrokerConfig> {
        self.shard.replicas().config()
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        self.shard.image()
    }

    fn node_id(&self) -> NodeId {
        self.config().node_id
    }

    fn key_by_name(&self, topic: &str, partition: PartitionIndex) -> Option<PartitionKey> {
        key_of(self.image().topic(topic)?, partition)
    }
}

/// Returns the items that a request names more than once.
fn repeated<T: Ord + Clone>(named: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    named
        .filter(|one| !seen.insert(one.clone()))
        .collect_compact()
}

/// Returns the partition's key, if the topic has that partition.
fn key_of(topic: &TopicImage, partition: PartitionIndex) -> Option<PartitionKey> {
    topic.partition(partition).map(|_| topic.key(partition))
}

fn find_topic<'a>(image: &'a MetadataImage, topic: &TopicRef) -> Option<&'a Arc<TopicImage>> {
    match topic {
        TopicRef::Name(name) => image.topic(name),
        TopicRef::Id(id) => image.topic_by_id(*id),
    }
}
