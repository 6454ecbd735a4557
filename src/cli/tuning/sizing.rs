//! Fits the defaults of a configuration to the host: shards to the CPU quota, budgets to the memory, and new commit
//! logs to the disk. Explicit settings are not changed. `serve` runs with the result, and `tune` checks it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use procfs_core::{FromRead, Meminfo};

use ringmain_base::ShardId;
use ringmain_base::units::show_bytes;
use ringmain_command::Failure;
use ringmain_config::memory::{self, COMMIT_LOG, MEMORY};
use ringmain_config::{BrokerConfig, Entries};
use ringmain_io::cgroup::CgroupLimits;
use ringmain_io::device::within;
use ringmain_io::disk::Space;
use ringmain_io::{features, mounts};
use ringmain_placement::pools::CoreLayout;
use ringmain_storage::checkpoint::core_dir;
use ringmain_storage::commit::files::{FILE_COUNT, file_path};
use ringmain_storage::log::RESERVE_PART;

const COMMIT_LOG_BYTES_MIN: u64 = 4 << 20;
/// How long to wait for one disk of a node that has several.
const DISK_WAIT_MAX: Duration = Duration::from_secs(3);

/// The resources available to the process.
#[derive(Debug, Clone)]
pub struct Host {
    /// The cores of `ringmain.cores`, ascending.
    pub cores: Vec<usize>,
    pub(crate) cpu_quota: Option<f64>,
    /// The machine's memory, or the cgroup's limit if that is lower.
    pub memory_bytes: Option<u64>,
    /// The space on the data directory's file system; with several, the one with the least capacity for commit logs.
    pub space: Option<Space>,
    /// The sizes of the commit logs that exist, by shard.
    pub(crate) commit_logs: Vec<u64>,
    /// The data directories in which fsync makes nothing durable, and why.
    pub(crate) not_durable: Vec<(PathBuf, &'static str)>,
}

/// One data directory's part of [`Host`].
#[derive(Default)]
struct DiskFacts {
    space: Option<Space>,
    commit_logs: Vec<u64>,
    not_durable: Option<(PathBuf, &'static str)>,
}

impl DiskFacts {
    /// The directory may not exist yet.
    fn inspect(dir: &Path) -> Self {
        let space = dir.ancestors().find_map(|it| Space::of(it).ok());
        let mount = dir.ancestors().find_map(|it| mounts::mount_id(it).ok());
        let log_bytes = |shard| {
            let last = file_path(&core_dir(dir, ShardId(shard)), FILE_COUNT - 1);
            Some(
                last.metadata()
                    .ok()?
                    .len()
                    .saturating_mul(FILE_COUNT as u64),
            )
        };
        let why_not_durable = mount.and_then(mounts::why_not_durable);
        Self {
            space,
            commit_logs: (0..u16::MAX).map_while(log_bytes).collect(),
            not_durable: why_not_durable.map(|it| (dir.to_owned(), it)),
        }
    }
}

/// The commit logs of a disk together take at most the maximum free space reserve, and at most a quarter of the free
/// space.
fn commit_logs_bytes_max(space: Space, existing: &[u64]) -> u64 {
    let free_bytes = (existing.iter()).fold(space.free_bytes, |sum, it| sum.saturating_add(*it));
    (space.total_bytes / RESERVE_PART).min(free_bytes / 4)
}

/// A configuration that fits its host.
#[derive(Debug)]
pub struct Fitted {
    pub config: BrokerConfig,
    /// Each shard's core number. Unpinned shards are numbered from 0.
    pub shards: Vec<usize>,
    /// The settings that were derived.
    pub derived: Entries,
    pub warning: Option<String>,
}

impl Host {
    pub(crate) fn inspect(config: &BrokerConfig) -> Result<Self, Failure> {
        let limits = CgroupLimits::read(Path::new("/"));
        let installed = Meminfo::from_file("/proc/meminfo")
            .ok()
            .map(|it| it.mem_total);
        let mut disks = Vec::new();
        let dirs = config.log_dirs();
        for dir in &dirs {
            let dir = std::path::absolute(dir).map_err(Failure::run)?;
            let inspect = move || DiskFacts::inspect(&dir);
            disks.push(match dirs.len() {
                1 => inspect(),
                // On a timeout, leave it to the node to detect whether the disk has failed.
                _ => within(DISK_WAIT_MAX, inspect).unwrap_or_default(),
            });
        }
        let spaces = disks
            .iter()
            .filter_map(|it| Some((it.space?, &it.commit_logs)));
        let smallest = spaces.min_by_key(|(space, logs)| commit_logs_bytes_max(*space, logs));
        Ok(Self {
            cores: cores_of(config)?,
            cpu_quota: limits.cpus,
            memory_bytes: installed.into_iter().chain(limits.memory_bytes).min(),
            space: smallest.map(|it| it.0),
            commit_logs: smallest.map_or(&disks[0].commit_logs, |it| it.1).clone(),
            not_durable: disks
                .iter()
                .filter_map(|it| it.not_durable.clone())
                .collect(),
        })
    }

    /// # Errors
    /// Fails if the explicit settings do not fit into `ringmain.memory.bytes`, or name a core without a shard.
    pub(crate) fn fit(&self, config: &BrokerConfig) -> Result<Fitted, Failure> {
        let mut derived = Entries::new();
        let memory_bytes = config.memory_bytes.or(self.memory_bytes);
        let allowed = self.shards_max(memory_bytes);
        let shards: Vec<usize> = match config.unpinned_shards {
            Some(count) => (0..count).collect(),
            None if allowed < self.cores.len()
                && !config.settings.is_explicit("ringmain.cores") =>
            {
                // Do not pin: all containers of a host would then share the first cores.
                derived.insert("ringmain.shards".to_owned(), allowed.to_string());
                (0..allowed).collect()
            }
            None => self.cores.clone(),
        };
        let config = &config.on_cores(&shards);
        let settings = &config.settings;
        if let Some(missing) = settings.missing_cores(&settings.static_entries).first() {
            return Err(Failure::usage(format!(
                "{missing}; change or remove the key"
            )));
        }
        if let Some(error) = CoreLayout::of(config).errors().first() {
            return Err(Failure::usage(error.clone()));
        }
        if let Some(bytes) = memory_bytes {
            derived.extend(memory::shrunk_defaults(
                &config.settings,
                bytes,
                shards.len(),
            ));
            derived.insert(MEMORY.to_owned(), bytes.to_string());
        }
        let disks = config.log_dirs().len();
        let mut fitting = self.commit_log_bytes_max(shards.len().div_ceil(disks));
        if disks > shards.len() {
            // A commit log's contents may also be in memory, so a core's commit logs share the size of a single one.
            let share =
                config.with_static(&derived).commit_log_bytes / disks.div_ceil(shards.len()) as u64;
            fitting = fitting.min(1 << share.max(COMMIT_LOG_BYTES_MIN).ilog2());
        }
        if !config.settings.is_explicit(COMMIT_LOG)
            && fitting < config.with_static(&derived).commit_log_bytes
        {
            derived.insert(COMMIT_LOG.to_owned(), fitting.to_string());
        }
        let sized = config.with_fitted(&derived);
        let needed = memory::needed_bytes(&sized.settings, shards.len());
        let warning = match (config.memory_bytes, self.memory_bytes) {
            (Some(set), _) if set < needed => {
                return Err(Failure::usage(format!(
                    "`{MEMORY}` is {}, and {} shard(s) with the configured budgets need {}; raise it, or use fewer cores \
                     or smaller budgets",
                    show_bytes(set),
                    shards.len(),
                    show_bytes(needed)
                )));
            }
            (set, Some(usable)) if usable < set.unwrap_or(needed) => Some(format!(
                "the broker may need {} of memory and has {}, so the kernel may kill it; give it more, or lower \
                 `{MEMORY}`, the budgets or the number of cores",
                show_bytes(set.unwrap_or(needed)),
                show_bytes(usable)
            )),
            _ => None,
        };
        Ok(Fitted {
            config: sized,
            shards,
            derived,
            warning,
        })
    }

    /// A shard that exhausts the quota throttles all others too, so a fractional CPU gets no shard.
    fn shards_max(&self, memory_bytes: Option<u64>) -> usize {
        let by_cpu = self.cpu_quota.map_or(usize::MAX, |cpus| cpus as usize);
        let by_memory = memory_bytes.map_or(usize::MAX, memory::shards_max);
        by_cpu.min(by_memory).max(1)
    }

    /// Returns the largest size of each commit log, for `shards` shards on one disk. Existing logs do not shrink just
    /// because the disk has filled since.
    fn commit_log_bytes_max(&self, shards: usize) -> u64 {
        let Some(space) = self.space else {
            return u64::MAX;
        };
        let each = commit_logs_bytes_max(space, &self.commit_logs) / shards as u64;
        // A power of two, so that the logs are seldom rewritten with another size.
        let fitting = 1 << each.max(COMMIT_LOG_BYTES_MIN).ilog2();
        let existing = self
            .commit_logs
            .get(..shards)
            .and_then(|it| it.iter().min());
        existing.map_or(fitting, |existing| fitting.max(*existing))
    }
}

/// The cores that a broker with this configuration runs on, ascending.
pub(crate) fn cores_of(config: &BrokerConfig) -> Result<Vec<usize>, Failure> {
    let cores = config.cores.resolve(&features::allowed_cores());
    cores.map_err(|error| Failure::usage(format!("`ringmain.cores`: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_config::Overrides;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn server() -> Host {
        Host {
            cores: (8..72).collect(),
            cpu_quota: None,
            memory_bytes: Some(256 * GIB),
            space: Some(Space {
                total_bytes: 2048 * GIB,
                free_bytes: 2000 * GIB,
                ..Space::default()
            }),
            commit_logs: Vec::new(),
            not_durable: Vec::new(),
        }
    }

    fn fit(host: &Host, toml: &str) -> Result<Fitted, Failure> {
        let files = [(Path::new("broker.toml"), toml)];
        host.fit(
            &BrokerConfig::from_texts(&files, Overrides::default())
                .unwrap()
                .0,
        )
    }

    #[test]
    fn a_large_server_keeps_the_defaults() {
        let sized = fit(&server(), "").unwrap();
        assert_eq!(sized.shards, server().cores);
        assert_eq!(sized.derived.keys().collect::<Vec<_>>(), [MEMORY]);
    }

    #[test]
    fn the_commit_logs_of_one_core_share_the_default_size() {
        let bytes = |cores: usize, disks: usize| {
            let host = Host {
                cores: (0..cores).collect(),
                ..server()
            };
            let dirs: Vec<_> = (0..disks).map(|it| format!("/d{it}")).collect();
            let fitted = fit(&host, &format!("log.dirs = '{}'", dirs.join(",")));
            fitted.unwrap().config.commit_log_bytes / MIB
        };
        assert_eq!(
            [bytes(64, 12), bytes(2, 2), bytes(2, 4), bytes(1, 12)],
            [256, 256, 128, 16]
        );
    }

    #[test]
    fn an_unused_log_dir_does_not_matter() {
        let fitted = fit(&server(), "log.dirs = '/data'\nlog.dir = '/a,/b'").unwrap();
        assert_eq!(fitted.config.data_dir, Path::new("/data"));
    }

    #[test]
    fn shards_follow_the_limits_unless_the_cores_are_set() {
        // Columns: CPU quota, memory, configuration; expected shards, and whether they are pinned.
        let rows = [
            (Some(0.5), GIB, "", 1, false),
            (Some(2.9), GIB, "", 2, false),
            (Some(100.0), 64 * GIB, "", 64, true),
            (None, 256 * MIB, "", 3, false),
            (
                None,
                64 * GIB,
                "ringmain.memory.bytes = 134217728",
                1,
                false,
            ),
            (Some(1.0), 64 * GIB, "ringmain.cores = 'all'", 64, true),
            (Some(1.0), 64 * GIB, "ringmain.shards = 5", 5, false),
        ];
        for (cpu_quota, memory_bytes, toml, shards, is_pinned) in rows {
            let host = Host {
                cpu_quota,
                memory_bytes: Some(memory_bytes),
                ..server()
            };
            let sized = fit(&host, toml).unwrap();
            let found = (sized.shards.len(), sized.config.unpinned_shards.is_none());
            assert_eq!(
                found,
                (shards, is_pinned),
                "{cpu_quota:?} {memory_bytes} {toml}"
            );
            assert_eq!(sized.warning, None);
        }
    }

    #[test]
    fn too_little_memory_is_refused_if_set_and_otherwise_a_warning() {
        let small = Host {
            memory_bytes: Some(GIB),
            ..server()
        };
        let warning = fit(&small, "ringmain.cores = 'all'")
            .unwrap()
            .warning
            .unwrap();
        assert!(
            warning.contains("may need 4 GiB of memory and has 1 GiB"),
            "{warning}"
        );
        assert!(
            fit(&small, "ringmain.memory.bytes = 2147483648")
                .unwrap()
                .warning
                .is_some()
        );
        assert!(
            fit(
                &server(),
                "ringmain.cores = 'all'\nringmain.memory.bytes = 1073741824"
            )
            .is_err()
        );
    }

    #[test]
    fn new_commit_logs_fit_the_disk_and_existing_ones_stay() {
        // Columns, in MiB: disk size, free space, existing logs; expected size of each of two logs.
        let rows: [(u64, u64, &[u64], u64); 7] = [
            (100_000, 90_000, &[], 256),
            (1024, 1000, &[], 64),
            (100_000, 300, &[], 32),
            (20, 20, &[], 4),
            (1024, 10, &[256, 256], 256),
            (1024, 10, &[256], 32),
            (100_000, 90_000, &[32, 32], 256),
        ];
        for (total, free, logs, expected) in rows {
            let host = Host {
                cores: vec![0, 1],
                space: Some(Space {
                    total_bytes: total * MIB,
                    free_bytes: free * MIB,
                    ..Space::default()
                }),
                commit_logs: logs.iter().map(|it| it * MIB).collect(),
                ..server()
            };
            let bytes = fit(&host, "").unwrap().config.commit_log_bytes;
            assert_eq!(bytes, expected * MIB, "{total} {free} {logs:?}");
        }
    }
}
