//! TLS configurations from Kafka's `ssl.*` settings.

use std::sync::Arc;

use rustls::{ClientConnection, CommonState, ServerConfig};

use super::SecurityError;
use crate::config::security::SecuritySettings;

/// The server side of one listener.
pub(crate) struct ServerTls {}

impl ServerTls {
    /// Blocks to read files. `has_sasl`: as in Kafka, a SASL_SSL listener asks for a certificate only if
    /// `ssl.client.auth` is set with the listener's prefix.
    pub fn load(settings: &SecuritySettings, has_sasl: bool) -> Result<Self, SecurityError> {
        unimplemented!()
    }

    pub fn config(&self) -> Arc<ServerConfig> {
        unimplemented!()
    }

    /// Whether a client without a certificate is refused.
    pub fn requires_certificate(&self) -> bool {
        unimplemented!()
    }

    /// The principal of a finished handshake, such as `User:CN=app`; [`ANONYMOUS`](super::ANONYMOUS) without a
    /// certificate. The error says that no mapping rule applies.
    pub fn principal(&self, connection: &CommonState) -> Result<String, String> {
        unimplemented!()
    }
}

/// The side that connects: a client, or a node that dials its peers.
pub(crate) struct ClientTls {}

impl ClientTls {
    /// Blocks to read files.
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        unimplemented!()
    }

    pub fn config(&self) -> Arc<rustls::ClientConfig> {
        unimplemented!()
    }

    pub fn connect(&self, host: &str) -> Result<ClientConnection, SecurityError> {
        unimplemented!()
    }
}

/// The name that a host's certificate must have.
pub(crate) fn server_name(
    host: &str,
) -> Result<rustls::pki_types::ServerName<'static>, SecurityError> {
    unimplemented!()
}

/// An HTTP client that trusts and presents what the `ssl.*` settings name; the system's authorities by default.
pub(crate) fn http_client_config(
    settings: &SecuritySettings,
) -> Result<ureq::tls::TlsConfig, SecurityError> {
    unimplemented!()
}

/// Changes when the `ssl.*` settings or the files that they name do. Blocks to read them.
pub(crate) fn fingerprint(settings: &SecuritySettings) -> [u8; 32] {
    unimplemented!()
}
