//! The issuer's current keys, and the thread that refreshes them.

use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread;
use std::time::Duration;

use flume::{Receiver, RecvTimeoutError, Sender};

use super::endpoint::{Endpoint, Retries};
use super::jwks::{self, Key};
use super::millis;
use crate::sasl::{Mechanism, jaas};
use crate::{FetchFailure, SecurityError};
use ringmain_base::sync::lock;
use ringmain_config::security::SecuritySettings;

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The minimum time between two refreshes, however many tokens name unknown keys. A file is read this often.
const MIN_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 20 } else { 1000 });

/// The maximum time until a failed refresh is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

type SharedKeys = Arc<RwLock<Arc<[Key]>>>;

pub(super) struct KeyStore {
    keys: SharedKeys,
    /// Dropping this sender stops the refresh thread.
    refresh_requests: Sender<()>,
    /// Holds the refresher until the first keys have been fetched.
    unstarted: Mutex<Option<Refresher>>,
    retries: Retries,
}

impl KeyStore {
    /// Does not use the network: keys from an HTTP URL are available only after [`Self::fetch_first`].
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
        let is_file = matches!(endpoint, Endpoint::File(_));
        let keys = SharedKeys::default();
        let (refresh_requests, requests) = flume::bounded(1);
        let refresher = Refresher {
            setting,
            endpoint,
            interval: interval.unwrap_or_default(),
            keys: Arc::clone(&keys),
            document: Vec::new(),
            requests,
        };
        let this = Self {
            keys,
            refresh_requests,
            unstarted: Mutex::new(Some(refresher)),
            retries: Retries::load(settings, "sasl.oauthbearer.jwks.endpoint")?,
        };
        if is_file {
            this.fetch_first(false)?;
        }
        Ok(this)
    }

    /// Blocks to fetch the keys, unless that has succeeded before. With `retries`, for as long as the settings allow.
    pub fn fetch_first(&self, retries: bool) -> Result<(), FetchFailure> {
        let mut unstarted = lock(&self.unstarted);
        let Some(refresher) = unstarted.as_mut() else {
            return Ok(());
        };
        refresher.fetch_first(if retries {
            &self.retries
        } else {
            &Retries::NONE
        })?;
        if let Some(refresher) = unstarted.take() {
            refresher.spawn()?;
        }
        Ok(())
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
    requests: Receiver<()>,
}

impl Refresher {
    fn fetch_first(&mut self, retries: &Retries) -> Result<(), FetchFailure> {
        let setting = &self.setting;
        let refuse = |problem: &str| {
            FetchFailure::Misconfigured(SecurityError(format!(
                "{setting}: {problem}; check that it names the issuer's key set (JWKS)"
            )))
        };
        let document =
            retries
                .run(|| self.endpoint.read())
                .map_err(|it| match it.is_transient {
                    true => FetchFailure::Outage(format!("{setting}: {}", it.problem)),
                    false => refuse(&it.problem),
                })?;
        let keys = jwks::parse(&document).map_err(|it| refuse(&it))?;
        if keys.is_empty() {
            return Err(refuse(jwks::NO_USABLE_KEY));
        }
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys.into();
        self.document = document;
        Ok(())
    }

    fn spawn(self) -> Result<(), SecurityError> {
        let setting = self.setting.clone();
        let thread = thread::Builder::new().name("jwks-refresh".into());
        thread.spawn(move || self.run()).map(drop).map_err(|error| {
            SecurityError(format!(
                "{setting}: cannot start the thread that refreshes keys: {error}"
            ))
        })
    }

    fn run(mut self) {
        let mut last_problem = None;
        loop {
            let interval = match last_problem {
                Some(_) => self.interval.min(RETRY_INTERVAL),
                None => self.interval,
            };
            thread::sleep(MIN_INTERVAL);
            let woken = self
                .requests
                .recv_timeout(interval.saturating_sub(MIN_INTERVAL));
            if woken == Err(RecvTimeoutError::Disconnected) || self.requests.is_disconnected() {
                return;
            }
            let problem = self.refresh().err();
            if problem != last_problem {
                match &problem {
                    Some(problem) => {
                        ringmain_base::log::warn!(
                            "{}: {problem}; the previous keys stay in use",
                            self.setting
                        )
                    }
                    None => {
                        ringmain_base::log::info!("{}: the key set can be read again", self.setting)
                    }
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
            0 => ringmain_base::log::warn!(
                "{}: {}; all tokens are refused",
                self.setting,
                jwks::NO_USABLE_KEY
            ),
            count => {
                ringmain_base::log::info!(keys = count, "{}: the key set has changed", self.setting)
            }
        }
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys.into();
        self.document = document;
        Ok(())
    }
}
