//! Broker settings across a cluster: each broker's own, the cluster-wide defaults, and a group's overrides.

use super::cluster::{Cluster, PROPAGATION_WAIT_MAX};
use super::configs::{ConfigChange, ConfigSource, DescribedConfig, Resource};
use super::connection::Client;
use super::error::ClientError;
use super::metadata::BrokerInfo;
use super::retry::Retry;
use ringmain_config::families::identity;
use ringmain_config::table::{self, UpdateMode};

/// The resource that dynamic settings apply to.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// Only this broker can describe and validate its own settings.
    Broker(&'a BrokerInfo),
    ClusterDefault,
    /// A broker's log levels.
    Loggers(&'a BrokerInfo),
    /// A group's overrides of the brokers' `group.*` settings.
    Group(&'a str),
}

impl<'a> Scope<'a> {
    pub fn resource(self) -> Resource<'a> {
        match self {
            Self::Broker(broker) => Resource::Broker(broker.id),
            Self::ClusterDefault => Resource::BrokerDefault,
            Self::Loggers(broker) => Resource::Loggers(broker.id),
            Self::Group(name) => Resource::Group(name),
        }
    }

    /// The source of the values that were set in this scope.
    pub fn source(self) -> ConfigSource {
        match self {
            Self::Broker(_) => ConfigSource::Broker,
            Self::ClusterDefault => ConfigSource::ClusterDefault,
            Self::Loggers(_) => ConfigSource::Unknown,
            Self::Group(_) => ConfigSource::Group,
        }
    }
}

impl Cluster {
    /// Returns a broker's effective settings, or the cluster defaults that are set, sorted by name.
    pub fn broker_configs(
        &mut self,
        scope: Scope<'_>,
    ) -> Result<Vec<DescribedConfig>, ClientError> {
        let mut configs = self.with_retries(|cluster| {
            cluster
                .client_for(scope)?
                .describe_configs(scope.resource(), None)
        })?;
        if matches!(scope, Scope::Broker(_)) {
            add_undescribed_defaults(&mut configs);
        }
        Ok(configs)
    }

    /// Applies all changes or none.
    pub fn alter_broker_configs(
        &mut self,
        scope: Scope<'_>,
        changes: &[ConfigChange],
    ) -> Result<(), ClientError> {
        let what = format!("cannot change settings of {}", scope.resource());
        self.with_failover(|it| {
            let client = match scope {
                // The active controller accepts changes for every node.
                Scope::Broker(_) if it.uses_controllers() => it.home(),
                _ => it.client_for(scope)?,
            };
            client.alter_configs(scope.resource(), changes, &what)
        })
    }

    /// Waits briefly for the brokers to apply committed changes, so that the next command sees them.
    pub fn await_broker_configs(
        &mut self,
        scope: Scope<'_>,
        brokers: &[BrokerInfo],
        changes: &[ConfigChange],
    ) {
        let is_applied = |configs: &[DescribedConfig], change: &ConfigChange| {
            let stored = |name: &str| {
                configs
                    .iter()
                    .find(|it| identity(&it.name) == identity(name) && it.source == scope.source())
            };
            match change {
                ConfigChange::Set(name, value) => {
                    stored(name).is_some_and(|it| it.value.as_ref().is_none_or(|it| it == value))
                }
                ConfigChange::Unset(name) => stored(name).is_none(),
            }
        };
        let retry = Retry::new(PROPAGATION_WAIT_MAX);
        for broker in brokers {
            while !retry.is_expired()
                && let Ok(client) = self.broker(&broker.address)
                && let Ok(configs) = client.describe_configs(scope.resource(), None)
                && !changes.iter().all(|it| is_applied(&configs, it))
            {
                retry.back_off();
            }
        }
    }

    fn client_for(&mut self, scope: Scope<'_>) -> Result<&mut Client, ClientError> {
        match scope {
            Scope::Broker(broker) | Scope::Loggers(broker) => self.broker(&broker.address),
            Scope::ClusterDefault | Scope::Group(_) => Ok(self.home()),
        }
    }
}

/// Brokers describe the throttle rates and a few other settings only if they are set.
fn add_undescribed_defaults(configs: &mut Vec<DescribedConfig>) {
    for setting in table::UNDEFINED
        .into_iter()
        .filter_map(table::broker_setting)
    {
        if configs.iter().all(|it| it.name != setting.name) {
            let index = configs.partition_point(|it| it.name.as_str() < setting.name);
            configs.insert(
                index,
                DescribedConfig {
                    name: setting.name.to_owned(),
                    value: setting.default.map(str::to_owned),
                    source: ConfigSource::Default,
                    is_read_only: setting.update == UpdateMode::ReadOnly,
                    is_sensitive: false,
                },
            );
        }
    }
}
