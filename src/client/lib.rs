//! A small blocking Kafka client for the command line, the HTTP API and the load generator.
//!
//! Reading order: [`error`] (what a person is told), [`connection`] (one connection, versions
//! agreed), what it can be asked ([`metadata`], [`topics`], [`configs`]), [`cluster`] (all brokers
//! behind one value), then records: [`producer`] with [`partitioner`] and [`produced`],
//! [`consumer`] with [`fetched`], and consumer groups: [`groups`] (from outside), [`member`], `share_member`.
//! [`transactions`] are seen from outside only. `connector` and `stream` add TLS and SASL; `users`,
//! `acls`, `quotas` and `tokens` administer security. `retry` has the deadline and backoff of every retry loop.
//!
//! The commands and the API share `positions`, `lag`, `offset_reset`, `hanging`, `topic_description`,
//! `reassignment_progress` and `record_json`. `survey` asks all brokers at once without retries, and `scan` reads pages of records.
//!
//! Requests are encoded by the crate `kafka-protocol`. Responses are read by our own code, which
//! bounds every count by the bytes behind it: a hostile broker must not be able to exhaust memory
//! or panic a client.
//!
//! Deliberately absent: an asynchronous runtime, and transactions of our own.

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
pub mod fetched;
pub mod groups;
pub mod hanging;
pub mod lag;
pub mod member;
pub mod metadata;
pub mod offset_reset;
pub mod partitioner;
pub mod positions;
pub mod produced;
pub mod producer;
pub(crate) mod quorum;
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
