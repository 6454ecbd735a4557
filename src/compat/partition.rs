//! What a partition knows beside its bytes, as pure logic (now and events in, decisions out), and
//! the `Partition` that ties it to its log.

pub use crate::partition::replica as whole;
pub use ringmain_engine::partition::{
    ActiveProducer, AppendedBatch, CorruptCheckpoint, Cost, EpochEnd, LeaderEpochs, ListedOffset,
    Partition, PartitionError, PartitionParts, PartitionRead, PartitionSetup, PartitionState,
    Produced, ProducerStates, ReadInfo, RememberedBatch, Verdict,
};

pub mod epochs {
    pub use ringmain_engine::partition::epochs::{EpochEnd, LeaderEpochs};
}

pub mod error {
    pub use ringmain_engine::partition::error::{CorruptCheckpoint, PartitionError};
}

pub mod list_offsets {
    pub use ringmain_engine::partition::list_offsets::{ListedOffset, Plan, confine, plan};
}

pub mod producers {
    pub use ringmain_engine::partition::producers::{
        ActiveProducer, AppendedBatch, NO_SEQUENCE, ProducerStates, RememberedBatch, Snapshot,
        SnapshotEntry, Verdict, last_sequence, read_snapshot, sequence_after, sequence_before,
    };

    pub mod verification {
        pub use ringmain_engine::partition::producers::verification::{Guard, Opening};
    }
}

pub mod replayed {
    pub use ringmain_engine::partition::replayed::Replayed;
}

pub mod replica {
    pub use ringmain_engine::partition::replica::{
        Cost, Partition, PartitionParts, PartitionRead, PartitionSetup, Produced, ReadInfo,
    };
}

pub mod state {
    pub use ringmain_engine::partition::state::{
        Assignment, FetchRange, Isolation, LogRange, PartitionState,
    };
}

pub mod transactions {
    pub use ringmain_engine::partition::transactions::Transactions;
}
