//! Starts and stops all shards of the process, and delivers each new image to them.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::StreamExt;
use ringmain_base::log::{info, warn};

use super::base::Base;
use super::connections::{
    Acceptor, ConnectionSlots, Connections, ConsoleServer, refuse_until_registered,
};
use super::coordinators::marker_sender::send_markers;
use super::coordinators::{publish_lag, run_rewinds};
use super::core::Shard;
pub use super::handle::ShardsHandle;
use super::link::ClusterLink;
use super::mailbox::{Address, Inbox, Mailbox, queues};
use super::messages::ShardDisk;
use super::metadata_view::MetadataView;
use super::packing::DormantLoad;
use super::replication::{NodePeers, replicate};
use super::snapshots::publish_snapshots;
use super::tiering::run_shard_tiering;
use crate::net::Service;
use crate::net::connection_quotas::ConnectionQuotas;
use crate::replica_manager::ManagerParts;
use crate::replica_manager::ReplicaManager;
use crate::replica_manager::hooks::Hooks;
use crate::replica_manager::maintenance::compaction::DiskShare;
use crate::replica_manager::startup::{DirReaders, StoreSetup};
use ringmain_base::ShardId;
use ringmain_cluster::MetadataImage;
use ringmain_config::BrokerConfig;
use ringmain_io::disk::Disk;
use ringmain_io::executor::{
    self, Beat, ExecutorError, ExecutorHandle, ExecutorSettings, Stall, Task,
};
use ringmain_io::open_files::OpenFiles;
use ringmain_io::ring::{self};
use ringmain_io::socket::BoundListener;
use ringmain_observability::{CoreTime, ShardMetrics};
use ringmain_placement::log_dirs::LogDirs;
use ringmain_storage::backlog::BacklogSetup;

/// What the shards of a process are started with.
pub struct ShardsSetup {
    pub config: Arc<BrokerConfig>,
    /// One shard runs on each.
    pub cores: Vec<usize>,
    pub image: Arc<MetadataImage>,
    /// One for each shard.
    pub listeners: Vec<BoundListener>,
    pub open_files: OpenFiles,
    pub metrics: Vec<Arc<ShardMetrics>>,
    /// Called on each shard.
    pub hooks: fn() -> Rc<dyn Hooks>,
}

/// The running shards.
pub struct Shards {
    handle: ShardsHandle,
    handles: Vec<ExecutorHandle<Result<bool, String>>>,
    ready: flume::Receiver<()>,
    /// Receives each shard's result before its thread exits.
    ended: flume::Receiver<Result<bool, String>>,
    log_dirs: Arc<LogDirs>,
    connection_quotas: Arc<ConnectionQuotas>,
}

impl Shards {
    /// Starts one executor per core. `setup.listeners` has a socket for each shard of the first listener, then of the
    /// second, and so on. `make_services` is called on each core and returns a service for each listener.
    pub(crate) fn spawn<S: Service<<ShardDisk as Disk>::File>>(
        setup: ShardsSetup,
        link: ClusterLink,
        make_services: impl Fn(Rc<Shard>) -> Vec<S> + Clone + Send + 'static,
    ) -> Result<Self, ExecutorError> {
        let cores = setup.cores;
        let (addresses, inboxes) = queues(cores.len());
        let dormant_loads: Vec<_> = cores.iter().map(|_| DormantLoad::default()).collect();
        let node_peers = NodePeers::new(setup.config.cluster.session_timeout);
        let (ready_sender, ready) = flume::bounded(cores.len());
        let in_force = super::broker_config(&setup.image, &setup.config);
        let settings = &in_force.as_ref().unwrap_or(&setup.config).settings;
        let connection_limit =
            ConnectionSlots::with_settings(setup.open_files.connections_max, settings);
        let compaction_share = Arc::new(DiskShare::default());
        let log_dirs = Arc::clone(&link.log_dirs);
        let readers = DirReaders::new(Arc::clone(&log_dirs));
        let (ending, ended) = flume::bounded(cores.len());
        let is_pinned = setup.config.unpinned_shards.is_none();
        let mut handles = Vec::new();
        let mut sockets: Vec<Vec<_>> = cores.iter().map(|_| Vec::new()).collect();
        for (socket, shard) in setup.listeners.into_iter().zip((0..cores.len()).cycle()) {
            sockets[shard].push(socket);
        }
        let parts = cores.iter().zip(inboxes).zip(sockets).zip(setup.metrics);
        for ((((core, inbox), listeners), metrics), shard) in parts.zip(0..) {
            let (beating, stalling) = (Arc::clone(&metrics), Arc::clone(&metrics));
            let address = addresses[usize::from(shard)].clone();
            let mut published = CoreTime::default();
            let settings = ExecutorSettings {
                name: format!("shard-{shard}"),
                core: *core,
                poll: setup.config.of_core(metrics.core()).poll,
                on_heartbeat: Some(Box::new(move |beat: Beat| {
                    beating.set_tasks(executor::started_tasks());
                    beating.heartbeat(beat.late_by);
                    beating.mailbox_depth(address.depth() as u64);
                    beating.set_executor(&beat.usage);
                    beating.set_wakeups(ring::wakeups());
                    publish_load(&address, &mut published, beat.usage.time);
                })),
                on_stall: Some(Box::new(move |stall| report_stall(&stalling, &stall))),
            };
            let params = ShardParams {
                shard: ShardId(shard),
                link: link.clone(),
                config: Arc::clone(&setup.config),
                image: Arc::clone(&setup.image),
                readers: readers.clone(),
                addresses: addresses.clone(),
                inbox,
                node_peers: node_peers.clone(),
                dormant_load: Arc::clone(&dormant_loads[usize::from(shard)]),
                listeners,
                open_segments_max: (setup.open_files.cached_segments_max() / addresses.len())
                    .max(1),
                connection_limit: connection_limit.clone(),
                compaction_share: Arc::clone(&compaction_share),
                metrics,
                hooks: setup.hooks,
                ready: ready_sender.clone(),
            };
            let (make_services, ending) = (make_services.clone(), ending.clone());
            handles.push(executor::spawn(settings, is_pinned, move || async move {
                let result = params.run(make_services).await;
                let _ = ending.send(result.clone());
                result
            })?);
        }
        Ok(Self {
            handle: ShardsHandle {
                addresses,
                dormant_loads,
            },
            handles,
            ready,
            ended,
            log_dirs,
            connection_quotas: connection_limit.connection_quotas,
        })
    }

    pub fn connection_quotas(&self) -> Arc<ConnectionQuotas> {
        Arc::clone(&self.connection_quotas)
    }

    pub fn handle(&self) -> ShardsHandle {
        self.handle.clone()
    }

    /// Resolves when every shard has opened its partitions. Returns false if a shard stopped first.
    pub async fn wait_ready(&self) -> bool {
        let count = self.handles.len();
        self.ready.stream().take(count).count().await == count
    }

    /// Blocks until all shards have ended. True if every log was flushed and closed; an error is the first failure.
    pub fn join_clean(self) -> Result<bool, String> {
        let ended: Vec<_> = self.ended.iter().collect();
        // A thread cannot end while the kernel has one of its operations, which a hung disk may never complete.
        if ended.len() == self.handles.len() && self.log_dirs.has_had_failures() {
            let is_clean = !self.log_dirs.has_failures();
            return (ended.into_iter()).try_fold(is_clean, |all, one| Ok(one? && all));
        }
        let mut result = Ok(true);
        for handle in self.handles {
            let ended = handle
                .join()
                .map_err(|error| error.to_string())
                .and_then(|ended| ended);
            result = result.and_then(|is_clean| Ok(ended? && is_clean));
        }
        result
    }
}

/// Publishes this shard's load since `published` to the other shards, if enough time has passed.
fn publish_load(address: &Address, published: &mut CoreTime, now: CoreTime) {
    const INTERVAL: Duration = Duration::from_millis(200);
    let busy = |time: &CoreTime| time.busy + time.delayed;
    let total = |time: &CoreTime| busy(time) + time.polling + time.parked;
    let elapsed = total(&now).saturating_sub(total(published));
    if elapsed >= INTERVAL {
        let busy = busy(&now).saturating_sub(busy(published));
        address.set_busy_percent((100.0 * busy.div_duration_f64(elapsed)) as u8);
        *published = now;
    }
}

/// Logs which task is blocking a core, and where the core's time goes.
fn report_stall(metrics: &ShardMetrics, stall: &Stall) {
    let asleep = stall.lasted.saturating_sub(stall.on_core + stall.delayed);
    let what = format!(
        "{}, for {} ms or more ({} ms it ran, {} ms others had the core, {} ms it waited in a system call)",
        stall.task,
        stall.lasted.as_millis(),
        stall.on_core.as_millis(),
        stall.delayed.as_millis(),
        asleep.as_millis(),
    );
    let core = metrics.core();
    if stall.is_over {
        metrics.set_last_stall(&what);
        warn!(core, "a task kept all others of its core waiting: {what}");
    } else {
        metrics.count_stall(&what);
        warn!(core, "a task keeps all others of its core waiting: {what}");
    }
}

/// The parameters that are sent to a shard's executor to build the shard.
struct ShardParams {
    shard: ShardId,
    link: ClusterLink,
    config: Arc<BrokerConfig>,
    image: Arc<MetadataImage>,
    readers: DirReaders,
    addresses: Vec<Address>,
    inbox: Inbox,
    node_peers: NodePeers,
    dormant_load: DormantLoad,
    listeners: Vec<BoundListener>,
    open_segments_max: usize,
    connection_limit: ConnectionSlots,
    compaction_share: Arc<DiskShare>,
    metrics: Arc<ShardMetrics>,
    hooks: fn() -> Rc<dyn Hooks>,
    ready: flume::Sender<()>,
}

impl ShardParams {
    async fn run<S: Service<<ShardDisk as Disk>::File>>(
        self,
        make_services: impl Fn(Rc<Shard>) -> Vec<S>,
    ) -> Result<bool, String> {
        let config = Arc::clone(&self.config);
        // Here, so that too little locked memory is not reported as the failure of some file.
        executor::prepare_io().map_err(|error| error.to_string())?;
        let hooks = (self.hooks)();
        let mut setup = StoreSetup {
            shard: self.shard,
            config: Arc::clone(&config),
            image: Arc::clone(&self.image),
            core_config: config.of_core(self.metrics.core()),
            budgets: config.internal_budgets(self.addresses.len()),
            open_segments_max: self.open_segments_max,
            backlog: BacklogSetup::new,
            compaction_share: Arc::clone(&self.compaction_share),
        };
        hooks.adjust_stores(&mut setup);
        let mailbox = Rc::new(Mailbox::new(
            self.shard,
            self.addresses,
            Arc::clone(&self.metrics),
        ));
        let parts = ManagerParts {
            shard: self.shard,
            dirs: Arc::clone(&self.readers.dirs),
            routes: Rc::clone(mailbox.routes()),
            metrics: Arc::clone(&self.metrics),
            hooks,
            incarnation: self.link.incarnation,
            clock: (self.link.peer_listener).map(|_| Arc::clone(&self.link.quorum_contact.clock)),
        };
        let link = &self.link;
        let partitions =
            ReplicaManager::recover(parts, self.readers, setup, &link.deleted_topics).await?;
        executor::set_polling_time(partitions.core_config().poll);
        let base = Base {
            mailbox,
            view: Rc::new(MetadataView::new(&self.image, partitions.config())),
            replicas: partitions.clone(),
            metrics: self.metrics,
            security: Arc::clone(&link.security),
        };
        let sessions = Arc::clone(&link.share_sessions);
        let shard = Shard::new(base, self.node_peers, sessions, link.tier.clone());
        if let Some(registry) = &link.console.registry {
            shard.produce_path().set_registry(Arc::clone(registry));
        }
        let (lifecycle, steps) = flume::unbounded();
        let lifecycle = Rc::new(Lifecycle(lifecycle));
        shard.mailbox().register(&lifecycle);
        shard.mailbox().start(self.inbox);
        let services = make_services(Rc::clone(&shard)).into_iter().map(Rc::new);
        let listeners: Vec<_> = self.listeners.into_iter().zip(services).collect();
        let watched = Rc::clone(&shard);
        let watching = executor::spawn_local(async move {
            let unload = || watched.coordinators().follow_leadership();
            watched.replicas().watch_disks(unload).await;
        });
        let giving_way = executor::spawn_local(close_files_on_demand(Rc::clone(&shard)));
        let _ = self.ready.send_async(()).await;
        drop(self.ready);
        let mut runner = ShardRunner {
            connections: Connections::new(
                Rc::clone(shard.clients()),
                &config,
                self.connection_limit,
            ),
            shard,
            config,
            compaction_share: self.compaction_share,
            listeners,
            background: Vec::new(),
            dormant_load: self.dormant_load,
            link: self.link,
        };
        let ended = runner.take_steps(steps).await;
        let is_clean = partitions.failing_stalled_disks(runner.stop()).await;
        giving_way.cancel().await;
        watching.cancel().await;
        ended.map(|()| is_clean)
    }
}

/// Empties the caches of open segments whenever any thread finds no file descriptor.
async fn close_files_on_demand(shard: Rc<Shard>) {
    loop {
        ringmain_io::shortage::files_wanted().await;
        for store in shard.replicas().stores() {
            store.storage.close_cached_files();
        }
    }
}

/// The steps of a shard's life, which the node orders.
pub(super) enum Step {
    /// All shards have opened their partitions: write a first checkpoint, and report when it is durable.
    Save(flume::Sender<()>),
    /// All shards have saved: start a commit log, accept connections, write checkpoints, and then report.
    Start(flume::Sender<()>),
    /// Flush, write a checkpoint and stop.
    Stop,
}

/// Passes the steps to the shard's main task, so that the mailbox need not wait for them.
pub(super) struct Lifecycle(flume::Sender<Step>);

impl Lifecycle {
    pub fn take(&self, step: Step) {
        let _ = self.0.send(step);
    }
}

/// The shard's main task.
struct ShardRunner<S> {
    shard: Rc<Shard>,
    link: ClusterLink,
    config: Arc<BrokerConfig>,
    compaction_share: Arc<DiskShare>,
    connections: Rc<Connections<S>>,
    /// Held here until they start accepting connections.
    listeners: Vec<(BoundListener, Rc<S>)>,
    background: Vec<Task<()>>,
    dormant_load: DormantLoad,
}

impl<S: Service<<ShardDisk as Disk>::File>> ShardRunner<S> {
    async fn take_steps(&mut self, steps: flume::Receiver<Step>) -> Result<(), String> {
        loop {
            let done = match steps.recv_async().await {
                Ok(Step::Save(done)) => {
                    let saved = self.shard.replicas().save_first_checkpoint().await;
                    saved.map_err(|error| format!("cannot write a checkpoint in {error}; free some space, or check the disk"))?;
                    done
                }
                Ok(Step::Start(done)) => {
                    self.start().await?;
                    done
                }
                Ok(Step::Stop) | Err(_) => return Ok(()),
            };
            let _ = done.try_send(());
        }
    }

    async fn start(&mut self) -> Result<(), String> {
        let partitions = self.shard.replicas().clone();
        partitions.start_commit_log().await.map_err(|error| {
            format!(
                "cannot make the commit log of core {} in {error}; free some space, or make it smaller with ringmain.commit.log.bytes",
                self.shard.id(),
            )
        })?;
        let coordinators = Rc::clone(self.shard.coordinators());
        coordinators.start();
        let markers = send_markers(Rc::clone(&coordinators));
        self.background.push(executor::spawn_local(markers));
        let peer_listener = self.link.peer_listener;
        if peer_listener.is_some() {
            let (link, coordinators) = (self.link.clone(), Rc::clone(&coordinators));
            let (peers, on_change) = (Rc::clone(self.shard.peers()), move || {
                coordinators.follow_leadership()
            });
            let replication = replicate(peers, link.quorum_contact, link.isr_changes, on_change);
            self.background.push(executor::spawn_local(replication));
        }
        let shard = Rc::clone(&self.shard);
        let find_gaps = async move { shard.replicas().find_gaps().await };
        self.background.push(executor::spawn_local(find_gaps));
        let (shard, has_peers) = (Rc::clone(&self.shard), peer_listener.is_some());
        self.background.push(executor::spawn_local(async move {
            if !has_peers {
                return shard.replicas().run_verification().await;
            }
            shard.peers().registered.pass().await;
            shard.replicas().run_repairs(&shard).await;
        }));
        for (index, (listener, service)) in self.listeners.drain(..).enumerate() {
            let listener = listener
                .into_listener()
                .map_err(|error| format!("cannot listen: {error}"))?;
            let (shard, connections) = (Rc::clone(&self.shard), Rc::clone(&self.connections));
            let link = &self.link.console;
            let console = (link.listener == index).then(|| {
                Rc::new(ConsoleServer {
                    connections: Rc::clone(&connections),
                    service: Rc::clone(&service),
                    link: link.clone(),
                })
            });
            if let Some(console) = console.clone() {
                self.background
                    .push(executor::spawn_local(console.accept_local()));
            }
            let accept = async move {
                refuse_until_registered(&listener, shard.clients()).await;
                let security = shard.security().listener(index);
                let takes_peers = peer_listener == Some(index);
                let acceptor = Acceptor::new(connections, service, security, console, takes_peers);
                acceptor.run(listener).await;
            };
            self.background.push(executor::spawn_local(accept));
        }
        let bound = Rc::clone(&self.connections).bound_unsent();
        self.background.push(executor::spawn_local(bound));
        let requests = Rc::clone(&self.connections).free_requests();
        self.background.push(executor::spawn_local(requests));
        if self.shard.security().has_secured_listener() {
            let revoked = Rc::clone(&self.connections).close_revoked_sessions();
            self.background.push(executor::spawn_local(revoked));
        }
        if let Some(idle_ms) = self.config.connections_max_idle_ms {
            let idle = Rc::clone(&self.connections).close_idle(Duration::from_millis(idle_ms));
            self.background.push(executor::spawn_local(idle));
        }
        let compaction = Arc::clone(&self.compaction_share);
        let maintenance = partitions.start_maintenance(&self.shard, &self.config, compaction);
        self.background.extend(maintenance);
        let snapshots = publish_snapshots(Rc::clone(&self.shard), Arc::clone(&self.dormant_load));
        self.background.push(executor::spawn_local(snapshots));
        let lag = publish_lag(Rc::clone(&coordinators));
        self.background.push(executor::spawn_local(lag));
        let rewinds = run_rewinds(coordinators);
        self.background.push(executor::spawn_local(rewinds));
        if let Some(tiering) = self.shard.tiering() {
            let tiering = run_shard_tiering(Rc::clone(&self.shard), Rc::clone(tiering));
            self.background.push(executor::spawn_local(tiering));
        }
        Ok(())
    }

    /// True if every log was flushed and closed.
    async fn stop(self) -> bool {
        for task in self.background {
            task.cancel().await;
        }
        self.shard.mailbox().stop().await;
        self.shard.peers().stop();
        self.connections.close_all();
        self.shard.coordinators().stop();
        let partitions = self.shard.replicas();
        let _lock = partitions.settle().await;
        let closed = partitions.close_all().await;
        if let Err(error) = &closed {
            warn!(%error, "cannot write the last checkpoint; the next start will scan more");
        }
        info!(shard = %self.shard.id(), "stopped");
        closed.unwrap_or(false)
    }
}
