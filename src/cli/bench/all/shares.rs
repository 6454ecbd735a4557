//! Computes how much of each limit a step used, and the verdict that applies if that limit is the bottleneck. Pure.

use super::evidence::{Cpus, DiskUse, Kind, NodeSetup, NodeUse, Setup, Usage};
use super::words::figure;
use crate::bench::results::{Bound, Disk, Share, Verdict};
use ringmain_base::text::percent;
use ringmain_config::cores::core_list;
use ringmain_loadgen::limit::SHARE_MAX;

/// A broker that is running or runnable for less than this fraction of the time is not limited by a busy core.
const DEMAND_MIN: f64 = 0.6;

/// From this fraction of time spent waiting for a core, other processes on that core matter.
const DELAYED_MIN: f64 = 0.1;

/// The fractions of the cores' busy time from which the verdict names the other side of the benchmark (broker or
/// generator), or other programs. Kernel threads count as other programs.
const OTHER_SIDE_MIN: f64 = 0.15;
const OTHER_PROGRAMS_MIN: f64 = 0.35;

/// Below this write amplification, the overhead is only padding, indexes and the file system's journal.
const WRITTEN_ONCE_MAX: f64 = 1.25;

const GENERATOR_NEXT_STEP: &str =
    "The broker can do more. Give the generator more CPU, or run it on another host.";

#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub share: Share,
    /// Whether the limit is a rate or a quota. Cores, in contrast, can look saturated because of other processes.
    pub(crate) is_fixed: bool,
    pub(crate) verdict: Verdict,
}

/// If a disk has several limits, the load's `best` step selects one, so that all steps name the same limit.
pub(super) fn findings(setup: &Setup, kind: Kind, usage: &Usage, best: &Usage) -> Vec<Finding> {
    let step = Step { setup, kind, usage };
    let mut found = Vec::new();
    let best_step = Step {
        usage: best,
        ..step
    };
    for ((disk, used), best) in setup.disks.iter().zip(&usage.disks).zip(&best.disks) {
        let limit = match kind {
            Kind::CatchUp => disk.read_megabytes_per_second,
            _ => best_step.write_limit(disk, best),
        };
        found.extend(step.disk(disk, used, limit));
    }
    found.extend(step.link());
    for (node, used) in step.nodes() {
        found.extend(step.broker_core(node, used));
        found.extend(step.broker_quota(node));
    }
    found.extend(step.generator_cores());
    found.extend(step.generator_quota());
    found
}

/// Returns the advice for a disk that is saturated in anything but operations per second.
pub(super) fn disk_next_step(kind: Kind) -> &'static str {
    match kind {
        Kind::Small => "Send larger batches (batch.size and linger.ms), or add a disk to log.dirs.",
        _ => BYTES_NEXT_STEP,
    }
}

pub(super) const BYTES_NEXT_STEP: &str =
    "Add a disk to log.dirs, use a faster one, or add nodes. Compressed batches need less of it.";

pub(super) const IOPS_NEXT_STEP: &str =
    "Use a volume with more IOPS, or send larger batches (batch.size and linger.ms).";

pub(super) const LINK_NEXT_STEP: &str =
    "Use a faster link, or compress batches in the producer (compression.type).";

/// None without a usable limit.
fn share(resource: Bound, label: String, used: f64, limit: f64, unit: &str) -> Option<Share> {
    let share = used / limit;
    share.is_finite().then(|| Share {
        resource,
        label,
        used,
        limit,
        unit: unit.to_owned(),
        share,
    })
}

/// CPU counters are read at slightly different times, so their sum can exceed the limit.
fn cpu_share(resource: Bound, label: String, used: f64, limit: f64) -> Option<Share> {
    share(resource, label, used.min(limit), limit, "cores")
}

/// `850 MB/s, 97 % of its limit of 880 MB/s`.
fn against_limit(share: &Share) -> String {
    let (used, limit, unit) = (figure(share.used), figure(share.limit), &share.unit);
    let part = percent(share.share);
    format!("{used} {unit}, {part} of its limit of {limit} {unit}")
}

struct Step<'a> {
    setup: &'a Setup,
    kind: Kind,
    usage: &'a Usage,
}

/// The CPU usage on a set of this host's cores, by process, in cores.
struct Users {
    all: f64,
    brokers: f64,
    generator: f64,
}

impl Users {
    fn others(&self) -> f64 {
        (self.all - self.brokers - self.generator).max(0.0)
    }

    /// Returns a verdict if other processes caused the saturation. `other_side` is the generator's usage of a broker's
    /// cores, or the reverse.
    fn contention(&self, on: &[usize], other_side: f64) -> Option<Verdict> {
        let part = |used: f64| percent((used / on.len() as f64).min(1.0));
        let on = core_list(on);
        if self.others() > other_side && self.others() >= OTHER_PROGRAMS_MIN * self.all {
            let text = format!(
                "Other programs and the kernel took {} of {on}, and the benchmark had to wait for them.",
                part(self.others())
            );
            let next_step = "Run again when the host is quiet; `top` shows what else runs. If that is the broker, give --broker-pid.";
            return Some(Verdict::new(
                Bound::OtherPrograms,
                "other programs",
                text,
                next_step,
            ));
        }
        (other_side > 0.0 && other_side >= OTHER_SIDE_MIN * self.all).then(|| {
            shared(format!(
                "The broker ({}) and the generator ({}) filled {on} together, so this is not the broker's own limit.",
                part(self.brokers),
                part(self.generator)
            ))
        })
    }
}

fn shared(text: String) -> Verdict {
    let next_step = "Run the generator on another host, or leave it some cores with `ringmain serve --cores LIST` \
                     (`taskset` for other brokers).";
    Verdict::new(
        Bound::SharedCores,
        "CPU shared with the generator",
        text,
        next_step,
    )
}

impl Step<'_> {
    fn nodes(&self) -> impl Iterator<Item = (&NodeSetup, &NodeUse)> {
        self.setup.nodes.iter().zip(&self.usage.nodes)
    }

    fn node_name(&self, node: &NodeSetup) -> String {
        match self.setup.nodes.len() {
            1 => "the broker".to_owned(),
            _ => format!("node {}", node.id),
        }
    }

    /// `limit` is in MB/s.
    fn disk(&self, disk: &Disk, used: &DiskUse, limit: Option<f64>) -> Vec<Finding> {
        let name = disk.device.as_ref().unwrap_or(&disk.path);
        let finding = |what: &str, used: Option<f64>, limit: Option<f64>, unit: &str| {
            let label = format!("disk {what} ({name})");
            let share = share(Bound::Disk, label, used?, limit?, unit)?;
            let (verb, next_step) = match (what, unit) {
                ("reads", _) => ("read", disk_next_step(self.kind)),
                (_, "MB/s") if self.is_written_once(disk, share.used) => ("wrote", BYTES_NEXT_STEP),
                (_, "MB/s") => ("wrote", disk_next_step(self.kind)),
                _ => ("did", IOPS_NEXT_STEP),
            };
            let mut text = format!("Disk {name} {verb} {}.", against_limit(&share));
            if verb == "wrote" {
                text += &self.why_written_more(disk, share.used);
            }
            Some(Finding {
                verdict: Verdict::new(Bound::Disk, &format!("disk {what}"), text, next_step),
                is_fixed: true,
                share,
            })
        };
        let found = match self.kind {
            Kind::Tail => vec![],
            Kind::CatchUp => vec![finding("reads", used.read_megabytes, limit, "MB/s")],
            _ => {
                vec![
                    finding("writes", Some(self.written(disk, used)), limit, "MB/s"),
                    finding("fsyncs", used.fsyncs, disk.fsyncs_per_second, "fsyncs/s"),
                    finding("IOPS", used.write_operations, disk.write_iops, "IOPS"),
                ]
            }
        };
        found.into_iter().flatten().collect()
    }

    fn written(&self, disk: &Disk, used: &DiskUse) -> f64 {
        let batches = self.usage.megabytes * self.setup.copies_on(disk);
        used.write_megabytes.unwrap_or(batches)
    }

    /// Returns the lowest write limit that the step did not exceed, since any of them may apply. Ringmain fsyncs before
    /// it acknowledges but not during write-back, and other brokers need not fsync at all. A disk's burst may or may
    /// not be over. Appends go to new blocks, which are slower on thinly provisioned disks; small batches mostly
    /// overwrite the commit log.
    fn write_limit(&self, disk: &Disk, used: &DiskUse) -> Option<f64> {
        let written = self.written(disk, used);
        let durable = disk
            .durable_write_megabytes_per_second
            .filter(|_| self.setup.is_durable());
        let new_blocks = disk
            .new_block_write_megabytes_per_second
            .filter(|_| self.kind != Kind::Small);
        let lower = [
            durable,
            new_blocks,
            disk.sustained_write_megabytes_per_second,
        ];
        let held = lower
            .into_iter()
            .flatten()
            .filter(|it| written <= it * SHARE_MAX);
        held.min_by(f64::total_cmp)
            .or(disk.write_megabytes_per_second)
    }

    /// If the data is written only once, larger batches would save no bytes.
    fn is_written_once(&self, disk: &Disk, written: f64) -> bool {
        written < WRITTEN_ONCE_MAX * self.usage.megabytes * self.setup.copies_on(disk)
    }

    fn why_written_more(&self, disk: &Disk, written: f64) -> String {
        let copies = self.setup.copies_on(disk);
        let stored = self.usage.megabytes * copies;
        let mut text = String::new();
        if self.setup.nodes.len() > 1 {
            text +=
                &format!(" Replication included, it stores {copies:.1} times what is produced.");
        }
        if stored > 0.0 && !self.is_written_once(disk, written) {
            text += &format!(
                " It wrote {:.1} bytes for each byte stored.",
                written / stored
            );
        }
        text
    }

    /// Returns the traffic in the busier direction of a host's network interface. `None` is the generator's host.
    fn traffic(&self, host: Option<&String>) -> f64 {
        let nodes = &self.setup.nodes;
        let here = || nodes.iter().filter(|it| it.remote_host.as_ref() == host);
        let leads: f64 = here().map(|it| it.leader_share).sum();
        let stores: f64 = here().map(|it| it.replica_share).sum();
        let factor: f64 = nodes.iter().map(|it| it.replica_share).sum();
        let clients = if host.is_none() { 1.0 - leads } else { leads };
        // Replicas that share a host copy over loopback.
        let elsewhere = (factor - stores) / factor.max(1.0);
        let crossing = (elsewhere * factor / (factor - 1.0).max(1.0)).min(1.0);
        let from_leaders = (stores - leads) * crossing;
        let to_followers = leads * (factor - 1.0) * crossing;
        let (produced, consumed) = match self.kind.is_produce() {
            true => (
                self.usage.megabytes,
                self.usage.consumed_megabytes.unwrap_or(0.0),
            ),
            false => (0.0, self.usage.megabytes),
        };
        let (sent, received) = match host {
            None => (produced, consumed),
            Some(_) => (consumed, produced),
        };
        f64::max(
            clients * sent + to_followers * produced,
            clients * received + from_leaders * produced,
        )
    }

    fn link(&self) -> Option<Finding> {
        let link = self.setup.link.as_ref().filter(|it| !it.is_loopback)?;
        let (send, receive) = (link.megabytes_per_second, self.setup.link_receive_megabytes);
        let limit = match self.kind {
            Kind::Small | Kind::Default | Kind::Large => send?,
            Kind::Tail | Kind::CatchUp => receive?,
            Kind::Mixed => send?.min(receive?),
        };
        let own = self.traffic(None);
        let hosts = self
            .setup
            .nodes
            .iter()
            .filter_map(|it| it.remote_host.as_ref());
        let (host, busiest) = hosts
            .map(|host| (host, self.traffic(Some(host))))
            .max_by(|a, b| a.1.total_cmp(&b.1))?;
        // A measurement finds the slower of the two hosts' interfaces. If this host's traffic exceeds the measured
        // limit, the limit was that of the broker's host.
        let is_theirs =
            self.setup.is_link_measured && (own > limit * SHARE_MAX || busiest > own * SHARE_MAX);
        let (name, used) = match (is_theirs, &link.interface) {
            (true, _) => (format!("of {host}"), busiest),
            (false, Some(interface)) => (format!("on {interface}"), own),
            (false, None) => ("of this host".to_owned(), own),
        };
        let share = share(
            Bound::Link,
            format!("network link {name}"),
            used,
            limit,
            "MB/s",
        )?;
        let mut text = format!(
            "The network link {name} carried {} ({}).",
            against_limit(&share),
            link.source
        );
        let mut next_step = LINK_NEXT_STEP.to_owned();
        if self.setup.nodes.len() > 1 {
            if self.kind.is_produce() {
                text += " Replication is included.";
            }
            if !is_theirs && busiest < own * 0.9 {
                next_step += " The brokers' links carry less than this host's, so run generators on several hosts.";
            }
        }
        Some(Finding {
            verdict: Verdict::new(Bound::Link, "network link", text, &next_step),
            is_fixed: true,
            share,
        })
    }

    /// Assumes that a process's usage is spread evenly over the cores that it may use.
    fn users(&self, on: &[usize]) -> Users {
        let part = |cpus: &Cpus, cpu: f64| {
            let common = cpus.cores.iter().filter(|it| on.contains(it)).count();
            cpu * common as f64 / cpus.cores.len().max(1) as f64
        };
        let of_node = |(node, used): (&NodeSetup, &NodeUse)| Some(part(&node.cpus, used.cpu()?));
        Users {
            all: on
                .iter()
                .filter_map(|it| self.usage.host_cores.get(it))
                .sum(),
            brokers: self.nodes().filter_map(of_node).sum(),
            generator: part(&self.setup.generator, self.usage.generator.cpu),
        }
    }

    /// Returns the utilisation of the cores `on` as seen by a process that uses `cpu` cores and waits for `delayed`
    /// more.
    fn fullness(&self, on: &[usize], cpu: f64, delayed: f64) -> f64 {
        let count = on.len().max(1) as f64;
        match (cpu + delayed) / count >= DEMAND_MIN {
            true => self.users(on).all.max(cpu) / count,
            false => cpu / count,
        }
    }

    fn core_next_step(&self, node: &NodeSetup, is_uneven: bool) -> String {
        let more = match (is_uneven, node.is_ringmain) {
            (true, _) => "Its other cores have time to spare: use more partitions and connections.",
            (false, true) => {
                "Give the broker more cores (`ringmain serve --cores LIST`), or add nodes."
            }
            (false, false) => "Give the broker more cores, or add nodes.",
        };
        match self.kind {
            Kind::Small => {
                format!("{more} Larger batches (batch.size and linger.ms) need less CPU.")
            }
            _ => more.to_owned(),
        }
    }

    /// Returns the finding for the node's busiest shard or, for a broker without shards, its cores or busiest thread.
    fn broker_core(&self, node: &NodeSetup, used: &NodeUse) -> Option<Finding> {
        let name = self.node_name(node);
        let load = |busy: f64, delayed: f64, core: usize| match node.is_pinned && node.pid.is_some()
        {
            true => self.fullness(&[core], busy, delayed).max(busy + delayed),
            false => busy + delayed,
        };
        let loads = used
            .shards
            .iter()
            .map(|it| (it, load(it.busy, it.delayed, it.core)));
        let mean = loads.clone().map(|it| it.1).sum::<f64>() / used.shards.len().max(1) as f64;
        // On a tie, the first wins.
        let busiest = loads.min_by(|a, b| b.1.total_cmp(&a.1));
        let (label, load, delayed, is_uneven) = match busiest {
            Some((shard, load)) => {
                let label = format!("core {} of {name}", shard.core);
                (label, load, shard.delayed, mean < 0.7 * load)
            }
            None => {
                let process = used.process.as_ref()?;
                let all = self.fullness(&node.cpus.cores, process.cpu, process.delayed);
                match process.busiest_thread.as_ref().filter(|it| it.1 > all) {
                    Some((thread, cpu)) => (format!("thread {thread} of {name}"), *cpu, 0.0, true),
                    None => (
                        format!("{} of {name}", core_list(&node.cpus.cores)),
                        all,
                        process.delayed,
                        false,
                    ),
                }
            }
        };
        let share = cpu_share(Bound::Core, label.clone(), load, 1.0)?;
        let users = self.users(&node.cpus.cores);
        let is_contended = !node.cpus.cores.is_empty() && delayed >= DELAYED_MIN;
        let contention = is_contended.then(|| users.contention(&node.cpus.cores, users.generator));
        let verdict = contention.flatten().unwrap_or_else(|| {
            let mut text = format!("The load on {label} was {}.", percent(share.share));
            let overlaps = |it: &NodeSetup| {
                it.id != node.id && it.cpus.cores.iter().any(|it| node.cpus.cores.contains(it))
            };
            if is_uneven && used.shards.len() > 1 {
                text += &format!(" The mean of its cores was {}.", percent(mean));
            }
            if delayed >= DELAYED_MIN && !used.shards.is_empty() {
                text += &format!(
                    " That includes {} spent waiting for the core.",
                    percent(delayed)
                );
            }
            if self.setup.nodes.iter().any(overlaps) {
                text += " Other nodes run on the same cores.";
            }
            Verdict::new(
                Bound::Core,
                &label,
                text,
                &self.core_next_step(node, is_uneven),
            )
        });
        Some(Finding {
            share,
            is_fixed: false,
            verdict,
        })
    }

    /// Returns the brokers' and the generator's usage of the CPU quota of `cpus`, which they may share.
    fn quota_users(&self, cpus: &Cpus) -> Option<(Users, f64)> {
        let quota = cpus.quota.as_ref()?;
        let part = |other: &Cpus, cpu: f64| match other.quota.as_ref() == Some(quota) {
            true => cpu,
            false => 0.0,
        };
        let of_node = |(node, used): (&NodeSetup, &NodeUse)| Some(part(&node.cpus, used.cpu()?));
        let brokers = self.nodes().filter_map(of_node).sum();
        let generator = part(&self.setup.generator, self.usage.generator.cpu);
        let users = Users {
            all: brokers + generator,
            brokers,
            generator,
        };
        Some((users, quota.cpus))
    }

    fn broker_quota(&self, node: &NodeSetup) -> Option<Finding> {
        let (users, limit) = self.quota_users(&node.cpus)?;
        let name = self.node_name(node);
        let label = format!("CPU quota of {name}");
        let share = cpu_share(Bound::Core, label.clone(), users.all, limit)?;
        let part = percent(share.share);
        let verdict = match users.generator > OTHER_SIDE_MIN * users.all {
            true => shared(format!(
                "The broker and the generator used {part} of their common quota of {limit:.2} CPUs, so this is not the broker's own limit."
            )),
            false => {
                let text = format!(
                    "The control group of {name} allows {limit:.2} CPUs, and {part} of that was used."
                );
                Verdict::new(
                    Bound::Core,
                    &label,
                    text,
                    "Raise the CPU limit of the broker's container or service.",
                )
            }
        };
        Some(Finding {
            share,
            is_fixed: true,
            verdict,
        })
    }

    fn generator_cores(&self) -> Option<Finding> {
        let (on, used) = (&self.setup.generator.cores, &self.usage.generator);
        let all = self.fullness(on, used.cpu, used.delayed);
        let thread = used.busiest_thread.as_ref().map_or(0.0, |it| it.1);
        let label = match thread > all {
            true => "a thread of the generator".to_owned(),
            false => format!("{} of the generator", core_list(on)),
        };
        let share = cpu_share(Bound::Generator, label.clone(), all.max(thread), 1.0)?;
        let users = self.users(on);
        let contention = (all >= thread).then(|| users.contention(on, users.brokers));
        let verdict = contention.flatten().unwrap_or_else(|| {
            let text = format!("The load on {label} was {}.", percent(share.share));
            Verdict::new(Bound::Generator, "generator", text, GENERATOR_NEXT_STEP)
        });
        Some(Finding {
            share,
            is_fixed: false,
            verdict,
        })
    }

    /// A quota that the generator shares with a broker is reported as the broker's finding.
    fn generator_quota(&self) -> Option<Finding> {
        let (users, limit) = self.quota_users(&self.setup.generator)?;
        let label = "CPU quota of the generator".to_owned();
        let share = cpu_share(Bound::Generator, label, users.generator, limit)?;
        let text = format!(
            "The generator's control group allows {limit:.2} CPUs, and {} of that was used.",
            percent(share.share)
        );
        (users.brokers == 0.0).then(|| Finding {
            share,
            is_fixed: true,
            verdict: Verdict::new(Bound::Generator, "generator", text, GENERATOR_NEXT_STEP),
        })
    }
}
