//! Applies the dynamic settings that belong to the node and not to a shard.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringmain_base::log::warn;
use tokio::sync::watch;

use ringmain_base::TopicId;
use ringmain_base::sync::lock;
use ringmain_cluster::{ControllerContext, Defaults, MetadataImage};
use ringmain_config::network::ConnectionLimits;
use ringmain_config::{BrokerConfig, BrokerSettings, Entries, TopicDefaults, alter, flush};
use ringmain_engine::net::connection_quotas::ConnectionQuotas;
use ringmain_engine::shard::broker_config;
use ringmain_protocol::versions;

pub(super) async fn update_connection_limits(
    quotas: &Arc<ConnectionQuotas>,
    settings: &BrokerSettings,
) {
    /// A slower lookup finishes in the background, so that it does not hold up metadata changes.
    const DNS_WAIT_MAX: Duration = Duration::from_secs(2);
    if quotas.set_limits(ConnectionLimits::from_settings(settings)) {
        let quotas = Arc::clone(quotas);
        let lookup = tokio::task::spawn_blocking(move || quotas.resolve_host_names());
        let _ = tokio::time::timeout(DNS_WAIT_MAX, lookup).await;
    }
}

/// What topics have by default, as the newest image says; clones are the same.
#[derive(Clone)]
pub(super) struct InForce {
    config: Arc<BrokerConfig>,
    topic_defaults: Arc<Mutex<TopicDefaults>>,
    settings: watch::Sender<BrokerSettings>,
    /// Those that hold now, and have been logged.
    warnings: Arc<Mutex<Vec<String>>>,
}

impl InForce {
    pub(super) fn new(config: Arc<BrokerConfig>, image: &MetadataImage) -> Self {
        let topic_defaults = Arc::new(Mutex::new(config.topic_defaults.clone()));
        let this = Self {
            settings: watch::Sender::new(config.settings.clone()),
            config,
            topic_defaults,
            warnings: Arc::default(),
        };
        this.apply(image);
        this
    }

    /// Returns the broker settings now in force.
    pub(super) fn apply(&self, image: &MetadataImage) -> Option<BrokerSettings> {
        // Settings that no longer fit each other are reported by the shards.
        let config = broker_config(image, &self.config).ok()?;
        *lock(&self.topic_defaults) = config.topic_defaults.clone();
        if *self.settings.borrow() != config.settings {
            self.settings.send_replace(config.settings.clone());
            self.warn_of_misfits(&config);
        }
        Some(config.settings)
    }

    /// Dynamic settings were checked against a host that may have changed since, or against another node.
    fn warn_of_misfits(&self, config: &BrokerConfig) {
        if !config.has_broker_role() {
            return;
        }
        let settings = &config.settings;
        let layers = settings.layers();
        let missing = layers.iter().flat_map(|it| settings.missing_cores(it.1));
        let excess = config.memory_excess(&self.config);
        // Loading has warned of a static value.
        let dynamic = [
            &settings.dynamic_broker_entries,
            &settings.dynamic_default_entries,
        ];
        let interval = dynamic.into_iter().find_map(|it| it.get(flush::BROKER_KEY));
        let warnings: Vec<String> = missing
            .map(|it| format!("{it}; the key applies only to the cores that exist, and `ringmain config unset` removes it"))
            .chain(excess.map(|it| format!("{it}; lower the dynamic ones with `ringmain config set`")))
            .chain(interval.and_then(|it| flush::warning(flush::BROKER_KEY, it)))
            .collect();
        let mut logged = lock(&self.warnings);
        for warning in warnings.iter().filter(|it| !logged.contains(it)) {
            warn!("{warning}");
        }
        *logged = warnings;
    }

    /// The broker settings in force.
    pub(super) fn watch(&self) -> watch::Receiver<BrokerSettings> {
        self.settings.subscribe()
    }
}

pub(super) fn controller_context(config: &BrokerConfig, in_force: InForce) -> ControllerContext {
    let validate_topic = move |overrides: &Entries| {
        let given: Vec<_> = overrides
            .iter()
            .map(|(name, text)| (name.clone(), Some(text.clone())))
            .collect();
        let altered = alter::create_topic(&lock(&in_force.topic_defaults), &given);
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
