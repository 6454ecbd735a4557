//! Nodes of 8 cores on one simulated machine, with a disk, memory and other processes.

use super::super::*;
use super::{OVERHEAD, WINDOW_MIN};

const CORES: usize = 8;
const PARALLEL_FSYNCS: f64 = 4.0;

/// The clients' load on one node, which its partitions share evenly.
#[derive(Clone, Copy, Default)]
struct Demand {
    cpu: f64,
    /// The extra CPU that is needed while several cores are in use.
    crossing_cpu: f64,
    /// In units of one core's budget.
    memory: f64,
    /// The fsyncs of large batches that would be in flight without a limit.
    direct_fsyncs: f64,
    partitions: f64,
    /// Per second. Each is a commit on the cores that have one of its batches.
    requests: f64,
    batches_per_request: f64,
    bytes_per_second: f64,
}

struct Machine {
    nodes: Vec<Packing>,
    /// By CPU.
    other_processes: [f64; CORES],
    recycled_bytes: f64,
    now: Duration,
    changes: usize,
}

impl Machine {
    fn new(first_hosts: &[usize]) -> Self {
        let node = |first_host: &usize| {
            let limits = Limits {
                classes: vec![0; CORES],
                in_use_min: 1,
                window_min: WINDOW_MIN,
                first_host: *first_host,
            };
            Packing::new(limits, Duration::ZERO)
        };
        Self {
            nodes: first_hosts.iter().map(node).collect(),
            other_processes: [0.0; CORES],
            recycled_bytes: 128e6,
            now: Duration::ZERO,
            changes: 0,
        }
    }

    /// The load of each core of a node if no resource were limited.
    fn wanted(&self, node: &Packing, demand: Demand) -> [Load; CORES] {
        let mut loads = [Load::default(); CORES];
        let crossing_cpu = demand.crossing_cpu * f64::from(node.groups.len() > 1);
        for (host, group) in &node.groups {
            let share = group.cores.len() as f64 / CORES as f64;
            loads[usize::from(host.0)] = Load {
                cpu: OVERHEAD + share * (demand.cpu + crossing_cpu),
                memory: share * demand.memory,
                disk: share * demand.direct_fsyncs / PARALLEL_FSYNCS,
                log: LogLoad {
                    partitions: share * demand.partitions,
                    recyclings: share * demand.bytes_per_second / self.recycled_bytes,
                    commits: demand.requests
                        * (1.0 - (1.0 - share).powf(demand.batches_per_request)),
                    widths: demand.requests
                        * (share * demand.batches_per_request).min(COMMIT_WIDTH_MAX as f64),
                    cores: 1.0,
                    recyclings_per_commit: 4096.0 / self.recycled_bytes,
                },
            };
        }
        loads
    }

    /// The probes of each node. The processes on a saturated CPU are slowed equally.
    fn probes(&self, demand: Demand) -> Vec<[Probe; CORES]> {
        let wanted = Vec::from_iter(self.nodes.iter().map(|it| self.wanted(it, demand)));
        let probe = |own: &[Load; CORES], core: usize| {
            let cpus = wanted.iter().map(|it| it[core].cpu.min(1.0));
            let all = self.other_processes[core] + cpus.sum::<f64>();
            let cpu = own[core].cpu.min(1.0) / all.max(1.0);
            let runnable = (own[core].cpu * all.max(1.0)).min(1.0);
            Probe {
                load: Load { cpu, ..own[core] },
                runnable,
                wait: Duration::ZERO,
                delay: runnable - cpu,
                neighbours: all.min(1.0) - cpu,
            }
        };
        let of_node = |own| std::array::from_fn(|core| probe(own, core));
        wanted.iter().map(of_node).collect()
    }

    fn run(&mut self, seconds: u64, demand: Demand) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.now += PROBE_INTERVAL;
            let is_round = (self.now.as_millis()).is_multiple_of(ROUND_INTERVAL.as_millis());
            let probes = self.probes(demand);
            for (node, cores) in self.nodes.iter_mut().zip(probes) {
                let before = node.hosts();
                for (host, probe) in (0..).map(ShardId).zip(cores) {
                    node.probe(host, probe, self.now);
                }
                if is_round {
                    node.round(&cores, self.now);
                }
                self.changes += usize::from(node.hosts() != before);
            }
        }
    }

    /// Runs the load for two minutes, and asserts that nothing changes in the following hour.
    #[track_caller]
    fn settle(&mut self, demand: Demand) {
        self.run(120, demand);
        self.changes = 0;
        self.run(3600, demand);
        assert_eq!(self.changes, 0);
    }

    fn hosts(&self, node: usize) -> Vec<u16> {
        self.nodes[node].groups.keys().map(|it| it.0).collect()
    }

    fn fsyncs(&self, demand: Demand) -> f64 {
        let logs = self.wanted(&self.nodes[0], demand).map(|it| it.log);
        let of_log = |it: &LogLoad| {
            let recyclings = it.recyclings + it.commits * it.recyclings_per_commit;
            it.commits + it.partitions * recyclings
        };
        logs.iter().map(of_log).sum()
    }
}

fn cpu(cpu: f64) -> Demand {
    Demand {
        cpu,
        ..Demand::default()
    }
}

#[test]
fn recycling_never_makes_a_packed_node_fsync_more() {
    for (recycled_bytes, partitions, requests, batches_per_request, is_packed) in [
        (128e6, 100.0, 100.0, 40.0, true),
        (14e6, 1000.0, 400.0, 10.0, true),
        (14e6, 1000.0, 12.0, 330.0, false),
        (14e6, 1000.0, 1000.0, 1.0, false),
        (2e6, 10_000.0, 100.0, 40.0, false),
    ] {
        let demand = Demand {
            partitions,
            requests,
            batches_per_request,
            bytes_per_second: 8e6,
            ..cpu(0.2)
        };
        let mut machine = Machine::new(&[0]);
        machine.recycled_bytes = recycled_bytes;
        let spread = machine.fsyncs(demand);
        machine.run(60, cpu(0.1));
        machine.run(2, demand);
        assert!(machine.fsyncs(demand) <= 1.2 * spread, "{partitions}");
        machine.settle(demand);
        assert!(machine.fsyncs(demand) <= 1.2 * spread, "{partitions}");
        assert_eq!(machine.hosts(0).len() == 1, is_packed, "{partitions}");
    }
}

#[test]
fn commits_of_one_hot_partition_pay_for_no_recycling() {
    // 300 commits a second of that partition, and one of all others.
    let log = LogLoad {
        partitions: 1001.0,
        recyclings: 8e6 / 14e6,
        commits: 301.0,
        widths: 300.0 + COMMIT_WIDTH_MAX as f64,
        cores: CORES as f64,
        recyclings_per_commit: 4096.0 / 14e6,
    };
    assert!(log.recycling() > 1.0, "{}", log.recycling());
}

#[test]
fn a_slow_disk_or_a_filling_budget_spreads_a_node_within_a_second() {
    for (direct_fsyncs, memory) in [(16.0, 0.0), (0.0, 2.0)] {
        let demand = Demand {
            direct_fsyncs,
            memory,
            ..cpu(0.1)
        };
        let mut machine = Machine::new(&[0]);
        machine.run(60, cpu(0.1));
        assert_eq!(machine.hosts(0), [0]);
        machine.run(1, demand);
        assert_eq!(machine.hosts(0).len(), CORES);
        machine.settle(demand);
        assert_eq!(machine.hosts(0).len(), CORES);
    }
}

#[test]
fn nodes_on_one_machine_choose_different_hosts() {
    let mut machine = Machine::new(&[0, 1, 2]);
    machine.settle(cpu(0.1));
    assert_eq!([0, 1, 2].map(|it| machine.hosts(it)), [[0], [1], [2]]);
}

#[test]
fn nodes_that_share_a_host_spread_before_any_gets_much_of_it() {
    let mut machine = Machine::new(&[0, 0, 0]);
    machine.run(60, cpu(0.05));
    assert_eq!([0, 1, 2].map(|it| machine.hosts(it)), [[0]; 3]);
    machine.run(2, cpu(2.0));
    assert_eq!([0, 1, 2].map(|it| machine.hosts(it).len()), [CORES; 3]);
}

#[test]
fn a_starved_host_spreads_although_all_cpus_are_busy() {
    let mut machine = Machine::new(&[0]);
    machine.other_processes = [3.0; CORES];
    machine.run(60, cpu(0.05));
    assert_eq!(machine.hosts(0), [0]);
    machine.run(6, cpu(2.0));
    assert_eq!(machine.hosts(0).len(), CORES);
}

#[test]
fn a_host_makes_way_for_a_busy_process_only_if_another_cpu_has_time() {
    let mut machine = Machine::new(&[0]);
    machine.run(60, cpu(0.3));
    (machine.other_processes, machine.changes) = ([1.0; CORES], 0);
    machine.run(600, cpu(0.3));
    assert_eq!((machine.hosts(0), machine.changes), (vec![0], 0));
    machine.other_processes[5] = 0.0;
    machine.settle(cpu(0.3));
    assert_eq!(machine.hosts(0), [5]);
}

#[test]
fn the_last_two_cores_are_packed_on_trial() {
    for (packed_cpu, crossing_cpu, in_use) in [(0.53, 0.17, 1), (0.745, 0.0, 2)] {
        let mut machine = Machine::new(&[0]);
        machine.settle(Demand {
            crossing_cpu,
            ..cpu(packed_cpu)
        });
        assert_eq!(machine.hosts(0).len(), in_use, "{packed_cpu}");
    }
}
