//! One node: puts the parts of the broker together and runs them.

mod listeners;

use std::io::Write;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use tracing::{info, warn};

use crate::admin::balancer::{Balancer, MoveTurn};
use crate::admin::{self, AdminState};
use crate::base::TopicId;
use crate::broker::Broker;
use crate::broker::dispatch::BrokerService;
use crate::cluster::control::{self, ControlReceiver};
use crate::cluster::identity::DataDirectory;
use crate::cluster::store::{LocalMetadataStore, RealFiles, SnapshotPolicy};
use crate::cluster::{
    BrokerImage, Command, ControlHandle, ControllerContext, Defaults, MetadataImage,
    control_channel,
};
use crate::config::network::ConnectionLimits;
use crate::config::{
    BrokerConfig, BrokerSettings, Endpoint, Entries, TopicDefaults, alter, format_cores,
};
use crate::io::open_files::OpenFiles;
use crate::net::connection_quotas::ConnectionQuotas;
use crate::observability::MetricsRegistry;
use crate::protocol::versions;
use crate::shard::sweep::sweep_data_dir;
use crate::shard::{Shards, ShardsHandle, ShardsSetup, broker_config};
use listeners::{Listeners, cannot_listen};

/// How long a stop waits for a partition that moves to another core.
const MOVE_PATIENCE: Duration = Duration::from_secs(10);

/// Why a node does not start or has ended, in one line.
#[derive(Debug)]
pub(crate) enum NodeError {
    Config(String),
    Run(String),
}

impl NodeError {
    fn run(message: impl ToString) -> Self {
        Self::Run(message.to_string())
    }
}

/// The address to bind. `key` is the setting that the endpoint came from.
fn resolve(endpoint: &Endpoint, key: &str) -> Result<SocketAddr, NodeError> {
    endpoint.resolve().map_err(|error| {
        NodeError::Config(format!(
            "`{key}` must be HOST:PORT of this machine, not `{endpoint}` ({error})"
        ))
    })
}

/// A broker whose directory is held and whose ports are bound, not yet running.
pub(crate) struct Node {
    config: Arc<BrokerConfig>,
    /// Ascending.
    cores: Vec<usize>,
    directory: DataDirectory,
    store: LocalMetadataStore,
    image: MetadataImage,
    listeners: Listeners,
    admin: std::net::TcpListener,
}

impl Node {
    pub fn open(config: BrokerConfig, cores: Vec<usize>) -> Result<Self, NodeError> {
        let addresses = listeners::resolve_all(&config)?;
        let admin = resolve(&config.admin, "ringmain.admin.listener")?;
        let directory =
            DataDirectory::open(&config.data_dir, config.node_id).map_err(NodeError::run)?;
        let cluster_id = &directory.identity().cluster_id;
        let mut policy = SnapshotPolicy::default();
        policy.log_bytes_max = policy
            .log_bytes_max
            .min(config.metadata_bytes_between_snapshots());
        let (store, image) =
            LocalMetadataStore::open_on(RealFiles, &config.data_dir, cluster_id, policy)
                .map_err(NodeError::run)?;
        if let Err(problems) = broker_config(&image, &config) {
            let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
            return Err(NodeError::Config(format!(
                "the configuration does not fit what was set while the broker ran: {}; change the file, start, \
                 and then alter the other",
                problems.join("; ")
            )));
        }
        sweep_data_dir(&config.data_dir, &image).map_err(|error| {
            NodeError::run(format!(
                "cannot read the data directory {}: {error}",
                config.data_dir.display()
            ))
        })?;
        let listeners = Listeners::bind(&config, addresses, cores.len())?;
        let admin = std::net::TcpListener::bind(admin)
            .map_err(|error| cannot_listen(admin, "--admin", error))?;
        let config = Arc::new(config);
        Ok(Self {
            config,
            cores,
            directory,
            store,
            image,
            listeners,
            admin,
        })
    }

    pub fn run(self, open_files: OpenFiles) -> Result<(), NodeError> {
        info!(
            connections_max = open_files.connections_max,
            segments_max = open_files.segments_max,
            "sharing out the files that may be open (ulimit -n)"
        );
        let registry = Arc::new(MetricsRegistry::new(&self.cores));
        let (control, receiver) = control_channel();
        let service_control = control.clone();
        self.listeners.log();
        let Listeners {
            sockets,
            bound,
            advertised,
            ..
        } = self.listeners;
        let registered = advertised[0].clone();
        let setup = ShardsSetup {
            config: Arc::clone(&self.config),
            cores: self.cores.clone(),
            image: Arc::new(self.image.clone()),
            listeners: sockets,
            open_files,
            metrics: registry.shards().to_vec(),
            probe_file: self.config.data_dir.join("ringmain.json"),
        };
        let shards = Shards::spawn_with_listeners(setup, move |shard| {
            let broker = Broker::new(shard, service_control.clone());
            let service = |address| BrokerService(Rc::new(broker.on_listener(address)));
            advertised.iter().cloned().map(service).collect()
        })
        .map_err(NodeError::run)?;
        let admin_address = self.admin.local_addr().map_err(NodeError::run)?;
        let (starting, started) = flume::bounded(0);
        let state = AdminState::new(
            registry,
            &self.config,
            &self.directory.identity().cluster_id,
        );
        let control_thread = ControlThread {
            store: self.store,
            image: self.image,
            receiver,
            shards: shards.handle(),
            connection_quotas: shards.connection_quotas(),
            admin: self.admin,
            state: state.clone(),
            config: Arc::clone(&self.config),
            started,
        };
        let control_thread = thread::Builder::new()
            .name("control".to_owned())
            .spawn(move || control_thread.run())
            .map_err(NodeError::run)?;
        if shards.wait_ready() {
            register(&self.config, registered, control)?;
            if block_on(shards.handle().start()) {
                state.set_ready();
                announce(&self.config, &self.cores, bound[0], admin_address);
            } else {
                block_on(shards.handle().stop());
            }
        } else {
            drop(control);
            block_on(shards.handle().stop());
        }
        drop(starting);
        let result = shards.join();
        info!("all shards have ended");
        drop(control_thread);
        drop(self.directory);
        result.map_err(NodeError::run)
    }
}

/// Makes the broker part of its cluster's metadata.
fn register(
    config: &BrokerConfig,
    Endpoint { host, port }: Endpoint,
    control: ControlHandle,
) -> Result<(), NodeError> {
    let broker = BrokerImage {
        id: config.node_id,
        host,
        port,
        rack: config.rack.clone(),
        fenced: false,
    };
    block_on(control.submit(Command::RegisterBroker(broker))).map_err(NodeError::run)?;
    Ok(())
}

/// The one line on stdout.
fn announce(config: &BrokerConfig, cores: &[usize], kafka: SocketAddr, admin: SocketAddr) {
    let mut stdout = std::io::stdout().lock();
    let line = format!(
        "ringmain ready kafka={kafka} admin={admin} node={} cores={} data={}",
        config.node_id,
        format_cores(cores),
        config.data_dir.display()
    );
    // Nobody may be listening: that is no reason to stop.
    let _ = writeln!(stdout, "{line}").and_then(|()| stdout.flush());
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    futures_lite::future::block_on(future)
}

/// The thread that is bound to no core: metadata, admin HTTP, signals.
struct ControlThread {
    store: LocalMetadataStore,
    image: MetadataImage,
    receiver: ControlReceiver,
    shards: ShardsHandle,
    connection_quotas: Arc<ConnectionQuotas>,
    admin: std::net::TcpListener,
    state: AdminState,
    config: Arc<BrokerConfig>,
    /// Ends with the start: a shard that was stopped before would never answer it.
    started: flume::Receiver<()>,
}

impl ControlThread {
    fn run(self) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.expect("the kernel gives the control thread an epoll instance");
        runtime.block_on(async {
            let stop = self.shards.clone();
            let stopping = self.state.clone();
            let started = self.started;
            let moving = MoveTurn::default();
            let turn = MoveTurn::clone(&moving);
            tokio::spawn(async move {
                wait_for_signal().await;
                if !started.is_disconnected() {
                    info!("stopping as soon as the start is over");
                }
                let _ = started.recv_async().await;
                stopping.set_stopping();
                // A partition between two cores would not be closed.
                let _none_moves = tokio::time::timeout(MOVE_PATIENCE, turn.lock()).await;
                info!("stopping: flushing and closing all partitions");
                stop.stop().await;
            });
            tokio::spawn(admin::serve(self.admin, self.state.clone()));
            let balancer = Balancer {
                shards: self.shards.clone(),
                state: self.state.clone(),
                config: Arc::clone(&self.config),
                turn: moving,
            };
            tokio::spawn(balancer.run());
            let defaults = InForce::new(Arc::clone(&self.config), &self.image);
            let context = controller_context(&self.config, defaults.clone());
            let shards = self.shards;
            let state = self.state;
            state.set_image(Arc::new(self.image.clone()));
            let publish = async |image: Arc<MetadataImage>| {
                if let Some(settings) = defaults.apply(&image) {
                    update_connection_limits(&self.connection_quotas, &settings).await;
                }
                shards.publish(Arc::clone(&image)).await;
                state.set_image(image);
            };
            let end = control::run(self.store, self.image, self.receiver, context, publish).await;
            if let Err(error) = end {
                eprintln!("ringmain: the metadata cannot be kept: {error}");
                std::process::exit(1);
            }
        });
    }
}

async fn update_connection_limits(quotas: &Arc<ConnectionQuotas>, settings: &BrokerSettings) {
    /// A slower lookup finishes in the background, so that it does not hold up metadata changes.
    const DNS_WAIT_MAX: Duration = Duration::from_secs(2);
    if quotas.set_limits(ConnectionLimits::from_settings(settings)) {
        let quotas = Arc::clone(quotas);
        let lookup = tokio::task::spawn_blocking(move || quotas.resolve_host_names());
        let _ = tokio::time::timeout(DNS_WAIT_MAX, lookup).await;
    }
}

async fn wait_for_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    let handlers = signal(SignalKind::terminate())
        .and_then(|terminate| Ok((terminate, signal(SignalKind::interrupt())?)));
    match handlers {
        Ok((mut terminate, mut interrupt)) => {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }
        Err(error) => {
            warn!(%error, "signals cannot be handled: only SIGKILL will end the broker");
            std::future::pending::<()>().await;
        }
    }
}

/// What topics have by default, as the newest image says; clones are the same.
#[derive(Clone)]
struct InForce {
    config: Arc<BrokerConfig>,
    topic_defaults: Arc<Mutex<TopicDefaults>>,
}

impl InForce {
    fn new(config: Arc<BrokerConfig>, image: &MetadataImage) -> Self {
        let topic_defaults = Arc::new(Mutex::new(config.topic_defaults.clone()));
        let this = Self {
            config,
            topic_defaults,
        };
        this.apply(image);
        this
    }

    /// Returns the broker settings now in force.
    fn apply(&self, image: &MetadataImage) -> Option<BrokerSettings> {
        // Settings that no longer fit each other are reported by the shards.
        let config = broker_config(image, &self.config).ok()?;
        *self.lock() = config.topic_defaults;
        Some(config.settings)
    }

    fn lock(&self) -> MutexGuard<'_, TopicDefaults> {
        self.topic_defaults
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn controller_context(config: &BrokerConfig, in_force: InForce) -> ControllerContext {
    let validate_topic = move |overrides: &Entries| {
        let given: Vec<_> = overrides
            .iter()
            .map(|(name, text)| (name.clone(), Some(text.clone())))
            .collect();
        let altered = alter::create_topic(&in_force.lock(), &given);
        for warning in altered.map_err(|error| error.to_string())?.warnings {
            warn!("{warning}");
        }
        Ok(())
    };
    ControllerContext {
        defaults: Defaults {
            num_partitions: config.num_partitions,
            replication_factor: config.default_replication_factor,
            ..Defaults::default()
        },
        features: versions::FEATURES,
        new_topic_id: Box::new(TopicId::random),
        validate_topic_configs: Box::new(validate_topic),
        // An edit of a broker's settings checks them itself: it knows which broker's they are.
        validate_broker_configs: Box::new(|_| Ok(())),
    }
}
