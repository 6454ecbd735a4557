//! Subscriptions to client metrics, and the telemetry requests. Kafka serves those without a plugin too, but then does
//! not advertise them.

use std::io::Write;

use flate2::write::GzEncoder;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterConfigsRequest, GetTelemetrySubscriptionsRequest, ListConfigResourcesRequest,
    PushTelemetryRequest,
};
use serde_json::Value;
use uuid::Uuid;

use super::support::calls::text;
use super::support::client_metrics::{
    CLIENT_METRICS_RESOURCE, NO_CONFIGS, alter, alter_request, await_metrics, describe_request,
    gauge, push_request, subscribe,
};
use super::table::Table;
use super::tree::only;

const VALUES: [(&str, &[&str]); 4] = [
    (
        "interval.ms",
        &["99", "100", "3600000", "3600001", "soon", ""],
    ),
    ("metrics", &["", "*", "a,a", "a,,b", "a,"]),
    (
        "match",
        &[
            "",
            "client_id",
            "client_id=",
            "client_id=a=",
            "client_id=a=b",
            "client_id=(",
            "client_id=a{1,2}",
            "client_id = (?!a).*",
            "client_id=a,client_id=b",
            "client_instance_id=a,client_software_name=a,client_software_version=a",
            "client_source_address=a,client_source_port=a",
            "principal=a",
        ],
    ),
    ("retention.ms", &["1"]),
];

pub fn ask(table: &mut Table) {
    // A connection that has not named its software, for the pattern in `combine`.
    table.wire = table.broker().wire();
    validate(table);
    ask_subscription(table, "no subscription");
    let (first, second) = (
        &table.name("subscription"),
        &table.name("other-subscription"),
    );
    store(table, first);
    ask_subscription(table, "one subscription");
    combine(table, second);
    alter(&mut table.wire, second, NO_CONFIGS);
    await_metrics(&mut table.wire, &["a."]);
    get(table);
    push(table);
    let subscription = subscribe(&mut table.wire);
    alter(&mut table.wire, first, NO_CONFIGS);
    // On a connection of its own, since Ringmain remembers few instances for each.
    await_metrics(&mut table.broker().wire(), &[]);
    table.ask("after the last subscription", .., |_, _| {
        push_request(&subscription, Vec::new())
    });
}

/// For the authorization table.
pub fn ask_without_rights(table: &mut Table) {
    table.ask("of a subscription", .., |_, _| describe_request("s"));
    table.ask("of a subscription", .., |_, _| {
        alter_request("s", &[("metrics", Some("*"))])
    });
    table.ask("of a subscription", .., |_, _| {
        replace("s", "metrics", Some("*"))
    });
    ask_subscription(table, "no subscription");
    table.ask("nothing", .., |table, _| {
        push_request(&subscribe(&mut table.wire), Vec::new())
    });
}

fn replace(name: &str, key: &str, value: Option<&str>) -> AlterConfigsRequest {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(CLIENT_METRICS_RESOURCE)
        .with_resource_name(text(name))
        .with_configs(vec![config]);
    AlterConfigsRequest::default().with_resources(vec![resource])
}

fn validate(table: &mut Table) {
    let set = |name, key, value| alter_request(name, &[(key, value)]).with_validate_only(true);
    for (key, values) in VALUES {
        for value in values {
            table.ask(&format!("subscription: {key}={value}"), 1.., |_, _| {
                set("s", key, Some(value))
            });
        }
    }
    for key in ["metrics", "interval.ms", "none"] {
        for operation in 1..4 {
            table.ask(
                &format!("subscription: operation {operation} on {key}"),
                1..,
                |_, _| {
                    let mut request = set("s", key, Some("1000"));
                    request.resources[0].configs[0].config_operation = operation;
                    request
                },
            );
        }
    }
    table.ask("subscription: no name", .., |_, _| {
        set("", "metrics", Some("*"))
    });
    table.ask("subscription: no name", .., |_, _| {
        replace("", "metrics", Some("*"))
    });
    table.ask("subscription: no name", .., |_, _| describe_request(""));
    table.ask("subscription: no value", .., |_, _| {
        replace("s", "metrics", None)
    });
}

fn store(table: &mut Table, name: &str) {
    table.ask("subscription: stored", .., |_, _| {
        alter_request(
            name,
            &[
                ("metrics", Some(" b. , b.")),
                ("interval.ms", Some(" 3600000")),
            ],
        )
    });
    await_metrics(&mut table.wire, &["b."]);
    table.ask("subscription: stored", .., |_, version| {
        describe_request(name)
            .with_include_synonyms(true)
            .with_include_documentation(version >= 3)
    });
    ask_subscription(table, "an interval above the default");
    table.ask("subscription: replaced", .., |_, _| {
        replace(name, "metrics", Some("a."))
    });
    await_metrics(&mut table.wire, &["a."]);
    table.ask("subscription: replaced", 4.., |_, _| describe_request(name));
    table.ask_seen(
        "subscription: stored",
        ..,
        only(&["subscription"]),
        |_, _| ListConfigResourcesRequest::default(),
    );
}

fn combine(table: &mut Table, name: &str) {
    let matching =
        r"client_id=ringmain-.*,client_software_name=unknown,client_source_address=127\.0\.0\.1";
    let configs = [
        ("metrics", Some("b.,*")),
        ("interval.ms", Some("200000")),
        ("match", Some(matching)),
    ];
    alter(&mut table.wire, name, &configs);
    await_metrics(&mut table.wire, &["*"]);
    ask_subscription(table, "two subscriptions");
    alter(
        &mut table.wire,
        name,
        &[("match", Some("client_id=ringmain"))],
    );
    await_metrics(&mut table.wire, &["a."]);
    ask_subscription(table, "a pattern that matches a part");
}

/// The id is a checksum.
fn without_subscription_id(answer: &mut Value) {
    if let Some(id) = answer.get_mut("subscription_id") {
        *id = "some".into();
    }
}

fn ask_subscription(table: &mut Table, row: &str) {
    ask_as(table, row, Uuid::nil());
}

fn ask_as(table: &mut Table, row: &str, id: Uuid) {
    table.ask_seen(row, .., without_subscription_id, |_, _| {
        GetTelemetrySubscriptionsRequest::default().with_client_instance_id(id)
    });
}

fn get(table: &mut Table) {
    let id = Uuid::new_v4();
    ask_as(table, "an id from another broker", id);
    ask_as(table, "too early", id);
    type Change = fn(&mut PushTelemetryRequest);
    let rows: [(&str, Change); 3] = [
        ("after a push", |_| {}),
        ("after an unknown subscription id", |it| {
            it.subscription_id ^= 1
        }),
        ("after an unknown compression", |it| it.compression_type = 5),
    ];
    for (row, change) in rows {
        let mut request = push_request(&subscribe(&mut table.wire), Vec::new());
        change(&mut request);
        table.wire.call(0, &request);
        ask_as(table, row, request.client_instance_id);
    }
}

fn push(table: &mut Table) {
    let gzip = |plain: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    };
    // An unknown field, of two bytes each time.
    let of_size = |bytes: usize| [2 << 3, 0].repeat(bytes / 2);
    let valid = gauge("a.b", &[], 1.0);
    for (row, compression, metrics) in [
        ("a gauge", 0, valid.clone()),
        ("a gauge in gzip", 1, gzip(&valid)),
        ("nothing", 0, Vec::new()),
        ("nothing in gzip", 1, Vec::new()),
        ("not OTLP", 0, vec![0xff; 9]),
        ("not gzip", 1, valid.clone()),
        ("compression 5", 5, valid.clone()),
        ("compression -1", -1, valid.clone()),
        ("of the largest size", 0, of_size(1 << 20)),
        ("too large", 0, of_size((1 << 20) + 2)),
        (
            "of the largest size once decompressed",
            1,
            gzip(&of_size(1 << 20)),
        ),
        (
            "too large once decompressed",
            1,
            gzip(&of_size((1 << 20) + 2)),
        ),
    ] {
        table.ask(row, .., |table, _| {
            push_request(&subscribe(&mut table.wire), metrics.clone())
                .with_compression_type(compression)
        });
    }
    for (row, id) in [
        ("no id", Uuid::nil()),
        ("a reserved id", Uuid::from_u128(1)),
        ("an unknown id", Uuid::new_v4()),
    ] {
        table.ask(row, .., |_, _| {
            PushTelemetryRequest::default().with_client_instance_id(id)
        });
    }
    let request = push_request(&subscribe(&mut table.wire), valid);
    for (row, is_terminating) in [
        ("the first", false),
        ("too early", false),
        ("terminating", true),
        ("after terminating", true),
    ] {
        table.ask(row, .., |_, _| {
            request.clone().with_terminating(is_terminating)
        });
    }
}
