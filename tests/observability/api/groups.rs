//! Groups and offset resets.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};

use super::{assert_says, column, create};
use crate::clients;
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::http::Http;

const ODD_ID: &str = "../<b>a&b";
const ODD_QUERY: &str = "id=..%2F%3Cb%3Ea%26b";

fn consumer(cluster: &Cluster, group: &str, settings: &[(&str, &str)]) -> BaseConsumer {
    let mut config = clients::config(&cluster.bootstrap());
    config
        .set("group.id", group)
        .set("enable.auto.commit", "false");
    for (key, value) in settings {
        config.set(*key, *value);
    }
    config.create().unwrap()
}

fn commit(consumer: &BaseConsumer, offsets: &[i64]) {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in (0..).zip(offsets) {
        list.add_partition_offset("jobs", partition, Offset::Offset(*offset))
            .unwrap();
    }
    wait_for("a commit", || consumer.commit(&list, CommitMode::Sync));
}

fn committed(consumer: &BaseConsumer) -> Value {
    let mut list = TopicPartitionList::new();
    list.add_partition_range("jobs", 0, 2);
    let list = consumer.committed_offsets(list, TIMEOUT).unwrap();
    let offsets = list.elements().into_iter().map(|it| match it.offset() {
        Offset::Offset(offset) => json!(offset),
        _ => Value::Null,
    });
    offsets.collect()
}

pub fn list_describe_and_reset(cluster: &Cluster, http: &Http) {
    create(http, json!({"name": "jobs", "partitions": 3}));
    for partition in [0, 1, 2].repeat(4) {
        http.post(
            "/v1/topics/jobs/records",
            json!({"partition": partition, "value": "v"}),
        )
        .ok();
    }
    let odd = consumer(cluster, ODD_ID, &[]);
    commit(&odd, &[1, 3]);
    commit(&consumer(cluster, "behind", &[]), &[0, 0, 1]);
    commit(&consumer(cluster, "done", &[]), &[4, 4, 4]);

    // A coordinator that is still loading is an entry in `errors`.
    wait_equal("the list's errors", json!([]), || {
        http.get("/v1/groups").ok()["errors"].clone()
    });
    let list = http.get("/v1/groups").ok();
    assert_eq!(
        column(&list["items"], "id"),
        json!(["behind", ODD_ID, "done"])
    );
    assert_eq!(column(&list["items"], "lag"), json!([11, 8, 0]));
    assert_eq!(cluster.json("group describe behind")["lag"], 11);
    let done =
        json!({"id": "done", "state": "Empty", "protocol": "classic", "members": 0, "lag": 0});
    assert_eq!(
        http.get("/v1/groups?search=DON").ok(),
        json!({"total": 1, "items": [done], "errors": []})
    );
    let group = http.get(&format!("/v1/group?{ODD_QUERY}")).ok();
    assert_eq!(column(&group["offsets"], "committed"), json!([1, 3, null]));
    assert_eq!(column(&group["offsets"], "lag"), json!([3, 1, 4]));
    assert!(group["coordinator"].is_number(), "{group}");
    http.get("/v1/group?id=none").error(404);

    let reset = |mut body: Value| {
        body["topic"] = json!("jobs");
        http.post(&format!("/v1/group/reset?{ODD_QUERY}"), body)
            .ok()
    };
    for (body, targets) in [
        (json!({"to": "earliest"}), json!([0, 0, 0])),
        (json!({"to": "latest", "partitions": [2, 0]}), json!([4, 4])),
        (json!({"to": "offset", "value": 2}), json!([2, 2, 2])),
        (json!({"to": "time", "value": 0}), json!([0, 0, 0])),
        (json!({"to": "time", "value": i64::MAX}), json!([4, 4, 4])),
        (json!({"to": "shift", "value": 2}), json!([3, 4, 2])),
        (json!({"to": "shift", "value": i64::MIN}), json!([0, 0, 0])),
    ] {
        assert_eq!(
            column(&reset(body.clone())["partitions"], "target"),
            targets,
            "{body}"
        );
    }
    assert_eq!(committed(&odd), json!([1, 3, null]));
    let offsets = json!([{"partition": 0, "offset": 4}, {"partition": 2, "offset": 1}]);
    let outcome = reset(json!({"to": "offsets", "offsets": offsets, "execute": true}));
    assert_eq!(outcome["executed"], true);
    assert_eq!(column(&outcome["partitions"], "current"), json!([1, null]));
    assert_eq!(committed(&odd), json!([4, 3, 1]));
}

pub fn members_of_both_protocols(cluster: &Cluster, http: &Http) {
    for protocol in ["classic", "consumer"] {
        let settings = [
            ("group.protocol", protocol),
            ("group.instance.id", "static"),
            ("client.id", "worker"),
        ];
        let member = consumer(cluster, protocol, &settings);
        member.subscribe(&["jobs"]).unwrap();
        wait_until("an assignment", || {
            member.poll(Duration::from_millis(20));
            member.assignment().unwrap().count() == 3
        });
        let group = http.get(&format!("/v1/group?id={protocol}")).ok();
        assert_eq!(group["protocol"], protocol);
        let described = &group["members"][0];
        assert_eq!(
            [&described["instance_id"], &described["client_id"]],
            ["static", "worker"]
        );
        assert_eq!(
            described["assignment"],
            json!([{"topic": "jobs", "partitions": [0, 1, 2]}])
        );
        assert_eq!(group["offsets"][2]["member_id"], described["id"]);
        let listed = &http.get(&format!("/v1/groups?search={protocol}")).ok()["items"][0];
        assert_eq!(
            json!([listed["protocol"], listed["members"], listed["lag"]]),
            json!([protocol, 1, 12])
        );

        let reset = |execute| {
            let body = json!({"topic": "jobs", "to": "latest", "execute": execute});
            http.post(&format!("/v1/group/reset?id={protocol}"), body)
        };
        assert_eq!(
            column(&reset(false).ok()["partitions"], "target"),
            json!([4, 4, 4])
        );
        assert_says(&reset(true).error(409), "stop its consumers");
        let refused = http.delete(&format!("/v1/group?id={protocol}"));
        assert_says(&refused.error(409), "stop its consumers");
        assert_eq!(committed(&member), json!([null, null, null]));
    }
}
