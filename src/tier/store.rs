//! What tiered storage needs of an object store.
//!
//! An object is complete or absent, and can be read once its write has succeeded. A request that failed may still take
//! effect, at any later time. A listing has the objects whose writes had succeeded when it began.

use std::ops::Range;

use bytes::Bytes;

use super::keys::{Place, Stamp};
use super::manifest::{Manifest, Meta, Object};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The object store is down, slow or throttling, or rejects the credentials.
    #[error("the object store is unavailable: {0}")]
    Unavailable(String),
    /// The credentials are valid, but not for this object. It may be intact, and become readable again.
    #[error("the object {key} may not be read: {reason}")]
    Denied { key: String, reason: String },
    #[error("the object {0} is missing")]
    Missing(String),
    #[error("the object {key} is damaged: {reason}")]
    Damaged { key: String, reason: String },
    /// A partition's objects do not form one log.
    #[error("{0}")]
    Inconsistent(String),
}

impl From<StoreError> for String {
    fn from(error: StoreError) -> Self {
        error.to_string()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub key: String,
    pub bytes: u64,
    /// By the object store's clock, and perhaps in whole seconds.
    pub modified_ms: i64,
}

impl Listed {
    /// A directory also lists the files of writes that have not ended.
    pub fn is_unfinished(&self) -> bool {
        self.key.contains('#')
    }
}

/// No method blocks its thread.
pub trait Store {
    type Upload: Upload;

    /// `decode` runs on the object store's threads. Its error means that the object is damaged.
    async fn get<T: Send + 'static>(
        &self,
        key: String,
        range: Option<Range<u64>>,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<T, StoreError>;

    async fn put(&self, key: String, bytes: Bytes) -> Result<(), StoreError>;

    /// A [`Store::put`] whose failure would waste an upload. It may retry for minutes.
    async fn put_with_retries(&self, key: String, bytes: Bytes) -> Result<(), StoreError> {
        self.put(key, bytes).await
    }

    /// For an object that is too large for memory.
    fn upload(&self, key: String) -> Self::Upload;

    /// All keys that begin with `prefix` and a slash, in no order.
    async fn list(&self, prefix: String) -> Result<Vec<Listed>, StoreError>;

    /// A key that does not exist is not an error.
    async fn delete(&self, keys: Vec<String>) -> Result<(), StoreError>;

    /// The caller can do without the missing or damaged object, so the node no longer reports it.
    fn dismiss(&self, _: &StoreError) {}

    /// [`Store::get`] of a whole object that need not exist.
    async fn get_optional<T: Send + 'static>(
        &self,
        key: String,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<Option<T>, StoreError> {
        optional(self.get(key, None, decode).await)
    }

    async fn get_manifest(&self, place: &Place, stamp: Stamp) -> Result<Manifest, StoreError> {
        let decode = move |bytes: Bytes| Manifest::decode(&bytes, stamp);
        self.get(place.manifest_key(stamp), None, decode).await
    }

    async fn get_meta(&self, place: &Place, object: &Object) -> Result<Meta, StoreError> {
        let stamp = object.stamp;
        let decode = move |bytes: Bytes| Meta::decode(&bytes, stamp);
        self.get(place.meta_key(object), None, decode).await
    }
}

pub(super) fn optional<T>(found: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match found {
        Err(StoreError::Missing(_)) => Ok(None),
        found => found.map(Some),
    }
}

/// Dropping it aborts the upload.
pub trait Upload {
    /// Resolves when the upload can accept more bytes.
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError>;

    /// Resolves when the object is durable.
    async fn finish(self) -> Result<(), StoreError>;
}
