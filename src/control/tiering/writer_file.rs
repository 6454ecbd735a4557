//! The file `tier-writer`: the object store that this data directory has used, and the heartbeats that it has sent. It
//! holds JSON after a magic, a version and a CRC-32C. Without it, a node may mistake its earlier heartbeats for another
//! writer's, which is safe.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use ringmain_base::log::warn;
use serde::{Deserialize, Serialize};

use ringmain_cluster::store::files::{RealFiles, publish_file};
use ringmain_storage::framing::{frame, unframe};
use ringmain_tier::writers::tracker::Sequences;
use ringmain_tier::writers::{WRITER_FILE_NAME, Writer};

const MAGIC: &[u8; 4] = b"RMTW";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WriterFile {
    pub url: String,
    /// Whether this node created the directory of `url`, perhaps on an empty mount point, and other brokers have yet to
    /// confirm that it is shared.
    pub may_be_unshared: bool,
    pub sequences: Sequences,
    /// The processes that this node has seen registered. Each is kept while it is registered or has a heartbeat.
    #[serde(default)]
    pub members: BTreeSet<Writer>,
    /// When the directory `metadata` was created, if the file system reports it. Copying files does not preserve this
    /// time.
    #[serde(default)]
    pub created_at: Option<SystemTime>,
}

impl WriterFile {
    pub fn load(data_dir: &Path) -> Option<Self> {
        let path = data_dir.join(WRITER_FILE_NAME);
        let decoded = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => Err(error.to_string()),
            Ok(bytes) => unframe(MAGIC, &bytes)
                .and_then(|json| serde_json::from_slice(json).map_err(|error| error.to_string())),
        };
        let log =
            |reason: &String| warn!(path = %path.display(), reason, "ignoring an unreadable file");
        decoded.inspect_err(log).ok()
    }

    /// If the data directory is a copy, disowns the original's heartbeats, because the original may still be running or
    /// may restart.
    pub fn notice_copy(&mut self, data_dir: &Path) {
        let found = fs::metadata(data_dir.join("metadata")).and_then(|it| it.created());
        let stored = std::mem::replace(&mut self.created_at, found.ok());
        if stored.zip(self.created_at).is_some_and(|(a, b)| a != b) {
            self.sequences.values_mut().for_each(|it| *it = 0);
        }
    }

    /// Blocks until it is durable.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        let bytes = frame(MAGIC, &serde_json::to_vec(self)?);
        publish_file(&RealFiles, &data_dir.join(WRITER_FILE_NAME), &bytes).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/tier");
        let file = WriterFile::load(&dir).unwrap();
        assert!(file.url.starts_with("file://") && !file.may_be_unshared);
        assert_eq!(file.sequences.len(), 2);
    }
}
