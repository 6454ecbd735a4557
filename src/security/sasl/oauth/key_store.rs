//! The issuer's current keys, and the thread that refreshes them.

use std::sync::{Arc, PoisonError, RwLock};
use std::thread;
use std::time::Duration;

use flume::{Receiver, RecvTimeoutError, Sender};

use super::endpoint::{Endpoint, Retries};
use super::jwks::{self, Key};
use super::millis;
use crate::config::security::SecuritySettings;
use crate::security::SecurityError;
use crate::security::sasl::{Mechanism, jaas};

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The least time between two refreshes, however many tokens name unknown keys. A file is read this often.
const MIN_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 20 } else { 1000 });

/// The most time until a failed refresh is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

type SharedKeys = Arc<RwLock<Arc<[Key]>>>;

pub(super) struct KeyStore {
    keys: SharedKeys,
    /// Dropping it ends the thread.
    refresh_requests: Sender<()>,
}

impl KeyStore {
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        let setting = settings.name_of(URL);
        let entry = jaas::Entry::load_for(settings, Mechanism::OAuthBearer)?;
        let endpoint = Endpoint::load(settings, URL, &entry)?.ok_or_else(|| {
            SecurityError(format!(
                "OAUTHBEARER does not accept unsecured tokens; set {setting} to the issuer's key set (JWKS)"
            ))
        })?;
        let interval = match endpoint {
            Endpoint::File(_) => None,
            Endpoint::Http(_) => millis(settings, "sasl.oauthbearer.jwks.endpoint.refresh.ms")?,
        };
        let refuse = |problem: &str| {
            SecurityError(format!(
                "{setting}: {problem}; check that it names the issuer's key set (JWKS)"
            ))
        };
        let document =
            Retries::load(settings, "sasl.oauthbearer.jwks.endpoint")?.run(|| endpoint.read());
        let document = document.map_err(|it| refuse(&it.problem))?;
        let keys = jwks::parse(&document).map_err(|it| refuse(&it))?;
        if keys.is_empty() {
            return Err(refuse(jwks::NO_USABLE_KEY));
        }
        let keys = Arc::new(RwLock::new(keys.into()));
        let refresher = Refresher {
            setting: setting.clone(),
            endpoint,
            interval: interval.unwrap_or_default(),
            keys: Arc::clone(&keys),
            document,
        };
        let (refresh_requests, requests) = flume::bounded(1);
        thread::Builder::new()
            .name("jwks-refresh".into())
            .spawn(move || refresher.run(&requests))
            .map_err(|error| {
                SecurityError(format!(
                    "{setting}: cannot start the thread that refreshes keys: {error}"
                ))
            })?;
        Ok(Self {
            keys,
            refresh_requests,
        })
    }

    pub fn keys(&self) -> Arc<[Key]> {
        self.keys
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Never blocks.
    pub fn request_refresh(&self) {
        let _ = self.refresh_requests.try_send(());
    }
}

struct Refresher {
    setting: String,
    endpoint: Endpoint,
    interval: Duration,
    keys: SharedKeys,
    /// What the keys were parsed from.
    document: Vec<u8>,
}

impl Refresher {
    fn run(mut self, requests: &Receiver<()>) {
        let mut last_problem = None;
        loop {
            let interval = match last_problem {
                Some(_) => self.interval.min(RETRY_INTERVAL),
                None => self.interval,
            };
            thread::sleep(MIN_INTERVAL);
            let woken = requests.recv_timeout(interval.saturating_sub(MIN_INTERVAL));
            if woken == Err(RecvTimeoutError::Disconnected) || requests.is_disconnected() {
                return;
            }
            let problem = self.refresh().err();
            if problem != last_problem {
                match &problem {
                    Some(problem) => {
                        tracing::warn!("{}: {problem}; the previous keys stay in use", self.setting)
                    }
                    None => tracing::info!("{}: the key set can be read again", self.setting),
                }
            }
            last_problem = problem;
        }
    }

    /// A valid set always replaces the keys, even if it is empty: that is how an issuer revokes them.
    fn refresh(&mut self) -> Result<(), String> {
        let document = self.endpoint.read().map_err(|it| it.problem)?;
        if document == self.document {
            return Ok(());
        }
        let keys = jwks::parse(&document)?;
        match keys.len() {
            0 => tracing::warn!(
                "{}: {}; all tokens are refused",
                self.setting,
                jwks::NO_USABLE_KEY
            ),
            count => tracing::info!(keys = count, "{}: the key set has changed", self.setting),
        }
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys.into();
        self.document = document;
        Ok(())
    }
}
