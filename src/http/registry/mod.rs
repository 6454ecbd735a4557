//! Runs the schema registry in this node: [`http`] is its server, [`access`] authenticates callers, and [`host`]
//! connects it to the cluster. [`saving`] keeps a copy of the schemas in the object store, and [`restoring`] restores
//! another cluster's copy.
//!
//! All its threads have a low priority, and are spawned from one thread with its own tokio runtime. So a flood of
//! requests cannot delay the main thread, and the kernel prefers the shards.

mod access;
mod host;
mod http;
pub(crate) mod restoring;
mod saving;

use std::net::TcpListener;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::nodes::Nodes;
use access::Access;
use host::NodeHost;
use ringmain_base::log::info;
use ringmain_base::memory::Shortage;
use ringmain_cluster::ControlHandle;
use ringmain_config::BrokerConfig;
use ringmain_engine::shard::ShardsHandle;
use ringmain_engine::shard::connections::StatsQuery;
use ringmain_engine::shard::registry_link::{RegistryLink, SchemaIdQuery, SchemaIdVerdict};
use ringmain_io::tasks::{runtime, spawn, spawn_blocking};
use ringmain_registry::RegistryError;
use ringmain_registry::api::{IdCheck, Request};
use ringmain_registry::service::{Caller, IdRefusal, Registry, Response};
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;
use ringmain_status::http_memory::Use;

const NICENESS: i32 = 15;
/// The capacity of each channel from the shards.
const CHANNEL_CAPACITY: usize = 1024;
const QUEUE_TIME_MAX: Duration = Duration::from_secs(20);
/// Far more than the usual lag of a cluster link.
const LINK_DELAY: Duration = Duration::from_millis(500);
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

// Each permit stands for a thread. Each kind of work has its own semaphore, so that it never waits behind a slower
// kind.
static KNOWN_IDS: Semaphore = Semaphore::const_new(1);
static READS: Semaphore = Semaphore::const_new(4);
static CHANGES: Semaphore = Semaphore::const_new(4);
static FORWARDED: Semaphore = Semaphore::const_new(2);
static ID_QUERIES: Semaphore = Semaphore::const_new(2);

/// Clones share their state.
#[derive(Clone)]
pub struct SchemaRegistry {
    registry: Arc<Registry>,
    runtime: Handle,
    shards: Arc<OnceLock<ShardsHandle>>,
}

pub struct RegistrySetup {
    pub socket: TcpListener,
    /// The host names that the `Host` header may have. IP addresses are always allowed.
    pub hosts: Vec<String>,
    pub config: Arc<BrokerConfig>,
    pub state: AdminState,
    pub security: Arc<NodeSecurity>,
    pub nodes: Arc<Nodes>,
    pub control: ControlHandle,
}

impl SchemaRegistry {
    /// Also returns the [`RegistryLink`] that the shards need. The threads run until the process ends.
    pub fn start(setup: RegistrySetup) -> io::Result<(Self, Arc<RegistryLink>)> {
        let (started, result) = flume::bounded(1);
        let run = move || {
            ringmain_io::priority::run_in_background(NICENESS);
            match runtime() {
                Ok(runtime) => runtime.block_on(async {
                    let _ = started.send(Self::spawn(setup));
                    std::future::pending().await
                }),
                Err(error) => drop(started.send(Err(error))),
            }
        };
        thread::Builder::new()
            .name("registry".to_owned())
            .spawn(run)?;
        result.recv().map_err(io::Error::other)?
    }

    fn spawn(setup: RegistrySetup) -> io::Result<(Self, Arc<RegistryLink>)> {
        let (queries, asked) = flume::bounded(CHANNEL_CAPACITY);
        let (forwarded, received) = flume::bounded(CHANNEL_CAPACITY);
        let link = Arc::new(RegistryLink {
            queries,
            forwarded,
            deletions: AtomicU64::new(0),
            last_writer: Mutex::default(),
        });
        let (runtime, shards) = (Handle::current(), Arc::default());
        let access = Access::new(
            &setup.config,
            setup.state.clone(),
            Arc::clone(&setup.security),
        );
        let registry = Registry::start(Box::new(NodeHost {
            config: setup.config,
            state: setup.state.clone(),
            security: setup.security,
            nodes: setup.nodes,
            control: setup.control,
            shards: Arc::clone(&shards),
            link: Arc::clone(&link),
            runtime: runtime.clone(),
        }))?;
        let this = Self {
            registry,
            runtime,
            shards,
        };
        let scheme = if access.listener.protocol().has_tls() {
            "https"
        } else {
            "http"
        };
        let url = format!("{scheme}://{}", setup.socket.local_addr()?);
        info!(
            url,
            log_in = access.listener.authenticates(),
            "listening for the schema registry"
        );
        this.report(&setup.state, &url);
        http::serve(setup.socket, this.clone(), access, setup.hosts)?;
        saving::start(Arc::clone(&this.registry), setup.state.clone())?;
        spawn(this.clone().serve_id_queries(asked));
        spawn(this.clone().serve_forwarded(received, setup.state.clone()));
        spawn(this.clone().run_maintenance(setup.state, url));
        Ok((this, link))
    }

    /// Changes to the registry wait until this has been called.
    pub fn set_shards(&self, shards: ShardsHandle) {
        let _ = self.shards.set(shards);
    }

    /// Works on any runtime. The caller's ACLs apply.
    pub async fn call(&self, request: Request, caller: Caller) -> Response {
        let asked = Arc::new((request, caller));
        let run = |permits, call: fn(&Registry, &Request, &Caller) -> Option<Response>| {
            let asked = Arc::clone(&asked);
            self.work(permits, move |it| call(it, &asked.0, &asked.1))
        };
        let mut response = None;
        if asked.0.is_read_by_id() {
            response = run(&KNOWN_IDS, Registry::read_known).await?;
            if response.is_none() {
                self.await_link().await;
            }
        }
        if response.is_none() {
            response = run(&READS, Registry::read).await?;
        }
        match response {
            Some(response) => response,
            None => {
                self.work(&CHANGES, move |it| it.change(&asked.0, &asked.1))
                    .await?
            }
        }
    }

    /// Waits briefly, because a cluster link may copy a record just before its schema.
    async fn await_link(&self) {
        if self.registry.is_copied_by_link() {
            sleep(LINK_DELAY).await;
        }
    }

    async fn work<T: Send + 'static>(
        &self,
        permits: &'static Semaphore,
        work: impl FnOnce(&Registry) -> T + Send + 'static,
    ) -> Result<T, RegistryError> {
        let Ok(permit) = timeout(QUEUE_TIME_MAX, permits.acquire()).await else {
            return Err(RegistryError::new(503, "The registry is busy; try again"));
        };
        let registry = Arc::clone(&self.registry);
        let done = {
            let _entered = self.runtime.enter();
            spawn_blocking(move || (work(&registry), drop(permit)).0)
        };
        done.await
            .map_err(|_| RegistryError::new(500, "The request has failed; the node's log says why"))
    }

    async fn serve_id_queries(self, queries: flume::Receiver<SchemaIdQuery>) {
        while let Ok(query) = queries.recv_async().await {
            let (this, query) = (self.clone(), Arc::new(query));
            spawn(async move {
                let answer = this.answer(&query).await;
                let _ = query
                    .answer
                    .try_send(answer.unwrap_or_else(|it| SchemaIdVerdict::Unavailable(it.message)));
            });
        }
    }

    async fn answer(&self, query: &Arc<SchemaIdQuery>) -> Result<SchemaIdVerdict, RegistryError> {
        fn check(query: &SchemaIdQuery) -> IdCheck<'_> {
            IdCheck {
                topic: &query.topic,
                is_key: query.is_key,
                strategy: query.strategy,
            }
        }
        let [first, second] = [query; 2].map(Arc::clone);
        if self
            .work(&KNOWN_IDS, move |it| {
                it.knows_ids(check(&first), &first.ids)
            })
            .await?
        {
            return Ok(SchemaIdVerdict::Allowed);
        }
        self.await_link().await;
        let checked = self.work(&ID_QUERIES, move |it| {
            it.check_ids(check(&second), &second.ids)
        });
        Ok(match checked.await? {
            Ok(()) => SchemaIdVerdict::Allowed,
            Err(IdRefusal::Foreign(id, message)) => SchemaIdVerdict::Refused(id, message),
            Err(IdRefusal::Unavailable(reason)) => SchemaIdVerdict::Unavailable(reason),
        })
    }

    async fn serve_forwarded(self, requests: flume::Receiver<StatsQuery>, state: AdminState) {
        while let Ok((request, response)) = requests.recv_async().await {
            // The request is already in memory, so it cannot wait for a lease. The sender retries.
            let (this, lease) = (self.clone(), state.http_memory().lease(Use::Body));
            if !lease.try_hold(2 * request.len()) {
                let _ = response.try_send(Err(Shortage::Busy.to_string()));
                continue;
            }
            spawn(async move {
                let _lease = lease;
                let served = this
                    .work(&FORWARDED, move |it| it.serve_forwarded(&request))
                    .await;
                let _ = response.try_send(served.unwrap_or_else(|it| Err(it.message)));
            });
        }
    }

    async fn run_maintenance(self, state: AdminState, url: String) {
        loop {
            sleep(UPKEEP_INTERVAL).await;
            let (this, state, url) = (self.clone(), state.clone(), url.clone());
            let work = move || {
                this.report(&state, &url);
                this.registry.maintain();
            };
            let _ = spawn_blocking(work).await;
        }
    }

    fn report(&self, state: &AdminState, url: &str) {
        let mut status = self.registry.status();
        url.clone_into(&mut status.url);
        state.set_schema_registry(status);
    }
}
