//! Topics and reassignments.

use futures_lite::future::block_on;
use rdkafka::admin::{AdminOptions, ResourceSpecifier};
use serde_json::{Value, json};

use super::{assert_says, column, create};
use crate::clients;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for};
use crate::http::Http;

/// Names and partition counts, as librdkafka sees them.
fn topics(cluster: &Cluster) -> Vec<(String, usize)> {
    let admin = clients::admin(&cluster.bootstrap());
    let metadata = admin.inner().fetch_metadata(None, TIMEOUT).unwrap();
    let topics = metadata.topics().iter();
    topics
        .map(|it| (it.name().to_owned(), it.partitions().len()))
        .collect()
}

fn config(http: &Http, topic: &str, name: &str) -> Value {
    let topic = http.get(&format!("/v1/topics/{topic}")).ok();
    let mut configs = topic["configs"].as_array().unwrap().iter();
    let found = configs.find(|it| it["name"] == name).unwrap();
    json!([found["value"], found["source"]])
}

pub fn looking_creates_nothing(cluster: &Cluster, http: &Http) {
    for path in ["topics", "groups", "transactions/hanging", "reassignments"] {
        assert_eq!(http.get(&format!("/v1/{path}")).ok()["items"], json!([]));
    }
    for path in ["topics/none", "topics/none/records", "group?id=none"] {
        http.get(&format!("/v1/{path}")).error(404);
    }
    http.post("/v1/topics/none/records", json!({"value": "v"}))
        .error(404);
    create(http, json!({"name": "first"}));
    let preview = json!({"topic": "first", "to": "latest", "execute": false});
    assert_eq!(
        http.post("/v1/group/reset?id=new", preview).ok()["executed"],
        false
    );
    assert_eq!(topics(cluster), [("first".to_owned(), 1)]);
}

pub fn create_alter_and_delete(cluster: &Cluster, http: &Http) {
    let body = json!({"name": "Orders", "partitions": 3, "replication_factor": 2, "configs": {"retention.ms": "2h"}});
    create(http, body.clone());
    assert_eq!(
        http.post("/v1/topics", body).error(409)["code"],
        "topic_already_exists"
    );
    http.post(
        "/v1/topics/Orders/records",
        json!({"partition": 1, "value": "v"}),
    )
    .ok();

    let page = http.get("/v1/topics?limit=1&offset=1").ok();
    assert_eq!(
        (&page["total"], column(&page["items"], "name")),
        (&json!(2), json!(["first"]))
    );
    let mut found = http.get("/v1/topics?search=orD").ok()["items"].take();
    let size = found[0]["size_bytes"].take();
    let summary = json!({"name": "Orders", "is_internal": false, "partitions": 3, "replication_factor": 2,
        "under_replicated": 0, "offline": 0, "size_bytes": null});
    assert_eq!(found, json!([summary]));
    let partitions = http.get("/v1/topics/Orders?offset=1").ok()["partitions"].take();
    assert_eq!(partitions["total"], 3);
    assert_eq!(column(&partitions["items"], "end_offset"), json!([1, 0]));
    assert_eq!(column(&partitions["items"], "size_bytes"), json!([size, 0]));
    assert!(size.as_u64() > Some(0));

    let patch = |body| http.send("PATCH", "/v1/topics/Orders", Some(body));
    patch(json!({"partitions": 2, "configs": {"retention.ms": "1"}})).error(400);
    patch(json!({"configs": {"retention.ms": "4GiB"}})).error(400);
    patch(json!({"configs": {"retention.ms": "120m"}})).ok();
    patch(json!({"partitions": 9, "configs": {"retention.ms": "soon"}})).error(400);
    assert_eq!(
        config(http, "Orders", "retention.ms"),
        json!(["7200000", "topic"])
    );
    assert!(topics(cluster).contains(&("Orders".to_owned(), 3)));
    patch(json!({"partitions": 4, "configs": {"retention.ms": null, "cleanup.policy": "compact"}}))
        .ok();
    patch(json!({"partitions": 4})).ok();
    assert_eq!(config(http, "Orders", "retention.ms")[1], "default");
    assert_eq!(
        config(http, "Orders", "min.insync.replicas"),
        json!(["2", "file"])
    );
    assert!(topics(cluster).contains(&("Orders".to_owned(), 4)));
    let admin = clients::admin(&cluster.bootstrap());
    let described =
        admin.describe_configs(&[ResourceSpecifier::Topic("Orders")], &AdminOptions::new());
    let described = block_on(described).unwrap().remove(0).unwrap();
    assert_eq!(
        described.get("cleanup.policy").unwrap().value.as_deref(),
        Some("compact")
    );

    assert_eq!(
        http.delete("/v1/topics/Orders").ok(),
        json!({"name": "Orders"})
    );
    assert_eq!(topics(cluster), [("first".to_owned(), 1)]);
    http.delete("/v1/topics/Orders").error(404);
}

pub fn bad_requests_say_what_to_do(http: &Http) {
    for (path, words) in [
        ("topics?limit=0", "1 to 500"),
        ("topics?serch=x", "search"),
        ("topics/a%20b", "letters"),
        ("group", "id"),
        ("topics/first/records?partition=1", "0 to 0"),
        ("topics/first/records?from=-1", "latest"),
        ("topics/first/records?from_time_ms=-2", "1970"),
        ("topics/first/records?from=0&from_time_ms=0", "only one"),
        ("topics/first/records?cursor=AAAA", "unchanged"),
        ("topics/first/records?wait_ms=5001", "5000"),
    ] {
        assert_says(&http.get(&format!("/v1/{path}")).error(400), words);
    }
    let (records, reset) = ("topics/first/records", "group/reset?id=g");
    for (path, body, words) in [
        (
            "topics",
            json!({"name": "t", "replicas": 1}),
            "replication_factor",
        ),
        ("topics", json!({"name": "t", "partitions": 0}), "1 or more"),
        (
            "topics",
            json!({"name": "t", "replication_factor": 4}),
            "fewer replicas",
        ),
        (
            "topics",
            json!({"name": "t", "configs": {"a": "x".repeat(40_000)}}),
            "32767",
        ),
        (records, json!({"key": "k"}), "value"),
        (
            records,
            json!({"value": "?", "encoding": "base64"}),
            "base64",
        ),
        (records, json!({"value": "v", "partition": -1}), "0 to 0"),
        (
            "topics/__consumer_offsets/records",
            json!({"value": "v"}),
            "internal",
        ),
        (reset, json!({"topic": "first", "to": "time"}), "1970"),
        (
            reset,
            json!({"topic": "first", "to": "latest", "partitions": []}),
            "at least one",
        ),
        (
            reset,
            json!({"topic": "first", "to": "offset", "value": 9}),
            "from 0 to 0",
        ),
    ] {
        assert_says(&http.post(&format!("/v1/{path}"), body).error(400), words);
    }
    assert_says(
        &http.delete("/v1/topics/__transaction_state").error(400),
        "internal",
    );
    let large = json!({"value": "x".repeat(1_100_000)});
    assert_says(
        &http.post("/v1/topics/first/records", large).error(413),
        "ringmain topic alter",
    );
}

pub fn reassignment_shows_progress(cluster: &Cluster, http: &Http) {
    cluster.create("moving", &[1, 2], &[]);
    cluster.write("moving", &"x".repeat(10_000));
    cluster[1].set_throttle("ringmain.reassignment.throttled.rate", Some(0));
    assert_eq!(cluster[1].reassign("moving", 0, Some(&[1, 3])), 0);
    let mut item = wait_for("a reassignment", || {
        let item = http.get("/v1/reassignments").ok()["items"][0].clone();
        match item["waits_for"] == "throttle" {
            true => Ok(item),
            false => Err(item),
        }
    });
    assert!(item["total_bytes"].take().as_u64() > Some(10_000));
    let expected = json!({"topic": "moving", "partition": 0, "replicas": [1, 3, 2], "adding": [3], "removing": [2],
        "goal": null, "copied_bytes": 0, "total_bytes": null, "bytes_per_second": null, "seconds_left": null,
        "waits_for": "throttle", "wait_text": "waits for a throttle above 0"});
    assert_eq!(item, expected);
    assert_eq!(cluster[1].reassign("moving", 0, None), 0);
    wait_equal("the list", json!([]), || {
        http.get("/v1/reassignments").ok()["items"].take()
    });
}
