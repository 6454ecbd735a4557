//! A partition's log on the disk, in Kafka's files.

pub use ringmain_storage::{
    AbortedTransaction, AppendBatch, AppendError, BatchFault, BatchView, Compacted, CompactionPace,
    CompactionRules, CoreStorage, DerivedState, KEPT_ENTRIES, KEY_BYTES, Log, LogConfig, LogError,
    LogEvents, LogIdentity, LogParts, LogSetup, OpenError, PartitionCheckpoint, ReadError,
    ReadOutcome, RecoveryReport, Replacement, Retention, TimestampedOffset, read_kept,
};

pub mod aborted {
    pub use ringmain_storage::aborted::{
        ABORTED_BYTES, AbortedTransaction, decode_aborted, encode_aborted,
    };
}

pub mod batch_view {
    pub use ringmain_storage::batch_view::{BatchFault, BatchView};
}

pub mod budget {
    pub use ringmain_storage::budget::{Budget, Slot};
}

pub mod checkpoint {
    pub use ringmain_storage::checkpoint::{
        CheckpointEntry, CheckpointError, CoreCheckpoint, MergedCheckpoint, PartitionCheckpoint,
        core_dir, core_dirs, read_all, remove_others, write, write_first,
    };
}

pub mod commit {
    pub use ringmain_storage::commit::{
        CommitLog, CommitMember, Group, LoggedEntries, ReplayError,
    };

    pub mod files {
        pub use ringmain_storage::commit::files::{FILE_COUNT, file_path, file_paths, prepare};
    }

    pub mod format {
        pub use crate::compat::adapters::storage::INLINE_OVERHEAD_BYTES;
        pub use ringmain_storage::commit::format::{
            Entry, EntryFault, EntryKind, EntryPlace, FileHeader, GROUP_HEADER_BYTES, GroupHeader,
            GroupWriter, HeaderFault, HeadersChecksum, Reference, VERSION, decode_entries,
            encode_group,
        };
    }

    pub mod kept {
        pub use ringmain_storage::commit::kept::{
            KEPT_ENTRIES, forget_carried, keep_carried, keep_logged, read_entries, read_kept,
        };
    }

    pub mod log {
        pub use ringmain_storage::commit::log::{
            Ack, BeforeReuse, CommitLog, CommitMember, Counters, Group, LocalResult, LoggedRun,
        };
    }

    pub mod replay {
        pub use ringmain_storage::commit::replay::{LoggedEntries, ReplayError, read_all};
    }
}

pub mod derived {
    pub use ringmain_storage::derived::DerivedState;
}

pub mod error {
    pub use ringmain_storage::error::{AppendError, LogError, OpenError, ReadError};
}

pub mod index {
    pub use ringmain_storage::index::{
        IndexedBatch, OFFSET_ENTRY_BYTES, OffsetEntry, SegmentIndex, TIME_ENTRY_BYTES, TimeEntry,
        decode_offsets, decode_times,
    };
}

pub mod log {
    pub use crate::compat::adapters::storage::remove_doomed_dirs;
    pub use ringmain_storage::log::{
        AppendBatch, Compacted, CompactionPace, CompactionRules, CoreStorage, KEY_BYTES, Log,
        LogConfig, LogEvents, LogIdentity, LogParts, LogSetup, RESERVE_PART, ReadOutcome,
        RecoveryReport, Replacement, Retention, TimestampedOffset,
    };

    pub mod scan {
        pub use ringmain_storage::log::scan::{Found, Scanner};
    }
}

pub mod names {
    pub use ringmain_storage::names::{FileKind, file_name, folder_aside, parse_file_name};
}

pub mod partition_files {
    pub use crate::compat::adapters::storage::create_partition_dir;
    pub use ringmain_storage::partition_files::{
        COMPACTION_CHECKPOINT, CompactionMark, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA,
        PartitionFileError, decode_compaction_mark, decode_leader_epochs,
        decode_partition_metadata, encode_compaction_mark, encode_leader_epochs,
        encode_partition_metadata, place_file, replace_file,
    };
}

pub mod tail {
    pub use ringmain_storage::tail::{Chunk, TailBatch, TailCache};
}

pub mod trial {
    pub use ringmain_storage::trial::{Trial, TrialFigures, run};
}
