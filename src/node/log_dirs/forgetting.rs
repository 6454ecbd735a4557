//! Removes a failed directory from a running node, and rebuilds its replicas: on an empty disk at its path, or else on
//! the other disks. A crash at any step leaves the directory either failed or forgotten.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use ringmain_base::compact::SortCompact;
use ringmain_base::log::warn;
use ringmain_io::tasks::spawn_blocking;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

use super::preparing::device_of;
use super::{Locks, lock_checked};
use ringmain_base::sync::lock;
use ringmain_base::{ShardId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::control::ControlHandle;
use ringmain_cluster::directory_check::check_further_directory;
use ringmain_cluster::identity::{
    IDENTITY_FILE_NAME, Identity, SEVERAL_DIRS_FORMAT_VERSION, write_identity,
};
use ringmain_cluster::store::RealFiles;
use ringmain_config::BrokerConfig;
use ringmain_engine::shard::{ShardsHandle, broker_config};
use ringmain_io::device::within;
use ringmain_io::disk::Space;
use ringmain_observability::logging;
use ringmain_placement::log_dirs::failure::{is_last_copy, is_released, name_of};
use ringmain_placement::log_dirs::file::is_in_doubt;
use ringmain_placement::log_dirs::{DirIndex, LogDir, LogDirs, absolute};
use ringmain_status::AdminState;
use ringmain_status::forget::{ForgetCall, ForgetError, ForgetPlan, ForgetRequest};
use ringmain_storage::log_manager::PartitionKey;

/// How long to wait for the controller to remove the replicas from the ISR and ELR.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(15);
const CONTACT_WAIT_MAX: Duration = Duration::from_secs(10);
const NO_CONTROLLER: &str = "this node cannot reach a controller; see `ringmain cluster status`";
/// The timeout of each access to the path, where the failed disk may still hang.
const PATH_WAIT_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Forgetter {
    pub dirs: Arc<LogDirs>,
    pub state: AdminState,
    pub shards: ShardsHandle,
    pub control: ControlHandle,
    pub locks: Locks,
    /// Held while a metadata image is published to the shards.
    pub publishing: Arc<Mutex<()>>,
    /// The identity of the metadata directory.
    pub identity: Identity,
    pub config: Arc<BrokerConfig>,
}

/// An empty directory at the path of a failed one.
struct EmptyDir {
    free_bytes: u64,
    /// As [`ForgetPlan::shared_with`].
    shared_with: Option<PathBuf>,
}

impl Forgetter {
    /// Serves one call at a time. Each call completes even if its caller disconnects.
    pub async fn serve(self, calls: flume::Receiver<ForgetCall>) {
        while let Ok((request, reply)) = calls.recv_async().await {
            let _ = reply.send(self.forget(&request).await);
        }
    }

    async fn forget(&self, request: &ForgetRequest) -> Result<ForgetPlan, ForgetError> {
        let (index, dir) = self.find(&request.disk)?;
        let empty = self.find_empty_dir(dir).await?;
        let plan = self.plan(index, empty.as_ref());
        if request.dry_run {
            return Ok(plan);
        }
        plan.check(request)?;
        // Steps that can fail come first, because the controller cannot undo `--force`.
        let replacement = match plan.is_replaced {
            true => Some(self.lock_replacement(dir).await?),
            false => None,
        };
        let unwritable =
            |error| format!("cannot write metadata/replica-dirs: {error}; check that disk");
        let probed = self.change_map(|dirs| dirs.update(|_| ())).await;
        probed.map_err(|error| unchanged(&unwritable(error)))?;
        if !matches!(
            timeout(CONTACT_WAIT_MAX, self.control.await_current_image()).await,
            Ok(Ok(()))
        ) {
            return Err(unchanged(NO_CONTROLLER));
        }
        let failed = |reason: &str| match request.force {
            true => ForgetError::Unavailable(format!(
                "{reason}. The disk is not forgotten yet, but its last copies may no longer be eligible as leaders; \
                 run the command again to finish"
            )),
            false => unchanged(reason),
        };
        if request.force {
            let (image, node) = (self.state.image(), self.identity.node_id);
            let replicas = self.dirs.homes().replicas_in(index, &image, node);
            let given_up = self.control.give_up_sole_replicas(replicas);
            if !matches!(timeout(CONTACT_WAIT_MAX, given_up).await, Ok(Ok(()))) {
                return Err(failed(NO_CONTROLLER));
            }
        }
        dir.set_lost(request.force);
        let released = timeout(RELEASE_WAIT_MAX, self.wait_for_release(index)).await;
        dir.set_lost(false);
        let (_publishing, replicas) = released.map_err(|_| {
            failed("the controller has not taken the disk's replicas out of service; see `ringmain cluster status`")
        })?;
        // The other replicas may have been lost in the meantime.
        let mut plan = self.plan(index, empty.as_ref());
        plan.check(request)?;
        match self.change_map(move |dirs| dirs.forget_dir(index)).await {
            Ok(()) => {}
            Err(error) if is_in_doubt(&error) => exit_without_map(&error),
            Err(error) => return Err(failed(&unwritable(error))),
        }
        warn!(dir = %dir.path.display(), id = dir.id, rebuilt = plan.rebuilt.len(), lost = plan.last_copies.len(),
            "a failed data directory is forgotten; its replicas begin anew");
        if let Some((replacement, held)) = replacement {
            lock(&self.locks).insert(replacement.path.clone(), held);
            plan.is_replaced = self.start_replacement(index, replacement).await;
        }
        self.reopen(replicas, plan.is_replaced.then_some(index))
            .await;
        Ok(plan)
    }

    /// Finds a directory by id or by path.
    fn find(&self, name: &str) -> Result<(DirIndex, &LogDir), ForgetError> {
        let node = self.identity.node_id;
        let is_named =
            |dir: &LogDir| dir.id == name || dir.absolute_path() == absolute(Path::new(name));
        let Some((index, dir)) = self.dirs.iter().find(|(_, dir)| is_named(dir)) else {
            let all = self
                .dirs
                .iter()
                .map(|(_, it)| format!("{} ({})", it.absolute_path().display(), it.id));
            return Err(ForgetError::Unknown(format!(
                "node {node} has no such disk, only {}; for another node, give its admin address",
                all.collect::<Vec<_>>().join(", ")
            )));
        };
        match dir.failure() {
            Some(_) => Ok((index, dir)),
            None => Err(ForgetError::Refused(format!(
                "the disk {} of node {node} has not failed; move its replicas with `ringmain disk drain` instead",
                dir.path.display()
            ))),
        }
    }

    async fn find_empty_dir(&self, failed: &LogDir) -> Result<Option<EmptyDir>, ForgetError> {
        let path = failed.path.clone();
        let inspect = move || Ok((free_bytes_if_empty(&path)?, device_of(&path)));
        let Ok((free_bytes, Some(device))) = run(PATH_WAIT_MAX, inspect).await else {
            return Ok(None);
        };
        let mut others = vec![PathBuf::from("/")];
        others.extend(self.dirs.online().map(|(_, it)| it.path.clone()));
        let is_on_device = move |path: &PathBuf| device_of(path) == Some(device);
        let compare = move || Ok(others.into_iter().find(is_on_device));
        let shared_with = run(PATH_WAIT_MAX, compare).await.map_err(|_| {
            unchanged("another disk of the node does not respond; see `ringmain cluster status`")
        })?;
        Ok(Some(EmptyDir {
            free_bytes,
            shared_with,
        }))
    }

    fn plan(&self, index: DirIndex, empty: Option<&EmptyDir>) -> ForgetPlan {
        let free_bytes = empty.map(|it| it.free_bytes);
        let shared_with = empty.and_then(|it| it.shared_with.as_ref());
        let (image, node, dir) = (
            self.state.image(),
            self.identity.node_id,
            self.dirs.get(index),
        );
        let replicas = self.dirs.homes().replicas_in(index, &image, node);
        let names = |is_last| {
            let keys = replicas
                .iter()
                .filter(|key| is_last_copy(&image, **key, node) == is_last);
            let mut names: Vec<_> = keys.map(|key| name_of(&image, *key)).collect();
            names.sort_compact();
            names
        };
        let file_systems = self.dirs.file_systems(&self.config).dirs;
        let elsewhere = file_systems.iter().map(|it| it.total_bytes - it.used_bytes);
        ForgetPlan {
            node_id: node.0,
            id: dir.id.clone(),
            path: dir.absolute_path().to_string_lossy().into_owned(),
            rebuilt: names(false),
            last_copies: names(true),
            is_replaced: free_bytes.is_some(),
            free_bytes: free_bytes.unwrap_or_else(|| elsewhere.sum()),
            shared_with: shared_with.map(|it| it.to_string_lossy().into_owned()),
        }
    }

    /// Returns the replicas. No other image is published while the guard lives.
    async fn wait_for_release(&self, index: DirIndex) -> (MutexGuard<'_, ()>, Vec<PartitionKey>) {
        loop {
            let changed = self.state.changed();
            let publishing = self.publishing.lock().await;
            let (image, node) = (self.state.image(), self.identity.node_id);
            let replicas = self.dirs.homes().replicas_in(index, &image, node);
            if replicas.iter().all(|key| is_released(&image, *key, node)) {
                return (publishing, replicas);
            }
            drop(publishing);
            changed.await;
        }
    }

    async fn lock_replacement(&self, former: &LogDir) -> Result<(LogDir, fs::File), ForgetError> {
        let path = former.path.clone();
        let locking = move || lock_checked(&path).map_err(io::Error::other);
        let held = run(PATH_WAIT_MAX, locking).await.map_err(|error| {
            ForgetError::Refused(format!(
                "the empty directory at the disk's path cannot be used ({error}); correct that, or remove the directory \
                 to have the replicas rebuilt on the other disks"
            ))
        })?;
        // A directory that was already failed at startup has no cores. Its replacement shares a proportional subset of
        // the cores until the next startup.
        let (count, all) = (self.dirs.iter().count(), (0..self.dirs.shard_count()).rev());
        let mut shards = former.shards.clone();
        if shards.is_empty() {
            shards.extend(all.step_by(count).map(ShardId));
            shards.reverse();
        }
        let id = TopicId::random().to_string();
        let path = former.path.clone();
        let device = run(PATH_WAIT_MAX, move || Ok(device_of(&path))).await;
        let dir =
            LogDir::new(id, former.path.clone(), false, shards).on_device(device.ok().flatten());
        Ok((dir.with_timeout(&self.config), held))
    }

    /// Returns false if the replacement has failed too.
    async fn start_replacement(&self, index: DirIndex, dir: LogDir) -> bool {
        let identity = Identity {
            directory_id: dir.id.clone(),
            ..self.identity.clone()
        };
        let path = dir.path.clone();
        let write = move || {
            let written = write_identity(&RealFiles, &path, &identity, SEVERAL_DIRS_FORMAT_VERSION);
            written.map_err(io::Error::other)
        };
        if let Err(error) = run(self.config.disks.io_timeout, write).await {
            dir.fail(error.to_string());
        }
        self.dirs.replace(index, dir);
        self.shards.add_stores(Arc::clone(&self.dirs), index).await;
        self.dirs.get(index).failure().is_none()
    }

    /// If `dir` is `None`, the replicas are placed like new replicas.
    async fn reopen(&self, replicas: Vec<PartitionKey>, dir: Option<DirIndex>) {
        let image = self.state.image();
        let config = broker_config(&image, &self.config).map_or(Arc::clone(&self.config), Arc::new);
        self.state.forget_moves(&replicas);
        let current = Arc::clone(&image);
        let placed = self.change_map(move |dirs| match dir {
            Some(dir) => dirs.update(|map| replicas.iter().for_each(|key| map.set(*key, dir))),
            None => dirs.place_new(&MetadataImage::empty(""), &current, &config),
        });
        if let Err(error) = placed.await {
            exit_without_map(&error);
        }
        self.dirs.count_rebuild();
        self.shards.publish(image).await;
    }

    async fn change_map(
        &self,
        change: impl FnOnce(&Arc<LogDirs>) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let dirs = Arc::clone(&self.dirs);
        spawn_blocking(move || change(&dirs)).await?
    }
}

fn unchanged(reason: &str) -> ForgetError {
    ForgetError::Unavailable(format!("{reason}, and try again. Nothing was changed"))
}

pub(crate) fn exit_without_map(error: &io::Error) -> ! {
    let message = format!(
        "cannot write metadata/replica-dirs ({error}); check the disk, then start the broker again"
    );
    logging::exit(1, &message)
}

async fn run<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(move || within(timeout, work)?).await?
}

/// Fails unless the directory exists and has no broker's files.
fn free_bytes_if_empty(path: &Path) -> io::Result<u64> {
    for entry in fs::read_dir(path)? {
        if entry?.file_name() == IDENTITY_FILE_NAME {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
    }
    check_further_directory(path).map_err(io::Error::other)?;
    Ok(Space::of(path)?.free_bytes)
}
