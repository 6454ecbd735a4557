//! The part of `ringmain cluster status` about each data directory's writes and backlog. It is informational only.

use serde::{Deserialize, Serialize};

use super::cores::show_duration;
use ringmain_base::text::grouped;
use ringmain_base::units::show_bytes;
use ringmain_status::DiskStatus;
use ringmain_status::stats::volume::{BacklogState, BacklogStats, VolumeStats};

/// An entry of `disks` in the command's JSON, and the part of such an entry in `/v1/cores` that it needs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskVolume {
    path: String,
    /// `None` from an earlier release, and for a directory that is offline.
    volume: Option<VolumeStats>,
}

impl From<DiskStatus> for DiskVolume {
    fn from(DiskStatus { path, volume, .. }: DiskStatus) -> Self {
        Self { path, volume }
    }
}

impl DiskVolume {
    /// Returns no lines for a directory without a known limit or a backlog, unless `with_all` is set.
    pub(super) fn lines(&self, with_all: bool) -> Vec<String> {
        let Some(volume) = &self.volume else {
            return Vec::new();
        };
        let (byte_limit, operation_limit) = (
            volume.limit_bytes_per_second,
            volume.limit_operations_per_second,
        );
        let has_backlog = volume.backlog.bytes > 0;
        if !with_all && !has_backlog && byte_limit.or(operation_limit).is_none() {
            return Vec::new();
        }
        let mut lines = vec![format!(
            "disk {}: writes {}/s{} in {} operations/s{}",
            self.path,
            show_bytes(volume.bytes_per_second),
            byte_limit.map_or_else(String::new, |it| format!(" (limit {}/s)", show_bytes(it))),
            grouped(volume.operations_per_second),
            operation_limit.map_or_else(String::new, |it| format!(" (limit {})", grouped(it))),
        )];
        if let Some(resource) = &volume.bottleneck {
            lines.push(format!("  bottleneck: the volume's {resource} per second"));
        }
        if has_backlog {
            lines.push(backlog_line(volume.backlog));
        }
        lines
    }
}

fn backlog_line(backlog: BacklogStats) -> String {
    let trend = match (backlog.state, backlog.drained_in_seconds) {
        (_, Some(seconds)) => format!(", drained in about {}", show_duration(seconds)),
        (BacklogState::Growing, None) => ", growing".to_owned(),
        (BacklogState::Waiting, None) => ", write-back is waiting".to_owned(),
        _ => String::new(),
    };
    format!("  backlog: {}{trend}", show_bytes(backlog.bytes))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn text(disk: Value, with_all: bool) -> String {
        let disk: DiskVolume = serde_json::from_value(disk).unwrap();
        disk.lines(with_all).join("\n")
    }

    #[test]
    fn a_disk_is_shown_if_it_has_a_limit_or_a_backlog() {
        assert_eq!(text(json!({"path": "/of/0.4.0"}), true), "");
        let idle = json!({"path": "/d", "volume": {}});
        assert_eq!(text(idle.clone(), false), "");
        assert_eq!(text(idle, true), "disk /d: writes 0 B/s in 0 operations/s");
        let full = json!({"path": "/d", "volume": {
            "bytes_per_second": 120 << 20,
            "operations_per_second": 900,
            "limit_bytes_per_second": 125 << 20,
            "limit_operations_per_second": 3000,
            "bottleneck": "bytes",
            "backlog": {"bytes": 1 << 30, "state": "growing"},
        }});
        assert_eq!(
            text(full, false),
            "disk /d: writes 120 MiB/s (limit 125 MiB/s) in 900 operations/s (limit 3,000)\n  \
             bottleneck: the volume's bytes per second\n  \
             backlog: 1 GiB, growing"
        );
        for (state, seconds, end) in [
            ("waiting", None, "1 KiB, write-back is waiting"),
            ("draining", Some(61), "1 KiB, drained in about 1 min 1 s"),
            ("of a later release", None, "backlog: 1 KiB"),
        ] {
            let backlog = json!({"bytes": 1024, "state": state, "drained_in_seconds": seconds});
            let shown = text(json!({"volume": {"backlog": backlog}}), false);
            assert!(shown.ends_with(end), "{state}: {shown}");
        }
    }
}
