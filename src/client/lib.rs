//! A small blocking Kafka client for the command line, the HTTP API and the load generator.
//!
//! Reading order: [`error`] (messages for the user), [`connection`] (one connection, version negotiation), its requests
//! ([`metadata`], [`topics`], [`configs`]), [`cluster`] (routing to all brokers), then records: [`producer`] with
//! [`partitioner`] and [`produce_response`], [`consumer`] with [`fetch_response`], and consumer groups: [`groups`] (administration),
//! [`member`], `share_member`. [`transactions`] has administration only. `connector` and `stream` add TLS and SASL;
//! `users`, `acls`, `quotas` and `tokens` administer security, `plaintext` keeps their secrets off the network, and
//! `lockout` finds out who the caller is. `retry` has the deadline and backoff of every retry loop.
//!
//! The commands and the API share `positions`, `lag`, `offset_reset`, `hanging`, `topic_description`,
//! `reassignment_progress` and `record_json`. `survey` queries all brokers at once without retries, and `scan` reads
//! pages of records.
//!
//! The `kafka-protocol` crate encodes requests. This crate parses responses itself, and checks every count against the
//! remaining bytes: a hostile broker must not be able to exhaust memory or panic a client.
//!
//! Deliberately absent: an asynchronous runtime, and a transactional producer.

pub(crate) mod acls;
pub mod broker_configs;
pub mod broker_settings;
mod brokers;
pub mod client_metrics;
pub mod cluster;
pub mod configs;
pub mod connection;
pub mod connector;
pub mod consumer;
pub mod coordinators;
mod deletions;
pub mod disks;
pub mod error;
pub mod features;
pub mod fetch_response;
pub mod groups;
pub mod hanging;
pub mod lag;
mod lockout;
pub mod member;
pub mod metadata;
pub mod offset_reset;
pub mod partitioner;
pub mod plaintext;
pub mod positions;
pub mod produce_response;
pub mod producer;
pub mod quorum;
pub mod quotas;
pub mod reassignment_progress;
pub mod reassignments;
pub mod record_json;
pub mod responses;
pub mod retry;
pub mod scan;
pub mod share_member;
mod single_record;
pub mod source;
pub mod stream;
pub mod survey;
pub mod tokens;
pub mod topic_description;
pub mod topics;
pub mod transactions;
pub mod users;

pub use cluster::Cluster;
pub use connection::{Client, ConnectOptions};
pub use error::ClientError;
pub use metadata::{BrokerInfo, ClusterInfo, PartitionInfo, TopicInfo};
pub use topics::NewTopic;
