//! Who a caller is, and what it may do.
//!
//! Reading order: [`tls`] and [`sasl`] (authentication), [`acl`] (authorization), [`quota`], [`image`] (what the
//! metadata quorum stores of these), [`listener`] and [`node`] (all of it put together), [`audit`].
//!
//! Deliberately absent: client sockets and Kafka's messages. `net` and `broker` drive what is here.

pub(crate) mod acl;
pub(crate) mod audit;
pub(crate) mod image;
pub(crate) mod listener;
pub(crate) mod node;
pub(crate) mod quota;
pub(crate) mod sasl;
mod shared_map;
pub(crate) mod tls;

/// The principal of a connection that has not authenticated.
pub(crate) const ANONYMOUS: &str = "User:ANONYMOUS";

/// Security settings that cannot be used: one line that names the key and says what to do. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct SecurityError(pub String);
