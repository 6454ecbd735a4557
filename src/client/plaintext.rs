//! Keeps secrets off plaintext connections to other hosts, unless the user has consented.
//!
//! Every request that carries a secret, or whose response does, first calls [`Client::require_private`]. The check is
//! made on the connection that is about to be used, so it also holds after a failover to another broker.
//!
//! Deliberately absent: a check of the SASL log-in, for which `security.protocol=SASL_PLAINTEXT` is the consent.

use std::io;

use super::connection::Client;
use super::error::ClientError;
use ringmain_config::client::ClientProperties;

/// The client property with which a user consents. It also applies to HTTP.
pub const PLAINTEXT_CREDENTIALS: &str = "ringmain.plaintext.credentials";
/// The property's name up to release 0.5.0.
pub const FORMER_PLAINTEXT_CREDENTIALS: &str = "ringmain.http.plaintext.credentials";

pub fn has_consent(properties: &ClientProperties) -> bool {
    let value = properties.get(PLAINTEXT_CREDENTIALS);
    let value = value.or_else(|| properties.get(FORMER_PLAINTEXT_CREDENTIALS));
    value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

impl Client {
    /// Fails unless the connection has TLS, goes to a loopback address, or the user has consented. `secret` names what
    /// would be exposed.
    pub fn require_private(&self, secret: &str) -> Result<(), ClientError> {
        let connector = self.connector();
        if self.stream.tls_connection().is_some() || connector.allows_plaintext_secrets {
            return Ok(());
        }
        let is_console = connector.dialer().is_some();
        match self.stream.socket().peer_addr() {
            Ok(peer) if peer.ip().to_canonical().is_loopback() => return Ok(()),
            Ok(_) => {}
            // The console reaches its own node through a socket pair, which has no IP address.
            Err(error) if is_console && error.kind() == io::ErrorKind::InvalidInput => {
                return Ok(());
            }
            Err(source) => {
                let address = self.address().to_owned();
                return Err(ClientError::Lost { address, source });
            }
        }
        let advice = match is_console {
            true => "use the console of that node, or turn on TLS for the inter-broker listener"
                .to_owned(),
            false => format!(
                "use a listener with TLS, or accept that with {PLAINTEXT_CREDENTIALS}=true in that cluster's profile or \
                 --command-config (--target-config for `link create` and `link alter`)"
            ),
        };
        Err(ClientError::Unencrypted {
            secret: secret.to_owned(),
            address: self.address().to_owned(),
            advice,
        })
    }
}
