//! Listing, creating, growing and deleting topics.

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeTopicPartitionsRequest, MetadataRequest,
};
use uuid::Uuid;

use super::support::calls::{create_topics, metadata_request, name};
use super::table::Table;
use super::tree::{only, without_configs};

pub fn ask(table: &mut Table) {
    let orders = &table.topic("orders", 3);
    let bills = &table.topic("bills", 1);
    metadata(table, orders, bills);
    describe(table, orders, bills);
    create(table, orders);
    grow(table);
    delete(table);
}

fn metadata(table: &mut Table, orders: &str, bills: &str) {
    let by_name = |topic: &str| MetadataRequestTopic::default().with_name(Some(name(topic)));
    let of = |topics: Vec<MetadataRequestTopic>| {
        MetadataRequest::default()
            .with_allow_auto_topic_creation(false)
            .with_topics(Some(topics))
    };
    // Before version 4 there was no way to ask without creating.
    let of = |version: i16, topics| match version {
        ..4 => of(topics).with_allow_auto_topic_creation(true),
        _ => of(topics),
    };
    table.ask("a topic", .., |_, version| {
        of(version, vec![by_name(orders)])
    });
    table.ask("an unknown topic", 4.., |_, version| {
        of(version, vec![by_name("nobody")])
    });
    table.ask("a topic to be made", .., |table, _| {
        metadata_request(&table.name("made-by-asking"), true)
    });
    table.ask("names that no topic can have", .., |_, version| {
        let long = "x".repeat(250);
        let names = ["", ".", "..", "a b", "a/b", "ä", &long];
        of(version, names.iter().map(|it| by_name(it)).collect())
    });
    table.ask("the same topic twice", .., |_, version| {
        of(version, vec![by_name(orders), by_name(orders)])
    });
    table.ask("no topics", 1.., |_, version| of(version, vec![]));
    table.ask_seen(
        "all topics",
        ..,
        only(&["orders", "bills"]),
        |_, version| match version {
            0 => MetadataRequest::default().with_topics(Some(vec![])),
            _ => MetadataRequest::default().with_topics(None),
        },
    );
    table.ask("what the client may do", 8.., |_, version| {
        let request = of(version, vec![by_name(orders), by_name("nobody")]);
        let request = request.with_include_topic_authorized_operations(true);
        request.with_include_cluster_authorized_operations(version <= 10)
    });
    let by_id = |id: Uuid| {
        MetadataRequestTopic::default()
            .with_name(None)
            .with_topic_id(id)
    };
    table.ask("a topic by its id", 10.., |table, version| {
        of(version, vec![by_id(table.id(orders))])
    });
    table.ask("an unknown id", 10.., |table, version| {
        of(version, vec![by_id(table.id("nobody"))])
    });
    table.ask("neither name nor id", 10.., |_, version| {
        of(version, vec![by_id(Uuid::nil())])
    });
    table.ask("name and id", 10.., |table, version| {
        of(
            version,
            vec![by_name(orders).with_topic_id(table.id(bills))],
        )
    });
}

fn describe(table: &mut Table, orders: &str, bills: &str) {
    let of = |topics: &[&str]| {
        let topics = topics
            .iter()
            .map(|it| TopicRequest::default().with_name(name(it)));
        DescribeTopicPartitionsRequest::default()
            .with_response_partition_limit(100)
            .with_topics(topics.collect())
    };
    let from = |topic: &str, partition: i32| {
        let cursor = Cursor::default()
            .with_topic_name(name(topic))
            .with_partition_index(partition);
        Some(cursor)
    };
    table.ask("two topics", .., |_, _| of(&[orders, bills]));
    table.ask("the same topic twice", .., |_, _| of(&[orders, orders]));
    table.ask("an unknown topic", .., |_, _| of(&["nobody"]));
    table.ask("names that no topic can have", .., |_, _| {
        of(&["", "a b", &"x".repeat(250)])
    });
    for limit in [0, -1, 1, 4] {
        table.ask(&format!("{limit} partitions at most"), .., |_, _| {
            of(&[orders, bills]).with_response_partition_limit(limit)
        });
    }
    for partition in [-1, 1, 3, 9] {
        table.ask(&format!("from partition {partition} on"), .., |_, _| {
            of(&[orders, bills]).with_cursor(from(orders, partition))
        });
    }
    table.ask("from an unknown topic on", .., |_, _| {
        of(&[orders, bills]).with_cursor(from("c", 0))
    });
    table.ask(
        "from a later partition of an unknown topic on",
        ..,
        |_, _| of(&["a", orders, bills]).with_cursor(from("a", 3)),
    );
    table.ask("from a topic that was not asked for", .., |_, _| {
        of(&[orders]).with_cursor(from(bills, 0))
    });
    table.ask_seen("all topics", .., only(&["orders", "bills"]), |_, _| {
        of(&[]).with_response_partition_limit(2000)
    });
}

fn creatable(topic: &str) -> CreatableTopic {
    create_topics(topic, 1, &[]).topics.swap_remove(0)
}

/// Omits the new topics' settings, which the DescribeConfigs rows cover.
fn ask_to_create(
    table: &mut Table,
    row: &str,
    build: impl FnMut(&mut Table, i16) -> CreateTopicsRequest,
) {
    table.ask_seen(row, .., without_configs(&[]), build);
}

fn create(table: &mut Table, orders: &str) {
    let of = |topics: Vec<CreatableTopic>| {
        CreateTopicsRequest::default()
            .with_timeout_ms(10_000)
            .with_topics(topics)
    };
    let placed = |topic: &str, partitions: &[(i32, &[i32])]| {
        let one = |&(index, brokers): &(i32, &[i32])| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(brokers.iter().map(|id| BrokerId(*id)).collect())
        };
        creatable(topic)
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(partitions.iter().map(one).collect())
    };
    table.ask("a topic", .., |table, _| {
        of(vec![creatable(&table.name("made"))])
    });
    ask_to_create(table, "nothing", |_, _| of(vec![]));
    ask_to_create(table, "a topic that exists", |_, _| {
        of(vec![creatable(orders)])
    });
    ask_to_create(table, "a topic twice", |table, _| {
        let twice = table.name("twice");
        of(vec![
            creatable(&twice),
            creatable(&table.name("beside")),
            creatable(&twice),
        ])
    });
    ask_to_create(table, "names that no topic can have", |_, _| {
        let long = "x".repeat(250);
        let names = ["", ".", "..", "a b", "a/b", "ä", &long];
        of(names.iter().map(|it| creatable(it)).collect())
    });
    ask_to_create(table, "the longest name", |table, _| {
        let name = table.name("");
        of(vec![creatable(&format!(
            "{}{name}",
            "x".repeat(249 - name.len())
        ))])
    });
    ask_to_create(table, "names of Kafka's own topics", |_, _| {
        of(vec![creatable("__cluster_metadata")]).with_validate_only(true)
    });
    ask_to_create(table, "validation only", |table, _| {
        of(vec![creatable(&table.name("checked")), creatable(orders)]).with_validate_only(true)
    });
    let counts = [
        (0, 1),
        (-1, 1),
        (-2, 1),
        (1, 0),
        (1, -1),
        (1, -2),
        (1, 2),
        (-1, -1),
        (10_001, 1),
    ];
    for (partitions, replicas) in counts {
        let row = format!("{partitions} partitions, {replicas} replicas");
        ask_to_create(table, &row, |table, _| {
            let topic = creatable(&table.name("counted")).with_num_partitions(partitions);
            of(vec![topic.with_replication_factor(replicas)])
        });
    }
    let configs: [(&str, &str, &str); 6] = [
        ("a config", "retention.ms", "5000"),
        ("an unknown config", "no.such.key", "1"),
        ("a config that is no number", "retention.ms", "soon"),
        ("a config out of its range", "segment.bytes", "-5"),
        (
            "a config that is none of its values",
            "cleanup.policy",
            "burn",
        ),
        ("a config with an empty value", "retention.ms", ""),
    ];
    for (row, key, value) in configs {
        ask_to_create(table, row, |table, _| {
            let request = create_topics(&table.name("configured"), 1, &[(key, value)]);
            request.with_validate_only(true)
        });
    }
    ask_to_create(table, "a config that is null", |table, _| {
        let mut request = create_topics(&table.name("configured"), 1, &[("retention.ms", "")]);
        request.topics[0].configs[0].value = None;
        request
    });
    ask_to_create(table, "a config twice", |table, _| {
        let configs = [("retention.ms", "1"), ("retention.ms", "2")];
        create_topics(&table.name("configured"), 1, &configs)
    });
    type Placement<'a> = &'a [(i32, &'a [i32])];
    let placements: [(&str, Placement); 7] = [
        ("placed", &[(0, &[1]), (1, &[1])]),
        ("placed on an unknown broker", &[(0, &[99])]),
        ("placed twice on a broker", &[(0, &[1, 1])]),
        ("placed with an index left out", &[(1, &[1])]),
        ("placed with an index below 0", &[(-1, &[1])]),
        ("placed with an index twice", &[(0, &[1]), (0, &[1])]),
        ("placed nowhere", &[(0, &[])]),
    ];
    for (row, partitions) in placements {
        ask_to_create(table, row, |table, _| {
            of(vec![placed(&table.name("placed"), partitions)])
        });
    }
    ask_to_create(table, "placed and counted", |table, _| {
        let topic = placed(&table.name("placed"), &[(0, &[1])]);
        of(vec![
            topic.clone().with_num_partitions(1),
            topic.with_replication_factor(1),
        ])
    });
    for timeout in [0, -1] {
        ask_to_create(table, &format!("within {timeout} ms"), |table, _| {
            of(vec![creatable(&table.name("hurried"))]).with_timeout_ms(timeout)
        });
    }
}

fn grow(table: &mut Table) {
    let grow = |topic: &str, count: i32| {
        CreatePartitionsTopic::default()
            .with_name(name(topic))
            .with_count(count)
            .with_assignments(None)
    };
    let of = |topics: Vec<CreatePartitionsTopic>| {
        CreatePartitionsRequest::default()
            .with_timeout_ms(10_000)
            .with_topics(topics)
    };
    table.ask("one more", .., |table, _| {
        of(vec![grow(&table.topic("grown", 1), 2)])
    });
    let same = &table.topic("same", 2);
    for count in [2, 1, 0, -1] {
        table.ask(&format!("{count} where there are 2"), .., |_, _| {
            of(vec![grow(same, count)])
        });
    }
    table.ask("nothing", .., |_, _| of(vec![]));
    table.ask("an unknown topic", .., |_, _| of(vec![grow("nobody", 2)]));
    table.ask("a name that no topic can have", .., |_, _| {
        of(vec![grow("a b", 2), grow("", 2)])
    });
    table.ask("a topic twice", .., |_, _| {
        of(vec![grow(same, 3), grow(same, 4)])
    });
    table.ask("validation only", .., |_, _| {
        of(vec![grow(same, 3), grow(same, 1)]).with_validate_only(true)
    });
    let placements: [(&str, &[&[i32]]); 6] = [
        ("placed", &[&[1]]),
        ("placed on an unknown broker", &[&[99]]),
        ("placed twice on a broker", &[&[1, 1]]),
        ("placed nowhere", &[&[]]),
        ("too many placed", &[&[1], &[1]]),
        ("none placed", &[]),
    ];
    for (row, brokers) in placements {
        table.ask(row, .., |_, _| {
            let one = |it: &&[i32]| {
                let brokers = it.iter().map(|id| BrokerId(*id));
                CreatePartitionsAssignment::default().with_broker_ids(brokers.collect())
            };
            let placed = brokers.iter().map(one).collect();
            of(vec![grow(same, 3).with_assignments(Some(placed))]).with_validate_only(true)
        });
    }
}

fn delete(table: &mut Table) {
    let named = |topic: &str| DeleteTopicState::default().with_name(Some(name(topic)));
    let by_id = |id: Uuid| {
        DeleteTopicState::default()
            .with_name(None)
            .with_topic_id(id)
    };
    let of = |version: i16, topics: Vec<DeleteTopicState>| {
        let request = DeleteTopicsRequest::default().with_timeout_ms(10_000);
        match version {
            6.. => request.with_topics(topics),
            _ => request.with_topic_names(topics.into_iter().filter_map(|it| it.name).collect()),
        }
    };
    table.ask("a topic", .., |table, version| {
        of(version, vec![named(&table.topic("doomed", 2))])
    });
    table.ask("nothing", .., |_, version| of(version, vec![]));
    table.ask("unknown topics", .., |_, version| {
        of(version, vec![named("nobody"), named("a b"), named("")])
    });
    table.ask("a topic twice", .., |table, version| {
        let topic = table.topic("doomed", 1);
        of(version, vec![named(&topic), named(&topic)])
    });
    table.ask("by its id", 6.., |table, version| {
        let topic = table.topic("doomed-by-id", 1);
        of(version, vec![by_id(table.id(&topic))])
    });
    table.ask("by unknown ids", 6.., |table, version| {
        of(version, vec![by_id(table.id("nobody")), by_id(Uuid::nil())])
    });
    table.ask("by an id twice", 6.., |table, version| {
        let topic = table.topic("doomed-twice", 1);
        let id = table.id(&topic);
        of(version, vec![by_id(id), by_id(id)])
    });
    table.ask("by name and id", 6.., |table, version| {
        let topic = table.topic("doomed-both", 1);
        let id = table.id(&topic);
        of(version, vec![named(&topic).with_topic_id(id)])
    });
    table.ask("by name and by id", 6.., |table, version| {
        let topic = table.topic("doomed-either", 1);
        let id = table.id(&topic);
        of(version, vec![named(&topic), by_id(id)])
    });
}
