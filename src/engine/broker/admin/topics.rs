//! CreateTopics, DeleteTopics and CreatePartitions, which the controller carries out.

use std::sync::Arc;

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};

use crate::broker::errors::{ResponseError, controller_code, text};
use crate::broker::{Broker, repeated};
use crate::shard::coordinators::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::controller::{
    CreatedTopic, DeleteTopicResult, NewTopic, PartitionGrowth, ReplicaAssignment, TopicSelector,
    offsets_configs, transactions_configs,
};
use ringmain_cluster::image::{
    DEFAULT_REPLICATION_FACTOR, DELETE_TOPIC_ENABLE, NUM_PARTITIONS, Overrides,
};
use ringmain_cluster::{ControllerError, ControllerErrorKind, MetadataImage, TopicImage};
use ringmain_config::describe::{DescribedSetting, describe_topic};
use ringmain_config::{BrokerConfig, Entries, schema_registry};
use ringmain_io::executor;

impl Broker {
    /// Returns a coordinators' internal topic, and creates it on first use.
    pub(crate) async fn internal_topic(&self, name: &str) -> Option<Arc<TopicImage>> {
        if self.image().topic(name).is_none() {
            self.auto_create(name).await.ok()?;
        }
        self.image().topic(name).cloned()
    }

    /// Returns false if the config file of this node or of the controller disables deletion.
    pub(crate) fn may_delete_topics(&self) -> bool {
        let config = self.config();
        let own = &config.settings.static_entries;
        config.delete_topic_enable
            && self.image().controller_setting(DELETE_TOPIC_ENABLE, own) != Some(false)
    }

    /// Auto-creates a topic. Returns false if it already existed.
    pub(crate) async fn auto_create(&self, name: &str) -> Result<bool, ResponseError> {
        let topics = vec![match name {
            OFFSETS_TOPIC => offsets_topic(&self.config(), &self.image()),
            TRANSACTIONS_TOPIC => self.transactions_topic(),
            _ => auto_created_topic(&self.config(), name),
        }];
        let created = match self.control.create_topics(topics, false).await {
            Ok(results) => results.into_iter().next().map(|one| one.result),
            Err(error) => Some(Err(error)),
        };
        match created {
            // A concurrent request has created the topic.
            Some(Err(error)) if controller_code(&error) == ResponseError::TopicAlreadyExists => {
                Ok(false)
            }
            // Clients retry this code in Metadata.
            Some(Err(error)) if controller_code(&error) == ResponseError::NotController => {
                Err(ResponseError::LeaderNotAvailable)
            }
            Some(Err(error)) => Err(controller_code(&error)),
            Some(Ok(_)) => Ok(true),
            None => Err(ResponseError::UnknownServerError),
        }
    }
}

/// As in Kafka, the broker's config file takes precedence over the controller's defaults.
fn auto_created_topic(config: &BrokerConfig, name: &str) -> NewTopic {
    let (mut topic, own) = (
        NewTopic::with_defaults(name),
        &config.settings.static_entries,
    );
    if own.contains_key(NUM_PARTITIONS) {
        topic.num_partitions = config.num_partitions;
    }
    if own.contains_key(DEFAULT_REPLICATION_FACTOR) {
        topic.replication_factor = config.default_replication_factor;
    }
    topic
}

/// Returns the definition of `__consumer_offsets`, from its broker settings.
pub fn offsets_topic(config: &BrokerConfig, image: &MetadataImage) -> NewTopic {
    let (configs, config) = (offsets_configs(config), &config.groups);
    NewTopic {
        name: OFFSETS_TOPIC.to_owned(),
        num_partitions: config.offsets_topic_partitions,
        replication_factor: possible_replicas(image, config.offsets_topic_replication_factor),
        assignments: Vec::new(),
        configs: as_requested(configs),
    }
}

impl Broker {
    /// Returns the definition of `__transaction_state`, from its broker settings.
    fn transactions_topic(&self) -> NewTopic {
        let config = self.config();
        let replicas =
            possible_replicas(&self.image(), config.transactions.topic_replication_factor);
        NewTopic {
            name: TRANSACTIONS_TOPIC.to_owned(),
            num_partitions: config.transactions.topic_partitions,
            replication_factor: replicas,
            assignments: Vec::new(),
            configs: as_requested(transactions_configs(&config, replicas)),
        }
    }
}

/// Caps the replication factor so that groups and transactions work with too few brokers, where Kafka would refuse. The
/// controller adds the missing replicas when brokers join.
fn possible_replicas(image: &MetadataImage, wanted: i16) -> i16 {
    let broker_count = image.uncordoned_broker_count();
    wanted.min(i16::try_from(broker_count).unwrap_or(i16::MAX))
}

fn as_requested(configs: Overrides) -> Vec<(String, Option<String>)> {
    let configs = configs.into_iter();
    configs.map(|(key, value)| (key, Some(value))).collect()
}

pub(crate) async fn create_topics(
    broker: &Broker,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let refused = take_needing_registry(broker, &mut request.topics);
    let names: Vec<TopicName> = request
        .topics
        .iter()
        .map(|topic| topic.name.clone())
        .collect();
    let topics = request.topics.into_iter().map(new_topic).collect();
    let created = broker.control.create_topics(topics, request.validate_only);
    let mut topics = match created.await {
        Ok(results) => {
            // Describing the settings of thousands of topics takes a while.
            let _permit = broker.describing.acquire(1).await;
            let mut topics = Vec::with_capacity(results.len());
            for one in results {
                topics.push(created_topic(
                    broker,
                    TopicName(text(&one.name)),
                    one.result,
                ));
                executor::yield_if_needed().await;
            }
            topics
        }
        Err(error) => names
            .into_iter()
            .map(|name| created_topic(broker, name, Err(error.clone())))
            .collect(),
    };
    topics.extend(refused);
    CreateTopicsResponse::default().with_topics(topics)
}

/// Rejects topics that would validate schema ids, unless this node runs a registry. The controller's config check
/// cannot do this, because it also covers restores and changes to existing topics, which must pass.
fn take_needing_registry(
    broker: &Broker,
    topics: &mut Vec<CreatableTopic>,
) -> Vec<CreatableTopicResult> {
    let refusal = |topic: &CreatableTopic| {
        let configs = topic
            .configs
            .iter()
            .filter(|it| schema_registry::is_topic_setting(&it.name));
        let entries =
            configs.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
        schema_registry::check_change_without_registry(&Entries::new(), &entries.collect()).err()
    };
    let mut refused = Vec::new();
    if broker.shard.produce_path().registry().is_some()
        || topics.iter().all(|it| refusal(it).is_none())
    {
        return refused;
    }
    // The controller rejects duplicates.
    let repeated = repeated(topics.iter().map(|it| it.name.clone()));
    topics.retain(|topic| {
        let Some(message) = refusal(topic).filter(|_| !repeated.contains(&topic.name)) else {
            return true;
        };
        let error = ControllerErrorKind::InvalidConfig.with(message);
        refused.push(created_topic(broker, topic.name.clone(), Err(error)));
        false
    });
    refused
}

fn new_topic(topic: CreatableTopic) -> NewTopic {
    let nodes = |brokers: Vec<kafka_protocol::messages::BrokerId>| {
        brokers.into_iter().map(|broker| NodeId(broker.0)).collect()
    };
    NewTopic {
        name: topic.name.to_string(),
        num_partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .into_iter()
            .map(|one| ReplicaAssignment {
                partition: one.partition_index,
                replicas: nodes(one.broker_ids),
            })
            .collect(),
        configs: topic
            .configs
            .into_iter()
            .map(|config| {
                (
                    config.name.to_string(),
                    config.value.map(|value| value.to_string()),
                )
            })
            .collect(),
    }
}

fn created_topic(
    broker: &Broker,
    name: TopicName,
    result: Result<CreatedTopic, ControllerError>,
) -> CreatableTopicResult {
    let response = CreatableTopicResult::default().with_name(name);
    match result {
        Ok(created) => {
            let described = describe_topic(&broker.config().settings, &created.overrides, None);
            response
                .with_topic_id(created.id.0)
                .with_num_partitions(created.num_partitions)
                .with_replication_factor(created.replication_factor)
                .with_configs(Some(described.into_iter().map(created_config).collect()))
        }
        Err(error) => response
            .with_error_code(controller_code(&error).code())
            .with_error_message(Some(text(&error.message)))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_configs(Some(Vec::new())),
    }
}

fn created_config(described: DescribedSetting) -> CreatableTopicConfigs {
    CreatableTopicConfigs::default()
        .with_name(text(described.name))
        .with_value(described.value.as_deref().map(text))
        .with_read_only(described.read_only)
        .with_config_source(described.source.code())
        .with_is_sensitive(described.is_sensitive)
}

pub(crate) async fn delete_topics(
    broker: &Broker,
    version: i16,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let by_name = |name: TopicName| TopicSelector {
        name: Some(name.to_string()),
        id: TopicId::ZERO,
    };
    let selectors: Vec<TopicSelector> = if version >= 6 {
        let by_either =
            |topic: kafka_protocol::messages::delete_topics_request::DeleteTopicState| {
                TopicSelector {
                    name: topic.name.map(|name| name.to_string()),
                    id: TopicId(topic.topic_id),
                }
            };
        request.topics.into_iter().map(by_either).collect()
    } else {
        request.topic_names.into_iter().map(by_name).collect()
    };
    let response_for = |name: Option<String>, id: TopicId| {
        DeletableTopicResult::default()
            .with_name(name.as_deref().map(|name| TopicName(text(name))))
            .with_topic_id(id.0)
    };
    if !broker.may_delete_topics() {
        // Before version 3, Kafka had no code for this error.
        let code = if version < 3 {
            ResponseError::InvalidRequest
        } else {
            ResponseError::TopicDeletionDisabled
        };
        let refuse =
            |one: TopicSelector| response_for(one.name, one.id).with_error_code(code.code());
        let responses = selectors.into_iter().map(refuse);
        return DeleteTopicsResponse::default().with_responses(responses.collect());
    }
    let deleted = broker.control.delete_topics(selectors.clone()).await;
    let results = deleted.unwrap_or_else(|error| {
        let refuse = |one: TopicSelector| DeleteTopicResult {
            name: one.name,
            id: one.id,
            result: Err(error.clone()),
        };
        selectors.into_iter().map(refuse).collect()
    });
    let responses = results.into_iter().map(|one| {
        let response = response_for(one.name, one.id);
        match one.result {
            Ok(()) => response,
            Err(error) => response
                .with_error_code(controller_code(&error).code())
                .with_error_message(Some(text(&error.message))),
        }
    });
    DeleteTopicsResponse::default().with_responses(responses.collect())
}

pub(crate) async fn create_partitions(
    broker: &Broker,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let names: Vec<TopicName> = request
        .topics
        .iter()
        .map(|topic| topic.name.clone())
        .collect();
    let growths = request.topics.into_iter().map(|topic| PartitionGrowth {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.map(|assignments| {
            assignments
                .into_iter()
                .map(|one| {
                    one.broker_ids
                        .into_iter()
                        .map(|broker| NodeId(broker.0))
                        .collect()
                })
                .collect()
        }),
    });
    let grown = (broker.control).create_partitions(growths.collect(), request.validate_only);
    let respond = |name: TopicName, result: Result<(), ControllerError>| {
        let response = CreatePartitionsTopicResult::default().with_name(name);
        match result {
            Ok(()) => response,
            Err(error) => response
                .with_error_code(controller_code(&error).code())
                .with_error_message(Some(text(&error.message))),
        }
    };
    let results = match grown.await {
        Ok(results) => results
            .into_iter()
            .map(|one| respond(TopicName(text(&one.name)), one.result))
            .collect(),
        Err(error) => names
            .into_iter()
            .map(|name| respond(name, Err(error.clone())))
            .collect(),
    };
    CreatePartitionsResponse::default().with_results(results)
}
