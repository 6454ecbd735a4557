//! A node uses as many cores as its load needs.

mod limits;

use std::thread;
use std::time::{Duration, Instant};

use rdkafka::Message;
use rdkafka::consumer::BaseConsumer;
use serde_json::{Value, json};

use crate::clients;
use crate::harness::{Cluster, TIMEOUT, wait_equal};
use crate::support::batch::Batch;
use crate::support::calls::{PRODUCE_BY_NAME, describe_topic, produce_ok, produce_request};
use crate::support::wire::Wire;

const PARTITIONS: i32 = 48;

fn status(cluster: &Cluster, node: i32) -> Value {
    crate::health::page(&cluster[node], "/v1/status")
}

/// A producer that sends one request to each leader, as Java's does, and tolerates no error. librdkafka consumes.
struct Application {
    cluster: Cluster,
    leaders: Vec<(Wire, Vec<i32>)>,
    consumer: BaseConsumer,
    rounds: i32,
    /// The minimum size of a value.
    value_bytes: usize,
}

impl Application {
    fn start(nodes: i32, shards: u32, more: &[(&str, &str)]) -> Self {
        Self::start_with(nodes, shards, more, |_| ())
    }

    fn start_with(
        nodes: i32,
        shards: u32,
        more: &[(&str, &str)],
        prepare: impl FnOnce(&mut Cluster),
    ) -> Self {
        let shards = shards.to_string();
        let settings = [
            ("ringmain.shards", &*shards),
            ("ringmain.commit.log.bytes", "16777216"),
            ("broker.session.timeout.ms", "20000"),
            ("replica.lag.time.max.ms", "30000"),
        ];
        let mut cluster = Cluster::configure(nodes, None, &[&settings, more].concat());
        prepare(&mut cluster);
        cluster.revive();
        cluster.run(&format!(
            "topic create t -p {PARTITIONS} -r {nodes} --config min.insync.replicas=1"
        ));
        let leaders = cluster.up().map(|node| {
            let mut wire = node.wire();
            wait_equal("the partitions", PARTITIONS as usize, || {
                describe_topic(&mut wire, "t").partitions.len()
            });
            let all = describe_topic(&mut wire, "t").partitions;
            let own = all.iter().filter(|it| it.leader_id.0 == node.id);
            (wire, own.map(|it| it.partition_index).collect())
        });
        Self {
            leaders: leaders.collect(),
            consumer: clients::consumer(&cluster.bootstrap(), "t", PARTITIONS),
            cluster,
            rounds: 0,
            value_bytes: 0,
        }
    }

    /// One record for each partition.
    fn round(&mut self) {
        let value = self.rounds.to_string() + &" ".repeat(self.value_bytes);
        let batch = Batch::of(&[&value]).producer(1, 0, self.rounds).build();
        for (wire, partitions) in &mut self.leaders {
            let mut request = produce_request("t", 0, -1, batch.clone());
            let data = &mut request.topic_data[0].partition_data;
            *data = partitions
                .iter()
                .map(|it| data[0].clone().with_index(*it))
                .collect();
            for it in &wire.call(PRODUCE_BY_NAME, &request).responses[0].partition_responses {
                assert_eq!((it.error_code, it.base_offset), (0, self.rounds.into()));
            }
        }
        clients::consume(&self.consumer, PARTITIONS as usize, TIMEOUT, |it| {
            assert_eq!(it.payload(), Some(value.as_bytes()))
        });
        self.rounds += 1;
        // A light load, also for a debug build.
        thread::sleep(Duration::from_millis(60));
    }

    #[track_caller]
    fn run_until(&mut self, is_reached: impl Fn(&mut Self) -> bool) {
        let end = Instant::now() + 2 * TIMEOUT;
        while !is_reached(self) {
            assert!(Instant::now() < end, "{}", status(&self.cluster, 1));
            (0..10).for_each(|_| self.round());
        }
    }

    /// Whether each node appends on exactly `cores` cores.
    fn runs_on(&mut self, cores: usize) -> bool {
        let appended = |cluster: &Cluster| -> Vec<Value> {
            cluster
                .up()
                .map(|it| status(cluster, it.id)["shards"].take())
                .collect()
        };
        let before = appended(&self.cluster);
        // A follower has appended each round's records by its end.
        self.round();
        before
            .iter()
            .zip(appended(&self.cluster))
            .all(|(old, new)| {
                let shards = 0..old.as_array().unwrap().len();
                shards
                    .filter(|it| old[it]["appended_records"] != new[it]["appended_records"])
                    .count()
                    == cores
            })
    }

    /// Returns the metric's growth per record, summed over all nodes.
    fn count(&mut self, metric: &str) -> f64 {
        const ROUNDS: i32 = 25;
        let sum = |cluster: &Cluster| cluster.up().map(|it| it.metric(metric)).sum::<f64>();
        let before = sum(&self.cluster);
        (0..ROUNDS).for_each(|_| self.round());
        (sum(&self.cluster) - before) / f64::from(ROUNDS * PARTITIONS)
    }
}

fn packs_and_spreads(nodes: i32, shards: u32) {
    let mut alone = Application::start(nodes, 1, &[]);
    alone.run_until(|it| it.rounds > 0);
    let fsyncs_alone = alone.count("flushes_total");
    drop(alone);

    let window = ("ringmain.placement.window.ms", "2000");
    let mut application = Application::start(nodes, shards, &[window]);
    application.run_until(|it| it.runs_on(1));
    // Connections and replication streams follow.
    application.run_until(|it| it.count("cross_core_messages_total") == 0.0);
    let (fsyncs, wakeups) = (
        application.count("flushes_total"),
        application.count("core_wakeups_total"),
    );
    assert!(
        fsyncs <= 2.0 * fsyncs_alone,
        "{fsyncs} against {fsyncs_alone}"
    );
    assert!(wakeups <= 1.0, "{wakeups}");
    // A new connection starts on the host core.
    for _ in 0..2 {
        application.leaders[0].0 = application.cluster[1].wire();
        application.round();
        assert_eq!(application.count("cross_core_messages_total"), 0.0);
    }
    let node = &application.cluster[1];
    assert_eq!(
        status(&application.cluster, 1)["cores_in_use"]["cores"],
        json!([0])
    );
    assert_eq!(node.metric("core_in_use"), 1.0);

    application
        .cluster
        .run("config set ringmain.placement.cores.min=all");
    application.run_until(|it| it.runs_on(shards as usize));
    assert!(application.count("flushes_total") > 2.0 * fsyncs_alone);
}

#[test]
#[ignore = "gate, release"]
fn a_light_load_on_32_shards_costs_the_fsyncs_of_one() {
    packs_and_spreads(1, 32);
}

#[test]
#[ignore = "long"]
fn so_does_one_with_three_replicas_on_8_shards() {
    packs_and_spreads(3, 8);
}

#[test]
#[ignore = "gate, release"]
fn packing_keeps_pins_and_pools_and_refuses_no_producer() {
    // 400 producers for each core.
    let settings = [
        ("ringmain.producer.state.bytes", "153600"),
        ("ringmain.placement.pinned", "t-0:4"),
        ("ringmain.pool.p.cores", "5"),
    ];
    let mut application = Application::start(1, 6, &settings);
    application.run_until(|it| it.runs_on(2));
    let in_use = |it: &Application| status(&it.cluster, 1)["cores_in_use"]["cores"].clone();
    assert_eq!(in_use(&application), json!([0, 4, 5]));

    // More producers in one request than one core's budget allows.
    const PRODUCERS: i64 = 20;
    let mut request = produce_request("t", 0, -1, Default::default());
    let data = &mut request.topic_data[0].partition_data;
    let empty = data.remove(0);
    for producer in 2..2 + PRODUCERS {
        let batch = empty
            .clone()
            .with_records(Some(Batch::of(&["new"]).producer(producer, 0, 0).build()));
        data.extend((0..PARTITIONS).map(|it| batch.clone().with_index(it)));
    }
    let response = application.leaders[0].0.call(PRODUCE_BY_NAME, &request);
    assert!(
        response.responses[0]
            .partition_responses
            .iter()
            .all(|it| it.error_code == 0)
    );
    wait_equal("the cores in use", json!([0, 1, 2, 3, 4, 5]), || {
        in_use(&application)
    });

    // The offsets topic's three partitions were never packed.
    wait_equal("the cores with partitions of the topic", 5, || {
        let status = status(&application.cluster, 1);
        let shards = status["shards"].as_array().unwrap().iter();
        shards
            .filter(|it| it["partitions"].as_u64() > Some(3))
            .count()
    });

    application.cluster[1].kill();
    application.cluster.revive();
    let mut wire = application.cluster[1].wire();
    for partition in 0..PARTITIONS {
        wait_equal("the leader", 1, || {
            describe_topic(&mut wire, "t").partitions[partition as usize]
                .leader_id
                .0
        });
        let offset = produce_ok(&mut wire, "t", partition, Batch::of(&["last"]).build());
        assert_eq!(offset, i64::from(application.rounds) + PRODUCERS);
    }
}
