//! The resource usage of this process, from `/proc`.

use std::fs;

/// The kernel's USER_HZ, which is 100 on all supported architectures, regardless of the kernel's tick rate.
const TICKS_PER_S: f64 = 100.0;

/// A field is `None` if the kernel does not report it.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct ProcessUsage {
    pub resident_bytes: Option<u64>,
    pub open_files: Option<u64>,
    /// User and system time since the start, in seconds.
    pub cpu_s: Option<f64>,
    pub threads: Option<u64>,
}

impl ProcessUsage {
    /// Blocks for as long as `/proc` takes: microseconds, and longer with many open files.
    pub fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        Self {
            resident_bytes: resident_bytes_in(&status),
            threads: status_field(&status, "Threads:"),
            // The listing includes its own descriptor.
            open_files: fs::read_dir("/proc/self/fd")
                .ok()
                .map(|entries| (entries.count() as u64).saturating_sub(1)),
            cpu_s: cpu_s(&fs::read_to_string("/proc/self/stat").unwrap_or_default()),
        }
    }
}

/// Cheaper than [`ProcessUsage::read`], which lists the open files.
pub fn resident_bytes() -> Option<u64> {
    resident_bytes_in(&fs::read_to_string("/proc/self/status").ok()?)
}

fn resident_bytes_in(status: &str) -> Option<u64> {
    status_field(status, "VmRSS:")?.checked_mul(1024)
}

fn status_field(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Parses fields 14 and 15 of `/proc/self/stat`, which are in ticks. The name in field 2 may contain `)`, so the fields
/// are counted from the last `)`.
fn cpu_s(stat: &str) -> Option<f64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user.saturating_add(system) as f64 / TICKS_PER_S)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_usage_is_read_from_proc() {
        let usage = ProcessUsage::read();
        assert!(usage.resident_bytes > Some(100_000), "{usage:?}");
        assert!(usage.open_files >= Some(3), "{usage:?}");
        assert!(usage.threads >= Some(1), "{usage:?}");
        assert!(usage.cpu_s >= Some(0.0), "{usage:?}");
    }

    #[test]
    fn a_name_with_brackets_does_not_shift_the_fields() {
        let stat = "7 (a) b (c)) S 1 2 3 4 5 6 7 8 9 10 300 200 13";
        assert_eq!(cpu_s(stat), Some(5.0));
        assert_eq!(cpu_s("7 (a) S 1 2"), None);
        assert_eq!(status_field("VmRSS:\t  12 kB\n", "VmRSS:"), Some(12));
        assert_eq!(status_field("VmRSS:\t  twelve kB\n", "VmRSS:"), None);
    }
}
