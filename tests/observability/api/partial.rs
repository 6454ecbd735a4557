//! Responses with parts missing: for a dead node, and for a user with few rights.

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use super::{assert_says, column, create, values};
use crate::clients;
use crate::harness::security::{ADMIN, APP, Operation, Peers, Resource, log_in};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for};
use crate::http::Http;
use crate::support::calls::text;

/// Creates the group if there is none.
fn rewind(http: &Http, group: &str, topic: &str) {
    let body = json!({"topic": topic, "to": "earliest", "execute": true});
    http.post(&format!("/v1/group/reset?id={group}"), body).ok();
}

pub fn with_a_dead_node(cluster: &mut Cluster, http: &Http) {
    let configs = json!({"min.insync.replicas": "1"});
    create(
        http,
        json!({"name": "single", "partitions": 3, "replication_factor": 1, "configs": configs}),
    );
    for partition in 0..3 {
        http.post(
            "/v1/topics/single/records",
            json!({"partition": partition, "value": "v"}),
        )
        .ok();
    }
    rewind(http, "reader", "single");
    let partitions = || http.get("/v1/topics/single").ok()["partitions"]["items"].clone();
    let leaders = column(&partitions(), "leader");
    let lost = (0..3)
        .find(|it| leaders[*it] == 3)
        .expect("a partition on each node");
    let ones: Value = (0..3).map(|it| (it != lost).then_some(1)).collect();

    cluster[3].kill();
    // First, most likely, while the node still counts as the leader; then without a leader.
    for is_fenced in [false, true] {
        if is_fenced {
            wait_equal("the leader", Value::Null, || {
                partitions()[lost]["leader"].clone()
            });
        }
        assert_eq!(column(&partitions(), "end_offset"), ones);
        assert_eq!(
            http.get("/v1/topics?search=single").ok()["items"][0]["size_bytes"],
            Value::Null
        );
        for from in ["start", "latest"] {
            let page = http
                .get(&format!("/v1/topics/single/records?from={from}"))
                .ok();
            assert_eq!(values(&page), ["v", "v"]);
            assert_eq!(column(&page["errors"], "partition"), json!([lost]));
            assert_says(&page["errors"][0], "ringmain cluster status");
        }
        assert_ne!(
            http.get("/v1/transactions/hanging").ok()["errors"],
            json!([])
        );
        http.get("/v1/groups").ok();
    }
    assert_eq!(
        http.get("/v1/topics?search=single").ok()["items"][0]["offline"],
        1
    );
    let group = wait_for("a coordinator", || match http.get("/v1/group?id=reader") {
        response if response.status == 200 => Ok(response.json()),
        response => Err(response.text),
    });
    assert_eq!(column(&group["offsets"], "lag"), ones);
    assert_ne!(group["errors"], json!([]));
    let listed = &http.get("/v1/groups?search=reader").ok()["items"][0];
    assert_eq!(
        (&listed["id"], &listed["lag"]),
        (&json!("reader"), &Value::Null)
    );
    let preview = json!({"topic": "single", "to": "latest"});
    assert_says(
        &http.post("/v1/group/reset?id=reader", preview).error(503),
        "`partitions`",
    );
    http.post(
        "/v1/topics/single/records",
        json!({"partition": lost, "value": "v"}),
    )
    .error(503);
    http.post("/v1/topics/single/records", json!({"value": "v"}))
        .ok();
    a_follower_misses_nothing_of_a_returning_partition(cluster, http, lost);
}

fn a_follower_misses_nothing_of_a_returning_partition(
    cluster: &mut Cluster,
    http: &Http,
    lost: usize,
) {
    let read = |query: &str| http.get(&format!("/v1/topics/single/records?{query}")).ok();
    let cursors = ["from=latest", "from=end"].map(|it| read(it)["cursor"].take());
    cluster.revive();
    wait_equal("the errors", json!([]), || {
        read("from=end")["errors"].take()
    });
    http.post(
        "/v1/topics/single/records",
        json!({"partition": lost, "value": "back"}),
    )
    .ok();
    for cursor in cursors {
        assert_eq!(
            values(&read(&format!("cursor={}", cursor.as_str().unwrap()))),
            ["back"]
        );
    }
}

#[test]
fn a_user_sees_what_the_acls_allow() {
    let settings = [
        ("default.replication.factor", "1"),
        ("min.insync.replicas", "1"),
    ];
    let mut cluster = Cluster::configure(1, None, &settings);
    cluster.secure(Peers::PlainAndTls);
    cluster.revive();
    let anyone = Http::of_node(&cluster[1]);
    let (admin, app) = (anyone.as_user(ADMIN), anyone.as_user(APP));
    for name in ["mine", "secret", "written"] {
        create(&admin, json!({"name": name}));
        admin
            .post(
                &format!("/v1/topics/{name}/records"),
                json!({"value": name}),
            )
            .ok();
        rewind(&admin, "ours", name);
    }
    rewind(&admin, "theirs", "mine");
    cluster[1].allow(APP, Operation::Read, Resource::Group, "ours");
    cluster[1].allow(APP, Operation::Write, Resource::Topic, "written");
    cluster[1].allow(APP, Operation::Read, Resource::Topic, "mine");
    cluster.wait_visible(APP, "mine");

    let topics = app.get("/v1/topics?internal=true").ok()["items"].take();
    assert_eq!(column(&topics, "name"), json!(["mine", "written"]));
    assert_eq!(column(&topics, "size_bytes"), json!([null, null]));
    let topic = app.get("/v1/topics/mine").ok();
    let partition = &topic["partitions"]["items"][0];
    assert_eq!(
        json!([
            topic["configs"],
            partition["size_bytes"],
            partition["end_offset"]
        ]),
        json!([null, null, 1])
    );
    assert_eq!(values(&app.get("/v1/topics/mine/records").ok()), ["mine"]);
    let groups = app.get("/v1/groups").ok()["items"].take();
    assert_eq!(
        (column(&groups, "id"), column(&groups, "lag")),
        (json!(["ours"]), json!([2]))
    );
    assert_eq!(
        column(&app.get("/v1/group?id=ours").ok()["offsets"], "topic"),
        json!(["mine", "written"])
    );
    assert_eq!(
        app.get("/v1/transactions/hanging").ok(),
        json!({"items": [], "errors": []})
    );
    assert!(!app.get("/v1/topics/secre").text.contains("secret"));

    for path in [
        "topics/secret",
        "topics/secret/records",
        "topics/written/records",
        "group?id=theirs",
        "reassignments",
    ] {
        app.get(&format!("/v1/{path}")).error(403);
    }
    app.post("/v1/topics/mine/records", json!({"value": "v"}))
        .error(403);
    app.post("/v1/topics/written/records", json!({"value": "v"}))
        .ok();
    app.post("/v1/topics", json!({"name": "new"})).error(403);
    app.send("PATCH", "/v1/topics/mine", Some(json!({"partitions": 2})))
        .error(403);
    app.delete("/v1/topics/mine").error(403);
    app.delete("/v1/topics/mine/records").error(403);
    let first = json!({"records": [{"partition": 0, "offset": 0}]});
    app.post("/v1/topics/written/records/export", first)
        .error(403);
    for (group, topic) in [("theirs", "mine"), ("ours", "written")] {
        let body = json!({"topic": topic, "to": "latest", "execute": true});
        app.post(&format!("/v1/group/reset?id={group}"), body)
            .error(403);
    }
    rewind(&app, "ours", "mine");
    a_hidden_transaction_does_not_hang(&cluster, &app);
}

fn a_hidden_transaction_does_not_hang(cluster: &Cluster, app: &Http) {
    let mut config = clients::config(&cluster.bootstrap());
    log_in(&mut config).set("transactional.id", "payments-1");
    cluster[1].allow(APP, Operation::Write, Resource::TransactionalId, "*");
    cluster[1].allow(APP, Operation::Write, Resource::Topic, "mine");
    cluster[1].allow(
        APP,
        Operation::ClusterAction,
        Resource::Cluster,
        "kafka-cluster",
    );
    let producer: BaseProducer = config.create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer
        .send(BaseRecord::<(), _>::to("mine").payload("open"))
        .unwrap();
    producer.flush(TIMEOUT).unwrap();
    let hanging = || app.get("/v1/transactions/hanging?older_than_ms=0").ok();
    wait_equal("the list", json!({"items": [], "errors": []}), hanging);

    const PREFIXED: i8 = 4;
    const DESCRIBE: i8 = 8;
    const DENY: i8 = 2;
    let acl = AclCreation::default()
        .with_resource_type(Resource::TransactionalId as i8)
        .with_resource_name(text("payments-"))
        .with_resource_pattern_type(PREFIXED)
        .with_principal(text("User:*"))
        .with_host(text("*"))
        .with_operation(DESCRIBE)
        .with_permission_type(DENY);
    let request = CreateAclsRequest::default().with_creations(vec![acl]);
    assert_eq!(cluster[1].wire().call(3, &request).results[0].error_code, 0);
    let list = hanging();
    assert_eq!(list["items"], json!([]));
    assert!(
        list["errors"][0]
            .to_string()
            .contains("all transactional ids"),
        "{list}"
    );
    let abort = json!({"topic": "mine", "partition": 0, "start_offset": 1});
    app.post("/v1/transactions/abort", abort).error(403);
}
