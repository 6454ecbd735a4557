//! Messages between the shards and the node's schema registry. The engine knows only the ids of schemas.

use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;

pub use super::conditional_appends::AppendIfError;
use super::connections::StatsQuery;
pub(crate) use ringmain_base::schema_ids::{SchemaId, SubjectStrategy};

/// The shards' ends of their channels with the registry, and the state that they share with it.
pub struct RegistryLink {
    pub queries: flume::Sender<SchemaIdQuery>,
    /// Requests that the registries of other nodes forward to this node's registry.
    pub forwarded: flume::Sender<StatsQuery>,
    /// The registry increments this after each change that may invalidate an id that it has allowed.
    pub deletions: AtomicU64,
    /// The last client that sent this node a Produce request for the registry's topic.
    pub last_writer: Mutex<Option<TopicWriter>>,
}

/// A query whether the keys or the values of a topic may have these ids.
#[derive(Debug)]
pub struct SchemaIdQuery {
    pub topic: String,
    pub is_key: bool,
    pub strategy: SubjectStrategy,
    pub ids: Vec<SchemaId>,
    pub answer: flume::Sender<SchemaIdVerdict>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaIdVerdict {
    Allowed,
    /// Carries the complete error message for the client.
    Refused(SchemaId, String),
    Unavailable(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicWriter {
    pub client_id: String,
    pub principal: String,
    pub address: IpAddr,
}
