//! Coordinators, as pure state machines: who is in a group, who owns which partitions, and how far
//! each group has read.

pub use ringmain_coordinator::{
    Caller, ConsumerSettings, Decision, Event, GroupCoordinator, GroupError, GroupSettings,
    MemoryBudget, Record, Reply, Request, Text, Timer, TimerChange,
};

pub mod consumer {
    pub use ringmain_coordinator::consumer::{
        Assignor, ConsumerGroup, ConsumerRecord, NoTopics, Partitions, Topic, Topics,
    };

    pub mod assignors {
        pub use ringmain_coordinator::consumer::assignors::{Assignor, Subscriber, Topic, assign};
    }

    pub mod classic {
        pub use ringmain_coordinator::consumer::classic::{member_of_classic, with_ids};
    }

    pub mod heartbeat {}

    pub mod partitions {
        pub use ringmain_coordinator::consumer::partitions::Partitions;
    }

    pub mod reconcile {
        pub use ringmain_coordinator::consumer::reconcile::{Current, Phase};
    }

    pub mod records {
        pub use ringmain_coordinator::consumer::records::{
            ClassicMember, ConsumerRecord, GroupEpoch, Matches, Subscription,
        };
    }

    pub mod state {
        pub use ringmain_coordinator::consumer::state::{
            ConsumerGroup, MEMBER_OVERHEAD_BYTES, Member, text_bytes,
        };
    }

    pub mod views {}
}

pub mod embedded {
    pub use ringmain_coordinator::embedded::{
        EmbeddedSubscription, NamedPartitions, decode_assignment, encode_assignment,
    };
}

pub mod error {
    pub use ringmain_coordinator::error::GroupError;
}

pub mod group {
    pub use ringmain_coordinator::group::{ClassicGroup, State, Turn};

    pub mod classic {
        pub use ringmain_coordinator::group::classic::{ClassicGroup, State};
    }

    pub mod joining {}

    pub mod members {
        pub use ringmain_coordinator::group::members::{
            ExpectedMembers, Member, Members, protocols_bytes,
        };
    }

    pub mod syncing {}

    pub mod turn {
        pub use ringmain_coordinator::group::turn::Turn;
    }

    pub mod views {
        pub use ringmain_coordinator::group::views::CONSUMER;
    }
}

pub mod machine {
    pub use ringmain_coordinator::machine::{ConsumerSettings, GroupCoordinator, GroupSettings};
}

pub mod memory {
    pub use ringmain_coordinator::memory::{Charge, MemoryBudget};
}

pub mod messages {
    pub use ringmain_coordinator::messages::{
        Assigned, Caller, CommitRequest, ConsumerBeat, ConsumerHeartbeat, Decision,
        DescribedConsumer, DescribedConsumerGroup, DescribedGroup, DescribedMember, Event,
        FetchedTopic, GroupKind, JoinRefusal, JoinRequest, Joined, JoinedMember, LeavingMember,
        ListedGroup, Membership, OffsetToCommit, Protocol, Reply, Request, SyncRequest, Timer,
        TimerChange, TopicPartitions, Transaction, Verification,
    };
}

pub mod offsets {
    pub use ringmain_coordinator::offsets::{OFFSET_OVERHEAD_BYTES, Offsets, Pending, UnusedSince};
}

pub mod records {
    pub use ringmain_coordinator::records::{
        CommittedOffset, GroupMetadata, MemberMetadata, Record, RecordError,
    };
}

pub mod transaction {
    pub use ringmain_coordinator::transaction::{
        Event, Record, Reply, Request, TransactionCoordinator, TransactionError,
        TransactionSettings,
    };

    pub mod error {
        pub use ringmain_coordinator::transaction::error::TransactionError;
    }

    pub mod machine {
        pub use ringmain_coordinator::transaction::machine::{
            TransactionCoordinator, TransactionSettings,
        };
    }

    pub mod messages {
        pub use ringmain_coordinator::transaction::messages::{
            AddPartitions, Caller, Decision, DescribedTransaction, EndTransaction, Ending, Event,
            InitProducer, ListedTransaction, Output, Reply, Request,
        };
    }

    pub mod records {
        pub use ringmain_coordinator::transaction::records::{
            Record, RecordError, STATES, State, Stored,
        };
    }
}
