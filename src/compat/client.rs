//! A small blocking Kafka client for the command line, the HTTP API and the load generator.

pub use ringmain_client::{
    BrokerInfo, Client, ClientError, Cluster, ClusterInfo, ConnectOptions, NewTopic, PartitionInfo,
    TopicInfo,
};

pub mod cluster {
    pub use crate::compat::adapters::client::patiently;
    pub use ringmain_client::cluster::{Cluster, by_leader};
}

pub mod configs {
    pub use ringmain_client::configs::{ConfigChange, ConfigEntry};
}

pub mod connection {
    pub use crate::compat::adapters::client::encode_request;
    pub use ringmain_client::connection::{
        Asked, Client, ConnectOptions, RESPONSE_BYTES_MAX, host_of,
    };
}

pub mod consumer {
    pub use ringmain_client::consumer::{
        Consumer, ConsumerOptions, Event, FetchedBatch, Next, Stretch,
    };
}

pub mod error {
    pub use ringmain_client::error::{ClientError, error_name, io_reason, is_retriable};
}

pub mod fetched {
    pub use ringmain_client::fetched::{
        FetchAnswer, FetchedPartition, read_fetch_answer, whole_batches,
    };
}

pub mod groups {
    pub use ringmain_client::groups::{
        GroupInfo, GroupListing, GroupOffsets, KeyType, MemberInfo, read_assignment,
    };
}

pub mod member {
    pub use ringmain_client::member::Membership;
}

pub mod metadata {
    pub use ringmain_client::metadata::{BrokerInfo, ClusterInfo, PartitionInfo, TopicInfo};
}

pub mod partitioner {
    pub use ringmain_client::partitioner::partition_of_key;
}

pub mod produced {
    pub use ringmain_client::produced::{ProducedPartition, read_produce_answer, read_producer_id};
}

pub mod producer {
    pub use ringmain_client::producer::{
        Failure, OutgoingRecord, PartitionReport, Producer, ProducerOptions, Report, SendError,
    };
}

pub mod topics {
    pub use ringmain_client::topics::{
        EARLIEST, LATEST, LogDirs, NewTopic, PartitionSizes, PerPartition, all_of,
    };
}

pub mod transactions {
    pub use ringmain_client::transactions::{OpenWriter, TransactionInfo, TransactionListing};
}
