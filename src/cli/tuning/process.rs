//! What the kernel and the process's limits allow.

use procfs_core::process::{Limit, LimitValue};

use super::finding::{Level, Verdict};
use ringmain_base::limits::OPEN_SEGMENTS_PER_PROCESS_MAX;
use ringmain_base::text::{counted, grouped};
use ringmain_base::units::show_bytes;
use ringmain_config::cores::core_list;
use ringmain_config::format_cores;
use ringmain_config::io::IoBackend;
use ringmain_io::memlock;
use ringmain_io::probe::{KERNEL_VERSION_MIN, ProbeError};

/// A quarter for segments, the rest for connections.
pub(crate) const OPEN_FILES: u64 = 4 * OPEN_SEGMENTS_PER_PROCESS_MAX as u64;

const IO_URING_DISABLED: &str = "/proc/sys/kernel/io_uring_disabled";

/// Returns the severity of io_uring being unavailable to a broker with this `ringmain.io.backend`.
fn without_io_uring(required: Option<IoBackend>) -> Level {
    match required {
        Some(IoBackend::IoUring) => Level::Problem,
        Some(IoBackend::Epoll) => Level::Ok,
        None => Level::Advice,
    }
}

/// Distributions backport features, so the version matters only if the probe found a feature missing.
pub(crate) fn kernel(release: &str, probed: &Result<(), ProbeError>) -> Verdict {
    let (major, minor) = KERNEL_VERSION_MIN;
    let is_old = matches!(
        probed,
        Err(ProbeError::KernelTooOld { .. } | ProbeError::OperationsMissing { .. })
    );
    Verdict::new(release, format!("{major}.{minor} or newer")).unless(!is_old, Level::Advice)
}

/// `disabled` is the sysctl, which Linux has since 6.6.
pub(crate) fn io_uring(
    probed: &Result<(), ProbeError>,
    disabled: Option<&str>,
    required: Option<IoBackend>,
) -> Verdict {
    let wanted = "allowed";
    let verdict = match (probed, disabled, required) {
        (_, _, Some(IoBackend::Epoll)) => {
            return Verdict::new("not used; the I/O backend is epoll", wanted);
        }
        (Err(error), ..) => {
            let outcome = required.map_or(
                "the I/O backend is epoll",
                |_| "ringmain.io.backend requires it",
            );
            Verdict::new(format!("{error}; {outcome}"), wanted)
                .unless(false, without_io_uring(required))
        }
        (Ok(()), Some("1"), _) => {
            let found = "allowed only for root and the group in kernel.io_uring_group; their I/O backend is io_uring";
            Verdict::new(found, wanted).unless(false, Level::Advice)
        }
        (Ok(()), ..) => Verdict::new("allowed; the I/O backend is io_uring", wanted),
    };
    match disabled {
        Some("1" | "2") => verdict.set(IO_URING_DISABLED, "0"),
        _ => verdict,
    }
}

/// The broker raises the soft limit to the hard one itself.
pub(crate) fn lockable_memory(limit: Limit, shards: usize, required: Option<IoBackend>) -> Verdict {
    let needed_bytes = memlock::needed_bytes(shards);
    let found = match limit.hard_limit {
        LimitValue::Value(bytes) => show_bytes(bytes),
        LimitValue::Unlimited => "unlimited".to_owned(),
    };
    Verdict::new(found, format!("{} or more", show_bytes(needed_bytes)))
        .unless(
            at_least(limit.hard_limit, needed_bytes),
            without_io_uring(required),
        )
        .run("prlimit --pid $$ --memlock=unlimited")
}

/// As with lockable memory, the hard limit counts.
pub(crate) fn open_files(limit: Limit) -> Verdict {
    let found = match limit.hard_limit {
        LimitValue::Value(files) => grouped(files),
        LimitValue::Unlimited => "unlimited".to_owned(),
    };
    Verdict::new(found, format!("{} or more", grouped(OPEN_FILES)))
        .unless(at_least(limit.hard_limit, OPEN_FILES), Level::Advice)
        .run(format!("prlimit --pid $$ --nofile={OPEN_FILES}"))
}

fn at_least(limit: LimitValue, wanted: u64) -> bool {
    match limit {
        LimitValue::Value(value) => value >= wanted,
        LimitValue::Unlimited => true,
    }
}

/// `quota` is in CPUs.
pub(crate) fn processor_quota(quota: Option<f64>, cores: &[usize]) -> Verdict {
    let wanted = "no quota, or one CPU for each of the broker's cores";
    let Some(quota) = quota else {
        return Verdict::new("none", wanted);
    };
    let kept = &cores[..cores.len().min((quota as usize).max(1))];
    Verdict::new(
        format!(
            "{quota:.1} CPUs for {}",
            counted(cores.len() as u64, "broker core")
        ),
        wanted,
    )
    .unless(kept.len() == cores.len(), Level::Advice)
    .run(format!("ringmain serve --cores {}", format_cores(kept)))
}

/// `online` is a list in the kernel's format.
pub fn cores(cores: &[usize], online: &str) -> Verdict {
    let found = format!(
        "the broker uses {}; the host has {online}",
        core_list(cores)
    );
    Verdict::new(found, "cores that no other busy program uses")
}
