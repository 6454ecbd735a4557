//! Waits at startup for external dependencies: DNS names and OAuth issuers.
//!
//! An exit would count as a bad configuration, after which supervisors do not restart a node.
//!
//! It would also hide the reason from probes. A supervisor that does restart the node would add a growing delay.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::{info, warn};
use rustls::pki_types::DnsName;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;

use super::NodeError;
use super::lifecycle::Signals;
use ringmain_config::{BrokerConfig, Endpoint, schema_registry};
use ringmain_http::admin;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_security::FetchFailure;
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// If startup takes longer than this, a temporary server responds to probes.
const PROBES_DELAY: Duration = Duration::from_millis(200);
/// The name under which `/readyz` shows the reason.
const HEALTH_PART: &str = "startup";

/// An address to bind, with the setting that it came from.
#[derive(Clone)]
struct BindName {
    key: &'static str,
    endpoint: Endpoint,
}

pub(super) struct BindNames {
    /// In the order of `listeners`.
    clients: Vec<BindName>,
    controller: Option<BindName>,
    admin: BindName,
    schema_registry: Option<BindName>,
}

pub(super) struct BindAddresses {
    /// In the order of `listeners`.
    pub clients: Vec<SocketAddr>,
    pub controller: Option<SocketAddr>,
    pub admin: SocketAddr,
    /// Set if the socket was already bound to serve probes.
    pub admin_socket: Option<TcpListener>,
    pub schema_registry: Option<SocketAddr>,
}

impl BindNames {
    /// Rejects host names that can never resolve.
    pub fn new(config: &BrokerConfig) -> Result<Self, NodeError> {
        let clients = config.client_listeners.clone().into_iter();
        let controller = config.cluster.controller_listener.clone();
        Ok(Self {
            clients: clients
                .map(|it| BindName::new("listeners", it.bind))
                .collect::<Result<_, _>>()?,
            controller: controller
                .map(|it| BindName::new("listeners", it.bind))
                .transpose()?,
            admin: BindName::new("ringmain.admin.listener", config.admin.clone())?,
            schema_registry: config
                .schema_registry
                .listen
                .clone()
                .map(|it| BindName::new(schema_registry::LISTEN, it))
                .transpose()?,
        })
    }

    /// Blocks.
    fn resolve(&self) -> Result<BindAddresses, FetchFailure> {
        let clients = self.clients.iter().map(BindName::resolve);
        let controller = self.controller.as_ref().map(BindName::resolve);
        Ok(BindAddresses {
            clients: clients.collect::<Result<_, _>>()?,
            controller: controller.transpose()?,
            admin: self.admin.resolve()?,
            admin_socket: None,
            schema_registry: self
                .schema_registry
                .as_ref()
                .map(BindName::resolve)
                .transpose()?,
        })
    }
}

impl BindName {
    fn new(key: &'static str, endpoint: Endpoint) -> Result<Self, NodeError> {
        let this = Self { key, endpoint };
        if !this.is_dns_name()
            && let Err(error) = this.endpoint.resolve()
        {
            return Err(NodeError::Config(format!(
                "`{key}` must be HOST:PORT of this machine, not `{}` ({error})",
                this.endpoint
            )));
        }
        Ok(this)
    }

    fn is_dns_name(&self) -> bool {
        let host = self.endpoint.host.as_str();
        host.parse::<IpAddr>().is_err() && DnsName::try_from(host).is_ok()
    }

    /// Blocks.
    fn resolve(&self) -> Result<SocketAddr, FetchFailure> {
        let Self { key, endpoint } = self;
        let address = endpoint.resolve().map_err(|error| {
            FetchFailure::Outage(format!(
                "`{key}`: the name `{}` does not resolve ({error})",
                endpoint.host
            ))
        })?;
        // After the node moves to another address, DNS returns the old address for a while.
        let is_foreign = || {
            UdpSocket::bind((address.ip(), 0))
                .is_err_and(|it| it.kind() == ErrorKind::AddrNotAvailable)
        };
        if self.is_dns_name() && is_foreign() {
            return Err(FetchFailure::Outage(format!(
                "`{key}`: the name `{}` resolves to {}, which is no address of this machine",
                endpoint.host,
                address.ip()
            )));
        }
        Ok(address)
    }
}

/// Resolves when all names have addresses and the OAuth issuers respond, or with `None` after a signal. Meanwhile admin
/// HTTP serves `state`.
pub(super) async fn wait_for_services(
    names: BindNames,
    security: &Arc<NodeSecurity>,
    state: AdminState,
    signals: &mut Signals,
) -> Result<Option<BindAddresses>, NodeError> {
    let (admin, mut probes) = (names.admin.clone(), None);
    let mut addresses = tokio::select! {
        addresses = retry(names, security, &state) => addresses?,
        () = signals.next() => return Ok(None),
        never = Probes::start(&admin, &state, &mut probes) => match never {},
    };
    if let Some(probes) = probes {
        addresses.admin_socket = Some(probes.stop().await);
    }
    Ok(Some(addresses))
}

async fn retry(
    names: BindNames,
    security: &Arc<NodeSecurity>,
    state: &AdminState,
) -> Result<BindAddresses, NodeError> {
    let names = Arc::new(names);
    let mut delay = FIRST_RETRY_DELAY;
    let (mut last_reason, mut warnings) = (None, RateLimit::<1, 30>::new());
    // This reason is shown until the first attempt ends, which can take as long as its timeouts.
    state.health().set(
        HEALTH_PART,
        "waiting for a response from the DNS, sasl.oauthbearer.jwks.endpoint.url or sasl.oauthbearer.token.endpoint.url",
    );
    loop {
        let (names, security) = (Arc::clone(&names), Arc::clone(security));
        // The names come last, so that their addresses are fresh.
        let attempt = spawn_blocking(move || {
            security.reach_issuers()?;
            names.resolve()
        });
        let reason = match attempt.await.map_err(NodeError::run)? {
            Ok(addresses) => {
                if last_reason.is_some() {
                    info!("the wait is over; starting");
                }
                return Ok(addresses);
            }
            Err(FetchFailure::Misconfigured(error)) => return Err(NodeError::Config(error.0)),
            Err(FetchFailure::Outage(reason)) => format!("waiting for {reason}"),
        };
        state.health().set(HEALTH_PART, &reason);
        if last_reason.as_ref() != Some(&reason) {
            warnings = RateLimit::new();
        }
        if warnings.allows() {
            warn!("not ready, {reason}; if that lasts, check the setting");
        }
        last_reason = Some(reason);
        sleep(delay).await;
        delay = RETRY_DELAY_MAX.min(delay * 2);
    }
}

/// The temporary admin HTTP server that runs before the node exists.
struct Probes {
    socket: TcpListener,
    stop: oneshot::Sender<()>,
    server: JoinHandle<Result<(), admin::AdminError>>,
}

impl Probes {
    /// Retries until the address can be bound. Errors are reported later, when the node itself binds it.
    async fn start(name: &BindName, state: &AdminState, started: &mut Option<Self>) -> Infallible {
        sleep(PROBES_DELAY).await;
        let (socket, served) = loop {
            let name = name.clone();
            // The lookup may outlive this future. A socket that was bound that late would take the node's port.
            if let Ok(Ok(address)) = spawn_blocking(move || name.resolve()).await
                && let Ok(socket) = TcpListener::bind(address)
                && let Ok(served) = socket.try_clone()
            {
                break (socket, served);
            }
            sleep(RETRY_DELAY_MAX).await;
        };
        if let Ok(address) = socket.local_addr() {
            info!(admin = %address, "answering probes while the node starts");
        }
        let (stop, stopped) = oneshot::channel();
        let stopped = async move { stopped.await.unwrap_or_default() };
        *started = Some(Self {
            socket,
            stop,
            server: tokio::spawn(admin::serve_until(
                served,
                state.clone(),
                Default::default(),
                stopped,
            )),
        });
        std::future::pending().await
    }

    /// Closes the connections, which would go on reporting the wait. New ones queue on the socket.
    async fn stop(self) -> TcpListener {
        drop(self.stop);
        let _ = self.server.await;
        self.socket
    }
}
