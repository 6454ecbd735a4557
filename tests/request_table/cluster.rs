//! The cluster: its brokers, replica placement and log directories.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, BrokerId,
    DescribeClientQuotasRequest, DescribeClusterRequest, DescribeLogDirsRequest,
    ElectLeadersRequest, ListPartitionReassignmentsRequest,
};

use super::support::batch::Batch;
use super::support::calls::{alter_brokers, name, produce_ok, text};
use super::support::wait_until;
use super::table::Table;
use super::tree::only;

/// A topic and some of its partitions.
type Partitions<'a> = (&'a str, &'a [i32]);

pub fn ask(table: &mut Table) {
    describe(table);
    let topic = &table.topic("stored", 2);
    let batch = Batch::of(&["a", "b"]).build();
    produce_ok(&mut table.wire, topic, 0, batch);
    log_dirs(table, topic);
    elect(table, topic);
    reassign(table, topic);
    quotas(table);
}

/// Must run last, because no topic can be created while the directories are cordoned.
pub fn ask_cordoned(table: &mut Table) {
    let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    let dir = table.wire.call(4, &request).results[0].log_dir.to_string();
    let frame = table.encode(5, &request);
    for (row, dirs, flag) in [("cordoned", dir.as_str(), 1), ("no longer cordoned", "", 0)] {
        assert_eq!(
            alter_brokers(&mut table.wire, &["1"], "cordoned.log.dirs", dirs),
            [0]
        );
        // Only the tagged fields of the directory and of the response follow the flag.
        wait_until(row, || {
            table.outcome(&frame, |it, _| it[it.len() - 3].into()) == flag
        });
    }
}

fn describe(table: &mut Table) {
    const BROKERS: i8 = 1;
    let of = |endpoint_type| DescribeClusterRequest::default().with_endpoint_type(endpoint_type);
    table.ask("the brokers", .., |_, _| of(BROKERS));
    table.ask("what the client may do", .., |_, _| {
        of(BROKERS).with_include_cluster_authorized_operations(true)
    });
    table.ask("fenced brokers, too", 2.., |_, _| {
        of(BROKERS).with_include_fenced_brokers(true)
    });
    for endpoint_type in [0, 2, 3, -1] {
        table.ask(&format!("endpoint type {endpoint_type}"), 1.., |_, _| {
            of(endpoint_type)
        });
    }
}

fn log_dirs(table: &mut Table, topic: &str) {
    let of = |topics: &[Partitions]| {
        let topics = topics.iter().map(|(topic, partitions)| {
            DescribableLogDirTopic::default()
                .with_topic(name(topic))
                .with_partitions(partitions.to_vec())
        });
        DescribeLogDirsRequest::default().with_topics(Some(topics.collect()))
    };
    table.ask("a topic", .., |_, _| of(&[(topic, &[0, 1])]));
    table.ask("partitions that are not there", .., |_, _| {
        of(&[(topic, &[0, 2, -1]), ("nobody", &[0])])
    });
    table.ask("a partition twice", .., |_, _| {
        of(&[(topic, &[0, 0]), (topic, &[0])])
    });
    table.ask("no partitions", .., |_, _| of(&[(topic, &[])]));
    table.ask("no topics", .., |_, _| of(&[]));
    table.ask_seen("all topics", .., only(&["stored"]), |_, _| {
        DescribeLogDirsRequest::default().with_topics(None)
    });

    let described = table.wire.call(4, &of(&[]));
    let here = described.results[0].log_dir.to_string();
    let to = |dir: &str, topics: &[Partitions]| {
        let topics = topics.iter().map(|(topic, partitions)| {
            AlterReplicaLogDirTopic::default()
                .with_name(name(topic))
                .with_partitions(partitions.to_vec())
        });
        let dir = AlterReplicaLogDir::default()
            .with_path(text(dir))
            .with_topics(topics.collect());
        AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])
    };
    table.ask("to where it is", .., |_, _| to(&here, &[(topic, &[0, 1])]));
    for (row, dir) in [
        ("to another directory", "/another"),
        ("to a relative path", "data"),
        ("to nowhere", ""),
    ] {
        table.ask(row, .., |_, _| to(dir, &[(topic, &[0]), ("nobody", &[0])]));
    }
    table.ask("partitions that are not there", .., |_, _| {
        to(&here, &[(topic, &[2, -1]), ("nobody", &[0])])
    });
    table.ask("no partitions", .., |_, _| to(&here, &[(topic, &[])]));
    table.ask("no topics", .., |_, _| to(&here, &[]));
    table.ask("no directories", .., |_, _| {
        AlterReplicaLogDirsRequest::default()
    });
}

fn elect(table: &mut Table, topic: &str) {
    let of = |topics: &[Partitions]| {
        let topics = topics.iter().map(|(topic, partitions)| {
            TopicPartitions::default()
                .with_topic(name(topic))
                .with_partitions(partitions.to_vec())
        });
        ElectLeadersRequest::default()
            .with_timeout_ms(10_000)
            .with_topic_partitions(Some(topics.collect()))
    };
    table.ask("a partition that has its leader", .., |_, _| {
        of(&[(topic, &[0])])
    });
    for election in [1, 2, -1] {
        table.ask(&format!("election type {election}"), 1.., |_, _| {
            of(&[(topic, &[0])]).with_election_type(election)
        });
    }
    table.ask("partitions that are not there", .., |_, _| {
        of(&[(topic, &[2, -1]), ("nobody", &[0]), ("a b", &[0])])
    });
    table.ask("a partition twice", .., |_, _| of(&[(topic, &[0, 0])]));
    table.ask("no partitions", .., |_, _| of(&[(topic, &[])]));
    table.ask("no topics", .., |_, _| of(&[]));
    table.ask_seen("all topics", .., only(&["stored"]), |_, _| {
        of(&[]).with_topic_partitions(None)
    });
}

fn reassign(table: &mut Table, topic: &str) {
    /// A partition and its new brokers; none cancels.
    type Placement<'a> = (i32, Option<&'a [i32]>);
    let of = |topic: &str, partitions: &[Placement]| {
        let partitions = partitions.iter().map(|(partition, replicas)| {
            let replicas = replicas.map(|it| it.iter().map(|id| BrokerId(*id)).collect());
            ReassignablePartition::default()
                .with_partition_index(*partition)
                .with_replicas(replicas)
        });
        let topic = ReassignableTopic::default()
            .with_name(name(topic))
            .with_partitions(partitions.collect());
        AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(10_000)
            .with_topics(vec![topic])
    };
    let placements: [(&str, Option<&[i32]>); 6] = [
        ("to the broker that has it", Some(&[1])),
        ("to an unknown broker", Some(&[99])),
        ("to another one, too", Some(&[1, 99])),
        ("to a broker twice", Some(&[1, 1])),
        ("to nobody", Some(&[])),
        ("cancelled", None),
    ];
    for (row, replicas) in placements {
        table.ask(row, .., |_, _| of(topic, &[(0, replicas)]));
    }
    table.ask("with as many replicas as before", 1.., |_, _| {
        of(topic, &[(0, Some(&[1])), (1, Some(&[1, 99]))])
            .with_allow_replication_factor_change(false)
    });
    table.ask("partitions that are not there", .., |_, _| {
        of(topic, &[(2, Some(&[1])), (-1, None)])
    });
    table.ask("an unknown topic", .., |_, _| {
        of("nobody", &[(0, Some(&[1]))])
    });
    table.ask("no partitions", .., |_, _| of(topic, &[]));
    table.ask("no topics", .., |_, _| {
        AlterPartitionReassignmentsRequest::default()
    });

    let list = |topics: &[Partitions]| {
        let topics = topics.iter().map(|(topic, partitions)| {
            ListPartitionReassignmentsTopics::default()
                .with_name(name(topic))
                .with_partition_indexes(partitions.to_vec())
        });
        ListPartitionReassignmentsRequest::default().with_topics(Some(topics.collect()))
    };
    table.ask("of a topic", .., |_, _| list(&[(topic, &[0, 1])]));
    table.ask("of partitions that are not there", .., |_, _| {
        list(&[(topic, &[7, -1]), ("nobody", &[0])])
    });
    table.ask("of no topics", .., |_, _| list(&[]));
    table.ask("of all topics", .., |_, _| list(&[]).with_topics(None));
}

fn quotas(table: &mut Table) {
    const EXACT: i8 = 0;
    const DEFAULT: i8 = 1;
    const ANY: i8 = 2;
    /// An entity type, a match type and a name.
    type Component<'a> = (&'a str, i8, Option<&'a str>);
    let of = |components: &[Component]| {
        let components = components.iter().map(|(kind, match_type, name)| {
            ComponentData::default()
                .with_entity_type(text(kind))
                .with_match_type(*match_type)
                .with_match(name.map(text))
        });
        DescribeClientQuotasRequest::default().with_components(components.collect())
    };
    let rows: [(&str, &[Component]); 14] = [
        ("all", &[]),
        ("of a user", &[("user", EXACT, Some("somebody"))]),
        (
            "of a user's clients",
            &[("user", ANY, None), ("client-id", DEFAULT, None)],
        ),
        ("of an address", &[("ip", EXACT, Some("127.0.0.1"))]),
        (
            "of an address and a user",
            &[("ip", ANY, None), ("user", ANY, None)],
        ),
        ("of what has none", &[("topic", ANY, None)]),
        ("of an empty kind", &[("", ANY, None)]),
        (
            "of a kind twice",
            &[("user", ANY, None), ("user", DEFAULT, None)],
        ),
        ("of a user without a name", &[("user", EXACT, None)]),
        ("of an empty name", &[("user", EXACT, Some(""))]),
        (
            "of the default with a name",
            &[("user", DEFAULT, Some("somebody"))],
        ),
        ("of any with a name", &[("user", ANY, Some("somebody"))]),
        ("of an unknown match", &[("user", 3, None)]),
        ("of a match below 0", &[("user", -1, None)]),
    ];
    for (row, components) in rows {
        table.ask(row, .., |_, _| of(components));
    }
    table.ask("strictly", .., |_, _| {
        of(&[("user", ANY, None)]).with_strict(true)
    });
}
