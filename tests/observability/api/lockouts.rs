//! Changes by which users lock themselves out, and what a user with few rights is told.

use serde_json::{Value, json};

use super::column;
use super::schemas::start_with_users;
use crate::harness::wait_equal;
use crate::http::Http;

fn alter_cluster(permission: &str) -> Value {
    json!({"principal": "User:app", "permission": permission, "operation": "alter",
        "resource": "cluster", "pattern": "literal", "name": "kafka-cluster", "host": "*"})
}

#[track_caller]
fn assert_warns(response: &Value, beginnings: &[&str]) {
    let warnings = response["warnings"].as_array().unwrap();
    let mut pairs = warnings.iter().zip(beginnings);
    let is_match = pairs.all(|(it, words)| it.as_str().unwrap().starts_with(words));
    assert!(is_match && warnings.len() == beginnings.len(), "{response}");
}

#[test]
#[ignore = "gate, release"]
fn a_dry_run_warns_of_a_lockout_and_changes_nothing() {
    let broker = start_with_users("SASL_PLAINTEXT", "");
    let nobody = Http::of_broker(&broker);
    let (admin, app) = (nobody.as_user("admin"), nobody.as_user("app"));
    let deletion =
        |http: &Http, name: &str| http.delete(&format!("/v1/users?name={name}&dry_run=true"));
    let preview = |http: &Http, path: &str, permission: &str| {
        http.post(
            path,
            json!({"acls": [alter_cluster(permission)], "dry_run": true}),
        )
    };
    let (own, only) = ("this is your own user", "it is the only SCRAM user");
    assert_warns(&deletion(&admin, "admin").ok(), &[own, only]);
    assert_warns(&deletion(&admin, "app").ok(), &[]);
    deletion(&app, "app").error(403);
    preview(&app, "/v1/acls", "allow").error(403);
    let hidden = &app.get("/v1/transactions").ok()["errors"];
    assert!(
        hidden[0].as_str().unwrap().contains("may describe"),
        "{hidden}"
    );

    let grant = || {
        admin
            .post("/v1/acls", json!({"acls": [alter_cluster("allow")]}))
            .ok()
    };
    assert_eq!(grant()["unchanged"], 0);
    wait_equal("the status", 200, || app.get("/v1/acls").status);
    assert_eq!(grant()["unchanged"], 1);
    assert_warns(&deletion(&admin, "admin").ok(), &[own]);
    for (path, permission) in [("/v1/acls/remove", "allow"), ("/v1/acls", "deny")] {
        assert_warns(
            &preview(&app, path, permission).ok(),
            &["this takes away your own"],
        );
        assert_warns(&preview(&admin, path, permission).ok(), &[]);
    }
    assert_eq!(
        preview(&app, "/v1/acls/remove", "deny").ok()["unchanged"],
        1
    );

    let items = |path: &str| admin.get(path).ok()["items"].take();
    assert_eq!(column(&items("/v1/users"), "name"), json!(["admin", "app"]));
    assert_eq!(items("/v1/acls"), json!([alter_cluster("allow")]));
    assert_eq!(items("/v1/acls?search=Alter"), items("/v1/acls"));
    assert_eq!(items("/v1/acls?search=Deny"), json!([]));
}
