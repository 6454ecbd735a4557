//! Checks of the kernel's memory management, CPU frequency governor and clock source.

use super::finding::{Level, Setting, Verdict};
use ringmain_base::compact::SortCompact;
use ringmain_base::units::show_bytes;
use ringmain_io::probe::parse_release;

const HUGE_PAGES: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
const CLOCK: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";

/// Clock sources that a process reads without a system call.
const VDSO_CLOCKS: [&str; 5] = [
    "tsc",
    "kvm-clock",
    "hyperv_clocksource_tsc_page",
    "arch_sys_counter",
    "timebase",
];

/// Since this kernel version, a process can restrict huge pages to its `madvise` regions, whatever the system's policy.
const HUGE_PAGES_WHERE_ADVISED: (u32, u32) = (6, 18);

/// `needed_bytes` is the most that the budgets may take; those not set explicitly have already shrunk to fit.
pub fn memory(usable_bytes: u64, needed_bytes: u64) -> Verdict {
    let wanted = format!("{} or more", show_bytes(needed_bytes));
    Verdict::new(show_bytes(usable_bytes), wanted)
        .unless(usable_bytes >= needed_bytes, Level::Advice)
}

/// `policy` has the form `always [madvise] never`.
pub(crate) fn huge_pages(policy: &str, release: &str) -> Verdict {
    let chosen = chosen(policy);
    let is_new = parse_release(release).is_some_and(|it| it >= HUGE_PAGES_WHERE_ADVISED);
    let is_good = chosen == "madvise" || (chosen == "always" && is_new);
    Verdict::new(chosen, "madvise")
        .unless(is_good, Level::Advice)
        .set(HUGE_PAGES, "madvise")
}

pub(crate) fn swap(swap_bytes: u64, swappiness: &str) -> Verdict {
    let found = match swap_bytes {
        0 => "none".to_owned(),
        bytes => format!("{} with vm.swappiness={swappiness}", show_bytes(bytes)),
    };
    let is_good = swap_bytes == 0 || matches!(swappiness, "0" | "1");
    Verdict::new(found, "no swap, or vm.swappiness=1")
        .unless(is_good, Level::Advice)
        .set("/proc/sys/vm/swappiness", "1")
}

/// `nodes` is a list in the kernel's format.
pub(crate) fn memory_nodes(nodes: &str, balancing: Option<&str>) -> Verdict {
    let wanted = "off if there are several nodes";
    if nodes == "0" {
        return Verdict::new("not used; there is one NUMA node", wanted);
    }
    let balancing = balancing.unwrap_or("0");
    let state = if balancing == "0" { "off" } else { "on" };
    let found = format!("{state}, with nodes {nodes}");
    Verdict::new(found, wanted)
        .unless(balancing == "0", Level::Advice)
        .set("/proc/sys/kernel/numa_balancing", "0")
}

/// `governors` are those of the broker's cores, with their files.
pub(crate) fn governor(governors: &[Setting]) -> Verdict {
    let mut names: Vec<&str> = governors.iter().map(|it| it.value.as_str()).collect();
    names.sort_compact();
    names.dedup();
    let others = governors.iter().filter(|it| it.value != "performance");
    let settings = others.map(|it| Setting {
        path: it.path.clone(),
        value: "performance".to_owned(),
    });
    Verdict::new(names.join(", "), "performance")
        .unless(names == ["performance"], Level::Advice)
        .set_all(settings.collect())
}

/// `available` has the names of all clocks that the kernel trusts.
pub(crate) fn clock(current: &str, available: &str) -> Verdict {
    let is_fast = |name: &&str| VDSO_CLOCKS.contains(name);
    let verdict = Verdict::new(current, "tsc, or another that needs no system call")
        .unless(is_fast(&current), Level::Advice);
    match available.split_whitespace().find(is_fast) {
        Some(better) => verdict.set(CLOCK, better),
        None => verdict,
    }
}

/// Returns the bracketed word of a text such as `mq-deadline [none]`, or the whole text if it has no brackets.
pub(crate) fn chosen(text: &str) -> &str {
    let in_brackets = text
        .split_once('[')
        .and_then(|(_, rest)| rest.split_once(']'));
    in_brackets.map_or(text, |(chosen, _)| chosen)
}
