//! The console's use of a schema registry: the node's own, and another node's as an outside one.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{assert_says, column, create};
use crate::harness::security::password;
use crate::harness::wait_until;
use crate::http::Http;
use crate::support::certificates::Authority;
use crate::support::{Broker, Settings};

const OWN: &str = "ringmain.schema.registry.listen = '127.0.0.1:0'";
const RECORDS: &str = "/v1/topics/orders/records";

#[test]
#[ignore = "gate, release"]
fn the_own_registry_follows_the_rights_on_topics() {
    let mut broker = start_with_users("SASL_PLAINTEXT", OWN);
    check_rights(&broker);
    assert_logged_once(&broker.stop_and_read_log());
}

#[test]
#[ignore = "gate, release"]
fn an_outside_registry_gets_the_same_rights_from_the_console() {
    let authority = Authority::create();
    let keystore = authority.keystore("registry", &["127.0.0.1"]);
    let tls = format!(
        "ssl.keystore.type = 'PEM'\nssl.keystore.location = '{}'",
        keystore.display()
    );
    let registry = start_with_users("SASL_SSL", &format!("{OWN}\n{tls}"));
    let status = Http::of_broker(&registry).get("/v1/status").ok();
    let start = |password: &str| {
        let config = format!(
            "ringmain.console.schema.registry.url = {}
            ringmain.console.schema.registry.basic.auth.user.info = 'admin:{password}'
            ringmain.console.schema.registry.ssl.truststore.location = '{}'",
            status["schema_registry"]["url"],
            authority.truststore().display()
        );
        start_with_users("SASL_PLAINTEXT", &config)
    };
    let mut broker = start(&password("admin"));
    check_rights(&broker);
    let admin = Http::of_broker(&broker).as_user("admin");
    let level = json!({"compatibility": "NONE"});
    for name in [
        ".",
        "/",
        "a/..",
        "orders-value/",
        "orders-value/versions/1",
        ":*:orders-value",
    ] {
        let path = format!("/v1/subject?name={name}");
        admin.send("PATCH", &path, Some(level.clone())).error(400);
    }
    let configs = admin.get("/v1/nodes/1/configs").text;
    assert!(configs.contains("basic.auth.user.info"));
    let log = broker.stop_and_read_log();
    assert!(!(configs + &log).contains(&password("admin")));
    assert_logged_once(&log);

    let broker = start("wrong");
    let refused = Http::of_broker(&broker)
        .as_user("admin")
        .get("/v1/subjects");
    assert_says(&refused.error(502), "refuses this node");
}

#[test]
#[ignore = "gate, release"]
fn a_silent_registry_costs_a_page_one_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = format!(
        "ringmain.console.schema.registry.url = 'http://{}'",
        silent.local_addr().unwrap()
    );
    let broker = Settings::default().config(&config).start();
    let http = Http::of_broker(&broker);
    create(&http, json!({"name": "orders", "partitions": 1}));
    (1..=10).for_each(|id| produce(&http, &[0, 0, 0, 0, id, 0]));
    let began = Instant::now();
    let page = http.get(&format!("{RECORDS}?from=start")).ok();
    assert!(began.elapsed() < Duration::from_secs(15));
    assert_eq!(page["records"].as_array().unwrap().len(), 10);
    assert!(
        page["decoding_problem"]
            .as_str()
            .unwrap()
            .contains("no response")
    );
    silent.set_nonblocking(true).unwrap();
    assert_eq!(silent.incoming().map_while(Result::ok).count(), 1);
}

#[test]
#[ignore = "gate, release"]
fn decoding_is_bounded_and_visitors_change_nothing() {
    let broker = Settings::default().config(OWN).start();
    let http = Http::of_broker(&broker);
    create(&http, json!({"name": "orders", "partitions": 1}));
    // Each record is a few bytes, and decodes to more than a page keeps of a value.
    let nulls = json!({"schema_type": "AVRO", "schema": r#"{"type":"array","items":"null"}"#});
    http.post("/v1/subject/version?name=orders-value", nulls.clone())
        .ok();
    let value = json!(vec![(); 14_000]).to_string();
    for _ in 0..66 {
        http.post(RECORDS, json!({"value": value, "encoding": "schema"}))
            .ok();
    }
    let page = read_decoded(&http, &format!("{RECORDS}?from=start&limit=66"));
    let decoded = &page["records"][0]["value"]["decoded"];
    assert_eq!(decoded["size"], value.len());
    assert_eq!(decoded["json"], value[..64 << 10]);
    assert_eq!(page["records"].as_array().unwrap().len(), 63);

    (2..70).for_each(|id| produce(&http, &[0, 0, 0, 0, id, 0]));
    let page = read_decoded(&http, &format!("{RECORDS}?from=66&limit=100"));
    assert_eq!(
        page["records"][0]["value"]["decode_error"],
        "Schema 2 not found"
    );
    assert_eq!(
        page["records"][67]["value"]["decode_error"],
        page["decoding_problem"]
    );
    assert!(
        page["decoding_problem"]
            .as_str()
            .unwrap()
            .contains("too many")
    );

    let visitor = http.with("x-forwarded-for", "192.0.2.1");
    assert_eq!(visitor.get("/v1/subjects").ok()["total"], 1);
    visitor
        .post("/v1/subject/version?name=other", nulls)
        .error(403);
    visitor.delete("/v1/subject?name=orders-value").error(403);
    for name in ["", ":.context:", "__GLOBAL"] {
        let level = json!({"compatibility": "NONE"});
        http.send("PATCH", &format!("/v1/subject?name={name}"), Some(level))
            .error(400);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_subject_s_name_is_checked_and_a_key_alone_may_have_a_schema() {
    let broker = Settings::default().config(OWN).start();
    let http = Http::of_broker(&broker);
    let text = json!({"schema_type": "AVRO", "schema": r#""string""#});
    for name in [
        "a-value%20",
        "%20a-value",
        "a%20-value",
        ":.c:%20a",
        "a%C2%A0",
    ] {
        let level = json!({"compatibility": "NONE"});
        for response in [
            http.post(&format!("/v1/subject/check?name={name}"), text.clone()),
            http.post(&format!("/v1/subject/version?name={name}"), text.clone()),
            http.send("PATCH", &format!("/v1/subject?name={name}"), Some(level)),
        ] {
            assert_says(&response.error(400), "begins or ends with a space");
        }
    }
    // Other clients can create such a subject.
    let url = http.get("/v1/status").ok()["schema_registry"]["url"].take();
    let mut registry = http.clone();
    registry.address = url.as_str().unwrap().replace("http://", "");
    registry
        .post(
            "/subjects/odd%20/versions",
            json!({"schema": r#""string""#}),
        )
        .ok();
    assert_eq!(
        http.post("/v1/subject/version?name=odd%20", text.clone())
            .ok()["is_new"],
        false
    );
    http.delete("/v1/subject?name=odd%20").ok();

    create(&http, json!({"name": "orders", "partitions": 1}));
    let send = |key: &str| {
        http.post(
            RECORDS,
            json!({"key": key, "value": "v", "encoding": "schema"}),
        )
    };
    assert_says(&send(r#""k""#).error(404), "`orders-value`");
    http.post("/v1/subject/version?name=orders-key", text).ok();
    assert_says(&send("k").error(400), "the key is not JSON");
    send(r#""k""#).ok();
    let record = &read_decoded(&http, RECORDS)["records"][0];
    assert_eq!(record["key"]["decoded"]["json"], r#""k""#);
    assert_eq!(super::bytes(&record["value"]), b"v");
}

pub(super) fn start_with_users(protocol: &str, more: &str) -> Broker {
    let users =
        ["admin", "app"].map(|it| format!("SCRAM-SHA-256=[name={it},password={}]", password(it)));
    let config = format!(
        "listeners = '{protocol}://127.0.0.1:0'
        sasl.enabled.mechanisms = 'SCRAM-SHA-256'
        ringmain.scram.initial.users = '{}'
        authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
        super.users = 'User:admin'
        {more}",
        users.join(";")
    );
    Settings::default().config(&config).start()
}

fn produce(http: &Http, value: &[u8]) {
    http.post(
        RECORDS,
        json!({"value": STANDARD.encode(value), "encoding": "base64"}),
    )
    .ok();
}

/// On a busy machine, a page may give up on time.
fn read_decoded(http: &Http, path: &str) -> Value {
    let mut page = Value::Null;
    wait_until("a page within the time limits", || {
        page = http.get(path).ok();
        let text = page.to_string();
        page["limited"] == false && !text.contains("too slowly") && !text.contains("no response")
    });
    page
}

fn record(name: &str, fields: Value) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": fields});
    json!({"schema_type": "AVRO", "schema": schema.to_string()})
}

fn assert_logged_once(log: &str) {
    let is_deletion = |line: &&str| line.contains("delete subject orders-value");
    let lines: Vec<_> = log.lines().filter(is_deletion).collect();
    assert!(lines.len() == 1 && lines[0].contains("User:app"), "{log}");
}

/// `app` gets one right after the other on `orders`, and none on `secret`.
fn check_rights(broker: &Broker) {
    let nobody = Http::of_broker(broker);
    let (admin, app) = (nobody.as_user("admin"), nobody.as_user("app"));
    let allow = |operation: &str| {
        let acl = json!({"principal": "User:app", "permission": "allow", "operation": operation,
            "resource": "topic", "pattern": "literal", "name": "orders", "host": "*"});
        admin.post("/v1/acls", json!({"acls": [acl]})).ok();
    };
    let (subject, version) = (
        "/v1/subject?name=orders-value",
        "/v1/subject/version?name=orders-value",
    );
    let schema = |name| record(name, json!([{"name": "n", "type": "int"}]));
    create(&admin, json!({"name": "orders", "partitions": 1}));
    for is_new in [true, false] {
        assert_eq!(
            admin.post(version, schema("Order")).ok(),
            json!({"id": 1, "version": 1, "is_new": is_new})
        );
    }
    admin
        .post("/v1/subject/version?name=secret-value", schema("Secret"))
        .ok();
    for (id, name) in [(1, "orders"), (2, "secret")] {
        produce(&admin, &[0, 0, 0, 0, id, 84]);
        let found = admin
            .get(&format!("/v1/subject/version?name={name}-value&version=1"))
            .ok();
        let guid = found["guid"].as_str().unwrap().replace('-', "");
        let guid = u128::from_str_radix(&guid, 16).unwrap().to_be_bytes();
        let header = json!({"key": "__value_schema_id", "value": STANDARD.encode([&[1][..], &guid].concat())});
        admin
            .post(
                RECORDS,
                json!({"value": "VA==", "headers": [header], "encoding": "base64"}),
            )
            .ok();
    }
    nobody.get("/v1/subjects").error(401);
    assert_eq!(app.get("/v1/subjects").ok()["total"], 0);
    app.get(subject).error(403);

    allow("read");
    wait_until("the right to describe", || app.get(subject).status == 200);
    assert_eq!(
        app.get("/v1/subjects").ok()["items"],
        json!([{"name": "orders-value", "schema_type": "AVRO", "version": 1, "id": 1, "compatibility": "BACKWARD"}])
    );
    let page = read_decoded(&app, RECORDS);
    let decoded = column(&column(&page["records"], "value"), "decoded");
    assert_eq!(
        column(&decoded, "json"),
        json!([r#"{"n":42}"#, r#"{"n":42}"#, null, null])
    );
    assert!(!page.to_string().contains("secret"), "{page}");
    for filter in ["%22n%22:42", "%7B%20%22n%22:%2042%20%7D"] {
        let found = read_decoded(&app, &format!("{RECORDS}?filter={filter}"));
        assert_eq!(column(&found["records"], "offset"), json!([0, 1]));
    }
    for id in ["1", decoded[1]["schema_guid"].as_str().unwrap()] {
        let versions = &app.get(&format!("/v1/schema?id={id}")).ok()["versions"];
        assert_eq!(column(versions, "subject"), json!(["orders-value"]));
    }
    let hidden = app.get("/v1/schema?id=2");
    assert!(matches!(hidden.status, 403 | 404) && !hidden.text.contains("secret"));
    app.get("/v1/subject/version?name=secret-value&version=1")
        .error(403);
    app.post("/v1/subject/check?name=secret-value", schema("Other"))
        .error(403);

    let changed = record("Order", json!([{"name": "m", "type": "int"}]));
    let verdict = app
        .post("/v1/subject/check?name=orders-value", changed.clone())
        .ok();
    assert_eq!(verdict["version"], 1);
    assert_eq!(column(&verdict["refusals"], "field"), json!(["m"]));
    let set_level =
        |level: Value| app.send("PATCH", subject, Some(json!({"compatibility": level})));
    assert_says(&app.post(version, changed.clone()).error(403), "Write");
    allow("write");
    wait_until("the right to write", || {
        app.post(version, changed.clone()).status == 409
    });
    let mut referring = record("Order", json!([{"name": "n", "type": "Secret"}]));
    referring["references"] = json!([{"name": "Secret", "subject": "secret-value", "version": 1}]);
    app.post(version, referring).error(403);

    assert_says(&set_level(json!("NONE")).error(403), "AlterConfigs");
    allow("alter-configs");
    wait_until("the right to alter", || {
        set_level(json!("NONE")).status == 200
    });
    app.post(version, changed).ok();
    set_level(Value::Null).ok();
    assert_eq!(
        app.get(subject).ok(),
        json!({"name": "orders-value", "topic": "orders", "versions": [1, 2],
            "compatibility": "BACKWARD", "inherits_compatibility": true})
    );

    app.delete(&format!("{version}&version=2")).error(403);
    assert_says(&app.delete(subject).error(403), "Delete");
    allow("delete");
    wait_until("the right to delete", || app.delete(subject).status == 200);
    assert_eq!(read_decoded(&app, RECORDS)["records"], page["records"]);
}
