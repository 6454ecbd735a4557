//! The file `tier-writer`: the object store that this data directory has used, and the heartbeats that it has sent. It is
//! JSON behind a magic, a version and a CRC-32C. Without it a node may take its former heartbeats for another writer's, which
//! is safe.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use ringmain_base::log::warn;
use serde::{Deserialize, Serialize};

use ringmain_cluster::store::files::{RealFiles, publish_file};
use ringmain_cluster::tier::writers::tracker::Sequences;
use ringmain_cluster::tier::writers::{WRITER_FILE_NAME, Writer};
use ringmain_storage::framing::{frame, unframe};

const MAGIC: &[u8; 4] = b"RMTW";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WriterFile {
    pub url: String,
    /// This node has created the directory of `url`, perhaps on a bare mount point, and has other brokers to confirm it.
    pub may_be_unshared: bool,
    pub sequences: Sequences,
    /// The processes that this node has seen registered, while they are or have a heartbeat.
    #[serde(default)]
    pub members: BTreeSet<Writer>,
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
