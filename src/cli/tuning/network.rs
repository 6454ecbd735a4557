//! Sockets, ports, pipes, and which cores serve the network interfaces.

use super::finding::{Level, Setting, Unseen, Verdict};
use super::topology::{Device, Placement, without};
use ringmain_base::limits::{DISK_BLOCK_BYTES, PIPE_BYTES, PIPES_PER_PROCESS_MAX};
use ringmain_base::text::counted;
use ringmain_config::cores::core_list;
use ringmain_io::socket::LISTEN_BACKLOG;

/// A network interface backed by a device, as opposed to a virtual one.
#[derive(Debug, Clone)]
pub struct Interface {
    pub device: Device,
    /// The RPS mask of each receive queue: the cores that it steers packets to. With `0`, only the interrupted core
    /// processes them.
    pub steering: Vec<String>,
}

pub(crate) fn connection_queue(length: &str) -> Verdict {
    let is_good = length
        .parse::<i64>()
        .is_ok_and(|it| it >= LISTEN_BACKLOG.into());
    Verdict::new(length, format!("{LISTEN_BACKLOG} or more"))
        .unless(is_good, Level::Advice)
        .set("/proc/sys/net/core/somaxconn", LISTEN_BACKLOG.to_string())
}

/// `range` is the first and last ephemeral port; `reserved` lists the ports excluded from it.
pub(crate) fn ports(range: &str, reserved: &str, ports: &[u16]) -> Verdict {
    let range: Vec<u16> = range.split_whitespace().flat_map(str::parse).collect();
    let (first, last) = match range[..] {
        [first, last] => (first, last),
        _ => (0, 0),
    };
    let is_reserved = |port: u16| {
        reserved.split(',').any(|part| {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            matches!((from.parse::<u16>(), to.parse::<u16>()), (Ok(from), Ok(to)) if (from..=to).contains(&port))
        })
    };
    let taken = ports
        .iter()
        .filter(|port| (first..=last).contains(port) && !is_reserved(**port));
    let taken: Vec<String> = taken.map(ToString::to_string).collect();
    let mut wanted: Vec<&str> = reserved.split(',').filter(|it| !it.is_empty()).collect();
    wanted.extend(taken.iter().map(String::as_str));
    let found = match taken.is_empty() {
        true => format!("{first} to {last}"),
        false => format!(
            "{first} to {last}, which includes the broker's {}",
            taken.join(" and ")
        ),
    };
    Verdict::new(found, "a range that excludes the broker's ports")
        .unless(taken.is_empty(), Level::Advice)
        .set(
            "/proc/sys/net/ipv4/ip_local_reserved_ports",
            wanted.join(","),
        )
}

/// `size_bytes` is `fs.pipe-max-size`, `pages` is `fs.pipe-user-pages-soft`, where 0 is no limit.
pub(crate) fn pipes(size_bytes: &str, pages: &str) -> Verdict {
    let page_count = PIPES_PER_PROCESS_MAX * PIPE_BYTES / DISK_BLOCK_BYTES;
    let has_size = size_bytes.parse::<usize>().is_ok_and(|it| it >= PIPE_BYTES);
    let has_pages = pages
        .parse::<usize>()
        .is_ok_and(|it| it == 0 || it >= page_count);
    let setting = |file: &str, value: usize| Setting {
        path: format!("/proc/sys/fs/{file}"),
        value: value.to_string(),
    };
    let size = (!has_size).then(|| setting("pipe-max-size", PIPE_BYTES));
    // Half is left to other processes of the user.
    let pages_soft = (!has_pages).then(|| setting("pipe-user-pages-soft", 2 * page_count));
    let found = format!("fs.pipe-max-size={size_bytes}, fs.pipe-user-pages-soft={pages}");
    Verdict::new(
        found,
        format!("at least {PIPE_BYTES} bytes and {page_count} pages"),
    )
    .unless(has_size && has_pages, Level::Advice)
    .set_all(size.into_iter().chain(pages_soft).collect())
}

/// An interface with one queue interrupts one core, which then does the network processing for all cores.
pub(crate) fn packet_steering(interfaces: &[Interface], cores: &[usize]) -> Verdict {
    let is_steered = |mask: &str| mask.chars().any(|it| !matches!(it, '0' | ','));
    let is_good = |interface: &Interface| {
        cores.len() < 2 || interface.steering.len() != 1 || is_steered(&interface.steering[0])
    };
    let found = interfaces.iter().map(|interface| {
        let queues = counted(interface.steering.len() as u64, "receive queue");
        let steered = if interface.steering.iter().any(|it| is_steered(it)) {
            " with packet steering (RPS)"
        } else {
            ""
        };
        format!("{} has {queues}{steered}", interface.device.name)
    });
    let found: Vec<String> = found.collect();
    let others = interfaces
        .iter()
        .filter(|it| !is_good(it))
        .map(|it| Setting {
            path: format!("/sys/class/net/{}/queues/rx-0/rps_cpus", it.device.name),
            value: mask(cores),
        });
    Verdict::new(
        found.join(", "),
        "several receive queues, or packet steering (RPS) to the broker's cores",
    )
    .unless(interfaces.iter().all(is_good), Level::Advice)
    .set_all(others.collect())
}

/// Interrupts should be on [`Placement::interrupt_cores`], and those of several queues should not share one core.
pub(crate) fn interrupts(
    interfaces: &[Interface],
    placement: &Placement<'_>,
) -> Result<Verdict, Unseen> {
    let (mut found, mut wanted, mut settings) = (Vec::new(), Vec::new(), Vec::<Setting>::new());
    for Interface { device, steering } in interfaces {
        let cores = device.interrupted_cores();
        if cores.is_empty() {
            continue;
        }
        let targets = placement.interrupt_cores(device);
        let is_crowded = cores.len() == 1
            && steering.len() > 1
            && targets.len() > 1
            && device.interrupts.len() > 1;
        let misplaced = without(&cores, &targets);
        let remote = without(&misplaced, &placement.topology.cores_on(device.node));
        let remark = if !remote.is_empty() {
            format!(", with {} on another NUMA node", core_list(&remote))
        } else if !misplaced.is_empty() {
            format!(", and the broker runs on {}", core_list(&misplaced))
        } else if is_crowded {
            format!(" for all {} receive queues", steering.len())
        } else {
            String::new()
        };
        found.push(format!(
            "those of {} go to {}{remark}",
            device.name,
            core_list(&cores)
        ));
        wanted.push(format!(
            "interrupts of {} on {}",
            device.name,
            core_list(&targets)
        ));
        if is_crowded || !misplaced.is_empty() {
            let moves = device.interrupts.iter().zip(targets.iter().cycle());
            let moves = moves.filter(|(interrupt, core)| interrupt.cores != [**core]);
            settings.extend(moves.map(|(interrupt, core)| Setting {
                path: format!("/proc/irq/{}/smp_affinity_list", interrupt.number),
                value: core.to_string(),
            }));
        }
    }
    if found.is_empty() {
        return Err(Unseen("the kernel lists none for any interface".to_owned()));
    }
    Ok(Verdict::new(found.join("; "), wanted.join("; "))
        .unless(settings.is_empty(), Level::Advice)
        .set_all(settings))
}

/// Formats cores as a kernel CPU mask: groups of 32, highest first.
fn mask(cores: &[usize]) -> String {
    let mut groups = vec![0_u32; cores.iter().max().map_or(1, |core| core / 32 + 1)];
    for core in cores {
        groups[core / 32] |= 1 << (core % 32);
    }
    let texts: Vec<String> = groups
        .iter()
        .rev()
        .map(|group| format!("{group:08x}"))
        .collect();
    texts.join(",")
}
