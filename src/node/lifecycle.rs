//! Startup, service and shutdown of a node, in order. Runs on the main thread, beside admin HTTP.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{info, warn};
use ringmain_io::tasks::{spawn, spawn_blocking};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::listeners::Listeners;
use super::log_dirs::{
    Forgetter, HeldDirs, Joined, exit_if_fatal, exit_without_map, report_cordons, watch,
};
use super::own_flags::OwnFlag;
use super::settings::{EffectiveSettings, update_connection_limits};
use super::{NodeError, clean_stop, delegation_tokens, initial_topics, security};
use ringmain_base::TopicId;
use ringmain_base::compact::CollectCompact;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::identity::Identity;
use ringmain_cluster::plane::{BrokerIdentity, Event};
use ringmain_cluster::reports::{BrokerEpoch, Incarnation};
use ringmain_config::cluster::ClusterConfig;
use ringmain_config::{BrokerConfig, format_cores};
use ringmain_control::balancer::{Balancer, MoveLock};
use ringmain_control::quorum_thread::QuorumLink;
use ringmain_control::{rebalancing, tiering};
use ringmain_engine::broker::admin::links::LinkCall;
use ringmain_engine::broker::spawn_shards;
use ringmain_engine::net::connection_quotas::ConnectionQuotas;
use ringmain_engine::replica_manager::hooks::default_hooks;
use ringmain_engine::shard::connections::ConsoleLink;
use ringmain_engine::shard::{ClusterLink, Shards, ShardsHandle, ShardsSetup, broker_config};
use ringmain_http::registry::SchemaRegistry;
use ringmain_io::open_files::OpenFiles;
use ringmain_links::{Mirrors, QUEUED_CALLS_MAX};
use ringmain_observability::{ShardMetrics, logging};
use ringmain_placement::log_dirs::LogDirs;
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;
use ringmain_tier::writers::Writer;

/// How long shutdown waits for a core move to finish.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The control plane itself gives up after 30 s. This timeout covers a quorum thread that hangs on its disk.
const HANDOVER_WAIT_MAX: Duration = Duration::from_secs(35);

pub(super) struct Lifecycle {
    pub config: Arc<BrokerConfig>,
    pub cluster: ClusterConfig,
    pub incarnation: Incarnation,
    /// One for each core, ascending.
    pub metrics: Vec<Arc<ShardMetrics>>,
    pub listeners: Listeners,
    pub admin_address: SocketAddr,
    pub on_ready: Box<dyn Fn()>,
    pub state: AdminState,
    pub defaults: EffectiveSettings,
    pub quorum: QuorumLink,
    pub security: Arc<NodeSecurity>,
    pub console: ConsoleLink,
    pub schema_registry: Option<SchemaRegistry>,
    /// The deleted topics according to the stored metadata. The previous run may have left their files behind.
    pub deleted_topics: Arc<BTreeSet<TopicId>>,
}

impl Lifecycle {
    pub async fn run(
        mut self,
        held: &HeldDirs,
        open_files: OpenFiles,
        mut signals: Signals,
    ) -> Result<(), NodeError> {
        if self.security.has_secured_listener() {
            spawn(security::run_reloader(
                Arc::clone(&self.security),
                self.defaults.watch(),
            ));
        }
        let (stored, directory_id) = tokio::select! {
            joined = self.quorum.wait_for(|it| it.joined.clone()) => joined,
            () = signals.next() => return Ok(()),
            never = self.listeners.refuse_clients() => match never {},
        };
        self.state.set_image(Arc::clone(&stored));
        let (quorum, security, state) = (&self.quorum, &self.security, &self.state);
        let image = tokio::select! {
            biased;
            image = self.defaults.wait_until_usable(Arc::clone(&stored), quorum, security, state) => image,
            () = signals.next() => return Ok(()),
            never = self.listeners.refuse_clients() => match never {},
        };
        let deleted = stored.topics_gone_in(&image).map(|it| it.id);
        Arc::make_mut(&mut self.deleted_topics).extend(deleted);
        drop(stored);
        let heartbeats = tiering::prepare(self.state.bucket(), &self.config, &image)
            .map_err(NodeError::Config)?;
        let data_dir = self.config.data_dir.clone();
        let joined = Joined {
            identity: Identity {
                node_id: self.config.node_id,
                cluster_id: image.cluster_id().to_string(),
                directory_id: directory_id.clone(),
            },
            image: &image,
            deleted_topics: &self.deleted_topics,
            cores: &self.cores(),
            config: &self.config,
        };
        let log_dirs = held.prepare(&joined).map_err(NodeError::Run)?;
        let own_identity = joined.identity;
        self.state.set_log_dirs(Arc::clone(&log_dirs));
        if log_dirs.has_map() {
            exit_if_fatal(&log_dirs);
            let (dirs, locks) = (Arc::clone(&log_dirs), Arc::clone(&held.locks));
            let timeout = self.config.disks.failure_timeout;
            spawn(watch(dirs, self.state.clone(), locks, timeout));
        }
        let (link_calls, link_requests) = flume::bounded(QUEUED_CALLS_MAX);
        let shards = self.spawn_shards(&image, &log_dirs, open_files, link_calls)?;
        let handle = shards.handle();
        if let Some(registry) = &self.schema_registry {
            registry.set_shards(handle.clone());
        }
        let mirrors = Mirrors::start(
            (
                self.state.clone(),
                self.quorum.control.clone(),
                shards.handle(),
            ),
            &self.config,
            self.security.authorizer().is_some(),
            link_requests,
        );
        // A signal stays pending until the shards have started, because a shard that is stopped earlier would never
        // respond.
        let is_open = shards.wait_ready().await;
        let moving = Arc::clone(&log_dirs.moves.turn);
        let mut epoch = None;
        // A failed startup leaves the `clean-stop` file in place.
        let previous_epoch = is_open.then(|| clean_stop::take(&data_dir));
        if let Some(Ok(previous_epoch)) = previous_epoch
            && handle.start().await
            && let Some(status) = handle.replica_status().await
        {
            exit_if_fatal(&log_dirs);
            let identity = self.identity(directory_id, previous_epoch);
            self.quorum
                .send(Event::ShardsStarted {
                    image,
                    identity,
                    report: status.report,
                })
                .await;
            let publishing = Arc::default();
            self.spawn_tasks(&shards, &log_dirs, &moving, &publishing, &mirrors);
            if let Some((link, heartbeats)) = self.state.tier_link().zip(heartbeats) {
                let own = Writer {
                    node: self.config.node_id,
                    directory_id: own_identity.directory_id.clone(),
                    incarnation: self.incarnation.0,
                };
                spawn(tiering::run_maintenance(
                    link,
                    own,
                    heartbeats,
                    self.state.clone(),
                ));
            }
            let forgetter = Forgetter {
                dirs: Arc::clone(&log_dirs),
                state: self.state.clone(),
                shards: handle.clone(),
                control: self.quorum.control.clone(),
                locks: Arc::clone(&held.locks),
                publishing,
                identity: own_identity,
                config: Arc::clone(&self.config),
            };
            let (calls, received) = flume::bounded(1);
            self.state.set_forget_calls(calls);
            spawn(forgetter.serve(received));
            let service = Service {
                incarnation: self.incarnation,
                state: &self.state,
                quorum: &self.quorum,
                security: &self.security,
                on_ready: &self.on_ready,
                token_expiry_check_interval: self.config.token_expiry_check_interval,
            };
            epoch = service.run(|| self.ready_line(), &mut signals).await;
            info!("stopping: flushing and closing all partitions");
        }
        mirrors.stop();
        // A partition in the middle of a core move would not be closed.
        let _no_moves = timeout(MOVE_WAIT_MAX, moving.lock()).await;
        handle.stop();
        let ended = spawn_blocking(move || shards.join_clean())
            .await
            .map_err(NodeError::run)?;
        info!("all shards have ended");
        if let Err(error) = log_dirs.close() {
            warn!(%error, "cannot rewrite metadata/replica-dirs; before a rollback, start and stop this release once more");
        }
        previous_epoch.transpose().map_err(|error| {
            NodeError::run(format!(
                "cannot read the data directory {}: {error}",
                data_dir.display()
            ))
        })?;
        if ended.map_err(NodeError::Run)?
            && let Some(epoch) = epoch
            && let Err(error) = clean_stop::record(&data_dir, epoch)
        {
            warn!(%error, "cannot record the clean stop; the controller will take it for a crash");
        }
        Ok(())
    }

    fn spawn_shards(
        &mut self,
        image: &Arc<MetadataImage>,
        log_dirs: &Arc<LogDirs>,
        open_files: OpenFiles,
        link_calls: flume::Sender<LinkCall>,
    ) -> Result<Shards, NodeError> {
        let setup = ShardsSetup {
            config: Arc::clone(&self.config),
            cores: self.cores(),
            image: Arc::clone(image),
            listeners: std::mem::take(&mut self.listeners.sockets),
            open_files,
            metrics: self.metrics.clone(),
            hooks: default_hooks,
        };
        let link = ClusterLink {
            incarnation: self.incarnation,
            isr_changes: self.quorum.isr_changes.clone(),
            quorum_contact: Arc::clone(&self.quorum.contact),
            peer_listener: self
                .cluster
                .is_clustered()
                .then_some(self.cluster.inter_broker_listener),
            security: Arc::clone(&self.security),
            console: self.console.clone(),
            deleted_topics: Arc::clone(&self.deleted_topics),
            log_dirs: Arc::clone(log_dirs),
            tier: self.state.tier_link(),
            share_sessions: Arc::default(),
        };
        let (control, names) = (self.quorum.control.clone(), self.listeners.names.clone());
        spawn_shards(
            setup,
            link,
            control,
            link_calls,
            names,
            ringmain_admin::serve_on_shard,
        )
        .map_err(NodeError::run)
    }

    fn spawn_tasks(
        &self,
        shards: &Shards,
        log_dirs: &Arc<LogDirs>,
        moving: &MoveLock,
        publishing: &Arc<Mutex<()>>,
        mirrors: &Arc<Mirrors>,
    ) {
        let bridge = Bridge {
            quorum: self.quorum.clone(),
            shards: shards.handle(),
            state: self.state.clone(),
            log_dirs: Arc::clone(log_dirs),
            config: Arc::clone(&self.config),
            publishing: Arc::clone(publishing),
            mirrors: Arc::clone(mirrors),
        };
        if self.cluster.is_clustered() {
            spawn(
                bridge
                    .clone()
                    .report_liveness(self.cluster.heartbeat_interval),
            );
            let monitor = rebalancing::LoadMonitor {
                state: self.state.clone(),
                quorum: self.quorum.clone(),
                dirs: Arc::clone(log_dirs),
            };
            monitor.start();
        }
        spawn(bridge.clone().forget_earlier_deletions());
        spawn(bridge.clone().retry_placement());
        spawn(bridge.publish_images(self.defaults.clone(), shards.connection_quotas()));
        spawn(report_cordons(
            Arc::clone(log_dirs),
            self.config.disks.cordoned.clone(),
            self.state.clone(),
            self.quorum.control.clone(),
        ));
        let balancer = Balancer {
            shards: shards.handle(),
            state: self.state.clone(),
            config: Arc::clone(&self.config),
            turn: Arc::clone(moving),
        };
        balancer.start();
    }

    fn identity(
        &self,
        directory_id: String,
        previous_epoch: Option<BrokerEpoch>,
    ) -> BrokerIdentity {
        let Listeners {
            names, advertised, ..
        } = &self.listeners;
        BrokerIdentity {
            directory_id,
            previous_epoch,
            rack: self.config.rack.clone(),
            advertised: advertised[0].clone(),
            listeners: names
                .iter()
                .cloned()
                .zip(advertised.iter().cloned())
                .collect_compact(),
            inter_broker: advertised[self.cluster.inter_broker_listener].clone(),
        }
    }

    fn ready_line(&self) -> String {
        let dirs = self.state.log_dirs();
        let paths = dirs.iter().flat_map(|dirs| dirs.iter());
        let paths: Vec<_> = paths.map(|(_, dir)| dir.path.to_string_lossy()).collect();
        format!(
            "ringmain ready kafka={} admin={} node={} cores={} data={}",
            self.listeners.bound[0],
            self.admin_address,
            self.config.node_id,
            format_cores(&self.cores()),
            paths.join(",")
        )
    }

    fn cores(&self) -> Vec<usize> {
        self.metrics.iter().map(|shard| shard.core()).collect()
    }
}

/// Runs a node of any role, from its registration to the end of its controlled shutdown.
pub(super) struct Service<'a> {
    pub incarnation: Incarnation,
    pub state: &'a AdminState,
    pub quorum: &'a QuorumLink,
    pub security: &'a NodeSecurity,
    pub on_ready: &'a dyn Fn(),
    pub token_expiry_check_interval: Duration,
}

impl Service<'_> {
    /// Returns after a signal and the controlled shutdown, with this process's broker epoch if it has registered.
    pub async fn run(
        &self,
        ready_line: impl Fn() -> String,
        signals: &mut Signals,
    ) -> Option<BrokerEpoch> {
        let ready = async {
            self.quorum.wait_for(|it| it.is_ready.then_some(())).await;
            security::store_initial_users(self.security, &self.quorum.control).await;
            if let Some(config) = self.state.config().filter(|it| it.cluster.has_broker_role) {
                let has_registry = config.schema_registry.listen.is_some();
                let flag = OwnFlag {
                    name: ringmain_config::schema_registry::RUNNING,
                    holds: Arc::new(move |_| has_registry),
                    state: self.state.clone(),
                    control: self.quorum.control.clone(),
                };
                flag.publish().await;
                spawn(flag.run_publisher());
                initial_topics::create(&config, &self.quorum.control).await;
            }
        };
        tokio::select! {
            () = ready => {
                self.state.set_ready();
                if self.state.config().is_some_and(|it| it.cluster.is_clustered()) {
                    rebalancing::start_balancer(self.state.clone(), self.quorum.control.clone());
                }
                (self.on_ready)();
                announce(&ready_line());
                let interval = self.token_expiry_check_interval;
                let tokens = delegation_tokens::maintain(self.state, self.security, &self.quorum.control, &self.quorum.contact.clock, interval);
                tokio::select! {
                    () = signals.next() => {}
                    never = tokens => match never {},
                }
            }
            () = signals.next() => {}
        }
        self.state.set_stopping();
        let handover = async {
            self.quorum.send(Event::ShutDown).await;
            self.quorum.wait_for(|it| it.may_stop).await
        };
        tokio::select! {
            epoch = handover => return epoch,
            () = signals.next() => {}
            () = sleep(HANDOVER_WAIT_MAX) => warn!("the controlled shutdown has timed out"),
        }
        let image = self.state.image();
        let own = image.registration(self.state.node_id())?;
        (own.incarnation == self.incarnation).then_some(own.epoch)
    }
}

/// Prints the ready line, the only output on stdout.
fn announce(line: &str) {
    // Flush first, so that a process waiting for this line finds the whole startup in the log.
    logging::flush();
    let mut stdout = io::stdout().lock();
    // A closed stdout is no reason to stop.
    let _ = writeln!(stdout, "{line}").and_then(|()| stdout.flush());
}

/// Waits for the shards on behalf of the quorum thread.
#[derive(Clone)]
struct Bridge {
    quorum: QuorumLink,
    shards: ShardsHandle,
    state: AdminState,
    log_dirs: Arc<LogDirs>,
    config: Arc<BrokerConfig>,
    /// Held while the replica map and a metadata image are published to the shards.
    publishing: Arc<Mutex<()>>,
    mirrors: Arc<Mirrors>,
}

impl Bridge {
    async fn publish_images(self, defaults: EffectiveSettings, quotas: Arc<ConnectionQuotas>) {
        let mut published = 0;
        loop {
            let (number, image) = self.quorum.image_after(published).await;
            published = number;
            if let Some(settings) = defaults.apply(&image) {
                update_connection_limits(&quotas, &settings).await;
            }
            let _publishing = self.publishing.lock().await;
            let former = self.state.image();
            self.place_new_replicas(&former, &image).await;
            self.shards.publish(Arc::clone(&image)).await;
            let deleted = former.topics_gone_in(&image).map(|it| it.id);
            self.forget_topics(deleted.collect()).await;
            self.state.set_image(image);
            self.mirrors.follow();
            self.quorum.send(Event::Published).await;
        }
    }

    /// Removes deleted topics that a crash left in the replica map. Waits for current metadata, because the stored
    /// image cannot distinguish them from topics that it does not know yet.
    async fn forget_earlier_deletions(self) {
        self.quorum.wait_for(|it| it.is_ready.then_some(())).await;
        let _publishing = self.publishing.lock().await;
        let (image, homes) = (self.state.image(), self.log_dirs.homes());
        let topics = homes.replicas.topics();
        let deleted = topics.filter(|id| image.topic_by_id(*id).is_none());
        self.forget_topics(deleted.collect()).await;
    }

    async fn forget_topics(&self, deleted: Vec<TopicId>) {
        if self.log_dirs.has_map() && !deleted.is_empty() {
            let dirs = Arc::clone(&self.log_dirs);
            if let Ok(Err(error)) = spawn_blocking(move || dirs.forget(&deleted)).await {
                warn!(%error, "cannot take deleted topics out of metadata/replica-dirs; check that disk");
            }
        }
    }

    /// A replica's folder must not be created before the replica map durably records its directory.
    async fn place_new_replicas(&self, former: &Arc<MetadataImage>, image: &Arc<MetadataImage>) {
        if self.log_dirs.has_map() {
            let (dirs, config) = (Arc::clone(&self.log_dirs), Arc::clone(&self.config));
            let (former, image) = (Arc::clone(former), Arc::clone(image));
            let placed = spawn_blocking(move || {
                let in_force = broker_config(&image, &config);
                dirs.place_new(&former, &image, in_force.as_ref().unwrap_or(&config))
            });
            let placed = placed.await;
            if let Err(error) = placed.unwrap_or_else(|error| Err(io::Error::other(error))) {
                exit_without_map(&error);
            }
        }
    }

    /// Retries saving the replica map after its disk was full, and then makes the shards open the pending replicas.
    async fn retry_placement(self) {
        while self.log_dirs.has_map() {
            sleep(Duration::from_secs(1)).await;
            let _publishing = self.publishing.lock().await;
            if self.log_dirs.has_unplaced() {
                let image = self.state.image();
                self.place_new_replicas(&image, &image).await;
                if !self.log_dirs.has_unplaced() {
                    self.shards.publish(image).await;
                }
            }
        }
    }

    async fn report_liveness(self, interval: Duration) {
        let mut was_stuck = false;
        while let Some(status) = self.shards.replica_status().await {
            self.state.set_replica_lag(status.lag);
            if !status.has_stuck_flush {
                self.quorum.send(Event::ShardsAlive(status.report)).await;
            } else if !was_stuck {
                warn!(
                    "a flush is stuck, so this node stops its heartbeats and others take over; check the disk"
                );
            }
            was_stuck = status.has_stuck_flush;
            sleep(interval).await;
        }
    }
}

pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
