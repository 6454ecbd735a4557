mod limits;

use kafka_protocol::ResponseError::{self, *};

use super::instances::{INSTANCES_MAX, INSTANCES_PER_CONNECTION_MAX, PushHeader};
use super::latency::{Latency, Requests};
use super::series::{Kind, Point, Push, SERIES_MAX};
use super::*;

const DELTA: Kind = Kind::Sum {
    is_monotonic: true,
    is_delta: true,
};
const CUMULATIVE: Kind = Kind::Sum {
    is_monotonic: true,
    is_delta: false,
};

type Sent<'a> = (&'a str, Kind, &'a [(&'a str, &'a str)], f64);

struct Node {
    metrics: ClientMetrics,
    stored: Arc<Stored>,
    now: Instant,
    bytes_max: usize,
}

impl Node {
    fn new() -> Self {
        let mut node = Self {
            metrics: ClientMetrics::default(),
            stored: Arc::default(),
            now: Instant::now(),
            bytes_max: 32 << 20,
        };
        node.set("all", &[("metrics", "*"), ("interval.ms", "1000")]);
        node
    }

    fn set(&mut self, name: &str, configs: &[(&str, &str)]) {
        let configs = configs
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        Arc::make_mut(&mut self.stored).insert(name.to_owned(), configs.collect());
    }

    fn pass_ms(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
    }

    fn subscribe(&self, client: &Client) -> Result<i32, ResponseError> {
        let subscriptions = self.metrics.subscriptions(&self.stored, 0);
        let assignment = subscriptions.assign(client);
        let verdict = self
            .metrics
            .instances(self.now)
            .subscribe(client, &assignment, self.now);
        verdict.map(|()| assignment.id)
    }

    fn admit(
        &self,
        client: &Client,
        subscription_id: i32,
        is_terminating: bool,
    ) -> Result<(), ResponseError> {
        let header = PushHeader {
            subscription_id,
            is_terminating,
            has_known_compression: true,
            is_too_large: false,
        };
        let subscriptions = self.metrics.subscriptions(&self.stored, 0);
        let assignment = subscriptions.assign(client);
        self.metrics
            .instances(self.now)
            .admit_push(client, &assignment, header, self.now)
    }

    /// Pushes one interval after the previous push.
    fn push(&mut self, client: &Client, points: &[Sent<'_>]) {
        self.pass_ms(1000);
        let subscriptions = self.metrics.subscriptions(&self.stored, 0);
        let assignment = subscriptions.assign(client);
        self.admit(client, assignment.id, false).unwrap();
        let mut push = Push::new(&assignment);
        for &(name, kind, attributes, value) in points {
            let attributes = Vec::from_iter(
                attributes
                    .iter()
                    .map(|it| (it.0.to_owned(), it.1.to_owned())),
            );
            push.add(&Point {
                name,
                kind,
                attributes: &attributes,
                value,
            });
        }
        self.metrics
            .instances(self.now)
            .store(client, push, self.bytes_max, self.now);
    }

    fn push_gauges(&mut self, client: &Client, count: usize) {
        let names = Vec::from_iter((0..count).map(|it| format!("m{it:05}")));
        self.push(
            client,
            &Vec::from_iter(names.iter().map(|it| (&**it, Kind::Gauge, &[][..], 1.0))),
        );
    }

    fn lines(&self, prefix: &str) -> Vec<String> {
        let mut text = String::new();
        self.metrics
            .append_to(&mut text, self.now, &Audience::OWNER);
        let lines = text.lines().filter_map(|it| it.strip_prefix(prefix));
        lines
            .map(|it| it.replace(r#"client_instance_id="1",client_id="c""#, "ID"))
            .collect()
    }

    fn series(&self) -> Vec<String> {
        self.lines("kafka_client_")
    }

    fn dropped(&self) -> series::Dropped {
        self.metrics.instances(self.now).dropped
    }
}

fn client(number: u16) -> Client {
    Client {
        instance_id: number.to_string(),
        client_id: "c".to_owned(),
        principal: "User:alice".to_owned(),
        address: ([10, 0, 0, 1], number).into(),
        software_name: "librdkafka".to_owned(),
        software_version: "2.12.1".to_owned(),
    }
}

fn of_bob(number: u16) -> Client {
    Client {
        principal: "User:bob".to_owned(),
        ..client(number)
    }
}

fn on_another_host(number: u16) -> Client {
    Client {
        address: ([10, 0, 0, 2], number).into(),
        ..client(number)
    }
}

#[test]
fn a_client_gets_the_union_of_its_subscriptions_and_the_shortest_interval() {
    let mut node = Node::new();
    node.set("all", &[("metrics", "b.,a.x.,a."), ("interval.ms", "9000")]);
    node.set(
        "mine",
        &[
            ("metrics", "c"),
            ("interval.ms", "500"),
            ("match", "client_source_port=1"),
        ],
    );
    node.set(
        "java",
        &[("metrics", "*"), ("match", "client_software_name=apache.*")],
    );
    let subscriptions = node.metrics.subscriptions(&node.stored, 0);
    let assignment = subscriptions.assign(&client(1));
    assert_eq!(assignment.metrics, ["a.", "a.x.", "b.", "c"]);
    assert_eq!(assignment.interval_ms, 500);
    let included = ["a", "a.y", "b.", "bb", "cc", "d"].map(|it| assignment.includes(it));
    assert_eq!(included, [false, true, true, false, true, false]);
    assert_eq!(subscriptions.assign(&client(2)).interval_ms, 9000);
}

#[test]
fn only_the_first_and_the_last_push_may_come_early() {
    let (mut node, client) = (Node::new(), &client(1));
    let id = node.subscribe(client).unwrap();
    assert_eq!(node.subscribe(client), Err(ThrottlingQuotaExceeded));
    assert_eq!(node.admit(client, id, false), Ok(()));
    node.pass_ms(998);
    assert_eq!(node.admit(client, id, false), Err(ThrottlingQuotaExceeded));
    node.pass_ms(2);
    assert_eq!(node.admit(client, id, false), Ok(()));
    assert_eq!(node.admit(client, id, true), Ok(()));
    node.pass_ms(1000);
    assert_eq!(node.admit(client, id, true), Err(InvalidRequest));
}

#[test]
fn a_changed_subscription_can_be_fetched_at_once_and_ends_series_that_it_lacks() {
    let (mut node, client) = (Node::new(), &client(1));
    let id = node.subscribe(client).unwrap();
    node.push_gauges(client, 1);
    node.stored = Arc::default();
    assert_eq!(node.admit(client, id, false), Err(UnknownSubscriptionId));
    assert_ne!(node.subscribe(client).unwrap(), id);
    assert_eq!(node.series(), [""; 0]);
    node.push_gauges(client, 1);
    assert_eq!((node.series().len(), node.dropped().unrequested), (0, 1));
}

#[test]
fn another_principal_or_host_changes_nothing_of_an_instance() {
    for other in [of_bob(1), on_another_host(1)] {
        let (mut node, client) = (Node::new(), &client(1));
        let other = &Client {
            client_id: "other".to_owned(),
            ..other
        };
        let id = node.subscribe(client).unwrap();
        node.push(client, &[("a", DELTA, &[], 1.0)]);
        assert_eq!(node.admit(other, id ^ 1, true), Err(UnknownSubscriptionId));
        assert_eq!(node.series(), ["a_total{ID} 1.0"]);
        node.push(client, &[("a", DELTA, &[], 1.0)]);
        assert_eq!(node.series(), ["a_total{ID} 2.0"]);
    }
}

#[test]
fn an_id_that_another_source_has_used_first_still_works() {
    for other in [of_bob(1), on_another_host(1)] {
        let node = Node::new();
        let id = node.subscribe(&other).unwrap();
        assert_eq!(node.admit(&other, id, true), Ok(()));
        assert_eq!(node.subscribe(&client(1)), Ok(id));
        assert_eq!(node.admit(&client(1), id, false), Ok(()));
    }
}

#[test]
fn a_client_whose_address_changes_goes_on_in_series_of_its_own() {
    let mut node = Node::new();
    node.push(&client(1), &[("a", DELTA, &[], 1.0)]);
    (0..2).for_each(|_| node.push(&on_another_host(1), &[("a", DELTA, &[], 2.0)]));
    let moved = r#"a_total{client_instance_id="1~1",client_id="c"} 4.0"#;
    assert_eq!(node.series(), ["a_total{ID} 1.0", moved]);
    node.pass_ms(58_000);
    assert_eq!(node.series(), [moved]);
}

#[test]
fn unchanged_subscriptions_are_reused_and_older_metadata_replaces_none() {
    let mut node = Node::new();
    node.set("all", &[("metrics", "a")]);
    let older = Arc::clone(&node.stored);
    let first = node.metrics.subscriptions(&older, 1);
    node.set("more", &[("metrics", "b")]);
    let second = node.metrics.subscriptions(&node.stored, 2);
    let [before, after] = [&first, &second].map(|it| it.assign(&client(1)).metrics);
    assert_eq!(after, ["a", "b"]);
    assert!(std::ptr::eq(before[0], after[0]));
    assert!(Arc::ptr_eq(&node.metrics.subscriptions(&older, 1), &second));
    node.set("all", &[("metrics", "c")]);
    let third = node.metrics.subscriptions(&node.stored, 3);
    assert_eq!(third.assign(&client(1)).metrics, ["b", "c"]);
}

#[test]
fn deltas_add_up_and_other_values_are_replaced() {
    let (mut node, client) = (Node::new(), &client(1));
    let points: [Sent; 3] = [
        ("org.apache.kafka.a.total", DELTA, &[], 2.0),
        ("b", CUMULATIVE, &[], 2.0),
        ("c", Kind::Gauge, &[], -1e300),
    ];
    node.push(client, &points);
    node.push(client, &points);
    assert_eq!(
        node.series(),
        ["a_total{ID} 4.0", "b_total{ID} 2.0", "c{ID} -1e300"]
    );
    node.push(client, &[("c", Kind::Gauge, &[], f64::NAN)]);
    assert_eq!(node.series(), ["a_total{ID} 4.0"]);
    (0..60).for_each(|_| node.push(client, &[]));
    assert_eq!(node.series(), [""; 0]);
}

#[test]
fn no_push_forges_repeats_or_breaks_a_series() {
    let mut node = Node::new();
    let long = "x".repeat(201);
    node.push(
        &client(1),
        &[
            ("a.b", Kind::Gauge, &[("k", "")], 1.0),
            ("A-b", Kind::Gauge, &[], 2.0),
            ("c.total", Kind::Gauge, &[], 3.0),
            (
                "c",
                DELTA,
                &[("client_id", "x"), ("__name__", "up"), ("client.id", "y")],
                4.0,
            ),
            ("d 1\nringmain_up", Kind::Gauge, &[("9\"", "\"}\\\n")], 5.0),
            ("negative", DELTA, &[], -1.0),
            (&long, Kind::Gauge, &[], 1.0),
            ("", Kind::Gauge, &[], 1.0),
            ("wide", Kind::Gauge, &[("k", "v"); 17], 1.0),
        ],
    );
    let expected = [
        "a_b{ID} 2.0",
        r#"c_total{ID,exported___name__="up",exported_client_id="x"} 4.0"#,
        "c_total_value{ID} 3.0",
        r#"d_1_ringmain_up{ID,exported_9_="\"}\\\n"} 5.0"#,
    ];
    assert_eq!(node.series(), expected);
    assert_eq!(node.dropped().unsupported, 4);
}

#[test]
fn series_expire_after_three_intervals_or_a_minute() {
    for (interval_ms, is_terminating, kept_ms) in [
        ("1000", false, 60_000),
        ("100000", false, 300_000),
        ("100000", true, 60_000),
    ] {
        let mut node = Node::new();
        node.set("all", &[("metrics", "*"), ("interval.ms", interval_ms)]);
        let id = node.subscribe(&client(1)).unwrap();
        node.push_gauges(&client(1), 1);
        if is_terminating {
            node.admit(&client(1), id, true).unwrap();
        }
        node.pass_ms(kept_ms - 1000);
        assert_eq!(node.series().len(), 1, "{kept_ms}");
        node.pass_ms(1000);
        assert_eq!(node.series().len(), 0, "{kept_ms}");
        assert_eq!(node.lines("ringmain_client_instances "), ["0"]);
    }
}

#[test]
fn a_client_has_a_limited_number_of_series() {
    let mut node = Node::new();
    node.push_gauges(&client(1), 20_000);
    assert_eq!(node.series().len(), SERIES_MAX);
    assert_eq!(node.dropped().client_limit as usize, 20_000 - SERIES_MAX);
}

#[test]
fn a_source_that_has_filled_the_node_gives_series_up_to_another() {
    let mut node = Node::new();
    node.bytes_max = 128 << 10;
    (1..=40).for_each(|it| node.push_gauges(&client(it), 100));
    assert!(node.dropped().node_limit > 0);
    node.push_gauges(&of_bob(99), 10);
    let series = node.series();
    assert_eq!(series.iter().filter(|it| it.contains("\"99\"")).count(), 10);
    assert!(series.concat().len() <= node.bytes_max);
}

#[test]
fn instances_are_limited_by_connection_and_shared_among_sources() {
    let node = Node::new();
    let ids = || {
        Vec::from_iter(
            node.metrics
                .instances(node.now)
                .snapshot()
                .iter()
                .map(|it| it.client.instance_id.clone()),
        )
    };
    for number in 0..100 {
        node.subscribe(&Client {
            address: client(0).address,
            ..client(number)
        })
        .unwrap();
    }
    assert_eq!(ids().len(), INSTANCES_PER_CONNECTION_MAX);
    for number in 100..INSTANCES_MAX as u16 + 200 {
        node.subscribe(&client(number)).unwrap();
    }
    node.subscribe(&of_bob(60_000)).unwrap();
    assert_eq!(ids().len(), INSTANCES_MAX);
    assert!(ids().contains(&"60000".to_owned()));
}

#[test]
fn the_latency_is_that_of_the_best_metric_with_values() {
    let mut node = Node::new();
    let mut latency = |points: &[(&str, f64)]| {
        let names = Vec::from_iter(points.iter().map(|it| format!("org.apache.kafka.{}", it.0)));
        let points = names
            .iter()
            .zip(points)
            .map(|(name, it)| (&**name, Kind::Gauge, &[][..], it.1));
        node.push(&client(1), &Vec::from_iter(points));
        node.metrics.instances(node.now).snapshot()[0]
            .pushed
            .latency
    };
    let expected = |requests, mean_seconds, max_seconds| {
        Some(Latency {
            requests,
            mean_seconds,
            max_seconds,
        })
    };
    let (node_mean, fetch_mean) = (
        "consumer.node.request.latency.avg",
        "consumer.fetch.manager.fetch.latency.avg",
    );
    assert_eq!(
        latency(&[(node_mean, f64::NAN), (fetch_mean, 500.0)]),
        expected(Requests::Fetch, 0.5, None)
    );
    assert_eq!(
        latency(&[
            (node_mean, 0.0),
            (node_mean, 100.0),
            (node_mean, 400.0),
            (fetch_mean, 500.0)
        ]),
        expected(Requests::All, 0.25, None)
    );
    assert_eq!(
        latency(&[
            ("producer.request.latency.avg", 2.0),
            ("producer.request.latency.max", 8.0)
        ]),
        expected(Requests::Produce, 0.002, Some(0.008))
    );
    assert_eq!(latency(&[(node_mean, 0.0)]), None);
}

#[test]
fn bootstrap_connections_do_not_count_towards_the_latency() {
    let (mut node, name) = (
        Node::new(),
        "org.apache.kafka.consumer.node.request.latency.avg",
    );
    node.push(
        &client(1),
        &[
            (name, Kind::Gauge, &[("node.id", "-1")], 8000.0),
            (name, Kind::Gauge, &[("node_id", "node--1")], 8000.0),
            (name, Kind::Gauge, &[("node_id", "node-1")], 50.0),
        ],
    );
    let latency = node.metrics.instances(node.now).snapshot()[0]
        .pushed
        .latency;
    assert_eq!(latency.unwrap().mean_seconds, 0.05);
}
