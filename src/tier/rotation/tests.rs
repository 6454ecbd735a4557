use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use futures_lite::future::block_on;

use super::*;
use crate::store::Upload;

const KEY: &str = "catalogs/c/metadata";

/// An object store that counts each key's versions, including delete markers, and refuses more than its limit.
#[derive(Default)]
struct Versioned {
    objects: RefCell<BTreeMap<String, (Bytes, i64)>>,
    versions: RefCell<BTreeMap<String, u32>>,
    limit: Cell<Option<u32>>,
    clock_ms: Cell<i64>,
    denies_reads: Cell<bool>,
    failing_writes: Cell<u32>,
}

impl Versioned {
    fn add_version(&self, key: &str) -> Result<(), StoreError> {
        let mut versions = self.versions.borrow_mut();
        let count = versions.entry(key.to_owned()).or_default();
        let failing = self.failing_writes.get();
        self.failing_writes.set(failing.saturating_sub(1));
        if failing > 0 || self.limit.get().is_some_and(|it| *count >= it) {
            return Err(StoreError::Unavailable("refused".to_owned()));
        }
        *count += 1;
        Ok(())
    }

    fn keys(&self) -> Vec<String> {
        self.objects.borrow().keys().cloned().collect()
    }

    fn value(&self) -> Option<u32> {
        block_on(load_if_intact(self, KEY.to_owned())).unwrap()
    }

    fn save(&self, rotation: &mut Rotation, value: u32) {
        block_on(rotation.save(self, &value, 0)).unwrap();
    }

    fn save_as_release_0_3(&self, value: u32) {
        block_on(self.put(KEY.to_owned(), encode(&value, 0, 0))).unwrap();
    }
}

enum NoUpload {}

impl Upload for NoUpload {
    async fn write(&mut self, _: Bytes) -> Result<(), StoreError> {
        match *self {}
    }

    async fn finish(self) -> Result<(), StoreError> {
        match self {}
    }
}

impl Store for Versioned {
    type Upload = NoUpload;

    async fn get<T: Send + 'static>(
        &self,
        key: String,
        _: Option<Range<u64>>,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<T, StoreError> {
        if self.denies_reads.get() {
            let reason = "403".to_owned();
            return Err(StoreError::Denied { key, reason });
        }
        let found = self.objects.borrow().get(&key).cloned();
        Ok(decode(found.ok_or(StoreError::Missing(key))?.0).unwrap())
    }

    async fn put(&self, key: String, bytes: Bytes) -> Result<(), StoreError> {
        self.add_version(&key)?;
        self.clock_ms.update(|it| it + 1);
        let object = (bytes, self.clock_ms.get());
        self.objects.borrow_mut().insert(key, object);
        Ok(())
    }

    fn upload(&self, _: String) -> NoUpload {
        unreachable!("these objects are small")
    }

    async fn list(&self, prefix: String) -> Result<Vec<Listed>, StoreError> {
        let (objects, prefix) = (self.objects.borrow(), prefix + "/");
        let found = objects.iter().filter(|it| it.0.starts_with(&prefix));
        let listed = found.map(|(key, (bytes, modified_ms))| Listed {
            key: key.clone(),
            bytes: bytes.len() as u64,
            modified_ms: *modified_ms,
        });
        Ok(listed.collect())
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), StoreError> {
        for key in keys {
            self.add_version(&key)?;
            self.objects.borrow_mut().remove(&key);
        }
        Ok(())
    }
}

fn rotation() -> Rotation {
    Rotation::new(KEY.to_owned())
}

#[test]
fn no_key_gets_more_than_101_versions() {
    // The writes of each process, and whether it may read.
    for row in [(1_050, true), (7, true), (1, true), (1_050, false)] {
        let (store, mut writer) = (Versioned::default(), rotation());
        for value in 0..1_050 {
            if value % row.0 == 0 {
                writer = rotation();
            }
            store.denies_reads.set(!row.1);
            if !row.1 {
                block_on(writer.load::<u32>(&store)).unwrap();
            }
            store.save(&mut writer, value);
            store.denies_reads.set(false);
            assert_eq!(store.value(), Some(value), "{row:?}");
        }
        assert_eq!(store.versions.borrow().values().max(), Some(&101));
        assert_eq!(store.keys(), [KEY, "rotated/catalogs/c/metadata/10"]);
        assert_eq!(store.objects.borrow()[KEY].0, Bytes::new(), "{row:?}");
    }
}

#[test]
fn a_refused_key_is_left_within_the_same_write() {
    let (store, mut writer) = (Versioned::default(), rotation());
    store.limit.set(Some(3));
    (0..3).for_each(|it| store.save_as_release_0_3(it));
    for value in 3..20 {
        store.save(&mut writer, value);
        assert_eq!(store.value(), Some(value));
    }
}

#[test]
fn a_transient_failure_keeps_the_key_that_older_releases_read() {
    let (store, mut writer) = (Versioned::default(), rotation());
    store.save(&mut writer, 0);
    store.failing_writes.set(1);
    store.save(&mut writer, 1);
    store.failing_writes.set(3);
    assert!(block_on(writer.save(&store, &2, 0)).is_err());
    store.save(&mut writer, 3);
    assert_eq!((store.keys(), store.value()), (vec![KEY.into()], Some(3)));
}

#[test]
fn the_last_write_counts_whichever_node_and_release_made_it() {
    let (store, mut one, mut other) = (Versioned::default(), rotation(), rotation());
    (0..150).for_each(|it| store.save(&mut one, it));
    (0..150).for_each(|it| store.save(&mut other, it));
    store.save(&mut one, 1_000);
    assert_eq!(store.value(), Some(1_000));
    store.save_as_release_0_3(1_001);
    assert_eq!(store.value(), Some(1_001));
    store.save(&mut other, 1_002);
    assert_eq!(store.value(), Some(1_002));
    assert_eq!(store.keys().len(), 2);
}

#[test]
fn a_writer_removes_the_stale_contents_that_a_downgrade_has_left() {
    let (store, mut writer) = (Versioned::default(), rotation());
    for has_change in [false, true] {
        (0..150).for_each(|it| store.save(&mut writer, it));
        store.save_as_release_0_3(150);
        assert_eq!((store.value(), store.keys().len()), (Some(150), 2));
        writer = rotation();
        if has_change {
            store.save(&mut writer, 150);
        } else {
            block_on(writer.load::<u32>(&store)).unwrap();
            block_on(writer.discard_stale(&store));
        }
        assert_eq!((store.keys(), store.value()), (vec![KEY.into()], Some(150)));
    }

    (0..150).for_each(|it| store.save(&mut writer, it));
    store.save_as_release_0_3(150);
    store.save(&mut writer, 151);
    store.save(&mut rotation(), 152);
    assert_eq!(store.objects.borrow()[KEY].0, Bytes::new());
    assert_eq!(store.value(), Some(152));
}

#[test]
fn a_reader_follows_an_object_that_has_moved_since_its_listing() {
    let (store, mut writer) = (Versioned::default(), rotation());
    for _ in 0..2 {
        store.save(&mut writer, 0);
        let folder = block_on(Folder::around(&store, KEY)).unwrap();
        (1..=100).for_each(|it| store.save(&mut writer, it));
        let found = block_on(folder.load::<u32>(&store, KEY)).unwrap();
        assert_eq!(found.unwrap().saved.unwrap().contents, 100);
    }
}

#[test]
fn a_lost_first_key_is_written_again() {
    let (store, mut writer) = (Versioned::default(), rotation());
    (0..150).for_each(|it| store.save(&mut writer, it));
    block_on(store.delete(vec![KEY.to_owned()])).unwrap();
    assert!(block_on(writer.load::<u32>(&store)).unwrap().is_none());
    store.save(&mut writer, 150);
    assert_eq!(store.value(), Some(150));
}
