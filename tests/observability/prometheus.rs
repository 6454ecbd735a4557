//! The dashboard and the alert rules of `packaging/monitoring`, against a real Prometheus.

pub mod server;

use std::fs;

use fancy_regex::Regex;
use serde_json::Value;

use crate::harness::{Cluster, wait_for};
use crate::http::Http;
use crate::support::Settings;
use crate::workload::{Workload, fall_behind};
use server::{Prometheus, promtool};

const DASHBOARD: &str = include_str!("../../packaging/monitoring/grafana-dashboard.json");
const ALERTS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/packaging/monitoring/alerts.yml"
);
const ALERT_CASES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/observability/prometheus/alert_cases.yml"
);

/// A query that must give data, with these labels on every series.
#[derive(Debug)]
struct Expectation {
    query: String,
    labels: Vec<String>,
}

fn captures(pattern: &str, text: &str) -> Vec<String> {
    let pattern = Regex::new(pattern).unwrap();
    let found = pattern.captures_iter(text);
    found.map(|it| it.unwrap()[1].to_owned()).collect()
}

/// The query itself, and each of its selectors with the labels that it matches or is grouped by.
fn expectations(query: &str, shown_labels: Vec<String>) -> Vec<Expectation> {
    let query = query
        .replace("$job", "ringmain")
        .replace("$instance", ".*")
        .replace("$__rate_interval", "1m");
    let groups = captures(r"\bby \(([^)]*)\)", &query);
    let selectors = captures(r"(?:^|[ (])((?:ringmain_\w+|up\b)(?:\{[^}]*\})?)", &query);
    assert!(!selectors.is_empty(), "no metric in {query}");
    let of_selector = |selector: String| {
        let mut labels = captures(r"(\w+)(?:=|!=|=~|!~)\x22", &selector);
        labels.extend(
            groups
                .iter()
                .flat_map(|it| it.split(", "))
                .map(str::to_owned),
        );
        let query = selector;
        Expectation { query, labels }
    };
    let mut all: Vec<_> = selectors.into_iter().map(of_selector).collect();
    let labels = shown_labels;
    all.push(Expectation { query, labels });
    all
}

fn dashboard_expectations() -> Vec<Expectation> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let mut all = Vec::new();
    let mut queries = 0;
    for panel in dashboard["panels"].as_array().unwrap() {
        let targets = panel["targets"].as_array().map_or(&[][..], Vec::as_slice);
        assert_eq!(targets.is_empty(), panel["type"] == "row", "{panel}");
        for target in targets {
            let legend = captures(r"\{\{(\w+)\}\}", target["legendFormat"].as_str().unwrap());
            all.extend(expectations(target["expr"].as_str().unwrap(), legend));
            queries += 1;
        }
    }
    assert_eq!(queries, DASHBOARD.matches("\"expr\"").count());
    let variables = dashboard["templating"]["list"].as_array().unwrap();
    for variable in variables.iter().filter(|it| it["type"] == "query") {
        let query = variable["query"].as_str().unwrap();
        let selector = &captures(r"^label_values\((.*), \w+\)$", query)[0];
        all.extend(expectations(selector, captures(r"(\w+)\)$", query)));
    }
    all
}

/// A healthy cluster fires no alert, so each comparison is also run with `bool`, which keeps all series.
fn alert_expectations(prometheus: &Prometheus) -> Vec<Expectation> {
    let rules = prometheus.rules();
    let written = fs::read_to_string(ALERTS).unwrap();
    assert_eq!(rules.len(), written.matches("- alert:").count());
    let comparison = Regex::new(" (>|<|==) ").unwrap();
    let mut all = Vec::new();
    for rule in rules {
        let query = rule["query"].as_str().unwrap();
        prometheus.query(query);
        let labels = captures(r"\$labels\.(\w+)", &rule["annotations"].to_string());
        all.extend(expectations(
            &comparison.replace_all(query, " $1 bool "),
            labels,
        ));
    }
    all
}

#[test]
#[ignore = "gate, release"] // It needs prometheus and promtool.
fn every_query_of_the_dashboard_and_the_alerts_finds_its_data() {
    let cluster = Cluster::start(&[("ringmain.schema.registry.listen", "127.0.0.1:0")]);
    let nodes: Vec<Http> = cluster.up().map(Http::of_node).collect();
    let prometheus = Prometheus::start(nodes.iter().map(|it| it.address.as_str()), ALERTS);
    cluster.create("orders", &[1, 2, 3], &[]);
    let _workload = Workload::start(&cluster.bootstrap(), "orders");
    fall_behind(&cluster, "a \"group\"\\\n<b>");
    cluster.run("consume backlog --share-group workers --from start --follow --count 1");
    cluster.create("small", &[1, 2, 3], &[("max.message.bytes", "100")]);
    assert_ne!(cluster[1].produce("small", -1, 10_000, &"x".repeat(200)), 0);
    let source = Settings::default().start();
    cluster.run(&format!("link create old --source {}", source.bootstrap()));

    let mut all = dashboard_expectations();
    all.extend(alert_expectations(&prometheus));
    for expected in all {
        wait_for(&format!("data for {expected:?}"), || {
            let series = prometheus.query(&expected.query);
            let has_labels = |it: &Value| {
                expected
                    .labels
                    .iter()
                    .all(|name| it["metric"][name].is_string())
            };
            let has_data = series.iter().any(|it| it["value"][1] != "NaN");
            if has_data && series.iter().all(has_labels) {
                Ok(())
            } else {
                Err(series)
            }
        });
    }
    let lag = prometheus.query("ringmain_group_lag_records");
    assert!(
        lag.iter()
            .any(|it| it["metric"]["group"] == "a \"group\"\\\n<b>")
    );

    for node in &nodes {
        let verdict = promtool(&["check", "metrics"], &node.get("/metrics").text);
        assert_eq!(verdict, (true, String::new()));
    }
}

#[test]
#[ignore = "gate, release"] // It needs prometheus and promtool.
fn the_alert_rules_are_valid_and_fire() {
    for arguments in [["check", "rules", ALERTS], ["test", "rules", ALERT_CASES]] {
        let (is_ok, output) = promtool(&arguments, "");
        assert!(is_ok && output.contains("SUCCESS"), "{output}");
    }
}
