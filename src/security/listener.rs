//! The certificates and users of one listener, which can be replaced while it serves.

mod fallback;

use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use ringmain_base::log::{info, warn};
use rustls::CommonState;

use super::delegation::TokenAuthority;
use super::sasl::{ActiveUser, ActiveUsers, CredentialLookup, Mechanism, SaslClient, SaslServer};
use super::tls::{self, ClientTls, ServerTls};
use super::{ANONYMOUS, FetchFailure, SecurityError};
use ringmain_base::sync::lock;
use ringmain_config::BrokerSettings;
use ringmain_config::listeners::security_protocol;
use ringmain_config::security::{SecurityProtocol, SecuritySettings};

/// The size limit of a request before authentication, unless `sasl.server.max.receive.size` is set. Kafka's default is
/// eight times as much.
const LOGIN_FRAME_BYTES_MAX: usize = 64 << 10;
pub(super) const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

pub struct ListenerSecurity {
    name: String,
    protocol: SecurityProtocol,
    /// For a listener that other nodes dial: the setting that names their SASL mechanism.
    peer_mechanism_key: Option<&'static str>,
    credentials: CredentialLookup,
    users: Arc<ActiveUsers>,
    /// `None` if the listener accepts no delegation tokens.
    tokens: Option<Arc<TokenAuthority>>,
    current: RwLock<Arc<Loaded>>,
    /// The errors of the last reload, so that each is reported once.
    last_failures: Mutex<Vec<SecurityError>>,
}

/// The configuration for new connections. Open connections keep the one that they started with.
#[derive(Clone)]
pub struct Loaded {
    pub tls: Option<Arc<ServerTls>>,
    pub sasl: Option<Arc<SaslServer>>,
    /// `peer_tls` and `peer_sasl` are for connecting to the same listener on other nodes.
    pub peer_tls: Option<Arc<ClientTls>>,
    pub peer_sasl: Option<Arc<SaslClient>>,
    pub failure_delay: Duration,
    pub login_frame_bytes_max: usize,
    /// The effective settings. TLS and SASL lag behind them while they cannot be loaded.
    settings: Arc<SecuritySettings>,
    /// The layers that `settings` was derived from.
    layers: Arc<BrokerSettings>,
    tls_fingerprint: Option<[u8; 32]>,
    sasl_settings: Option<Arc<SecuritySettings>>,
    /// Why the dynamic settings that determine trust have been [unusable](fallback) since startup.
    tls_problem: Option<SecurityError>,
    sasl_problem: Option<SecurityError>,
}

impl ListenerSecurity {
    /// Blocks to read files. The caller must then call [`Self::reach_issuer`]. If this adds to `problems`, the result
    /// must not serve clients.
    pub fn load(
        settings: &BrokerSettings,
        name: &str,
        peer_mechanism_key: Option<&'static str>,
        credentials: CredentialLookup,
        users: Arc<ActiveUsers>,
        tokens: Option<Arc<TokenAuthority>>,
        problems: &mut Vec<SecurityError>,
    ) -> Self {
        let this = Self {
            name: name.to_owned(),
            protocol: security_protocol(settings, name),
            peer_mechanism_key,
            credentials,
            users,
            tokens,
            ..Self::plaintext()
        };
        if this.protocol != SecurityProtocol::Plaintext {
            this.replace(this.with_settings(settings));
        }
        if let Err(problem) = this.update_tls() {
            problems.extend(this.fall_back_tls(problem).err());
        }
        match this.with_new_sasl(&this.current()) {
            Ok(Some(loaded)) => this.replace(loaded),
            Ok(None) => {}
            Err(problem) => problems.extend(this.fall_back_sasl(problem).err()),
        }
        this
    }

    /// Makes one attempt to get the OAuth keys, and this node's own token, that are still missing. Blocks.
    pub(super) fn reach_issuer(&self) -> Result<(), FetchFailure> {
        let loaded = self.current();
        loaded.sasl.iter().try_for_each(|it| it.fetch_keys(false))?;
        loaded.peer_sasl.iter().try_for_each(|it| it.reach_issuer())
    }

    pub fn plaintext() -> Self {
        let nothing = Loaded {
            tls: None,
            sasl: None,
            peer_tls: None,
            peer_sasl: None,
            failure_delay: Duration::ZERO,
            login_frame_bytes_max: LOGIN_FRAME_BYTES_MAX,
            settings: Arc::new(SecuritySettings::of_client(Default::default())),
            layers: Arc::default(),
            tls_fingerprint: None,
            sasl_settings: None,
            tls_problem: None,
            sasl_problem: None,
        };
        Self {
            name: SecurityProtocol::Plaintext.to_string(),
            protocol: SecurityProtocol::Plaintext,
            peer_mechanism_key: None,
            credentials: Arc::new(|_, _| None),
            users: Arc::default(),
            tokens: None,
            current: RwLock::new(Arc::new(nothing)),
            last_failures: Mutex::default(),
        }
    }

    /// For a session that has just logged in with this user's SCRAM password.
    pub fn active_user(&self, name: &str) -> ActiveUser {
        self.users.activate(name, &self.credentials)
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

    /// Whether every connection must authenticate.
    pub fn authenticates(&self) -> bool {
        let tls = self.current().tls.clone();
        self.protocol.has_sasl() || tls.is_some_and(|it| it.requires_certificate())
    }

    /// Whether Kerberos is the only way to log in, which browsers and most HTTP clients do not support.
    pub fn has_only_kerberos(&self) -> bool {
        let sasl = self.current().sasl.clone();
        sasl.is_some_and(|it| it.mechanisms() == [Mechanism::Gssapi])
    }

    /// Whether no connection can authenticate.
    pub(super) fn has_only_anonymous_callers(&self) -> bool {
        let tls = self.current().tls.clone();
        !self.protocol.has_sasl() && tls.is_none_or(|it| !it.asks_for_certificate())
    }

    /// Returns the peer's principal after a finished handshake. With SASL, only the log-in determines the principal.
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

    /// What the listener would use with these settings. Blocks.
    pub(super) fn preview(&self, settings: &BrokerSettings) -> Result<Loaded, SecurityError> {
        let altered = self.with_settings(settings);
        let altered = self.with_new_tls(&altered)?.unwrap_or(altered);
        if altered.settings.has_same("sasl.", &self.current().settings) {
            return Ok(altered);
        }
        let loaded = self.with_new_sasl(&altered)?.unwrap_or(altered);
        loaded.fetch_keys()?;
        Ok(loaded)
    }

    /// Reloads changed files, and applies `changed` settings. TLS and SASL each keep their previous state if they
    /// cannot be loaded. Blocks.
    pub(super) fn reload(&self, changed: Option<&BrokerSettings>) {
        if self.protocol == SecurityProtocol::Plaintext {
            return;
        }
        let mut last_failures = lock(&self.last_failures);
        if let Some(settings) = changed {
            self.replace(self.with_settings(settings));
        }
        let mut failures = Vec::new();
        let mut report = |what: &str, result: Result<bool, SecurityError>| match result {
            Ok(true) => info!(listener = self.name, "reloaded the {what}"),
            Ok(false) => {}
            Err(error) => {
                if !last_failures.contains(&error) {
                    warn!(listener = self.name, "keeping the previous {what}: {error}");
                }
                failures.push(error);
            }
        };
        // TLS first: SASL may wait for an OAuth issuer.
        let tls = self.update_tls();
        if let Err(problem) = &tls
            && self.current().tls_problem.is_some()
        {
            // The trust store may be usable by now, while the key store is not.
            let _ = self.fall_back_tls(problem.clone());
        }
        report("certificates", tls);
        report("SASL settings", self.update_sasl());
        *last_failures = failures;
    }

    fn replace(&self, loaded: Loaded) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
    }

    /// Returns whether anything has changed.
    fn update_tls(&self) -> Result<bool, SecurityError> {
        let loaded = self.with_new_tls(&self.current())?;
        Ok(loaded.map(|it| self.replace(it)).is_some())
    }

    /// Returns whether anything has changed.
    fn update_sasl(&self) -> Result<bool, SecurityError> {
        let loaded = self.with_new_sasl(&self.current())?;
        loaded.iter().try_for_each(Loaded::fetch_keys)?;
        Ok(loaded.map(|it| self.replace(it)).is_some())
    }

    /// Leaves TLS and SASL as they are.
    fn with_settings(&self, broker: &BrokerSettings) -> Loaded {
        let settings = SecuritySettings::of_listener(broker, &self.name);
        let delay_ms = number(settings.get("connection.failed.authentication.delay.ms"));
        let frame_bytes = number(settings.explicit("sasl.server.max.receive.size"));
        Loaded {
            failure_delay: Duration::from_millis(delay_ms.unwrap_or(0)),
            login_frame_bytes_max: frame_bytes.unwrap_or(LOGIN_FRAME_BYTES_MAX),
            settings: Arc::new(settings),
            layers: Arc::new(broker.clone()),
            ..Loaded::clone(&self.current())
        }
    }

    /// `None` if the TLS of `before` matches its settings and their files.
    fn with_new_tls(&self, before: &Loaded) -> Result<Option<Loaded>, SecurityError> {
        let settings = &before.settings;
        // Take the fingerprint before loading the files, so that the next reload sees a change in between.
        let tls_fingerprint = self.protocol.has_tls().then(|| tls::fingerprint(settings));
        if tls_fingerprint == before.tls_fingerprint {
            return Ok(None);
        }
        let server = ServerTls::load(settings, self.protocol.has_sasl())?;
        let client = self.peer_mechanism_key.map(|_| ClientTls::load(settings));
        Ok(Some(Loaded {
            tls: Some(Arc::new(server)),
            peer_tls: client.transpose()?.map(Arc::new),
            tls_fingerprint,
            tls_problem: None,
            ..before.clone()
        }))
    }

    /// `None` if the SASL of `before` matches its settings.
    fn with_new_sasl(&self, before: &Loaded) -> Result<Option<Loaded>, SecurityError> {
        let (settings, loaded_from) = (&before.settings, before.sasl_settings.as_ref());
        if !self.protocol.has_sasl() || loaded_from.is_some_and(|it| it.has_same("sasl.", settings))
        {
            return Ok(None);
        }
        let server = SaslServer::load(settings, Arc::clone(&self.credentials))?;
        let server = server.with_tokens(self.tokens.clone());
        let client = self
            .peer_mechanism_key
            .map(|key| self.peer_login(settings, key, &server));
        Ok(Some(Loaded {
            sasl: Some(Arc::new(server)),
            peer_sasl: client.transpose()?.map(Arc::new),
            sasl_settings: Some(Arc::clone(settings)),
            sasl_problem: None,
            ..before.clone()
        }))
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
            let client = SaslClient::load(settings, key)?;
            if client.has_delegation_token() {
                return Err(SecurityError(format!(
                    "a node cannot log in with a delegation token; remove tokenauth from sasl.jaas.config of the listener {}",
                    self.name
                )));
            }
            return Ok(client);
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
    pub(super) fn has_same_tls(&self, other: &Self) -> bool {
        self.tls_fingerprint == other.tls_fingerprint
    }

    pub(super) fn has_same_sasl(&self, other: &Self) -> bool {
        self.settings.has_same("sasl.", &other.settings)
    }

    fn fetch_keys(&self) -> Result<(), FetchFailure> {
        self.sasl.iter().try_for_each(|it| it.fetch_keys(true))
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    fn with_new_certificate(mechanism: &str) -> BrokerSettings {
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let entries = [
            ("ssl.keystore.key", identity.signing_key.serialize_pem()),
            ("ssl.keystore.certificate.chain", identity.cert.pem()),
            ("sasl.enabled.mechanisms", mechanism.to_owned()),
        ];
        BrokerSettings::from_static(
            entries
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect(),
        )
    }

    #[test]
    fn unusable_dynamic_sasl_settings_admit_nobody_until_they_are_deleted() {
        let mut file = with_new_certificate("PLAIN");
        let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_former=\"secret\";";
        let key = "listener.name.sasl_ssl.plain.sasl.jaas.config";
        file.static_entries.insert(key.into(), users.into());
        let mut stored = file.clone();
        // Nothing names the issuer's keys.
        let dynamic = [("sasl.enabled.mechanisms".into(), "OAUTHBEARER".into())];
        stored.dynamic_broker_entries = dynamic.into();
        let (lookup, mut problems) = (Arc::new(|_: &str, _| None), Vec::new());
        let listener = ListenerSecurity::load(
            &stored,
            "SASL_SSL",
            None,
            lookup,
            Arc::default(),
            None,
            &mut problems,
        );
        assert_eq!(problems, []);
        let admits = || {
            let sasl = listener.current().sasl.clone().unwrap();
            sasl.check_password("former", "secret").is_ok()
        };
        listener.reload(None);
        assert!(!admits() && listener.trust_problem().is_some());
        listener.reload(Some(&file));
        assert!(admits() && listener.trust_problem().is_none());
    }

    #[test]
    fn a_certificate_is_reloaded_while_sasl_cannot_be_and_only_once() {
        let settings = with_new_certificate("SCRAM-SHA-256");
        let mut problems = Vec::new();
        let listener = ListenerSecurity::load(
            &settings,
            "SASL_SSL",
            None,
            Arc::new(|_, _| None),
            Arc::default(),
            None,
            &mut problems,
        );
        assert!(problems.is_empty(), "{problems:?}");
        let first = listener.current();

        // PLAIN has no users.
        let broken = with_new_certificate("PLAIN");
        assert!(listener.preview(&broken).is_err());
        listener.reload(Some(&broken));
        let second = listener.current();
        assert_ne!(second.tls_fingerprint, first.tls_fingerprint);
        assert!(Arc::ptr_eq(
            second.sasl.as_ref().unwrap(),
            first.sasl.as_ref().unwrap()
        ));
        assert!(listener.preview(&with_new_certificate("PLAIN")).is_ok());

        listener.reload(None);
        assert!(Arc::ptr_eq(&listener.current(), &second));
    }
}
