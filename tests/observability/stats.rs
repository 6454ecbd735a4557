//! `/v1/overview`, `/v1/cores`, `/v1/group/lag`, and the limits that `ringmain bench` saves.

use std::fs;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::harness::security::{ADMIN, APP, Operation, Peers, Resource};
use crate::harness::{Cluster, wait_equal, wait_for, wait_until};
use crate::http::Http;
use crate::support::calls::LATEST;
use crate::support::{Broker, broker_binary, groups, temp_dir};
use crate::workload::{LAG, RECORD_BYTES, Workload, fall_behind};

fn list(value: &Value) -> &[Value] {
    value
        .as_array()
        .unwrap_or_else(|| panic!("not a list: {value}"))
}

fn is_positive(value: &Value) -> bool {
    value.as_f64() > Some(0.0)
}

fn problem<'a>(overview: &'a Value, kind: &str) -> Option<&'a Value> {
    list(&overview["problems"])
        .iter()
        .find(|it| it["kind"] == kind)
}

#[track_caller]
fn wait_page(http: &Http, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
    wait_for(path, || {
        let page = http.get(path).ok();
        if is_ready(&page) {
            Ok(page)
        } else {
            Err(page.to_string())
        }
    })
}

fn ringmain(line: &str) -> Output {
    Command::new(broker_binary())
        .args(line.split(' '))
        .output()
        .unwrap()
}

#[test]
#[ignore = "gate, release"]
fn any_node_shows_the_whole_cluster_and_what_is_left_of_it() {
    let mut cluster = Cluster::start(&[]);
    cluster.create("orders", &[2, 3, 1], &[]);
    cluster.create("lonely", &[3], &[("min.insync.replicas", "1")]);
    let workload = Workload::start(&cluster.bootstrap(), "orders");
    fall_behind(&cluster, "<b>a group</b>");
    let http = Http::of_node(&cluster[1]);

    let overview = wait_page(&http, "/v1/overview?window_seconds=60", |it| {
        it["hot_topics"][0]["topic"] == "orders"
            && is_positive(&it["hot_topics"][0]["out_bytes_per_second"])
            && list(&it["history"]["in_records_per_second"])
                .last()
                .is_some_and(is_positive)
            && list(&it["history"]["produce_p99_seconds"])
                .iter()
                .any(is_positive)
    });
    assert_eq!(
        (&overview["topics"], &overview["partitions"]),
        (&json!(4), &json!(6))
    );
    let nodes = list(&overview["nodes"]);
    let sum = |key: &str| nodes.iter().filter_map(|it| it[key].as_u64()).sum::<u64>();
    assert_eq!((sum("leaders"), sum("replicas")), (6, 16));
    assert_eq!(
        nodes
            .iter()
            .filter(|it| it["is_controller"] == true)
            .count(),
        1
    );
    for node in nodes {
        assert!(is_positive(&node["stats"]["resident_bytes"]), "{node}");
        assert!(is_positive(&node["stats"]["disk_total_bytes"]), "{node}");
    }
    // Replication is not counted as the clients' traffic.
    let last = |key: &str| {
        list(&overview["history"][key])
            .last()
            .unwrap()
            .as_f64()
            .unwrap()
    };
    let record_bytes = last("in_bytes_per_second") / last("in_records_per_second");
    assert!(record_bytes < 1.1 * RECORD_BYTES as f64, "{record_bytes}");

    let cores = wait_page(&http, "/v1/cores", |it| {
        let cores = list(&it["nodes"][1]["cores"]);
        cores.iter().any(|core| {
            core["hottest"][0]["topic"] == "orders"
                && list(&core["load"]).iter().any(is_positive)
                && list(&core["flush_seconds"]).iter().any(is_positive)
        }) && list(&it["nodes"]).iter().all(|node| {
            is_positive(&node["disk"]["used_bytes_per_second"])
                && is_positive(&node["network"]["used_bytes_per_second"])
        })
    });
    assert_eq!(
        cores["nodes"][1]["disk"]["limit_bytes_per_second"],
        Value::Null
    );

    for node in cluster.up() {
        let path = "/v1/group/lag?id=%3Cb%3Ea%20group%3C%2Fb%3E";
        wait_page(&Http::of_node(node), path, |it| {
            list(&it["lag"]).last() == Some(&json!(LAG))
        });
    }
    let unknown = http.get("/v1/group/lag?id=unknown").ok();
    assert_eq!(unknown, json!({"time_ms": [], "lag": [], "missing": []}));
    drop(workload);

    cluster[3].kill();
    let overview = wait_page(&http, "/v1/overview", |it| {
        let kinds = [
            "node_down",
            "leaderless_partitions",
            "under_replicated_partitions",
        ];
        kinds.iter().all(|kind| problem(it, kind).is_some())
    });
    assert_eq!(overview["health"], "critical");
    assert_eq!(overview["nodes"][2]["state"], "fenced");
    assert!(overview["nodes"][2]["error"].is_string() && overview["nodes"][2]["stats"].is_null());
    assert_eq!(problem(&overview, "node_down").unwrap()["node_id"], 3);
    let leaderless = problem(&overview, "leaderless_partitions").unwrap();
    assert_eq!(leaderless["topic"], "lonely");
    let action = leaderless["action"].as_str().unwrap();
    assert!(action.contains("start broker 3"), "{action}");
    let advised = action.split('`').nth(1).unwrap().strip_prefix("ringmain ");
    let status = ringmain(advised.unwrap());
    assert!(
        String::from_utf8_lossy(&status.stdout).contains("lonely-0"),
        "{status:?}"
    );

    cluster[2].kill();
    let overview = wait_page(&http, "/v1/overview", |it| {
        problem(it, "no_controller").is_some()
    });
    assert!(overview["nodes"][0]["stats"].is_object(), "{overview}");
    assert!(overview["nodes"][1]["error"].is_string(), "{overview}");
    let cores = http.get("/v1/cores").ok();
    let errors: Vec<bool> = list(&cores["nodes"])
        .iter()
        .map(|it| it["error"].is_string())
        .collect();
    assert_eq!(errors, [false, true, true]);
}

#[test]
#[ignore = "gate, release"]
fn pages_name_only_what_the_caller_may_describe() {
    let mut cluster = Cluster::configure(
        1,
        None,
        &[
            ("default.replication.factor", "1"),
            ("min.insync.replicas", "1"),
            ("offsets.topic.replication.factor", "1"),
        ],
    );
    cluster.secure(Peers::TlsAndScram);
    cluster.revive();
    for topic in ["open", "secret"] {
        cluster.create(topic, &[1], &[]);
    }
    let http = Http::of_node(&cluster[1]);
    let (admin, app) = (http.as_user(ADMIN), http.as_user(APP));
    for path in [
        "/v1/overview",
        "/v1/cores",
        "/v1/clients",
        "/v1/group/lag?id=mine",
    ] {
        http.get(path).error(401);
        app.get(path).error(403);
    }
    cluster.run(&format!(
        "acl add --allow User:{APP} --cluster --operation describe"
    ));
    cluster[1].allow(APP, Operation::Read, Resource::Group, "mine");
    cluster[1].allow(APP, Operation::Read, Resource::Topic, "open");
    cluster.wait_visible(APP, "open");
    app.get("/v1/group/lag?id=mine").ok();
    assert_eq!(app.get("/v1/clients").ok()["errors"].to_string(), "[]");
    app.get("/v1/group/lag?id=theirs").error(403);
    for path in ["/v1/overview", "/v1/cores"] {
        wait_until("traffic in both topics", || {
            cluster.write("open", "x");
            cluster.write("secret", "x");
            let is_hot = admin.get(path).text.contains(r#""topic":"secret""#);
            let page = app.get(path).ok().to_string();
            assert!(!page.contains("secret"), "{page}");
            is_hot && page.contains(r#""topic":"open""#)
        });
    }

    let mut wire = cluster[1].wire();
    groups::find_coordinator(&mut wire, "mine");
    for topic in ["open", "secret"] {
        let code = groups::commit(&mut wire, "mine", (-1, ""), topic, (0, 0));
        assert_eq!(code, 0);
    }
    let [open, secret] = ["open", "secret"].map(|it| cluster.offset(it, LATEST));
    let path = "/v1/group/lag?id=mine";
    wait_page(&admin, path, |it| {
        list(&it["lag"]).last() == Some(&json!(open + secret))
    });
    let history = app.get(path).ok();
    let lags = list(&history["lag"]);
    assert_eq!(lags.last(), Some(&json!(open)), "{history}");
    assert!(
        lags.iter().all(|it| it.is_null() || *it == open),
        "{history}"
    );
}

#[test]
#[ignore = "gate, release"]
fn saved_limits_reach_a_running_node_and_a_damaged_file_is_ignored() {
    let mut broker = Broker::start();
    let dir = broker.data_dir().to_owned();
    let bench = |words: &str, dir: &std::path::Path| {
        ringmain(&format!(
            "bench {words} --seconds 0.01 --json --save --data-dir {}",
            dir.display()
        ))
    };
    let report = |output: Output| -> Value {
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    };
    report(bench(
        "disk --bytes 4MiB --block-bytes 4KiB --depth 1",
        &dir,
    ));
    fs::write(dir.join("bench-net.json"), r#"{"bytes_per_second": 1e8}"#).unwrap();
    let http = Http::of_broker(&broker);
    let cores = wait_page(&http, "/v1/cores", |it| {
        is_positive(&it["nodes"][0]["network"]["limit_bytes_per_second"])
    });
    assert_eq!(cores["nodes"][0]["disk"]["source"], "sweep");
    assert_eq!(cores["nodes"][0]["is_loopback"], true);

    let elsewhere = temp_dir();
    let refused = bench("disk", elsewhere.path());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("not a node's data directory"));
    assert_eq!(fs::read_dir(elsewhere.path()).unwrap().count(), 0);

    broker.stop();
    fs::write(dir.join("bench-disk.json"), "{\"bytes_per").unwrap();
    let verified = ringmain(&format!("log verify {}", dir.display()));
    assert!(verified.status.success(), "{verified:?}");
    broker.start_again();
    wait_until("the warning", || {
        broker.stderr().contains("bench-disk.json is ignored")
    });
    let http = Http::of_broker(&broker);
    wait_equal("which limits are known", [false, true], || {
        let node = &http.get("/v1/cores").ok()["nodes"][0];
        ["disk", "network"].map(|it| is_positive(&node[it]["limit_bytes_per_second"]))
    });
}

#[test]
fn a_single_node_is_its_own_controller_and_bad_parameters_are_explained() {
    let broker = Broker::start();
    let http = Http::of_broker(&broker);
    let overview = http.get("/v1/overview?window_seconds=3600").ok();
    assert_eq!(overview["nodes"][0]["is_controller"], true);
    assert!(overview["nodes"][0]["stats"].is_object(), "{overview}");
    assert_eq!(problem(&overview, "no_controller"), None);
    for window in ["0", "3601", "-1", "x"] {
        let error = http
            .get(&format!("/v1/overview?window_seconds={window}"))
            .error(400);
        assert!(
            error["message"]
                .as_str()
                .unwrap()
                .contains("window_seconds"),
            "{error}"
        );
    }
    http.get("/v1/group/lag").error(400);
    wait_until("the history's memory to be reported", || {
        let metrics = http.get("/metrics").text;
        let is_history = |line: &&str| line.starts_with("ringmain_memory_bytes{class=\"history\"}");
        metrics
            .lines()
            .find(is_history)
            .is_some_and(|line| !line.ends_with(" 0"))
    });
}
