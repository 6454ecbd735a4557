//! Runs one load briefly, and measures a window in the middle of the run.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use indicatif::ProgressBar;

use super::evidence::{NodeSetup, NodeUse, Setup, Usage};
use super::probes::{Local, Probes, Scrapes};
use crate::bench::results::{CoreLoad, Delivery, Latency, NodeLoad, Offered, Step};
use ringmain_command::Failure;
use ringmain_loadgen::consume::read_until_over;
use ringmain_loadgen::end_to_end;
use ringmain_loadgen::load::{Goal, Load, drive_with};
use ringmain_loadgen::receiver::Receiver;
use ringmain_loadgen::sender::{Sender, Timing};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Responses arrive in bursts of up to all outstanding bytes. A window is extended until it has transferred this many
/// times the outstanding bytes, or lasts `EXTENSION_FACTOR_MAX` times as long as planned.
const BURSTS_MIN: u64 = 8;
const EXTENSION_FACTOR_MAX: u32 = 3;

pub(super) enum Worker {
    Producer(Sender),
    Consumer(Receiver),
    /// A producer or a consumer of a load that has both.
    Mixed(end_to_end::Worker),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    pub(crate) offered: Offered,
    /// The window's duration. It is preceded by a warm-up of 30% of this time.
    pub time: Duration,
    pub(crate) outstanding_bytes: u64,
    /// The step ends early once it has transferred this many bytes.
    pub bytes_max: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Measured {
    pub step: Step,
    pub usage: Usage,
    /// The total, inside and outside the window.
    pub bytes: u64,
    pub retries: u64,
}

enum Output {
    /// With the time at which the worker finished.
    Latencies(Box<Timing>, Instant),
    Window(Box<Window>),
}

#[derive(Default)]
struct Window {
    step: Step,
    usage: Usage,
    /// Whether the window saw enough responses that those straddling its edges do not matter.
    has_enough_responses: bool,
}

pub fn run(
    workers: Vec<Worker>,
    plan: Plan,
    setup: &Setup,
    probes: &Probes,
) -> Result<Measured, Failure> {
    let start = (probes.scrape(), probes.read(setup));
    let is_mixed = matches!(workers.first(), Some(Worker::Mixed(_)));
    let is_reading = matches!(workers.first(), Some(Worker::Consumer(_)));
    // The extra thread without a worker takes the measurements and ends the run.
    let workers = workers.into_iter().map(Some).chain([None]).collect();
    let work = |worker: Option<Worker>, load: &Load| -> Result<Output, String> {
        let timing = match worker {
            Some(Worker::Producer(sender)) => sender.send_until_over(load)?,
            Some(Worker::Consumer(receiver)) => Timing {
                latency: read_until_over(receiver, load)?,
                ..Timing::new()
            },
            Some(Worker::Mixed(worker)) => worker.run(load)?,
            None => {
                let window = watch(load, plan, is_mixed, setup, probes, &start);
                return Ok(Output::Window(Box::new(window)));
            }
        };
        Ok(Output::Latencies(Box::new(timing), Instant::now()))
    };
    let goal = Goal {
        bytes: Some(plan.bytes_max),
        ..Goal::default()
    };
    let outcome =
        drive_with(&ProgressBar::hidden(), workers, &goal, None, work).map_err(Failure::run)?;
    let (mut timings, mut window) = (Vec::new(), Box::default());
    let mut elapsed = Duration::ZERO;
    for output in outcome.results {
        match output {
            Output::Latencies(timing, finished) => {
                timings.push(*timing);
                elapsed = elapsed.max(finished - start.1.at);
            }
            Output::Window(found) => window = found,
        }
    }
    let Window {
        mut step,
        mut usage,
        has_enough_responses,
    } = *window;
    // A response counts when its last byte arrives, so a window includes bytes that were transferred before it began.
    // With few responses, measure the whole step instead, which begins and ends with nothing in flight.
    if is_reading && !has_enough_responses {
        let seconds = elapsed.as_secs_f64();
        step.records_per_second = outcome.records as f64 / seconds;
        step.megabytes_per_second = outcome.bytes as f64 / 1e6 / seconds;
        usage.megabytes = step.megabytes_per_second;
    }
    let timing = Timing::sum(&timings);
    step.latency_ms = percentiles_ms(&timing.latency);
    step.delivery = usage.consumed_megabytes.map(|consumed| Delivery {
        produced_megabytes_per_second: usage.megabytes,
        consumed_megabytes_per_second: consumed,
        end_to_end_ms: percentiles_ms(&timing.delivery),
    });
    usage.mean_latency_ms = timing.latency.mean() / 1e6;
    Ok(Measured {
        step,
        usage,
        bytes: outcome.bytes,
        retries: outcome.retries,
    })
}

fn percentiles_ms(nanoseconds: &Histogram<u64>) -> Latency {
    let at = |quantile| nanoseconds.value_at_quantile(quantile) as f64 / 1e6;
    Latency {
        p50: at(0.5),
        p90: at(0.9),
        p99: at(0.99),
        p99_9: at(0.999),
        max: at(1.0),
    }
}

/// `start` has the counters from before the first request.
fn watch(
    load: &Load,
    plan: Plan,
    is_mixed: bool,
    setup: &Setup,
    probes: &Probes,
    start: &(Scrapes, Local),
) -> Window {
    let wait = |time: Duration, is_enough: &dyn Fn() -> bool| {
        let began = Instant::now();
        while began.elapsed() < time && !is_enough() && !load.is_over() {
            std::thread::sleep(POLL_INTERVAL.min(time));
        }
    };
    // The slow metrics scrapes happen outside the window.
    wait(plan.time.mul_f64(0.3), &|| {
        load.bytes() >= plan.bytes_max / 10
    });
    let warm = (probes.scrape(), probes.read(setup));
    let (bytes, records, delivered) = (load.bytes(), load.records(), load.delivered_bytes());
    wait(plan.time, &|| false);
    let has_bursts = || load.bytes() - bytes >= BURSTS_MIN * plan.outstanding_bytes;
    wait(plan.time * (EXTENSION_FACTOR_MAX - 1), &has_bursts);
    let has_enough_responses = has_bursts();
    // If the warm-up used more than half of the step's bytes, measure from the start of the step.
    let ((first_scrapes, before), bytes, records, delivered) = match bytes > plan.bytes_max / 2 {
        true => (start, 0, 0, 0),
        false => (&warm, bytes, records, delivered),
    };
    let (bytes, records) = (load.bytes() - bytes, load.records() - records);
    let delivered = load.delivered_bytes() - delivered;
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
    usage.consumed_megabytes = is_mixed.then_some(delivered as f64 / 1e6 / seconds);
    // Count the lower rate, or the search would prefer a load whose producers starve the consumers.
    let counted_share = match is_mixed && delivered < bytes {
        true => delivered as f64 / bytes as f64,
        false => 1.0,
    };
    let nodes = setup.nodes.iter().zip(&usage.nodes);
    let step = Step {
        offered: plan.offered,
        seconds,
        megabytes_per_second: megabytes * counted_share,
        records_per_second: records as f64 / seconds * counted_share,
        latency_ms: Latency::default(),
        broker_cpu_cores: usage.nodes.iter().map(NodeUse::cpu).sum(),
        generator_cpu_cores: usage.generator.cpu,
        nodes: nodes
            .map(|(node, used)| node_load(node, used, &usage))
            .collect(),
        delivery: None,
    };
    Window {
        step,
        usage,
        has_enough_responses,
    }
}

/// A broker without shards has no per-core load, so its CPU usage is distributed in proportion to the load on the
/// host's cores.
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
