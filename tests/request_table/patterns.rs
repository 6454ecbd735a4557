//! RE2/J's dialect, in both requests that take a pattern.

use kafka_protocol::messages::ListTransactionsRequest;
use serde_json::Value;

use super::support::calls::text;
use super::support::groups::Consumer;
use super::support::transactions::producer;
use super::table::Table;

const PATTERNS: &[&str] = &[
    r"\w{1,32}-.*",
    r"\pL{1,32}-.*",
    r"[\w-.]{1,1000}",
    r"\Qa{b}\E.*",
    r"a{b}.*",
    r"a{,2}",
    r"[a&&b]+-.*",
    r"\141\x62-.*",
    r"(?i)É.*",
    r"a{1001}",
    r"a**",
    r"(?x)a",
    r"\u0061",
    r"\p{Letter}",
    r"a)(b",
];

pub fn ask(table: &mut Table) {
    let producers = ["ab", "éa", "a{b}"].map(|id| {
        let id = table.name(id);
        producer(&mut table.wire, &id).0.into()
    });
    // Kafka assigns the matching topics in a later heartbeat.
    let error_only = |answer: &mut Value| {
        answer
            .as_object_mut()
            .unwrap()
            .retain(|field, _| field == "error_code")
    };
    for pattern in PATTERNS {
        let row = format!("the pattern `{pattern}`");
        table.ask(&row, 2.., |_, _| {
            ListTransactionsRequest::default()
                .with_producer_id_filters(producers.to_vec())
                .with_transactional_id_pattern(Some(text(pattern)))
        });
        table.ask_seen(&row, 1.., error_only, |table, _| {
            let member = Consumer::new("one", &table.name("by-pattern"));
            member
                .full_heartbeat("none")
                .with_subscribed_topic_regex(Some(text(pattern)))
        });
    }
}
