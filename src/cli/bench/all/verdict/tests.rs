use super::*;
use crate::bench::all::evidence::{Cpus, DiskUse, NodeSetup, NodeUse, ProcessUse};
use crate::bench::results::{CoreLoad, Disk, Link};
use ringmain_io::cgroup::CpuQuota;

/// A broker on cores 0 and 1 and a generator on core 2, over loopback, with nothing near its limit.
struct World {
    setup: Setup,
    usage: Usage,
    kind: Kind,
    is_rising: bool,
    tail_megabytes: Option<f64>,
}

fn on(cores: &[usize]) -> Cpus {
    Cpus {
        cores: cores.to_vec(),
        quota: None,
    }
}

fn quota(group: &str, cpus: f64) -> Option<CpuQuota> {
    let group = group.into();
    Some(CpuQuota { group, cpus })
}

impl World {
    fn new() -> Self {
        let node = NodeSetup {
            id: 1,
            pid: Some(7),
            is_ringmain: true,
            cpus: on(&[0, 1]),
            shard_cores: vec![0, 1],
            is_pinned: true,
            leader_share: 1.0,
            replica_share: 1.0,
            ..NodeSetup::default()
        };
        let disk = Disk {
            device: Some("vda".to_owned()),
            nodes: vec![1],
            write_megabytes_per_second: Some(1000.0),
            durable_write_megabytes_per_second: Some(800.0),
            read_megabytes_per_second: Some(2000.0),
            fsyncs_per_second: Some(5000.0),
            write_iops: Some(20_000.0),
            ..Disk::default()
        };
        let mut world = Self {
            setup: Setup {
                generator: on(&[2]),
                nodes: vec![node],
                disks: vec![disk],
                link: Some(Link {
                    is_loopback: true,
                    megabytes_per_second: Some(100.0),
                    ..Link::default()
                }),
                ..Setup::default()
            },
            usage: Usage {
                megabytes: 100.0,
                mean_latency_ms: 100.0,
                nodes: vec![NodeUse::default()],
                disks: vec![DiskUse::default()],
                ..Usage::default()
            },
            kind: Kind::Default,
            is_rising: false,
            tail_megabytes: None,
        };
        world.disk().write_megabytes = Some(100.0);
        world.shards([(0.2, 0.0); 2]);
        world.generator(0.1, 0.0);
        world
    }

    fn disk(&mut self) -> &mut DiskUse {
        &mut self.usage.disks[0]
    }

    /// Sets each shard's busy and delayed fractions.
    fn shards(&mut self, loads: [(f64, f64); 2]) {
        let load = |(core, (busy, delayed))| CoreLoad {
            core,
            busy,
            delayed,
        };
        let used = &mut self.usage.nodes[0];
        used.shards = loads.into_iter().enumerate().map(load).collect();
        used.process = Some(ProcessUse {
            cpu: loads[0].0 + loads[1].0,
            delayed: loads[0].1 + loads[1].1,
            busiest_thread: None,
        });
        let host = used.shards.iter().map(|it| (it.core, it.busy + it.delayed));
        self.usage.host_cores.extend(host);
    }

    fn generator(&mut self, cpu: f64, delayed: f64) {
        (self.usage.generator.cpu, self.usage.generator.delayed) = (cpu, delayed);
        self.usage.host_cores.insert(2, (cpu + delayed).min(1.0));
    }

    fn over_link(&mut self, limit: Option<f64>) {
        self.setup.nodes[0].remote_host = Some("host1".to_owned());
        self.setup.link = Some(Link {
            megabytes_per_second: limit,
            ..Link::default()
        });
        self.setup.link_receive_megabytes = limit;
    }

    /// Makes the broker observable only through its admin HTTP server.
    fn remote(&mut self) {
        self.over_link(None);
        (self.setup.nodes[0].pid, self.setup.nodes[0].cpus) = (None, on(&[]));
        self.usage.nodes[0].process = None;
        self.setup.disks.clear();
        self.usage.disks.clear();
    }

    fn stages(&mut self, produce_ms: f64, flush_ms: f64, replication_ms: f64) {
        self.usage.nodes[0].reported = Some(Reported {
            produce_ms,
            flush_ms,
            replication_ms,
            ..Reported::default()
        });
    }

    /// Small batches on a volume of 125 MB/s and 3,000 IOPS, for which requests wait.
    fn on_volume(&mut self, megabytes: f64, operations: f64) {
        let disk = &mut self.setup.disks[0];
        disk.write_megabytes_per_second = Some(125.0);
        disk.durable_write_megabytes_per_second = Some(125.0);
        (disk.fsyncs_per_second, disk.write_iops) = (Some(3000.0), Some(3000.0));
        (self.kind, self.usage.megabytes) = (Kind::Small, megabytes / 1.07);
        self.disk().write_megabytes = Some(megabytes);
        self.disk().write_operations = Some(operations);
        self.stages(90.0, 85.0, 0.0);
    }

    fn reports(&mut self, resource: Resource, limit: f64) {
        let reported = self.usage.nodes[0].reported.get_or_insert_default();
        reported.volume_limit = Some((resource, limit));
    }

    fn kafka(&mut self) {
        let node = &mut self.setup.nodes[0];
        (node.is_ringmain, node.is_pinned) = (false, false);
        node.shard_cores.clear();
        self.usage.nodes[0].shards.clear();
    }

    /// Replaces the node with three copies, on the given hosts.
    fn cluster(&mut self, hosts: [Option<&str>; 3], factor: f64) {
        let first = self.setup.nodes.remove(0);
        for (id, host) in (1..).zip(hosts) {
            self.setup.nodes.push(NodeSetup {
                id,
                remote_host: host.map(str::to_owned),
                leader_share: 1.0 / 3.0,
                replica_share: factor / 3.0,
                ..first.clone()
            });
        }
        self.usage.nodes = vec![self.usage.nodes[0].clone(); 3];
    }

    fn judge(&self) -> Judgement {
        judge(&Case {
            setup: &self.setup,
            kind: self.kind,
            best: &self.usage,
            heaviest: &self.usage,
            is_rising: self.is_rising,
            tail_megabytes: self.tail_megabytes,
        })
    }
}

type Change = fn(&mut World);

fn judged(change: Change) -> Judgement {
    let mut world = World::new();
    change(&mut world);
    world.judge()
}

/// Asserts that each row's verdict has `bound`, and contains the row's words in its text or next step.
#[track_caller]
fn assert_verdicts(bound: Bound, table: &[(&str, Change)]) {
    for (words, change) in table {
        let verdict = judged(*change).verdict;
        let text = format!("{} {}", verdict.text, verdict.next_step);
        assert!(
            verdict.bound == bound && text.contains(words),
            "{words}: {verdict:?}"
        );
        assert!(!verdict.label.is_empty() && !verdict.next_step.is_empty());
    }
}

#[test]
fn a_disk_is_full_in_bytes_fsyncs_iops_or_time() {
    assert_verdicts(
        Bound::Disk,
        &[
            ("95 % of its limit of 800 MB/s", |it| {
                it.disk().write_megabytes = Some(760.0)
            }),
            ("95 % of its limit of 1,000 MB/s", |it| {
                it.disk().write_megabytes = Some(950.0)
            }),
            ("limit of 100 MB/s", |it| {
                it.setup.disks[0].sustained_write_megabytes_per_second = Some(100.0)
            }),
            ("4,900 fsyncs/s", |it| it.disk().fsyncs = Some(4900.0)),
            ("19,000 IOPS", |it| {
                it.disk().write_operations = Some(19_000.0)
            }),
            ("busy for 99 %", |it| it.disk().busy = Some(0.99)),
            ("came nearest", |it| it.disk().write_megabytes = Some(560.0)),
            ("read 1,900 MB/s", |it| {
                it.kind = Kind::CatchUp;
                it.disk().read_megabytes = Some(1900.0);
            }),
            ("95 % of its limit of 4,000 MB/s", |it| {
                it.kind = Kind::CatchUp;
                it.setup.disks[0].read_megabytes_per_second = Some(4000.0);
                it.disk().read_megabytes = Some(3800.0);
            }),
            ("Also near its limit: core 0", |it| {
                it.disk().write_megabytes = Some(760.0);
                it.shards([(0.97, 0.0), (0.9, 0.0)]);
            }),
            ("85 % of its limit", |it| {
                it.disk().write_megabytes = Some(680.0);
                it.shards([(0.2, 0.8); 2]);
            }),
            ("stores 3.0 times", |it| {
                it.cluster([None; 3], 3.0);
                it.setup.disks[0].nodes = vec![1, 2, 3];
                it.usage.megabytes = 260.0;
                it.disk().write_megabytes = None;
            }),
            ("disk of node 1", |it| {
                it.remote();
                it.stages(90.0, 85.0, 0.0);
            }),
            ("900 MB/s from memory", |it| {
                it.remote();
                (it.kind, it.tail_megabytes) = (Kind::CatchUp, Some(900.0));
            }),
            ("Disk vdb", |it| {
                let mut slow = it.setup.disks[0].clone();
                (slow.device, slow.durable_write_megabytes_per_second) =
                    (Some("vdb".to_owned()), Some(100.0));
                it.setup.disks.push(slow);
                it.usage.disks.push(it.usage.disks[0].clone());
            }),
        ],
    );
}

#[test]
fn a_volume_is_full_in_bytes_or_in_operations() {
    let table: [(&str, &str, Change); 9] = [
        ("disk writes", "100 % of its limit of 125 MB/s", |it| {
            it.on_volume(125.0, 2400.0);
            it.reports(Resource::Bytes, 125e6);
        }),
        // The batches are written once, so larger batches would not help.
        ("disk writes", "use a faster one", |it| {
            it.on_volume(125.0, 2400.0)
        }),
        ("disk writes", "Send larger batches", |it| {
            it.on_volume(125.0, 2400.0);
            it.usage.megabytes = 60.0;
        }),
        ("disk IOPS", "its limit of 3,000 IOPS", |it| {
            it.on_volume(102.0, 2300.0);
            it.reports(Resource::Operations, 3000.0);
        }),
        ("disk IOPS", "did 2,250 IOPS, 75 %", |it| {
            it.on_volume(40.0, 2250.0)
        }),
        ("disk writes", "Node 1 reports", |it| {
            it.on_volume(125.0, 900.0);
            it.remote();
            it.reports(Resource::Bytes, 125e6);
        }),
        ("disk IOPS", "more IOPS", |it| {
            it.on_volume(40.0, 2400.0);
            it.remote();
            it.reports(Resource::Operations, 3000.0);
        }),
        ("core 0 of the broker", "more cores", |it| {
            it.on_volume(40.0, 2300.0);
            it.reports(Resource::Operations, 3000.0);
            it.shards([(0.97, 0.0), (0.95, 0.0)]);
        }),
        ("unknown", "wait for something else", |it| {
            it.kind = Kind::Tail;
            it.reports(Resource::Bytes, 125e6);
        }),
    ];
    for (label, words, change) in table {
        let verdict = judged(change).verdict;
        let text = format!("{} {}", verdict.text, verdict.next_step);
        assert!(
            verdict.label == label && text.contains(words),
            "{label}, {words}: {verdict:?}"
        );
    }
}

#[test]
fn a_link_is_full_with_replication_counted() {
    assert_verdicts(
        Bound::Link,
        &[
            ("91 % of its limit of 110 MB/s", |it| {
                it.over_link(Some(110.0));
                it.disk().busy = Some(1.0);
            }),
            // Producers and consumers use opposite directions, so the slower one is the limit.
            ("100 MB/s, 91 % of its limit of 110 MB/s", |it| {
                it.over_link(Some(500.0));
                it.setup.link_receive_megabytes = Some(110.0);
                (it.kind, it.usage.consumed_megabytes) = (Kind::Mixed, Some(100.0));
            }),
            // Two thirds go to the other leaders, and a third to each of two followers.
            ("carried 133 MB/s", |it| {
                it.over_link(Some(140.0));
                it.cluster([None, Some("b"), Some("c")], 3.0);
            }),
            ("link of c carried 33.3 MB/s", |it| {
                it.over_link(Some(35.0));
                it.setup.is_link_measured = true;
                it.cluster([Some("a"), Some("b"), Some("c")], 1.0);
            }),
            ("generators on several hosts", |it| {
                it.over_link(Some(105.0));
                it.cluster([Some("a"), Some("b"), Some("c")], 1.0);
            }),
            ("on its way to the broker", |it| {
                it.over_link(None);
                it.disk().busy = Some(1.0);
                it.stages(3.0, 2.0, 0.0);
            }),
            ("waiting for followers", |it| {
                it.remote();
                it.stages(95.0, 2.0, 90.0);
            }),
            ("give --net", |it| {
                it.remote();
                it.kind = Kind::Tail;
            }),
        ],
    );
}

#[test]
fn one_full_core_is_found_whatever_the_mean() {
    assert_verdicts(
        Bound::Core,
        &[
            ("more cores", |it| it.shards([(0.97, 0.0), (0.95, 0.0)])),
            (
                "core 1 of the broker was 98 %. The mean of its cores was 54 %",
                |it| it.shards([(0.1, 0.0), (0.98, 0.0)]),
            ),
            ("more partitions", |it| it.shards([(0.1, 0.0), (0.98, 0.0)])),
            ("core 0 of the broker", |it| {
                it.shards([(0.99, 0.0); 2]);
                it.disk().write_megabytes = Some(1300.0);
            }),
            ("core 0 of the broker", |it| {
                it.shards([(0.95, 0.0); 2]);
                it.remote();
            }),
            ("allows 0.40 CPUs", |it| {
                it.setup.nodes[0].cpus.quota = quota("broker", 0.4);
                it.shards([(0.2, 0.8); 2]);
            }),
            ("cores 0-1 of the broker", |it| {
                it.shards([(0.96, 0.0); 2]);
                it.kafka();
            }),
            ("thread network-0", |it| {
                it.shards([(0.6, 0.0); 2]);
                it.kafka();
                it.usage.nodes[0].process.as_mut().unwrap().busiest_thread =
                    Some(("network-0".to_owned(), 0.97));
            }),
        ],
    );
}

#[test]
fn the_generator_is_named_when_it_is_short_of_cpu() {
    assert_verdicts(
        Bound::Generator,
        &[
            ("core 2 of the generator", |it| it.generator(0.96, 3.0)),
            ("allows 0.10 CPUs", |it| {
                it.setup.generator.quota = quota("generator", 0.1)
            }),
            ("a thread of the generator", |it| {
                it.setup.generator = on(&[2, 3, 4]);
                it.usage.generator.busiest_thread = Some((String::new(), 0.98));
            }),
        ],
    );
}

#[test]
fn cores_that_others_fill_are_not_the_broker_s_limit() {
    assert_verdicts(
        Bound::SharedCores,
        &[
            ("The broker (60 %) and the generator (40 %)", |it| {
                it.setup.generator = on(&[0, 1]);
                it.shards([(0.6, 0.4); 2]);
                it.generator(0.8, 2.0);
            }),
            ("common quota", |it| {
                it.setup.generator.quota = quota("both", 0.5);
                it.setup.nodes[0].cpus.quota = quota("both", 0.5);
            }),
        ],
    );
    assert_verdicts(
        Bound::OtherPrograms,
        &[
            ("70 % of cores 0-1", |it| it.shards([(0.3, 0.7); 2])),
            ("70 % of core 2", |it| it.generator(0.3, 0.7)),
        ],
    );
    assert_verdicts(
        Bound::Quota,
        &[("client quota", |it| it.usage.is_throttled = true)],
    );
}

#[test]
fn what_cannot_be_seen_is_not_guessed_and_loopback_is_no_link() {
    assert_verdicts(
        Bound::Unknown,
        &[
            ("wait for something else", |it| it.stages(3.0, 2.0, 0.0)),
            ("wait for something else", |it| it.kind = Kind::Tail),
            ("still rose", |it| it.is_rising = true),
            ("cores and disks of node 1 are unknown", |it| {
                it.remote();
                it.kafka();
            }),
        ],
    );
    let shares = judged(|_| {}).shares;
    assert!(
        shares.iter().all(|it| it.resource != Bound::Link),
        "{shares:?}"
    );
}

#[test]
fn doubtful_figures_get_a_warning() {
    assert_eq!(
        judged(|it| it.disk().write_megabytes = Some(1050.0)).warnings,
        [""; 0]
    );
    let table: [(&str, Change); 10] = [
        ("fell behind: they read 60 %", |it| {
            (it.kind, it.usage.consumed_megabytes) = (Kind::Mixed, Some(60.0));
        }),
        ("unsure: the broker reached 118 %", |it| {
            it.disk().write_megabytes = Some(1180.0)
        }),
        ("unsure: the broker reached 200 %", |it| {
            it.over_link(Some(50.0))
        }),
        ("only in memory", |it| {
            it.disk().write_megabytes = Some(10.0)
        }),
        ("Other programs wrote 220 MB/s", |it| {
            (it.disk().write_megabytes, it.disk().broker_write_megabytes) =
                (Some(320.0), Some(100.0));
        }),
        ("Only 30 % of these reads", |it| {
            it.kind = Kind::CatchUp;
            it.disk().read_megabytes = Some(30.0);
        }),
        ("Only 0 % of these reads", |it| {
            it.remote();
            it.kind = Kind::CatchUp;
            it.usage.nodes[0]
                .reported
                .get_or_insert_default()
                .fetched_memory_megabytes = 100.0;
        }),
        ("may have come from the broker's tail cache", |it| {
            it.remote();
            it.kind = Kind::CatchUp;
        }),
        ("To confirm that the disk delivered them", |it| {
            it.remote();
            it.kind = Kind::CatchUp;
            let reported = it.usage.nodes[0].reported.get_or_insert_default();
            reported.fetched_file_megabytes = 100.0;
        }),
        ("page cache", |it| {
            it.remote();
            it.kafka();
            it.kind = Kind::CatchUp;
        }),
    ];
    for (words, change) in table {
        let warnings = judged(change).warnings;
        assert!(
            warnings.len() == 1 && warnings[0].contains(words),
            "{words}: {warnings:?}"
        );
    }
}

#[test]
fn appends_are_compared_with_the_rate_on_new_blocks() {
    let verdict =
        judged(|it| it.setup.disks[0].new_block_write_megabytes_per_second = Some(105.0)).verdict;
    assert!(
        verdict.text.contains("95 % of its limit of 105 MB/s"),
        "{verdict:?}"
    );
}

#[test]
fn a_disk_with_capacity_to_spare_gets_no_advice_to_add_one() {
    let waits: [fn(&mut World); 2] = [
        |it| it.disk().busy = Some(0.99),
        |it| it.stages(90.0, 80.0, 0.0),
    ];
    for wait in waits {
        let verdict = judged(wait).verdict;
        assert_eq!(verdict.bound, Bound::Disk);
        assert!(
            verdict.next_step.starts_with("Keep more requests"),
            "{verdict:?}"
        );
    }
}
