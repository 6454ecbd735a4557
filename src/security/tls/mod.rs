//! TLS configurations from Kafka's `ssl.*` settings.
//!
//! rustls speaks the protocol. OpenSSL validates certificate paths, and makes and checks the handshake's signatures.
//!
//! Sessions are never resumed: a cache would be a lock that all cores share, and a resumed session would outlive a
//! change of the trust store.

mod certificate;
mod der;
mod https;
mod identity;
mod jks;
mod mapping;
mod pem;
mod pkcs12;
mod protocols;
mod resolver;
mod signatures;
mod store;
mod subject;
#[cfg(test)]
mod tests;
mod trust;
mod usage;
mod verifier;

use std::sync::Arc;

use ring::digest;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::server::{NoServerSessionStorage, ResolvesServerCertUsingSni};
use rustls::{ClientConfig, ClientConnection, CommonState, ServerConfig};

use super::{ANONYMOUS, SecurityError};
pub use https::Https;
use identity::{Identity, Role};
use mapping::MappingRules;
use protocols::Protocols;
pub use protocols::ring_provider;
use ringmain_base::text::printable;
use ringmain_config::java_regex::TooSlow;
use ringmain_config::security::{LISTENER_PREFIX, SecuritySettings};
use ringmain_config::table;
use store::Origin;
use trust::Trust;
use verifier::{ClientVerifier, ServerVerifier};

const CLIENT_AUTH: &str = "ssl.client.auth";
const RULES: &str = "ssl.principal.mapping.rules";
const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";

/// The server side of one listener.
pub struct ServerTls {
    config: Arc<ServerConfig>,
    requires_certificate: bool,
    asks_for_certificate: bool,
    rules: MappingRules,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientAuth {
    None,
    Requested,
    Required,
}

impl ServerTls {
    /// Blocks to read files. `has_sasl`: as in Kafka, a SASL_SSL listener asks for a certificate only if
    /// `ssl.client.auth` is set with the listener's prefix.
    pub fn load(settings: &SecuritySettings, has_sasl: bool) -> Result<Self, SecurityError> {
        let error = |key, predicate: &str| Origin::of_setting(settings, key).error(predicate);
        let identity = Identity::load(settings, Role::Server)?.ok_or_else(|| {
            error(KEY_STORE, "is not set; a TLS listener needs a PEM or PKCS12 file with its key and certificate")
        })?;
        let protocols = Protocols::load(settings, Some(identity.certified.key.algorithm()))?;
        let builder = ServerConfig::builder_with_provider(Arc::clone(&protocols.provider))
            .with_protocol_versions(&protocols.versions)
            .map_err(cannot_start)?;
        let client_auth = client_auth(settings, has_sasl)?;
        let requires_certificate = client_auth == ClientAuth::Required;
        // A broken trust store is an error even where this listener does not use it.
        let builder = match (client_auth, Trust::load(settings)?) {
            (ClientAuth::None, _) => builder.with_no_client_auth(),
            (_, Some(trust)) => {
                let verifier = ClientVerifier::new(trust, requires_certificate);
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
            // With the system's authorities, anyone who can buy a certificate could log in.
            (_, None) => {
                let predicate = "is not set, but `ssl.client.auth` asks for certificates; name the authorities that sign them";
                return Err(error(TRUST_STORE, predicate));
            }
        };
        let mut config = builder.with_cert_resolver(identity.resolver());
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let rules = MappingRules::parse(settings.get(RULES).unwrap_or_default());
        Ok(Self {
            config: Arc::new(config),
            requires_certificate,
            asks_for_certificate: client_auth != ClientAuth::None,
            rules: rules.map_err(|it| error(RULES, &it))?,
        })
    }

    /// Returns a configuration whose handshakes all fail.
    pub(crate) fn closed(&self) -> Self {
        let mut config = ServerConfig::clone(&self.config);
        config.cert_resolver = Arc::new(ResolvesServerCertUsingSni::new());
        Self {
            config: Arc::new(config),
            requires_certificate: true,
            asks_for_certificate: true,
            rules: MappingRules::default(),
        }
    }

    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Whether a client without a certificate is refused.
    pub(crate) fn requires_certificate(&self) -> bool {
        self.requires_certificate
    }

    pub(crate) fn asks_for_certificate(&self) -> bool {
        self.asks_for_certificate
    }

    /// The principal of a finished handshake, such as `User:CN=app`; [`ANONYMOUS`] without a
    /// certificate. The error says that no mapping rule applies.
    pub(crate) fn principal(&self, connection: &CommonState) -> Result<String, String> {
        // A certificate proves nothing until the client has signed the handshake with its key.
        if connection.is_handshaking() {
            return Err("the TLS handshake is not finished".to_owned());
        }
        let Some(leaf) = connection.peer_certificates().and_then(<[_]>::first) else {
            return Ok(ANONYMOUS.to_owned());
        };
        let leaf = certificate::parse(leaf).map_err(|_| "the client's certificate is malformed")?;
        let subject = subject::rfc_2253(leaf.subject());
        match self.rules.apply(&subject) {
            Ok(Some(name)) => Ok(format!("User:{name}")),
            Ok(None) => Err(format!(
                "no rule of `{RULES}` applies to {}",
                printable(&subject)
            )),
            Err(TooSlow) => Err(format!(
                "a rule of `{RULES}` backtracks too much on {}; simplify its pattern",
                printable(&subject)
            )),
        }
    }
}

fn client_auth(settings: &SecuritySettings, has_sasl: bool) -> Result<ClientAuth, SecurityError> {
    let origin = Origin::of_setting(settings, CLIENT_AUTH);
    let value = settings.get(CLIENT_AUTH).unwrap_or("none");
    let client_auth = match &*value.to_ascii_lowercase() {
        "none" => return Ok(ClientAuth::None),
        "requested" => ClientAuth::Requested,
        "required" => ClientAuth::Required,
        _ => return Err(origin.error("must be required, requested or none")),
    };
    if has_sasl && !settings.name_of(CLIENT_AUTH).starts_with(LISTENER_PREFIX) {
        origin.warn("applies to a SASL_SSL listener only with the prefix `listener.name.NAME.`");
        return Ok(ClientAuth::None);
    }
    Ok(client_auth)
}

/// The side that connects: a client, or a node that dials its peers.
pub struct ClientTls {
    config: Arc<ClientConfig>,
}

impl ClientTls {
    /// Blocks to read files.
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        let key = "ssl.endpoint.identification.algorithm";
        let checks_name = match settings.get(key) {
            None => false,
            Some(it) if it.eq_ignore_ascii_case("https") => true,
            Some(_) => {
                let predicate = "must be https, or empty to skip the check of host names";
                return Err(Origin::of_setting(settings, key).error(predicate));
            }
        };
        Self::load_with(settings, checks_name)
    }

    fn load_with(settings: &SecuritySettings, checks_name: bool) -> Result<Self, SecurityError> {
        let protocols = Protocols::load(settings, None)?;
        let trust = Trust::load_or_system(settings)?;
        let builder = ClientConfig::builder_with_provider(protocols.provider)
            .with_protocol_versions(&protocols.versions)
            .map_err(cannot_start)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier { trust, checks_name }));
        let mut config = match Identity::load(settings, Role::Client)? {
            Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Self {
            config: Arc::new(config),
        })
    }

    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    pub fn connect(&self, host: &str) -> Result<ClientConnection, SecurityError> {
        ClientConnection::new(self.config(), server_name(host)?).map_err(cannot_start)
    }
}

fn cannot_start(error: rustls::Error) -> SecurityError {
    SecurityError(format!("cannot start TLS: {error}"))
}

/// The name that a host's certificate must have.
pub fn server_name(host: &str) -> Result<ServerName<'static>, SecurityError> {
    // Neither the brackets nor the zone of an IPv6 address are in a certificate.
    let bare = host.trim_matches(['[', ']']);
    let bare = bare.split_once('%').map_or(bare, |(address, _)| address);
    ServerName::try_from(bare.to_owned()).map_err(|_| {
        SecurityError(format!(
            "`{}` is neither a DNS name nor an IP address, which TLS needs",
            printable(host)
        ))
    })
}

/// Changes when the `ssl.*` settings or the files that they name do. Blocks to read them.
pub(crate) fn fingerprint(settings: &SecuritySettings) -> [u8; 32] {
    let mut digest = digest::Context::new(&digest::SHA256);
    let mut add = |bytes: &[u8]| {
        digest.update(&bytes.len().to_le_bytes());
        digest.update(bytes);
    };
    for setting in table::broker_settings().filter(|it| it.name.starts_with("ssl.")) {
        // The prefix matters to `ssl.client.auth`.
        add(settings.name_of(setting.name).as_bytes());
        add(settings.get(setting.name).unwrap_or_default().as_bytes());
    }
    for path in [KEY_STORE, TRUST_STORE]
        .into_iter()
        .filter_map(|it| settings.get(it))
    {
        add(&store::read_file(path).unwrap_or_default());
    }
    let mut fingerprint = [0; 32];
    fingerprint.copy_from_slice(digest.finish().as_ref());
    fingerprint
}
