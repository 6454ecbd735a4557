//! Who a caller is, and what it may do.
//!
//! Reading order: [`tls`] and [`sasl`] (authentication), [`acl`] (authorization), [`quota`], [`image`] (what the
//! metadata quorum stores of these), [`listener`] and [`node`] (all of it put together), [`trial`] (of changes), [`audit`].
//!
//! Deliberately absent: client sockets and Kafka's messages. `net` and `broker` drive what is here.

pub(crate) mod acl;
pub(crate) mod audit;
pub(crate) mod image;
pub(crate) mod listener;
pub(crate) mod node;
mod peer_denials;
pub(crate) mod quota;
pub(crate) mod sasl;
pub(crate) mod tls;
pub(crate) mod trial;

/// The principal of a connection that has not authenticated.
pub(crate) const ANONYMOUS: &str = "User:ANONYMOUS";

/// Security settings that cannot be used: one line that names the key and says what to do. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct SecurityError(pub String);

/// Why something that the settings name cannot be fetched. Neither text holds a secret.
#[derive(Debug)]
pub(crate) enum FetchFailure {
    /// It may pass without a change of the settings. The text begins with the key.
    Outage(String),
    Misconfigured(SecurityError),
}

impl From<SecurityError> for FetchFailure {
    fn from(error: SecurityError) -> Self {
        Self::Misconfigured(error)
    }
}

impl From<FetchFailure> for SecurityError {
    fn from(failure: FetchFailure) -> Self {
        match failure {
            FetchFailure::Outage(reason) => Self(reason),
            FetchFailure::Misconfigured(error) => error,
        }
    }
}
