//! A packed node is no worse off than one that uses all its cores.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use kafka_protocol::messages::ProduceRequest;

use super::{Application, PARTITIONS, status};
use crate::harness::wait_equal;
use crate::support::batch::Batch;
use crate::support::calls::{PRODUCE_BY_NAME, fetch_all, produce_request};
use crate::support::wire::encode_request;
use crate::support::{skip, temp_dir};

const WINDOW: (&str, &str) = ("ringmain.placement.window.ms", "2000");

fn packed(settings: &[(&str, &str)]) -> Application {
    let mut application = Application::start(1, 8, &[&[WINDOW], settings].concat());
    application.run_until(|it| it.runs_on(1));
    application
}

fn cores_in_use(application: &Application) -> usize {
    let status = status(&application.cluster, 1);
    status["cores_in_use"]["cores"].as_array().unwrap().len()
}

#[test]
#[ignore = "gate, release"]
fn slow_producers_have_the_request_memory_of_all_cores_also_after_a_spread() {
    let application = packed(&[
        ("ringmain.network.in.bytes", "3145728"),
        ("socket.request.max.bytes", "2097152"),
    ]);
    let node = &application.cluster[1];
    let request = produce_request("t", 0, -1, Batch::sized(1, 900_000).build());
    let request = encode_request(PRODUCE_BY_NAME, 1, &request);
    let frame = [&(request.len() as u32).to_be_bytes()[..], &request].concat();
    let mut wires: Vec<_> = (0..20).map(|_| node.wire()).collect();
    let (start, end) = (1000, frame.len() - 1);
    for part in [&frame[..start], &frame[start..end]] {
        wires.iter_mut().for_each(|it| it.send_bytes(part).unwrap());
    }
    let has_all = || {
        let metrics = node.get("/metrics").1;
        let of_requests = "ringmain_memory_bytes{class=\"requests\"} ";
        let bytes = metrics.lines().find_map(|it| it.strip_prefix(of_requests));
        bytes.unwrap().parse::<f64>().unwrap() >= 20.0 * 900_000.0
    };
    wait_equal("all requests in memory", true, has_all);
    node.wait_log(&["of a memory budget"]);
    for mut wire in wires.into_iter().rev() {
        wire.send_bytes(&frame[end..]).unwrap();
        let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, 1);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

#[test]
#[ignore = "gate, release, alone"] // A disk that other tests keep busy would rightly spread the node.
fn a_lagging_consumer_has_the_tail_caches_of_all_cores() {
    const ROUNDS: usize = 90;
    let mut application = packed(&[
        ("ringmain.tail.cache.bytes", "2097152"),
        ("ringmain.commit.log.bytes", "4194304"),
    ]);
    // A move does not take the cached records along.
    let first = i64::from(application.rounds);
    // Write more than twice one core's cache, but too slowly to trigger a spread.
    application.value_bytes = 1000;
    (0..ROUNDS).for_each(|_| application.round());
    let node = &application.cluster[1];
    let from_files =
        || node.metric("fetched_spliced_bytes_total") + node.metric("fetched_direct_bytes_total");
    let before = from_files();
    let mut wire = node.wire();
    for partition in 0..PARTITIONS {
        assert_eq!(fetch_all(&mut wire, "t", partition, first).len(), ROUNDS);
    }
    assert_eq!(from_files(), before);
}

#[test]
#[ignore = "gate, release"]
fn a_small_commit_log_is_not_recycled_for_the_partitions_of_all_cores() {
    let log = ("ringmain.commit.log.bytes", "4194304");
    let mut application = Application::start(1, 8, &[WINDOW, log]);
    application.value_bytes = 16_000;
    // Three windows, at least.
    application.run_until(|it| it.rounds >= 100 && !it.runs_on(1));
    let fsyncs = application.count("flushes_total");
    let cluster = &application.cluster;
    cluster.run("config set ringmain.placement.cores.min=all");
    application.run_until(|it| it.runs_on(8));
    let fsyncs_of_all = application.count("flushes_total");
    assert!(
        fsyncs <= 1.2 * fsyncs_of_all,
        "{fsyncs} against {fsyncs_of_all}"
    );
}

#[test]
#[ignore = "gate, release, alone"] // Behind other tests' writes, requests pile up and spread the node as saturated.
fn slow_fsyncs_of_large_batches_spread_a_node() {
    if Command::new("strace").arg("-V").output().is_err() {
        return skip::unsupported(&skip::current_test(), "it needs strace");
    }
    let home = temp_dir();
    let settings = [
        WINDOW,
        ("ringmain.io.backend", "epoll"),
        // Copying batches of the default size can saturate the core, which is another reason to spread.
        ("ringmain.direct.bytes", "4096"),
    ];
    let mut application = Application::start_with(1, 8, &settings, |cluster| {
        let (node, script) = (&mut cluster[1], home.path().join("slow"));
        // A request's fsyncs outlast the three probes that decide, so the last of them finds the core waiting.
        let mut strace = "strace -D -f -qq --seccomp-bpf -o/dev/null --trace=fdatasync --inject=fdatasync:delay_enter=80ms".to_owned();
        for partition in 0..PARTITIONS {
            let segment = node.data_dir.join(format!("t-{partition}/{:020}.log", 0));
            strace += &format!(" -P '{}'", segment.display());
        }
        fs::write(
            &script,
            format!("#!/bin/sh\nexec {strace} '{}' \"$@\"\n", node.binary),
        )
        .unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        node.binary = script.display().to_string();
    });
    application.run_until(|it| it.runs_on(1));
    application.value_bytes = 4096;
    application.run_until(|it| cores_in_use(it) > 1);
    let log = application.cluster[1].log();
    let (before, _) = log.rsplit_once(" % of its disk capacity").expect(&log);
    let percent: u32 = before.rsplit_once(' ').unwrap().1.parse().unwrap();
    assert!(percent >= 60, "{log}");
}
