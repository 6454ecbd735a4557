//! `metadata/replica-dirs`: a node's directories, and for each topic id the directory of each partition, by its position
//! in that list. It exists while the directories have format 4, and is replaced by a rename.
//!
//! ```json
//! {"directories":[{"id":"4L6g3nShT-eMCtK--X86sw","path":"/data/a","metadata":true},
//!                 {"id":"MkU3OEVBNTcwNTJENDM2Qg","path":"/data/b","metadata":false}],
//!  "replicas":{"J8aAPcfLQt2bqs1JT_rMgQ":[0,1,null,0]}}
//! ```
//!
//! While a node with a large map runs, new and deleted topics are appended instead. Each change is one line: the
//! CRC-32C of its JSON in hexadecimal, a space, and the rows that it replaces. A line is fsynced before the next, so
//! only the last line can be torn. After the fsync, a line without rows is added as a seal, which the next change
//! overwrites. Startup and a clean stop remove all such lines, which earlier releases refuse to read.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::replicas::Rows;
use super::{DirIndex, ReplicaDirs};
use ringmain_cluster::store::files::{MetadataFile, MetadataFiles, publish_file, was_not_replaced};

/// A smaller map is always written whole. Simulations have tiny maps.
fn appendable_bytes_min() -> usize {
    ringmain_base::limits::small_in_tests(1, 16 << 10)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownDir {
    pub id: String,
    /// The last known path. Only the id identifies the directory; the path distinguishes an unmounted disk from a new
    /// one.
    pub path: String,
    #[serde(rename = "metadata")]
    pub has_metadata: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredDirs {
    pub directories: Vec<KnownDir>,
    pub replicas: ReplicaDirs,
}

pub fn path_in(metadata_dir: &Path) -> PathBuf {
    metadata_dir.join("metadata").join("replica-dirs")
}

/// # Errors
/// One line that says what to do.
pub fn read(files: &impl MetadataFiles, metadata_dir: &Path) -> Result<StoredDirs, String> {
    let path = path_in(metadata_dir);
    let bytes = files.read(&path).map_err(|error| error.to_string());
    bytes.and_then(|it| decode(&it)).map_err(|reason| {
        format!(
            "{} cannot be read: {reason}. It says which directory has each replica; run `ringmain cluster \
             rebuild-metadata` on all of them (in a cluster with `--member`), or restore a copy made since the last change of `log.dirs` and the last move",
            path.display()
        )
    })
}

fn decode(bytes: &[u8]) -> Result<StoredDirs, String> {
    let mut values = serde_json::Deserializer::from_slice(bytes).into_iter::<StoredDirs>();
    let mut stored = values
        .next()
        .ok_or("it is empty")?
        .map_err(|error| error.to_string())?;
    let rest = bytes[values.byte_offset()..].trim_ascii_start();
    let mut lines = rest.split(|byte| *byte == b'\n').map(decode_line);
    while let Some(Some(rows)) = lines.next() {
        stored.replicas.apply(rows);
    }
    if lines.any(|it| it.is_some()) {
        return Err("a line has a wrong checksum".to_owned());
    }
    let count = stored.directories.len();
    if (stored.replicas.iter()).any(|(_, dir)| usize::from(dir.0) >= count) {
        return Err("a replica's directory is not in its list".to_owned());
    }
    Ok(stored)
}

fn encode_line(rows: &Rows) -> io::Result<String> {
    let json = serde_json::to_string(rows)?;
    Ok(format!("{:08x} {json}\n", crc32c::crc32c(json.as_bytes())))
}

fn decode_line(line: &[u8]) -> Option<Rows> {
    let (crc, json) = std::str::from_utf8(line).ok()?.split_once(' ')?;
    let is_intact = u32::from_str_radix(crc, 16) == Ok(crc32c::crc32c(json.as_bytes()));
    serde_json::from_str(json).ok().filter(|_| is_intact)
}

#[derive(Debug)]
pub enum MapWrite {
    Whole(String),
    Line { position: usize, text: String },
}

/// The file's contents after a successful write.
#[derive(Debug)]
pub(super) struct Written {
    /// Uses the directory indexes of this run.
    map: StoredDirs,
    whole_bytes: usize,
    line_bytes: usize,
}

impl Written {
    pub(crate) fn has_lines(&self) -> bool {
        self.line_bytes > 0
    }

    /// Plans the write of `map`. It is appended as a line if the file is known to be `former` and its lines at most
    /// double its size. The replicas use this run's directory indexes, which `indexes` lists.
    pub fn plan(
        former: Option<Self>,
        map: StoredDirs,
        indexes: &[DirIndex],
    ) -> io::Result<(MapWrite, Self)> {
        let position_of = |dir: DirIndex| Some(DirIndex(indexes.binary_search(&dir).ok()? as u16));
        if let Some(former) = former
            && former.whole_bytes >= appendable_bytes_min()
            && former.map.directories == map.directories
        {
            let mut rows = map.replicas.changes_since(&former.map.replicas);
            for dir in rows.values_mut().flatten() {
                *dir = dir.and_then(position_of);
            }
            let text = encode_line(&rows)?;
            let (whole_bytes, line_bytes) = (former.whole_bytes, former.line_bytes + text.len());
            if line_bytes <= whole_bytes {
                let position = whole_bytes + former.line_bytes;
                return Ok((
                    MapWrite::Line { position, text },
                    Self {
                        map,
                        whole_bytes,
                        line_bytes,
                    },
                ));
            }
        }
        let mut stored = map.clone();
        stored.replicas.remap(|_, dir| position_of(dir));
        let text = serde_json::to_string(&stored)? + "\n";
        let written = Self {
            map,
            whole_bytes: text.len(),
            line_bytes: 0,
        };
        Ok((MapWrite::Whole(text), written))
    }
}

/// The rename has succeeded, but may or may not be durable.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct InDoubt(io::Error);

/// Whether the next startup may find either version after this error of [`write`].
pub fn is_in_doubt(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<InDoubt>())
}

/// # Errors
/// The file is unchanged, unless the error [`is_in_doubt`]. An appended line may be present, whole or torn.
pub fn write(files: &impl MetadataFiles, metadata_dir: &Path, change: &MapWrite) -> io::Result<()> {
    let path = path_in(metadata_dir);
    let bytes = match change {
        MapWrite::Whole(text) => text.as_bytes(),
        MapWrite::Line { position, text } => {
            let mut file = files.open(&path)?;
            file.write_durably_at(text.as_bytes(), *position as u64)?;
            // The change is durable without the seal, so errors are ignored.
            let seal = encode_line(&Rows::default())?;
            let _ = file.write_all_at(seal.as_bytes(), (position + text.len()) as u64);
            return Ok(());
        }
    };
    let Err(error) = publish_file(files, &path, bytes) else {
        return Ok(());
    };
    Err(match was_not_replaced(files, &path, bytes) {
        true => error,
        false => io::Error::other(InDoubt(error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_dirs::{LogDir, LogDirs};
    use ringmain_base::{PartitionKey, TopicId};
    use ringmain_cluster::store::RealFiles;
    use ringmain_cluster::store::sim::{Faults, SimFiles};

    const WITH_LINES: &str = include_str!("../../../tests/fixtures/replica-dirs-with-lines");

    #[test]
    fn a_torn_last_line_is_ignored_and_a_damaged_earlier_one_is_refused() {
        let count = |text: &str| decode(text.as_bytes()).map(|it| it.replicas.iter().count());
        let ends: Vec<usize> = WITH_LINES.match_indices('\n').map(|it| it.0).collect();
        for length in ends[0]..=WITH_LINES.len() {
            let whole_lines = ends.partition_point(|end| *end <= length);
            assert_eq!(
                count(&WITH_LINES[..length]),
                Ok([3, 5, 2][whole_lines - 1]),
                "{length}"
            );
        }
        assert!(count(&WITH_LINES.replace("[1,0]", "[0,0]")).is_err());
    }

    #[test]
    fn a_new_topic_writes_few_bytes_however_many_there_are() {
        const TOPICS: usize = 1000;
        let (files, home) = (SimFiles::new(1), Path::new("/"));
        files.create_dir_all(&home.join("metadata")).unwrap();
        files.sync_dir(home).unwrap();
        let mut map = decode(WITH_LINES.as_bytes()).unwrap();
        map.replicas = ReplicaDirs::default();
        let (mut former, mut bytes) = (None, 0);
        for _ in 0..TOPICS {
            let key = PartitionKey {
                topic_id: TopicId::random(),
                partition: 0,
            };
            map.replicas.set(key, DirIndex(2));
            // The directory between them is forgotten.
            let indexes = [DirIndex(0), DirIndex(2)];
            let (change, written) = Written::plan(former, map.clone(), &indexes).unwrap();
            write(&files, home, &change).unwrap();
            let (MapWrite::Whole(text) | MapWrite::Line { text, .. }) = change;
            bytes += text.len();
            former = Some(written);
        }
        assert!(bytes < 120 * TOPICS, "{bytes}");
        assert!(former.unwrap().has_lines());
        let mut damaged = files.read(&path_in(home)).unwrap();
        let last_change = damaged.iter().rposition(|byte| *byte == b'[').unwrap();
        damaged[last_change] ^= 3;
        assert!(decode(&damaged).is_err());
        files.power_cut();
        map.replicas.remap(|_, _| Some(DirIndex(1)));
        assert_eq!(read(&files, home).unwrap().replicas, map.replicas);
    }

    #[test]
    fn the_map_is_plain_json_again_after_a_failed_line_and_once_it_is_closed() {
        ringmain_base::testing::use_small_limits();
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("metadata")).unwrap();
        let dir = LogDir::new("a".to_owned(), "/a".into(), true, Vec::new());
        let topics: Vec<TopicId> = (0..9).map(|_| TopicId::random()).collect();
        let rows: Rows = topics
            .iter()
            .map(|it| (*it, vec![Some(DirIndex(0))]))
            .collect();
        let mut dirs = LogDirs::several(vec![dir], 1, home.path().to_owned(), rows.into());
        // The number of replicas, and whether earlier releases can read the file.
        let stored = || {
            let bytes = std::fs::read(path_in(home.path())).unwrap();
            let count = decode(&bytes).unwrap().replicas.iter().count();
            (count, serde_json::from_slice::<StoredDirs>(&bytes).is_ok())
        };
        dirs.update(|_| ()).unwrap();
        dirs.forget(&topics[..1]).unwrap();
        assert_eq!(stored(), (8, false));

        dirs.write_map = |_, _| Err(io::ErrorKind::StorageFull.into());
        dirs.forget(&topics[1..2]).unwrap_err();
        dirs.write_map = |dir, change| write(&RealFiles, dir, change);
        dirs.forget(&topics[2..3]).unwrap();
        assert_eq!(stored(), (6, true));

        dirs.forget(&topics[3..4]).unwrap();
        assert_eq!(stored(), (5, false));
        dirs.close().unwrap();
        assert_eq!(stored(), (5, true));
        dirs.forget(&topics[4..5]).unwrap();
        assert_eq!(stored(), (4, true));
    }

    #[test]
    fn a_failed_write_changes_nothing_unless_it_is_in_doubt() {
        let home = Path::new("/");
        let write_id = |files: &SimFiles, id: &str| {
            let dir = KnownDir {
                id: id.to_owned(),
                path: "/a".to_owned(),
                has_metadata: true,
            };
            let map = StoredDirs {
                directories: vec![dir],
                ..StoredDirs::default()
            };
            write(files, home, &Written::plan(None, map, &[DirIndex(0)])?.0)
        };
        let (mut refused, mut in_doubt) = (0, 0);
        for seed in 0..60 {
            let files = SimFiles::new(seed);
            files.create_dir_all(&home.join("metadata")).unwrap();
            files.sync_dir(home).unwrap();
            write_id(&files, "old").unwrap();
            let at = Some(1 + seed % 6);
            files.set_faults(Faults {
                full_at: at,
                sync_fails_at: at,
                fails_dir_syncs: seed >= 30,
                ..Faults::default()
            });
            let written = write_id(&files, "new");
            files.set_faults(Faults::default());
            files.power_cut();
            let found = read(&files, home).unwrap().directories.remove(0).id;
            match written {
                Ok(()) => assert_eq!(found, "new", "seed {seed}"),
                Err(error) if is_in_doubt(&error) => in_doubt += 1,
                Err(_) => {
                    assert_eq!(found, "old", "seed {seed}");
                    refused += 1;
                }
            }
        }
        assert!(refused > 0 && in_doubt > 0, "{refused} {in_doubt}");
    }
}
