//! Per-user access to the schema registry: the node's built-in registry, or else an external one ([`external`]).
//!
//! Handlers get a [`RegistryClient`], and need not know which. [`decoding`] uses one for a page of records.

pub(super) mod decoding;
mod external;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{ApiError, Session};
use crate::registry::SchemaRegistry;
pub(super) use external::ContextId;
use external::ExternalRegistry;
use ringmain_base::memory::Reservation;
use ringmain_base::sync::lock;
use ringmain_config::BrokerConfig;
use ringmain_config::schema_registry::{CONSOLE_URL, LISTEN};
use ringmain_registry::RegistryError;
use ringmain_registry::api::{Request, parsing_memory_bytes};
use ringmain_registry::client::{RegistryClient, Transport, UNREACHABLE};
use ringmain_registry::service::{Caller, Response};
use ringmain_status::http_memory::Lease;

/// The timeout of one call. Once a request's calls have taken that long in total, no further call starts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RegistryTimeout {
    /// For records, which can be shown without the registry.
    Short,
    Long,
}

impl RegistryTimeout {
    fn time_max(self) -> Duration {
        match self {
            Self::Short => Duration::from_secs(3),
            Self::Long => Duration::from_secs(15),
        }
    }
}

/// Clones share their state.
#[derive(Clone)]
pub struct Registry(Kind);

#[derive(Clone)]
enum Kind {
    Own(SchemaRegistry),
    External(Arc<ExternalRegistry>),
}

impl Registry {
    /// Blocks to read a trust store.
    pub fn choose(
        own: Option<SchemaRegistry>,
        config: &BrokerConfig,
    ) -> Result<Option<Self>, String> {
        let kind = match (own, config.external_schema_registry()) {
            (Some(own), _) => Kind::Own(own),
            (None, Some(settings)) => {
                // The responses of all concurrent calls together are no larger than the budget of requests.
                let response_bytes_max = config.http_budgets().requests / super::session::CALLS_MAX;
                let external = ExternalRegistry::new(&settings, response_bytes_max as u64)
                    .map_err(|it| format!("cannot use `{CONSOLE_URL}`: {it}"))?;
                Kind::External(Arc::new(external))
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(Self(kind)))
    }

    /// The built-in registry logs its changes itself.
    pub(super) fn is_external(&self) -> bool {
        matches!(self.0, Kind::External(_))
    }

    /// Returns a client for one request. Create it on the runtime, and call it on a thread that may block.
    pub(super) fn client(
        &self,
        session: &Session,
        registry_timeout: RegistryTimeout,
    ) -> RegistryClient {
        let inner: Box<dyn Transport> = match &self.0 {
            Kind::Own(registry) => Box::new(InProcess {
                registry: registry.clone(),
                caller: Caller {
                    principal: session.user().principal.clone(),
                    address: session.user().address,
                },
                runtime: Handle::current(),
                time_max: registry_timeout.time_max(),
            }),
            Kind::External(external) => Box::new(external.for_user(session, registry_timeout)),
        };
        let time_left = Mutex::new(Ok(registry_timeout.time_max()));
        let inner = Box::new(Reserving {
            inner,
            memory: session.memory(),
            reserved_bytes: AtomicUsize::new(0),
        });
        RegistryClient(Arc::new(FailFast { inner, time_left }))
    }
}

pub(super) fn absent() -> ApiError {
    let message = format!(
        "set `{LISTEN}` on all brokers to run the built-in registry, or `{CONSOLE_URL}` to use another one, and restart them"
    );
    ApiError::new(StatusCode::NOT_FOUND, "no_schema_registry", message)
}

struct InProcess {
    registry: SchemaRegistry,
    caller: Caller,
    runtime: Handle,
    time_max: Duration,
}

impl Transport for InProcess {
    fn send(&self, request: Request) -> Response {
        let call = self.registry.call(request, self.caller.clone());
        let response = self
            .runtime
            .block_on(async { timeout(self.time_max, call).await });
        response.unwrap_or_else(|_| Err(too_slow()))
    }
}

/// Reserves the memory to parse all responses, because the caller may keep their schemas until it drops the client.
struct Reserving {
    inner: Box<dyn Transport>,
    memory: Lease,
    reserved_bytes: AtomicUsize,
}

impl Transport for Reserving {
    fn send(&self, request: Request) -> Response {
        if request.method != "GET" {
            return self.inner.send(request);
        }
        let response = self.inner.send(request)?;
        let bytes = self.reserved_bytes.load(Ordering::Relaxed) + parsing_memory_bytes(&response);
        self.memory.ensure(bytes)?;
        self.reserved_bytes.store(bytes, Ordering::Relaxed);
        Ok(response)
    }
}

/// Fails all further calls once the registry has been unavailable, or the total timeout has passed.
struct FailFast {
    inner: Box<dyn Transport>,
    time_left: Mutex<Result<Duration, RegistryError>>,
}

impl Transport for FailFast {
    fn send(&self, request: Request) -> Response {
        let (left, began) = (lock(&self.time_left).clone()?, Instant::now());
        let response = self.inner.send(request);
        *lock(&self.time_left) = match &response {
            // 50001 does not mean unavailable: without a quorum, only lookups of unknown ids fail with it.
            Err(error) if error.status() >= 500 && error.error_code != 50001 => Err(error.clone()),
            _ => left.checked_sub(began.elapsed()).ok_or_else(too_slow),
        };
        response
    }
}

fn too_slow() -> RegistryError {
    RegistryError::new(504, "the schema registry responds too slowly; try again")
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        let (status, code) = match (error.error_code, error.status()) {
            (UNREACHABLE, _) => (StatusCode::BAD_GATEWAY, "bad_response"),
            (42201, _) => (StatusCode::BAD_REQUEST, "invalid_schema"),
            // The subject is read-only, or the version is referenced.
            (42205 | 42206, _) => (StatusCode::CONFLICT, "conflict"),
            (_, 403) => (StatusCode::FORBIDDEN, "forbidden"),
            (_, 404) => (StatusCode::NOT_FOUND, "not_found"),
            (_, 409) => (StatusCode::CONFLICT, "incompatible_schema"),
            (_, 413) => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            (_, 504) => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
            (_, 429 | 500..) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            _ => (StatusCode::BAD_REQUEST, "bad_request"),
        };
        Self::new(status, code, error.message)
    }
}
