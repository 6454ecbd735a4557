//! `ringmain bench` with several brokers, leader changes and broken connections.

use std::process::{Child, Command, Output, Stdio};

use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::RDKafkaApiKey::{Fetch, ListOffsets, Produce};
use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR__TRANSPORT as DISCONNECT,
    RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION as NOT_LEADER,
    RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED as NOT_AUTHORIZED,
};
use ringmain_client::Cluster;
use ringmain_client::connector::Connector;
use ringmain_client::topics::LATEST;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;

use crate::support::calls::create_topic;
use crate::support::{Broker, broker_binary, lacks_own_process, wait_equal, wait_for, wait_until};

const TOPIC: &str = "ringmain-bench";
const FILL: &str = "produce --records 60 --batch-bytes 1";
/// Slow enough to be paused in its first half.
const PACED: &str = "end-to-end --records 300 --rate 100";

/// Three brokers, which lead four, one and one partitions.
fn cluster() -> (MockCluster<'static, DefaultProducerContext>, String) {
    let mock = MockCluster::new(3).unwrap();
    // From these versions on, the mock adds leader hints, and assumes that there is a leader.
    for (api, version) in [(Produce, 10), (Fetch, 12)] {
        mock.apiversion(api, Some(0), Some(version - 1)).unwrap();
    }
    mock.create_topic(TOPIC, 6, 3).unwrap();
    for (partition, leader) in (0..).zip([1, 1, 1, 1, 2, 3]) {
        mock.partition_leader(TOPIC, partition, Some(leader))
            .unwrap();
    }
    let first = mock
        .bootstrap_servers()
        .split(',')
        .next()
        .unwrap()
        .to_owned();
    (mock, first)
}

/// A running benchmark, killed if the test fails first.
struct Bench(Option<Child>);

impl Bench {
    fn start(at: &str, words: &str) -> Self {
        let mut command = Command::new(broker_binary());
        command.arg("bench").args(words.split(' '));
        command.args(["--bootstrap", at, "--json"]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        Self(Some(command.spawn().unwrap()))
    }

    fn pid(&self) -> Pid {
        Pid::from_child(self.0.as_ref().unwrap())
    }

    fn pause(&self) {
        kill_process(self.pid(), Signal::STOP).unwrap();
        let states = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(self.pid()), states).unwrap();
    }

    fn resume(&self) {
        kill_process(self.pid(), Signal::CONT).unwrap();
    }

    #[track_caller]
    fn wait(mut self, code: i32) -> Output {
        let output = self.0.take().unwrap().wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        output
    }

    #[track_caller]
    fn report(self) -> Value {
        serde_json::from_slice(&self.wait(0).stdout).unwrap()
    }

    #[track_caller]
    fn error(self) -> String {
        String::from_utf8(self.wait(1).stderr).unwrap()
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The number of records in the topic.
fn stored(at: &str) -> i64 {
    stored_in(at, &[0, 1, 2, 3, 4, 5])
}

fn stored_in(at: &str, partitions: &[i32]) -> i64 {
    let mut cluster = Cluster::connect(at, &Connector::default()).unwrap();
    let topic = cluster.topic(TOPIC).unwrap();
    let ends = cluster.offsets(&topic, partitions, LATEST, false);
    ends.unwrap().into_values().map(Result::unwrap).sum()
}

/// Returns a [`PACED`] run that is paused with at least half of its records still to send. A run that got further is
/// repeated on a new cluster.
fn paused_run<C>(start: impl Fn() -> (C, String), options: &str) -> (C, String, Bench) {
    wait_for("a pause in the first half of a run", || {
        let (cluster, at) = start();
        let bench = Bench::start(&at, format!("{PACED} {options}").trim_end());
        wait_until("records arrive", || stored(&at) > 0);
        bench.pause();
        match stored(&at) {
            ..=150 => Ok((cluster, at, bench)),
            records => Err(records),
        }
    })
}

#[test]
#[ignore = "gate, release"]
fn any_number_of_connections_covers_all_leaders_once() {
    for connections in [1, 2, 3, 6] {
        let (_mock, at) = cluster();
        for words in [FILL, "consume", "end-to-end --records 60"] {
            let words = format!("{words} --connections {connections}");
            let report = Bench::start(&at, &words).report();
            assert_eq!(report["records"], 60, "{words}");
            assert_eq!(report["retries"], 0, "{words}");
        }
        assert_eq!(stored(&at), 120);
    }
}

#[test]
fn a_keyed_request_is_split_among_the_leaders_and_retried_in_part() {
    let (mock, at) = cluster();
    mock.request_errors(Produce, &[NOT_LEADER]);
    let words = "produce --keys 1000 --batch-bytes 64KiB --records 300 --connections 2";
    let report = Bench::start(&at, words).report();
    assert_eq!(report["records"], stored(&at));
    assert!(report["retries"].as_u64() > Some(0), "{report}");
}

#[test]
#[ignore = "gate, release"]
fn a_retried_batch_counts_once_with_the_latency_of_all_attempts() {
    // Small requests are coalesced, and large ones are written directly.
    for size in ["100", "100KiB"] {
        let (mock, at) = cluster();
        mock.request_errors(Produce, &[NOT_LEADER; 3]);
        let words = format!("produce --records 1 --batch-bytes 1 --record-size {size}");
        let produced = Bench::start(&at, &words).report();
        assert_eq!(stored(&at), 1);
        mock.request_errors(ListOffsets, &[NOT_LEADER, DISCONNECT]);
        mock.request_errors(Fetch, &[NOT_LEADER, DISCONNECT, NOT_LEADER]);
        let consumed = Bench::start(&at, "consume").report();
        for (report, lost) in [(produced, 0), (consumed, 1)] {
            assert_eq!(report["records"], 1, "{report}");
            assert_eq!(report["retries"], 3, "{report}");
            assert_eq!(report["lost_connections"], lost, "{report}");
            assert_eq!(report["latency_ms"]["count"], 1, "{report}");
            assert!(
                report["latency_ms"]["max"].as_f64() >= Some(300.0),
                "{report}"
            );
        }
    }
}

#[test]
#[ignore = "gate, release"]
fn only_the_batches_of_a_moved_or_leaderless_partition_are_repeated() {
    let (mock, at, bench) = paused_run(cluster, "--batches-per-request 3");
    mock.partition_leader(TOPIC, 0, Some(2)).unwrap();
    mock.partition_leader(TOPIC, 1, None).unwrap();
    bench.resume();
    wait_equal("the records of the partitions with a leader", 250, || {
        stored_in(&at, &[0, 2, 3, 4, 5])
    });
    mock.partition_leader(TOPIC, 1, Some(3)).unwrap();
    let report = bench.report();
    assert_eq!(report["records"], 300);
    assert_eq!(report["latency_ms"]["count"], 100);
    assert_eq!(report["end_to_end_ms"]["count"], 300);
    assert!(report["retries"].as_u64() > Some(0), "{report}");
    assert_eq!(stored(&at), 300);
}

#[test]
#[ignore = "gate, release"]
fn a_run_outlives_its_bootstrap_broker() {
    let (mock, _, bench) = paused_run(cluster, "--producers 3 --consumers 3");
    mock.broker_down(1).unwrap();
    for partition in 0..4 {
        mock.partition_leader(TOPIC, partition, Some(2 + partition % 2))
            .unwrap();
    }
    bench.resume();
    let report = bench.report();
    assert_eq!(report["records"], 300);
    assert_eq!(report["end_to_end_ms"]["count"], 300);
    assert!(report["lost_connections"].as_u64() >= Some(2), "{report}");
}

#[test]
#[ignore = "gate, release"]
fn a_run_outlives_a_broker_restart() {
    if lacks_own_process("a_run_outlives_a_broker_restart") {
        return;
    }
    let start = || {
        let broker = Broker::start();
        create_topic(&mut broker.wire(), TOPIC, 6);
        let at = broker.bootstrap();
        (broker, at)
    };
    let (mut broker, at, bench) = paused_run(start, "");
    broker.kill();
    bench.resume();
    broker.start_again();
    let report = bench.report();
    assert_eq!(report["records"], 300);
    assert_eq!(report["end_to_end_ms"]["count"], 300);
    assert!(report["lost_connections"].as_u64() >= Some(2), "{report}");
    let retries = report["retries"].as_i64().unwrap();
    assert!((300..=300 + retries).contains(&stored(&at)));
}

#[test]
#[ignore = "gate, release"]
fn retries_end_with_the_last_error() {
    let (mock, at) = cluster();
    Bench::start(&at, FILL).report();
    for (api, words) in [(Produce, FILL), (Fetch, "consume"), (Fetch, PACED)] {
        mock.request_errors(api, &[NOT_LEADER; 2000]);
        let error = Bench::start(&at, &format!("{words} --retry-seconds 0.3")).error();
        assert!(error.contains("for 0.3 s (--retry-seconds)"), "{error}");
        assert!(error.contains("NOT_LEADER_OR_FOLLOWER"), "{error}");
        mock.clear_request_errors(api);
    }
    mock.partition_leader(TOPIC, 5, None).unwrap();
    for words in [FILL, "consume"] {
        let error = Bench::start(&at, &format!("{words} --retry-seconds 0.3")).error();
        assert!(
            error.contains("5 of `ringmain-bench` has no leader"),
            "{error}"
        );
    }
}

#[test]
fn other_errors_are_not_retried() {
    let (mock, at) = cluster();
    Bench::start(&at, FILL).report();
    for (api, words) in [(Produce, FILL), (Fetch, "consume")] {
        mock.request_errors(api, &[NOT_AUTHORIZED]);
        let error = Bench::start(&at, words).error();
        assert!(error.contains("TOPIC_AUTHORIZATION_FAILED"), "{error}");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_lost_connection_ends_a_run_without_acknowledgements() {
    let broker = Broker::start();
    // The broker closes the connection because the batches are too large.
    let words = "produce --acks 0 --record-size 16MiB --seconds 60";
    let error = Bench::start(&broker.bootstrap(), words).error();
    assert!(error.contains("to retry with --acks 0"), "{error}");
}
