//! Changes that would not do what was meant.

use serde_json::{Value, json};

use super::{assert_says, column, create};
use crate::http::Http;
use crate::support::Broker;

#[test]
fn a_reset_is_refused_if_its_preview_is_outdated() {
    let broker = Broker::start();
    let http = Http::of_broker(&broker);
    create(&http, json!({"name": "t"}));
    for _ in 0..5 {
        http.post("/v1/topics/t/records", json!({"value": "v"}))
            .ok();
    }
    let reset = |body: Value| http.post("/v1/group/reset?id=g", body);
    let back_from = |current: Value| {
        let expected = json!([{"partition": 0, "current": current}]);
        reset(
            json!({"topic": "t", "to": "shift", "value": -1, "expected": expected, "execute": true}),
        )
    };
    reset(json!({"topic": "t", "to": "latest", "execute": true})).ok();
    for outdated in [json!(3), Value::Null] {
        assert_eq!(back_from(outdated).error(409)["code"], "preview_outdated");
    }
    let former_end = json!([{"partition": 0, "current": 5, "target": 4}]);
    reset(json!({"topic": "t", "to": "latest", "expected": former_end, "execute": true}))
        .error(409);
    assert_eq!(back_from(json!(5)).ok()["partitions"][0]["target"], 4);
    http.send("PATCH", "/v1/topics/t", Some(json!({"partitions": 2})))
        .ok();
    crate::harness::wait_equal("the status", 409, || {
        let expected = json!([{"partition": 0, "current": 4}]);
        reset(json!({"topic": "t", "to": "latest", "expected": expected})).status
    });
    let group = http.get("/v1/group?id=g").ok();
    assert_eq!(column(&group["offsets"], "committed"), json!([4, null]));
}

#[test]
fn names_with_a_space_at_either_end_are_refused() {
    let broker = Broker::start();
    let http = Http::of_broker(&broker);
    let deny = |principal: &str, name: &str, host: &str| {
        let acl = json!({"principal": principal, "permission": "deny", "operation": "read",
            "resource": "group", "pattern": "literal", "name": name, "host": host});
        http.post("/v1/acls", json!({"acls": [acl]}))
    };
    let quota = json!({"entity": {"user": "a "}, "quotas": {"producer_byte_rate": 1}});
    for response in [
        deny("User:a ", "g", "*"),
        deny(" User:a", "g", "*"),
        deny("User:a", " g", "*"),
        deny("User:a", "g", "* "),
        http.send("PATCH", "/v1/quotas", Some(quota)),
        http.post("/v1/users", json!({"name": " a", "password": "p"})),
    ] {
        assert_says(&response.error(400), "begins or ends with a space");
    }
}
