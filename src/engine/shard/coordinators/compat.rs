//! The released interface of the coordinators, as handles to the live ones. [`Shard`]'s methods return these types,
//! so they cannot move to the root package.
#![allow(deprecated)]

mod kind;

use std::any::Any;
use std::borrow::Borrow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use crate::partition::{PartitionError, ReplicaError};
use crate::replica_manager::coordinators as live;
use crate::replica_manager::coordinators::groups::Groups;
use crate::replica_manager::coordinators::transactions::Transactions;
use crate::shard::Shard;
use crate::shard::mailbox::Router;
use crate::shard::partitions::Partitions;
use ringmain_base::{PartitionKey, TopicPartition};
use ringmain_cluster::MetadataImage;
use ringmain_config::{GroupsConfig, TransactionsConfig};
use ringmain_coordinator::messages::ListedGroup;
use ringmain_coordinator::transaction::messages::{Ending, ListedTransaction};
use ringmain_coordinator::transaction::{self, TransactionError};
use ringmain_coordinator::{Caller, GroupError, MemoryBudget, Request};
use ringmain_io::runtime::Runtime;
use ringmain_observability::ShardMetrics;
use ringmain_protocol::marker::EndMarker;

use kind::Adapter;
pub use kind::{Decided, Kind};

/// Cheap to clone; clones are the same.
pub struct Coordinators<K: Kind>(Rc<dyn AnyCoordinators<K>>);

/// The group coordinators of this shard.
pub type GroupCoordinators = Coordinators<Groups>;

/// The transaction coordinators of this shard.
pub type TransactionCoordinators = Coordinators<Transactions>;

/// Live coordinators of `K` itself if it is built in, and otherwise of its [`Adapter`].
trait AnyCoordinators<K>: Any {
    fn kind(&self) -> &K;
    fn start(&self, image: Arc<MetadataImage>);
}

impl<K, L: live::Kind + Borrow<K>, R: Runtime> AnyCoordinators<K> for live::Coordinators<L, R> {
    fn kind(&self) -> &K {
        <L as Borrow<K>>::borrow(self.kind())
    }

    fn start(&self, image: Arc<MetadataImage>) {
        self.start(image);
    }
}

impl<K: Kind> Clone for Coordinators<K> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<K: Kind> Coordinators<K> {
    /// Hosts nothing before [`Coordinators::start`]. `pause` is the least time between two writes of
    /// this kind.
    #[deprecated(note = "use `GroupCoordinators::new` or `TransactionCoordinators::new`")]
    pub fn of_kind(kind: K, partitions: Partitions, _: Rc<Router>, pause: Duration) -> Self {
        let host = live::Coordinators::of_kind(Adapter(kind), partitions.replicas, pause);
        Self::wrap(&host)
    }

    pub fn kind(&self) -> &K {
        self.0.kind()
    }

    /// Loads what the image has here, and follows its changes from now on.
    pub fn start(&self, image: Arc<MetadataImage>) {
        self.0.start(image);
    }

    fn wrap(host: &(impl AnyCoordinators<K> + Clone)) -> Self {
        Self(Rc::new(host.clone()))
    }

    fn live(&self) -> &live::Coordinators<K>
    where
        K: live::Kind,
    {
        let host: &dyn Any = &*self.0;
        host.downcast_ref().unwrap_or_else(|| never_adapted())
    }
}

fn never_adapted() -> ! {
    unreachable!("a built-in kind has no public constructor, so `of_kind` cannot have wrapped it")
}

/// One partition's coordinator.
pub struct Hosted<K: Kind> {
    key: PartitionKey,
    live: Weak<dyn AnyHosted>,
    kind: PhantomData<(K::Machine, K::Output)>,
}

/// A live coordinator and its [`Hosted`].
type Wrapped = (Weak<dyn Any>, Rc<dyn Any>);

thread_local! {
    /// By the coordinator's address. Each keeps one [`Hosted`], because callers may compare or downgrade its `Rc`.
    static WRAPPED: RefCell<HashMap<usize, Wrapped>> = RefCell::default();
}

trait AnyHosted: Any {
    fn key(&self) -> PartitionKey;
    fn is_active(&self) -> bool;
}

impl<L: live::Kind> AnyHosted for live::Hosted<L> {
    fn key(&self) -> PartitionKey {
        self.key()
    }

    fn is_active(&self) -> bool {
        self.is_active()
    }
}

impl<K: Kind> Hosted<K> {
    pub fn key(&self) -> PartitionKey {
        self.key
    }

    /// Whether the machine knows all that the log has, and its place was not taken.
    pub fn is_active(&self) -> bool {
        self.live.upgrade().is_some_and(|it| it.is_active())
    }

    fn wrap(hosted: &Rc<impl AnyHosted>) -> Rc<Self> {
        WRAPPED.with_borrow_mut(|all| {
            let address = Rc::as_ptr(hosted).addr();
            if let Some(Ok(known)) = all.get(&address).map(|it| Rc::clone(&it.1).downcast()) {
                return known;
            }
            all.retain(|_, (live, _)| live.strong_count() > 0);
            let live = Rc::downgrade(hosted);
            let wrapper = Rc::new(Self {
                key: hosted.key(),
                live: live.clone(),
                kind: PhantomData,
            });
            all.insert(address, (live, wrapper.clone()));
            wrapper
        })
    }

    /// `None` after it was unloaded, when nobody waits for it any more.
    fn live(&self) -> Option<Rc<live::Hosted<K>>>
    where
        K: live::Kind,
    {
        let hosted: Rc<dyn Any> = self.live.upgrade()?;
        Some(hosted.downcast().unwrap_or_else(|_| never_adapted()))
    }
}

impl GroupCoordinators {
    /// Hosts nothing before [`Coordinators::start`].
    pub fn new(
        partitions: Partitions,
        router: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        config: &GroupsConfig,
        budget: Rc<MemoryBudget>,
    ) -> Self {
        let host = live::Coordinators::<Groups>::new(partitions, router, metrics, config, budget);
        Self::wrap(&host)
    }

    /// Acts on a new image, after its partitions were opened.
    pub fn follow(&self, image: &Arc<MetadataImage>) {
        self.live().follow(image);
    }

    /// Takes a request for a group of the partition. The reply goes to the caller, however long it takes.
    pub fn take(&self, key: PartitionKey, from: Caller, request: Request) {
        self.live().take(key, from, request);
    }

    /// The groups of this shard.
    ///
    /// # Errors
    /// Some are not known yet.
    pub fn list(&self) -> Result<Vec<ListedGroup>, GroupError> {
        self.live().list()
    }

    /// Ends a transaction. The future resolves when the marker is committed. `None` where the partition has no
    /// coordinator here.
    pub fn end_transaction(
        &self,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Option<impl Future<Output = Result<(), PartitionError>> + use<>> {
        let committed = self.live().end_transaction(key, marker)?;
        Some(async { committed.await.map_err(ReplicaError::into_released) })
    }
}

/// A transaction that is being ended, and its coordinator.
pub struct HostedEnding {
    pub hosted: Rc<Hosted<Transactions>>,
    pub ending: Ending,
}

impl TransactionCoordinators {
    /// Hosts nothing before [`Coordinators::start`].
    pub fn new(
        partitions: Partitions,
        _: Rc<Router>,
        metrics: Arc<ShardMetrics>,
        config: &TransactionsConfig,
        budget: Rc<MemoryBudget>,
    ) -> Self {
        let host =
            live::Coordinators::of_transactions(partitions.replicas, metrics, config, budget);
        Self::wrap(&host)
    }

    /// Acts on a new image, after its partitions were opened.
    pub fn follow(&self, image: &Arc<MetadataImage>) {
        self.live().follow(image);
    }

    /// Takes a request for a transactional id of the partition, in the order of the calls.
    pub fn take(
        &self,
        key: PartitionKey,
        request: transaction::Request,
    ) -> impl Future<Output = transaction::Reply> + use<> {
        self.live().take(key, request)
    }

    /// The transactional ids of this shard.
    ///
    /// # Errors
    /// Some are not known yet.
    pub fn list(&self) -> Result<Vec<ListedTransaction>, TransactionError> {
        self.live().list()
    }

    /// The transactions whose end has become certain since the last call; waits for one.
    pub async fn next_endings(&self) -> Vec<HostedEnding> {
        let endings = self.live().next_endings().await.into_iter();
        let endings = endings.map(|it| HostedEnding {
            hosted: Hosted::wrap(&it.hosted),
            ending: it.ending,
        });
        endings.collect()
    }

    /// The partitions have their marker, or were deleted.
    pub fn note_marked(&self, ending: &HostedEnding, partitions: Vec<TopicPartition>) {
        let Some(hosted) = ending.hosted.live() else {
            return;
        };
        let ending = live::transactions::HostedEnding {
            hosted,
            ending: ending.ending.clone(),
        };
        self.live().note_marked(&ending, partitions);
    }
}

/// A shard stores these because its released methods return references.
pub(in crate::shard) struct ReleasedHandles(GroupCoordinators, TransactionCoordinators);

impl ReleasedHandles {
    pub fn new(
        groups: &live::Coordinators<Groups>,
        transactions: &live::Coordinators<Transactions>,
    ) -> Self {
        Self(Coordinators::wrap(groups), Coordinators::wrap(transactions))
    }
}

impl Shard {
    #[deprecated(note = "use `broker::dispatch`")]
    pub fn coordinators(&self) -> &GroupCoordinators {
        &self.released.0
    }

    #[deprecated(note = "use `broker::dispatch`")]
    pub fn transactions(&self) -> &TransactionCoordinators {
        &self.released.1
    }
}
