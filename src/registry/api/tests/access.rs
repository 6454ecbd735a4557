use std::cell::Cell;

use serde_json::{Value, json};

use super::{Machine, record, referring, with};
use crate::api::Rights;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};

/// A user who may describe the topic `own`, and has one optional further permission.
struct User(Option<(Operation, &'static str)>, Cell<usize>);

impl Rights for User {
    fn allows(&self, operation: Operation, _: ResourceType, name: &str) -> bool {
        (operation, name) == (Operation::Describe, "own") || self.0 == Some((operation, name))
    }

    fn denied(&self, _: Operation, _: ResourceType, _: &str) {
        self.1.set(self.1.get() + 1);
    }
}

fn machine() -> Machine {
    let mut it = Machine::default();
    it.register("own-value", record("A"));
    it.register("secret-value", record("B"));
    it.register("secret-key", record("A"));
    it.send("PUT /config/own-key", json!({"alias": "secret-value"}));
    it
}

#[test]
fn each_request_needs_its_permission() {
    use Operation::{Alter, AlterConfigs, Delete, Describe, Write};
    let guid = machine().request_without_body("GET /schemas/ids/2")["guid"].take();
    let by_guid = format!("GET /schemas/guids/{}", guid.as_str().unwrap());
    let (level, mode) = (
        json!({"compatibility": "NONE"}),
        json!({"mode": "READONLY"}),
    );
    for (line, body, needed) in [
        ("GET /schemas/ids/2", Value::Null, (Describe, "secret")),
        (
            "GET /schemas/ids/2/schema?subject=own-value",
            Value::Null,
            (Describe, "secret"),
        ),
        (
            "GET /schemas/ids/2/versions",
            Value::Null,
            (Describe, "secret"),
        ),
        (&by_guid, Value::Null, (Describe, "secret")),
        (
            "GET /subjects/secret-value/versions",
            Value::Null,
            (Describe, "secret"),
        ),
        (
            "GET /subjects/secret-value/versions/1/schema",
            Value::Null,
            (Describe, "secret"),
        ),
        (
            "GET /subjects/own-key/versions/1",
            Value::Null,
            (Describe, "secret"),
        ),
        (
            "GET /config/secret-value?defaultToGlobal=true",
            Value::Null,
            (Describe, "secret"),
        ),
        (
            "POST /subjects/secret-value",
            record("B"),
            (Describe, "secret"),
        ),
        (
            "POST /compatibility/subjects/secret-value/versions",
            record("B"),
            (Describe, "secret"),
        ),
        (
            "POST /compatibility/subjects/own/versions",
            referring("secret-value", 1),
            (Describe, "secret"),
        ),
        (
            "POST /subjects/own-value/versions",
            record("Ab"),
            (Write, "own"),
        ),
        (
            "POST /subjects/:.c:own-value/versions",
            record("A"),
            (Write, "own"),
        ),
        (
            "POST /subjects/other.proto/versions",
            record("A"),
            (Write, "other.proto"),
        ),
        ("DELETE /subjects/own-value", Value::Null, (Delete, "own")),
        (
            "DELETE /subjects/own-value/versions/1",
            Value::Null,
            (Delete, "own"),
        ),
        (
            "PUT /config/own-value",
            level.clone(),
            (AlterConfigs, "own"),
        ),
        ("DELETE /config/own-key", Value::Null, (AlterConfigs, "own")),
        ("PUT /mode/own-value", mode.clone(), (AlterConfigs, "own")),
        ("PUT /config", level.clone(), (Alter, CLUSTER)),
        ("PUT /config/:.c:", level, (Alter, CLUSTER)),
        ("PUT /mode", mode, (Alter, CLUSTER)),
        ("DELETE /mode", Value::Null, (Alter, CLUSTER)),
        ("DELETE /contexts/.c", Value::Null, (Alter, CLUSTER)),
    ] {
        let (mut it, without) = (machine(), User(None, Cell::new(0)));
        let refusal = it.call_as(&without, line, &body).expect_err(line);
        assert_eq!((refusal.error_code, without.1.get()), (40301, 1), "{line}");
        it.call_as(&User(Some(needed), Cell::new(0)), line, &body)
            .expect(line);
    }
}

#[test]
fn lists_leave_out_what_the_caller_may_not_see() {
    let (mut it, user) = (machine(), User(None, Cell::new(0)));
    let mut get = |line| it.call_as(&user, line, &Value::Null).unwrap();
    assert_eq!(get("GET /subjects"), json!(["own-value"]));
    assert_eq!(get("GET /schemas/ids/1/subjects"), json!(["own-value"]));
    assert_eq!(
        get("GET /schemas/ids/1?subject=secret-key")["subject"],
        "own-value"
    );
    assert_eq!(
        get("GET /schemas?aliases=true").as_array().unwrap().len(),
        1
    );
    assert_eq!(user.1.get(), 0);
}

#[test]
fn only_an_administrator_chooses_ids() {
    let mut it = machine();
    let owner = User(Some((Operation::AlterConfigs, "own")), Cell::new(0));
    let refusal = it.call_as(&owner, "PUT /mode/own", &json!({"mode": "IMPORT"}));
    assert_eq!(refusal.unwrap_err().error_code, 40301);
    it.send("PUT /mode/own", json!({"mode": "IMPORT"}));
    let writer = User(Some((Operation::Write, "own")), Cell::new(0));
    let refusal = it.call_as(
        &writer,
        "POST /subjects/own/versions",
        &with(record("Z"), json!({"id": i32::MAX})),
    );
    assert_eq!(refusal.unwrap_err().error_code, 40301);
}
