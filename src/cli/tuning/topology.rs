//! Whether the broker's cores suit its devices.

use std::collections::BTreeSet;

use super::finding::{Level, Unseen, Verdict};
use super::machine::Machine;
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_base::text::counted;
use ringmain_config::cores::core_list;
use ringmain_config::format_cores;
use ringmain_io::topology::{Cores, parse_list};

/// A disk or a network interface.
#[derive(Debug, Clone, Default)]
pub struct Device {
    pub name: String,
    /// The NUMA node; `None` if the firmware reports none, as in most virtual machines.
    pub node: Option<usize>,
    pub(crate) interrupts: Vec<Interrupt>,
}

#[derive(Debug, Clone)]
pub struct Interrupt {
    pub number: usize,
    /// The cores that handle the interrupt.
    pub cores: Vec<usize>,
}

impl Device {
    /// `path` is the `device` link in sysfs. The NUMA node and the interrupts are those of the nearest PCI ancestor.
    pub fn read(machine: &Machine, name: &str, path: &str) -> Self {
        let above = machine.ancestors(path);
        let with = |file: &str| {
            let mut paths = above.iter().map(|dir| format!("{dir}/{file}"));
            paths.find(|path| machine.exists(path))
        };
        // An unknown node is -1.
        let node = with("numa_node").and_then(|path| machine.read(&path).ok()?.parse().ok());
        let numbers = with("msi_irqs").and_then(|path| machine.list(&path).ok());
        let mut interrupts: Vec<Interrupt> = numbers
            .iter()
            .flatten()
            .filter_map(|number| Interrupt::read(machine, number.parse().ok()?))
            .collect();
        interrupts.sort_compact_by_key(|it| it.number);
        Self {
            name: name.to_owned(),
            node,
            interrupts,
        }
    }

    /// The cores that handle any of its interrupts, ascending.
    pub(crate) fn interrupted_cores(&self) -> Vec<usize> {
        let cores = self.interrupts.iter().flat_map(|it| &it.cores);
        let cores: BTreeSet<usize> = cores.copied().collect_compact();
        cores.into_iter().collect()
    }
}

impl Interrupt {
    /// Returns `None` for an interrupt that is not in use.
    fn read(machine: &Machine, number: usize) -> Option<Self> {
        let list = |file| {
            let text = machine.read(&format!("/proc/irq/{number}/{file}"));
            text.ok().map(|text| parse_list(&text))
        };
        // The effective affinity follows a change only at the next interrupt.
        let cores = match list("smp_affinity_list") {
            Some(allowed) if allowed.len() == 1 => allowed,
            allowed => list("effective_affinity_list").or(allowed)?,
        };
        (!cores.is_empty()).then_some(Self { number, cores })
    }
}

/// The broker's cores, and the NUMA nodes of its devices, where those cores should be.
#[derive(Debug)]
pub struct Placement<'a> {
    pub(crate) topology: Cores,
    pub cores: &'a [usize],
    device_nodes: BTreeSet<usize>,
}

impl<'a> Placement<'a> {
    pub fn new(
        topology: Cores,
        cores: &'a [usize],
        disks: &[&Device],
        interfaces: &[&Device],
    ) -> Self {
        let all = topology.nodes_of(&topology.cores_on(None));
        let nodes = |devices: &[&Device]| -> BTreeSet<usize> {
            let nodes = devices.iter().filter_map(|it| it.node);
            nodes.filter(|node| all.contains(node)).collect_compact()
        };
        let (mut device_nodes, network) = (nodes(disks), nodes(interfaces));
        // It is unknown which interface clients use, so being near one of them is enough.
        if device_nodes.is_disjoint(&network) {
            let used = topology.nodes_of(cores);
            device_nodes.extend(network.intersection(&used).next().or(network.first()));
        }
        Self {
            topology,
            cores,
            device_nodes,
        }
    }

    pub(crate) fn sibling_threads(&self) -> Verdict {
        let Self {
            topology, cores, ..
        } = self;
        let wanted = "one broker core per physical core, while physical cores are unused";
        let physical = topology.distinct(cores, |core| core.physical);
        let threads = topology.cores_where(|core| physical.contains(&core.physical));
        let found = if threads.len() == physical.len() {
            "none; each core is a physical core".to_owned()
        } else if physical.len() == cores.len() {
            let siblings = without(&threads, cores);
            format!(
                "the broker has one thread of each physical core; keep other programs off {}",
                core_list(&siblings)
            )
        } else {
            format!(
                "the broker's {} cores share {}",
                cores.len(),
                counted(physical.len() as u64, "physical core")
            )
        };
        let better = topology.choose(cores.len(), &topology.nodes_of(cores));
        Verdict::new(found, wanted)
            .unless(
                topology.physical_count(&better) <= physical.len(),
                Level::Advice,
            )
            .run(serve_on(&better))
    }

    pub(crate) fn core_nodes(&self) -> Verdict {
        let Self {
            topology, cores, ..
        } = self;
        let used = topology.nodes_of(cores);
        let found = used.iter().map(|node| {
            let there = topology.cores_on(Some(*node));
            format!("{} on node {node}", core_list(&among(cores, &there)))
        });
        let found: Vec<String> = found.collect();
        let enough = match self.device_nodes.is_empty() {
            true => used.first().copied().into_iter().collect_compact(),
            false => self.device_nodes.clone(),
        };
        let better = topology.choose(cores.len(), &enough);
        let fits = topology.physical_count(&better) == cores.len();
        let wanted = "no more nodes than the cores, disks and network need";
        Verdict::new(found.join("; "), wanted)
            .unless(used.len() <= enough.len() || !fits, Level::Advice)
            .run(serve_on(&better))
    }

    /// `devices` are the disks of one directory, or all interfaces. The broker needs cores near one of them.
    pub(crate) fn device_nodes(&self, devices: &[&Device]) -> Result<Verdict, Unseen> {
        let Self {
            topology, cores, ..
        } = self;
        let wanted = "some of the broker's cores on the same node";
        let mut found = Vec::new();
        let mut is_near = false;
        for Device { name, node, .. } in devices {
            let there = topology.cores_on(*node);
            let near = among(cores, &there);
            found.push(match node {
                _ if topology.has_one_node() => format!("{name} is on the only node"),
                None => format!("{name} reports no node"),
                Some(node) if near.is_empty() => {
                    format!("{name} is on node {node}, where the broker has no cores")
                }
                Some(node) => format!(
                    "{name} is on node {node}, with the broker's {}",
                    core_list(&near)
                ),
            });
            is_near |= (node.is_some() && !near.is_empty()) || there.is_empty();
        }
        if !topology.has_one_node() && devices.iter().all(|it| it.node.is_none()) {
            return Err(Unseen(found.join("; ")));
        }
        let mut better = topology.choose(cores.len(), &self.device_nodes);
        if better.len() < cores.len() {
            let nodes = &self.device_nodes | &topology.nodes_of(cores);
            better = topology.choose(cores.len(), &nodes);
        }
        // With fewer cores than nodes, some device is always remote.
        let is_best = topology.nodes_of(cores).is_subset(&self.device_nodes)
            && topology.nodes_of(cores).len() == cores.len();
        Ok(Verdict::new(found.join("; "), wanted)
            .unless(is_near || is_best || topology.has_one_node(), Level::Advice)
            .run(serve_on(&better)))
    }

    /// The cores that should handle a device's interrupts: near it, and not the broker's if there are enough others.
    pub(crate) fn interrupt_cores(&self, device: &Device) -> Vec<usize> {
        /// One spare core handles the interrupts for at most this many of the broker's.
        const CORES_PER_SPARE_MAX: usize = 8;
        let mut near = self.topology.cores_on(device.node);
        if near.is_empty() {
            near = self.topology.cores_on(None);
        }
        let spare = without(&near, self.cores);
        match spare.len() * CORES_PER_SPARE_MAX >= self.cores.len() {
            true => spare,
            false => near,
        }
    }
}

fn serve_on(cores: &[usize]) -> String {
    format!("ringmain serve --cores {}", format_cores(cores))
}

pub(crate) fn among(cores: &[usize], others: &[usize]) -> Vec<usize> {
    let kept = cores.iter().filter(|core| others.contains(core));
    kept.copied().collect()
}

pub fn without(cores: &[usize], others: &[usize]) -> Vec<usize> {
    let kept = cores.iter().filter(|core| !others.contains(core));
    kept.copied().collect()
}
