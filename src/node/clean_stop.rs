//! The file `clean-stop`: the broker epoch of a process that closed all of its logs, in decimal with a newline.
//!
//! Without it, the controller assumes a crash, which is always safe.

use std::path::Path;
use std::{fs, io};

use ringmain_cluster::reports::BrokerEpoch;
use ringmain_cluster::store::files::{MetadataFiles, RealFiles, publish_file};

const FILE_NAME: &str = "clean-stop";

/// Reads the file and removes it durably. Must precede any append to a log.
pub(super) fn take(data_dir: &Path) -> io::Result<Option<BrokerEpoch>> {
    let path = data_dir.join(FILE_NAME);
    let bytes = match RealFiles.read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    fs::remove_file(&path)?;
    RealFiles.sync_dir(data_dir)?;
    let line = str::from_utf8(&bytes)
        .ok()
        .and_then(|text| text.strip_suffix('\n'));
    Ok(line.and_then(|line| line.parse().ok()).map(BrokerEpoch))
}

pub(super) fn record(data_dir: &Path, epoch: BrokerEpoch) -> io::Result<()> {
    publish_file(
        &RealFiles,
        &data_dir.join(FILE_NAME),
        format!("{}\n", epoch.0).as_bytes(),
    )
    .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_counts_once_and_a_damaged_one_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("clean-stop");
        record(dir.path(), BrokerEpoch(42)).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"42\n");
        assert_eq!(take(dir.path()).unwrap(), Some(BrokerEpoch(42)));
        assert_eq!(take(dir.path()).unwrap(), None);
        for damaged in [&b""[..], b"4", b"\xff\n"] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(take(dir.path()).unwrap(), None);
        }
    }
}
