//! The hardware limits that `ringmain bench --save` leaves in a data directory, one file for each.
//!
//! ```json
//! { "bytes_per_second": 712000000.0, "measured_at_ms": 1767225600000, "source": "sweep" }
//! ```

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use ringmain_base::object::Object;
use serde::{Deserialize, Serialize};

const FILE_BYTES_MAX: u64 = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Disk,
    Network,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Limit {
    pub bytes_per_second: f64,
    #[serde(default)]
    pub measured_at_ms: Option<i64>,
    /// `None` in a file that an older release or a person wrote.
    #[serde(default)]
    pub source: Option<Source>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    Sweep,
    SecondHost,
    /// Never saved: the node reads it from its interface.
    LinkSpeed,
    #[serde(other)]
    Other,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// The total of all online disks.
    pub disk: Option<Limit>,
    pub network: Option<Limit>,
    /// Whether only clients on the node's own host can reach the node.
    pub is_loopback: bool,
}

impl Limit {
    /// Whether a network limit may have been measured over loopback. Earlier releases saved such limits, without a
    /// `source`.
    fn may_be_loopback(&self) -> bool {
        self.measured_at_ms.is_some() && self.source.is_none()
    }
}

impl Resource {
    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(match self {
            Self::Disk => "bench-disk.json",
            Self::Network => "bench-net.json",
        })
    }

    /// The command that measures and saves the limit.
    pub fn command(self, data_dir: &str) -> String {
        let data_dir = super::shell_word(data_dir);
        match self {
            Self::Disk => format!("ringmain bench disk --save --data-dir {data_dir}"),
            Self::Network => {
                format!("ringmain bench net --connect OTHER_HOST:5210 --save --data-dir {data_dir}")
            }
        }
    }

    /// Replaces the file atomically.
    pub fn save(self, data_dir: &Path, limit: Limit) -> io::Result<()> {
        let path = self.path(data_dir);
        let text = serde_json::to_string_pretty(&limit)? + "\n";
        let temporary = path.with_added_extension(format!("{}.tmp", uuid::Uuid::new_v4()));
        let mut file = File::create_new(&temporary)?;
        // The benchmark may run as root, and the node as another user.
        let saved = file
            .set_permissions(Permissions::from_mode(0o644))
            .and_then(|()| file.write_all(text.as_bytes()))
            .and_then(|()| file.sync_all())
            .and_then(|()| fs::rename(&temporary, &path));
        if saved.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        saved
    }

    /// `None` if there is no file. Blocks.
    pub(super) fn load(self, data_dir: &Path) -> Result<Option<Limit>, String> {
        let path = self.path(data_dir);
        let loaded = read(&path).and_then(|limit| match self {
            Self::Network if limit.may_be_loopback() => Err(io::Error::other(
                "an earlier release saved it, which may have measured loopback",
            )),
            _ => Ok(limit),
        });
        match loaded {
            Ok(limit) => Ok(Some(limit)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!(
                "{} is ignored: {error}; remove it, or replace it with `{}`",
                path.display(),
                self.command(&data_dir.to_string_lossy())
            )),
        }
    }
}

fn read(path: &Path) -> io::Result<Limit> {
    // Opening a pipe would never return.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is not a file of at most 4 KiB"));
    }
    let mut bytes = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)?;
    // `decode` honours a byte order mark.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    let Object::<Limit>(limit) = serde_json::from_str(&text)?;
    if limit.bytes_per_second < 1.0 {
        return Err(io::Error::other("bytes_per_second must be at least 1"));
    }
    Ok(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_limit_is_loaded_and_readable_by_other_users() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Resource::Disk.load(dir.path()), Ok(None));
        let limit = Limit {
            bytes_per_second: 7e8,
            measured_at_ms: Some(5),
            source: Some(Source::Sweep),
        };
        Resource::Disk.save(dir.path(), limit).unwrap();
        assert_eq!(Resource::Disk.load(dir.path()), Ok(Some(limit)));
        assert_eq!(Resource::Network.load(dir.path()), Ok(None));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        let metadata = fs::metadata(Resource::Disk.path(dir.path())).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, 0o644);
    }

    #[test]
    fn an_edited_file_is_read_and_a_damaged_one_is_explained() {
        let dir = tempfile::tempdir().unwrap();
        let path = Resource::Network.path(dir.path());
        fs::write(&path, "\u{feff}{\"bytes_per_second\": 1250000000}\r\n").unwrap();
        let limit = Resource::Network.load(dir.path()).unwrap().unwrap();
        assert_eq!(limit.bytes_per_second, 1.25e9);
        let long = " ".repeat(5000);
        let old = r#"{"bytes_per_second": 4e9, "measured_at_ms": 5}"#;
        for damaged in ["", "{", "{}", r#"{"bytes_per_second": 0}"#, &long, old] {
            fs::write(&path, damaged).unwrap();
            let message = Resource::Network.load(dir.path()).unwrap_err();
            assert!(message.contains("bench-net.json is ignored"), "{message}");
            assert!(message.contains("ringmain bench net"), "{message}");
        }
    }
}
