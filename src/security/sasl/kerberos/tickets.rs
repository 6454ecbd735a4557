//! Where a client's tickets come from, and how they stay valid. A log-in waits for the KDC only if it has no usable ticket;
//! a thread replaces or renews the tickets before that.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use flume::RecvTimeoutError;

use super::check_keytab_file;
use ringmain_base::log::{debug, warn};
use ringmain_base::sync::lock;
use ringmain_config::kerberos::TicketSource;
use ringmain_config::security::SecuritySettings;
use ringmain_io::gssapi::{
    self, Context, GssError, GssErrorKind, Initiator, MemoryCache, MemoryFile,
};

/// How long log-ins share the KDC's last response.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Replaces `RETRY_INTERVAL` after the KDC has rejected the key, unless the keytab changes. A KDC may lock an account
/// that tries too often.
const STALE_KEY_INTERVAL: Duration = Duration::from_secs(60);
/// After a server's rejection, tickets are replaced only if they are at least this old.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(5);
/// Tickets are renewed after half of their remaining lifetime, unless that half is shorter than this.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The most services whose tickets are renewed in advance. Others get a ticket at log-in.
const SERVICES_MAX: usize = 1024;

const LINK_NEEDS_KEYTAB: &str = "a link reads neither files nor ticket caches on the brokers; use useKeyTab=true, \
    with a keytab that the command can read";

type Initiated = Result<(Context, Vec<u8>), GssError>;

pub(super) struct Tickets {
    source: Arc<Source>,
    /// Wakes the renewal thread, which starts at the first log-in and exits when this sender is dropped.
    renewer: OnceLock<flume::Sender<()>>,
}

enum Source {
    Keytab(Box<Keytab>),
    /// The cache is read at each log-in, since `kinit` may replace it.
    Cache {
        principal: Option<String>,
        name: Option<String>,
    },
}

impl Tickets {
    pub fn load(source: TicketSource, settings: &SecuritySettings) -> Result<Self, String> {
        // A missing library or a broken krb5.conf shows here, and not at the first log-in.
        gssapi::default_realm().map_err(|it| it.text)?;
        let source = match source {
            TicketSource::Keytab { principal, path } => {
                Source::Keytab(Box::new(Keytab::load(principal, path, settings)?))
            }
            TicketSource::Cache { .. } if settings.sent_files().is_some() => {
                return Err(LINK_NEEDS_KEYTAB.to_owned());
            }
            TicketSource::Cache { principal, name } => Source::Cache { principal, name },
        };
        Ok(Self {
            source: Arc::new(source),
            renewer: OnceLock::new(),
        })
    }

    /// `service` is `NAME@HOST`. Blocks if it has to ask the KDC.
    pub fn initiate(&self, service: &str) -> Initiated {
        let initiated = match &*self.source {
            Source::Keytab(keytab) => keytab.initiate(service)?,
            Source::Cache { principal, name } => {
                Initiator::acquire(principal.as_deref(), name.as_deref(), None)?
                    .initiate(service)?
            }
        };
        let renewer = self.renewer.get_or_init(|| {
            let (source, (sender, wakes)) = (Arc::clone(&self.source), flume::bounded(1));
            let thread = thread::Builder::new().name("kerberos".to_owned());
            if let Err(error) = thread.spawn(move || source.run_renewal(&wakes)) {
                warn!(%error, "Kerberos tickets will be replaced only when they have expired");
            }
            sender
        });
        let _ = renewer.try_send(());
        Ok(initiated)
    }

    /// Asks the renewal thread to replace the tickets, if they come from a keytab. Never blocks.
    pub fn note_refusal(&self) {
        if let (Source::Keytab(keytab), Some(renewer)) = (&*self.source, self.renewer.get()) {
            keytab.was_refused.store(true, Ordering::Relaxed);
            let _ = renewer.try_send(());
        }
    }

    /// For a failure without advice of its own.
    pub fn advice(&self) -> String {
        match &*self.source {
            Source::Keytab(keytab) => format!(
                "check that the keytab is not stale, and has the current key version of {}",
                keytab.principal
            ),
            Source::Cache { name: None, .. } => "run kinit, or give a keytab".to_owned(),
            Source::Cache {
                name: Some(name), ..
            } => format!("run `kinit -c {name}`, or give a keytab"),
        }
    }
}

impl Source {
    /// Renews the tickets in a loop. Once they have expired, waits for a log-in that finds new ones.
    fn run_renewal(&self, wakes: &flume::Receiver<()>) {
        let (mut due, mut renewed_at) = (None, Instant::now());
        loop {
            due = due.or_else(|| {
                let pause = self.lifetime()? / 2;
                (pause >= RENEWAL_INTERVAL_MIN).then(|| Instant::now() + pause)
            });
            let woken = match due {
                Some(at) => wakes.recv_deadline(at),
                None => wakes.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            let is_due = match woken {
                Ok(()) => self.take_refusal() && renewed_at.elapsed() >= REFUSAL_INTERVAL,
                Err(RecvTimeoutError::Timeout) => true,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if is_due {
                self.renew();
                (due, renewed_at) = (None, Instant::now());
            }
        }
    }

    fn take_refusal(&self) -> bool {
        matches!(self, Self::Keytab(it) if it.was_refused.swap(false, Ordering::Relaxed))
    }

    fn lifetime(&self) -> Option<Duration> {
        match self {
            Self::Keytab(keytab) => Some(keytab.valid_tickets()?.lifetime()),
            Self::Cache { principal, name } => {
                let initiator = Initiator::acquire(principal.as_deref(), name.as_deref(), None);
                Some(initiator.ok()?.lifetime)
            }
        }
    }

    fn renew(&self) {
        match self {
            Self::Keytab(keytab) => {
                let services = lock(&keytab.services).clone();
                if let Err(error) = keytab.log_in(&services) {
                    warn!(
                        principal = keytab.principal,
                        "the KDC gives no new Kerberos tickets ({error}); the present ones stay in use until they expire"
                    );
                }
            }
            // As Kafka's client does with `kinit -R`. The ticket need not be renewable.
            Self::Cache { principal, name } => {
                if let Err(error) = gssapi::renew_ticket(principal.as_deref(), name.as_deref()) {
                    debug!(%error, "the Kerberos ticket was not renewed");
                }
            }
        }
    }
}

struct Keytab {
    principal: String,
    path: String,
    /// For a cluster link, the in-memory keytab that `path` refers to.
    _sent: Option<MemoryFile>,
    current: Mutex<Option<Arc<Issued>>>,
    /// The services that this client has connected to.
    services: Mutex<BTreeSet<String>>,
    /// Stays locked while the KDC is asked, so that concurrent log-ins share its response.
    last_attempt: Mutex<Option<Attempt>>,
    was_refused: AtomicBool,
}

/// A ticket-granting ticket, and the service tickets obtained with it.
struct Issued {
    cache: MemoryCache,
    expires_at: SystemTime,
}

impl Issued {
    fn lifetime(&self) -> Duration {
        let remaining = self.expires_at.duration_since(SystemTime::now());
        remaining.unwrap_or_default()
    }
}

struct Attempt {
    ended_at: Instant,
    keytab_modified: Option<SystemTime>,
    result: Result<Arc<Issued>, GssError>,
}

impl Keytab {
    fn load(principal: String, path: String, settings: &SecuritySettings) -> Result<Self, String> {
        let sent = match settings.sent_files() {
            Some(files) => {
                let file = MemoryFile::new(files.get(&path).ok_or(LINK_NEEDS_KEYTAB)?);
                Some(file.map_err(|error| format!("the keytab cannot be held: {error}"))?)
            }
            None => check_keytab_file(&path).map(|()| None)?,
        };
        Ok(Self {
            principal,
            path: sent.as_ref().map_or(path, MemoryFile::path),
            _sent: sent,
            current: Mutex::default(),
            services: Mutex::default(),
            last_attempt: Mutex::default(),
            was_refused: AtomicBool::new(false),
        })
    }

    fn valid_tickets(&self) -> Option<Arc<Issued>> {
        let current = lock(&self.current).clone();
        current.filter(|it| !it.lifetime().is_zero())
    }

    fn initiate(&self, service: &str) -> Initiated {
        use GssErrorKind::{KdcUnreachable, UnknownService};
        // Pass no keytab: with one, the library would block on the KDC once half the tickets' lifetime has passed.
        let with = |issued: Arc<Issued>| self.acquire(&issued.cache, None)?.initiate(service);
        let initiated = match self.valid_tickets().map(with) {
            Some(Ok(initiated)) => initiated,
            Some(Err(error)) if matches!(error.kind, KdcUnreachable | UnknownService) => {
                return Err(error);
            }
            _ => with(self.log_in(&BTreeSet::new())?)?,
        };
        let mut services = lock(&self.services);
        if services.len() < SERVICES_MAX {
            services.insert(service.to_owned());
        }
        Ok(initiated)
    }

    /// Gets new tickets, including service tickets for `services`.
    fn log_in(&self, services: &BTreeSet<String>) -> Result<Arc<Issued>, GssError> {
        let mut last = lock(&self.last_attempt);
        let keytab_modified = std::fs::metadata(&self.path).and_then(|it| it.modified());
        let keytab_modified = keytab_modified.ok();
        if let Some(last) = &*last {
            let is_stale = matches!(&last.result, Err(it) if it.kind == GssErrorKind::WrongKey);
            let interval = match is_stale && last.keytab_modified == keytab_modified {
                true => STALE_KEY_INTERVAL,
                false => RETRY_INTERVAL,
            };
            if last.ended_at.elapsed() < interval {
                return last.result.clone();
            }
        }
        let result = self.fetch(services).map(Arc::new);
        if let Ok(issued) = &result {
            *lock(&self.current) = Some(Arc::clone(issued));
        }
        *last = Some(Attempt {
            ended_at: Instant::now(),
            keytab_modified,
            result: result.clone(),
        });
        result
    }

    fn fetch(&self, services: &BTreeSet<String>) -> Result<Issued, GssError> {
        let cache = MemoryCache::new();
        let initiator = self.acquire(&cache, Some(&self.path))?;
        let expires_at = SystemTime::now() + initiator.lifetime;
        for service in services {
            match initiator.initiate(service) {
                Ok(_) => {}
                Err(error) if error.kind == GssErrorKind::KdcUnreachable => return Err(error),
                Err(_) => drop(lock(&self.services).remove(service)),
            }
        }
        Ok(Issued { cache, expires_at })
    }

    fn acquire(&self, cache: &MemoryCache, keytab: Option<&str>) -> Result<Initiator, GssError> {
        Initiator::acquire(Some(&self.principal), Some(cache.name()), keytab)
    }
}
