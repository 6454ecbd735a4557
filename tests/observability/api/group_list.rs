//! A list of groups that is too long to be described as a whole.

use kafka_protocol::messages::FindCoordinatorRequest;
use serde_json::{Value, json};

use super::{column, create};
use crate::harness::security::{ADMIN, APP, Operation, Peers, Resource};
use crate::harness::{Cluster, wait_equal};
use crate::http::Http;
use crate::support::Settings;
use crate::support::calls::{create_topic, text};
use crate::support::groups::{Consumer, commit, find_coordinator};

/// Counts the node's OffsetFetch requests. Each covers at most 128 groups.
fn offset_fetches(node: &Http) -> u64 {
    crate::support::request_count(&node.get("/metrics").text, "OffsetFetch")
}

/// Waits until a page has this total, these ids and these lags, and takes one OffsetFetch on all `nodes` together.
fn wait_page(user: &Http, nodes: &[&Http], query: &str, expected: Value) {
    let fetches = || nodes.iter().copied().map(offset_fetches).sum::<u64>();
    wait_equal(query, (expected, 1), || {
        let before = fetches();
        let page = user.get(&format!("/v1/groups?{query}")).ok();
        let (ids, lags) = (column(&page["items"], "id"), column(&page["items"], "lag"));
        (json!([page["total"], ids, lags]), fetches() - before)
    });
}

#[test]
#[ignore = "gate, release"]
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
        wait_page(
            &http,
            &[&http],
            &format!("limit=2{query}"),
            json!([total, ids, lags]),
        );
    }
}

#[test]
#[ignore = "gate, release"]
fn the_groups_of_all_nodes_are_ranked_by_the_topics_that_the_user_may_describe() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(Peers::PlainAndTls);
    cluster.revive();
    let admins = [1, 2, 3].map(|id| Http::of_node(&cluster[id]).as_user(ADMIN));
    let (admin, app) = (&admins[0], Http::of_node(&cluster[1]).as_user(APP));
    for name in ["mine", "secret"] {
        create(admin, json!({"name": name}));
    }
    for name in ["mine", "secret", "secret"] {
        let record = json!({"partition": 0, "value": "v"});
        admin
            .post(&format!("/v1/topics/{name}/records"), record)
            .ok();
    }
    cluster[1].allow(APP, Operation::Read, Resource::Group, "*");
    cluster[1].allow(APP, Operation::Read, Resource::Topic, "mine");
    cluster.wait_visible(APP, "mine");
    let mut wires = [1, 2, 3].map(|id| cluster[id].wire());
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g000")]);
    wait_equal("a coordinator", 0, || {
        wires[0].call(4, &find).coordinators[0].error_code
    });
    for number in 0..130 {
        let (topic, offset) = match number {
            // One for each partition of the offsets topic.
            70..=72 => ("secret", 0),
            90 => ("mine", 0),
            _ => ("mine", 1),
        };
        let group = format!("g{number:03}");
        wait_equal("a commit", true, || {
            wires
                .iter_mut()
                .any(|it| commit(it, &group, (-1, ""), topic, (0, offset)) == 0)
        });
    }
    let nodes = admins.each_ref();
    wait_page(admin, &nodes, "limit=1", json!([130, ["g070"], [2]]));
    wait_page(&app, &nodes, "limit=1", json!([130, ["g090"], [1]]));
    wait_page(
        &app,
        &nodes,
        "limit=1&topic=mine",
        json!([127, ["g090"], [1]]),
    );
    app.get("/v1/groups?topic=secret").error(403);
}
