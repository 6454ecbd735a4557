//! Describes and incrementally alters topic and broker configs.

use std::fmt;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;

use super::connection::Client;
use super::error::ClientError;
use super::responses::{skip_throttle_time, text};
use ringmain_base::compact::SortCompact;
use ringmain_config::secrets::{HIDDEN, logged_value};
use ringmain_protocol::wire::WireError;

/// A config resource.
#[derive(Debug, Clone, Copy)]
pub enum Resource<'a> {
    Topic(&'a str),
    Broker(i32),
    Loggers(i32),
    BrokerDefault,
    ClientMetrics(&'a str),
    Group(&'a str),
}

impl Resource<'_> {
    fn kind(self) -> i8 {
        const TOPIC: i8 = 2;
        const BROKER: i8 = 4;
        const BROKER_LOGGER: i8 = 8;
        const CLIENT_METRICS: i8 = 16;
        const GROUP: i8 = 32;
        match self {
            Self::Topic(_) => TOPIC,
            Self::Broker(_) | Self::BrokerDefault => BROKER,
            Self::Loggers(_) => BROKER_LOGGER,
            Self::ClientMetrics(_) => CLIENT_METRICS,
            Self::Group(_) => GROUP,
        }
    }

    fn name(self) -> StrBytes {
        match self {
            Self::Topic(name) | Self::ClientMetrics(name) | Self::Group(name) => text(name),
            Self::Broker(id) | Self::Loggers(id) => text(&id.to_string()),
            Self::BrokerDefault => text(""),
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic `{name}`"),
            Self::Broker(id) => write!(f, "node {id}"),
            Self::Loggers(id) => write!(f, "the loggers of node {id}"),
            Self::BrokerDefault => f.write_str("the cluster"),
            Self::ClientMetrics(name) => write!(f, "subscription `{name}`"),
            Self::Group(name) => write!(f, "group `{name}`"),
        }
    }
}

/// A setting with all that DescribeConfigs says about it. Ordered by name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DescribedConfig {
    pub name: String,
    /// None if it is unset or sensitive.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub is_read_only: bool,
    pub is_sensitive: bool,
}

/// Where a value comes from, highest precedence first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigSource {
    Topic,
    Group,
    Broker,
    ClusterDefault,
    /// The broker's configuration file or command line.
    Static,
    Default,
    Unknown,
}

impl ConfigSource {
    fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Topic,
            2 => Self::Broker,
            3 => Self::ClusterDefault,
            4 => Self::Static,
            5 => Self::Default,
            8 => Self::Group,
            _ => Self::Unknown,
        }
    }
}

/// A change to one setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    Set(String, String),
    /// Reverts to the default.
    Unset(String),
}

impl Client {
    /// Returns all of a topic's settings, or the named ones, sorted by name.
    pub fn topic_configs(
        &mut self,
        topic: &str,
        names: Option<&[&str]>,
    ) -> Result<Vec<DescribedConfig>, ClientError> {
        self.describe_configs(Resource::Topic(topic), names)
    }

    pub fn describe_configs(
        &mut self,
        owner: Resource<'_>,
        names: Option<&[&str]>,
    ) -> Result<Vec<DescribedConfig>, ClientError> {
        let Some((_, described)) = self.describe_resources(&[owner], names)?.pop() else {
            return Ok(Vec::new());
        };
        described.map_err(|(code, message)| {
            let what = format!("no settings of {owner}");
            ClientError::refused(what, code, message.as_deref())
        })
    }

    /// Returns all settings, or the named ones, keyed by topic name.
    pub fn describe_topics_configs(
        &mut self,
        topics: &[&str],
        names: Option<&[&str]>,
    ) -> Result<Vec<(String, Described)>, ClientError> {
        let owners = Vec::from_iter(topics.iter().copied().map(Resource::Topic));
        self.describe_resources(&owners, names)
    }

    fn describe_resources(
        &mut self,
        owners: &[Resource<'_>],
        names: Option<&[&str]>,
    ) -> Result<Vec<(String, Described)>, ClientError> {
        let version = self.version(ApiKey::DescribeConfigs, 1, 4)?;
        let resources = owners.iter().map(|owner| {
            DescribeConfigsResource::default()
                .with_resource_type(owner.kind())
                .with_resource_name(owner.name())
                .with_configuration_keys(names.map(|it| it.iter().copied().map(text).collect()))
        });
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        self.query(ApiKey::DescribeConfigs, version, &request, read_resources)
    }

    /// Returns the topics that override a setting, with their values. Omits topics that the user may not describe.
    pub fn topic_overrides(
        &mut self,
        topics: &[&str],
        name: &str,
    ) -> Result<Vec<(String, String)>, ClientError> {
        const TOPICS_PER_REQUEST: usize = 500;
        let mut overrides = Vec::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            for (topic, configs) in self.describe_topics_configs(topics, Some(&[name]))? {
                let mut configs = configs.into_iter().flatten();
                let own = configs.find(|it| it.name == name && it.source == ConfigSource::Topic);
                overrides.extend(own.and_then(|it| Some((topic, it.value?))));
            }
        }
        Ok(overrides)
    }

    /// Applies all changes to a topic's settings or none. Must be sent to the controller.
    pub fn alter_topic_configs(
        &mut self,
        topic: &str,
        changes: &[ConfigChange],
    ) -> Result<(), ClientError> {
        self.alter_configs(
            Resource::Topic(topic),
            changes,
            &format!("cannot change settings of topic `{topic}`"),
        )
    }

    /// `what` is the prefix of the error message.
    pub(super) fn alter_configs(
        &mut self,
        owner: Resource<'_>,
        changes: &[ConfigChange],
        what: &str,
    ) -> Result<(), ClientError> {
        const SET: i8 = 0;
        const DELETE: i8 = 1;
        for change in changes {
            if let (Resource::Broker(_) | Resource::BrokerDefault, ConfigChange::Set(name, value)) =
                (owner, change)
                && logged_value(name, value) == HIDDEN
            {
                self.require_private("the value of a sensitive setting")?;
            }
        }
        let version = self.version(ApiKey::IncrementalAlterConfigs, 0, 1)?;
        let configs = changes.iter().map(|change| match change {
            ConfigChange::Set(name, value) => AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(SET)
                .with_value(Some(text(value))),
            ConfigChange::Unset(name) => AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(DELETE)
                .with_value(None),
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(owner.kind())
            .with_resource_name(owner.name())
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let (code, message) = self.query(
            ApiKey::IncrementalAlterConfigs,
            version,
            &request,
            read_altered,
        )?;
        ClientError::check(what, code, message.as_deref())
    }
}

/// An error code and the broker's error message.
type Refusal = (i16, Option<String>);

pub(crate) type Described = Result<Vec<DescribedConfig>, Refusal>;

/// DescribeConfigs 1 to 4, with each resource's name.
pub fn read_resources(body: &[u8], version: i16) -> Result<Vec<(String, Described)>, WireError> {
    let flexible = version >= 4;
    let mut reader = skip_throttle_time(body, true)?;
    let mut resources = Vec::new();
    for _ in 0..reader.read_count(flexible, 6)? {
        let code = reader.read_i16()?;
        let message = reader.read_nullable_string(flexible)?.map(str::to_owned);
        reader.read_i8()?;
        let resource = reader.read_string(flexible)?.to_owned();
        let mut entries = Vec::new();
        for _ in 0..reader.read_count(flexible, 6)? {
            let name = reader.read_string(flexible)?.to_owned();
            let value = reader.read_nullable_string(flexible)?.map(str::to_owned);
            let is_read_only = reader.read_bool()?;
            let source = ConfigSource::from_code(reader.read_i8()?);
            let is_sensitive = reader.read_bool()?;
            for _ in 0..reader.read_count(flexible, 4)? {
                // A synonym: name, value, source.
                reader.read_string(flexible)?;
                reader.read_nullable_string(flexible)?;
                reader.read_i8()?;
                reader.skip_tagged_fields(flexible)?;
            }
            if version >= 3 {
                reader.read_i8()?; // type
                reader.read_nullable_string(flexible)?; // documentation
            }
            reader.skip_tagged_fields(flexible)?;
            entries.push(DescribedConfig {
                name,
                value,
                source,
                is_read_only,
                is_sensitive,
            });
        }
        reader.skip_tagged_fields(flexible)?;
        entries.sort_compact_by(|a, b| a.name.cmp(&b.name));
        let described = if code == 0 {
            Ok(entries)
        } else {
            Err((code, message))
        };
        resources.push((resource, described));
    }
    Ok(resources)
}

/// IncrementalAlterConfigs 0 and 1, of one resource.
fn read_altered(body: &[u8], version: i16) -> Result<Refusal, WireError> {
    let flexible = version >= 1;
    let mut reader = skip_throttle_time(body, true)?;
    if reader.read_count(flexible, 6)? == 0 {
        return Ok((0, None));
    }
    let code = reader.read_i16()?;
    let message = reader.read_nullable_string(flexible)?.map(str::to_owned);
    Ok((code, message))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::describe_configs_response::{
        DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
    };
    use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
    use kafka_protocol::messages::{DescribeConfigsResponse, IncrementalAlterConfigsResponse};
    use kafka_protocol::protocol::Encodable;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn settings_of_every_version_are_read() {
        let entry = |name, value: Option<&str>, source| {
            DescribeConfigsResourceResult::default()
                .with_name(text(name))
                .with_value(value.map(text))
                .with_config_source(source)
                .with_synonyms(vec![
                    DescribeConfigsSynonym::default()
                        .with_name(text("other"))
                        .with_value(Some(text("1"))),
                ])
        };
        let result = DescribeConfigsResult::default()
            .with_resource_name(text("a-topic"))
            .with_configs(vec![entry("b", None, 5), entry("a", Some("x"), 1)]);
        let response = DescribeConfigsResponse::default().with_results(vec![result]);
        for version in 1..=4 {
            let mut body = BytesMut::new();
            response.encode(&mut body, version).unwrap();
            let (_, entries) = read_resources(&body, version).unwrap().pop().unwrap();
            let entries = entries.unwrap();
            let seen: Vec<_> = entries
                .iter()
                .map(|entry| (entry.name.as_str(), entry.value.as_deref(), entry.source))
                .collect();
            let wanted = [
                ("a", Some("x"), ConfigSource::Topic),
                ("b", None, ConfigSource::Default),
            ];
            assert_eq!(seen, wanted, "version {version}");
        }
    }

    #[test]
    fn a_rejected_change_has_the_broker_s_error_message() {
        let result = AlterConfigsResourceResponse::default()
            .with_error_code(40)
            .with_error_message(Some(text("no number")));
        let response = IncrementalAlterConfigsResponse::default().with_responses(vec![result]);
        for version in 0..=1 {
            let mut body = BytesMut::new();
            response.encode(&mut body, version).unwrap();
            let refusal = read_altered(&body, version).unwrap();
            assert_eq!(refusal, (40, Some("no number".to_owned())));
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_a_reader_panic(body: Vec<u8>, version in 0_i16..=4) {
            let _ = read_resources(&body, version);
            let _ = read_altered(&body, version);
        }
    }
}
