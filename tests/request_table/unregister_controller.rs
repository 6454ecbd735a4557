//! UnregisterController, which `kafka-protocol` lacks. `tests/cluster` has its successes, which need a second node.

use serde_json::json;

use super::support::controllers::{unregister_request, unregister_response};
use super::table::Table;

pub fn ask(table: &mut Table, prefix: &str) {
    let whole = unregister_request(0, 9);
    for (row, version, frame) in [
        ("the active controller", 0, unregister_request(0, 1)),
        ("an unknown id", 0, whole.clone()),
        ("a negative id", 0, unregister_request(0, -1)),
        (
            "frame: a byte missing",
            0,
            whole[..whole.len() - 1].to_vec(),
        ),
        ("frame: a byte too many", 0, [&whole[..], &[0]].concat()),
        ("frame: a version too new", 1, unregister_request(1, 9)),
    ] {
        let answer = table.outcome(&frame, |frame, _| match unregister_response(frame) {
            // Kafka's text for a denial repeats the request.
            (31, _) => json!({ "error_code": 31 }),
            (code, message) => json!({ "error_code": code, "error_message": message }),
        });
        table.answers.add(
            "UnregisterController",
            &format!("{prefix}{row}"),
            version,
            answer,
        );
    }
}
