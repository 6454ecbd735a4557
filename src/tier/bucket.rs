//! The object store of `ringmain.tier.url`. Requests run on dedicated threads, and any executor can await them.

mod azure;
#[cfg(test)]
mod cloud_tests;
mod concurrency;
mod credentials;
#[cfg(test)]
mod directory_tests;
#[cfg(test)]
mod emulator_tests;
mod errors;
mod google;
mod issuer;
mod limits;
#[cfg(test)]
mod mock;
mod multipart;
mod pacing;
mod redaction;
mod remote;
#[cfg(test)]
mod remote_tests;
mod s3;
#[cfg(test)]
mod s3_tests;
#[cfg(feature = "testing")]
pub mod sim;
mod transport;
mod upload;

use std::collections::HashSet;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::{StreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use ringmain_base::log::{info, warn};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::directory;
use super::store::{Listed, Store, StoreError, optional};
use super::writers::{Access, WriteGuard};
use limits::ResponseLimit;
use remote::Remote;
use ringmain_base::TimestampMs;
use ringmain_base::sync::lock;
use ringmain_base::time::monotonic_now;
use ringmain_base::token_bucket::TokenBucket;
use ringmain_config::tier::{Location, StoreConfig};
use ringmain_io::ring::across_threads;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_observability::tier::{Operation, TierMetrics};
use upload::BucketUpload;

/// The concurrency limit for each kind of operation, so that uploads and deletions cannot hold up reads.
const REQUESTS_MAX: usize = 64;
/// The threads yield to the shards, whose cores they share.
const NICENESS: i32 = 5;
/// The time from a write's first failure until its upload is abandoned. The partition's retention waits meanwhile.
const WRITE_RETRY_TIME_MAX: Duration = Duration::from_secs(120);
const WRITE_BACKOFF_MIN: Duration = Duration::from_millis(200);
const WRITE_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The object store that shards use.
#[cfg(not(feature = "testing"))]
pub type ShardStore = Bucket;
#[cfg(feature = "testing")]
pub type ShardStore = sim::AnyStore;

/// Clones share the same threads and client.
#[derive(Clone)]
pub struct Bucket(Arc<Threads>);

struct Threads {
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    client: Arc<Client>,
    serial: AtomicU64,
    guard: WriteGuard,
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

enum Backend {
    Directory(PathBuf),
    Remote(Box<Remote>),
}

impl Backend {
    fn root(&self) -> Option<&PathBuf> {
        match self {
            Self::Directory(root) => Some(root),
            Self::Remote(_) => None,
        }
    }

    fn remote(&self) -> Option<&Remote> {
        match self {
            Self::Directory(_) => None,
            Self::Remote(remote) => Some(remote),
        }
    }
}

struct Client {
    config: StoreConfig,
    objects: Arc<dyn ObjectStore>,
    backend: Backend,
    /// The prefix of all keys; empty, or ending in a slash.
    prefix: String,
    requests: [Semaphore; Operation::ALL.len()],
    /// One permit for each part of an upload that is in memory.
    parts: Arc<Semaphore>,
    copy_rate: Rate,
    fetch_rate: Rate,
    metrics: Arc<TierMetrics>,
    failures: RateLimit<3, 30>,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url())
    }
}

impl Bucket {
    /// Sends no request.
    pub fn open(config: StoreConfig, metrics: Arc<TierMetrics>) -> Result<Self, String> {
        let (objects, prefix, backend): (Arc<dyn ObjectStore>, _, _) = match &config.location {
            Location::Directory(root) => {
                let path = Path::from_absolute_path(root).map_err(|error| error.to_string())?;
                let files = LocalFileSystem::new().with_fsync(true);
                (
                    Arc::new(files),
                    path.to_string(),
                    Backend::Directory(root.clone()),
                )
            }
            Location::Remote(config) => {
                let remote = Remote::connect(config)?;
                (
                    Arc::clone(&remote.objects) as _,
                    config.prefix.clone(),
                    Backend::Remote(remote.into()),
                )
            }
        };
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder
            .worker_threads(config.threads)
            .max_blocking_threads(16)
            .thread_name("tier")
            .on_thread_start(|| _ = rustix::process::setpriority_process(None, NICENESS));
        let runtime = ringmain_io::tokio_runtime::build(&mut builder, config.threads)
            .map_err(|error| format!("cannot start its threads: {error}"))?;
        let client = Client {
            objects,
            backend,
            prefix: if prefix.is_empty() {
                prefix
            } else {
                prefix + "/"
            },
            requests: Operation::ALL.map(|_| Semaphore::new(REQUESTS_MAX)),
            parts: Arc::new(Semaphore::new(
                (config.upload_bytes / upload::PART_BYTES).max(1),
            )),
            copy_rate: Rate::default(),
            fetch_rate: Rate::default(),
            metrics,
            failures: RateLimit::new(),
            config,
        };
        Ok(Self(Arc::new(Threads {
            runtime: Some(runtime),
            client: Arc::new(client),
            // Epochs can repeat after the metadata was restored from a backup.
            serial: AtomicU64::new(TimestampMs::now().0.unsigned_abs()),
            guard: WriteGuard::default(),
        })))
    }

    /// Whether the object store is a missing directory that is not known to be unmounted. Blocks.
    pub fn seems_new(&self) -> bool {
        (self.0.client.backend.root())
            .is_some_and(|root| directory::check(root).is_err() && !directory::awaits_mount(root))
    }

    /// Creates the object store if it is a directory. Blocks.
    pub fn create(&self) -> Result<(), String> {
        match self.0.client.backend.root() {
            Some(root) => directory::create(root)
                .map_err(|error| format!("cannot create {}: {error}", root.display())),
            None => Ok(()),
        }
    }

    pub fn url(&self) -> &str {
        &self.0.client.config.url
    }

    pub fn metrics(&self) -> &TierMetrics {
        &self.0.client.metrics
    }

    pub fn guard(&self) -> &WriteGuard {
        &self.0.guard
    }

    /// See [`WriteGuard::confirm`].
    pub async fn confirm(&self, needed: Access, cluster_id: &str) -> Result<bool, StoreError> {
        self.guard().confirm(needed, self, cluster_id).await
    }

    /// Higher with each call.
    pub fn next_serial(&self) -> u64 {
        self.0.serial.fetch_add(1, Relaxed)
    }

    /// In bytes per second, for the whole node.
    pub fn set_rates(&self, copy: u64, fetch: u64) {
        let client = &self.0.client;
        client.copy_rate.bytes_per_second.store(copy, Relaxed);
        client.fetch_rate.bytes_per_second.store(fetch, Relaxed);
    }

    /// The task runs to completion even if its result is not awaited.
    fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Outcome<T> {
        let (sender, outcome) = flume::bounded(1);
        self.spawn_boxed(Box::pin(async move { drop(sender.try_send(task.await)) }));
        Outcome(outcome)
    }

    /// Takes a boxed task, because tokio's task code is compiled again for each type of task.
    fn spawn_boxed(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        if let Some(runtime) = &self.0.runtime {
            runtime.spawn(task);
        }
    }

    fn client(&self) -> Arc<Client> {
        Arc::clone(&self.0.client)
    }
}

struct Outcome<T>(flume::Receiver<Result<T, StoreError>>);

impl<T> Outcome<T> {
    async fn wait(&self) -> Result<T, StoreError> {
        let received = across_threads(self.0.recv_async()).await;
        received.unwrap_or_else(|_| Err(unavailable("the request was cancelled")))
    }
}

fn unavailable(reason: impl ToString) -> StoreError {
    StoreError::Unavailable(reason.to_string())
}

impl Store for Bucket {
    type Upload = BucketUpload;

    async fn get<T: Send + 'static>(
        &self,
        key: String,
        range: Option<Range<u64>>,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<T, StoreError> {
        let client = self.client();
        let task = async move {
            if let Some(range) = &range {
                client.fetch_rate.admit(range.end - range.start).await;
            }
            let request = client.get_decoded(key, range, decode);
            client.run(Operation::Get, request).await
        };
        self.spawn(task).wait().await
    }

    /// A missing object does not count as a failure.
    async fn get_optional<T: Send + 'static>(
        &self,
        key: String,
        decode: impl FnOnce(Bytes) -> Result<T, String> + Send + 'static,
    ) -> Result<Option<T>, StoreError> {
        let client = self.client();
        let task = async move {
            let request = async {
                match client.get_decoded(key, None, decode).await {
                    // Some object stores, such as Ceph, deny a key that does not exist.
                    Err(StoreError::Denied { key, .. }) if !client.is_listed(&key).await? => {
                        Ok(None)
                    }
                    found => optional(found),
                }
            };
            client.run(Operation::Get, request).await
        };
        self.spawn(task).wait().await
    }

    fn dismiss(&self, error: &StoreError) {
        // A denial stays reported, because its cause may deny the object's replacement too.
        if !matches!(error, StoreError::Denied { .. }) {
            self.metrics().dismiss(Operation::Get, &error.to_string());
        }
    }

    async fn put(&self, key: String, bytes: Bytes) -> Result<(), StoreError> {
        let client = self.client();
        let task = async move {
            client.require_readable(&key, &bytes)?;
            client.put(&key, vec![bytes]).await
        };
        self.spawn(task).wait().await
    }

    async fn put_with_retries(&self, key: String, bytes: Bytes) -> Result<(), StoreError> {
        let client = self.client();
        let task = async move {
            let path = client.path(&key)?;
            client.require_readable(&key, &bytes)?;
            let request = || client.objects.put(&path, bytes.clone().into());
            client.write_with_retries(request).await?;
            client.metrics.count_uploaded(bytes.len());
            Ok::<_, StoreError>(())
        };
        self.spawn(task).wait().await
    }

    fn upload(&self, key: String) -> BucketUpload {
        BucketUpload::start(self, key)
    }

    async fn list(&self, prefix: String) -> Result<Vec<Listed>, StoreError> {
        let client = self.client();
        let task = async move { client.run(Operation::List, client.list(prefix)).await };
        self.spawn(task).wait().await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), StoreError> {
        if keys.is_empty() {
            return Ok(());
        }
        let client = self.client();
        let task = async move { client.run(Operation::Delete, client.delete(keys)).await };
        self.spawn(task).wait().await
    }
}

impl Client {
    /// Counts a request, and logs its failure.
    async fn run<T>(
        &self,
        operation: Operation,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let _permit = self.requests[operation as usize].acquire().await;
        let checked = async {
            self.check_directory().await?;
            let output = request.await?;
            // Checks again: after an unmount, all operations except reads succeed in the empty mount point.
            if !matches!(operation, Operation::Get) {
                self.check_directory().await?;
            }
            Ok(output)
        };
        let result: Result<T, StoreError> = checked.await;
        self.report(operation, result.as_ref().err());
        result
    }

    fn report(&self, operation: Operation, error: Option<&StoreError>) {
        let url = &self.config.url;
        match error {
            None if self.metrics.count_success(operation) => {
                info!(
                    url,
                    operation = operation.name(),
                    "the object store works again"
                );
            }
            None => {}
            Some(error) => {
                let is_outage = matches!(error, StoreError::Unavailable(_));
                self.metrics
                    .count_failure(operation, error.to_string(), is_outage);
                if self.failures.allows() {
                    warn!(url, operation = operation.name(), %error, "a request to the object store failed; see docs/tiering.md#failures");
                }
            }
        }
    }

    async fn write<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        let request = async { request.await.map_err(|error| self.failure(&error)) };
        self.run(Operation::Put, request).await
    }

    /// Unlike the library's few retries, each of these is reported and signed again, so a write also survives a change
    /// of credentials.
    async fn write_with_retries<T, F>(&self, request: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let (mut failing_since, mut backoff) = (None::<Instant>, WRITE_BACKOFF_MIN);
        loop {
            let mut is_final = self.backend.remote().is_none();
            let attempt = async {
                let result = request().await;
                is_final |= result.as_ref().is_err_and(errors::is_gone);
                result
            };
            let result = self.write(attempt).await;
            let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
            if result.is_ok() || is_final || failing_for >= WRITE_RETRY_TIME_MAX {
                return result;
            }
            tokio::time::sleep(backoff).await;
            backoff = (2 * backoff).min(WRITE_BACKOFF_MAX);
        }
    }

    async fn check_directory(&self) -> Result<(), StoreError> {
        let Some(root) = self.backend.root().cloned() else {
            return Ok(());
        };
        let checked = spawn_blocking(move || directory::check(&root)).await;
        checked.map_err(unavailable)?.map_err(unavailable)
    }

    fn path(&self, key: &str) -> Result<Path, StoreError> {
        remote::check_url_part("a key", key)?;
        Path::parse(format!("{}{key}", self.prefix)).map_err(unavailable)
    }

    fn failure(&self, error: &object_store::Error) -> StoreError {
        unavailable(errors::explain(error, self.backend.remote()))
    }

    async fn get_decoded<T>(
        &self,
        key: String,
        range: Option<Range<u64>>,
        decode: impl FnOnce(Bytes) -> Result<T, String>,
    ) -> Result<T, StoreError> {
        let bytes = self.get(&key, range).await?;
        self.metrics.count_downloaded(bytes.len());
        decode(bytes).map_err(|reason| StoreError::Damaged { key, reason })
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = self.path(key)?;
        let mut read = self.read(&path, range.clone()).await;
        let is_suspect = read.as_ref().is_err_and(errors::is_refusal);
        if is_suspect && self.can_list_beside(key).await {
            // The credentials may have been renewed since the refusal.
            read = self.read(&path, range.clone()).await;
            if let Err(error) = &read
                && errors::is_refusal(error)
            {
                return Err(StoreError::Denied {
                    key: key.to_owned(),
                    reason: errors::explain(error, self.backend.remote()),
                });
            }
        }
        let error = match read {
            Ok(bytes) => return Ok(bytes),
            Err(error) => error,
        };
        if errors::is_missing(&error) {
            self.check_directory().await?;
            return Err(StoreError::Missing(key.to_owned()));
        }
        // Detects a range beyond the end of a truncated object.
        if let Some(range) = range
            && (self.backend.root().is_some() || error.to_string().contains("InvalidRange"))
            && let Ok(found) = self.objects.head(&path).await
            && found.size < range.end
        {
            return Err(StoreError::Damaged {
                key: key.to_owned(),
                reason: format!("it ends at byte {}", found.size),
            });
        }
        Err(self.failure(&error))
    }

    async fn read(&self, path: &Path, range: Option<Range<u64>>) -> object_store::Result<Bytes> {
        let limit = range.as_ref().map_or(self.object_limit(), |it| {
            ResponseLimit::Range(it.end.saturating_sub(it.start))
        });
        let mut options = GetOptions::new().with_range(range);
        options.extensions.insert(limit);
        let found = self.objects.get_opts(path, options).await?;
        // A directory has no transport that checks the limit, and has not read the file yet.
        let checked = limit.check(found.range.end.saturating_sub(found.range.start));
        checked.map_err(|error| object_store::Error::Generic {
            store: "directory",
            source: error.into(),
        })?;
        found.bytes().await
    }

    /// Refuses to write an object that is read whole and exceeds the limit. If the write succeeded, retention would
    /// delete the only copy of the records that this node can read.
    fn require_readable(&self, key: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let checked = self.object_limit().check(bytes.len() as u64);
        checked
            .map_err(|error| unavailable(format!("cannot write {key}: {error}")))
            .inspect_err(|error| self.report(Operation::Put, Some(error)))
    }

    fn object_limit(&self) -> ResponseLimit {
        let memory_bytes = self.config.memory_bytes;
        ResponseLimit::Object { memory_bytes }
    }

    /// Tests whether the credentials work. Error codes do not show that: a revoked role also gets `AccessDenied`.
    async fn can_list_beside(&self, key: &str) -> bool {
        let folder = key.rsplit_once('/').map_or(key, |it| it.0);
        match (self.backend.remote(), self.path(folder)) {
            (Some(remote), Ok(path)) => remote.list_page(&path, None).await.is_ok(),
            (None, Ok(path)) => self
                .objects
                .list(Some(&path))
                .next()
                .await
                .is_none_or(|it| it.is_ok()),
            (_, Err(_)) => false,
        }
    }

    async fn is_listed(&self, key: &str) -> Result<bool, StoreError> {
        let folder = key.rsplit_once('/').map_or(key, |it| it.0);
        let listed = self.list(folder.to_owned()).await?;
        Ok(listed.iter().any(|it| it.key == key))
    }

    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), StoreError> {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        let path = self.path(key)?;
        self.write(self.objects.put(&path, pieces.into_iter().collect()))
            .await?;
        self.metrics.count_uploaded(bytes);
        Ok(())
    }

    async fn list(&self, prefix: String) -> Result<Vec<Listed>, StoreError> {
        let remote = match &self.backend {
            Backend::Remote(remote) => remote,
            Backend::Directory(root) => {
                let root = root.clone();
                let listed = spawn_blocking(move || directory::list(&root, &prefix)).await;
                return listed.map_err(unavailable)?.map_err(unavailable);
            }
        };
        let (folder, mut token, mut found) = (self.path(&prefix)?, None, Vec::new());
        let (mut tokens, mut held_bytes) = (HashSet::new(), 0);
        let memory_bytes = self.config.memory_bytes;
        loop {
            let page = remote.list_page(&folder, token).await?;
            let keys = page.result.objects.iter().map(|it| it.location.as_ref());
            let texts = keys.chain(page.page_token.as_deref());
            // The lists have spare capacity of up to their length.
            held_bytes += texts
                .map(|it| (it.len() + 2 * size_of::<Listed>()) as u64)
                .sum::<u64>();
            let checked = ResponseLimit::Listing { memory_bytes }.check(held_bytes);
            checked.map_err(unavailable)?;
            found.extend(page.result.objects.iter().filter_map(|object| {
                Some(Listed {
                    key: object
                        .location
                        .as_ref()
                        .strip_prefix(&self.prefix)?
                        .to_owned(),
                    bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis(),
                })
            }));
            token = page.page_token;
            if token.clone().is_some_and(|it| !tokens.insert(it)) {
                return Err(unavailable("a listing repeats a page"));
            }
            if token.is_none() {
                return Ok(found);
            }
        }
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), StoreError> {
        if let Some(root) = self.backend.root().cloned() {
            let deleted = spawn_blocking(move || directory::delete(&root, &keys)).await;
            return deleted.map_err(unavailable)?.map_err(unavailable);
        }
        let mut paths: Vec<object_store::Result<Path>> = Vec::new();
        for key in &keys {
            paths.push(Ok(self.path(key)?));
        }
        let mut results = self.objects.delete_stream(Box::pin(stream::iter(paths)));
        let mut outcome = Ok(());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) => {}
                Err(error) if errors::is_missing(&error) => {}
                // One protected object must not prevent the deletion of the others.
                Err(error) if errors::concerns_one_key(&error) => {
                    outcome = Err(self.failure(&error))
                }
                Err(error) => return Err(self.failure(&error)),
            }
        }
        outcome
    }
}

/// A limit in bytes per second, which a transfer may exceed and then repays.
#[derive(Default)]
struct Rate {
    /// 0 is no limit.
    bytes_per_second: AtomicU64,
    debt: Mutex<TokenBucket>,
    queue: tokio::sync::Mutex<()>,
}

impl Rate {
    async fn admit(&self, bytes: u64) {
        /// A new limit takes effect within this time.
        const PAUSE_MAX: Duration = Duration::from_millis(200);
        let _guard = self.queue.lock().await;
        while let Some(seconds) = self.try_admit(bytes, monotonic_now()) {
            let pause = Duration::from_secs_f64(seconds.min(PAUSE_MAX.as_secs_f64()));
            tokio::time::sleep(pause).await;
        }
    }

    /// The seconds to wait, if any.
    fn try_admit(&self, bytes: u64, now: Duration) -> Option<f64> {
        let rate = Some(self.bytes_per_second.load(Relaxed)).filter(|it| *it > 0)? as f64;
        let mut debt = lock(&self.debt);
        let seconds = debt.charge(0, Some(rate), now).as_secs_f64();
        // Timers are coarse, so a debt of a few milliseconds is ignored.
        if seconds > 0.01 {
            return Some(seconds - 0.005);
        }
        debt.adjust(bytes as f64);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_waits_until_the_one_before_it_is_repaid() {
        let (rate, second) = (Rate::default(), Duration::from_secs(1));
        assert_eq!(rate.try_admit(1 << 40, second), None);
        rate.bytes_per_second.store(1_000, Relaxed);
        assert_eq!(rate.try_admit(3_000, second), None);
        assert!(rate.try_admit(1, 2 * second).is_some_and(|it| it > 1.9));
        assert_eq!(rate.try_admit(1, 4 * second), None);
    }
}
