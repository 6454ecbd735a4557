//! Topic and node settings, as the API returns and accepts them.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::Serialize;

use crate::console::ApiError;
use ringmain_base::limits::STRING_BYTES_MAX;
use ringmain_client::configs::{ConfigChange, ConfigSource, DescribedConfig};

/// Several times the number of settings that a topic has.
const CONFIGS_MAX: usize = 256;

#[derive(Debug, Serialize)]
pub(super) struct Config {
    name: String,
    value: Option<String>,
    source: &'static str,
    is_read_only: bool,
    is_sensitive: bool,
}

impl From<DescribedConfig> for Config {
    fn from(it: DescribedConfig) -> Self {
        let source = match it.source {
            ConfigSource::Topic => "topic",
            ConfigSource::Group => "group",
            ConfigSource::Broker => "broker",
            ConfigSource::ClusterDefault => "cluster",
            ConfigSource::Static => "file",
            ConfigSource::Default | ConfigSource::Unknown => "default",
        };
        Self {
            name: it.name,
            value: it.value.filter(|_| !it.is_sensitive),
            source,
            is_read_only: it.is_read_only,
            is_sensitive: it.is_sensitive,
        }
    }
}

/// `None` resets a setting to its default. `plain` converts a value's unit.
pub(super) fn changes<E: Display>(
    configs: BTreeMap<String, Option<String>>,
    plain: fn(&str, &str) -> Result<String, E>,
) -> Result<Vec<ConfigChange>, ApiError> {
    check_sizes(configs.iter().map(|(name, value)| (name, value.as_ref())))?;
    let changes = configs.into_iter().map(|(name, value)| match value {
        Some(value) => {
            let value = plain(&name, &value).map_err(ApiError::bad_request)?;
            Ok(ConfigChange::Set(name, value))
        }
        None => Ok(ConfigChange::Unset(name)),
    });
    changes.collect()
}

/// A broker closes the connection on a request that exceeds the protocol's limits.
pub(super) fn check_sizes<'a>(
    mut configs: impl ExactSizeIterator<Item = (&'a String, Option<&'a String>)>,
) -> Result<(), ApiError> {
    let is_too_long = |text: &String| text.len() > STRING_BYTES_MAX;
    if configs.len() > CONFIGS_MAX
        || configs.any(|(name, value)| is_too_long(name) || value.is_some_and(is_too_long))
    {
        return Err(ApiError::bad_request(format!(
            "give at most {CONFIGS_MAX} `configs`, with names and values of at most {STRING_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}
