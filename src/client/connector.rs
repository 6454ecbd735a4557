//! Opens connections with the configured options, TLS and SASL credentials.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use super::connection::{Client, ConnectOptions, host_of};
use super::error::ClientError;
use super::plaintext;
use super::stream::Stream;
use ringmain_config::client::ClientProperties;
use ringmain_security::SecurityError;
use ringmain_security::sasl::SaslClient;
use ringmain_security::tls::ClientTls;

/// Opens already authenticated connections, for the console. Its errors are not retried.
pub trait Dialer: Send + Sync {
    fn dial(&self, address: &str) -> Result<Stream, String>;

    /// Returns when `stream` has input, or fails if the broker is unresponsive.
    fn await_response(&self, address: &str, stream: &Stream) -> Result<(), String>;
}

#[derive(Clone, Default)]
pub struct Connector {
    pub options: ConnectOptions,
    /// See [`plaintext`].
    pub allows_plaintext_secrets: bool,
    tls: Option<Arc<ClientTls>>,
    sasl: Option<Arc<SaslClient>>,
    dialer: Option<Arc<dyn Dialer>>,
}

impl Connector {
    pub fn plaintext(options: &ConnectOptions) -> Self {
        Self::default().with_options(options.clone())
    }

    /// Loads the key store and trust store that the properties name. Uses the default options.
    pub fn load(properties: &ClientProperties) -> Result<Self, SecurityError> {
        let (protocol, settings) = (properties.protocol, properties.security_settings());
        let tls = protocol.has_tls().then(|| ClientTls::load(&settings));
        let sasl = protocol
            .has_sasl()
            .then(|| SaslClient::load(&settings, "sasl.mechanism"));
        let renamed = |error: SecurityError| SecurityError(properties.in_written_names(&error.0));
        Ok(Self {
            options: ConnectOptions::default(),
            allows_plaintext_secrets: plaintext::has_consent(properties),
            tls: tls.transpose().map_err(renamed)?.map(Arc::new),
            sasl: sasl.transpose().map_err(renamed)?.map(Arc::new),
            dialer: None,
        })
    }

    pub fn through(dialer: Arc<dyn Dialer>, options: ConnectOptions) -> Self {
        Self {
            options,
            dialer: Some(dialer),
            ..Self::default()
        }
    }

    pub(super) fn dialer(&self) -> Option<&dyn Dialer> {
        self.dialer.as_deref()
    }

    pub fn with_options(&self, options: ConnectOptions) -> Self {
        Self {
            options,
            ..self.clone()
        }
    }

    pub fn with_timeout(&self, timeout: Duration) -> Self {
        self.with_options(ConnectOptions {
            timeout,
            ..self.options.clone()
        })
    }

    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub fn sasl(&self) -> Option<&SaslClient> {
        self.sasl.as_deref()
    }

    /// Connects to `HOST:PORT`, negotiates versions and authenticates.
    pub fn connect(&self, address: &str) -> Result<Client, ClientError> {
        let mut client = Client::open(address, self)?;
        client.log_in()?;
        Ok(client)
    }

    pub(super) fn open_stream(&self, address: &str) -> Result<Stream, ClientError> {
        if let Some(dialer) = self.dialer() {
            return dialer
                .dial(address)
                .map_err(|reason| ClientError::security(address, reason));
        }
        let socket = open_socket(address, self.options.timeout)?;
        let Some(tls) = &self.tls else {
            return Ok(Stream::Plain(socket));
        };
        let host = host_of(address)?.trim_matches(['[', ']']);
        let connection = tls
            .connect(host)
            .map_err(|error| ClientError::security(address, error))?;
        Stream::handshake(socket, connection).map_err(|source| {
            ClientError::of_tls(address, &source).unwrap_or_else(|| {
                let hint =
                    "if that listener has no TLS, correct security.protocol in --command-config";
                ClientError::of_io(address, source, self.options.timeout).with_hint(hint)
            })
        })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

fn open_socket(address: &str, timeout: Duration) -> Result<TcpStream, ClientError> {
    let host = host_of(address)?;
    let resolved: Vec<SocketAddr> = address
        .to_socket_addrs()
        .map_err(|error| ClientError::Resolve {
            address: host.to_owned(),
            reason: error.to_string(),
        })?
        .collect();
    connect_to_any(resolved, timeout).map_err(|source| ClientError::Connect {
        address: address.to_owned(),
        source,
    })
}

/// `timeout` applies to each attempt, and then to each read and write.
pub fn connect_to_any(
    candidates: impl IntoIterator<Item = SocketAddr>,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for candidate in candidates {
        let opened = TcpStream::connect_timeout(&candidate, timeout).and_then(|stream| {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(timeout))?;
            stream.set_write_timeout(Some(timeout))?;
            Ok(stream)
        });
        match opened {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
