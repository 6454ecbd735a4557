//! A shard is one executor on one core with everything that it owns. Shards share nothing: they
//! call each other with typed, owned messages.

pub use crate::base::timers;
pub use ringmain_engine::shard::{Shard, Shards, ShardsHandle, ShardsSetup, broker_config};

pub mod connections {
    pub use ringmain_engine::shard::connections::{Connections, Places, accept};
}

pub mod coordinators {
    pub mod groups {
        pub use ringmain_engine::shard::coordinators::groups::{
            GroupCoordinators, Groups, OFFSETS_TOPIC,
        };
    }

    pub mod transactions {
        pub use ringmain_engine::shard::coordinators::transactions::{
            HostedEnding, TRANSACTIONS_TOPIC, TransactionCoordinators, Transactions,
        };
    }

    pub use ringmain_engine::shard::coordinators::{
        Condition, Coordinators, Decided, GroupCoordinators, Hosted, Kind, OFFSETS_TOPIC,
        TRANSACTIONS_TOPIC, TransactionCoordinators, partition_of_group,
    };
}

pub mod core {
    pub use crate::compat::adapters::shard::Appended;
    pub use ringmain_engine::shard::core::{Shard, StartedCall};
}

pub mod mailbox {
    pub use ringmain_engine::shard::mailbox::{Address, Inbox, Router, Stopping, mailboxes};
}

pub mod markers {
    pub use ringmain_engine::shard::markers::send_markers;
}

pub mod messages {
    pub use ringmain_engine::shard::messages::{
        Answer, Call, CallReply, Cost, EpochQuestion, OffsetQuestion, PartitionKey, PartitionRead,
        ProduceItem, ReadCall, ReadItem, Request, ShardCosts, ShardDisk, SharedExtent, SharedFile,
        WatchId, Watcher,
    };
}

pub mod openings {
    pub use crate::compat::adapters::shard::Placed;
    pub use ringmain_engine::shard::openings::Openings;
}

pub mod partitions {
    pub use ringmain_engine::shard::partitions::{Found, OTHER_RESERVE_BYTES, Partitions};
}

pub mod runtime {
    pub use ringmain_engine::shard::runtime::{Shards, ShardsHandle, ShardsSetup};
}

pub mod scatter {
    pub use crate::compat::adapters::shard::{Open, Scattered, ask_all, scatter};
}

pub mod compaction {
    pub use ringmain_engine::shard::compaction::{DiskShare, keep_compact};
}

pub mod moves {
    pub use ringmain_engine::shard::moves::Departed;
}

pub mod removal {
    pub use ringmain_engine::shard::removal::keep_short;
}

pub mod routes {
    pub use ringmain_engine::shard::routes::{Routes, Sending};
}

pub mod sweep {
    pub use ringmain_engine::shard::sweep::{stray_name, sweep_data_dir};
}
