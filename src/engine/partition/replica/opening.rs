//! Opens a replica's folder, and recovers its log and state.

use super::role::Replication;
use super::role_state::RoleState;
use super::{Partition, PartitionSetup, first_log_config, log_events, truncation_floor};
use crate::partition::derived_state::Replayed;
use crate::partition::epochs::LeaderEpochs;
use crate::partition::producers::expiry::ReplayBound;
use crate::partition::state::{Assignment, LogRange, PartitionState};
use ringmain_base::Offset;
use ringmain_io::disk::Disk;
use ringmain_storage::changed::ChangeFlag;
use ringmain_storage::error::OpenFailure;
use ringmain_storage::error::SALVAGE_ADVICE;
use ringmain_storage::log_manager::salvage;
use ringmain_storage::partition_files::{
    LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, decode_partition_metadata,
    place_partition_metadata,
};
use ringmain_storage::truncation::{PENDING_TRUNCATION, finish_pending};
use ringmain_storage::{CoreStorage, Log, LogSetup, lost};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

impl<D: Disk> Partition<D> {
    /// Opens the partition's folder, creating it if needed, and recovers the log. A new
    /// folder is durable when the log has its first segment; until then the next start makes it again.
    /// The replica has no role until [`Partition::follow_image`].
    ///
    /// # Errors
    /// The folder cannot be used, or acknowledged records are damaged: the text says what to do.
    pub(crate) async fn open(
        core: &Rc<CoreStorage<D>>,
        setup: PartitionSetup,
        bound: ReplayBound,
        was_mirror: bool,
    ) -> Result<Self, OpenFailure> {
        let disk = &core.disk;
        let epochs = prepare_folder(core, &setup).await?;
        let has_epochs = epochs.is_some();
        let replayed = Replayed::new(epochs.unwrap_or_default(), setup.now).within(bound);
        let replayed = Rc::new(RefCell::new(replayed.of_mirror(was_mirror)));
        let changed = ChangeFlag::new(&core.changed, setup.identity.key());
        let replication = Rc::new(Replication::new(
            RoleState::default(),
            setup.on_commit,
            changed,
        ));
        // The real range is known after recovery; until then nothing is visible.
        let nothing = LogRange {
            start: Offset::ZERO,
            end: Offset::ZERO,
        };
        let state = PartitionState::new(setup.node, Assignment::none(), nothing);
        let state = Rc::new(RefCell::new(state));
        let log_setup = LogSetup {
            identity: setup.identity,
            logged: setup.logged,
            dir: setup.dir.clone(),
            config: first_log_config(core, &setup.identity, &setup.config),
            checkpoint: setup.checkpoint,
            derived: Rc::clone(&replayed),
            events: log_events(&state, &replication, setup.on_failed),
        };
        let log = Log::open(Rc::clone(core), log_setup, setup.now).await?;
        log.keep_snapshots_from(truncation_floor(&state));
        let range = LogRange {
            start: log.log_start_offset(),
            end: log.log_end_offset(),
        };
        *state.borrow_mut() = PartitionState::new(setup.node, Assignment::none(), range);
        replayed.borrow_mut().finish_replay(range.end);
        {
            let producers = &mut replayed.borrow_mut().producers;
            producers.forget_aborted_below(log.lowest_recoverable_start());
            let open = producers.transactions().open();
            for first_offset in open.take_while(|first_offset| *first_offset < range.end) {
                state.borrow_mut().transaction_began(first_offset);
            }
        }
        let partition = Self {
            topic_id: setup.identity.topic_id,
            config: RefCell::new(setup.config),
            state,
            replayed,
            log,
            replication,
            cost: Cell::default(),
        };
        partition.log_start_saved(range.start);
        partition
            .recover_epochs(disk, has_epochs, setup.leader_epoch)
            .await
            .map_err(|error| {
                let dir = setup.dir.display();
                OpenFailure::io(
                    format_args!("cannot rebuild or write {LEADER_EPOCH_CHECKPOINT} in {dir}"),
                    &error,
                )
            })?;
        Ok(partition)
    }
}

/// Creates the folder, or checks its metadata and returns its saved leader epochs.
async fn prepare_folder<D: Disk>(
    core: &CoreStorage<D>,
    setup: &PartitionSetup,
) -> Result<Option<LeaderEpochs>, OpenFailure> {
    let (disk, dir) = (&core.disk, &setup.dir);
    let cannot = |what: &str, error: std::io::Error| {
        OpenFailure::io(format_args!("cannot {what} {}", dir.display()), &error)
    };
    let names = [
        PARTITION_METADATA,
        LEADER_EPOCH_CHECKPOINT,
        salvage::INCOMPLETE,
        PENDING_TRUNCATION,
    ];
    let files = disk.read_files(names.map(|name| dir.join(name)).into());
    let mut texts = files.await.into_iter().map(|read| match read {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(cannot("read", error)),
    });
    let mut next_text = || texts.next().transpose().map(Option::flatten);
    let (metadata, epochs) = (next_text()?, next_text()?);
    // A non-empty `incomplete` file lists missing files, which recovery checks.
    if next_text()?.is_some_and(|it| it.is_empty()) {
        return Err(salvage::offline_reason(dir).into());
    }
    match metadata {
        Some(text) => {
            let found = decode_partition_metadata(&text).map_err(|error| {
                format!(
                    "{error}. Unless another replica can lead, stop the node, and put back that file of {}, or {SALVAGE_ADVICE}",
                    dir.display()
                )
            })?;
            if found != setup.identity.topic_id {
                return Err(format!(
                    "{} belongs to topic id {found}, not {}: move it away, it is another topic's data",
                    dir.display(),
                    setup.identity.topic_id
                ).into());
            }
        }
        None => {
            let (key, checkpoint) = (setup.identity.key(), setup.checkpoint.as_ref());
            lost::require_folder(core, dir, key, checkpoint, &setup.logged).await?;
            disk.create_dir_all(dir)
                .await
                .map_err(|error| cannot("make", error))?;
            place_partition_metadata(disk, dir, setup.identity.topic_id)
                .await
                .map_err(|error| cannot("write into", error))?;
        }
    }
    if next_text()?.is_some() {
        // A pending reset replaces the epochs, so read the files again afterwards.
        finish_pending(disk, dir)
            .await
            .map_err(|error| cannot("finish the truncation of", error))?;
        return Box::pin(prepare_folder(core, setup)).await;
    }
    match epochs.map(|text| LeaderEpochs::decode(&text)) {
        Some(Ok(epochs)) => Ok(Some(epochs)),
        Some(Err(error)) => {
            // The epochs are rebuilt from the batches.
            ringmain_base::log::warn!(dir = %dir.display(), %error, "ignoring a damaged {LEADER_EPOCH_CHECKPOINT}");
            Ok(None)
        }
        None => Ok(None),
    }
}
