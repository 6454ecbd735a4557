//! The object store of a shard in builds for tests: its bucket, or a simulation's store in the bucket's place.

use std::cell::Cell;
use std::ops::{Deref, Range};
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;

use super::Bucket;
use super::upload::BucketUpload;
use crate::store::{Listed, Store, StoreError, Upload, optional};
use crate::writers::Access;
use ringmain_observability::tier::Operation;

pub type Response<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + 'a>>;

/// The requests of a [`Store`].
pub trait SimulatedStore {
    fn get(&self, key: String, range: Option<Range<u64>>) -> Response<'_, Bytes>;
    fn put(&self, key: String, bytes: Bytes) -> Response<'_, ()>;
    fn list(&self, prefix: String) -> Response<'_, Vec<Listed>>;
    fn delete(&self, keys: Vec<String>) -> Response<'_, ()>;
}

type Connect = fn() -> Rc<dyn SimulatedStore>;

thread_local! {
    static CONNECT: Cell<Option<Connect>> = const { Cell::new(None) };
}

/// Shards that start on this thread from now on get the store that `connect` returns.
pub fn simulate_stores(connect: Connect) {
    CONNECT.set(Some(connect));
}

pub struct AnyStore {
    bucket: Bucket,
    simulated: Option<Rc<dyn SimulatedStore>>,
}

impl From<Bucket> for AnyStore {
    fn from(bucket: Bucket) -> Self {
        let simulated = CONNECT.get().map(|connect| connect());
        Self { bucket, simulated }
    }
}

impl Deref for AnyStore {
    type Target = Bucket;

    fn deref(&self) -> &Bucket {
        &self.bucket
    }
}

impl AnyStore {
    /// As [`Bucket::confirm`].
    pub async fn confirm(&self, needed: Access, cluster_id: &str) -> Result<bool, StoreError> {
        self.guard().confirm(needed, self, cluster_id).await
    }
}

impl Store for AnyStore {
    type Upload = AnyUpload;

    async fn get<T: Send + 'static>(
        &self,
        key: String,
        range: Option<Range<u64>>,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<T, StoreError> {
        match &self.simulated {
            None => self.bucket.get(key, range, decode).await,
            Some(store) => {
                let bytes = store.get(key, range).await.inspect_err(|error| {
                    if matches!(error, StoreError::Missing(_)) {
                        (self.metrics()).count_failure(Operation::Get, error.to_string(), false);
                    }
                });
                Ok(decode(bytes?).expect("nothing damages objects"))
            }
        }
    }

    async fn get_optional<T: Send + 'static>(
        &self,
        key: String,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<Option<T>, StoreError> {
        match &self.simulated {
            None => self.bucket.get_optional(key, decode).await,
            Some(store) => {
                let bytes = optional(store.get(key, None).await)?;
                Ok(bytes.map(|it| decode(it).expect("nothing damages objects")))
            }
        }
    }

    async fn put(&self, key: String, bytes: Bytes) -> Result<(), StoreError> {
        match &self.simulated {
            None => self.bucket.put(key, bytes).await,
            Some(store) => store.put(key, bytes).await,
        }
    }

    async fn put_with_retries(&self, key: String, bytes: Bytes) -> Result<(), StoreError> {
        match &self.simulated {
            None => self.bucket.put_with_retries(key, bytes).await,
            Some(store) => store.put(key, bytes).await,
        }
    }

    fn upload(&self, key: String) -> AnyUpload {
        AnyUpload(match &self.simulated {
            None => Uploading::Real(self.bucket.upload(key)),
            Some(store) => Uploading::Simulated(Rc::clone(store), key, Vec::new()),
        })
    }

    async fn list(&self, prefix: String) -> Result<Vec<Listed>, StoreError> {
        match &self.simulated {
            None => self.bucket.list(prefix).await,
            Some(store) => store.list(prefix).await,
        }
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), StoreError> {
        match &self.simulated {
            None => self.bucket.delete(keys).await,
            Some(store) => store.delete(keys).await,
        }
    }

    fn dismiss(&self, error: &StoreError) {
        self.bucket.dismiss(error);
    }
}

pub struct AnyUpload(Uploading);

enum Uploading {
    Real(BucketUpload),
    Simulated(Rc<dyn SimulatedStore>, String, Vec<u8>),
}

impl Upload for AnyUpload {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        match &mut self.0 {
            Uploading::Real(upload) => return upload.write(bytes).await,
            Uploading::Simulated(_, _, written) => written.extend_from_slice(&bytes),
        }
        Ok(())
    }

    async fn finish(self) -> Result<(), StoreError> {
        match self.0 {
            Uploading::Real(upload) => upload.finish().await,
            Uploading::Simulated(store, key, written) => store.put(key, written.into()).await,
        }
    }
}
