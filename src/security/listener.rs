//! The certificates and users of one listener, which can be replaced while it serves.

use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use rustls::CommonState;
use tracing::{info, warn};

use super::sasl::{CredentialLookup, Mechanism, SaslClient, SaslServer};
use super::tls::{self, ClientTls, ServerTls};
use super::{ANONYMOUS, SecurityError};
use crate::config::BrokerSettings;
use crate::config::listeners::security_protocol;
use crate::config::security::{SecurityProtocol, SecuritySettings};

/// Of a request before log-in, unless `sasl.server.max.receive.size` is set. Kafka's default is eight times as much.
const LOGIN_FRAME_BYTES_MAX: usize = 64 << 10;

pub(crate) struct ListenerSecurity {
    name: String,
    protocol: SecurityProtocol,
    /// For a listener that other nodes dial: the setting that names their SASL mechanism.
    peer_mechanism_key: Option<&'static str>,
    credentials: CredentialLookup,
    current: RwLock<Arc<Loaded>>,
    /// What a reload last failed on, so that it is reported once.
    last_failure: Mutex<Option<SecurityError>>,
}

/// What new connections use. Open ones keep what they began with.
#[derive(Clone)]
pub(crate) struct Loaded {
    pub tls: Option<Arc<ServerTls>>,
    pub sasl: Option<Arc<SaslServer>>,
    /// With these two, this node dials the same listener of others.
    pub peer_tls: Option<Arc<ClientTls>>,
    pub peer_sasl: Option<Arc<SaslClient>>,
    pub failure_delay: Duration,
    pub login_frame_bytes_max: usize,
    settings: SecuritySettings,
    tls_fingerprint: Option<[u8; 32]>,
}

impl ListenerSecurity {
    /// Blocks to read files and to fetch OAuth keys.
    pub fn load(
        settings: &BrokerSettings,
        name: &str,
        peer_mechanism_key: Option<&'static str>,
        credentials: CredentialLookup,
    ) -> Result<Self, SecurityError> {
        let this = Self {
            name: name.to_owned(),
            protocol: security_protocol(settings, name),
            peer_mechanism_key,
            credentials,
            ..Self::plaintext()
        };
        this.replace(this.updated(settings)?);
        Ok(this)
    }

    pub fn plaintext() -> Self {
        let nothing = Loaded {
            tls: None,
            sasl: None,
            peer_tls: None,
            peer_sasl: None,
            failure_delay: Duration::ZERO,
            login_frame_bytes_max: LOGIN_FRAME_BYTES_MAX,
            settings: SecuritySettings::of_client(Default::default()),
            tls_fingerprint: None,
        };
        Self {
            name: SecurityProtocol::Plaintext.to_string(),
            protocol: SecurityProtocol::Plaintext,
            peer_mechanism_key: None,
            credentials: Arc::new(|_, _| None),
            current: RwLock::new(Arc::new(nothing)),
            last_failure: Mutex::default(),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }

    pub fn current(&self) -> Arc<Loaded> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether every connection has to prove who it is.
    pub fn authenticates(&self) -> bool {
        let tls = self.current().tls.clone();
        self.protocol.has_sasl() || tls.is_some_and(|it| it.requires_certificate())
    }

    /// Who the other side of a finished handshake is. With SASL, only the log-in says that.
    pub fn principal_of(
        &self,
        tls: &ServerTls,
        connection: &CommonState,
    ) -> Result<String, String> {
        match self.protocol.has_sasl() {
            true => Ok(ANONYMOUS.to_owned()),
            false => tls.principal(connection),
        }
    }

    /// Whether [`Self::reload`] would succeed. Blocks.
    pub(super) fn check(&self, settings: &BrokerSettings) -> Result<(), SecurityError> {
        self.updated(settings).map(drop)
    }

    /// Takes over changed settings and files. What cannot be loaded changes nothing. Blocks.
    pub(super) fn reload(&self, settings: &BrokerSettings) {
        let mut last_failure = self
            .last_failure
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        match self.updated(settings) {
            Ok(loaded) => {
                if loaded.tls_fingerprint != self.current().tls_fingerprint {
                    info!(listener = self.name, "reloaded the TLS certificates");
                }
                self.replace(loaded);
                *last_failure = None;
            }
            Err(error) if last_failure.as_ref() == Some(&error) => {}
            Err(error) => {
                warn!(
                    listener = self.name,
                    "keeping the previous certificates and users: {error}"
                );
                *last_failure = Some(error);
            }
        }
    }

    fn replace(&self, loaded: Loaded) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
    }

    /// Loads again only what has changed.
    fn updated(&self, broker: &BrokerSettings) -> Result<Loaded, SecurityError> {
        let mut loaded = Loaded::clone(&self.current());
        if self.protocol == SecurityProtocol::Plaintext {
            return Ok(loaded);
        }
        let settings = SecuritySettings::of_listener(broker, &self.name);
        // Before the files are loaded: a change in between is then seen the next time.
        let fingerprint = self.protocol.has_tls().then(|| tls::fingerprint(&settings));
        if fingerprint != loaded.tls_fingerprint {
            loaded.tls = Some(Arc::new(ServerTls::load(
                &settings,
                self.protocol.has_sasl(),
            )?));
            if self.peer_mechanism_key.is_some() {
                loaded.peer_tls = Some(Arc::new(ClientTls::load(&settings)?));
            }
            loaded.tls_fingerprint = fingerprint;
        }
        let is_sasl_current = loaded.sasl.is_some() && settings.has_same("sasl.", &loaded.settings);
        if self.protocol.has_sasl() && !is_sasl_current {
            let server = SaslServer::load(&settings, Arc::clone(&self.credentials))?;
            if let Some(key) = self.peer_mechanism_key {
                loaded.peer_sasl = Some(Arc::new(self.peer_login(&settings, key, &server)?));
            }
            loaded.sasl = Some(Arc::new(server));
        }
        let delay_ms = number(settings.get("connection.failed.authentication.delay.ms"));
        loaded.failure_delay = Duration::from_millis(delay_ms.unwrap_or(0));
        let frame_bytes = number(settings.explicit("sasl.server.max.receive.size"));
        loaded.login_frame_bytes_max = frame_bytes.unwrap_or(LOGIN_FRAME_BYTES_MAX);
        loaded.settings = settings;
        Ok(loaded)
    }

    fn peer_login(
        &self,
        settings: &SecuritySettings,
        key: &str,
        server: &SaslServer,
    ) -> Result<SaslClient, SecurityError> {
        let enabled = server.mechanisms();
        let mechanism = settings.get(key).and_then(Mechanism::from_name);
        if mechanism.is_some_and(|it| enabled.contains(&it)) {
            return SaslClient::load(settings, key);
        }
        let names: Vec<_> = enabled.into_iter().map(Mechanism::name).collect();
        Err(SecurityError(format!(
            "set `{key}` to a mechanism that the listener {} has enabled: {}",
            self.name,
            names.join(", ")
        )))
    }
}

impl Loaded {
    /// `connections.max.reauth.ms`
    pub fn session_lifetime_max(&self, mechanism: Mechanism) -> Option<Duration> {
        let settings = self.settings.for_mechanism(mechanism.name());
        let milliseconds = number(settings.get("connections.max.reauth.ms"));
        milliseconds.filter(|it| *it > 0).map(Duration::from_millis)
    }
}

/// `None` also for a negative number.
fn number<T: std::str::FromStr>(text: Option<&str>) -> Option<T> {
    text?.parse().ok()
}
