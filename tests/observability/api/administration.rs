//! Sorting, a node's settings, users and quotas, a topic's consumers and throughput, and deleting a group.
//! The topic `jobs` and its groups are those of [`super::groups`].

use serde_json::{Value, json};

use super::{assert_says, column};
use crate::harness::{Cluster, wait_equal, wait_until};
use crate::http::Http;

pub fn lists_are_sorted_before_they_are_paged(http: &Http) {
    let first = |path: &str| {
        let page = http.get(path).ok();
        column(&page["items"], "id")
    };
    wait_equal("the group with the least lag", json!(["done"]), || {
        first("/v1/groups?sort=lag&limit=1")
    });
    let ascending = column(&http.get("/v1/topics").ok()["items"], "name");
    let descending = http.get("/v1/topics?sort=-name&limit=1").ok();
    assert_eq!(
        Some(&descending["items"][0]["name"]),
        ascending.as_array().unwrap().last()
    );
    let topic = http.get("/v1/topics/jobs?sort=-partition&limit=1").ok();
    let partition = &topic["partitions"]["items"][0];
    assert_eq!([&partition["partition"], &partition["end_offset"]], [2, 4]);
    for path in ["topics", "topics/jobs", "groups", "acls", "users", "quotas"] {
        let refused = http.get(&format!("/v1/{path}?sort=colour")).error(400);
        assert_says(&refused, "as `sort`");
    }
}

pub fn a_topic_has_its_consumers_and_a_group_is_deleted(cluster: &Cluster, http: &Http) {
    super::create(http, json!({"name": "audit", "partitions": 1}));
    http.post("/v1/topics/audit/records", json!({"value": "v"}))
        .ok();
    let reset = json!({"topic": "audit", "to": "earliest", "execute": true});
    http.post("/v1/group/reset?id=behind", reset).ok();
    let consumers = || {
        let items = &http.get("/v1/groups?topic=audit").ok()["items"];
        json!([column(items, "id"), column(items, "lag")])
    };
    // Its lag in `jobs` does not count.
    wait_equal("the consumers", json!([["behind"], [1]]), consumers);
    http.get("/v1/groups?topic=none").error(404);
    http.get("/v1/topics/none/throughput").error(404);
    wait_until("a step of the throughput", || {
        http.get("/v1/topics/audit/throughput").ok()["time_ms"] != json!([])
    });

    assert_eq!(
        http.delete("/v1/group?id=behind").ok(),
        json!({"id": "behind"})
    );
    assert_eq!(consumers(), json!([[], []]));
    http.delete("/v1/group?id=behind").error(404);
    cluster[1].wait_log(&["changed", "delete group behind"]);
    http.delete("/v1/topics/audit").ok();
}

pub fn one_node_s_settings_change(http: &Http) {
    let find = |node: Value, name: &str| {
        let mut configs = node["configs"].as_array().unwrap().iter();
        let found = configs.find(|it| it["name"] == name).unwrap();
        json!([found["value"], found["source"], found["is_read_only"]])
    };
    let get = |id: i32, name: &str| find(http.get(&format!("/v1/nodes/{id}/configs")).ok(), name);
    let patch = |configs| {
        http.send(
            "PATCH",
            "/v1/nodes/2/configs",
            Some(json!({"configs": configs})),
        )
    };
    let name = "message.max.bytes";
    assert_eq!(get(2, "node.id"), json!(["2", "file", true]));
    // DescribeConfigs omits these while they are not set.
    assert_eq!(
        get(2, "leader.replication.throttled.rate"),
        json!([i64::MAX.to_string(), "default", false])
    );
    patch(json!({name: "4MiB"})).ok();
    wait_equal("the setting", json!(["4194304", "broker", false]), || {
        get(2, name)
    });
    assert_eq!(get(3, name)[1], "default");
    for refused in [json!({name: "many"}), json!({"node.id": "7"}), json!({})] {
        patch(refused).error(400);
    }
    patch(json!({name: null})).ok();
    wait_equal("its source", json!("default"), || get(2, name)[1].clone());
    http.get("/v1/nodes/9/configs").error(404);
    http.get("/v1/nodes/two/configs").error(400);
}

pub fn users_and_quotas_change(cluster: &Cluster, http: &Http) {
    let user = json!({"name": "a/b", "password": "first-secret", "mechanism": "SCRAM-SHA-512", "iterations": 5000});
    let credentials = json!([{"mechanism": "SCRAM-SHA-512", "iterations": 5000}]);
    let shown = json!({"name": "a/b", "credentials": credentials});
    assert_eq!(http.post("/v1/users", user.clone()).ok(), shown);
    wait_equal("the users", json!([shown]), || cluster.json("user list"));
    wait_equal("the list", json!([shown]), || {
        http.get("/v1/users").ok()["items"].take()
    });
    http.post("/v1/users", user).error(409);
    let update = |name: &str| {
        http.send(
            "PATCH",
            "/v1/users",
            Some(json!({"name": name, "password": "next-secret"})),
        )
    };
    assert_eq!(update("a/b").ok(), shown);
    update("nobody").error(404);
    for (body, words) in [
        (json!({"name": "", "password": "p"}), "`name`"),
        (json!({"name": "a", "password": ""}), "`password`"),
        (
            json!({"name": "User:a", "password": "p"}),
            "without `User:`",
        ),
        (
            json!({"name": "a", "password": "p", "iterations": u32::MAX}),
            "`iterations`",
        ),
    ] {
        assert_says(&http.post("/v1/users", body).error(400), words);
    }
    http.delete("/v1/users?name=a%2Fb").ok();
    wait_equal("the users", json!([]), || cluster.json("user list"));
    assert!(!cluster[1].log().contains("-secret"));

    let alter = |entity: &Value, quotas: Value| {
        http.send(
            "PATCH",
            "/v1/quotas",
            Some(json!({"entity": entity, "quotas": quotas})),
        )
    };
    let entity = json!({"user": "alice", "client-id": null});
    alter(
        &entity,
        json!({"producer_byte_rate": "1MiB/s", "request_percentage": 12.5}),
    )
    .ok();
    wait_equal("the limits", json!([12.5, 1_048_576.0]), || {
        column(
            &http.get("/v1/quotas?search=ALI&sort=limit").ok()["items"],
            "limit",
        )
    });
    let rate = json!({"connection_creation_rate": 5});
    for (entity, quotas, words) in [
        (&entity, json!({"producer_byte_rate": "fast"}), "10MiB"),
        (&entity, json!({"producer_byte_rate": 0}), "greater than 0"),
        (&entity, json!({"request_percentage": "NaN"}), "finite"),
        (&entity, rate.clone(), "IP addresses"),
        (&json!({"ip": "localhost"}), rate.clone(), "no host name"),
        (&json!({}), rate, "`entity`"),
    ] {
        assert_says(&alter(entity, quotas).error(400), words);
    }
    alter(
        &entity,
        json!({"producer_byte_rate": null, "request_percentage": null}),
    )
    .ok();
    wait_equal("the quotas", json!([]), || cluster.json("quota list"));
    assert_eq!(http.get("/v1/acls").error(400)["code"], "security_disabled");
}
