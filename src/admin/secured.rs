//! TLS and log-in for admin HTTP, with the certificates and users of a client listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::serve::{IncomingStream, Listener};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::security::acl::{Caller, Operation};
use crate::security::listener::ListenerSecurity;
use crate::security::node::NodeSecurity;
use crate::security::sasl::{Login, LoginError, SaslServer};
use crate::security::{ANONYMOUS, audit};

const VIA: &str = "admin HTTP";
/// Further connections wait in the backlog.
const HANDSHAKES_MAX: usize = 128;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// The other end of a connection.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    address: SocketAddr,
    /// According to its certificate.
    principal: Arc<str>,
}

impl Connected<IncomingStream<'_, TcpListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, TcpListener>) -> Self {
        Self {
            address: *stream.remote_addr(),
            principal: ANONYMOUS.into(),
        }
    }
}

impl Connected<IncomingStream<'_, TlsListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, TlsListener>) -> Self {
        stream.remote_addr().clone()
    }
}

pub(super) struct TlsListener {
    socket: TcpListener,
    security: Arc<ListenerSecurity>,
    handshakes: JoinSet<Option<(TlsStream<TcpStream>, Peer)>>,
}

impl TlsListener {
    pub fn new(socket: TcpListener, security: Arc<ListenerSecurity>) -> Self {
        Self {
            socket,
            security,
            handshakes: JoinSet::new(),
        }
    }
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = Peer;

    async fn accept(&mut self) -> (Self::Io, Peer) {
        loop {
            tokio::select! {
                (socket, address) = Listener::accept(&mut self.socket), if self.handshakes.len() < HANDSHAKES_MAX => {
                    self.handshakes.spawn(handshake(socket, address, Arc::clone(&self.security)));
                }
                Some(ended) = self.handshakes.join_next() => {
                    if let Ok(Some(connection)) = ended {
                        return connection;
                    }
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Ok(Peer {
            address: self.socket.local_addr()?,
            principal: ANONYMOUS.into(),
        })
    }
}

async fn handshake(
    socket: TcpStream,
    address: SocketAddr,
    listener: Arc<ListenerSecurity>,
) -> Option<(TlsStream<TcpStream>, Peer)> {
    let tls = listener.current().tls.clone()?;
    let accepted = timeout(
        HANDSHAKE_TIME_MAX,
        TlsAcceptor::from(tls.config()).accept(socket),
    );
    let reason = match accepted.await.ok()? {
        Ok(stream) => {
            let principal = match listener.protocol().has_sasl() {
                true => Ok(ANONYMOUS.to_owned()),
                false => tls.principal(stream.get_ref().1),
            };
            match principal.map(Arc::from) {
                Ok(principal) => return Some((stream, Peer { address, principal })),
                Err(reason) => reason,
            }
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
        Err(_) => return None,
    };
    audit::login_failed(address.ip().to_canonical(), VIA, "TLS", None, &reason);
    None
}

/// What [`guard`] needs.
#[derive(Clone)]
pub(super) struct Guard {
    node: Arc<NodeSecurity>,
    listener: Arc<ListenerSecurity>,
    /// Hashing a password takes milliseconds, so guesses may keep one thread busy and no more.
    hashing: Arc<Semaphore>,
}

impl Guard {
    pub fn new(node: Arc<NodeSecurity>, listener: Arc<ListenerSecurity>) -> Self {
        let hashing = Arc::new(Semaphore::new(1));
        Self {
            node,
            listener,
            hashing,
        }
    }

    async fn log_in(
        &self,
        sasl: Arc<SaslServer>,
        authorization: String,
    ) -> Option<Result<Login, LoginError>> {
        let permit = Arc::clone(&self.hashing).acquire_owned().await.ok()?;
        let check = move || {
            let _permit = permit;
            let (scheme, value) = authorization.split_once(' ')?;
            if scheme.eq_ignore_ascii_case("Bearer") {
                return Some(sasl.check_token(value.trim()));
            }
            let encoded = scheme
                .eq_ignore_ascii_case("Basic")
                .then_some(value.trim())?;
            let pair = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
            let (user, password) = pair.split_once(':')?;
            Some(sasl.check_password(user, password))
        };
        tokio::task::spawn_blocking(check).await.ok()?
    }
}

/// Lets a request through if its caller may describe the cluster.
pub(super) async fn guard(
    State(guard): State<Guard>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let (loaded, address) = (guard.listener.current(), peer.address.ip().to_canonical());
    let mut principal = peer.principal;
    if let Some(sasl) = loaded.sasl.clone() {
        let authorization = request.headers().get(header::AUTHORIZATION);
        let Some(authorization) = authorization
            .and_then(|it| it.to_str().ok())
            .map(str::to_owned)
        else {
            return unauthorized();
        };
        match guard.log_in(sasl, authorization).await {
            Some(Ok(login)) => principal = login.principal.into(),
            Some(Err(error)) => {
                audit::login_failed(address, VIA, "HTTP", error.user.as_deref(), &error.reason);
                sleep(loaded.failure_delay).await;
                return unauthorized();
            }
            None => return unauthorized(),
        }
    }
    let caller = Caller {
        principal: &principal,
        address,
    };
    if !guard
        .node
        .authorize_on_cluster(caller, VIA, Operation::Describe)
    {
        return (
            StatusCode::FORBIDDEN,
            "this needs the permission Describe on the cluster\n",
        )
            .into_response();
    }
    next.run(request).await
}

fn unauthorized() -> Response {
    let challenge = [(
        header::WWW_AUTHENTICATE,
        "Basic realm=\"Ringmain\", charset=\"UTF-8\"",
    )];
    let text = "log in with a user's password (Basic) or an OAuth token (Bearer)\n";
    (StatusCode::UNAUTHORIZED, challenge, text).into_response()
}
