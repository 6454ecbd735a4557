//! Authentication, authorization and quotas.
//!
//! Reading order: [`tls`] and [`sasl`] with [`delegation`] (authentication), [`acl`] (authorization), [`quota`],
//! [`image`] (what the metadata quorum stores of these), [`listener`] and [`node`] (all of it put together), [`dry_run`]
//! (dry runs of changed settings), [`audit`].
//!
//! Deliberately absent: client sockets and Kafka's messages. `net` and `broker` drive what is here.

pub mod acl;
pub mod admin_token;
pub mod audit;
pub mod delegation;
pub mod dry_run;
pub mod image;
pub mod listener;
pub mod node;
mod peer_denials;
pub mod quota;
pub mod sasl;
mod substitution;
pub mod tls;

/// The principal of a connection that has not authenticated.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The HTTP header with which a client shows that it is no web page. Browsers do not let a script set a header whose
/// name begins with `Sec-`.
pub const NON_BROWSER_HEADER: &str = "sec-ringmain-client";

/// The principal with which a node's schema registry reads and creates its topic. No client can get it, because every
/// log-in and certificate yields a principal of the type `User`.
pub const REGISTRY_PRINCIPAL: &str = "Ringmain:schema-registry";

/// Security settings that cannot be used: one line that names the key and says what to do. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SecurityError(pub String);

/// Why something that the settings name cannot be fetched. Neither text holds a secret.
#[derive(Debug)]
pub enum FetchFailure {
    /// The failure may clear without a change of the settings. The text begins with the key.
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
