//! What can go wrong between a client and its broker, each as one line that says what to do.

use std::io;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use crate::protocol::wire::WireError;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("`{0}` is no address; give HOST:PORT, such as 127.0.0.1:9092")]
    Address(String),
    #[error("cannot find the host of {address}: {reason}; check the name in --bootstrap")]
    Resolve { address: String, reason: String },
    #[error("cannot connect to {address}: {}; {}", .source.kind(), connect_advice(.source.kind()))]
    Connect { address: String, source: io::Error },
    #[error(
        "the connection to {address} broke: {}; the broker's log says why", io_reason(.source)
    )]
    Lost { address: String, source: io::Error },
    #[error(
        "{address} did not answer within {} s; is it a Kafka broker, and not overloaded?", .after.as_secs_f32()
    )]
    NoAnswer { address: String, after: Duration },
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
        /// The broker's words, or ours for the code.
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
    #[error("cannot encode {api:?}: {reason}")]
    Encode { api: ApiKey, reason: String },
}

impl ClientError {
    /// The broker said no to `what` with a code of its own.
    pub fn refused(what: impl Into<String>, code: i16, message: Option<&str>) -> Self {
        let (meaning, advice) = explain(code);
        // One line, whatever the broker says.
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

    /// Whether the same may work a moment later, or with another broker.
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Refused { code, .. } => is_retriable(*code),
            Self::Resolve { .. }
            | Self::Connect { .. }
            | Self::Lost { .. }
            | Self::NoAnswer { .. }
            | Self::Advertised { .. }
            | Self::NoLeader { .. } => true,
            Self::Address(_)
            | Self::Frame { .. }
            | Self::Correlation { .. }
            | Self::Unreadable { .. }
            | Self::Version { .. }
            | Self::Records { .. }
            | Self::NoTopic { .. }
            | Self::Encode { .. } => false,
        }
    }

    /// What is said of a broker that was not named by the person but by the cluster.
    pub(super) fn of_advertised(self) -> Self {
        match self {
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

/// Whether a client should try again, by the protocol's word.
pub fn is_retriable(code: i16) -> bool {
    const CONCURRENT_TRANSACTIONS: i16 = 51; // the one before is being ended
    code == CONCURRENT_TRANSACTIONS
        || ResponseError::try_from_code(code).is_some_and(|error| error.is_retriable())
}

/// Kafka's name of an error code, such as `UNKNOWN_TOPIC_OR_PARTITION`.
pub fn error_name(code: i16) -> String {
    match ResponseError::try_from_code(code) {
        Some(ResponseError::Unknown(code)) => format!("error {code}"),
        Some(error) => {
            let mut name = String::new();
            for letter in format!("{error:?}").chars() {
                if letter.is_ascii_uppercase() && !name.is_empty() {
                    name.push('_');
                }
                name.push(letter.to_ascii_uppercase());
            }
            name
        }
        None => "NONE".to_owned(),
    }
}

/// What a code means, for brokers that say no more than the number, and what to do about it.
fn explain(code: i16) -> (&'static str, &'static str) {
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
        29..=31 => ("this user is not allowed to", ""),
        36 => ("it exists already", "choose another name"),
        37 => ("the number of partitions is not possible", ""),
        38 => (
            "there are fewer brokers than replicas are wanted",
            "ask for fewer replicas",
        ),
        41 => ("the controller has moved", "try again"),
        56 => (
            "the broker's disk failed or is full",
            "the broker's log says why",
        ),
        68 => ("the group has members", "stop its consumers first"),
        69 => (
            "there is no such group",
            "`ringmain group list` shows what there is",
        ),
        86 => (
            "a member of the group is subscribed to the topic",
            "stop its consumers first",
        ),
        _ => ("the broker refused it; its log may say more", ""),
    }
}

/// An error of reading or writing in a person's words.
pub fn io_reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the broker closed it".to_owned(),
        kind => kind.to_string(),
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
