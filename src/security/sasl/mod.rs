//! SASL mechanisms, as server and as client. They exchange tokens and know nothing of how those travel.

pub(crate) mod credential;

use std::sync::Arc;

use super::SecurityError;
use crate::config::security::SecuritySettings;
use credential::{ScramCredential, ScramMechanism};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
}

impl Mechanism {
    pub fn from_name(name: &str) -> Option<Self> {
        unimplemented!()
    }

    pub fn name(self) -> &'static str {
        unimplemented!()
    }
}

/// Finds a user's stored credential.
pub(crate) type CredentialLookup =
    Arc<dyn Fn(&str, ScramMechanism) -> Option<ScramCredential> + Send + Sync>;

/// Who has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Login {
    /// Such as `User:alice`.
    pub principal: String,
    /// When a token ends, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<i64>,
}

/// A refused log-in. Neither text holds a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoginError {
    /// For the client, in Kafka's words. It does not tell whether the user exists.
    pub message: String,
    /// For the log.
    pub reason: String,
    /// The name that was tried, if it is known.
    pub user: Option<String>,
}

pub(crate) enum ServerStep {
    /// Send this, and wait for the client's next token.
    Challenge(Vec<u8>),
    /// Send this last token, which may be empty.
    Done(Vec<u8>, Login),
}

/// The mechanisms of one listener. Is `Send` and `Sync`.
pub(crate) struct SaslServer {}

impl SaslServer {
    /// Blocks to read or fetch the keys of OAUTHBEARER, which a thread keeps current until this is dropped.
    pub fn load(
        settings: &SecuritySettings,
        credentials: CredentialLookup,
    ) -> Result<Self, SecurityError> {
        unimplemented!()
    }

    pub fn mechanisms(&self) -> Vec<Mechanism> {
        unimplemented!()
    }

    /// `None` if the mechanism is not enabled.
    pub fn start(&self, mechanism: Mechanism) -> Option<ServerExchange> {
        unimplemented!()
    }

    /// For HTTP Basic: tries PLAIN's users, then SCRAM's, which takes milliseconds.
    pub fn check_password(&self, user: &str, password: &str) -> Result<Login, LoginError> {
        unimplemented!()
    }

    /// For HTTP Bearer.
    pub fn check_token(&self, token: &str) -> Result<Login, LoginError> {
        unimplemented!()
    }
}

/// One log-in in progress. Is `Send`.
pub(crate) struct ServerExchange {}

impl ServerExchange {
    /// Never blocks. After `Done` or an error, every further token is an error.
    pub fn step(&mut self, token: &[u8]) -> Result<ServerStep, LoginError> {
        unimplemented!()
    }
}

/// The credentials with which a client or a node logs in. Is `Send` and `Sync`.
pub(crate) struct SaslClient {}

impl SaslClient {
    /// `mechanism_key` is the setting that names the mechanism, such as `sasl.mechanism`. Does not use the network.
    pub fn load(settings: &SecuritySettings, mechanism_key: &str) -> Result<Self, SecurityError> {
        unimplemented!()
    }

    pub fn mechanism(&self) -> Mechanism {
        unimplemented!()
    }

    /// The exchange and its first token. Blocks if an OAuth token has to be fetched.
    pub fn start(&self) -> Result<(ClientExchange, Vec<u8>), SecurityError> {
        unimplemented!()
    }

    /// The value of an HTTP `Authorization` header. Blocks as [`Self::start`] does.
    pub fn http_authorization(&self) -> Result<String, SecurityError> {
        unimplemented!()
    }
}

/// Is `Send`.
pub(crate) struct ClientExchange {}

impl ClientExchange {
    /// Takes the server's response to the last token. Returns the next token, or `None` when the log-in is complete.
    pub fn step(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        unimplemented!()
    }
}
