//! Rules that tests break on purpose, to show that the simulation detects the violation. Each one needs a
//! scripted scenario in `simulation` that catches it.

use std::cell::Cell;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// A follower reports its log end as flushed.
    ProgressBeforeFlush,
    /// The high watermark moves while the ISR is below its minimum.
    CommitBelowMinIsr,
    /// The high watermark does not wait for followers that the controller may have admitted.
    ProposedMembersIgnored,
    /// A follower joins the ISR at the high watermark, even below the start of the epoch.
    JoinBelowEpochStart,
    /// What a follower reported before its restart counts for its new process.
    NoBrokerEpochCheck,
    /// The leader does not compare the epoch of a follower's last record with its own.
    NoDivergenceCheck,
    /// A restarted replica resumes its former role.
    RoleFromSavedImage,
    /// A new leader immediately reports its high watermark as the latest offset.
    LatestBeforeEpochStart,
    /// Transaction markers are accepted in any order.
    NoMarkerSerial,
    /// Compaction drops tombstones and markers that a replica lacks.
    NoTombstoneBound,
    /// A follower continues its log although it has missed dropped tombstones or markers.
    NoResetBelowDropped,
    /// A damaged replica reports progress although it is about to be rebuilt.
    ProgressBeforeRebuild,
    /// A replica trusts that equal epochs and offsets mean equal records.
    NoBatchComparison,
    /// A leader takes a follower's first message after a silence as proof that it still leads.
    OldPingsCount,
    /// A new producer's batch may follow one that was refused.
    RefusalsForgotten,
    /// A new producer's batch may follow one that came before the node knew the partition.
    EarlyBatchesForgotten,
    /// A new producer's batch may follow one that went to the former leader.
    NoFailoverCheck,
    /// A new producer's batch may follow one that was truncated.
    TruncatedBatchesForgotten,
    /// A coordinator responds, and sends markers, before its records are committed.
    OutputBeforeCommit,
    /// A new coordinator replays only what its high watermark covers.
    LoadBeforeCommit,
    /// A coordinator verifies a partition by its name, although it knows only a deleted topic of that name.
    VerificationByName,
    /// A mirror remembers the producers of its source.
    MirroredProducersKept,
    /// A mirror continues its log without checking that the source still has its last batch.
    NoSourceComparison,
    /// A mirror is promoted with open transactions.
    SealWithoutAborts,
    /// A new coordinator does not resume the transactions and groups that it has loaded.
    NoResumeAfterLoad,
    /// Local retention does not wait for uploads.
    DeleteBeforeUpload,
    /// A sweep deletes everything that its manifest does not list, including a later leader's uploads.
    DeleteUncommittedObjects,
    /// A replica leads although it lacks tiered records.
    LeadBelowTierEnd,
    /// A follower that starts at an object boundary has no producer state.
    NoTieredProducers,
    /// Consumers are not notified when records are deleted.
    LogStartNotNotified,
    /// Consumers are not notified when a replica changes its role, moves or closes.
    RoleNotNotified,
    /// A replica moves to a core whose checkpoint does not record that the core's commit log may hold the replica's
    /// entries.
    MoveWithoutCheckpoint,
    /// A replica moves to a core whose metadata image does not contain it yet.
    MoveAheadOfImage,
    /// A share-partition's locks stay behind when its replica moves to another core.
    MoveWithoutLocks,
    /// A share-partition delivers without a lease.
    NoShareLease,
    /// A replica accepts appends on its new disk before its folder has its final name there.
    HandoverWithoutInstall,
    /// A startup expects a replica's folder although that was never durable.
    NewFolderRequired,
    /// A batch whose write waits for disk space gets the error code of one that is not stored.
    FullDiskReportedAsNotStored,
    /// A Fetch response lists no aborted transactions.
    AbortedNotListed,
    /// A shard acknowledges a batch with `acks=all` when it is on the leader's disk.
    AckBeforeCommit,
    /// A connection that moves to another core loses the bytes that were read ahead.
    MoveWithoutReadAhead,
    /// A leader accepts batches for a topic that `link reverse` has fenced.
    WritesBehindFence,
    /// A reversal ignores the transactions that are open at the cut.
    OpenTransactionsNotKept,
    /// A fenced leader appends the marker of a transaction that has no records there.
    MarkersBehindFence,
    /// A reversal goes on in place although the source has deleted markers that the mirror needs.
    DeletedMarkersIgnored,
    /// A compacted replica that was down through two reversals is only truncated.
    MissedCutIgnored,
}

thread_local! {
    static ACTIVE: Cell<u64> = const { Cell::new(0) };
}

impl Flaw {
    pub(crate) fn is_active(self) -> bool {
        ACTIVE.get() & (1 << self as u32) != 0
    }

    /// Breaks the rule on this thread while `run` runs.
    pub fn during<T>(self, run: impl FnOnce() -> T) -> T {
        let former = ACTIVE.replace(ACTIVE.get() | (1 << self as u32));
        let output = run();
        ACTIVE.set(former);
        output
    }
}
