//! Describing, creating, changing and deleting topics; settings of all resources.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterConfigsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, DescribeTopicPartitionsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, MetadataRequest, alter_configs_request,
    incremental_alter_configs_request,
};

use super::World;
use crate::support::calls::{create_topics, name, text};
use crate::table::Table;
use crate::tree::only;

pub const RETENTION_MS: &str = "987654321987";

pub fn ask(table: &mut Table, world: &World) {
    describe(table, world);
    change(table, world);
    configs(table, world);
}

fn describe(table: &mut Table, world: &World) {
    let names = &world.topics;
    let of = |version: i16, topics: Option<Vec<MetadataRequestTopic>>| {
        MetadataRequest::default()
            .with_topics(topics)
            .with_include_topic_authorized_operations(version >= 8)
            .with_include_cluster_authorized_operations((8..=10).contains(&version))
    };
    let named = || {
        let topic = |it| MetadataRequestTopic::default().with_name(Some(name(it)));
        Some(names.all().map(topic).into())
    };
    table.ask("by name, to be created", .., |_, version| {
        of(version, named())
    });
    table.ask("by name", 4.., |_, version| {
        of(version, named()).with_allow_auto_topic_creation(false)
    });
    table.ask("by id", 12.., |table, version| {
        let topic = |it| {
            MetadataRequestTopic::default()
                .with_name(None)
                .with_topic_id(table.id(it))
        };
        of(version, Some(names.all().map(topic).into()))
    });
    table.ask_seen("all topics", .., only(&["open", "closed"]), |_, version| {
        of(version, (version == 0).then(Vec::new))
    });

    let of = |topics: &[&str]| {
        let topics = topics
            .iter()
            .map(|it| TopicRequest::default().with_name(name(it)));
        DescribeTopicPartitionsRequest::default().with_topics(topics.collect())
    };
    table.ask("by name", .., |_, _| of(&names.all()));
    table.ask_seen("all topics", .., only(&["open", "closed"]), |_, _| of(&[]));
}

pub fn validate_creation(topics: &[&str]) -> CreateTopicsRequest {
    let topics = topics
        .iter()
        .flat_map(|it| create_topics(it, 1, &[]).topics);
    CreateTopicsRequest::default()
        .with_timeout_ms(10_000)
        .with_validate_only(true)
        .with_topics(topics.collect())
}

pub fn deletion(version: i16, topics: &[&str]) -> DeleteTopicsRequest {
    let request = DeleteTopicsRequest::default().with_timeout_ms(10_000);
    let names = topics.iter().map(|it| name(it));
    match version {
        ..6 => request.with_topic_names(names.collect()),
        _ => request.with_topics(
            names
                .map(|it| DeleteTopicState::default().with_name(Some(it)))
                .collect(),
        ),
    }
}

fn change(table: &mut Table, world: &World) {
    let names = &world.topics;
    let new = table.name("new-validated");
    let twice = [names.closed.as_str(); 2];
    table.ask("by name", .., |_, _| {
        validate_creation(&[&new, &names.closed, &names.closed_missing])
    });
    table.ask("a topic twice", .., |_, _| validate_creation(&twice));

    let grow = |topics: &[&str]| {
        let topics = topics.iter().map(|it| {
            CreatePartitionsTopic::default()
                .with_name(name(it))
                .with_count(3)
                .with_assignments(None)
        });
        CreatePartitionsRequest::default()
            .with_timeout_ms(10_000)
            .with_validate_only(true)
            .with_topics(topics.collect())
    };
    table.ask("by name", .., |_, _| grow(&names.all()));
    table.ask("a topic twice", .., |_, _| grow(&twice));

    let unchangeable = names.unchangeable().map(|(_, topic)| topic);
    table.ask("by name", .., |_, version| deletion(version, &unchangeable));
    table.ask("a topic twice", .., |_, version| deletion(version, &twice));
    table.ask("by id", 6.., |table, version| {
        let topic = |it: &String| {
            DeleteTopicState::default()
                .with_name(None)
                .with_topic_id(table.id(it))
        };
        deletion(version, &[]).with_topics([&names.closed, &names.closed_missing].map(topic).into())
    });
}

fn configs(table: &mut Table, world: &World) {
    let rows: [(&str, i8, &[&str], &str, &str); 3] = [
        (
            "of topics",
            2,
            &world.topics.all(),
            "retention.ms",
            RETENTION_MS,
        ),
        (
            "of groups",
            32,
            &world.groups.all(),
            "consumer.session.timeout.ms",
            "50000",
        ),
        ("of brokers", 4, &["", "1"], "message.max.bytes", "2000000"),
    ];
    for (row, kind, names, key, value) in rows {
        table.ask(row, .., |_, _| {
            let resources = names.iter().map(|it| {
                DescribeConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(it))
                    .with_configuration_keys(Some(vec![text(key)]))
            });
            DescribeConfigsRequest::default().with_resources(resources.collect())
        });
        table.ask(row, .., |_, _| {
            use alter_configs_request::{AlterConfigsResource, AlterableConfig};
            let config = AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)));
            let resources = names.iter().map(|it| {
                AlterConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(it))
                    .with_configs(vec![config.clone()])
            });
            AlterConfigsRequest::default().with_resources(resources.collect())
        });
        table.ask(row, .., |_, _| {
            use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
            let config = AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)));
            let resources = names.iter().map(|it| {
                AlterConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(it))
                    .with_configs(vec![config.clone()])
            });
            IncrementalAlterConfigsRequest::default().with_resources(resources.collect())
        });
    }
    table.ask("all", .., |_, _| ListConfigResourcesRequest::default());
}
