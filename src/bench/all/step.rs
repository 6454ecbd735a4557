//! Runs one load for a moment, and measures a window in the middle of it.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use indicatif::ProgressBar;

use super::evidence::{NodeSetup, NodeUse, Setup, Usage};
use super::probes::{Local, Probes, Scrapes};
use crate::bench::consume::read_until_over;
use crate::bench::load::{Goal, Load, drive_with};
use crate::bench::receiver::Receiver;
use crate::bench::results::{CoreLoad, Latency, NodeLoad, Offered, Step};
use crate::bench::sender::Sender;
use crate::command::Failure;
use crate::io::bench_disk::new_histogram;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Responses come in lumps of up to all that is outstanding. A window lasts until it has so many times
/// that, or is so many times as long as planned.
const LUMPS_MIN: u64 = 8;
const STRETCH_MAX: u32 = 3;

pub(super) enum Worker {
    Producer(Sender),
    Consumer(Receiver),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    pub offered: Offered,
    /// Of the window. A warm-up of three tenths of it comes first.
    pub time: Duration,
    pub outstanding_bytes: u64,
    /// The step ends early when it has moved so much.
    pub bytes_max: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Measured {
    pub step: Step,
    pub usage: Usage,
    /// Inside and outside the window.
    pub bytes: u64,
    pub retries: u64,
}

enum Output {
    Latencies(Histogram<u64>),
    Window(Box<(Step, Usage)>),
}

pub(super) fn run(
    workers: Vec<Worker>,
    plan: Plan,
    setup: &Setup,
    probes: &Probes,
) -> Result<Measured, Failure> {
    let start = (probes.scrape(), probes.read(setup));
    // The one without a worker watches the others, and ends the run.
    let workers = workers.into_iter().map(Some).chain([None]).collect();
    let work = |worker, load: &Load| match worker {
        Some(Worker::Producer(sender)) => {
            Ok(Output::Latencies(sender.send_until_over(load)?.latency))
        }
        Some(Worker::Consumer(receiver)) => read_until_over(receiver, load).map(Output::Latencies),
        None => Ok(Output::Window(Box::new(watch(
            load, plan, setup, probes, &start,
        )))),
    };
    let goal = Goal {
        bytes: Some(plan.bytes_max),
        ..Goal::default()
    };
    let outcome =
        drive_with(&ProgressBar::hidden(), workers, &goal, None, work).map_err(Failure::run)?;
    let (mut latencies, mut window) = (new_histogram(), Box::default());
    for output in outcome.results {
        match output {
            // The bounds are the same, so that nothing is out of range.
            Output::Latencies(part) => drop(latencies.add(part)),
            Output::Window(found) => window = found,
        }
    }
    let (mut step, mut usage) = *window;
    let at = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e6;
    step.latency_ms = Latency {
        p50: at(0.5),
        p90: at(0.9),
        p99: at(0.99),
        p99_9: at(0.999),
        max: at(1.0),
    };
    usage.mean_latency_ms = latencies.mean() / 1e6;
    Ok(Measured {
        step,
        usage,
        bytes: outcome.bytes,
        retries: outcome.retries,
    })
}

/// `start` has the counters from before the first request.
fn watch(
    load: &Load,
    plan: Plan,
    setup: &Setup,
    probes: &Probes,
    start: &(Scrapes, Local),
) -> (Step, Usage) {
    let wait = |time: Duration, is_enough: &dyn Fn() -> bool| {
        let began = Instant::now();
        while began.elapsed() < time && !is_enough() && !load.is_over() {
            std::thread::sleep(POLL_INTERVAL.min(time));
        }
    };
    // The slow reads are outside the window.
    wait(plan.time.mul_f64(0.3), &|| {
        load.bytes() >= plan.bytes_max / 10
    });
    let warm = (probes.scrape(), probes.read(setup));
    let (bytes, records) = (load.bytes(), load.records());
    wait(plan.time, &|| false);
    let has_lumps = || load.bytes() - bytes >= LUMPS_MIN * plan.outstanding_bytes;
    wait(plan.time * (STRETCH_MAX - 1), &has_lumps);
    // A step that has used up its bytes early is measured whole.
    let ((first_scrapes, before), bytes, records) = match bytes > plan.bytes_max / 2 {
        true => (start, load.bytes(), load.records()),
        false => (&warm, load.bytes() - bytes, load.records() - records),
    };
    let after = probes.read(setup);
    let last_scrapes = probes.scrape();
    load.stop();

    let seconds = (after.at - before.at).as_secs_f64();
    let megabytes = bytes as f64 / 1e6 / seconds;
    let mut usage = probes.usage(
        setup,
        [before, &after],
        [first_scrapes, &last_scrapes],
        megabytes,
    );
    usage.is_throttled = load.was_throttled();
    let nodes = setup.nodes.iter().zip(&usage.nodes);
    let step = Step {
        offered: plan.offered,
        seconds,
        megabytes_per_second: megabytes,
        records_per_second: records as f64 / seconds,
        latency_ms: Latency::default(),
        broker_cpu_cores: usage.nodes.iter().map(NodeUse::cpu).sum(),
        generator_cpu_cores: usage.generator.cpu,
        nodes: nodes
            .map(|(node, used)| node_load(node, used, &usage))
            .collect(),
    };
    (step, usage)
}

/// A broker without shards has no load by core, so its CPU use is spread as that of the host's cores is.
fn node_load(node: &NodeSetup, used: &NodeUse, usage: &Usage) -> NodeLoad {
    let host = |core: &usize| usage.host_cores.get(core).copied().unwrap_or(0.0);
    let all: f64 = node.cpus.cores.iter().map(host).sum();
    let cores = match &used.process {
        Some(process) if used.shards.is_empty() && all > 0.0 => {
            let load = |core: &usize| CoreLoad {
                core: *core,
                busy: host(core) * (process.cpu / all).min(1.0),
                delayed: 0.0,
            };
            node.cpus.cores.iter().map(load).collect()
        }
        _ => used.shards.clone(),
    };
    NodeLoad { id: node.id, cores }
}
