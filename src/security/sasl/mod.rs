//! SASL mechanisms, as server and as client. They exchange tokens and know nothing of how those travel.
//!
//! Reading order: [`server`] and [`client`] choose among [`plain`], [`scram`], [`oauth`] and [`kerberos`]; [`jaas`] and
//! [`initial_users`] parse settings; [`credential`] is what the cluster stores.

mod active_users;
mod client;
pub mod credential;
mod initial_users;
mod jaas;
mod kerberos;
mod oauth;
mod plain;
mod scram;
mod server;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use super::SecurityError;
use super::delegation::ActiveToken;
pub use active_users::{ActiveUser, ActiveUsers};
pub use client::{ClientExchange, SaslClient};
use credential::{ScramCredential, ScramMechanism};
pub(crate) use kerberos::set_replay_cache_dir;
use ringmain_base::text::printable;
pub use server::{SaslServer, ServerExchange};

/// The longest user name, or subject of a JWT, that can log in.
pub(crate) const MAX_NAME_BYTES: usize = 1024;

/// The longest SASL token or JWT. It is enough for a JWT that lists hundreds of groups.
pub const MAX_TOKEN_BYTES: usize = 64 * 1024;

const MECHANISM_NAMES: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
    Gssapi,
}

impl Mechanism {
    const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::OAuthBearer,
        Self::Gssapi,
    ];

    /// Names are case-sensitive, as in Kafka.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// Whether the steps of its exchanges read files, so that they must not run on an executor.
    pub fn blocks(self) -> bool {
        self == Self::Gssapi
    }

    /// Reads one mechanism of the setting `key`. `None` stands for Kafka's default.
    fn from_setting(key: &str, name: Option<&str>) -> Result<Self, SecurityError> {
        let name = name.unwrap_or("GSSAPI");
        Self::from_name(name).ok_or_else(|| {
            SecurityError(format!(
                "{key}: the mechanism `{}` is unknown; set it to {MECHANISM_NAMES}",
                printable(name)
            ))
        })
    }
}

/// Finds a user's stored credential.
pub(crate) type CredentialLookup =
    Arc<dyn Fn(&str, ScramMechanism) -> Option<ScramCredential> + Send + Sync>;

/// The result of a successful authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// Such as `User:alice`.
    pub principal: String,
    /// When the token expires, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<i64>,
    /// The delegation token that the client logged in with, if any. The principal is its owner.
    pub delegation_token: Option<ActiveToken>,
}

impl Login {
    fn of_user(name: &str) -> Self {
        Self {
            principal: format!("User:{name}"),
            expires_at_ms: None,
            delegation_token: None,
        }
    }
}

/// A refused log-in. Neither text holds a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginError {
    /// For the client, with Kafka's wording. It does not reveal whether the user exists.
    pub message: String,
    /// For the log.
    pub reason: String,
    /// Set only if the user or token exists, because an unknown name may be a password in the wrong field.
    pub user: Option<String>,
}

impl LoginError {
    /// A refusal whose reason the client may know.
    fn public(message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            reason: message.clone(),
            message,
            user: None,
        }
    }

    /// A refusal whose reason only the log gets.
    fn invalid_credentials(mechanism: Mechanism, reason: impl Into<String>) -> Self {
        Self {
            message: format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                mechanism.name()
            ),
            reason: reason.into(),
            user: None,
        }
    }

    fn other_authorization_id() -> Self {
        Self::public(
            "Authentication failed: Client requested an authorization id that is different from username",
        )
    }

    fn with_user(mut self, known: Option<&str>) -> Self {
        self.user = known.filter(|it| it.len() <= MAX_NAME_BYTES).map(printable);
        self
    }
}

pub enum ServerStep {
    /// Send this, and wait for the client's next token.
    Challenge(Vec<u8>),
    /// Send this last token, which may be empty.
    Done(Vec<u8>, Login),
}

// Shards share servers and clients, and exchanges move between threads.
const _: () = {
    const fn is_shareable<T: Send + Sync>() {}
    is_shareable::<(SaslServer, ServerExchange, SaslClient, ClientExchange)>();
};
