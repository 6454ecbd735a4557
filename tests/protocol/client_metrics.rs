//! Client metrics (KIP-714): what the request table cannot compare with Kafka.

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::compression::compress;
use serde_json::{Value, json};

use crate::quotas;
use crate::support::calls::text;
use crate::support::client_metrics::{NO_CONFIGS, alter, delta, gauge, push_request, subscribe};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings};

const INVALID_RECORD: i16 = 87;
const UNKNOWN_SUBSCRIPTION_ID: i16 = 117;

/// Sends the client's software name, and returns whether the telemetry APIs are advertised.
pub fn introduce(wire: &mut Wire) -> bool {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("tests"))
        .with_client_software_version(text("1.2"));
    let apis = wire.call(3, &request).api_keys;
    let [get, push] = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry]
        .map(|key| apis.iter().any(|it| it.api_key == key as i16));
    assert_eq!(get, push);
    get
}

fn start() -> (Broker, Wire) {
    let broker = Broker::start();
    let mut wire = broker.wire();
    alter(&mut wire, "all", &[("metrics", Some("*"))]);
    (broker, wire)
}

/// Returns the matching metric lines, without their instance ids.
fn lines(broker: &Broker, prefix: &str) -> Vec<String> {
    let page = broker.admin_get("/metrics").1;
    let without_id = |line: &str| match line.split_once("client_instance_id=") {
        Some((before, after)) => format!("{before}{}", after.split_once(',').unwrap().1),
        None => line.to_owned(),
    };
    page.lines()
        .filter(|it| it.starts_with(prefix))
        .map(without_id)
        .collect()
}

#[test]
fn the_apis_are_advertised_while_a_subscription_exists_and_served_afterwards() {
    let mut broker = Broker::start();
    assert!(!introduce(&mut broker.wire()));
    alter(&mut broker.wire(), "all", &[("metrics", Some("*"))]);
    broker.kill_and_restart();
    let mut wire = broker.wire();
    assert!(introduce(&mut wire));
    let request = push_request(&subscribe(&mut wire), gauge("a", &[], 1.0));
    assert_eq!(wire.call(0, &request).error_code, 0);
    assert_eq!(lines(&broker, "kafka_client_").len(), 1);

    alter(&mut wire, "all", NO_CONFIGS);
    assert!(!introduce(&mut broker.wire()));
    assert_eq!(wire.call(0, &request).error_code, UNKNOWN_SUBSCRIPTION_ID);
    let subscription = subscribe(&mut wire);
    assert_eq!(
        (
            subscription.requested_metrics.len(),
            subscription.push_interval_ms
        ),
        (0, 300_000)
    );
    assert_eq!(lines(&broker, "kafka_client_"), [""; 0]);
}

#[test]
fn pushes_on_any_connection_reach_the_metrics_and_the_console() {
    let (broker, mut wire) = start();
    let subscription = subscribe(&mut wire);
    let metrics = [
        gauge("org.apache.kafka.producer.request.latency.avg", &[], 2.5),
        delta(
            "org.apache.kafka.producer.sent.total",
            &[("topic", "a\"b")],
            3.0,
        ),
    ];
    for is_terminating in [false, true] {
        let mut wire = broker.wire();
        introduce(&mut wire);
        let request =
            push_request(&subscription, metrics.concat()).with_terminating(is_terminating);
        assert_eq!(wire.call(0, &request).error_code, 0);
    }
    let expected = [
        r#"kafka_client_producer_request_latency_avg{client_id="ringmain-tests"} 2.5"#,
        r#"kafka_client_producer_sent_total{client_id="ringmain-tests",topic="a\"b"} 6.0"#,
    ];
    assert_eq!(lines(&broker, "kafka_client_"), expected);
    let info = r#"ringmain_client_info{client_id="ringmain-tests",principal="User:ANONYMOUS",address="127.0.0.1",software_name="tests",software_version="1.2"} 1"#;
    assert_eq!(lines(&broker, "ringmain_client_info"), [info]);

    let page = |query: &str| -> Value {
        serde_json::from_str(&broker.admin_get(&format!("/v1/clients?{query}")).1).unwrap()
    };
    let client = &page("search=TESTS&sort=-latency")["items"][0];
    assert_eq!(client["software_version"], "1.2");
    assert_eq!(client["is_closed"], true);
    assert_eq!(
        client["latency"],
        json!({"requests": "produce", "mean_seconds": 0.0025, "max_seconds": null})
    );
    assert_eq!(
        page("search=other"),
        json!({"total": 0, "items": [], "has_subscription": true, "errors": []})
    );
}

#[test]
fn an_empty_push_ends_the_gauges() {
    let (broker, mut wire) = start();
    let subscription = subscribe(&mut wire);
    for (metrics, series) in [(gauge("a", &[], 1.0), 1), (Vec::new(), 0)] {
        let request = push_request(&subscription, metrics).with_terminating(series == 0);
        assert_eq!(wire.call(0, &request).error_code, 0);
        assert_eq!(lines(&broker, "kafka_client_").len(), series);
    }
}

#[test]
fn a_push_is_not_decoded_without_a_subscription() {
    let broker = Broker::start();
    let mut wire = broker.wire();
    let request = push_request(&subscribe(&mut wire), vec![0xff; 9]);
    assert_eq!(wire.call(0, &request).error_code, 0);
}

#[test]
fn decoding_counts_towards_the_request_quota() {
    let broker = Settings::default().config("quota.window.num = 1").start();
    let mut wire = broker.wire();
    alter(&mut wire, "all", &[("metrics", Some("*"))]);
    let metric = gauge("a", &[("k", "v")], 1.0);
    let plain = metric.repeat((1 << 20) / metric.len());
    let packed = compress(Compression::Zstd, &plain[..]).unwrap();
    let request = push_request(&subscribe(&mut wire), packed)
        .with_compression_type(Compression::Zstd.code() as i8);
    // A burst of 2 ms: more than the request takes on its core, and less than on the worker.
    quotas::set(&broker, "user", "request_percentage", 0.2);
    let response = wire.call(0, &request);
    assert_eq!(response.error_code, 0);
    assert!(response.throttle_time_ms > 0);
}

#[test]
fn every_compression_is_read_and_its_bomb_is_refused() {
    let (broker, mut wire) = start();
    for compression in [
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        let metric = gauge("codec", &[], compression.code().into());
        let bomb = metric.repeat((8 << 20) / metric.len());
        for (plain, expected) in [(bomb, INVALID_RECORD), (metric, 0)] {
            let packed = compress(compression, &plain[..]).unwrap();
            let request = push_request(&subscribe(&mut wire), packed)
                .with_compression_type(compression.code() as i8);
            assert_eq!(
                wire.call(0, &request).error_code,
                expected,
                "{compression:?}"
            );
        }
        let series = format!(
            r#"kafka_client_codec{{client_id="ringmain-tests"}} {}.0"#,
            compression.code()
        );
        assert!(
            lines(&broker, "kafka_client_").contains(&series),
            "{compression:?}"
        );
    }
}

#[test]
fn series_beyond_the_limit_are_counted_and_those_without_labels_stay() {
    let (broker, mut wire) = start();
    let mut metrics =
        Vec::from_iter((0..3000).map(|it| gauge("lag", &[("partition", &it.to_string())], 1.0)));
    metrics.push(gauge("whole", &[], 1.0));
    let request = push_request(&subscribe(&mut wire), metrics.concat());
    assert_eq!(wire.call(0, &request).error_code, 0);
    assert_eq!(lines(&broker, "kafka_client_").len(), 2000);
    assert_eq!(lines(&broker, "kafka_client_whole").len(), 1);
    let dropped = r#"ringmain_client_dropped_points_total{reason="client_limit"} 1001"#;
    assert_eq!(lines(&broker, dropped).len(), 1);
}

#[test]
#[ignore = "gate"] // It needs promtool.
fn prometheus_reads_the_metrics_whatever_a_client_names_them() {
    let (broker, mut wire) = start();
    let long = "ö".repeat(500);
    let texts = [
        "a",
        "A",
        "a.total",
        "a_total",
        "a.count",
        "__name__",
        "le",
        "client_id",
        "0",
        "\n# TYPE",
        "\"}\\",
        "\0\r\u{202e}",
        "",
        &long,
    ];
    // The same names have another type for each client.
    for metric in [gauge, delta] {
        let pairs = texts
            .iter()
            .flat_map(|first| texts.map(|second| (*first, second)));
        let metrics = pairs.flat_map(|(first, second)| {
            [
                metric(first, &[(second, "x")], f64::MAX),
                metric("both", &[(first, second), (second, first)], 1e-300),
            ]
            .concat()
        });
        let request = push_request(&subscribe(&mut wire), metrics.collect());
        assert_eq!(wire.call(0, &request).error_code, 0);
    }
    let page = broker.admin_get("/metrics").1;
    let mut series = Vec::from_iter(
        page.lines()
            .filter(|it| it.starts_with("kafka_client_"))
            .map(|it| it.rsplit_once(' ').unwrap().0),
    );
    let count = series.len();
    series.sort_unstable();
    series.dedup();
    assert!(
        count > 200 && series.len() == count,
        "{} of {count} series differ",
        series.len()
    );

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &page).unwrap();
    let mut promtool = std::process::Command::new("promtool");
    let output = promtool
        .args(["check", "metrics"])
        .stdin(file.reopen().unwrap())
        .output()
        .unwrap();
    let complaints = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(complaints, "");
}
