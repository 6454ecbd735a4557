//! A list of groups that is too long to be described as a whole.

use serde_json::json;

use super::column;
use crate::harness::wait_equal;
use crate::http::Http;
use crate::support::calls::create_topic;
use crate::support::groups::{Consumer, commit, find_coordinator};
use crate::support::{Broker, Settings};

/// Each has the offsets of at most 128 groups.
fn offset_fetches(broker: &Broker) -> u64 {
    let body = broker.admin_get("/metrics").1;
    let lines = body
        .lines()
        .filter(|it| it.starts_with("ringmain_requests_total{"));
    let lines = lines.filter(|it| it.contains(r#"api="OffsetFetch""#));
    lines
        .map(|it| it.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
        .sum()
}

#[test]
fn a_page_describes_only_its_own_groups() {
    let broker = Settings::default()
        .config("group.consumer.session.timeout.ms = 600000")
        .start();
    let (mut wire, http) = (broker.wire(), Http::of_broker(&broker));
    create_topic(&mut wire, "jobs", 1);
    create_topic(&mut wire, "rare", 1);
    for _ in 0..3 {
        http.post(
            "/v1/topics/jobs/records",
            json!({"partition": 0, "value": "v"}),
        )
        .ok();
    }
    find_coordinator(&mut wire, "uncommitted");
    let join = Consumer::new("member", "uncommitted").full_heartbeat("jobs");
    assert_eq!(wire.call(1, &join).error_code, 0);
    for number in 0..140 {
        let (topic, offset) = match number {
            70 => ("jobs", 2),
            90 => ("jobs", 1),
            99 => ("rare", 0),
            _ => ("jobs", 3),
        };
        let group = format!("g{number:03}");
        wait_equal("a commit", 0, || {
            commit(&mut wire, &group, (-1, ""), topic, (0, offset))
        });
    }
    for (query, total, ids, lags) in [
        ("", 141, json!(["uncommitted", "g090"]), json!([3, 2])),
        ("&offset=2", 141, json!(["g070", "g000"]), json!([1, 0])),
        ("&sort=lag", 141, json!(["g000", "g001"]), json!([0, 0])),
        (
            "&sort=-members",
            141,
            json!(["uncommitted", "g000"]),
            json!([3, 0]),
        ),
        (
            "&sort=-id",
            141,
            json!(["uncommitted", "g139"]),
            json!([3, 0]),
        ),
        ("&search=g", 140, json!(["g090", "g070"]), json!([2, 1])),
        (
            "&topic=jobs",
            140,
            json!(["uncommitted", "g090"]),
            json!([3, 2]),
        ),
        ("&topic=rare", 1, json!(["g099"]), json!([0])),
    ] {
        // The page is the same before and after the groups are measured.
        wait_equal("the requests for a page", 1, || {
            let before = offset_fetches(&broker);
            let page = http.get(&format!("/v1/groups?limit=2{query}")).ok();
            assert_eq!(page["total"], total, "{query}");
            assert_eq!(column(&page["items"], "id"), ids, "{query}");
            assert_eq!(column(&page["items"], "lag"), lags, "{query}");
            offset_fetches(&broker) - before
        });
    }
}
