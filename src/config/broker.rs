//! The broker's effective settings, typed, and the rules that span several settings.

use std::path::PathBuf;
use std::time::Duration;

use ringmain_base::NodeId;

use super::cluster::ClusterConfig;
use super::cores::CoreSelection;
use super::disks::DisksConfig;
use super::endpoint::Endpoint;
use super::error::Problem;
use super::groups::GroupsConfig;
use super::io::IoConfig;
use super::layers::{BrokerSettings, Entries};
use super::listeners::{
    ClientListener, client_listeners, controller_addresses, controller_listener_name,
};
use super::observability::{ConsoleConfig, ObservabilityConfig};
use super::placement::PlacementConfig;
use super::rebalance::RebalanceConfig;
use super::schema_registry::RegistryConfig;
use super::throttles::Throttles;
use super::tier::TierTuning;
use super::topic::{TopicConfig, TopicDefaults};
use super::transactions::TransactionsConfig;

pub const ADMIN_LISTENER: &str = "ringmain.admin.listener";

/// The broker's effective configuration. Every field is derived from the layers in `settings`, and documented by its
/// row in the table. A limit of `None` means unlimited.
#[derive(Debug, Clone, PartialEq)]
pub struct BrokerConfig {
    /// The layers that the rest is derived from, for DescribeConfigs and changes.
    pub settings: BrokerSettings,
    pub node_id: NodeId,
    pub rack: Option<String>,
    pub data_dir: PathBuf,
    /// The first listener for Kafka clients; port 0 picks one. On a dedicated controller, the controller listener.
    pub listen: Endpoint,
    /// The address advertised to clients instead of the bound one. Port 0 stands for the bound port.
    pub advertised: Option<Endpoint>,
    pub admin: Endpoint,
    pub cores: CoreSelection,
    /// The number of shards, unless each core has a pinned one.
    pub unpinned_shards: Option<usize>,
    /// `None` until the broker's startup has resolved the default.
    pub memory_bytes: Option<u64>,
    pub shutdown_timeout: Option<Duration>,

    pub cluster: ClusterConfig,
    pub has_controller_role: bool,
    /// In the order of `listeners`; empty only on a dedicated controller.
    pub client_listeners: Vec<ClientListener>,
    pub controller_listener_name: Option<String>,
    pub metadata_bytes_between_snapshots: u64,
    pub ignores_zookeeper: bool,
    /// Whether topics do not fsync each append by default.
    pub is_flush_relaxed: bool,

    pub disks: DisksConfig,
    pub io: IoConfig,
    pub throttles: Throttles,
    pub rebalance: RebalanceConfig,
    pub tier: TierTuning,
    pub links: LinksConfig,
    pub schema_registry: RegistryConfig,
    pub observability: ObservabilityConfig,
    pub console: ConsoleConfig,

    pub num_partitions: i32,
    pub default_replication_factor: i16,
    pub auto_create_topics_enable: bool,
    pub delete_topic_enable: bool,
    /// The defaults for settings that a topic does not override.
    pub topic_defaults: TopicDefaults,

    pub socket_request_max_bytes: usize,
    /// `None` never closes idle connections.
    pub connections_max_idle_ms: Option<u64>,
    pub fetch_max_bytes: usize,
    pub fetch_session_slots: usize,
    pub max_request_partition_size_limit: usize,

    pub producer_id_expiration_ms: i64,
    pub producer_id_expiration_check_interval_ms: u64,
    pub token_expiry_check_interval: Duration,
    pub checkpoint_interval_ms: u64,
    pub retention_check_interval_ms: u64,
    pub cleaner_backoff_ms: u64,
    /// Partitions that each core compacts at a time; 0 while `log.cleaner.enable` is false.
    pub cleaner_threads: usize,
    /// The part of the deduplication buffer that keys may fill, across all cores.
    pub cleaner_key_bytes: usize,
    /// The total for all cores.
    pub(crate) cleaner_dedupe_buffer_bytes: usize,
    pub cleaner_io_max_bytes_per_second: f64,

    pub groups: GroupsConfig,
    pub transaction_partition_verification_enable: bool,
    pub transactions: TransactionsConfig,

    /// Budgets of each core.
    pub commit_log_bytes: u64,
    pub tail_cache_bytes: usize,
    pub network_in_bytes: usize,
    pub producer_state_bytes: usize,

    pub placement: PlacementConfig,

    /// How long each core's executor busy-polls before it sleeps.
    pub poll: Duration,
    pub direct_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinksConfig {
    pub is_enabled: bool,
    pub sync_interval: Duration,
    pub quiet_time: Duration,
}

impl BrokerConfig {
    /// Derives the configuration from validated layers. Fails only if settings conflict with each other.
    pub fn from_settings(settings: BrokerSettings) -> Result<Self, Vec<Problem>> {
        let reader = settings.reader();
        let mut problems = Problems(Vec::new());
        let node_id = problems.collect(node_id(&settings));
        let data_dir = problems.collect(data_dir(&settings));
        let listeners = problems.collect(listeners(&settings));
        let admin = problems.collect(admin_endpoint(&settings));
        let cores = problems.collect(cores(&settings));
        let topic_defaults = TopicDefaults::from_broker(&settings);
        let (mut cluster, mut schema_registry) = (None, None);
        if let (Some(node_id), Some(_)) = (node_id, &listeners) {
            cluster = problems.collect(ClusterConfig::from_settings(&settings, node_id));
            problems.collect(super::security_rules::check(&settings));
            schema_registry = problems.collect(RegistryConfig::from_settings(&settings));
        }
        check_replicas(&settings, &mut problems);
        check_log(&settings, &topic_defaults, &mut problems);
        check_budget(&settings, &mut problems);
        problems.collect(super::tier::location(&settings));
        let (
            Some(node_id),
            Some(data_dir),
            Some(listeners),
            Some(admin),
            Some(cores),
            Some(cluster),
            Some(schema_registry),
        ) = (
            node_id,
            data_dir,
            listeners,
            admin,
            cores,
            cluster,
            schema_registry,
        )
        else {
            return Err(problems.0);
        };
        if !problems.0.is_empty() {
            return Err(problems.0);
        }
        let (client_listeners, listen, advertised) = listeners;
        // Kafka has no lower limit for it.
        let dedupe_bytes = reader.limit("log.cleaner.dedupe.buffer.size").unwrap_or(0) as usize;
        let load_factor = match reader.double("log.cleaner.io.buffer.load.factor") {
            factor if factor > 0.0 => factor.min(1.0),
            _ => 1.0,
        };
        Ok(Self {
            node_id,
            rack: reader.text("broker.rack"),
            data_dir,
            listen,
            advertised,
            admin,
            cores,
            unpinned_shards: reader.unless_zero("ringmain.shards").map(|it| it as usize),
            memory_bytes: reader.unless_zero(super::memory::MEMORY),
            shutdown_timeout: reader.interval("ringmain.shutdown.timeout.ms"),
            cluster,
            has_controller_role: super::cluster::has_controller_role(&settings),
            client_listeners,
            controller_listener_name: controller_listener_name(&settings),
            metadata_bytes_between_snapshots: reader
                .unsigned("metadata.log.max.record.bytes.between.snapshots"),
            ignores_zookeeper: reader.boolean(super::zookeeper::IGNORED),
            is_flush_relaxed: reader.integer(super::flush::BROKER_KEY) > 1,
            disks: DisksConfig::from_settings(&settings),
            io: IoConfig::from_settings(&settings),
            throttles: Throttles::from_settings(&settings),
            rebalance: RebalanceConfig::from_settings(&settings),
            tier: TierTuning::from_settings(&settings),
            links: LinksConfig {
                is_enabled: reader.boolean("ringmain.links.enable"),
                sync_interval: reader.duration("ringmain.links.sync.interval.ms"),
                quiet_time: reader.duration("ringmain.links.promote.quiet.ms"),
            },
            schema_registry,
            observability: ObservabilityConfig::from_settings(&settings),
            console: ConsoleConfig::from_settings(&settings),
            num_partitions: reader.unsigned("num.partitions"),
            default_replication_factor: reader.replica_count("default.replication.factor"),
            auto_create_topics_enable: reader.boolean("auto.create.topics.enable"),
            delete_topic_enable: reader.boolean("delete.topic.enable"),
            topic_defaults,
            socket_request_max_bytes: reader.unsigned("socket.request.max.bytes"),
            connections_max_idle_ms: reader.limit("connections.max.idle.ms"),
            fetch_max_bytes: reader.unsigned("fetch.max.bytes"),
            fetch_session_slots: reader.unsigned("max.incremental.fetch.session.cache.slots"),
            max_request_partition_size_limit: reader.unsigned("max.request.partition.size.limit"),
            producer_id_expiration_ms: reader.integer("producer.id.expiration.ms"),
            producer_id_expiration_check_interval_ms: reader
                .unsigned("producer.id.expiration.check.interval.ms"),
            token_expiry_check_interval: reader
                .duration("delegation.token.expiry.check.interval.ms"),
            checkpoint_interval_ms: reader.unsigned("log.flush.offset.checkpoint.interval.ms"),
            retention_check_interval_ms: reader.unsigned("log.retention.check.interval.ms"),
            cleaner_backoff_ms: reader.unsigned("log.cleaner.backoff.ms"),
            cleaner_threads: match reader.boolean("log.cleaner.enable") {
                true => reader.unsigned("log.cleaner.threads"),
                false => 0,
            },
            cleaner_io_max_bytes_per_second: reader.double("log.cleaner.io.max.bytes.per.second"),
            cleaner_dedupe_buffer_bytes: dedupe_bytes,
            cleaner_key_bytes: (dedupe_bytes as f64 * load_factor) as usize,
            groups: GroupsConfig::from_settings(&settings),
            transaction_partition_verification_enable: reader
                .boolean("transaction.partition.verification.enable"),
            transactions: TransactionsConfig::from_settings(&settings),
            commit_log_bytes: reader.unsigned("ringmain.commit.log.bytes"),
            tail_cache_bytes: reader.unsigned("ringmain.tail.cache.bytes"),
            network_in_bytes: reader.unsigned("ringmain.network.in.bytes"),
            producer_state_bytes: reader.unsigned("ringmain.producer.state.bytes"),
            placement: PlacementConfig::from_settings(&settings),
            poll: Duration::from_micros(reader.unsigned("ringmain.poll.us")),
            direct_bytes: reader.unsigned("ringmain.direct.bytes"),
            settings: with_broker_id(settings, node_id),
        })
    }

    /// Returns a copy with new cluster-wide and per-broker dynamic settings. Addresses and the data directory are
    /// unchanged.
    pub fn with_dynamic(
        &self,
        dynamic_default_entries: Entries,
        dynamic_broker_entries: Entries,
    ) -> Result<Self, Vec<Problem>> {
        self.with_settings(BrokerSettings {
            static_entries: self.settings.static_entries.clone(),
            dynamic_default_entries,
            dynamic_broker_entries,
        })
    }

    /// Returns a copy with sizes derived from the machine, added as static settings.
    pub fn with_static(&self, derived: &Entries) -> Self {
        let mut settings = self.settings.clone();
        settings.static_entries.extend(derived.clone());
        self.with_settings(settings)
            .expect("derived sizes fit each other")
    }

    /// Records the port that the admin server has bound, so that commands can find the server.
    pub fn with_admin_port(self, port: u16) -> Self {
        if self.admin.port == port {
            return self;
        }
        let host = self.admin.host.clone();
        let bound = Endpoint { host, port }.to_string();
        self.with_static(&Entries::from([(ADMIN_LISTENER.to_owned(), bound)]))
    }

    fn with_settings(&self, mut settings: BrokerSettings) -> Result<Self, Vec<Problem>> {
        // A directory from the command line is a single path whatever characters it contains, so it is not parsed as a
        // list again.
        let directories = settings
            .static_entries
            .insert("log.dirs".to_owned(), ".".to_owned());
        let mut changed = Self::from_settings(settings)?;
        changed.data_dir = self.data_dir.clone();
        let directories = directories.map(|text| ("log.dirs".to_owned(), text));
        changed.settings.static_entries.remove("log.dirs");
        changed.settings.static_entries.extend(directories);
        Ok(changed)
    }

    /// One for each disk; never empty. `data_dir` is the first, and in a running node the one with the metadata.
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        let text = self.settings.static_entries.get("log.dirs");
        // A directory from the command line is a single path, even if it contains commas.
        let is_one_path = text.is_some_and(|it| **it == *self.data_dir.to_string_lossy());
        match log_dirs(&self.settings) {
            Ok(directories) if directories.len() > 1 && !is_one_path => directories,
            _ => vec![self.data_dir.clone()],
        }
    }
}

struct Problems(Vec<Problem>);

impl Problems {
    /// Returns the value, or records the problem and returns `None`.
    fn collect<T>(&mut self, outcome: Result<T, Problem>) -> Option<T> {
        outcome.map_err(|problem| self.0.push(problem)).ok()
    }
}

pub(super) fn node_id(settings: &BrokerSettings) -> Result<NodeId, Problem> {
    let reader = settings.reader();
    let id = if settings.is_explicit("broker.id") && !settings.is_explicit("node.id") {
        reader.integer("broker.id")
    } else {
        reader.integer("node.id")
    };
    match i32::try_from(id) {
        Ok(id) if id >= 0 => Ok(NodeId(id)),
        _ => Err(Problem::unusable("broker.id", "has to be 0 or more")),
    }
}

/// Clients that describe the broker also look for its id under the older name, `broker.id`.
fn with_broker_id(mut settings: BrokerSettings, node_id: NodeId) -> BrokerSettings {
    let id = node_id.0.to_string();
    settings.static_entries.insert("broker.id".to_owned(), id);
    settings
}

const LOG_DIRS_MAX: usize = 256;

/// Returns the first log directory.
fn data_dir(settings: &BrokerSettings) -> Result<PathBuf, Problem> {
    log_dirs(settings).map(|mut directories| directories.swap_remove(0))
}

/// Never empty.
pub(super) fn log_dirs(settings: &BrokerSettings) -> Result<Vec<PathBuf>, Problem> {
    let reader = settings.reader();
    let key = if settings.is_explicit("log.dirs") {
        "log.dirs"
    } else {
        "log.dir"
    };
    let text = reader.text(key).unwrap_or_default();
    let entries = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let directories: Vec<PathBuf> = entries.map(PathBuf::from).collect();
    match directories.len() {
        0 => Err(Problem::unusable(key, "is empty; name the data directory")),
        1..=LOG_DIRS_MAX => Ok(directories),
        count => Err(Problem::unusable(
            key,
            format!("names {count} directories; the most is {LOG_DIRS_MAX}"),
        )),
    }
}

fn admin_endpoint(settings: &BrokerSettings) -> Result<Endpoint, Problem> {
    let key = ADMIN_LISTENER;
    let text = settings.reader().text(key).unwrap_or_default();
    text.parse().map_err(|problem| Problem::Endpoint {
        key: key.to_owned(),
        problem,
    })
}

fn cores(settings: &BrokerSettings) -> Result<CoreSelection, Problem> {
    let key = "ringmain.cores";
    let text = settings.reader().text(key).unwrap_or_default();
    CoreSelection::parse(&text).map_err(|problem| Problem::Cores {
        key: key.to_owned(),
        problem,
    })
}

/// The client listeners, and the first listener's bound and advertised addresses.
fn listeners(
    settings: &BrokerSettings,
) -> Result<(Vec<ClientListener>, Endpoint, Option<Endpoint>), Problem> {
    let clients = client_listeners(settings)?;
    if let Some(first) = clients.first().cloned() {
        return Ok((clients, first.bind, first.advertised));
    }
    let sentence = "has no listener of `controller.listener.names`; add one";
    match controller_addresses(settings) {
        (Some(bind), advertised) => Ok((clients, bind, advertised)),
        (None, _) => Err(Problem::unusable("listeners", sentence)),
    }
}

fn check_replicas(settings: &BrokerSettings, problems: &mut Problems) {
    let reader = settings.reader();
    let replicas = reader.integer("default.replication.factor");
    if replicas < 1 {
        let sentence = "has to be 1 or more";
        problems
            .0
            .push(Problem::unusable("default.replication.factor", sentence));
    }
}

fn check_log(settings: &BrokerSettings, defaults: &TopicDefaults, problems: &mut Problems) {
    for key in [
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ] {
        let value = settings.value(key).and_then(|value| value.as_integer());
        if value == Some(0) {
            // Kafka's rule, with Kafka's message.
            let sentence = "must be unlimited (-1) or, equal or greater than 1";
            problems.0.push(Problem::unusable(key, sentence));
        }
    }
    let topic = TopicConfig::from_overrides(defaults, &Entries::new());
    if topic.min_compaction_lag_ms > topic.max_compaction_lag_ms {
        let sentence = format!(
            "({}) is more than `log.cleaner.max.compaction.lag.ms` ({})",
            topic.min_compaction_lag_ms, topic.max_compaction_lag_ms
        );
        let key = "log.cleaner.min.compaction.lag.ms";
        problems.0.push(Problem::unusable(key, sentence));
    }
}

/// The budget must hold the largest request, unless the budget may have been shrunk to fit the memory. In that case a
/// single request may exceed it.
fn check_budget(settings: &BrokerSettings, problems: &mut Problems) {
    let reader = settings.reader();
    let request_bytes = reader.integer("socket.request.max.bytes");
    let key = "ringmain.network.in.bytes";
    let budget_bytes = reader.integer(key);
    if budget_bytes < request_bytes && reader.integer(super::memory::MEMORY) == 0 {
        let sentence = format!(
            "({budget_bytes}) is less than `socket.request.max.bytes` ({request_bytes}); \
             raise it, or lower that"
        );
        problems.0.push(Problem::unusable(key, sentence));
    }
}
