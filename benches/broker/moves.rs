//! The pause and the CPU cost of moving a partition to another core.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::support::batch::Batch;
use crate::support::calls::{create_topic, pin, produce_ok};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, eventually, pair_of_cores, unique_topic};

const TIMEOUT: Duration = Duration::from_secs(120);

pub fn pause_and_cost_of_a_move() {
    let cores = pair_of_cores().expect("two cores");
    let broker = Settings::default()
        .config("ringmain.placement.interval.ms = 0\n")
        .start();
    let topic = unique_topic("pause");
    create_topic(&mut broker.wire(), &topic, 1);
    let idle = pauses(&broker, &topic, cores);
    let stop = Arc::new(AtomicBool::new(false));
    let producers = [(); 8].map(|()| {
        let (mut wire, topic, stop) = (broker.wire(), topic.clone(), Arc::clone(&stop));
        thread::spawn(move || {
            let batch = Batch::sized(1, 1000).build();
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                produce_ok(&mut wire, &topic, 0, batch.clone());
                count += 1;
            }
            count
        })
    });
    let loaded = pauses(&broker, &topic, cores);
    stop.store(true, Ordering::Relaxed);
    let count: usize = producers.map(|it| it.join().unwrap()).iter().sum();
    println!("pause of an idle partition: {idle}");
    println!("pause while 8 clients produce, {count} records: {loaded}");
    println!("processor time of a move: {:?}", cost(&broker, cores));
}

/// Moves a partition back and forth, and reports how long its clients were paused.
fn pauses(broker: &Broker, topic: &str, cores: [usize; 2]) -> String {
    const MOVES: usize = 300;
    let mut wire = broker.wire();
    let mut pauses = Vec::new();
    // The first move also writes a checkpoint, before its pause.
    for number in 0..=MOVES {
        let core = cores[number % 2];
        pin(&mut wire, topic, &[core]);
        eventually("it has moved", TIMEOUT, || {
            let (_, body) = broker.admin_get("/v1/status");
            let status: serde_json::Value = serde_json::from_str(&body).expect("JSON");
            let last = &status["moves"][0];
            let has_moved = last["to_core"].as_u64() == Some(core as u64);
            if has_moved {
                pauses.push(last["pause_us"].as_u64().expect("a number"));
            }
            has_moved || number == 0
        });
        thread::sleep(Duration::from_millis(10));
    }
    pauses.sort_unstable();
    let at = |part: usize| pauses[(pauses.len() - 1) * part / 100] as f64 / 1000.0;
    let [half, most, all] = [50, 99, 100].map(at);
    format!("p50 {half:.2}, p99 {most:.2}, longest {all:.2} ms")
}

/// Returns the CPU time per move, measured over many concurrent moves.
fn cost(broker: &Broker, cores: [usize; 2]) -> Duration {
    const PARTITIONS: usize = 100;
    const ROUNDS: usize = 20;
    let topic = unique_topic("cost");
    let mut wire = broker.wire();
    create_topic(&mut wire, &topic, PARTITIONS as i32);
    for partition in 0..PARTITIONS as i32 {
        produce_ok(&mut wire, &topic, partition, Batch::of(&["some"]).build());
    }
    let moves = || {
        let (_, metrics) = broker.admin_get("/metrics");
        let lines = metrics.lines();
        let lines = lines.filter(|line| line.starts_with("ringmain_partition_moves_total"));
        let counts = lines.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap());
        counts.sum::<usize>()
    };
    let go_to = |wire: &mut Wire, core: usize, count: usize| {
        let end = moves() + count;
        pin(wire, &topic, &[core; PARTITIONS]);
        eventually("all have moved", TIMEOUT, || moves() == end);
    };
    go_to(&mut wire, cores[0], PARTITIONS / 2);
    let before = broker.cpu_time();
    for round in 1..=ROUNDS {
        go_to(&mut wire, cores[round % 2], PARTITIONS);
    }
    (broker.cpu_time() - before) / (ROUNDS * PARTITIONS) as u32
}
