//! TLS for the HTTP client. The HTTP library's own TLS takes no custom verifier, so it would reject certificates that
//! the Kafka listeners accept.

use std::io::{Read, Write};
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, ClientConnection, SignatureScheme, StreamOwned};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

use super::ClientTls;
use super::resolver::FallibleResolver;
use crate::SecurityError;
use ringmain_config::security::SecuritySettings;

#[derive(Debug, Clone)]
pub struct Https {
    /// The error fails each connection.
    config: Result<Arc<ClientConfig>, SecurityError>,
    /// If set, other hosts are not shown the client's certificate.
    own_host: Option<String>,
}

impl Https {
    /// Trusts and presents what the `ssl.*` settings name; the system's authorities by default. It always checks the
    /// host name. Blocks to read files.
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        Ok(Self {
            config: Ok(ClientTls::load_with(settings, true)?.config),
            own_host: None,
        })
    }

    /// Defers an error until a connection needs TLS.
    pub(crate) fn or_refusal(loaded: Result<Self, SecurityError>) -> Self {
        loaded.unwrap_or_else(|error| Self {
            config: Err(error),
            own_host: None,
        })
    }

    /// Presents the client certificate only to the host of `uri`, for a client that follows redirects.
    pub(crate) fn identifying_only_to(self, uri: &Uri) -> Self {
        Self {
            own_host: uri.host().map(str::to_owned),
            ..self
        }
    }

    pub fn agent(self, config: Config) -> Agent {
        let connector =
            ().chain(ConnectProxyConnector::default())
                .chain(TcpConnector::default())
                .chain(self);
        Agent::with_parts(config, connector, FallibleResolver)
    }

    /// Whether a request failed because the server's certificate does not name the host.
    pub fn is_wrong_name(error: &Error) -> bool {
        let Error::Io(error) = error else {
            return false;
        };
        matches!(
            error.get_ref().and_then(|it| it.downcast_ref()),
            Some(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForNameContext { .. }
            ))
        )
    }

    fn start(&self, host: &str) -> Result<ClientConnection, SecurityError> {
        let mut config = self.config.clone()?;
        if self
            .own_host
            .as_ref()
            .is_some_and(|it| !it.eq_ignore_ascii_case(host))
        {
            Arc::make_mut(&mut config).client_auth_cert_resolver = Arc::new(NoCertificate);
        }
        ClientTls { config }.connect(host)
    }
}

impl<In: Transport> Connector<In> for Https {
    type Out = Either<In, Encrypted<In>>;

    fn connect(
        &self,
        details: &ConnectionDetails,
        socket: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let socket = match socket {
            Some(socket) if details.needs_tls() => socket,
            plain => return Ok(plain.map(Either::A)),
        };
        let connection = self.start(details.uri.host().unwrap_or_default());
        let mut connection = connection.map_err(|it| Error::Other(it.into()))?;
        let mut socket = TransportAdapter::new(socket, Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket)?;
        let config = details.config;
        Ok(Some(Either::B(Encrypted {
            stream: Box::new(StreamOwned::new(connection, socket)),
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        })))
    }
}

pub struct Encrypted<T: Transport> {
    stream: Box<StreamOwned<ClientConnection, TransportAdapter<T>>>,
    buffers: LazyBuffers,
}

impl<T: Transport> Transport for Encrypted<T> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..amount])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let length = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(length);
        Ok(length > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl<T: Transport> std::fmt::Debug for Encrypted<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Encrypted")
    }
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}
