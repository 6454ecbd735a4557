//! A raw wire client. It sends any bytes, well-formed or not, and returns the bytes that it receives.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use rustls::{ClientConfig, ClientConnection};

/// Every request in these tests gets a response well within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Wire {
    stream: TcpStream,
    tls: Option<ClientConnection>,
    next_correlation_id: i32,
}

impl Wire {
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the broker accepts connections")
    }

    /// For a broker that may be down.
    pub fn try_connect(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true).expect("TCP_NODELAY");
        stream
            .set_read_timeout(Some(RESPONSE_TIMEOUT))
            .expect("a read timeout");
        stream
            .set_write_timeout(Some(RESPONSE_TIMEOUT))
            .expect("a write timeout");
        Ok(Self {
            stream,
            tls: None,
            next_correlation_id: 1,
        })
    }

    /// All further bytes go through TLS, whose handshake comes with the first of them.
    pub fn with_tls(mut self, config: Arc<ClientConfig>) -> Self {
        let host = "localhost".try_into().unwrap();
        self.tls = Some(ClientConnection::new(config, host).unwrap());
        self
    }

    /// The certificate that the broker has shown.
    pub fn certificate(&self) -> Vec<u8> {
        self.tls.as_ref().unwrap().peer_certificates().unwrap()[0].to_vec()
    }

    pub fn read_exact(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.stream).read_exact(bytes),
            None => self.stream.read_exact(bytes),
        }
    }

    /// Waits until a response begins to arrive or the peer closes, and leaves the response in the socket.
    pub fn await_response(&self) {
        if let Err(error) = self.stream.peek(&mut [0]) {
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "a response");
        }
    }

    pub fn local_address(&self) -> SocketAddr {
        self.stream.local_addr().expect("a bound socket")
    }

    pub fn read_timeout(&self, timeout: Duration) {
        self.stream
            .set_read_timeout(Some(timeout))
            .expect("a read timeout");
    }

    /// Sends raw bytes, without a length prefix.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.stream.write_all(bytes);
        };
        let mut stream = rustls::Stream::new(tls, &mut self.stream);
        stream.write_all(bytes).and_then(|()| stream.flush())
    }

    /// A length, then the payload.
    pub fn send_frame(&mut self, payload: &[u8]) -> io::Result<()> {
        let length = u32::try_from(payload.len()).expect("a frame under 4 GiB");
        self.send_bytes(&length.to_be_bytes())?;
        self.send_bytes(payload)
    }

    /// The payload of the next frame.
    pub fn read_frame(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.read_exact(&mut length)?;
        let mut payload = vec![0; u32::from_be_bytes(length) as usize];
        self.read_exact(&mut payload)?;
        Ok(payload.into())
    }

    /// Sends a request and returns its correlation id.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id += 1;
        let frame = encode_request(version, correlation_id, request);
        self.send_frame(&frame).expect("the request is sent");
        correlation_id
    }

    /// Reads the next response, which must be for `correlation_id` and have no trailing bytes.
    pub fn receive<R: Request>(&mut self, version: i16, correlation_id: i32) -> R::Response {
        let frame = self
            .read_frame()
            .unwrap_or_else(|error| panic!("api key {} v{version}: {error}", R::KEY));
        decode_response::<R>(version, correlation_id, frame)
    }

    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let correlation_id = self.send(version, request);
        self.receive::<R>(version, correlation_id)
    }

    /// What becomes of the connection after something unusual was sent.
    pub fn outcome(&mut self) -> Outcome {
        match self.read_frame() {
            Ok(frame) => Outcome::Responded(frame),
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Outcome::Silent,
                _ => Outcome::Closed,
            },
        }
    }

    /// True once the peer has closed; false if nothing comes within `time_limit`.
    pub fn is_closed_within(&mut self, time_limit: Duration) -> bool {
        self.read_timeout(time_limit);
        let closed = matches!(self.outcome(), Outcome::Closed);
        self.read_timeout(RESPONSE_TIMEOUT);
        closed
    }

    /// Whether the peer neither responds nor closes for a moment.
    pub fn is_silent(&mut self) -> bool {
        self.read_timeout(Duration::from_millis(200));
        let is_silent = self.outcome() == Outcome::Silent;
        self.read_timeout(RESPONSE_TIMEOUT);
        is_silent
    }

    /// Ends our half of the TLS session, and leaves the socket open.
    pub fn send_close_notify(&mut self) {
        let tls = self.tls.as_mut().expect("a TLS session");
        tls.send_close_notify();
        while tls.wants_write() {
            tls.write_tls(&mut self.stream).unwrap();
        }
    }

    /// Closes our half of the connection.
    pub fn finish_writing(&self) {
        let _ = self.stream.shutdown(Shutdown::Write);
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Responded(Bytes),
    Closed,
    /// Neither a response nor a close within the read timeout.
    Silent,
}

/// Header and body, without the length.
pub fn encode_request<R: Request>(version: i16, correlation_id: i32, request: &R) -> Bytes {
    let mut frame = BytesMut::new();
    request_header(R::KEY, version, correlation_id)
        .encode(&mut frame, R::header_version(version))
        .expect("the header is encoded");
    request
        .encode(&mut frame, version)
        .unwrap_or_else(|error| panic!("api key {} v{version}: {error}", R::KEY));
    frame.freeze()
}

pub fn request_header(api_key: i16, version: i16, correlation_id: i32) -> RequestHeader {
    RequestHeader::default()
        .with_request_api_key(api_key)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("ringmain-tests")))
}

/// Header v1 by hand, for API keys and versions that the codec crate does not know.
pub fn header_v1(api_key: i16, version: i16, correlation_id: i32) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.extend_from_slice(&api_key.to_be_bytes());
    bytes.extend_from_slice(&version.to_be_bytes());
    bytes.extend_from_slice(&correlation_id.to_be_bytes());
    bytes.extend_from_slice(&3i16.to_be_bytes());
    bytes.extend_from_slice(b"old");
    bytes
}

pub fn decode_response<R: Request>(
    version: i16,
    correlation_id: i32,
    mut frame: Bytes,
) -> R::Response {
    let what = format!("the response to api key {} v{version}", R::KEY);
    let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version))
        .unwrap_or_else(|error| panic!("{what}: header: {error}"));
    assert_eq!(header.correlation_id, correlation_id, "{what}: order");
    let response = R::Response::decode(&mut frame, version)
        .unwrap_or_else(|error| panic!("{what}: body: {error}"));
    assert!(frame.is_empty(), "{what}: {} bytes too many", frame.len());
    response
}
