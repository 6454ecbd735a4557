//! Checks of the data directory's file system and its underlying disks.

use procfs_core::process::MountInfo;

use super::finding::{Level, Setting, Unseen, Verdict};
use super::machine::DataDir;
use super::system::chosen;
use super::topology::{Device, Placement, among};
use ringmain_base::units::show_bytes;
use ringmain_config::cores::core_list;
use ringmain_io::mounts;

/// A disk's queue attributes, as the kernel reports them.
#[derive(Debug, Clone)]
pub struct DiskQueue {
    pub device: Device,
    /// `[none] mq-deadline kyber`
    pub scheduler: String,
    pub is_rotational: bool,
    /// Whether the kernel asks the disk to flush: `write back`, or `write through`.
    pub write_cache: String,
    /// The cache type that a SCSI disk itself reports.
    pub own_write_cache: Option<String>,
}

impl DiskQueue {
    fn setting(&self, file: &str, value: &str) -> Setting {
        Setting {
            path: format!("/sys/block/{}/queue/{file}", self.device.name),
            value: value.to_owned(),
        }
    }
}

/// `all` are the mounts that the process sees.
pub(crate) fn file_system(mount: &MountInfo, all: &[MountInfo]) -> Verdict {
    let kind = mount.fs_type.as_str();
    let why_volatile = mounts::why_volatile(mount, all);
    let remark = why_volatile.map_or(String::new(), |it| format!(": {it}"));
    let found = format!("{kind} on {}{remark}", mount.mount_point.display());
    Verdict::new(found, "ext4 or xfs")
        .unless(matches!(kind, "ext4" | "xfs"), Level::Advice)
        .unless(why_volatile.is_none(), Level::Problem)
}

pub(crate) fn barriers(mount: &MountInfo) -> Verdict {
    let is_off = mounts::lacks_barriers(mount);
    let point = mount.mount_point.display();
    Verdict::new(if is_off { "off" } else { "on" }, "on")
        .unless(!is_off, Level::Problem)
        .run(format!("mount -o remount,barrier=1 {point}"))
}

pub(crate) fn access_times(mount: &MountInfo) -> Verdict {
    let known = ["noatime", "relatime"];
    let found = known
        .into_iter()
        .find(|it| mount.mount_options.contains_key(*it));
    let found = found.unwrap_or("strictatime");
    let point = mount.mount_point.display();
    Verdict::new(found, "noatime")
        .unless(found == "noatime", Level::Advice)
        .run(format!("mount -o remount,noatime {point}"))
}

pub(crate) fn discards(mount: &MountInfo) -> Verdict {
    let option = mount.super_options.get("discard");
    let is_at_once = option.is_some_and(|value| value.as_deref() != Some("async"));
    let point = mount.mount_point.display();
    // XFS accepts a remount with other options, but keeps the old ones.
    let command = match mount.fs_type.as_str() {
        "xfs" => format!("umount {point} && mount -o nodiscard {point}"),
        _ => format!("mount -o remount,nodiscard {point}"),
    };
    let wanted = "off, with a periodic fstrim instead";
    Verdict::new(if is_at_once { "on" } else { "off" }, wanted)
        .unless(!is_at_once, Level::Advice)
        .run(command)
}

pub(crate) fn direct_io(is_there: bool) -> Verdict {
    let found = if is_there {
        "supported"
    } else {
        "not supported"
    };
    Verdict::new(found, "supported").unless(is_there, Level::Advice)
}

/// `core_count` cores each have a commit log of `log_bytes` in the directory. `other_bytes` is the additional space to
/// keep free.
pub(crate) fn free_space(
    dir: &DataDir,
    core_count: usize,
    log_bytes: u64,
    other_bytes: u64,
) -> Verdict {
    let missing_logs = core_count.saturating_sub(dir.commit_logs) as u64;
    let reserve_bytes = log_bytes * core_count as u64 + other_bytes;
    let reserve_bytes = reserve_bytes.min(dir.total_bytes / ringmain_storage::log::RESERVE_PART);
    let wanted_bytes = reserve_bytes + missing_logs * log_bytes;
    let found = format!(
        "{} of {}",
        show_bytes(dir.free_bytes),
        show_bytes(dir.total_bytes)
    );
    Verdict::new(found, format!("{} or more", show_bytes(wanted_bytes)))
        .unless(dir.free_bytes >= wanted_bytes, Level::Problem)
}

pub(crate) fn schedulers(disks: &[DiskQueue]) -> Verdict {
    let is_good = |disk: &DiskQueue| disk.is_rotational || chosen(&disk.scheduler) == "none";
    let found = disks.iter().map(|disk| {
        let kind = if disk.is_rotational {
            " (rotating)"
        } else {
            ""
        };
        format!(
            "{} uses {}{kind}",
            disk.device.name,
            chosen(&disk.scheduler)
        )
    });
    let others = disks.iter().filter(|disk| !is_good(disk));
    Verdict::new(joined(found), "none, except on rotating disks")
        .unless(disks.iter().all(is_good), Level::Advice)
        .set_all(
            others
                .map(|disk| disk.setting("scheduler", "none"))
                .collect(),
        )
}

pub(crate) fn write_caches(disks: &[DiskQueue]) -> Verdict {
    let is_flushed = |disk: &DiskQueue| {
        disk.write_cache == "write back"
            || disk
                .own_write_cache
                .as_ref()
                .is_none_or(|own| !own.starts_with("write back"))
    };
    let found = disks.iter().map(|disk| match is_flushed(disk) {
        true => format!("{} is in {} mode", disk.device.name, disk.write_cache),
        false => format!(
            "{} has a volatile cache that the kernel does not flush",
            disk.device.name
        ),
    });
    let others = disks.iter().filter(|disk| !is_flushed(disk));
    Verdict::new(
        joined(found),
        "write back mode if the disk has a volatile cache",
    )
    .unless(disks.iter().all(is_flushed), Level::Problem)
    .set_all(
        others
            .map(|disk| disk.setting("write_cache", "write back"))
            .collect(),
    )
}

/// Suggests no command, because the kernel manages the affinity of most disk interrupts.
pub(crate) fn interrupts(
    disks: &[DiskQueue],
    placement: &Placement<'_>,
) -> Result<Verdict, Unseen> {
    let mut found = Vec::new();
    let mut better = Vec::new();
    for DiskQueue { device, .. } in disks {
        let cores = device.interrupted_cores();
        if cores.is_empty() {
            continue;
        }
        found.push(format!(
            "those of {} go to {}",
            device.name,
            core_list(&cores)
        ));
        let near = placement.topology.cores_on(device.node);
        let wanted = placement.interrupt_cores(device);
        let is_remote = !near.is_empty() && among(&cores, &near).is_empty();
        let burdens_one = matches!(cores[..], [core] if !wanted.contains(&core));
        if is_remote || burdens_one {
            better.push(format!(
                "interrupts of {} on {}",
                device.name,
                core_list(&wanted)
            ));
        }
    }
    if found.is_empty() {
        return Err(Unseen("the kernel lists none for this disk".to_owned()));
    }
    let wanted = match better.is_empty() {
        true => "on the disk's NUMA node".to_owned(),
        false => format!(
            "{}, if the driver allows writing /proc/irq/*/smp_affinity_list",
            better.join(" and ")
        ),
    };
    Ok(Verdict::new(found.join("; "), wanted).unless(better.is_empty(), Level::Advice))
}

/// Each directory comes with the names of its disks.
pub(crate) fn separate_disks(directories: &[(String, Vec<String>)]) -> Verdict {
    let mut shared = Vec::new();
    for (index, (directory, disks)) in directories.iter().enumerate() {
        shared.extend(directories[..index].iter().find_map(|(earlier, others)| {
            let disk = disks.iter().find(|disk| others.contains(disk))?;
            Some(format!("{earlier} and {directory} are both on {disk}"))
        }));
    }
    let found = match shared.is_empty() {
        true => "each directory has its own disk".to_owned(),
        false => shared.join("; "),
    };
    Verdict::new(found, "one data directory per disk").unless(shared.is_empty(), Level::Advice)
}

fn joined(texts: impl Iterator<Item = String>) -> String {
    texts.collect::<Vec<_>>().join(", ")
}
