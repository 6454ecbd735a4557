//! Each verdict of `ringmain bench all`, on a dedicated setup. Every limit is far below the machine's. `.ci/long
//! bottlenecks` runs them.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::cgroup::Cgroup;
use crate::harness::Cluster;
use crate::harness::network::{Network, SUBNET};
use crate::power::filesystem::{Kind, Mounted, is_unavailable};
use crate::support::{Broker, Settings, broker_binary, pair_of_cores, skip, temp_dir};

const TAIL_CACHE_BYTES: &str = "16777216";

/// Settings for a broker on one core, which leaves another core for the load generator.
fn settings(wrapper: Vec<String>) -> Option<Settings> {
    let settings = Settings {
        cores: pair_of_cores()?[0].to_string(),
        wrapper,
        ..Settings::default()
    };
    Some(settings.config(&format!("ringmain.tail.cache.bytes = {TAIL_CACHE_BYTES}\n")))
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

fn command(words: &[String]) -> Command {
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    command
}

/// The run of `bench all` with these options.
fn bench(wrapper: &[String], broker: &Broker, options: &str) -> Value {
    let (at, admin) = (broker.bootstrap(), &broker.ready().admin);
    let line = format!(
        "bench all --json --seconds 5 --rate 50 --bootstrap {at} --admin {admin} {options}"
    );
    let all = [wrapper, &[broker_binary()], &words(&line)].concat();
    let output = command(&all).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice::<Value>(&output.stdout).expect("JSON")["run"].take()
}

fn loads(run: &Value) -> &[Value] {
    let loads = run["loads"].as_array().expect("loads");
    assert!(!loads.is_empty());
    loads
}

#[track_caller]
fn assert_bound(run: &Value, bound: &str) {
    for load in loads(run) {
        let [name, verdict, shares, warnings] =
            ["name", "verdict", "shares", "warnings"].map(|it| &load[it]);
        println!(
            "{name}: {} MB/s, {verdict} {warnings}",
            load["best"]["megabytes_per_second"]
        );
        assert_eq!(verdict["bound"], bound, "{name}: {shares}");
    }
}

/// Returns the load's first `shares` entry whose label starts with `label`.
fn share<'a>(load: &'a Value, label: &str) -> &'a Value {
    let mut shares = load["shares"].as_array().expect("shares").iter();
    let found = shares.find(|it| it["label"].as_str().is_some_and(|it| it.starts_with(label)));
    found.unwrap_or_else(|| panic!("no share of {label}: {load}"))
}

fn number(value: &Value) -> f64 {
    value.as_f64().expect("a number")
}

/// Runs the broker and the generator on a 1 GiB disk with these per-second limits.
fn on_slow_disk(bytes: u64, writes: u64, options: &str) -> Option<Value> {
    if is_unavailable(&skip::current_test(), false) {
        return None;
    }
    let home = temp_dir();
    let image = home.path().join("image");
    File::create(&image).unwrap().set_len(1 << 30).unwrap();
    let disk = Mounted::new(&image, Kind::Fresh, false);
    let group = Cgroup::with_disk(disk.path(), bytes, 1_000_000, writes)?;
    let broker = settings(group.wrapper())?
        .data_dir(&disk.path().join("data"))
        .start();
    Some(bench(&group.wrapper(), &broker, options))
}

#[test]
#[ignore = "long: bottlenecks"]
fn a_disk_with_little_bandwidth() {
    let Some(run) = on_slow_disk(
        20_000_000,
        1_000_000,
        "--loads default,large,catch-up,mixed",
    ) else {
        return;
    };
    assert_bound(&run, "disk");
    let mixed = &loads(&run)[3]["best"]["delivery"];
    let produced = number(&mixed["produced_megabytes_per_second"]);
    assert!(
        number(&mixed["consumed_megabytes_per_second"]) > 0.7 * produced,
        "{mixed}"
    );
    let reads = &loads(&run)[2];
    let delivered = number(&reads["best"]["megabytes_per_second"]);
    assert!(delivered < 30.0, "from a cache: {reads}");
    assert!(
        number(&share(reads, "disk reads")["used"]) > 0.7 * delivered,
        "{reads}"
    );
}

#[test]
#[ignore = "long: bottlenecks"]
fn a_disk_with_few_operations() {
    // With group commit, 100 operations per second are enough to saturate a slow core.
    if let Some(run) = on_slow_disk(10_000_000_000, 30, "--loads small") {
        assert_bound(&run, "disk");
        // A write and a separate fsync would be two operations, and the limit half of what the broker reaches.
        let fsyncs = share(&loads(&run)[0], "disk fsyncs");
        assert!(number(&fsyncs["share"]) < 1.4, "{fsyncs}");
    }
}

#[test]
#[ignore = "long: bottlenecks"]
fn catch_up_reads_come_from_the_disk_with_the_default_tail_cache() {
    let broker = Settings::default().start();
    let run = bench(&[], &broker, "--loads large,catch-up");
    let reads = &loads(&run)[1];
    let delivered = number(&reads["best"]["megabytes_per_second"]);
    let read = number(&share(reads, "disk reads")["used"]);
    println!("the disk read {read:.0} of {delivered:.0} MB/s");
    assert!(read > 0.8 * delivered, "{reads}");
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
#[ignore = "long: bottlenecks"]
fn a_slow_link() {
    let network = match Network::enter(1) {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let enter = format!("nsenter --net={}", network.path(1));
    for (place, interface) in [("", "node1"), (&enter, "eth0")] {
        let line = format!(
            "{place} tc qdisc add dev {interface} root tbf rate 100mbit burst 128kb latency 20ms"
        );
        assert!(command(&words(&line)).status().unwrap().success(), "{line}");
    }
    let Some(settings) = settings(words(&enter)) else {
        return;
    };
    let any_port = format!("{SUBNET}.1:0");
    let broker = settings.listen(&any_port).admin(&any_port).start();
    let address = format!("{SUBNET}.1:5210");
    let mut serve = command(&words(&enter));
    serve
        .arg(broker_binary())
        .args(["bench", "net", "--serve", &address]);
    let mut server = Server(serve.stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(server.0.stderr.take().unwrap());
    log.read_line(&mut String::new()).unwrap();

    let pid = broker.pid();
    let run = bench(
        &[],
        &broker,
        &format!("--loads default,large,tail,catch-up --net {address} --broker-pid {pid}"),
    );
    assert_bound(&run, "link");
    for load in loads(&run) {
        let share = number(&share(load, "network link")["share"]);
        assert!((0.8..1.15).contains(&share), "{load}");
    }
    // As if from another host, with no known limit: only the place where requests wait reveals the network bottleneck.
    assert_bound(&bench(&[], &broker, "--loads default,tail"), "link");
}

#[test]
#[ignore = "long: bottlenecks"]
fn a_broker_short_of_cpu() {
    let Some(group) = Cgroup::with_cpu_percent(5) else {
        return;
    };
    if let Some(broker) = settings(group.wrapper()).map(Settings::start) {
        assert_bound(&bench(&[], &broker, "--loads small,default,tail"), "core");
    }
}

#[test]
#[ignore = "long: bottlenecks"]
fn a_generator_short_of_cpu() {
    let Some(group) = Cgroup::with_cpu_percent(5) else {
        return;
    };
    if let Some(broker) = settings(Vec::new()).map(Settings::start) {
        let run = bench(
            &group.wrapper(),
            &broker,
            "--loads small,tail --bytes 64MiB",
        );
        assert_bound(&run, "generator");
    }
}

#[test]
#[ignore = "long: bottlenecks"]
fn a_generator_that_shares_the_broker_s_cpu() {
    let Some(group) = Cgroup::with_cpu_percent(10) else {
        return;
    };
    if let Some(broker) = settings(group.wrapper()).map(Settings::start) {
        let run = bench(&group.wrapper(), &broker, "--loads tail --bytes 64MiB");
        assert_bound(&run, "shared_cores");
    }
}

#[test]
#[ignore = "long: bottlenecks"]
fn replicas_count_towards_the_disk_that_they_share() {
    let cluster = Cluster::start(&[("ringmain.tail.cache.bytes", TAIL_CACHE_BYTES)]);
    let run = &cluster
        .json("bench all --loads large --replication-factor 3 --seconds 3 --bytes 64MiB")["run"];
    assert_eq!(run["replication_factor"], 3);
    assert_eq!(run["disks"][0]["nodes"], serde_json::json!([1, 2, 3]));
    let load = &loads(run)[0];
    let produced = number(&load["best"]["megabytes_per_second"]);
    assert!(
        number(&share(load, "disk writes")["used"]) > 2.0 * produced,
        "{load}"
    );
    for id in 1..=3 {
        let label = format!("of node {id}");
        assert!(load["shares"].to_string().contains(&label), "{load}");
    }
}
