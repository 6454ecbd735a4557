//! Changing the settings of topics and brokers.

use std::fmt;
use std::sync::Arc;

use ringmain_base::NodeId;
use ringmain_base::text::shortened;
use ringmain_config::tier;

use super::super::image::{MetadataImage, Overrides};
use super::super::records::MetadataRecord;
use super::error::{ControllerError, ControllerErrorKind};
use super::links::following::is_local_setting;
use super::{ControllerContext, Decision, first_of_each, schemas, tier_stores};

/// The resource whose configs are changed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResource {
    Topic(String),
    Broker(NodeId),
    /// All brokers: Kafka's broker resource with the empty name.
    BrokerDefault,
}

/// An edit of the overrides. It is applied to their value at the time when the controller decides the command, so that
/// two clients that alter different keys concurrently both succeed.
#[derive(Clone)]
pub struct ConfigEdit(pub(super) Arc<EditOverrides>);

type EditOverrides = dyn Fn(&Overrides) -> Result<Overrides, ControllerError> + Send + Sync;

impl ConfigEdit {
    /// IncrementalAlterConfigs: from the present overrides to the new ones. The function is called
    /// on the quorum thread, and must not block.
    pub fn from_fn(
        edit: impl Fn(&Overrides) -> Result<Overrides, ControllerError> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(edit))
    }
}

impl fmt::Debug for ConfigEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConfigEdit")
    }
}

/// One resource of an alteration.
#[derive(Debug, Clone)]
pub struct ConfigChange {
    pub resource: ConfigResource,
    pub edit: ConfigEdit,
}

/// The result for one resource of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigResult {
    pub resource: ConfigResource,
    pub result: Result<(), ControllerError>,
}

pub(crate) fn alter_configs(
    image: &MetadataImage,
    changes: Vec<ConfigChange>,
    context: &ControllerContext,
) -> Decision<Vec<ConfigResult>> {
    let mut records = Vec::new();
    let mut results = Vec::new();
    for (change, is_repeated) in first_of_each(changes, |it| &it.resource) {
        let result = if is_repeated {
            Err(ControllerErrorKind::InvalidRequest.with("Each resource must appear at most once."))
        } else {
            alter(image, &change, context)
        };
        results.push(ConfigResult {
            resource: change.resource,
            result: result.map(|record| records.extend(record)),
        });
    }
    Decision {
        records,
        reply: results,
    }
}

/// Returns the record for a change, or none if it changes nothing.
fn alter(
    image: &MetadataImage,
    change: &ConfigChange,
    context: &ControllerContext,
) -> Result<Option<MetadataRecord>, ControllerError> {
    let invalid = |message| ControllerErrorKind::InvalidConfig.with(message);
    let edited = |present: &Overrides| {
        (change.edit.0)(present).map(|overrides| (overrides != *present).then_some(overrides))
    };
    match &change.resource {
        ConfigResource::Topic(name) => {
            let topic = image.topic(name).ok_or_else(|| {
                ControllerErrorKind::UnknownTopicOrPartition
                    .with(format!("The topic '{name}' does not exist."))
            })?;
            let asked = (change.edit.0)(&topic.overrides)?;
            let overrides = schemas::protected_configs(image, name, &topic.overrides, asked)?;
            if overrides == topic.overrides {
                return Ok(None);
            }
            if image.links().unpromoted(topic.id).is_some() {
                check_mirror_change(&topic.overrides, &overrides)?;
            }
            (context.validate_topic_configs)(&overrides).map_err(invalid)?;
            tier::check_change(name, &topic.overrides, &overrides).map_err(invalid)?;
            tier_stores::check_change(image, &topic.overrides, &overrides).map_err(invalid)?;
            Ok(Some(MetadataRecord::TopicConfigsReplaced {
                id: topic.id,
                overrides,
            }))
        }
        ConfigResource::Broker(id) => {
            if image.broker(*id).is_none() && image.dedicated_controller(*id).is_none() {
                return Err(ControllerErrorKind::BrokerIdNotRegistered
                    .with(format!("No broker with id {id} found.")));
            }
            alter_broker(edited(image.broker_overrides(*id))?, Some(*id), context)
        }
        ConfigResource::BrokerDefault => {
            alter_broker(edited(image.broker_default_overrides())?, None, context)
        }
    }
}

/// Rejects changes of the settings that a mirror takes from its source. The cluster link could revert them only while
/// it can reach the source, and compaction would alter the copy until then.
fn check_mirror_change(before: &Overrides, after: &Overrides) -> Result<(), ControllerError> {
    let mut names = before.keys().chain(after.keys());
    match names.find(|it| !is_local_setting(it) && before.get(*it) != after.get(*it)) {
        Some(name) => Err(ControllerErrorKind::PolicyViolation.with(format!(
            "The topic is a mirror, and takes `{}` from its source; change it there, or promote the topic first.",
            shortened(name)
        ))),
        None => Ok(()),
    }
}

fn alter_broker(
    overrides: Option<Overrides>,
    broker: Option<NodeId>,
    context: &ControllerContext,
) -> Result<Option<MetadataRecord>, ControllerError> {
    let Some(overrides) = overrides else {
        return Ok(None);
    };
    (context.validate_broker_configs)(&overrides)
        .map_err(|message| ControllerErrorKind::InvalidConfig.with(message))?;
    Ok(Some(MetadataRecord::BrokerConfigsReplaced {
        broker,
        overrides,
    }))
}
