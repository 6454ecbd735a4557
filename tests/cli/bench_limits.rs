//! The limits that `bench disk` and `bench net` find, compared with a traffic-shaped interface, iperf3 and fio.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::network::{Network, SUBNET};
use crate::support::{
    Broker, Ready, Settings, broker_binary, http_get, skip, temp_dir, two_cores, wait_equal,
    wait_for, wait_until,
};

const QUICK_DISK: &str = "bench disk --seconds 0.01 --block-bytes 4KiB --depth 1";

fn command(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().expect("a program"));
    command.args(words);
    command
}

fn run(line: &str) -> Output {
    let output = command(line).output();
    output.unwrap_or_else(|error| panic!("`{line}` does not start; see .ci/packages: {error}"))
}

#[track_caller]
fn json_of(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("JSON on stdout")
}

#[track_caller]
fn ringmain(words: &str) -> Value {
    json_of(&run(&format!("{} {words} --json", broker_binary())))
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn number(value: &Value) -> f64 {
    value.as_f64().expect("a number")
}

/// A process that is killed when dropped.
struct Server(Child);

impl Server {
    /// `bench net --serve`, once it listens.
    fn of_bench(wrapper: &str, address: &str) -> Self {
        let mut command = command(&format!(
            "{wrapper} {} bench net --serve {address}",
            broker_binary()
        ));
        let mut server = Self(command.stderr(Stdio::piped()).spawn().expect("it starts"));
        let mut line = String::new();
        let stderr = server.0.stderr.as_mut().expect("stderr is piped");
        BufReader::new(stderr).read_line(&mut line).expect("a line");
        assert!(line.contains("serving"), "{line}");
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A second host behind a veth pair, which reports 10 Gbit/s regardless of its actual rate.
struct SecondHost {
    /// The command prefix that runs a command on that host.
    wrapper: String,
    address: String,
    _network: Network,
}

impl SecondHost {
    fn start(send_megabits: u64, receive_megabits: u64) -> Option<Self> {
        let network = Network::enter(1)
            .inspect_err(|reason| skip::unsupported(&skip::current_test(), reason))
            .ok()?;
        let wrapper = format!("nsenter --net={}", network.path(1));
        for (wrapper, device, rate) in [
            ("", "node1", send_megabits),
            (&*wrapper, "eth0", receive_megabits),
        ] {
            // The bucket holds 10 ms, so that a late timer loses nothing.
            let tbf = format!("tbf rate {rate}mbit burst {} latency 50ms", rate * 1250);
            let output = run(&format!("{wrapper} tc qdisc add dev {device} root {tbf}"));
            assert!(output.status.success(), "{output:?}");
        }
        Some(Self {
            wrapper,
            address: format!("{SUBNET}.1"),
            _network: network,
        })
    }

    /// Returns the megabytes sent to and received from the host, including headers.
    fn transferred_megabytes(&self) -> [f64; 2] {
        [("", "node1"), (&*self.wrapper, "eth0")].map(|(wrapper, device)| {
            let shown = run(&format!("{wrapper} tc -s -j qdisc show dev {device}"));
            number(&json_of(&shown)[0]["bytes"]) / 1e6
        })
    }

    /// MB/s.
    fn iperf3(&self, seconds: u64) -> f64 {
        let mut server = command(&format!("{} iperf3 --server", self.wrapper));
        let _server = Server(server.stdout(Stdio::null()).spawn().expect("it starts"));
        let client = format!("iperf3 --client {} --time {seconds} --json", self.address);
        wait_for("iperf3's result", || {
            let found: Value = serde_json::from_slice(&run(&client).stdout).expect("JSON");
            let bits = found["end"]["sum_received"]["bits_per_second"].as_f64();
            bits.map(|bits| bits / 8e6).ok_or(found)
        })
    }
}

/// Uses the best of up to five measurements, since noise can only lower a rate.
#[track_caller]
fn assert_reaches(what: &str, wanted: f64, mut measure: impl FnMut() -> f64) -> f64 {
    let mut rates = Vec::new();
    while rates.len() < 5 {
        let rate = measure();
        if rate >= wanted {
            println!("{what}: {rate:.1} MB/s");
            return rate;
        }
        rates.push(rate);
    }
    panic!("{what}: {rates:.1?} MB/s, and {wanted:.1} are wanted");
}

fn check_shaped_link(megabits: u64, seconds: u64, checks_verdicts: bool) {
    let Some(host) = SecondHost::start(megabits, megabits) else {
        return;
    };
    let shaped = megabits as f64 / 8.0;
    let iperf3 = assert_reaches("iperf3", 0.92 * shaped, || host.iperf3(seconds));
    let server = format!("{}:5210", host.address);
    let _server = Server::of_bench(&host.wrapper, &server);
    let limit = assert_reaches("bench net", 0.9 * iperf3, || {
        let seconds = seconds as f64 / 2.0;
        let found = ringmain(&format!("bench net --connect {server} --seconds {seconds}"));
        assert_eq!(found["loopback"], false);
        assert_eq!(found["limit"]["source"], "second_host");
        assert_eq!(found["links"][0]["megabits_per_second"], Value::Null);
        let [send, receive] = ["send", "receive"]
            .map(|it| number(&found["limit"][format!("{it}_megabytes_per_second")]));
        assert!(send.max(receive) <= 1.1 * iperf3, "{found}");
        send.min(receive)
    });

    let wrapper: Vec<&str> = host.wrapper.split(' ').collect();
    let listen = format!("{}:9092", host.address);
    let _broker = Settings::default()
        .wrapper(&wrapper)
        .listen(&listen)
        .start();
    let bytes = megabits * 125_000 * 2 * seconds;
    let load = format!("--bootstrap {listen} --connections 4 --bytes {bytes}");
    for (name, words) in [
        ("produce", "--partitions 4 --batch-bytes 128KiB"),
        ("consume", ""),
    ] {
        let rate = assert_reaches(name, 0.9 * limit, || {
            number(&ringmain(&format!("bench {name} {load} {words}"))["megabytes_per_second"])
        });
        assert!(rate <= 1.05 * shaped, "{name}: {rate}");
    }
    if checks_verdicts {
        let loads = "--loads large,tail --seconds 5";
        let found = ringmain(&format!(
            "bench all --bootstrap {listen} --net {server} {loads}"
        ));
        for position in 0..2 {
            let load = &found["run"]["loads"][position];
            let rate = number(&load["best"]["megabytes_per_second"]);
            println!("{}: {rate:.1} MB/s, {}", load["name"], load["verdict"]);
            assert_eq!(load["verdict"]["bound"], "link", "{load}");
            assert!(rate >= 0.9 * limit, "{load}");
        }
    }
}

/// Holds on a busy machine too: a rate is no more than the link allows, and no less than what crossed it while the
/// command ran.
#[test]
#[ignore = "gate, release"]
fn the_rates_over_a_slow_link_agree_with_its_counters() {
    let Some(host) = SecondHost::start(40, 40) else {
        return;
    };
    let (server, listen) = (
        format!("{}:5210", host.address),
        format!("{}:9092", host.address),
    );
    let _server = Server::of_bench(&host.wrapper, &server);
    let wrapper: Vec<&str> = host.wrapper.split(' ').collect();
    let _broker = Settings::default()
        .wrapper(&wrapper)
        .listen(&listen)
        .start();
    let check = |words: &str, rates: &[(&str, usize)]| {
        let (before, started) = (host.transferred_megabytes(), Instant::now());
        let found = ringmain(words);
        let (seconds, after) = (
            started.elapsed().as_secs_f64(),
            host.transferred_megabytes(),
        );
        for &(pointer, way) in rates {
            let rate = number(found.pointer(pointer).expect("a rate"));
            let carried = (after[way] - before[way]) / seconds;
            assert!(
                (0.85 * carried..=1.1 * 5.0).contains(&rate),
                "{pointer}, {carried}: {found}"
            );
        }
        found
    };
    let limits = [
        ("/limit/send_megabytes_per_second", 0),
        ("/limit/receive_megabytes_per_second", 1),
    ];
    let found = check(
        &format!("bench net --connect {server} --seconds 0.5"),
        &limits,
    );
    assert_eq!(found["loopback"], false);
    assert_eq!(found["limit"]["source"], "second_host");
    assert_eq!(found["links"][0]["megabits_per_second"], Value::Null);
    let load = format!("--bootstrap {listen} --connections 4 --bytes 10000000");
    for (way, words) in [
        (0, "produce --partitions 4 --batch-bytes 128KiB"),
        (1, "consume"),
    ] {
        let found = check(
            &format!("bench {words} {load}"),
            &[("/megabytes_per_second", way)],
        );
        assert!(
            number(&found["megabytes_per_second"]) <= 1.05 * 5.0,
            "{found}"
        );
    }
}

#[test]
#[ignore = "long: limits"] // It needs an idle machine.
fn a_slow_link_is_measured_and_filled() {
    check_shaped_link(40, 1, false);
}

#[test]
#[ignore = "long: limits"] // It needs an idle machine.
fn a_gigabit_link_is_measured_and_filled() {
    check_shaped_link(1000, 3, true);
}

fn cores_page(broker: &Broker) -> Value {
    let (_, page) = broker.admin_get("/v1/cores");
    serde_json::from_str::<Value>(&page).expect("JSON")["nodes"][0].take()
}

#[test]
#[ignore = "gate, release"]
fn only_a_measurement_against_a_second_host_becomes_the_limit_of_the_nic() {
    let Some(host) = SecondHost::start(40, 160) else {
        return;
    };
    let own = format!("{SUBNET}.254");
    let broker = Settings::default().listen(&format!("{own}:9092")).start();
    let file = broker.data_dir().join("bench-net.json");
    let save = format!("--save --data-dir {} --json", broker.data_dir().display());
    let _own_server = Server::of_bench("", &format!("{own}:5210"));
    for connect in [String::new(), format!("--connect {own}:5210")] {
        let output = run(&format!(
            "{} bench net --seconds 0.01 {connect} {save}",
            broker_binary()
        ));
        let found = json_of(&output);
        assert_eq!(found["loopback"], true, "{connect}");
        assert_eq!(found["limit"]["source"], "loopback");
        assert_eq!(found["saved"], false);
        assert!(found["title"].as_str().unwrap().contains("loopback"));
        assert!(stderr(&output).contains("no network limit is saved"));
        assert!(!file.exists());
    }

    // As an earlier release saved it after a run over loopback.
    fs::write(&file, r#"{"bytes_per_second": 4e9, "measured_at_ms": 5}"#).unwrap();
    wait_until("the warning", || {
        let network = &cores_page(&broker)["network"];
        assert_eq!(network["limit_bytes_per_second"], Value::Null);
        broker.stderr().contains("may have measured loopback")
    });

    let server = format!("{}:5210", host.address);
    let _server = Server::of_bench(&host.wrapper, &server);
    let line = format!(
        "{} bench net --seconds 0.2 --connect {server} {save}",
        broker_binary()
    );
    let limit = &json_of(&run(&line))["limit"];
    let [send, receive] =
        ["send", "receive"].map(|it| number(&limit[format!("{it}_megabytes_per_second")]));
    assert!(send < 6.0 && receive < 24.0, "{limit}");
    wait_equal("the limit's source", "second_host".into(), || {
        cores_page(&broker)["network"]["source"].take()
    });
    let shown = number(&cores_page(&broker)["network"]["limit_bytes_per_second"]);
    assert!((shown - send.max(receive) * 1e6).abs() < 2.0, "{shown}");
}

#[test]
#[ignore = "gate, release"]
fn each_directory_is_swept_and_keeps_its_own_limit() {
    let home = temp_dir();
    let dirs = ["a", "b"].map(|it| home.path().join(it));
    let [first, second] = [0, 1].map(|it| dirs[it].display());
    let config = home.path().join("server.properties");
    let text = format!("log.dirs={first},{second}\nringmain.commit.log.bytes=16777216\n");
    fs::write(&config, text).unwrap();
    let config = config.display();
    let serve = format!(
        "{} serve --config {config} --listen 127.0.0.1:0 --admin 127.0.0.1:0",
        broker_binary()
    );
    let mut serve = command(&format!("{serve} --cores {}", two_cores()));
    let mut broker = Server(serve.stdout(Stdio::piped()).spawn().expect("it starts"));
    let mut line = String::new();
    let stdout = broker.0.stdout.as_mut().expect("stdout is piped");
    BufReader::new(stdout).read_line(&mut line).expect("a line");
    let ready = Ready::parse(line.trim_end()).expect("the ready line");
    let page = || {
        let (_, page) = http_get(&ready.admin, "/v1/cores");
        serde_json::from_str::<Value>(&page).expect("JSON")["nodes"][0].take()
    };

    let quick = format!(
        "{} {QUICK_DISK} --bytes 4MiB --json --save",
        broker_binary()
    );
    let twice = run(&format!("{quick} --data-dir {first} --data-dir {first}/."));
    assert!(stderr(&twice).contains("the same directory"), "{twice:?}");
    let missing = run(&format!(
        "{quick} --data-dir {first} --data-dir {first}/missing"
    ));
    assert!(!missing.status.success(), "{missing:?}");
    assert!(!dirs[0].join("bench-disk.json").exists());

    let output = run(&format!("{quick} --config {config}"));
    assert!(stderr(&output).contains("are on one device"), "{output:?}");
    let found = json_of(&output);
    assert_eq!(found["limit"], found["disks"][0]["limit"]);
    for (position, dir) in dirs.iter().enumerate() {
        let disk = &found["disks"][position];
        assert_eq!(disk["data_dir"].as_str(), dir.to_str());
        let limit = &disk["limit"];
        let rate = |name: &str| number(&limit[format!("{name}_megabytes_per_second")]);
        assert!(rate("read") > 0.0 && number(&limit["fsyncs_per_second"]) > 0.0);
        assert!(rate("burst_write") >= rate("write"), "{limit}");
        assert!(rate("write") >= rate("durable_write").max(rate("sustained_write")));
        assert!(limit["unsure"].to_string().contains("may fit a cache"));
        let trials = disk["sweep"].as_array().expect("trials");
        for access in ["read", "write", "durable_write"] {
            let is_tried = |it: &Value| it["access"] == access && it["depth"] != it["writers"];
            assert!(trials.iter().any(is_tried), "{access}");
        }
        let windows = disk["long_write"].as_array().expect("windows").iter();
        let (megabytes, seconds) = windows.fold((0.0_f64, 0.0_f64), |sum, window| {
            let seconds = number(&window["seconds"]);
            let megabytes = seconds * number(&window["megabytes_per_second"]);
            (sum.0 + megabytes, sum.1 + seconds)
        });
        let mean = megabytes / seconds;
        assert!((rate("durable_write") / mean - 1.0).abs() < 1e-6, "{disk}");
        assert!(rate("sustained_write") <= rate("durable_write"), "{limit}");
        let lasting = match limit["has_burst"] == true {
            true => rate("sustained_write"),
            false => rate("durable_write"),
        };
        let shown = wait_for("the limit in the console", || {
            let disk = page()["disks"][position].take();
            assert_eq!(disk["path"].as_str(), dir.to_str());
            disk["limit_bytes_per_second"].as_f64().ok_or(disk)
        });
        assert!((shown - lasting * 1e6).abs() < 2.0, "{shown} {limit}");
    }

    let produce = format!(
        "bench produce --bootstrap {} --partitions 4 --bytes 1MiB",
        ready.kafka
    );
    wait_until("each disk has its own writes", || {
        ringmain(&produce);
        let node = page();
        let used = [&node["disk"], &node["disks"][0], &node["disks"][1]];
        let [all, first, second] = used.map(|it| number(&it["used_bytes_per_second"]));
        first > 0.0 && second > 0.0 && ((first + second) / all - 1.0).abs() < 0.01
    });
}

#[test]
#[ignore = "gate, release"]
fn a_small_disk_or_one_in_memory_is_explained() {
    if !run("unshare --mount true").status.success() {
        return skip::unsupported(&skip::current_test(), "mount namespaces need root");
    }
    let dir = temp_dir();
    let dir = dir.path().display();
    let on = |mount: &str, words: &str| {
        let bench = format!(
            "{} {QUICK_DISK} --json --data-dir {dir} {words}",
            broker_binary()
        );
        let script = format!("mount -t {mount} none {dir} && exec {bench}");
        let output = command("unshare --mount sh -c").arg(script).output();
        output.expect("it runs")
    };
    let refused = on("ramfs", "");
    assert!(stderr(&refused).contains("no direct I/O"), "{refused:?}");
    let small = on("tmpfs -o size=160M", "");
    if stderr(&small).contains("no direct I/O") {
        return skip::report(&skip::current_test(), "tmpfs has direct I/O from Linux 6.6");
    }
    let found = json_of(&small);
    assert!(number(&found["bytes"]) <= f64::from(80 << 20), "{found}");
    assert!(found["limit"]["unsure"][0].to_string().contains("memory"));
    for (mount, words, advice) in [
        ("tmpfs -o size=16M", "", "free some space"),
        ("tmpfs -o size=160M", "--bytes 1GiB", "fewer --bytes"),
    ] {
        let refused = on(mount, words);
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
        assert!(stderr(&refused).contains(advice), "{refused:?}");
    }
}

#[test]
#[ignore = "gate, release"]
fn an_interrupted_measurement_leaves_no_file() {
    let dir = temp_dir();
    let path = dir.path().canonicalize().unwrap();
    let line = format!(
        "{} bench disk --bytes 4MiB --seconds 60 --data-dir",
        broker_binary()
    );
    let mut bench = Server(command(&line).arg(&path).spawn().expect("it starts"));
    let pid = bench.0.id();
    wait_until("the scratch file has data", || {
        let mut open = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        open.any(|it| {
            fs::read_link(it.path()).is_ok_and(|target| target.starts_with(&path))
                && fs::metadata(it.path()).is_ok_and(|file| file.len() >= 4 << 20)
        })
    });
    crate::support::signal(pid, "TERM");
    assert!(!bench.0.wait().unwrap().success());
    assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
}

/// The totals of fio's jobs. Its buffers come from the main heap, for which glibc 2.35 and later can request huge pages.
fn fio(file: &Path, options: &str) -> Value {
    const TUNABLES: &str =
        "glibc.malloc.hugetlb=1:glibc.malloc.mmap_max=0:glibc.malloc.arena_max=1";
    let mut found = json_of(&run(&format!(
        "env GLIBC_TUNABLES={TUNABLES} fio --name=limit --filename={} --thread --iomem_align=2m \
         --ioengine=io_uring --direct=1 --group_reporting --output-format=json {options}",
        file.display()
    )));
    found["jobs"][0].take()
}

/// fio's MB/s with the shape, lead-in and duration of one of the `long_runs` of `bench disk`.
fn repeat_with_fio(file: &Path, long_run: &Value) -> f64 {
    let [size, depth, jobs] =
        ["block_bytes", "depth", "writers"].map(|it| long_run[it].as_u64().expect("a count"));
    let [lead_in_ms, runtime_ms] =
        ["lead_in_seconds", "seconds"].map(|it| (number(&long_run[it]) * 1e3) as u64);
    let (direction, size, depth, fsync) = match long_run["access"].as_str().expect("a name") {
        "durable_write" if depth == 1 => ("write", size, 1, "--sync=dsync"),
        // We fsync once, when a whole queue is written. With a queue, fio's fsync does not wait for the writes, and fio
        // 3.33 issues one for every slot. So it gets the queue's bytes as one write, which the kernel splits.
        "durable_write" => ("write", size * depth, 1, "--fdatasync=1"),
        direction => (direction, size, depth, ""),
    };
    let part = (fs::metadata(file).unwrap().len() >> 20) / jobs;
    let options = format!(
        "--rw={direction} --bs={size} {fsync} --numjobs={jobs} --size={part}m --offset_increment={part}m \
         --iodepth={depth} --iodepth_batch_submit={depth} --iodepth_batch_complete_max={depth} \
         --time_based --ramp_time={lead_in_ms}ms --runtime={runtime_ms}ms"
    );
    let found = &fio(file, &options)[direction];
    // The I/O in flight at the end of the lead-in is among the completed bytes, and not among the issued. It counts half.
    let issued_bytes = number(&found["total_ios"]) * size as f64;
    issued_bytes.midpoint(number(&found["io_bytes"])) / 1e3 / number(&found["runtime"])
}

/// The limits, in the order in which `bench disk` measures them.
const LIMITS: [&str; 3] = ["read", "durable_write", "write"];

/// Depths and writers, for blocks of 1 MiB. fio would be faster with these if the sweep chose its shape badly.
const FIXED_SHAPES: [(u64, u64); 2] = [(16, 1), (4, 4)];

/// Runs `bench disk` and then fio, each on a new file. Returns the ratios of our [`LIMITS`] to fio's: with our shapes,
/// and then with each of [`FIXED_SHAPES`].
fn ratios_to_fio(dir: &Path, file_mebibytes: u64) -> [[f64; 3]; 3] {
    let found = ringmain(&format!(
        "bench disk --bytes {file_mebibytes}MiB --seconds 0.15 --sustain-seconds 3 --block-bytes 1MiB --depth 16 \
         --data-dir {}",
        dir.display()
    ));
    // Our file too has been written, read and overwritten before the long runs.
    let file = dir.join("fio");
    for pass in [
        "--rw=write --end_fsync=1",
        "--rw=read",
        "--rw=write --end_fsync=1 --time_based --runtime=2s",
    ] {
        fio(
            &file,
            &format!("--size={file_mebibytes}m --bs=1m --iodepth=16 {pass}"),
        );
    }
    let [read, durable, plain] = LIMITS.map(|it| repeat_with_fio(&file, &found["long_runs"][it]));
    let [deep, wide] = FIXED_SHAPES.map(|(depth, writers)| {
        LIMITS.map(|access| {
            let run = serde_json::json!({
                "access": access, "block_bytes": 1 << 20, "depth": depth, "writers": writers,
                "lead_in_seconds": 0.25, "seconds": 1,
            });
            repeat_with_fio(&file, &run)
        })
    });
    fs::File::open(&file).unwrap().sync_data().unwrap();
    fs::remove_file(&file).unwrap();
    // The write limit is that of the faster kind of write.
    let theirs = [read, durable, plain.max(durable)];
    let ours = LIMITS.map(|it| number(&found["limit"][format!("{it}_megabytes_per_second")]));
    println!("{LIMITS:?}: {ours:.0?} MB/s, fio {theirs:.0?} MB/s");
    [theirs, deep, wide].map(|it| std::array::from_fn(|at| ours[at] / it[at]))
}

/// A shared disk's speed changes from one minute to the next, so only the two runs of a pair are compared. The number of
/// pairs depends on the clock alone, never on their results.
fn assert_within_15_percent_of_fio(file_mebibytes: u64, limits: &[&str]) {
    let (dir, began) = (temp_dir(), Instant::now());
    let mut pairs: Vec<[[f64; 3]; 3]> = Vec::new();
    while pairs.len() < 5 || began.elapsed() < Duration::from_secs(170) {
        pairs.push(ratios_to_fio(dir.path(), file_mebibytes));
    }
    let [medians, deep, wide] = [0, 1, 2].map(|shape| {
        [0, 1, 2].map(|at| {
            let mut ratios: Vec<f64> = pairs.iter().map(|it| it[shape][at]).collect();
            ratios.sort_by(f64::total_cmp);
            let median = ratios[(ratios.len() - 1) / 2].midpoint(ratios[ratios.len() / 2]);
            println!("{}: {median:.2} of fio, from {ratios:.2?}", LIMITS[at]);
            median
        })
    });
    for limit in limits {
        let at = LIMITS.iter().position(|it| it == limit).expect("a limit");
        let (median, deep, wide) = (medians[at], deep[at], wide[at]);
        assert!(
            deep >= 0.85 && wide >= 0.85,
            "{limit}: {deep:.2} and {wide:.2} of fio with {FIXED_SHAPES:?}"
        );
        assert!(
            (0.85..=1.15).contains(&median),
            "{limit}: {median:.2} of fio"
        );
    }
}

#[test]
#[ignore = "long: limits"] // It needs an idle machine.
fn the_disk_limits_are_within_15_percent_of_fio() {
    assert_within_15_percent_of_fio(256, &LIMITS);
}

/// At this size, a virtual disk's writes without fsync can fall to a third of their rate at any moment, as when the host
/// starts to write back its cache. Two runs of fio then disagree by more than the bound.
#[test]
#[ignore = "long: limits"] // It needs an idle machine.
fn reads_and_durable_writes_of_a_larger_file_are_within_15_percent_of_fio() {
    assert_within_15_percent_of_fio(512, &["read", "durable_write"]);
}
