//! Counts the allocations and tasks of Produce requests. With the argument `serve`, this program is the broker, and
//! prints its allocation count for each line of input.

mod support;

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::{BufRead, BufReader, Write, stdin};
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, process, thread};

use kafka_protocol::messages::ProduceRequest;
use support::batch::Batch;
use support::calls::{PRODUCE_BY_NAME, create_topic, produce_request};
use support::wire::{Wire, encode_request};

/// Includes all the node's other work: commit groups, socket reads and writes, and wakeups.
const PER_REQUEST_MAX: f64 = 8.0;
const IN_FLIGHT: usize = 64;
const ROUNDS: usize = 100;

static COUNT: AtomicU64 = AtomicU64::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: every call is passed on to `System` unchanged. A reallocation counts too, since it calls `alloc` and
// `dealloc`.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        COUNT.fetch_add(1, Ordering::Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

fn main() -> ExitCode {
    if env::args().nth(1).as_deref() == Some("serve") {
        thread::spawn(|| {
            stdin()
                .lines()
                .for_each(|_| println!("{}", COUNT.load(Ordering::Relaxed)))
        });
        return ringmain_cli::main("test");
    }
    let data = support::temp_dir();
    let settings = [
        "shards=2",
        "placement.cores.min=all",
        "placement.connections.enable=false",
        "commit.log.bytes=67108864",
    ];
    let mut broker = Command::new(env::current_exe().unwrap())
        .args(["serve", "--listen=127.0.0.1:0", "--admin=127.0.0.1:0"])
        .arg(format!("--stop-with-parent={}", process::id()))
        .arg("--data-dir")
        .arg(data.path())
        .args(settings.map(|it| format!("--override=ringmain.{it}")))
        .env("RINGMAIN_LOG", "error")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(broker.stdout.take().unwrap()).lines();
    let ready = lines.next().unwrap().unwrap();
    let address = ready.split(' ').find_map(|it| it.strip_prefix("kafka="));
    let mut wire = Wire::connect(address.unwrap().parse().unwrap());
    let mut count = || -> f64 {
        writeln!(broker.stdin.as_ref().unwrap()).unwrap();
        lines.next().unwrap().unwrap().parse().unwrap()
    };
    let admin = support::Ready::parse(&ready).unwrap().admin;
    create_topic(&mut wire, "t", 4);
    // One of the first two is on the connection's core, and the other is not.
    for partitions in [&[0][..], &[1], &[0, 1, 2, 3]] {
        produce(&mut wire, partitions, 5);
        let (tasks_before, before) = (tasks(&admin), count());
        produce(&mut wire, partitions, ROUNDS);
        let each = (count() - before) / (ROUNDS * IN_FLIGHT) as f64;
        println!("a Produce request to partitions {partitions:?} takes {each:.1} allocations");
        assert!(each > 0.0 && each <= PER_REQUEST_MAX);
        // The tasks of commit groups and segment writers.
        let tasks = (tasks(&admin) - tasks_before) as f64 / (ROUNDS * IN_FLIGHT) as f64;
        println!("and {tasks:.2} tasks");
        assert!(tasks > 0.0 && tasks < 0.25);
    }
    broker.kill().unwrap();
    broker.wait().unwrap();
    ExitCode::SUCCESS
}

/// Each core publishes its count with its heartbeat.
fn tasks(admin: &str) -> u64 {
    let by_shard = |name: &str| -> Vec<u64> {
        let body = support::http_get(admin, "/metrics").1;
        let lines = body.lines().filter(|it| it.starts_with(name));
        lines
            .map(|it| it.rsplit_once(' ').unwrap().1.parse().unwrap())
            .collect()
    };
    let before = by_shard("ringmain_heartbeats_total");
    support::wait_until("heartbeats", || {
        by_shard("ringmain_heartbeats_total")
            .iter()
            .zip(&before)
            .all(|(new, old)| new > old)
    });
    by_shard("ringmain_core_tasks_total").iter().sum()
}

fn produce(wire: &mut Wire, partitions: &[i32], rounds: usize) {
    let mut request = produce_request("t", 0, -1, Batch::sized(1, 100).build());
    let data = &mut request.topic_data[0].partition_data;
    *data = partitions
        .iter()
        .map(|it| data[0].clone().with_index(*it))
        .collect();
    let body = encode_request(PRODUCE_BY_NAME, 7, &request);
    let frames = [&(body.len() as u32).to_be_bytes()[..], &body]
        .concat()
        .repeat(IN_FLIGHT);
    for _ in 0..rounds {
        wire.send_bytes(&frames).unwrap();
        for _ in 0..IN_FLIGHT {
            let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, 7);
            let results = response.responses[0].partition_responses.iter();
            assert!(
                results
                    .map(|it| (it.index, it.error_code))
                    .eq(partitions.iter().map(|it| (*it, 0)))
            );
        }
    }
}
