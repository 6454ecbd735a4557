//! Cluster links: copy topics, group offsets, ACLs and quotas from another cluster, preserving every offset.
//!
//! Each node runs plain threads for each link, with blocking clients of the source:
//!
//! | Thread | File | Work |
//! |---|---|---|
//! | worker | [`runner`] | Assigns the mirror partitions that the node leads to fetchers; reports stops and seals |
//! | directory | [`source_metadata`] | Finds their leaders at the source |
//! | ends | [`source_offsets`] | Reads their end offsets at the source, for their [`progress`] |
//! | one fetcher for each of those leaders | [`fetcher`] | Fetches, checks (also for missed [`tombstones`]), and hands the batches to the shards |
//! | sync, active on one node | [`sync`] | Follows [`topics`] with their [`settings`], [`groups`] and [`security`]; stores the [`catch_up`] time; completes [`draining`] |
//!
//! [`requests`] serves the [`api`] of the commands and the console, with [`report`] (and its [`formats`]), [`status`] (and its [`visibility`]) [`verify`] and [`reversal`].
//!
//! Deliberately absent: any request that changes the source, and the rules, which are in `partition::mirror` and
//! `cluster::controller::links`.

pub mod api;
mod catch_up;
mod draining;
mod fetcher;
mod formats;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod groups;
mod progress;
mod report;
mod requests;
mod reversal;
mod runner;
mod security;
mod settings;
mod source;
mod source_metadata;
mod source_offsets;
mod status;
mod sync;
mod tombstones;
mod topics;
mod verify;
mod visibility;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_lite::future::block_on;

pub use reversal::PAGES_PER_REQUEST_MAX;
use ringmain_base::sync::lock;
use ringmain_cluster::controller::links::{LinkCommand, LinkReply};
use ringmain_cluster::{ControlHandle, ControllerError};
use ringmain_config::{BrokerConfig, TopicDefaults};
use ringmain_engine::broker::admin::links::LinkCall;
use ringmain_engine::shard::ShardsHandle;
use ringmain_engine::shard::mirrors::MirrorPort;
use ringmain_io::tasks::spawn;
use ringmain_status::AdminState;
use runner::Runner;
pub use topics::{Matcher, copyable};

/// The most requests that may be queued. Further requests are rejected.
pub const QUEUED_CALLS_MAX: usize = 64;

/// The links of one node. Without any, it has no threads.
pub struct Mirrors {
    host: LinkHost,
    /// `None` once the node stops.
    runners: Mutex<Option<BTreeMap<String, Arc<Runner>>>>,
}

/// The node services that a cluster link uses.
#[derive(Clone)]
struct LinkHost {
    state: AdminState,
    control: ControlHandle,
    shards: MirrorPort,
    is_enabled: bool,
    has_authorizer: bool,
    /// From the start of one poll of the source to that of the next.
    sync_interval: Duration,
    /// How long a promotion waits for further writes at the source.
    quiet_time: Duration,
}

impl LinkHost {
    /// Blocks until this node's image has the change.
    fn change(&self, link: &str, command: LinkCommand) -> Result<LinkReply, ControllerError> {
        block_on(self.control.change_link(link.to_owned(), command))
    }

    fn topic_defaults(&self) -> TopicDefaults {
        let config = self.state.config();
        config
            .map(|it| it.topic_defaults.clone())
            .unwrap_or_default()
    }
}

impl Mirrors {
    /// Serves `calls` on the current runtime. Links start with [`Self::follow`].
    pub fn start(
        (state, control, shards): (AdminState, ControlHandle, ShardsHandle),
        config: &BrokerConfig,
        has_authorizer: bool,
        calls: flume::Receiver<LinkCall>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            host: LinkHost {
                state,
                control,
                shards: MirrorPort(shards),
                is_enabled: config.links.is_enabled,
                has_authorizer,
                sync_interval: config.links.sync_interval,
                quiet_time: config.links.quiet_time,
            },
            runners: Mutex::new(Some(BTreeMap::new())),
        });
        spawn(requests::serve(Arc::clone(&this), calls));
        this
    }

    /// To be called when the node's state has a new image. Does not block.
    pub fn follow(&self) {
        let image = self.host.state.image();
        let Some(runners) = &mut *lock(&self.runners) else {
            return;
        };
        runners.retain(|name, runner| {
            let stays = image
                .links()
                .get(name)
                .is_some_and(|it| runner.has_source_of(it));
            runner.wake(!stays);
            stays
        });
        for (name, link) in image.links().iter() {
            if !runners.contains_key(name) {
                runners.insert(name.clone(), Runner::start(self.host.clone(), name, link));
            }
        }
    }

    /// Does not wait for the threads, which may be waiting for the source.
    pub fn stop(&self) {
        let runners = lock(&self.runners).take().unwrap_or_default();
        runners.values().for_each(|runner| runner.wake(true));
    }

    fn runner(&self, name: &str) -> Option<Arc<Runner>> {
        lock(&self.runners).as_ref()?.get(name).cloned()
    }
}
