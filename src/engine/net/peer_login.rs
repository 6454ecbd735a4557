//! Authentication between nodes, after TLS and the preamble. Used on both the inter-broker listener and the controller
//! listener.
//!
//! ```text
//!   message    kind u8 | length u16, big-endian | bytes
//!   with SASL  -> M mechanism, -> T token, <- T token, and further tokens in turns
//!   at the end <- A (accepted) or R reason (refused), except on a PLAINTEXT listener that accepts
//! ```

use std::io;
use std::net::IpAddr;

use bytes::BytesMut;

use ringmain_config::security::SecurityProtocol;
use ringmain_security::acl::Caller;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::NodeSecurity;
use ringmain_security::sasl::{ClientExchange, LoginError, Mechanism, SaslClient, ServerStep};
use ringmain_security::{SecurityError, audit};

const MECHANISM: u8 = b'M';
const TOKEN: u8 = b'T';
const ACCEPTED: u8 = b'A';
pub const REFUSED: u8 = b'R';
/// The reason to report for a refusal on a PLAINTEXT listener if the peer's reason cannot be read. Such a listener
/// refuses for no other reason.
pub const PLAINTEXT_REFUSAL: &str = "this node lacks ClusterAction on the cluster, as User:ANONYMOUS; use SASL or client \
    certificates on the inter-broker listener, or allow that one operation with an ACL";

/// A connection of a shard or of tokio.
pub trait LoginStream {
    async fn receive(&mut self, len: usize) -> io::Result<BytesMut>;
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()>;
    async fn sleep(duration: std::time::Duration);
    /// Runs work that reads files, without holding up other connections.
    async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static)
    -> io::Result<T>;
}

#[derive(Debug, thiserror::Error)]
pub enum PeerLoginError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(
        "the nodes do not use the same security protocol; compare their `listener.security.protocol.map`"
    )]
    OtherProtocol,
    /// Either side refused the login. The text may come from the peer.
    #[error("authentication between nodes failed: {0:.300}")]
    Refused(String),
}

impl From<SecurityError> for PeerLoginError {
    fn from(error: SecurityError) -> Self {
        Self::Refused(error.0)
    }
}

/// A SASL log-in that has been started, with its first token.
pub(crate) type StartedLogin = (Mechanism, ClientExchange, Vec<u8>);

/// Blocks if an OAuth token or a Kerberos ticket for `host` has to be fetched.
pub fn start(client: &SaslClient, host: &str) -> Result<StartedLogin, PeerLoginError> {
    let (exchange, token) = client.start(host)?;
    Ok((client.mechanism(), exchange, token))
}

/// Runs the connecting side of the login. The caller must apply a timeout.
pub async fn log_in<S: LoginStream>(
    stream: &mut S,
    protocol: SecurityProtocol,
    sasl: Option<StartedLogin>,
) -> Result<(), PeerLoginError> {
    if let Some((mechanism, mut exchange, first)) = sasl {
        send(stream, MECHANISM, mechanism.name().as_bytes()).await?;
        let mut next = Some(first);
        while let Some(token) = next {
            send(stream, TOKEN, &token).await?;
            let response = receive(stream, TOKEN).await?;
            let step = move || (exchange.step(&response), exchange);
            let stepped = run_step::<S, _>(mechanism, step).await?;
            (next, exchange) = (stepped.0?, stepped.1);
        }
    }
    if protocol != SecurityProtocol::Plaintext {
        receive(stream, ACCEPTED).await?;
    }
    Ok(())
}

/// Runs the accepting side of the login, and returns the peer's principal. `caller` is the identity from TLS. The
/// calling code must apply a timeout.
pub async fn admit<S: LoginStream>(
    stream: &mut S,
    node: &NodeSecurity,
    listener: &ListenerSecurity,
    caller: Caller<'_>,
) -> Result<String, PeerLoginError> {
    let address = caller.address;
    let principal = match listener.protocol().has_sasl() {
        true => authenticate(stream, listener, address).await?,
        false => Ok(caller.principal.to_owned()),
    };
    let verdict = principal.and_then(|principal| {
        let caller = Caller {
            principal: &principal,
            address,
        };
        node.authorize_peer(caller, listener.name())?;
        Ok(principal)
    });
    match verdict {
        Ok(principal) => {
            if listener.protocol() != SecurityProtocol::Plaintext {
                send(stream, ACCEPTED, &[]).await?;
            }
            Ok(principal)
        }
        Err(reason) => {
            S::sleep(listener.current().failure_delay).await;
            let shown = &reason[..reason.floor_char_boundary(1024)];
            send(stream, REFUSED, shown.as_bytes()).await?;
            Err(PeerLoginError::Refused(reason))
        }
    }
}

/// Returns the principal, or the reason for refusal to send to the peer.
async fn authenticate<S: LoginStream>(
    stream: &mut S,
    listener: &ListenerSecurity,
    address: IpAddr,
) -> Result<Result<String, String>, PeerLoginError> {
    let name = receive(stream, MECHANISM).await?;
    let mechanism = str::from_utf8(&name).ok().and_then(Mechanism::from_name);
    let mut token = receive(stream, TOKEN).await?;
    let sasl = listener.current().sasl.clone();
    let Some((mechanism, mut exchange)) = mechanism.and_then(|it| Some((it, sasl?.start(it)?)))
    else {
        let reason = "the mechanism is not in `sasl.enabled.mechanisms` of the listener";
        let name = mechanism.map_or("unknown", Mechanism::name);
        audit::login_failed(address, listener.name(), name, None, reason);
        return Ok(Err(reason.to_owned()));
    };
    loop {
        let step = move || (exchange.step(&token), exchange);
        let result;
        (result, exchange) = run_step::<S, _>(mechanism, step).await?;
        match result {
            Ok(ServerStep::Challenge(challenge)) => send(stream, TOKEN, &challenge).await?,
            // A node's connection would outlive the token, and can act for any user.
            Ok(ServerStep::Done(_, login)) if login.delegation_token.is_some() => {
                let reason = "a node cannot log in with a delegation token";
                let user = Some(login.principal.as_str());
                audit::login_failed(address, listener.name(), mechanism.name(), user, reason);
                return Ok(Err(reason.to_owned()));
            }
            Ok(ServerStep::Done(last, login)) => {
                send(stream, TOKEN, &last).await?;
                return Ok(Ok(login.principal));
            }
            Err(LoginError {
                message,
                reason,
                user,
            }) => {
                audit::login_failed(
                    address,
                    listener.name(),
                    mechanism.name(),
                    user.as_deref(),
                    &reason,
                );
                return Ok(Err(message));
            }
        }
        token = receive(stream, TOKEN).await?;
    }
}

async fn run_step<S: LoginStream, T: Send + 'static>(
    mechanism: Mechanism,
    step: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    match mechanism.blocks() {
        true => S::unblock(step).await,
        false => Ok(step()),
    }
}

pub async fn send(stream: &mut impl LoginStream, kind: u8, bytes: &[u8]) -> io::Result<()> {
    let length =
        u16::try_from(bytes.len()).map_err(|_| io::Error::other("a SASL token exceeds 64 KiB"))?;
    stream
        .send(&[&[kind][..], &length.to_be_bytes(), bytes].concat())
        .await
}

/// A refusal may come in place of any message.
pub async fn receive(
    stream: &mut impl LoginStream,
    expected: u8,
) -> Result<BytesMut, PeerLoginError> {
    let head = stream.receive(3).await?;
    if head[0] != expected && head[0] != REFUSED {
        return Err(PeerLoginError::OtherProtocol);
    }
    let bytes = stream
        .receive(u16::from_be_bytes([head[1], head[2]]).into())
        .await?;
    match head[0] {
        REFUSED => Err(PeerLoginError::Refused(
            String::from_utf8_lossy(&bytes).into_owned(),
        )),
        _ => Ok(bytes),
    }
}
