//! The dialing side of [`ringmain_engine::net::console_link`], on a blocking socket.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use futures_lite::future::block_on;
use serde::Serialize;
use serde::de::DeserializeOwned;

use ringmain_client::connector::connect_to_any;
use ringmain_client::stream::Stream;
use ringmain_config::Endpoint;
use ringmain_engine::net::console_link::{self, Hello, PREAMBLE_BYTES, VERSIONS};
use ringmain_engine::net::peer::{self, PeerError};
use ringmain_engine::net::peer_login::{self, LoginStream, PeerLoginError};
use ringmain_security::node::NodeSecurity;

/// The timeout of each step until the peer has first responded.
const GREETING_TIMEOUT: Duration = Duration::from_millis(1500);
/// The timeout of each later read and write.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const FRAME_BYTES_MAX: usize = 32 << 20;

/// Connects, and exchanges preambles.
pub(super) fn greet(endpoint: &Endpoint, security: &NodeSecurity) -> Result<Stream, PeerError> {
    at_any_address(endpoint, |address| greet_at(endpoint, address, security))
}

/// Connects and logs in, at whichever of the endpoint's addresses belongs to the node that `hello` names.
pub(super) fn connect(
    endpoint: &Endpoint,
    security: &NodeSecurity,
    hello: &Hello,
) -> Result<Stream, PeerError> {
    at_any_address(endpoint, |address| {
        let mut stream = greet_at(endpoint, address, security)?;
        log_in(&mut stream, &endpoint.host, security, hello)?;
        Ok(stream)
    })
}

fn at_any_address(
    endpoint: &Endpoint,
    attempt: impl Fn(SocketAddr) -> Result<Stream, PeerError>,
) -> Result<Stream, PeerError> {
    let mut first_error = None;
    for address in endpoint.resolve_all()? {
        match attempt(address) {
            Ok(stream) => return Ok(stream),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or(PeerError::Closed))
}

fn greet_at(
    endpoint: &Endpoint,
    address: SocketAddr,
    security: &NodeSecurity,
) -> Result<Stream, PeerError> {
    let mut socket = connect_to_any([address], GREETING_TIMEOUT)?;
    let (listener, address) = (security.inter_broker(), socket.peer_addr()?.ip());
    let mut stream = match listener.current().peer_tls.clone() {
        Some(tls) => {
            let mut connection = tls.connect(&endpoint.host).map_err(PeerLoginError::from)?;
            // Otherwise rustls counts this write as progress, and waits for a second timeout.
            connection.write_tls(&mut socket)?;
            Stream::handshake(socket, connection)?
        }
        None => Stream::Plain(socket),
    };
    if let Some(connection) = stream.tls_connection() {
        security
            .authorize_dialed(listener, connection, address.to_canonical())
            .map_err(PeerError::Refused)?;
    }
    write(&mut stream, &console_link::preamble())?;
    let preamble = read(&mut stream, PREAMBLE_BYTES).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => PeerError::Refused(
            "it has closed the connection; if it runs a release without the console, upgrade it"
                .to_owned(),
        ),
        _ => error.into(),
    })?;
    let theirs = console_link::parse_preamble(&preamble);
    VERSIONS.negotiate(theirs.ok_or(PeerError::Malformed("wrong preamble"))?)?;
    stream.socket().set_read_timeout(Some(TRANSFER_TIMEOUT))?;
    stream.socket().set_write_timeout(Some(TRANSFER_TIMEOUT))?;
    Ok(stream)
}

/// Logs in as this node, and declares the connection's purpose.
fn log_in(
    stream: &mut Stream,
    host: &str,
    security: &NodeSecurity,
    hello: &Hello,
) -> Result<(), PeerError> {
    let listener = security.inter_broker();
    let sasl = listener.current().peer_sasl.clone();
    let started = sasl.map(|it| peer_login::start(&it, host)).transpose()?;
    block_on(peer_login::log_in(
        &mut BlockingLogin(stream),
        listener.protocol(),
        started,
    ))?;
    send(stream, hello)?;
    receive::<Result<(), String>>(stream)?.map_err(PeerError::Refused)
}

pub(super) fn send(stream: &mut Stream, message: &impl Serialize) -> Result<(), PeerError> {
    Ok(write(stream, &peer::encode(message, 0)?)?)
}

pub(super) fn receive<T: DeserializeOwned>(stream: &mut Stream) -> Result<T, PeerError> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    // A PLAINTEXT listener responds to the log-in only if it rejects it.
    if length[0] == peer_login::REFUSED {
        return Err(PeerError::Refused(peer_login::PLAINTEXT_REFUSAL.to_owned()));
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(PeerError::Malformed("a frame is too large"));
    }
    Ok(peer::decode(read(stream, length)?.freeze())?.0)
}

pub(super) fn is_timeout(error: &PeerError) -> bool {
    use io::ErrorKind::{TimedOut, WouldBlock};
    matches!(
        error,
        PeerError::Io(error) | PeerError::Login(PeerLoginError::Io(error))
            if matches!(error.kind(), TimedOut | WouldBlock)
    )
}

fn read(stream: &mut Stream, len: usize) -> io::Result<BytesMut> {
    let mut bytes = BytesMut::zeroed(len);
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn write(stream: &mut Stream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes)?;
    stream.flush()
}

struct BlockingLogin<'a>(&'a mut Stream);

impl LoginStream for BlockingLogin<'_> {
    async fn receive(&mut self, len: usize) -> io::Result<BytesMut> {
        read(self.0, len)
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        write(self.0, bytes)
    }

    async fn sleep(duration: Duration) {
        std::thread::sleep(duration);
    }

    async fn unblock<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        Ok(work())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_node_that_closes_at_the_preamble_is_reported_as_an_older_release() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
        let node = std::thread::spawn(move || {
            let mut length = [0; 4];
            listener
                .accept()
                .unwrap()
                .0
                .read_exact(&mut length)
                .unwrap();
            i32::from_be_bytes(length)
        });
        let error = greet(&endpoint, &NodeSecurity::default()).unwrap_err();
        assert!(error.to_string().contains("upgrade it"), "{error}");
        assert!(node.join().unwrap() < 0);
    }
}
