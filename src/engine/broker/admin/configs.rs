//! DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources.

mod client_metrics;
mod cordon;
mod families;
mod group;
mod loggers;
mod security;

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, ListConfigResourcesRequest,
    ListConfigResourcesResponse,
};
use ringmain_base::log::warn;

use super::AdminAccess;
use crate::broker::errors::{Refusal, ResponseError, text};
use crate::broker::repeated;
use ringmain_base::NodeId;
use ringmain_cluster::controller::named_configs::{Named, NamedEdits};
use ringmain_cluster::controller::{ConfigChange, ConfigEdit, validate_topic_name};
use ringmain_cluster::{ConfigResource, ControllerError, ControllerErrorKind};
use ringmain_config::alter::{self, Altered, BrokerScope, Change};
use ringmain_config::describe::{
    DescribedSetting, describe_broker, describe_cluster_default, describe_topic,
};
use ringmain_config::levels::NodeKind;
use ringmain_config::schema_registry::check_change_without_registry;
use ringmain_config::{AlterError, BrokerConfig, BrokerSettings, Entries, group_overrides};
use ringmain_io::executor;
use ringmain_placement::pools;

/// Resource types of the protocol.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

pub(crate) const NAMED_TWICE: &str = "Each resource must appear at most once.";

fn invalid_request<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::invalid(&message))
}

fn unknown_topic(name: &str) -> Refusal {
    match validate_topic_name(name) {
        Ok(()) => Refusal::new(
            ResponseError::UnknownTopicOrPartition,
            "This server does not host this topic-partition.",
        ),
        Err(error) => error.into(),
    }
}

pub(crate) async fn describe_configs(
    broker: &AdminAccess,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let mut results = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        executor::yield_if_needed().await;
        if resource.resource_type == BROKER_LOGGER {
            results.push(loggers::describe(broker.node_id(), resource));
            continue;
        }
        let described = describe_resource(broker, &resource);
        let of_families = families::describe(
            broker,
            &resource,
            request.include_synonyms,
            request.include_documentation,
        );
        let image = broker.image();
        let named = match resource.resource_type {
            GROUP => Some((Named::Group, group::SOURCE)),
            CLIENT_METRICS => Some((Named::ClientMetrics, client_metrics::SOURCE)),
            _ => None,
        };
        let own =
            named.map(|(kind, source)| (kind.overrides(&image, &resource.resource_name), source));
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        results.push(match described {
            Ok(settings) => {
                let configs = settings.into_iter().map(|one| {
                    let own = own.filter(|(overrides, _)| overrides.contains_key(one.name));
                    let config = described_setting(
                        one,
                        request.include_synonyms,
                        request.include_documentation,
                    );
                    match own {
                        Some((_, source)) => with_source(config, source),
                        None => config,
                    }
                });
                result.with_configs(configs.chain(of_families).collect())
            }
            Err(Refusal { code, message }) => result
                .with_error_code(code.code())
                .with_error_message(Some(message)),
        });
    }
    DescribeConfigsResponse::default().with_results(results)
}

fn describe_resource(
    broker: &AdminAccess,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribedSetting>, Refusal> {
    if let Some(described) = cordon::describe(broker, resource) {
        return Ok(described);
    }
    let wanted: Option<Vec<String>> = resource
        .configuration_keys
        .as_ref()
        .map(|keys| keys.iter().map(|key| key.to_string()).collect());
    let wanted = wanted.as_deref();
    let name = resource.resource_name.as_str();
    let config = broker.config();
    let settings = &config.settings;
    match resource.resource_type {
        TOPIC => {
            let image = broker.image();
            let topic = image.topic(name).ok_or_else(|| unknown_topic(name))?;
            Ok(describe_topic(settings, &topic.overrides, wanted))
        }
        GROUP => {
            group::check_id(name)?;
            Ok(group_overrides::describe(
                settings,
                broker.image().group_overrides(name),
                wanted,
            ))
        }
        BROKER if name.is_empty() => Ok(describe_cluster_default(settings, wanted)),
        BROKER => match name.parse::<i32>() {
            Ok(id) if id == config.node_id.0 => Ok(describe_broker(settings, wanted)),
            Ok(_) => invalid_request(format!(
                "Unexpected broker id, expected {} or empty string, but received {name}",
                config.node_id
            )),
            Err(_) => invalid_request(format!("Broker id must be an integer, but it is: {name}")),
        },
        CLIENT_METRICS => {
            client_metrics::check_name(name)?;
            let image = broker.image();
            let own = Named::ClientMetrics.overrides(&image, name);
            Ok(ringmain_config::client_metrics::describe(own, wanted))
        }
        kind => invalid_request(format!("Unsupported resource type: {kind}")),
    }
}

fn described_setting(
    described: DescribedSetting,
    with_synonyms: bool,
    with_documentation: bool,
) -> DescribeConfigsResourceResult {
    let synonyms = described.synonyms.into_iter().map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(text(synonym.name))
            .with_value(synonym.value.as_deref().map(text))
            .with_source(synonym.source.code())
    });
    DescribeConfigsResourceResult::default()
        .with_name(text(described.name))
        .with_value(described.value.as_deref().map(text))
        .with_read_only(described.read_only)
        .with_config_source(described.source.code())
        .with_is_sensitive(described.is_sensitive)
        .with_synonyms(if with_synonyms {
            synonyms.collect()
        } else {
            Vec::new()
        })
        .with_config_type(described.kind.code())
        .with_documentation(with_documentation.then(|| text(&described.documentation)))
}

/// Sets the source of a group's or subscription's override, for which `config::Source` has no variant.
fn with_source(
    mut config: DescribeConfigsResourceResult,
    source: i8,
) -> DescribeConfigsResourceResult {
    if let Some(synonym) = config.synonyms.first_mut() {
        synonym.source = source;
    }
    config.with_config_source(source)
}

/// One resource of an alter request, and its validated edit.
struct Alteration {
    kind: i8,
    name: String,
    change: Result<Edit, Refusal>,
    /// The settings that the listeners must be able to load.
    proposed: Option<BrokerSettings>,
}

enum Edit {
    TopicOrBroker(ConfigChange),
    Named(Named, ConfigEdit),
    Loggers(loggers::LevelChanges),
}

/// The requested change to one resource.
enum RequestedChange {
    /// Replaces all of the resource's settings.
    Replace(Vec<(String, Option<String>)>),
    Change(Vec<Change>),
}

impl Alteration {
    async fn new(
        broker: &AdminAccess,
        kind: i8,
        name: &str,
        requested_change: RequestedChange,
    ) -> Self {
        let proposed = security::proposed_settings(broker, kind, name, &requested_change);
        let change = match kind {
            GROUP => group::check_id(name).map(|()| {
                Edit::Named(Named::Group, group::edit(broker.config(), requested_change))
            }),
            CLIENT_METRICS => (client_metrics::edit(broker, name, requested_change).await)
                .map(|edit| Edit::Named(Named::ClientMetrics, edit)),
            // As in Kafka, AlterConfigs does not support this type.
            BROKER_LOGGER if let RequestedChange::Change(changes) = &requested_change => {
                loggers::check(broker.node_id(), name, changes).map(Edit::Loggers)
            }
            BROKER if let Some(change) = cordon::alter(broker, name, &requested_change) => {
                Ok(Edit::TopicOrBroker(change))
            }
            _ => resource_of(broker, kind, name).map(|resource| {
                Edit::TopicOrBroker(ConfigChange {
                    edit: edit(broker, &resource, requested_change),
                    resource,
                })
            }),
        };
        Self {
            kind,
            name: name.to_owned(),
            change,
            proposed,
        }
    }
}

/// Resolves a resource's type and name.
fn resource_of(broker: &AdminAccess, kind: i8, name: &str) -> Result<ConfigResource, Refusal> {
    match kind {
        TOPIC if name.is_empty() => invalid_request("A topic needs a name.".to_owned()),
        TOPIC if broker.image().topic(name).is_some() => Ok(ConfigResource::Topic(name.to_owned())),
        TOPIC => Err(unknown_topic(name)),
        // Admin clients send the changes for every node to the active controller.
        BROKER
            if broker.is_on_controller_listener()
                && let Ok(id) = name.parse() =>
        {
            Ok(ConfigResource::Broker(NodeId(id)))
        }
        BROKER => match BrokerScope::of_resource(name, broker.node_id().0) {
            Ok(BrokerScope::ClusterDefault) => Ok(ConfigResource::BrokerDefault),
            Ok(BrokerScope::ThisBroker) => Ok(ConfigResource::Broker(broker.node_id())),
            Err(error) => Err(error.into()),
        },
        _ => invalid_request(format!("Unknown resource type {kind}")),
    }
}

/// Returns the edit that the quorum thread applies to the settings that are current at that time.
fn edit(
    broker: &AdminAccess,
    resource: &ConfigResource,
    requested_change: RequestedChange,
) -> ConfigEdit {
    let config = broker.config();
    let scope = match resource {
        ConfigResource::Topic(_) => {
            let has_registry = broker.has_registry();
            return ConfigEdit::from_fn(move |present| {
                let defaults = &config.topic_defaults;
                let altered = match &requested_change {
                    RequestedChange::Replace(named) => alter::replace_topic(defaults, named),
                    RequestedChange::Change(changes) => {
                        alter::alter_topic(defaults, present, changes)
                    }
                };
                // Warnings about ineffective settings are left to the controller's topic check.
                let entries = altered.map_err(refused)?.entries;
                if !has_registry {
                    check_change_without_registry(present, &entries)
                        .map_err(|it| ControllerErrorKind::InvalidConfig.with(it))?;
                }
                Ok(entries)
            });
        }
        ConfigResource::Broker(_) => BrokerScope::ThisBroker,
        ConfigResource::BrokerDefault => BrokerScope::ClusterDefault,
    };
    let image = broker.image();
    let other_node = match resource {
        ConfigResource::Broker(id) => Some(*id).filter(|it| *it != config.node_id),
        _ => None,
    };
    let kind = match resource {
        ConfigResource::Broker(id) if image.dedicated_controller(*id).is_some() => {
            NodeKind::DedicatedController
        }
        _ if config.cluster.is_clustered() || image.election_defaults().is_some() => {
            NodeKind::BrokerOfCluster
        }
        _ => NodeKind::SingleNode,
    };
    ConfigEdit::from_fn(move |present| {
        let altered = alter_broker(&config, scope, present, &requested_change).map_err(refused)?;
        if scope == BrokerScope::ThisBroker {
            check_level(kind, present, &requested_change)?;
        }
        match scope {
            BrokerScope::ThisBroker if let Some(node) = other_node => {
                let is_in_service = image.is_in_service(node);
                security::check_for_other_node(is_in_service, present, &altered.entries)?
            }
            // Two changes that each pass validation may fail in combination.
            BrokerScope::ThisBroker
                if !security::are_same(present, image.broker_overrides(config.node_id))
                    && !security::are_same(present, &altered.entries) =>
            {
                return Err(ControllerErrorKind::InvalidRequest.with(
                    "Another request changed this broker's TLS or SASL settings meanwhile; try again.".to_owned(),
                ));
            }
            BrokerScope::ThisBroker | BrokerScope::ClusterDefault => {}
        }
        for warning in altered.warnings {
            warn!("{warning}");
        }
        Ok(altered.entries)
    })
}

/// Rejects a setting that has no effect for one node. A stored one may be deleted, and does not block other changes.
fn check_level(
    kind: NodeKind,
    present: &Entries,
    requested_change: &RequestedChange,
) -> Result<(), ControllerError> {
    let refusal = match requested_change {
        RequestedChange::Replace(named) => (named.iter())
            .filter(|(name, value)| present.get(name) != value.as_ref())
            .find_map(|(name, _)| kind.refusal(name)),
        RequestedChange::Change(changes) => (changes.iter())
            .filter(|it| !it.is_deletion())
            .find_map(|it| kind.refusal(&it.name)),
    };
    refusal.map_or(
        Ok(()),
        |it| Err(ControllerErrorKind::InvalidConfig.with(it)),
    )
}

fn alter_broker(
    config: &BrokerConfig,
    scope: BrokerScope,
    present: &Entries,
    requested_change: &RequestedChange,
) -> Result<Altered, AlterError> {
    let mut config = config.clone();
    let entries = match scope {
        BrokerScope::ClusterDefault => &mut config.settings.dynamic_default_entries,
        BrokerScope::ThisBroker => &mut config.settings.dynamic_broker_entries,
    };
    entries.clone_from(present);
    let altered = match requested_change {
        RequestedChange::Replace(named) => alter::replace_broker(&config, scope, named),
        RequestedChange::Change(changes) => alter::alter_broker(&config, scope, changes),
    }?;
    pools::check_change(&config, scope, &altered.entries).map_err(AlterError::InvalidRequest)?;
    Ok(altered)
}

fn refused(error: AlterError) -> ControllerError {
    let kind = match error {
        AlterError::InvalidConfig(_) => ControllerErrorKind::InvalidConfig,
        AlterError::InvalidRequest(_) => ControllerErrorKind::InvalidRequest,
    };
    ControllerError {
        kind,
        message: error.to_string(),
    }
}

/// Rejects every occurrence of a resource that the request names more than once.
fn refuse_repeated(alterations: &mut [Alteration]) {
    let named = alterations.iter().map(|one| (one.kind, one.name.clone()));
    let repeated = repeated(named);
    for one in alterations {
        if repeated.contains(&(one.kind, one.name.clone())) {
            one.change = invalid_request(NAMED_TWICE.to_owned());
        }
    }
}

pub(crate) async fn alter_configs(
    broker: &AdminAccess,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
    let mut alterations = Vec::new();
    for resource in request.resources {
        let named: Vec<(String, Option<String>)> = resource
            .configs
            .into_iter()
            .map(|config| {
                (
                    config.name.to_string(),
                    config.value.map(|value| value.to_string()),
                )
            })
            .collect();
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        alterations
            .push(Alteration::new(broker, kind, name, RequestedChange::Replace(named)).await);
    }
    let results = alter_all(broker, alterations, request.validate_only).await;
    let responses = results.into_iter().map(|(kind, name, refusal)| {
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(kind)
            .with_resource_name(text(&name));
        match refusal {
            None => response,
            Some(Refusal { code, message }) => response
                .with_error_code(code.code())
                .with_error_message(Some(message)),
        }
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

pub(crate) async fn incremental_alter_configs(
    broker: &AdminAccess,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
    let mut alterations = Vec::new();
    for resource in request.resources {
        let changes = resource
            .configs
            .into_iter()
            .map(|config| Change {
                name: config.name.to_string(),
                operation: config.config_operation,
                value: config.value.map(|value| value.to_string()),
            })
            .collect();
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        alterations
            .push(Alteration::new(broker, kind, name, RequestedChange::Change(changes)).await);
    }
    let results = alter_all(broker, alterations, request.validate_only).await;
    let responses = results.into_iter().map(|(kind, name, refusal)| {
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(kind)
            .with_resource_name(text(&name));
        match refusal {
            None => response,
            Some(Refusal { code, message }) => response
                .with_error_code(code.code())
                .with_error_message(Some(message)),
        }
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

/// Submits the valid changes to the controller. Returns the results in request order.
async fn alter_all(
    broker: &AdminAccess,
    mut alterations: Vec<Alteration>,
    validate_only: bool,
) -> Vec<(i8, String, Option<Refusal>)> {
    refuse_repeated(&mut alterations);
    for one in alterations.iter_mut().filter(|it| it.change.is_ok()) {
        if let Some(settings) = one.proposed.take()
            && let Err(refusal) = security::check(broker, settings).await
        {
            one.change = Err(refusal);
        }
    }
    let (mut changes, mut named_edits) = (Vec::new(), BTreeMap::<Named, NamedEdits>::new());
    for one in &alterations {
        match &one.change {
            Ok(Edit::TopicOrBroker(change)) => changes.push(change.clone()),
            Ok(Edit::Named(kind, edit)) => {
                let edits = named_edits.entry(*kind).or_default();
                edits.insert(one.name.clone(), edit.clone());
            }
            Ok(Edit::Loggers(changes)) if !validate_only => changes.apply(),
            Ok(Edit::Loggers(_)) | Err(_) => {}
        }
    }
    let mut named_refusals = BTreeMap::new();
    for (kind, edits) in named_edits {
        let refusals = broker
            .control
            .alter_named_configs(kind, edits, validate_only);
        named_refusals.insert(kind, refusals.await);
    }
    let reply = if changes.is_empty() {
        Ok(Vec::new())
    } else {
        broker.control.alter_configs(changes, validate_only).await
    };
    let as_refusal = |error: &ControllerError| Refusal::from(error.clone());
    alterations
        .into_iter()
        .map(|one| {
            let refused = match (&one.change, &reply) {
                (Err(refusal), _) => Some(refusal.clone()),
                (Ok(Edit::Loggers(_)), _) => None,
                (Ok(Edit::Named(kind, _)), _) => match &named_refusals[kind] {
                    Ok(refusals) => refusals.get(&one.name).map(as_refusal),
                    Err(error) => Some(as_refusal(error)),
                },
                (Ok(_), Err(error)) => Some(as_refusal(error)),
                (Ok(Edit::TopicOrBroker(change)), Ok(results)) => {
                    let result = results
                        .iter()
                        .find(|result| result.resource == change.resource);
                    result.and_then(|result| result.result.as_ref().err().map(as_refusal))
                }
            };
            (one.kind, one.name, refused)
        })
        .collect()
}

/// Lists the resources that have settings.
pub(crate) fn list_config_resources(
    broker: &AdminAccess,
    version: i16,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    use kafka_protocol::messages::list_config_resources_response::ConfigResource;
    let known = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    let wanted = match version {
        // Version 0 lists only client metrics.
        0 => vec![CLIENT_METRICS],
        _ if request.resource_types.is_empty() => known.to_vec(),
        _ => request.resource_types,
    };
    if wanted.iter().any(|kind| !known.contains(kind)) {
        return ListConfigResourcesResponse::default()
            .with_error_code(ResponseError::UnsupportedVersion.code());
    }
    let resource = |kind: i8, name: &str| {
        ConfigResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
    };
    let image = broker.image();
    let mut resources = Vec::new();
    if wanted.contains(&TOPIC) {
        resources.extend(image.topics().map(|topic| resource(TOPIC, &topic.name)));
    }
    for kind in [BROKER_LOGGER, BROKER] {
        let brokers = image.brokers().filter(|_| wanted.contains(&kind));
        resources.extend(brokers.map(|node| resource(kind, &node.id.to_string())));
    }
    if wanted.contains(&CLIENT_METRICS) {
        let names = image.client_subscriptions().keys();
        resources.extend(names.map(|name| resource(CLIENT_METRICS, name)));
    }
    if wanted.contains(&GROUP) {
        resources.extend(image.configured_groups().map(|(id, _)| resource(GROUP, id)));
    }
    ListConfigResourcesResponse::default().with_config_resources(resources)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_that_is_named_twice_is_refused_both_times() {
        let alteration = |kind, name: &str| Alteration {
            kind,
            name: name.to_owned(),
            change: invalid_request("of its own".to_owned()),
            proposed: None,
        };
        let mut alterations = vec![
            alteration(TOPIC, "a"),
            alteration(TOPIC, "b"),
            alteration(BROKER, "a"),
            alteration(TOPIC, "a"),
        ];
        refuse_repeated(&mut alterations);
        let messages: Vec<String> = alterations
            .into_iter()
            .filter_map(|one| Some(one.change.err()?.message.to_string()))
            .collect();
        let once = "Each resource must appear at most once.";
        assert_eq!(messages, [once, "of its own", "of its own", once]);
    }

    #[test]
    fn a_stored_setting_without_effect_can_be_deleted_or_kept_but_not_set() {
        const MODE: &str = "ringmain.rebalance.mode";
        let present = Entries::from([(MODE.to_owned(), "off".to_owned())]);
        let replace =
            |value: &str| RequestedChange::Replace(vec![(MODE.to_owned(), Some(value.to_owned()))]);
        let change = |name: &str, operation| {
            RequestedChange::Change(vec![Change {
                name: name.to_owned(),
                operation,
                value: Some("off".to_owned()),
            }])
        };
        let accepted = [
            change(MODE, 0),
            replace("repair"),
            change(MODE, 1),
            replace("off"),
            change("message.max.bytes", 0),
        ]
        .map(|it| check_level(NodeKind::BrokerOfCluster, &present, &it).is_ok());
        assert_eq!(accepted, [false, false, true, true, true]);
    }

    #[test]
    fn a_broker_edit_applies_to_the_control_threads_current_settings() {
        let config = BrokerConfig::load(ringmain_config::Overrides::default())
            .unwrap()
            .0;
        let present = Entries::from([("log.segment.bytes".to_owned(), "2097152".to_owned())]);
        let requested_change = RequestedChange::Change(vec![Change {
            name: "message.max.bytes".to_owned(),
            operation: 0,
            value: Some("2000".to_owned()),
        }]);
        let altered = alter_broker(
            &config,
            BrokerScope::ThisBroker,
            &present,
            &requested_change,
        )
        .unwrap();
        let names: Vec<&String> = altered.entries.keys().collect();
        assert_eq!(names, ["log.segment.bytes", "message.max.bytes"]);
    }
}
