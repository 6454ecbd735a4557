//! Where a client's tickets come from, and how they stay valid.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::check_keytab_file;
use ringmain_base::log::debug;
use ringmain_base::sync::lock;
use ringmain_config::kerberos::TicketSource;
use ringmain_config::security::SecuritySettings;
use ringmain_io::gssapi::{self, Context, GssError, Initiator, MemoryCache, MemoryFile};

/// The least time between two log-ins at the KDC that failures cause. A KDC may lock an account that tries a stale key
/// too often.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A ticket in a cache is renewed after half of what remains, unless that is less than this.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

type Initiated = Result<(Context, Vec<u8>), GssError>;

pub(super) enum Tickets {
    Keytab(Box<Keytab>),
    Cache(Arc<Cache>),
}

impl Tickets {
    pub fn load(source: TicketSource, settings: &SecuritySettings) -> Result<Self, String> {
        // A missing library or a broken krb5.conf shows here, and not at the first log-in.
        gssapi::default_realm().map_err(|it| it.text)?;
        const LINK_NEEDS_KEYTAB: &str = "a link reads neither files nor ticket caches on the brokers; use useKeyTab=true, \
            with a keytab that the command can read";
        let (principal, path) = match source {
            TicketSource::Keytab { principal, path } => (principal, path),
            TicketSource::Cache { .. } if settings.sent_files().is_some() => {
                return Err(LINK_NEEDS_KEYTAB.to_owned());
            }
            TicketSource::Cache { principal, name } => {
                return Ok(Self::Cache(Arc::new(Cache {
                    principal,
                    name,
                    is_renewing: AtomicBool::new(false),
                })));
            }
        };
        let sent = match settings.sent_files() {
            Some(files) => {
                let file = MemoryFile::new(files.get(&path).ok_or(LINK_NEEDS_KEYTAB)?);
                Some(file.map_err(|error| format!("the keytab cannot be held: {error}"))?)
            }
            None => check_keytab_file(&path).map(|()| None)?,
        };
        Ok(Self::Keytab(Box::new(Keytab {
            principal,
            path: sent.as_ref().map_or(path, MemoryFile::path),
            _sent: sent,
            current: Mutex::default(),
            last_login: Mutex::default(),
            was_refused: AtomicBool::new(false),
        })))
    }

    /// Blocks if it has to ask the KDC.
    pub fn initiate(&self, service: &str, host: &str) -> Initiated {
        match self {
            Self::Keytab(keytab) => keytab.initiate(service, host),
            Self::Cache(cache) => cache.initiate(service, host),
        }
    }

    /// Makes a later log-in get new tickets, if it can. Never blocks.
    pub fn note_refusal(&self) {
        if let Self::Keytab(keytab) = self {
            keytab.was_refused.store(true, Ordering::Relaxed);
        }
    }

    /// For a failure without advice of its own.
    pub fn advice(&self) -> String {
        match self {
            Self::Keytab(keytab) => format!(
                "check that the keytab is not stale, and has the current key version of {}",
                keytab.principal
            ),
            Self::Cache(cache) => match &cache.name {
                Some(name) => format!("run `kinit -c {name}`, or give a keytab"),
                None => "run kinit, or give a keytab".to_owned(),
            },
        }
    }
}

/// The library replaces the tickets in a cache when they grow old, and keeps them while the KDC is down.
pub(super) struct Keytab {
    principal: String,
    path: String,
    _sent: Option<MemoryFile>,
    current: Mutex<Option<Arc<MemoryCache>>>,
    /// Stays locked while the KDC is asked, so that concurrent log-ins share its response.
    last_login: Mutex<Option<(Instant, LoggedIn)>>,
    was_refused: AtomicBool,
}

type LoggedIn = Result<Arc<MemoryCache>, GssError>;

impl Keytab {
    fn initiate(&self, service: &str, host: &str) -> Initiated {
        let with = |cache: &MemoryCache| self.acquire(cache)?.initiate(service, host);
        let current = lock(&self.current).clone();
        let with_current = || current.as_deref().and_then(|it| with(it).ok());
        if self.was_refused.swap(false, Ordering::Relaxed) {
            return match self.log_in() {
                Ok(cache) => with(&cache),
                Err(error) => with_current().ok_or(error),
            };
        }
        // With an old cache, the library would report an expired ticket, and not why it got no new one.
        with_current().map_or_else(|| with(&*self.log_in()?), Ok)
    }

    /// A new cache with a ticket-granting ticket.
    fn log_in(&self) -> LoggedIn {
        let mut last = lock(&self.last_login);
        if let Some((_, result)) = last.as_ref().filter(|it| it.0.elapsed() < RETRY_INTERVAL) {
            return result.clone();
        }
        let cache = Arc::new(MemoryCache::new());
        let result = self.acquire(&cache).map(|_| cache);
        if let Ok(cache) = &result {
            *lock(&self.current) = Some(Arc::clone(cache));
        }
        *last = Some((Instant::now(), result.clone()));
        result
    }

    fn acquire(&self, cache: &MemoryCache) -> Result<Initiator, GssError> {
        Initiator::acquire(Some(&self.principal), Some(cache.name()), Some(&self.path))
    }
}

/// Is read at each log-in, since `kinit` may replace it.
pub(super) struct Cache {
    principal: Option<String>,
    name: Option<String>,
    is_renewing: AtomicBool,
}

impl Cache {
    fn initiate(self: &Arc<Self>, service: &str, host: &str) -> Initiated {
        let initiator = self.acquire()?;
        if !self.is_renewing.swap(true, Ordering::Relaxed) {
            let (this, lifetime) = (Arc::downgrade(self), initiator.lifetime);
            let thread = thread::Builder::new().name("kerberos".to_owned());
            let spawned = thread.spawn(move || Self::renew(&this, lifetime));
            if spawned.is_err() {
                self.is_renewing.store(false, Ordering::Relaxed);
            }
        }
        initiator.initiate(service, host)
    }

    fn acquire(&self) -> Result<Initiator, GssError> {
        Initiator::acquire(self.principal.as_deref(), self.name.as_deref(), None)
    }

    /// As Kafka's client does with `kinit -R`, until the ticket has expired or the client is dropped.
    fn renew(this: &Weak<Self>, mut lifetime: Duration) {
        while lifetime / 2 >= RENEWAL_INTERVAL_MIN {
            thread::sleep(lifetime / 2);
            let Some(this) = this.upgrade() else { return };
            if let Err(error) = gssapi::renew_ticket(this.name.as_deref()) {
                debug!(%error, "the Kerberos ticket was not renewed");
            }
            lifetime = this.acquire().map_or(Duration::ZERO, |it| it.lifetime);
        }
        if let Some(this) = this.upgrade() {
            this.is_renewing.store(false, Ordering::Relaxed);
        }
    }
}
