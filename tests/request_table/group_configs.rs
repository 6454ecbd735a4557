//! Configs of groups.

use std::time::Duration;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{AlterConfigsRequest, ListConfigResourcesRequest};

use super::support::calls::text;
use super::support::eventually;
use super::support::groups::{
    Consumer, GROUP_RESOURCE, alter_configs_request, describe_configs_request, own_configs,
};
use super::table::Table;
use super::tree::only;

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

/// Each config with values for it, separated by blanks.
const VALUES: [(&str, &str); 11] = [
    (SESSION, "44999 45000 60000 60001 0 soon"),
    (HEARTBEAT, "4999 15000 15001"),
    ("share.session.timeout.ms", "44999 60000 60001"),
    ("share.heartbeat.interval.ms", "4999 15000 15001"),
    ("share.record.lock.duration.ms", "14999 60000 60001"),
    ("share.isolation.level", "read_committed READ_COMMITTED"),
    (
        "share.auto.offset.reset",
        "earliest LATEST none by_duration",
    ),
    ("streams.session.timeout.ms", "44999 60000 60001"),
    ("streams.heartbeat.interval.ms", "4999 15000 15001"),
    ("streams.num.standby.replicas", "-1 2 3"),
    ("retention.ms", "1"),
];
const DURATIONS: &str = "P1DT2H3M4.5S pt1h PT1H-5M -PT-1S PT-0.1S P P1DT P1W PT1.5H PT1S1M";

pub fn ask(table: &mut Table) {
    validate(table);
    store(table);
}

fn replace(group: &str, key: &str, value: Option<&str>) -> AlterConfigsRequest {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(group))
        .with_configs(vec![config]);
    AlterConfigsRequest::default().with_resources(vec![resource])
}

fn validate(table: &mut Table) {
    let set = |group, key, value: Option<&str>| {
        alter_configs_request(group, &[(key, value)]).with_validate_only(true)
    };
    let values = VALUES
        .into_iter()
        .flat_map(|(key, values)| values.split(' ').map(move |it| (key, it.to_owned())));
    let durations = DURATIONS
        .split(' ')
        .map(|it| ("share.auto.offset.reset", format!("by_duration:{it}")));
    for (key, value) in values.chain(durations) {
        table.ask(&format!("group: {key}={value}"), 1.., |_, _| {
            set("g", key, Some(&value))
        });
    }
    for operation in 0..4 {
        for value in [Some("50000"), None] {
            table.ask(
                &format!("group: operation {operation} with {value:?}"),
                1..,
                |_, _| {
                    let mut request = set("g", SESSION, value);
                    request.resources[0].configs[0].config_operation = operation;
                    request
                },
            );
        }
    }
    let rows = [
        ("group: no id", "", SESSION, Some("50000")),
        ("group: out of range", "g", SESSION, Some("1")),
        ("group: an unknown key without a value", "g", "none", None),
    ];
    for (row, group, key, value) in rows {
        table.ask(row, .., |_, _| set(group, key, value));
        table.ask(row, .., |_, _| replace(group, key, value));
    }
    table.ask("group: twice", .., |_, _| {
        let mut request = set("g", SESSION, Some("50000"));
        request.resources.extend_from_within(..);
        request
    });
    table.ask("group: no id", .., |_, _| describe_configs_request(""));
    table.ask("group: defaults", 4.., |_, _| describe_configs_request("g"));
}

fn store(table: &mut Table) {
    let group = &table.name("configured-group");
    let await_only = |table: &mut Table, entry: String| {
        eventually(&entry, Duration::from_secs(30), || {
            own_configs(&mut table.wire, group) == [entry.as_str()]
        });
    };
    table.ask("group: stored", .., |_, _| {
        alter_configs_request(group, &[(SESSION, Some(" 55000"))])
    });
    await_only(table, format!("{SESSION}=55000"));
    table.ask("group: stored", .., |_, version| {
        describe_configs_request(group)
            .with_include_synonyms(true)
            .with_include_documentation(version >= 3)
    });
    table.ask("group: replaced", .., |_, _| {
        replace(group, HEARTBEAT, Some("7000"))
    });
    await_only(table, format!("{HEARTBEAT}=7000"));
    table.ask("group: one key", .., |_, _| {
        let mut request = describe_configs_request(group);
        request.resources[0].configuration_keys = Some(vec![text(HEARTBEAT), text("none")]);
        request
    });
    for types in [vec![], vec![GROUP_RESOURCE]] {
        table.ask_seen(
            &format!("group: of types {types:?}"),
            1..,
            only(&["configured-group"]),
            |_, _| ListConfigResourcesRequest::default().with_resource_types(types.clone()),
        );
    }
    table.ask("group: its own interval", 1.., |_, _| {
        Consumer::new("one", group).full_heartbeat("none")
    });
}
