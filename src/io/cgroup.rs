//! The CPU, memory and thread limits of this process's control groups, of version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

use procfs_core::process::{MountInfo, MountInfos};
use procfs_core::{FromRead, ProcessCGroups};

/// The tightest limits of the process's cgroups and their visible ancestors. `None` means unlimited or unreadable.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct CgroupLimits {
    pub cpus: Option<f64>,
    pub memory_bytes: Option<u64>,
}

impl CgroupLimits {
    /// `root` is where `proc` and `sys` are: `/`, except in tests.
    pub fn read(root: &Path) -> Self {
        let cpus = groups(root, "self", "cpu")
            .into_iter()
            .filter_map(|it| cpu_quota(&it));
        let memory = groups(root, "self", "memory")
            .into_iter()
            .filter_map(|it| memory_limit(&it));
        Self {
            cpus: cpus.min_by(f64::total_cmp),
            memory_bytes: memory.min(),
        }
    }
}

/// A process's tightest CPU quota. Processes whose values are equal share that quota.
#[derive(Debug, Clone, PartialEq)]
pub struct CpuQuota {
    pub group: PathBuf,
    pub cpus: f64,
}

impl CpuQuota {
    pub fn of(pid: u32) -> Option<Self> {
        let groups = groups(Path::new("/"), &pid.to_string(), "cpu").into_iter();
        groups
            .filter_map(|group| cpu_quota(&group).map(|cpus| Self { group, cpus }))
            .min_by(|a, b| a.cpus.total_cmp(&b.cpus))
    }
}

/// How many more threads and processes this process's groups allow now. `root` is as for [`CgroupLimits::read`].
pub(crate) fn free_pids(root: &Path) -> Option<usize> {
    let free = |group: PathBuf| {
        let read = |file| {
            fs::read_to_string(group.join(file))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        Some(usize::saturating_sub(
            read("pids.max")?,
            read("pids.current")?,
        ))
    };
    groups(root, "self", "pids")
        .into_iter()
        .filter_map(free)
        .min()
}

/// The directories of the process's group and its ancestors, in the hierarchy that has the controller.
fn groups(root: &Path, process: &str, controller: &str) -> Vec<PathBuf> {
    let (Ok(groups), Ok(mounts)) = (
        ProcessCGroups::from_file(root.join(format!("proc/{process}/cgroup"))),
        MountInfos::from_file(root.join("proc/self/mountinfo")),
    ) else {
        return Vec::new();
    };
    let in_v1 = groups
        .0
        .iter()
        .find(|it| it.controllers.iter().any(|it| it == controller));
    let Some(group) = in_v1.or(groups.0.iter().find(|it| it.hierarchy == 0)) else {
        return Vec::new();
    };
    let has_controller = |mount: &MountInfo| match in_v1 {
        Some(_) => mount.fs_type == "cgroup" && mount.super_options.contains_key(controller),
        None => mount.fs_type == "cgroup2",
    };
    let mut dirs = Vec::new();
    for mount in mounts.into_iter().filter(has_controller) {
        // A container may have only its own part of the hierarchy mounted.
        if let Ok(below) = Path::new(&group.pathname).strip_prefix(&mount.root) {
            let top = root.join(
                mount
                    .mount_point
                    .strip_prefix("/")
                    .unwrap_or(&mount.mount_point),
            );
            dirs.extend(below.ancestors().map(|it| top.join(it)));
        }
    }
    dirs
}

fn cpu_quota(group: &Path) -> Option<f64> {
    let read = |file| fs::read_to_string(group.join(file)).ok();
    let text = read("cpu.max").or_else(|| {
        Some(format!(
            "{} {}",
            read("cpu.cfs_quota_us")?,
            read("cpu.cfs_period_us")?
        ))
    })?;
    // Without a limit, the quota is `max` or -1.
    let mut numbers = text.split_whitespace().map(|it| it.parse::<u64>().ok());
    let (quota, period) = (numbers.next()??, numbers.next()??);
    (period > 0).then(|| quota as f64 / period as f64)
}

fn memory_limit(group: &Path) -> Option<u64> {
    /// Version 1 writes "no limit" as the largest multiple of the page size.
    const UNLIMITED_BYTES_MIN: u64 = 1 << 62;
    let read = |file| fs::read_to_string(group.join(file)).unwrap_or_default();
    let stat = read("memory.stat");
    // Includes the ancestors that a container cannot see.
    let inherited = stat
        .lines()
        .find_map(|it| it.strip_prefix("hierarchical_memory_limit "));
    let own = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(read);
    let texts = own.iter().map(|it| it.trim()).chain(inherited);
    let limits = texts.filter_map(|it| it.parse().ok());
    limits.filter(|it| *it < UNLIMITED_BYTES_MIN).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 1 0:26 / /cg rw - cgroup2 cgroup2 rw";
    const HYBRID: &str = "\
30 1 0:26 / /cg/unified rw - cgroup2 cgroup2 rw
31 1 0:27 /docker/a /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct
32 1 0:28 /docker/a /cg/memory rw - cgroup cgroup rw,memory";
    const HYBRID_GROUPS: &str = "3:cpuset:/\n2:cpu,cpuacct:/docker/a\n1:memory:/docker/a\n0::/";

    fn limits(mounts: &str, groups: &str, files: &[(&str, &str)]) -> (Option<f64>, Option<u64>) {
        let root = tempfile::tempdir().unwrap();
        let common = [
            ("proc/self/mountinfo", mounts),
            ("proc/self/cgroup", groups),
        ];
        for (path, text) in common.iter().chain(files) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        let limits = CgroupLimits::read(root.path());
        (limits.cpus, limits.memory_bytes)
    }

    #[test]
    fn version_2_takes_the_tightest_limit_of_all_ancestors() {
        let files = [
            ("cg/a/cpu.max", "250000 100000"),
            ("cg/a/memory.max", "4096000"),
            ("cg/a/b/cpu.max", "300000 100000"),
            ("cg/a/b/memory.max", "max"),
            ("cg/a/b/memory.high", "2048000"),
            ("cg/c/cpu.max", "max 100000"),
            ("cg/c/memory.max", "max"),
        ];
        assert_eq!(limits(V2, "0::/a/b", &files), (Some(2.5), Some(2_048_000)));
        assert_eq!(limits(V2, "0::/a", &files), (Some(2.5), Some(4_096_000)));
        assert_eq!(limits(V2, "0::/c", &files), (None, None));
    }

    #[test]
    fn version_1_is_read_where_a_container_has_it_mounted() {
        let mut files = vec![
            ("cg/cpu/cpu.cfs_quota_us", "-1"),
            ("cg/cpu/cpu.cfs_period_us", "100000"),
            ("cg/memory/memory.limit_in_bytes", "9223372036854771712"),
        ];
        assert_eq!(limits(HYBRID, HYBRID_GROUPS, &files), (None, None));
        files.extend([
            ("cg/cpu/cpu.cfs_quota_us", "50000"),
            (
                "cg/memory/memory.stat",
                "cache 0\nhierarchical_memory_limit 536870912",
            ),
        ]);
        assert_eq!(
            limits(HYBRID, HYBRID_GROUPS, &files),
            (Some(0.5), Some(512 << 20))
        );
    }
}
