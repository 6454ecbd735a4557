//! Mutable objects: heartbeats, and what a restore needs. An object store with versioning keeps every write of a key,
//! and may refuse more than 1,000 of them. So such an object moves to a new key after [`WRITES_PER_KEY_MAX`] writes, or
//! when its key is refused.
//!
//! ```text
//! KEY                  the first key. It names the object, and is emptied when the object moves
//! rotated/KEY/SERIAL   the later keys, from 1 on. Each is deleted once the next is written
//! ```
//!
//! The key that is listed as last modified has the current contents: a magic, a version and a CRC-32C, followed by
//! JSON.
//! Releases up to 0.3.0 know only first keys. They overwrite an emptied one, or report it as damaged, but read nothing stale.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::store::{Listed, Store, StoreError};
use ringmain_storage::framing::{frame, unframe};

/// Leaves a margin below 1,000 for retries, and for nodes that alternately write one object.
const WRITES_PER_KEY_MAX: u32 = 100;
/// How many times a reader follows an object that moves during the read.
const MOVES_FOLLOWED_MAX: usize = 2;
const ROTATED: &str = "rotated";
const MAGIC: &[u8; 4] = b"RMTC";

/// An object's contents, and when they were written.
#[derive(Debug, Serialize, Deserialize)]
pub struct Saved<T> {
    pub saved_at_ms: i64,
    /// The number of writes to this key, including this one. 0 from a release that does not rotate keys.
    #[serde(default, skip_serializing_if = "is_zero")]
    writes: u32,
    pub contents: T,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

pub(super) fn encode(contents: &impl Serialize, saved_at_ms: i64, writes: u32) -> Bytes {
    let saved = Saved {
        saved_at_ms,
        writes,
        contents,
    };
    let json = serde_json::to_vec(&saved).expect("catalogs have string keys and go to memory");
    frame(MAGIC, &json).into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<Saved<T>, String> {
    serde_json::from_slice(unframe(MAGIC, bytes)?).map_err(|error| error.to_string())
}

/// An object at its current key.
#[derive(Debug)]
pub struct Found<T> {
    serial: u64,
    /// By the object store's clock.
    pub(super) modified_ms: i64,
    /// The error is never [`StoreError::Unavailable`].
    pub saved: Result<Saved<T>, StoreError>,
}

impl<T> Found<T> {
    pub(super) fn if_intact(found: Option<Self>) -> Result<Option<T>, StoreError> {
        match found.map(|it| it.saved) {
            Some(Ok(saved)) => Ok(Some(saved.contents)),
            Some(Err(error @ StoreError::Denied { .. })) => Err(error),
            _ => Ok(None),
        }
    }

    /// Whether the object's writer is known to rotate to a new key when one is refused.
    pub(super) fn rotates(&self) -> bool {
        self.serial > 0 || self.saved.as_ref().is_ok_and(|it| it.writes > 0)
    }
}

/// `None` if the object is missing or damaged.
pub async fn load_if_intact<T: DeserializeOwned + Send + 'static>(
    store: &impl Store,
    key: String,
) -> Result<Option<T>, StoreError> {
    Found::if_intact(Rotation::new(key).load(store).await?)
}

/// The keys of the objects below a prefix.
pub(super) struct Folder {
    first: Vec<Listed>,
    later: Vec<Listed>,
}

impl Folder {
    pub async fn list(store: &impl Store, prefix: &str) -> Result<Self, StoreError> {
        let mut first = store.list(prefix.to_owned()).await?;
        first.retain(|it| !it.is_unfinished());
        let later = match first.is_empty() {
            true => Vec::new(),
            false => store.list(format!("{ROTATED}/{prefix}")).await?,
        };
        Ok(Self { first, later })
    }

    async fn around(store: &impl Store, key: &str) -> Result<Self, StoreError> {
        Self::list(store, key.rsplit_once('/').map_or(key, |it| it.0)).await
    }

    pub fn first_keys(&self) -> Vec<String> {
        self.first.iter().map(|it| it.key.clone()).collect()
    }

    fn first_of(&self, key: &str) -> Option<&Listed> {
        self.first.iter().find(|it| it.key == key)
    }

    /// The object's rotated keys, with their serials.
    fn later_of(&self, key: &str) -> Vec<(u64, &Listed)> {
        let prefix = format!("{ROTATED}/{key}/");
        let later = self.later.iter();
        later
            .filter_map(|it| Some((it.key.strip_prefix(&prefix)?.parse().ok()?, it)))
            .collect()
    }

    pub fn later_keys(&self, key: &str) -> Vec<String> {
        let later = self.later_of(key);
        later.iter().map(|it| it.1.key.clone()).collect()
    }

    /// The serial and the modification time of the object's current key.
    fn current(&self, key: &str) -> Option<(u64, i64)> {
        let (first, mut keys) = (self.first_of(key)?, self.later_of(key));
        if first.bytes > 0 || keys.is_empty() {
            keys.push((0, first));
        }
        let keys = keys.iter().map(|(serial, it)| (*serial, it.modified_ms));
        keys.max_by_key(|&(serial, modified_ms)| (modified_ms, serial))
    }

    /// `None` if the object does not exist. Requests only keys that were listed.
    pub async fn load<T: DeserializeOwned + Send + 'static>(
        &self,
        store: &impl Store,
        key: &str,
    ) -> Result<Option<Found<T>>, StoreError> {
        let (mut current, mut moves) = (self.current(key), 0);
        while let Some((serial, modified_ms)) = current {
            let saved = read(store, key_at(key, serial)).await?;
            let may_have_moved = matches!(
                saved,
                Err(StoreError::Missing(_) | StoreError::Damaged { .. })
            );
            if may_have_moved && moves < MOVES_FOLLOWED_MAX {
                (current, moves) = (Self::around(store, key).await?.current(key), moves + 1);
                if current != Some((serial, modified_ms)) {
                    continue;
                }
            }
            return Ok(Some(Found {
                serial,
                modified_ms,
                saved,
            }));
        }
        Ok(None)
    }
}

fn key_at(first_key: &str, serial: u64) -> String {
    match serial {
        0 => first_key.to_owned(),
        _ => format!("{ROTATED}/{first_key}/{serial}"),
    }
}

/// The outer error is a failure of the object store, and the inner one a problem with the object.
async fn read<T: DeserializeOwned + Send + 'static>(
    store: &impl Store,
    key: String,
) -> Result<Result<Saved<T>, StoreError>, StoreError> {
    let read = store.get_optional(key.clone(), |bytes| Ok(decode::<T>(&bytes)));
    match read.await {
        Ok(Some(decoded)) => Ok(decoded.map_err(|reason| StoreError::Damaged { key, reason })),
        Ok(None) => Ok(Err(StoreError::Missing(key))),
        Err(error @ StoreError::Denied { .. }) => Ok(Err(error)),
        Err(error) => Err(error),
    }
}

/// One object, and where its next write goes.
#[derive(Debug)]
pub struct Rotation {
    first_key: String,
    /// `None` until the object has been loaded.
    position: Option<Position>,
    /// The serials of the keys that had contents at the last load.
    listed: Vec<u64>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Position {
    serial: u64,
    writes: u32,
}

impl Rotation {
    pub fn new(first_key: String) -> Self {
        Self {
            first_key,
            position: None,
            listed: Vec::new(),
        }
    }

    /// `None` if the object does not exist. The next write continues from the key that is found.
    pub async fn load<T: DeserializeOwned + Send + 'static>(
        &mut self,
        store: &impl Store,
    ) -> Result<Option<Found<T>>, StoreError> {
        let folder = Folder::around(store, &self.first_key).await?;
        let found = folder.load::<T>(store, &self.first_key).await?;
        let serial = found.as_ref().map_or(0, |it| it.serial);
        let writes = match &found {
            Some(Found {
                saved: Ok(saved), ..
            }) => saved.writes,
            _ => self.writes_at(serial),
        };
        self.position = Some(Position { serial, writes });
        let later = folder.later_of(&self.first_key);
        self.listed = later.iter().map(|it| it.0).collect();
        if folder
            .first_of(&self.first_key)
            .is_some_and(|it| it.bytes > 0)
        {
            self.listed.push(0);
        }
        Ok(found)
    }

    /// Replaces the contents. Most calls take one request.
    pub async fn save(
        &mut self,
        store: &impl Store,
        contents: &impl Serialize,
        now_ms: i64,
    ) -> Result<(), StoreError> {
        self.write(store, contents, now_ms).await?;
        self.discard_stale(store).await;
        Ok(())
    }

    /// Removes the contents that the last load saw in keys other than the current one. In a copy of the object store,
    /// with other modification times, they could seem current. If a removal fails, the next load finds the key again.
    pub async fn discard_stale(&mut self, store: &impl Store) {
        let current = self.position.unwrap_or_default().serial;
        let mut stale = std::mem::take(&mut self.listed);
        stale.retain(|it| *it != current);
        for serial in stale {
            let key = key_at(&self.first_key, serial);
            let _ = match serial {
                0 => store.put(key, Bytes::new()).await,
                _ => store.delete(vec![key]).await,
            };
        }
    }

    async fn write(
        &mut self,
        store: &impl Store,
        contents: &impl Serialize,
        now_ms: i64,
    ) -> Result<(), StoreError> {
        if self.position.is_none() {
            self.load::<IgnoredAny>(store).await?;
        }
        let Position { serial, writes } = self.position.unwrap_or_default();
        let has_capacity = writes < WRITES_PER_KEY_MAX;
        if has_capacity && self.put(store, serial, contents, now_ms).await.is_ok() {
            return Ok(());
        }
        let folder = Folder::around(store, &self.first_key).await?;
        let Some(first) = folder.first_of(&self.first_key) else {
            return self.put(store, 0, contents, now_ms).await;
        };
        // Object stores differ in how they refuse a version. A key counts as refused if it fails again after a listing
        // has worked.
        if has_capacity && self.put(store, serial, contents, now_ms).await.is_ok() {
            return Ok(());
        }
        let last = folder.later_of(&self.first_key).iter().map(|it| it.0).max();
        let next = last.unwrap_or(0).saturating_add(1);
        let before = self.position;
        if let Err(error) = self.put(store, next, contents, now_ms).await {
            self.position = before;
            return Err(error);
        }
        self.listed.clear();
        // Readers do not depend on these two cleanups, and the next move repeats them.
        if first.bytes > 0 {
            let _ = store.put(self.first_key.clone(), Bytes::new()).await;
        }
        let _ = store.delete(folder.later_keys(&self.first_key)).await;
        Ok(())
    }

    fn writes_at(&self, serial: u64) -> u32 {
        let position = self.position.filter(|it| it.serial == serial);
        position.map_or(0, |it| it.writes)
    }

    /// A failed write counts too, since it may take effect.
    async fn put(
        &mut self,
        store: &impl Store,
        serial: u64,
        contents: &impl Serialize,
        now_ms: i64,
    ) -> Result<(), StoreError> {
        let writes = self.writes_at(serial).saturating_add(1);
        self.position = Some(Position { serial, writes });
        let bytes = encode(contents, now_ms, writes);
        store.put(key_at(&self.first_key, serial), bytes).await
    }
}
