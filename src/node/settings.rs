//! Applies the dynamic settings that belong to the node and not to a shard.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringmain_base::log::warn;
use tokio::sync::watch;
use tokio::time::sleep;

use ringmain_base::TopicId;
use ringmain_base::sync::lock;
use ringmain_cluster::{ControllerContext, Defaults, MetadataImage};
use ringmain_config::network::ConnectionLimits;
use ringmain_config::{
    BrokerConfig, BrokerSettings, Entries, Problem, TopicDefaults, alter, flush,
};
use ringmain_control::quorum_thread::QuorumLink;
use ringmain_engine::net::connection_quotas::ConnectionQuotas;
use ringmain_engine::shard::{EffectiveConfig, broker_config};
use ringmain_observability::rate_limit::RateLimit;
use ringmain_protocol::versions;
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;

/// Returns the file's settings overlaid with the dynamic settings, without checking for conflicts.
pub(super) fn layers(config: &BrokerConfig, image: &MetadataImage) -> BrokerSettings {
    BrokerSettings {
        static_entries: config.settings.static_entries.clone(),
        dynamic_default_entries: image.broker_default_overrides().clone(),
        dynamic_broker_entries: image.broker_overrides(config.node_id).clone(),
    }
}

/// Returns the conflict between the file and the dynamic settings, if any.
pub(super) fn conflict(config: &BrokerConfig, image: &MetadataImage) -> Option<String> {
    let problems = broker_config(image, config).err()?;
    let problems: Vec<String> = problems.iter().map(Problem::to_string).collect();
    Some(format!(
        "the configuration does not fit what was set while the broker ran: {}; change the file, start, \
         and then alter the other",
        problems.join("; ")
    ))
}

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

/// The effective topic defaults and broker settings according to the newest image. Clones share their state.
#[derive(Clone)]
pub(super) struct EffectiveSettings {
    config: Arc<BrokerConfig>,
    effective: Arc<EffectiveConfig>,
    topic_defaults: Arc<Mutex<TopicDefaults>>,
    settings: watch::Sender<BrokerSettings>,
    /// The current warnings, which have already been logged.
    warnings: Arc<Mutex<Vec<String>>>,
}

impl EffectiveSettings {
    pub(super) fn new(config: Arc<BrokerConfig>, image: &MetadataImage) -> Self {
        let topic_defaults = Arc::new(Mutex::new(config.topic_defaults.clone()));
        let this = Self {
            settings: watch::Sender::new(config.settings.clone()),
            effective: Arc::new(EffectiveConfig::new(Arc::clone(&config))),
            config,
            topic_defaults,
            warnings: Arc::default(),
        };
        this.apply(image);
        this
    }

    /// Returns the new effective broker settings.
    pub(super) fn apply(&self, image: &MetadataImage) -> Option<BrokerSettings> {
        let Some(config) = self.effective.at(image) else {
            // The shards report the conflict. It must not make the listeners revert to the file's certificates and
            // users.
            let layers = layers(&self.config, image);
            if *self.settings.borrow() != layers {
                self.settings.send_replace(layers);
            }
            return None;
        };
        *lock(&self.topic_defaults) = config.topic_defaults.clone();
        if *self.settings.borrow() != config.settings {
            self.settings.send_replace(config.settings.clone());
            self.warn_of_misfits(&config);
        }
        Some(config.settings.clone())
    }

    /// Delays a clustered node's registration while its dynamic settings are unusable, so that other nodes lead its
    /// partitions. The stored `image` may be outdated, so this follows the quorum while it waits. Returns the image to
    /// start with.
    pub(super) async fn wait_until_usable(
        &self,
        mut image: Arc<MetadataImage>,
        quorum: &QuorumLink,
        security: &NodeSecurity,
        state: &AdminState,
    ) -> Arc<MetadataImage> {
        const HEALTH_PART: &str = "settings";
        const POLL_INTERVAL: Duration = Duration::from_millis(200);
        let warnings = RateLimit::<1, 30>::new();
        while self.config.cluster.is_clustered()
            && let Some(problem) =
                conflict(&self.config, &image).or_else(|| Some(security.trust_problem()?.0))
        {
            let reason = format!(
                "waiting for usable dynamic settings: {problem}. To delete one, run `ringmain config unset KEY --broker {} \
                 --bootstrap-controller HOST:PORT`, or without --broker for a cluster default",
                self.config.node_id
            );
            state.health().set(HEALTH_PART, &reason);
            if warnings.allows() {
                warn!("not ready, {reason}");
            }
            sleep(POLL_INTERVAL).await;
            let newest = quorum.wait_for(|it| it.unpublished.clone()).await;
            if newest.version() > image.version() {
                self.apply(&newest);
                state.set_image(Arc::clone(&newest));
                image = newest;
            }
        }
        state.health().clear(HEALTH_PART);
        image
    }

    /// Dynamic settings were checked against a host that may have changed since, or against another node.
    fn warn_of_misfits(&self, config: &BrokerConfig) {
        if !config.cluster.has_broker_role {
            return;
        }
        let settings = &config.settings;
        let layers = settings.layers();
        let missing = layers.iter().flat_map(|it| settings.missing_cores(it.1));
        let excess = config.memory_excess(&self.config);
        // Static values were already warned about when the file was loaded.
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

    /// Subscribes to the effective broker settings.
    pub(super) fn watch(&self) -> watch::Receiver<BrokerSettings> {
        self.settings.subscribe()
    }
}

pub(super) fn controller_context(
    config: &BrokerConfig,
    in_force: EffectiveSettings,
) -> ControllerContext {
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
        // An edit of a broker's settings validates them itself, because only the edit knows which broker they belong
        // to.
        validate_broker_configs: Box::new(|_| Ok(())),
    }
}
