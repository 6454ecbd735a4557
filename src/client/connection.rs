//! A blocking connection to one broker, with API version negotiation.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, StrBytes, encode_request_header_into_buffer};

use super::connector::Connector;
use super::error::ClientError;
use super::stream::Stream;
use ringmain_protocol::versions::response_header_is_flexible;
use ringmain_protocol::wire::{Reader, WireError};

mod link;
mod login;
mod throttle;

/// The largest response that is read whole, in bytes: the metadata of about a million partitions.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// After this much of a response has arrived, memory is reserved for the rest, up to `RESERVED_BYTES_MAX`. This saves
/// copies.
const FIRST_READ_BYTES: usize = 64 << 10;
const RESERVED_BYTES_MAX: usize = 16 << 20;

const UNSUPPORTED_VERSION: i16 = 35;

/// How a TLS listener's response to plaintext begins: record type and major version.
const TLS_ALERT: [u8; 2] = [21, 3];
const TLS_HINT: &str =
    "if that listener has TLS, give --command-config FILE with security.protocol=SSL or SASL_SSL";

#[derive(Debug, Clone)]
pub struct ConnectOptions {
    /// The longest wait for the connection, and then for each response.
    pub timeout: Duration,
    /// Sent to the broker, which shows it in its log.
    pub client_id: String,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(10),
            client_id: "ringmain".to_owned(),
        }
    }
}

/// A blocking connection to one broker.
#[derive(Debug)]
pub struct Client {
    pub(super) stream: Stream,
    address: String,
    connector: Connector,
    versions: BTreeMap<i16, (i16, i16)>,
    next_correlation_id: i32,
    response_bytes_max: usize,
    /// Whether the broker has responded to a request other than ApiVersions.
    is_accepted: bool,
    session: login::Session,
    throttled_until: Option<Instant>,
    /// The API and version of the caller's last request.
    last_request: Option<(ApiKey, i16)>,
    /// Response frames that were read before the caller needed them, oldest first.
    early: VecDeque<Bytes>,
    /// Requests whose responses have not been read.
    in_flight: usize,
}

/// An in-flight request.
#[derive(Debug)]
#[must_use]
pub struct InFlightRequest {
    api: ApiKey,
    pub(crate) version: i16,
    correlation_id: i32,
}

impl Client {
    /// Opens a connection without authenticating. Negotiates API versions with ApiVersions 3, falling back to version 0
    /// for older brokers (KIP-511).
    pub(super) fn open(address: &str, connector: &Connector) -> Result<Self, ClientError> {
        let mut client = Self {
            stream: connector.open_stream(address)?,
            address: address.to_owned(),
            connector: connector.clone(),
            versions: BTreeMap::new(),
            next_correlation_id: 0,
            response_bytes_max: RESPONSE_BYTES_MAX,
            is_accepted: false,
            session: login::Session::default(),
            throttled_until: None,
            last_request: None,
            early: VecDeque::new(),
            in_flight: 0,
        };
        let hint = match connector.has_tls() {
            true => {
                "if that listener requires a client certificate, check ssl.keystore.* in --command-config"
            }
            false => TLS_HINT,
        };
        client
            .negotiate_versions()
            .map_err(|error| error.with_hint(hint))?;
        client.is_accepted = false;
        Ok(client)
    }

    fn negotiate_versions(&mut self) -> Result<(), ClientError> {
        match self.fetch_api_versions(3) {
            // Brokers before Kafka 0.10 close the connection on an unknown request.
            Err(ClientError::Lost { .. }) => {
                self.stream = self.connector.open_stream(&self.address)?;
                self.fetch_api_versions(0).map(drop)
            }
            Ok(UNSUPPORTED_VERSION) => self.fetch_api_versions(0).map(drop),
            other => other.map(drop),
        }
    }

    /// Returns the error code, and stores the versions if the response has any.
    fn fetch_api_versions(&mut self, version: i16) -> Result<i16, ClientError> {
        let request = api_versions_request();
        let (code, versions) =
            self.query(ApiKey::ApiVersions, version, &request, read_api_versions)?;
        if code != 0 && (code != UNSUPPORTED_VERSION || version == 0) {
            return Err(ClientError::refused(
                format!("{} refused ApiVersions", self.address),
                code,
                None,
            ));
        }
        self.versions = versions;
        Ok(code)
    }

    /// `HOST:PORT` as it was given.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Whether the broker supports any version of an API.
    pub fn offers(&self, api: ApiKey) -> bool {
        self.versions.contains_key(&(api as i16))
    }

    /// The lowest and highest version of each API that the broker supports, by key.
    pub fn versions(&self) -> &BTreeMap<i16, (i16, i16)> {
        &self.versions
    }

    /// Sets the response size limit, which responses that carry records need raised.
    pub fn set_response_bytes_max(&mut self, bytes: usize) {
        self.response_bytes_max = bytes;
    }

    /// Returns the highest version of an API that the broker supports within `ours_min..=ours_max`.
    pub fn version(&self, api: ApiKey, ours_min: i16, ours_max: i16) -> Result<i16, ClientError> {
        let offered = self.versions.get(&(api as i16)).copied();
        if let Some((min, max)) = offered {
            let version = max.min(ours_max);
            if version >= min.max(ours_min) {
                return Ok(version);
            }
        }
        if self.offers(ApiKey::DescribeQuorum) && !self.offers(ApiKey::Metadata) {
            return Err(ClientError::Refused {
                what: format!("cannot use {}", self.address),
                code: kafka_protocol::ResponseError::MismatchedEndpointType.code(),
                reason: "it is a controller listener; give the client listener of a broker"
                    .to_owned(),
            });
        }
        Err(ClientError::Version {
            address: self.address.clone(),
            api,
            offered: offered.map_or_else(
                || "no version".to_owned(),
                |(min, max)| format!("versions {min} to {max}"),
            ),
            ours_min,
            ours_max,
        })
    }

    /// Sends a request and returns the response body, without the header.
    pub fn call(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Result<Bytes, ClientError> {
        let in_flight_request = self.send_request(api, version, request)?;
        self.response(&in_flight_request)
    }

    /// Like [`Client::call`], for a request that needs a longer timeout.
    pub(crate) fn call_with_timeout(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
        timeout: Duration,
    ) -> Result<Bytes, ClientError> {
        let usual = self.connector.options.timeout;
        self.set_read_timeout(usual.max(timeout))?;
        let response = self.call(api, version, request);
        self.set_read_timeout(usual)?;
        response
    }

    /// Like [`Client::call`], and parses the response body with `read`.
    pub(super) fn query<T>(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
        read: impl FnOnce(&[u8], i16) -> Result<T, WireError>,
    ) -> Result<T, ClientError> {
        let body = self.call(api, version, request)?;
        read(&body, version).map_err(|source| self.unreadable(api, source))
    }

    /// [`Client::call`] in exactly this version. `read` gets what follows the response's throttle time.
    pub(super) fn call_and_read<T>(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, WireError>,
    ) -> Result<T, ClientError> {
        let body = self.call(api, self.version(api, version, version)?, request)?;
        let mut reader = Reader::of_response(&body);
        reader
            .read_i32()
            .and_then(|_| read(&mut reader))
            .map_err(|source| self.unreadable(api, source))
    }

    fn set_read_timeout(&mut self, timeout: Duration) -> Result<(), ClientError> {
        self.connector.options.timeout = timeout;
        self.stream
            .socket()
            .set_read_timeout(Some(timeout))
            .map_err(|source| self.broken(source))
    }

    /// Sends a request without waiting. The caller must read the response before it sends the next request.
    pub(crate) fn send_request(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Result<InFlightRequest, ClientError> {
        self.send_with(api, version, body_writer(version, request))
    }

    /// [`Self::call`] with a body that `kafka-protocol` cannot encode.
    pub(super) fn call_encoded(
        &mut self,
        api: ApiKey,
        version: i16,
        body: &[u8],
    ) -> Result<Bytes, ClientError> {
        let in_flight_request = self.send_with(api, version, |frame| {
            frame.put_slice(body);
            Ok(())
        })?;
        self.response(&in_flight_request)
    }

    fn send_with(
        &mut self,
        api: ApiKey,
        version: i16,
        put_body: impl FnOnce(&mut BytesMut) -> Result<(), String>,
    ) -> Result<InFlightRequest, ClientError> {
        self.wait_while_throttled();
        if self.must_reauthenticate() {
            self.reauthenticate()?;
        }
        let in_flight_request = self.send(api, version, put_body)?;
        self.last_request = Some((api, version));
        Ok(in_flight_request)
    }

    fn send(
        &mut self,
        api: ApiKey,
        version: i16,
        put_body: impl FnOnce(&mut BytesMut) -> Result<(), String>,
    ) -> Result<InFlightRequest, ClientError> {
        let correlation_id = self.next_correlation_id;
        let frame = encode_frame(api, version, correlation_id, self.client_id(), put_body)?;
        self.next_correlation_id = correlation_id.wrapping_add(1);
        self.in_flight += 1;
        self.write_frame(&frame)?;
        Ok(InFlightRequest {
            api,
            version,
            correlation_id,
        })
    }

    fn write_frame(&mut self, mut frame: &[u8]) -> Result<(), ClientError> {
        while !frame.is_empty() || self.stream.has_buffered_output() {
            let written = match frame.is_empty() {
                true => self.stream.flush().map(|()| 0),
                false => self.stream.write(frame),
            };
            match written {
                Ok(0) if !frame.is_empty() => {
                    return Err(self.broken(io::ErrorKind::WriteZero.into()));
                }
                Ok(bytes) => frame = &frame[bytes..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // An unread response may carry a throttle time that explains why the broker stopped reading.
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock && self.stream.has_input() =>
                {
                    let response = self.read_frame()?;
                    self.buffer_response(response)?;
                    self.wait_while_throttled();
                }
                Err(error) => return Err(self.broken(error)),
            }
        }
        Ok(())
    }

    /// Waits for the response to a request and returns its body.
    pub fn response(&mut self, in_flight_request: &InFlightRequest) -> Result<Bytes, ClientError> {
        if let Some(frame) = self.early.pop_front() {
            return self.body_of(&frame, in_flight_request);
        }
        self.wait_while_throttled();
        let frame = self.read_frame()?;
        let body = self.body_of(&frame, in_flight_request)?;
        self.note_throttle(in_flight_request, &body);
        Ok(body)
    }

    fn body_of(
        &self,
        frame: &Bytes,
        in_flight_request: &InFlightRequest,
    ) -> Result<Bytes, ClientError> {
        let mut reader = Reader::new(frame);
        let unreadable = |source| self.unreadable(in_flight_request.api, source);
        if reader.read_i32().map_err(unreadable)? != in_flight_request.correlation_id {
            return Err(ClientError::Correlation {
                address: self.address.clone(),
            });
        }
        reader
            .skip_tagged_fields(response_header_is_flexible(
                in_flight_request.api as i16,
                in_flight_request.version,
            ))
            .map_err(unreadable)?;
        let start = reader.position();
        Ok(frame.slice(start..))
    }

    fn read_frame(&mut self) -> Result<Bytes, ClientError> {
        if let Some(dialer) = self.connector.dialer() {
            dialer
                .await_response(&self.address, &self.stream)
                .map_err(|reason| ClientError::security(&self.address, reason))?;
        }
        let mut length = [0; 4];
        self.stream
            .read_exact(&mut length)
            .map_err(|source| self.broken(source))?;
        if self.versions.is_empty() && length.starts_with(&TLS_ALERT) {
            let reason = "that listener has TLS; give --command-config FILE with security.protocol=SSL or SASL_SSL";
            return Err(ClientError::security(&self.address, reason));
        }
        self.is_accepted = true;
        let announced = i32::from_be_bytes(length);
        let len = usize::try_from(announced)
            .ok()
            .filter(|len| *len <= self.response_bytes_max)
            .ok_or_else(|| ClientError::Frame {
                address: self.address.clone(),
                bytes: announced.into(),
                bytes_max: self.response_bytes_max,
            })?;
        // Grows as bytes arrive, so that the length prefix alone allocates nothing.
        let mut frame = Vec::new();
        for until in [len.min(FIRST_READ_BYTES), len] {
            Read::by_ref(&mut self.stream)
                .take((until - frame.len()) as u64)
                .read_to_end(&mut frame)
                .map_err(|source| self.broken(source))?;
            if frame.len() < until {
                break;
            }
            frame.reserve_exact((len - until).min(RESERVED_BYTES_MAX));
        }
        if frame.len() < len {
            return Err(self.broken(io::ErrorKind::UnexpectedEof.into()));
        }
        self.in_flight = self.in_flight.saturating_sub(1);
        Ok(frame.into())
    }

    /// Whether the connection is open, has no request in flight, and is not throttled.
    pub(super) fn is_reusable(&self) -> bool {
        let is_throttled = self.throttled_until.is_some_and(|it| it > Instant::now());
        self.in_flight == 0 && self.early.is_empty() && !is_throttled && !self.stream.has_input()
    }

    fn broken(&self, source: io::Error) -> ClientError {
        // With TLS 1.3, the broker rejects a client certificate only after the handshake.
        if !self.is_accepted
            && let Some(error) = ClientError::of_tls(&self.address, &source)
        {
            return error;
        }
        match ClientError::of_io(&self.address, source, self.connector.options.timeout) {
            lost @ ClientError::Lost { .. } if !self.is_accepted => {
                self.detect_missing_login().unwrap_or(lost)
            }
            error => error,
        }
    }

    pub(super) fn unreadable(&self, api: ApiKey, source: WireError) -> ClientError {
        ClientError::Unreadable {
            address: self.address.clone(),
            api,
            source,
        }
    }

    /// For a caller that writes and reads frames itself. The caller must check [`Self::must_reauthenticate`].
    pub fn stream_mut(&mut self) -> &mut Stream {
        &mut self.stream
    }

    pub fn stream(&self) -> &Stream {
        &self.stream
    }

    pub fn client_id(&self) -> &str {
        &self.connector.options.client_id
    }
}

pub(super) fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("ringmain"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

/// Appends a message of `kafka-protocol` to a frame.
pub(crate) fn body_writer(
    version: i16,
    request: &impl Encodable,
) -> impl FnOnce(&mut BytesMut) -> Result<(), String> {
    move |frame: &mut BytesMut| {
        request
            .encode(frame, version)
            .map_err(|error| error.to_string())
    }
}

/// A whole request frame: length, header, body.
pub(crate) fn encode_frame(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    put_body: impl FnOnce(&mut BytesMut) -> Result<(), String>,
) -> Result<Bytes, ClientError> {
    let header = RequestHeader::default()
        .with_request_api_key(api as i16)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_string(client_id.to_owned())));
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    encode_request_header_into_buffer(&mut frame, &header)
        .map_err(|error| error.to_string())
        .and_then(|()| put_body(&mut frame))
        .map_err(|reason| ClientError::Encode { api, reason })?;
    ringmain_protocol::frame::patch_length(&mut frame, 0);
    Ok(frame.freeze())
}

/// The host of `HOST:PORT`.
pub fn host_of(address: &str) -> Result<&str, ClientError> {
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(host),
        _ => Err(ClientError::Address(address.to_owned())),
    }
}

type Versions = BTreeMap<i16, (i16, i16)>;

/// ApiVersions 0 to 4: error code, array of (key, lowest, highest). The array after
/// UNSUPPORTED_VERSION is not read: servers encode it differently, and version 0 is tried next.
fn read_api_versions(body: &[u8], version: i16) -> Result<(i16, Versions), WireError> {
    let mut reader = Reader::new(body);
    let code = reader.read_i16()?;
    let flexible = version >= 3;
    let mut versions = Versions::new();
    if code == UNSUPPORTED_VERSION {
        return Ok((code, versions));
    }
    for _ in 0..reader.read_count(flexible, 6)? {
        let key = reader.read_i16()?;
        let range = (reader.read_i16()?, reader.read_i16()?);
        reader.skip_tagged_fields(flexible)?;
        versions.insert(key, range);
    }
    Ok((code, versions))
}

#[cfg(test)]
mod tests;
