//! Settings of topics and brokers.

use kafka_protocol::messages::alter_configs_request::{
    AlterConfigsResource, AlterableConfig as FullConfig,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource as IncrementalResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest,
};

use super::support::calls::{alter_brokers, text};
use super::support::wait_until;
use super::table::Table;
use super::tree::{only, without_configs};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

pub fn ask(table: &mut Table) {
    let topic = &table.topic_with("configured", 1, &[("retention.ms", "3600000")]);
    describe(table, topic);
    replace(table, topic);
    alter(table, topic);
    list(table);
}

/// It leaves a throttle set, so it comes after the rows that describe the broker.
pub fn ask_throttled(table: &mut Table) {
    const RATE: &str = "leader.replication.throttled.rate";
    let keys = [RATE, "follower.replication.throttled.rate"];
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text("1"))
        .with_configuration_keys(Some(keys.map(text).to_vec()));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    table.ask("throttles that are not set", .., |_, _| request.clone());
    assert_eq!(alter_brokers(&mut table.wire, &["1"], RATE, "1000"), [0]);
    wait_until("the throttle is set", || {
        !table.wire.call(4, &request).results[0].configs.is_empty()
    });
    table.ask("a throttle that is set", .., |_, _| request.clone());
}

fn list(table: &mut Table) {
    let of =
        |kinds: &[i8]| ListConfigResourcesRequest::default().with_resource_types(kinds.to_vec());
    let ours = || only(&["configured", "1"]);
    table.ask_seen("all", .., ours(), |_, _| of(&[]));
    for kind in [TOPIC, BROKER, 8, 16, 32, 0, 1, 77] {
        table.ask_seen(&format!("of type {kind}"), 1.., ours(), |_, _| of(&[kind]));
    }
    table.ask_seen("of two types", 1.., ours(), |_, _| {
        of(&[TOPIC, BROKER, TOPIC])
    });
    table.ask_seen("of an unknown type, too", 1.., ours(), |_, _| {
        of(&[TOPIC, 77])
    });
}

/// Settings that each broker gets from its command line or its own files.
const LOCAL_SETTINGS: [&str; 14] = [
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.election.timeout.ms",
    "controller.quorum.voters",
    "initial.broker.registration.timeout.ms",
    "listener.security.protocol.map",
    "listeners",
    "log.cleaner.dedupe.buffer.size",
    "log.dir",
    "log.dirs",
    "node.id",
    "process.roles",
    "ringmain.cores",
];

/// Resources that are invalid in any request.
const WRONG: [(&str, i8, &str); 9] = [
    ("an unknown topic", TOPIC, "nobody"),
    ("a name that no topic can have", TOPIC, "a b"),
    ("an empty topic", TOPIC, ""),
    ("another broker", BROKER, "99"),
    ("a broker that is no number", BROKER, "one"),
    ("an unknown type", 0, "x"),
    ("a type that does not exist", 77, "x"),
    ("a logger of another broker", 8, "99"),
    ("a client metrics subscription", 16, "none"),
];

fn describe(table: &mut Table, topic: &str) {
    let resource = |kind: i8, name: &str, keys: Option<&[&str]>| {
        DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(keys.map(|keys| keys.iter().map(|it| text(it)).collect()))
    };
    let of = |resources| DescribeConfigsRequest::default().with_resources(resources);
    table.ask("all of a topic", .., |_, _| {
        of(vec![resource(TOPIC, topic, None)])
    });
    let keys: &[&str] = &["retention.ms", "cleanup.policy", "no.such.key"];
    table.ask("some of a topic", .., |_, version| {
        let request = of(vec![resource(TOPIC, topic, Some(keys))]).with_include_synonyms(true);
        request.with_include_documentation(version >= 3)
    });
    table.ask("no keys", .., |_, _| {
        of(vec![resource(TOPIC, topic, Some(&[]))])
    });
    table.ask("nothing", .., |_, _| of(vec![]));
    let keys: &[&str] = &[
        "message.max.bytes",
        "node.id",
        "log.retention.hours",
        "no.such.key",
    ];
    table.ask("some of the broker", .., |_, _| {
        of(vec![resource(BROKER, "1", Some(keys))]).with_include_synonyms(true)
    });
    table.ask_seen(
        "all of the broker",
        4..,
        without_configs(&LOCAL_SETTINGS),
        |_, _| of(vec![resource(BROKER, "1", None)]),
    );
    table.ask("what is set for all brokers", .., |_, _| {
        of(vec![resource(BROKER, "", None)])
    });
    table.ask("a topic twice", .., |_, _| {
        let keys: &[&str] = &["retention.ms"];
        of(vec![
            resource(TOPIC, topic, Some(keys)),
            resource(TOPIC, topic, Some(keys)),
        ])
    });
    for (row, kind, name) in WRONG {
        table.ask(row, .., |_, _| of(vec![resource(kind, name, None)]));
    }
}

/// Valid and invalid settings.
const SETTINGS: [(&str, i8, &str, Option<&str>); 12] = [
    ("a setting", TOPIC, "retention.ms", Some("5000")),
    ("an unknown key", TOPIC, "no.such.key", Some("1")),
    ("an empty key", TOPIC, "", Some("1")),
    ("no number", TOPIC, "retention.ms", Some("soon")),
    ("out of its range", TOPIC, "segment.bytes", Some("-5")),
    ("none of its values", TOPIC, "cleanup.policy", Some("burn")),
    ("a null value", TOPIC, "retention.ms", None),
    (
        "a setting of the broker",
        BROKER,
        "message.max.bytes",
        Some("2000000"),
    ),
    (
        "a setting of the broker that cannot change",
        BROKER,
        "node.id",
        Some("7"),
    ),
    (
        "a read-only setting of the broker",
        BROKER,
        "num.partitions",
        Some("7"),
    ),
    (
        "an unknown key of the broker",
        BROKER,
        "no.such.key",
        Some("1"),
    ),
    (
        "a setting of the broker that is no number",
        BROKER,
        "message.max.bytes",
        Some("many"),
    ),
];

fn resource_name(kind: i8, topic: &str) -> &str {
    if kind == TOPIC { topic } else { "1" }
}

fn replace(table: &mut Table, topic: &str) {
    let resource = |kind: i8, name: &str, entries: &[(&str, Option<&str>)]| {
        let entries = entries.iter().map(|(key, value)| {
            FullConfig::default()
                .with_name(text(key))
                .with_value(value.map(text))
        });
        AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configs(entries.collect())
    };
    let of = |resources| {
        AlterConfigsRequest::default()
            .with_resources(resources)
            .with_validate_only(true)
    };
    for (row, kind, key, value) in SETTINGS {
        let name = resource_name(kind, topic);
        table.ask(row, .., |_, _| {
            of(vec![resource(kind, name, &[(key, value)])])
        });
    }
    for (row, kind, name) in WRONG {
        table.ask(row, .., |_, _| {
            of(vec![resource(kind, name, &[("retention.ms", Some("1"))])])
        });
    }
    let entry = ("retention.ms", Some("5000"));
    table.ask("for good", .., |_, _| {
        of(vec![resource(TOPIC, topic, &[entry])]).with_validate_only(false)
    });
    table.ask("nothing", .., |_, _| of(vec![]));
    table.ask("no settings", .., |_, _| {
        of(vec![resource(TOPIC, topic, &[])])
    });
    table.ask("a key twice", .., |_, _| {
        of(vec![resource(TOPIC, topic, &[entry, entry])])
    });
    // Not tested: a duplicate topic, to which Kafka never responds.
}

fn alter(table: &mut Table, topic: &str) {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    const APPEND: i8 = 2;
    const SUBTRACT: i8 = 3;
    type Entry<'a> = (&'a str, i8, Option<&'a str>);
    let resource = |kind: i8, name: &str, entries: &[Entry]| {
        let entries = entries.iter().map(|(key, operation, value)| {
            AlterableConfig::default()
                .with_name(text(key))
                .with_config_operation(*operation)
                .with_value(value.map(text))
        });
        IncrementalResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configs(entries.collect())
    };
    let of = |resources| {
        IncrementalAlterConfigsRequest::default()
            .with_resources(resources)
            .with_validate_only(true)
    };
    for (row, kind, key, value) in SETTINGS {
        let name = resource_name(kind, topic);
        table.ask(row, .., |_, _| {
            of(vec![resource(kind, name, &[(key, SET, value)])])
        });
    }
    for (row, kind, name) in WRONG {
        table.ask(row, .., |_, _| {
            of(vec![resource(
                kind,
                name,
                &[("retention.ms", SET, Some("1"))],
            )])
        });
    }
    let entry = ("retention.ms", SET, Some("5000"));
    let operations: [(&str, &[Entry]); 12] = [
        ("deleted", &[("retention.ms", DELETE, None)]),
        (
            "deleted with a value",
            &[("retention.ms", DELETE, Some("1"))],
        ),
        (
            "deleted where it is not set",
            &[("segment.bytes", DELETE, None)],
        ),
        ("an unknown key deleted", &[("no.such.key", DELETE, None)]),
        ("appended", &[("cleanup.policy", APPEND, Some("compact"))]),
        (
            "appended what is there",
            &[("cleanup.policy", APPEND, Some("delete"))],
        ),
        ("appended null", &[("cleanup.policy", APPEND, None)]),
        (
            "appended to what is no list",
            &[("retention.ms", APPEND, Some("1"))],
        ),
        (
            "subtracted",
            &[("cleanup.policy", SUBTRACT, Some("delete"))],
        ),
        (
            "subtracted from what is no list",
            &[("retention.ms", SUBTRACT, Some("1"))],
        ),
        ("an unknown operation", &[("retention.ms", 4, Some("1"))]),
        ("a key twice", &[entry, entry]),
    ];
    for (row, entries) in operations {
        table.ask(row, .., |_, _| of(vec![resource(TOPIC, topic, entries)]));
    }
    table.ask("for good", .., |_, _| {
        of(vec![resource(TOPIC, topic, &[entry])]).with_validate_only(false)
    });
    table.ask("nothing", .., |_, _| of(vec![]));
    table.ask("no settings", .., |_, _| {
        of(vec![resource(TOPIC, topic, &[])])
    });
    table.ask("a topic twice", .., |_, _| {
        of(vec![
            resource(TOPIC, topic, &[entry]),
            resource(TOPIC, topic, &[entry]),
        ])
    });
}
