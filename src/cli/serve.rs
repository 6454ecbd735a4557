//! `ringmain serve`: puts the parts of the broker together and runs them.

mod listeners;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use clap::Args;
use tracing::{info, warn};

use super::Failure;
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
    BrokerConfig, BrokerSettings, ConfigError, Endpoint, Entries, Overrides, TopicDefaults, alter,
    format_cores,
};
use crate::io::blocks;
use crate::io::open_files::OpenFiles;
use crate::io::probe;
use crate::net::connection_quotas::ConnectionQuotas;
use crate::observability::{MetricsRegistry, logging};
use crate::protocol::versions;
use crate::shard::sweep::sweep_data_dir;
use crate::shard::{Shards, ShardsHandle, ShardsSetup, broker_config};
use listeners::{Listeners, cannot_listen};

/// How long a stop waits for a partition that moves to another core.
const MOVE_PATIENCE: Duration = Duration::from_secs(10);

/// Run the broker.
///
/// Prints one line to stdout when it is ready for connections. Logs go to stderr; set RINGMAIN_LOG
/// to error, warn, info or debug. SIGTERM and SIGINT trigger a clean shutdown.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringmain serve
  ringmain serve --data-dir /var/lib/ringmain --listen 10.0.0.5:9092
  ringmain serve --config broker.toml --cores 0-3
  ringmain serve --profile ringmain-profile.toml      # settings from `ringmain tune profile`")]
pub struct ServeArgs {
    /// TOML configuration file with Kafka's setting names, such as log.segment.bytes = 1073741824
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// TOML file written by `ringmain tune profile`; --config and other options override it
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
    /// Data directory; cannot be an Apache Kafka log directory [default: ./ringmain-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address of the first client listener; port 0 picks a free port [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Admin HTTP address (/metrics, /healthz, /readyz) [default: 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// CPU cores to run on, one shard each: `all`, or a list such as 0,2-3 [default: all]
    #[arg(long, value_name = "LIST")]
    cores: Option<String>,
}

pub fn run(args: ServeArgs) -> Result<(), Failure> {
    logging::init();
    end_with_first_panic();
    let overrides = Overrides {
        config: args.config,
        profile: args.profile,
        data_dir: args.data_dir,
        listen: args.listen,
        admin: args.admin,
        cores: args.cores,
    };
    let (config, warnings) = BrokerConfig::load(overrides).map_err(one_line)?;
    for warning in warnings {
        warn!("{warning}");
    }
    let cores = cores_of(&config)?;
    let open_files = OpenFiles::share_out(probe::raise_open_files_limit(), cores.len());
    blocks::allow_advised_huge_pages();
    probe::probe_io_uring().map_err(Failure::run)?;
    Node::open(config, cores)?.run(open_files)
}

/// Without one of its threads a broker would go on in part, and calls to that thread would never end.
fn end_with_first_panic() {
    let tell = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        tell(panic);
        eprintln!(
            "ringmain: this is a defect, and the broker ends; start it again, and report the lines above"
        );
        std::process::abort();
    }));
}

/// The cores that a broker with this configuration runs on, ascending.
pub(super) fn cores_of(config: &BrokerConfig) -> Result<Vec<usize>, Failure> {
    let available = core_affinity::get_core_ids().unwrap_or_default();
    let available: Vec<usize> = available.into_iter().map(|core| core.id).collect();
    let cores = config.cores.resolve(&available);
    cores.map_err(|error| Failure::usage(format!("`ringmain.cores`: {error}")))
}

/// All that is wrong with the configuration.
pub(super) fn one_line(error: ConfigError) -> Failure {
    let problems: Vec<String> = error.problems.iter().map(ToString::to_string).collect();
    Failure::usage(problems.join("; "))
}

/// The address to bind. `key` is the setting that the endpoint came from.
fn resolve(endpoint: &Endpoint, key: &str) -> Result<SocketAddr, Failure> {
    endpoint.resolve().map_err(|error| {
        Failure::usage(format!(
            "`{key}` must be HOST:PORT of this machine, not `{endpoint}` ({error})"
        ))
    })
}

/// A broker whose directory is held and whose ports are bound, not yet running.
struct Node {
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
    fn open(config: BrokerConfig, cores: Vec<usize>) -> Result<Self, Failure> {
        let addresses = listeners::resolve_all(&config)?;
        let admin = resolve(&config.admin, "ringmain.admin.listener")?;
        let directory =
            DataDirectory::open(&config.data_dir, config.node_id).map_err(Failure::run)?;
        let cluster_id = &directory.identity().cluster_id;
        let mut policy = SnapshotPolicy::default();
        policy.log_bytes_max = policy
            .log_bytes_max
            .min(config.metadata_bytes_between_snapshots());
        let (store, image) =
            LocalMetadataStore::open_on(RealFiles, &config.data_dir, cluster_id, policy)
                .map_err(Failure::run)?;
        if let Err(problems) = broker_config(&image, &config) {
            let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
            return Err(Failure::usage(format!(
                "the configuration does not fit what was set while the broker ran: {}; change the file, start, \
                 and then alter the other",
                problems.join("; ")
            )));
        }
        sweep_data_dir(&config.data_dir, &image).map_err(|error| {
            Failure::run(format!(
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

    fn run(self, open_files: OpenFiles) -> Result<(), Failure> {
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
        let shards = Shards::spawn_with_listeners(setup, None, move |shard| {
            let broker = Broker::new(shard, service_control.clone());
            let service = |address| BrokerService(Rc::new(broker.on_listener(address)));
            advertised.iter().cloned().map(service).collect()
        })
        .map_err(Failure::run)?;
        let admin_address = self.admin.local_addr().map_err(Failure::run)?;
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
            .map_err(Failure::run)?;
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
        result.map_err(Failure::run)
    }
}

/// Makes the broker part of its cluster's metadata.
fn register(
    config: &BrokerConfig,
    Endpoint { host, port }: Endpoint,
    control: ControlHandle,
) -> Result<(), Failure> {
    let broker = BrokerImage {
        id: config.node_id,
        host,
        port,
        rack: config.rack.clone(),
        fenced: false,
    };
    block_on(control.submit(Command::RegisterBroker(broker))).map_err(Failure::run)?;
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
