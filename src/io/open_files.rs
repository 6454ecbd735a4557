//! Divides the process's descriptor limit among kinds of files, so that no kind starves another.

use ringmain_base::limits::{
    OPEN_CONNECTIONS_MIN, OPEN_SEGMENTS_PER_PROCESS_MAX, OTHER_FILES_PER_CORE,
    OTHER_FILES_PER_PROCESS, SMALL_FLUSHES_AT_A_TIME_MAX,
};

/// A segment has one descriptor for direct I/O, and may have one for the page cache.
const DESCRIPTORS_PER_SEGMENT: usize = 2;

const CONTROL_CONNECTIONS_MIN: usize = 256;
const CONTROL_CONNECTIONS_MAX: usize = 1024;

/// Returns the connection limit of admin HTTP, which also applies to unauthenticated connections on the controller
/// listener. `limit` is the process's descriptor limit, `None` for "unlimited".
pub fn control_connections_max(limit: Option<u64>) -> usize {
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.unwrap_or(usize::MAX);
    let share = (limit / 16).clamp(CONTROL_CONNECTIONS_MIN, CONTROL_CONNECTIONS_MAX);
    // Under a very low limit, silent sockets would otherwise take every descriptor.
    share.min(limit / 4)
}

/// The process's soft limit; `None` for "unlimited".
pub fn process_limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

/// The segments and backlog files that responses may hold open: a quarter of what the limit allows for segments.
pub(crate) fn shared_files_max(limit: Option<u64>) -> usize {
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    limit.unwrap_or(usize::MAX) / 24
}

/// The folders and small files that one executor may hold open on a disk, to flush them. All executors together get a
/// sixteenth of the limit.
pub(crate) fn small_flushes_max() -> usize {
    let limit = process_limit().and_then(|limit| usize::try_from(limit).ok());
    let share = limit.unwrap_or(usize::MAX) / 16 / crate::memlock::planned_executors();
    share.clamp(1, SMALL_FLUSHES_AT_A_TIME_MAX)
}

/// How many may be open, by kind. The rest of the process's descriptors is for commit logs, rings, pipes, and
/// partitions that are being opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenFiles {
    pub segments_max: usize,
    pub connections_max: usize,
}

impl OpenFiles {
    /// The segments that the cores' caches may keep open, excluding those held by responses.
    pub fn cached_segments_max(&self) -> usize {
        self.segments_max.min(3 * shared_files_max(process_limit()))
    }

    /// Divides the process's limit, `None` for "unlimited".
    pub fn share_out(limit: Option<u64>, core_count: usize) -> Self {
        // Reserving the minimum too would leave no descriptors for clients under a low limit.
        let control = 2 * control_connections_max(limit).saturating_sub(CONTROL_CONNECTIONS_MIN);
        let limit = limit.map_or(usize::MAX, |limit| {
            usize::try_from(limit).unwrap_or(usize::MAX)
        });
        let segments_max = (limit / 6).min(OPEN_SEGMENTS_PER_PROCESS_MAX);
        let others = OTHER_FILES_PER_PROCESS + OTHER_FILES_PER_CORE * core_count + control;
        Self {
            segments_max,
            connections_max: limit
                .saturating_sub(segments_max * DESCRIPTORS_PER_SEGMENT + others)
                .max(OPEN_CONNECTIONS_MIN),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_listener_takes_at_most_a_quarter_of_the_descriptors() {
        let limits = [Some(256), Some(1_024), Some(8_192), None];
        assert_eq!(limits.map(control_connections_max), [64, 256, 512, 1_024]);
    }

    #[test]
    fn connections_get_what_segments_and_the_rest_leave() {
        // Limit, cores; segments, connections.
        let rows = [
            (Some(65_536), 2, 10_922, 41_836),
            (Some(20_000), 2, 3_333, 11_478),
            (Some(1_024), 1, 170, 460),
            (Some(256), 8, 42, OPEN_CONNECTIONS_MIN),
        ];
        for (limit, core_count, segments_max, connections_max) in rows {
            let expected = OpenFiles {
                segments_max,
                connections_max,
            };
            assert_eq!(
                OpenFiles::share_out(limit, core_count),
                expected,
                "{limit:?}"
            );
        }
        assert!(OpenFiles::share_out(None, 2).connections_max > 1 << 40);
    }
}
