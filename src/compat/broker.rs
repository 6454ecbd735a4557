//! The broker's semantics: requests of Kafka's protocol carried out by the shards.

pub use ringmain_engine::broker::Broker;

pub mod committed {
    pub use ringmain_engine::broker::committed::{offset_commit, offset_delete, offset_fetch};
}

pub mod configs {
    pub use crate::compat::adapters::broker::{
        alter_configs, describe_configs, incremental_alter_configs, list_config_resources,
    };
}

pub mod consumers {
    pub use ringmain_engine::broker::consumers::{
        consumer_group_describe, consumer_group_heartbeat,
    };
}

pub mod dispatch {
    pub use ringmain_engine::broker::dispatch::{BrokerOutcome, BrokerService, BrokerStarted};
}

pub mod errors {
    pub use ringmain_engine::broker::errors::{
        ResponseError, alter_code, controller_code, group_code, partition_code, session_code, text,
        transaction_code, verification_code,
    };
}

pub mod features {
    pub use crate::compat::adapters::broker::update_features;
    pub use ringmain_engine::broker::features::handshake;
}

pub mod fetch {
    pub use crate::compat::adapters::broker::{fetch, response_bytes_max};
}

pub mod fetch_session {
    pub use ringmain_engine::broker::fetch_session::{
        FINAL_EPOCH, FetchAnswer, FetchContext, FetchOutcome, FetchPartition, FetchRequestView,
        FetchSessionCache, ForgottenPartition, INITIAL_EPOCH, NO_SESSION, SessionError,
    };
}

pub mod groups {
    pub use ringmain_engine::broker::groups::{
        delete_groups, describe_groups, find_coordinator, list_groups,
    };
}

pub mod log_dirs {
    pub use ringmain_engine::broker::log_dirs::{alter_replica_log_dirs, describe_log_dirs};
}

pub mod markers {
    pub use ringmain_engine::broker::markers::write_txn_markers;
}

pub mod members {
    pub use ringmain_engine::broker::members::{
        heartbeat, join_group, join_request, leave_group, sync_group, sync_request,
    };
}

pub mod metadata {
    pub use crate::compat::adapters::broker::{describe_topic_partitions, metadata};
    pub use ringmain_engine::broker::metadata::describe_cluster;
}

pub mod offsets {
    pub use ringmain_engine::broker::offsets::{
        delete_records, list_offsets, offset_for_leader_epoch,
    };
}

pub mod produce {
    pub use crate::compat::adapters::broker::produce;
}

pub mod producer_ids {
    pub use ringmain_engine::broker::producer_ids::{
        ProducerIds, describe_producers, init_producer_id,
    };
}

pub mod quotas {
    pub use crate::compat::adapters::broker::describe_client_quotas;
}

pub mod replicas {
    pub use crate::compat::adapters::broker::{
        alter_partition_reassignments, list_partition_reassignments,
    };
}

pub mod topics {
    pub use ringmain_engine::broker::topics::{create_partitions, create_topics, delete_topics};
}

pub mod transactional_offsets {
    pub use ringmain_engine::broker::transactional_offsets::txn_offset_commit;
}

pub mod transactions {
    pub use ringmain_engine::broker::transactions::{
        add_offsets_to_txn, add_partitions_to_txn, describe_transactions, end_txn, init_producer,
        list_transactions,
    };
}
