//! How one node's console reaches another node, on the inter-broker listener.
//!
//! ```text
//! preamble   F3 'R' 'M' 'C' | lowest and highest version, u16 each     from the side that connects, then from the other
//! log-in     see `peer_login`; it needs ClusterAction
//! hello      `Hello` up and `Result<(), String>` down, in the frames of `peer`
//! ```
//! What follows depends on the [`Purpose`]. A release without the console takes the preamble for a negative length in
//! Kafka's protocol, and closes the connection.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use ringmain_base::NodeId;
use ringmain_base::versions::VersionRange;

pub(crate) const MAGIC: [u8; 4] = *b"\xF3RMC";
pub const VERSIONS: VersionRange = VersionRange { min: 1, max: 1 };
pub const PREAMBLE_BYTES: usize = 8;
/// The maximum size of a hello or a query, which may hold the longest group id with every character escaped.
pub const REQUEST_BYTES_MAX: usize = 256 << 10;
/// The maximum size of a request that one schema registry forwards to another, and of its response. A larger one closes
/// the connection.
pub(crate) const FORWARDED_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub struct Hello {
    pub cluster_id: String,
    pub to: NodeId,
    pub purpose: Purpose,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Purpose {
    /// Kafka's protocol follows, as this user for the rest of the connection.
    Kafka(User),
    /// JSON queries alternate with `Result<String, String>` responses.
    Stats,
    /// The same exchange as `Stats`, between schema registries.
    Registry,
}

/// The authenticated console user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub principal: String,
    pub address: IpAddr,
}

pub fn preamble() -> Vec<u8> {
    [MAGIC, VERSIONS.to_bytes()].concat()
}

/// Returns the versions that the peer offers, or `None` if the bytes are not a preamble.
pub fn parse_preamble(bytes: &[u8]) -> Option<VersionRange> {
    let versions = bytes.strip_prefix(&MAGIC)?.try_into().ok()?;
    Some(VersionRange::from_bytes(versions))
}
