//! Applies a core's settings to its running storage.

use std::sync::{Arc, Mutex};

use ringmain_base::log::error;
use ringmain_base::sync::lock;

use crate::replica_manager::ReplicaManager;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::settings::layers_in_force;
use ringmain_config::per_core::CoreConfig;
use ringmain_config::{BrokerConfig, Problem};

impl ReplicaManager {
    /// Returns this core's effective settings.
    pub(crate) fn core_config(&self) -> CoreConfig {
        self.0.budgets.config()
    }

    /// Applies the broker's dynamic settings. Returns true if they changed.
    pub(crate) fn follow_settings(&self, image: &MetadataImage) -> bool {
        let file = self.0.applied.file();
        if self.config().settings == layers_in_force(image, file) {
            return false;
        }
        match broker_config(image, file) {
            Ok(config) => {
                self.0.applied.set_config(config);
                true
            }
            Err(problems) => {
                let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
                error!(
                    problems = problems.join("; "),
                    "the broker's settings do not fit each other; those from before stay in force"
                );
                false
            }
        }
    }

    /// To be called when the broker's settings have changed.
    pub(crate) async fn follow_core_config(&self) {
        let is_overload_forced = self.config().disks.is_overload_forced;
        for store in self.stores() {
            (store.storage.backlog.is_overload_forced).set(is_overload_forced);
        }
        let config = self.config().of_core(self.0.metrics.core());
        let former_budgets = self.budgets();
        let former = self.0.budgets.replace_config(config);
        if config.direct_bytes != former.direct_bytes {
            for store in self.stores() {
                store.storage.set_direct_bytes_min(config.direct_bytes);
            }
            for (_, partition) in self.online() {
                partition.log().set_direct_bytes_min(config.direct_bytes);
            }
        }
        self.follow_budgets(former_budgets).await;
    }
}

/// [`broker_config`] for callers that need it often. It parses the settings again only when they have changed.
#[derive(Debug)]
pub struct EffectiveConfig {
    file: Arc<BrokerConfig>,
    last: Mutex<Option<Arc<BrokerConfig>>>,
}

impl EffectiveConfig {
    pub fn new(file: Arc<BrokerConfig>) -> Self {
        let last = Mutex::default();
        Self { file, last }
    }

    /// `None` if the settings conflict.
    pub fn at(&self, image: &MetadataImage) -> Option<Arc<BrokerConfig>> {
        let (settings, last) = (layers_in_force(image, &self.file), lock(&self.last).clone());
        last.filter(|it| it.settings == settings).or_else(|| {
            let config = Arc::new(broker_config(image, &self.file).ok()?);
            *lock(&self.last) = Some(Arc::clone(&config));
            Some(config)
        })
    }
}

/// Returns the broker's effective settings: the dynamic settings layered over the static ones. `config` is the
/// one that the node loaded.
///
/// # Errors
/// The settings conflict.
pub fn broker_config(
    image: &MetadataImage,
    config: &BrokerConfig,
) -> Result<BrokerConfig, Vec<Problem>> {
    let settings = layers_in_force(image, config);
    let mut config = config.clone();
    config.settings.static_entries = settings.static_entries;
    config.with_dynamic(
        settings.dynamic_default_entries,
        settings.dynamic_broker_entries,
    )
}
