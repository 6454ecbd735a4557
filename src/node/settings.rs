//! Applies the dynamic settings that belong to the node and not to a shard.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tracing::warn;

use crate::base::TopicId;
use crate::base::sync::lock;
use crate::cluster::{ControllerContext, Defaults, MetadataImage};
use crate::config::network::ConnectionLimits;
use crate::config::{BrokerConfig, BrokerSettings, Entries, TopicDefaults, alter};
use crate::net::connection_quotas::ConnectionQuotas;
use crate::protocol::versions;
use crate::shard::broker_config;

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
}

impl InForce {
    pub(super) fn new(config: Arc<BrokerConfig>, image: &MetadataImage) -> Self {
        let topic_defaults = Arc::new(Mutex::new(config.topic_defaults.clone()));
        let this = Self {
            settings: watch::Sender::new(config.settings.clone()),
            config,
            topic_defaults,
        };
        this.apply(image);
        this
    }

    /// Returns the broker settings now in force.
    pub(super) fn apply(&self, image: &MetadataImage) -> Option<BrokerSettings> {
        // Settings that no longer fit each other are reported by the shards.
        let config = broker_config(image, &self.config).ok()?;
        *lock(&self.topic_defaults) = config.topic_defaults;
        if *self.settings.borrow() != config.settings {
            self.settings.send_replace(config.settings.clone());
        }
        Some(config.settings)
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
