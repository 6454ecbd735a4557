//! Client errors. Each message is one line and suggests a remedy.

use std::io;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use ringmain_base::text::upper_snake_case;
use ringmain_protocol::wire::WireError;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("`{0}` is no address; give HOST:PORT, such as 127.0.0.1:9092")]
    Address(String),
    #[error("cannot find the host of {address}: {reason}; check the name in --bootstrap")]
    Resolve { address: String, reason: String },
    #[error("cannot connect to {address}: {}", connect_reason(.source))]
    Connect { address: String, source: io::Error },
    #[error(
        "the connection to {address} broke: {}; the broker's log says why{}", io_reason(.source), hint_of(.source)
    )]
    Lost { address: String, source: io::Error },
    #[error(
        "{address} did not answer within {} s; is it a Kafka broker, and not overloaded?", .after.as_secs_f32()
    )]
    Timeout { address: String, after: Duration },
    #[error(
        "{address} announced a response of {bytes} bytes, where {bytes_max} are the most; is it a Kafka broker?"
    )]
    Frame {
        address: String,
        bytes: i64,
        bytes_max: usize,
    },
    #[error("{address} answered a request that was not asked; is it a Kafka broker?")]
    Correlation { address: String },
    #[error("the response of {address} to {api:?} is unreadable ({source}); is it a Kafka broker?")]
    Unreadable {
        address: String,
        api: ApiKey,
        source: WireError,
    },
    #[error(
        "{address} speaks {api:?} in {offered}, we speak versions {ours_min} to {ours_max}; use a broker of Kafka 2.1 or later"
    )]
    Version {
        address: String,
        api: ApiKey,
        offered: String,
        ours_min: i16,
        ours_max: i16,
    },
    #[error("{what}: {reason} ({})", error_name(*.code))]
    Refused {
        what: String,
        code: i16,
        /// The broker's error message, or the client's explanation of the code.
        reason: String,
    },
    #[error(
        "the cluster tells its clients to use {address}, but {reason}; make that address reachable from here, or correct advertised.listeners of that broker"
    )]
    Advertised { address: String, reason: String },
    #[error(
        "partition {partition} of `{topic}` has records at offset {offset} that cannot be read: {reason}; read on behind them with --from"
    )]
    Records {
        topic: String,
        partition: i32,
        offset: i64,
        reason: String,
    },
    #[error("there is no topic `{name}`; {advice}")]
    NoTopic { name: String, advice: String },
    #[error("partition {partition} of `{topic}` has no leader; `ringmain cluster status` says why")]
    NoLeader { topic: String, partition: i32 },
    #[error(
        "{secret} would cross the network unencrypted, on the connection to {address}; {advice}"
    )]
    Unencrypted {
        secret: String,
        address: String,
        advice: String,
    },
    #[error("cannot encode {api:?}: {reason}")]
    Encode { api: ApiKey, reason: String },
}

/// The source of a [`ClientError::Connect`] if TLS or authentication failed. A retry would fail again.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SecurityFailure(String);

/// The source of a [`ClientError::Lost`] that has a likely cause.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Hint(&'static str);

impl ClientError {
    /// A failure of TLS or SASL, which is not retried.
    pub(super) fn security(address: &str, reason: impl ToString) -> Self {
        Self::Connect {
            address: address.to_owned(),
            source: io::Error::other(SecurityFailure(reason.to_string())),
        }
    }

    /// `None` unless TLS itself failed.
    pub(super) fn of_tls(address: &str, source: &io::Error) -> Option<Self> {
        use rustls::CertificateError::{NotValidForName, NotValidForNameContext};
        let error = payload::<rustls::Error>(source)?;
        let advice = match error {
            rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
                "use a host name that the broker's certificate has, also in advertised.listeners"
            }
            rustls::Error::InvalidCertificate(_) | rustls::Error::Other(_) => {
                "check the broker's certificate, and ssl.truststore.* in --command-config"
            }
            rustls::Error::AlertReceived(_) => {
                "the broker refused the handshake; check ssl.keystore.* in --command-config, and the broker's log"
            }
            _ => "check that the listener has TLS, and security.protocol in --command-config",
        };
        Some(Self::security(
            address,
            format!("TLS failed: {error}; {advice}"),
        ))
    }

    /// A failed read or write on a socket with this timeout.
    pub(super) fn of_io(address: &str, source: io::Error, timeout: Duration) -> Self {
        let address = address.to_owned();
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::Timeout {
                address,
                after: timeout,
            },
            _ => Self::Lost { address, source },
        }
    }

    /// Adds a likely cause to a lost connection.
    pub(super) fn with_hint(self, hint: &'static str) -> Self {
        match self {
            Self::Lost { address, source } => Self::Lost {
                address,
                source: io::Error::new(source.kind(), Hint(hint)),
            },
            other => other,
        }
    }

    /// Whether TLS or authentication failed. Other brokers would reject the same credentials.
    pub(super) fn is_security_failure(&self) -> bool {
        match self {
            Self::Connect { source, .. } => payload::<SecurityFailure>(source).is_some(),
            Self::Refused { code, .. } => *code == ResponseError::SaslAuthenticationFailed.code(),
            _ => false,
        }
    }

    /// The broker rejected the operation `what` with an error code.
    pub fn refused(what: impl Into<String>, code: i16, message: Option<&str>) -> Self {
        let (meaning, advice) = explain(code);
        // Collapse the broker's message to one line.
        let words: Vec<&str> = message.unwrap_or_default().split_whitespace().collect();
        let words = words.join(" ");
        let reason = match words.trim_end_matches('.') {
            "" => meaning,
            words => words,
        };
        Self::Refused {
            what: what.into(),
            code,
            reason: match advice {
                "" => reason.to_owned(),
                advice => format!("{reason}; {advice}"),
            },
        }
    }

    pub fn no_leader(topic: &str, partition: i32) -> Self {
        let topic = topic.to_owned();
        Self::NoLeader { topic, partition }
    }

    /// A [refusal](Self::refused), unless `code` is 0.
    pub(super) fn check(
        what: impl Into<String>,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), Self> {
        match code {
            0 => Ok(()),
            _ => Err(Self::refused(what, code, message)),
        }
    }

    /// Whether a retry may succeed, later or on another broker.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Refused { code, .. } => is_retriable(*code),
            Self::Connect { .. } => !self.is_security_failure(),
            Self::Resolve { .. }
            | Self::Lost { .. }
            | Self::Timeout { .. }
            | Self::Advertised { .. }
            | Self::NoLeader { .. } => true,
            Self::Address(_)
            | Self::Frame { .. }
            | Self::Correlation { .. }
            | Self::Unreadable { .. }
            | Self::Version { .. }
            | Self::Records { .. }
            | Self::NoTopic { .. }
            | Self::Unencrypted { .. }
            | Self::Encode { .. } => false,
        }
    }

    /// Converts a connection error for an address that the cluster advertised, as opposed to one that the user gave.
    pub fn of_advertised(self) -> Self {
        match self {
            _ if self.is_security_failure() => self,
            Self::Resolve { address, reason } => Self::Advertised {
                reason: format!("that name is not known here ({reason})"),
                address,
            },
            Self::Connect { address, source } => Self::Advertised {
                address,
                reason: format!("nothing can be reached there ({})", source.kind()),
            },
            other => other,
        }
    }
}

/// Whether the protocol defines the error code as retriable.
pub fn is_retriable(code: i16) -> bool {
    const CONCURRENT_TRANSACTIONS: i16 = 51; // the previous transaction is still completing
    code == CONCURRENT_TRANSACTIONS
        || ResponseError::try_from_code(code).is_some_and(|error| error.is_retriable())
}

/// Kafka's name of an error code, such as `UNKNOWN_TOPIC_OR_PARTITION`.
pub fn error_name(code: i16) -> String {
    match ResponseError::try_from_code(code) {
        Some(ResponseError::Unknown(code)) => format!("error {code}"),
        Some(error) => upper_snake_case(&format!("{error:?}")),
        None => "NONE".to_owned(),
    }
}

/// Returns a code's meaning and a remedy, for responses without an error message.
fn explain(code: i16) -> (&'static str, &'static str) {
    const DENIED: &str = "this user is not allowed to";
    match code {
        1 => (
            "that offset is not there",
            "choose another with --from, or `ringmain group reset-offsets`",
        ),
        3 => (
            "it does not exist",
            "`ringmain topic list` shows what there is",
        ),
        5 => (
            "the partition has no leader at present",
            "`ringmain cluster status` says why",
        ),
        7 => (
            "the broker did not finish in time",
            "try again, or give it longer with --timeout",
        ),
        10 => (
            "records are larger than the topic's max.message.bytes",
            "raise that with `ringmain topic alter`",
        ),
        15 | 16 => ("the group's coordinator is moving", "try again shortly"),
        17 => (
            "the name is not allowed",
            "use up to 249 letters, digits, dots, underscores and hyphens",
        ),
        19 | 20 => (
            "fewer replicas are in sync than min.insync.replicas demands",
            "`ringmain cluster status` says which are not",
        ),
        23 => (
            "it is a group of another type, or its members use another assignor",
            "`ringmain group describe` shows which",
        ),
        29 => (DENIED, "it needs an ACL on the topic, see `ringmain acl`"),
        30 => (DENIED, "it needs an ACL on the group, see `ringmain acl`"),
        31 => (DENIED, "it needs an ACL on the cluster, see `ringmain acl`"),
        33 => (
            "the mechanism is not enabled",
            "change sasl.mechanism in --command-config",
        ),
        34 => (
            "the broker expects another kind of log-in",
            "check security.protocol in --command-config",
        ),
        36 => ("it exists already", "choose another name"),
        37 => ("the number of partitions is not possible", ""),
        38 => (
            "there are fewer brokers than replicas are wanted",
            "ask for fewer replicas",
        ),
        41 => ("the controller has moved", "try again"),
        53 => (
            DENIED,
            "it needs an ACL on the transactional id, see `ringmain acl`",
        ),
        54 => (
            "the broker has no authorizer",
            "set authorizer.class.name on all brokers",
        ),
        56 => (
            "the broker's disk failed or is full",
            "the broker's log says why",
        ),
        58 => (
            "the credentials were refused",
            "check the credentials in --command-config",
        ),
        61 => (
            "delegation tokens are turned off",
            "set delegation.token.secret.key on all brokers",
        ),
        62 => (
            "there is no such token",
            "`ringmain token list` shows what there is",
        ),
        63 => (DENIED, "log in as the token's owner or a renewer"),
        64 => (
            "this connection is anonymous, or has logged in with a token",
            "give --command-config with a user's own log-in",
        ),
        65 => (
            DENIED,
            "it needs the ACL CreateTokens on the owner, see `ringmain acl`",
        ),
        66 => (
            "the token has expired",
            "make another with `ringmain token create`",
        ),
        67 => ("a principal is no user", "give User:NAME"),
        68 => ("the group has members", "stop its consumers first"),
        69 => (
            "there is no such group",
            "`ringmain group list` shows what there is",
        ),
        73 => (
            "topic deletion is disabled",
            "remove delete.topic.enable=false from the controllers' and brokers' settings, and restart them",
        ),
        86 => (
            "a member of the group is subscribed to the topic",
            "stop its consumers first",
        ),
        _ => ("the broker refused it; its log may say more", ""),
    }
}

/// Describes an I/O error for the user.
pub fn io_reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the broker closed it".to_owned(),
        kind => kind.to_string(),
    }
}

fn payload<T: std::error::Error + 'static>(error: &io::Error) -> Option<&T> {
    error.get_ref()?.downcast_ref()
}

fn hint_of(error: &io::Error) -> String {
    payload::<Hint>(error).map_or_else(String::new, |hint| format!("; {hint}"))
}

fn connect_reason(error: &io::Error) -> String {
    match payload::<SecurityFailure>(error) {
        Some(failure) => failure.to_string(),
        None => format!("{}; {}", error.kind(), connect_advice(error.kind())),
    }
}

fn connect_advice(kind: io::ErrorKind) -> &'static str {
    match kind {
        io::ErrorKind::ConnectionRefused => "start the broker with `ringmain serve`",
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => {
            "check the address, and that no firewall is between"
        }
        _ => "check the address in --bootstrap",
    }
}
