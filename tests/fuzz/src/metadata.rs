//! Sample metadata, and a file system in memory for the metadata store.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringmain_cluster::MetadataImage;
use ringmain_cluster::entries::MetadataEntry;
use ringmain_cluster::store::{MetadataFile, MetadataFiles};
use serde_json::json;

pub const CLUSTER_ID: &str = "AAECAwQFBgcICQoLDA0ODw";

/// One entry of each kind. Every prefix applies to the empty image.
pub fn entries() -> Vec<MetadataEntry> {
    let id = "AQEBAQEBAQEBAQEBAQEBAQ";
    let partition = json!([1, [1, 2], [1], 0, 0]);
    let overrides = json!({"min.insync.replicas": "2"});
    let endpoint = json!({"host": "h", "port": 9092});
    let states = json!({
        "eligible": [2], "crashed": [2], "offline": [3], "emptied": [3],
        "reassignment": {"original": [1, 2], "target": [1, 3]}, "had_unclean_election": true,
    });
    let entries = json!([
        {"record": {"topic-created": {"id": id, "name": "t", "partitions": [partition], "overrides": {}}}},
        {"record": {"broker-registered": {"id": 1, "host": "h", "port": 9092, "rack": "r", "fenced": false}}},
        {"record": {"partitions-added": {"id": id, "partitions": [partition]}}},
        {"partitions-changed": {"id": id, "changes": [[0, partition, states], [1, partition, null]]}},
        {"record": {"topic-configs-replaced": {"id": id, "overrides": overrides}}},
        {"record": {"broker-configs-replaced": {"broker": 1, "overrides": overrides}}},
        {"record": {"broker-configs-replaced": {"broker": null, "overrides": overrides}}},
        {"record": {"producer-ids-allocated": {"next_producer_id": 1000}}},
        {"record": {"feature-level-set": {"name": "group.version", "level": 1}}},
        {"group-configs-replaced": {"group": "g", "overrides": overrides}},
        {"registration-replaced": {"node": 1, "registration": {
            "epoch": 1, "incarnation": 2, "directory_id": id, "is_shutting_down": false, "is_disk_full": true,
            "listeners": {"L": endpoint}, "inter_broker": endpoint, "controller": endpoint,
            "metadata_levels": {"min": 1, "max": 2},
        }}},
        {"election-defaults-set": overrides},
        {"metadata-level-set": 2},
        {"broker-unregistered": 1},
        {"record": {"topic-deleted": {"id": id}}},
    ]);
    serde_json::from_value(entries).unwrap()
}

pub fn image_of(entries: &[MetadataEntry]) -> MetadataImage {
    let empty = MetadataImage::empty(CLUSTER_ID);
    empty.with_entries(entries).unwrap()
}

/// Clones share their files.
#[derive(Clone, Default)]
pub struct MemoryFiles(Rc<RefCell<BTreeMap<PathBuf, MemoryFile>>>);

#[derive(Clone, Default)]
pub struct MemoryFile(Rc<RefCell<Vec<u8>>>);

impl MemoryFiles {
    pub fn put(&self, path: &Path, bytes: Vec<u8>) {
        let file = MemoryFile(Rc::new(RefCell::new(bytes)));
        self.0.borrow_mut().insert(path.to_owned(), file);
    }
}

impl MetadataFiles for MemoryFiles {
    type File = MemoryFile;

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list_dir(&self, dir: &Path) -> io::Result<Vec<String>> {
        let files = self.0.borrow();
        let names = files.keys().filter_map(|it| it.strip_prefix(dir).ok());
        Ok(names.map(|it| it.display().to_string()).collect())
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.open(path)?.0.borrow().clone())
    }

    fn create(&self, path: &Path) -> io::Result<MemoryFile> {
        self.put(path, Vec::new());
        self.open(path)
    }

    fn open(&self, path: &Path) -> io::Result<MemoryFile> {
        let file = self.0.borrow().get(path).cloned();
        file.ok_or(io::ErrorKind::NotFound.into())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let file = self.open(from)?;
        self.remove(from)?;
        self.0.borrow_mut().insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = self.0.borrow_mut().remove(path);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl MetadataFile for MemoryFile {
    fn write_all_at(&mut self, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut file = self.0.borrow_mut();
        let range = position as usize..position as usize + bytes.len();
        if file.len() < range.end {
            file.resize(range.end, 0);
        }
        file[range].copy_from_slice(bytes);
        Ok(())
    }

    fn sync_data(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.0.borrow_mut().resize(len as usize, 0);
        Ok(())
    }
}
