//! Options that several commands share.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::client_config::CommandConfigArgs;
use super::{Failure, Target};
use ringmain_base::compact::SortCompact;
use ringmain_base::units::parse_seconds;
use ringmain_client::connection::host_of;
use ringmain_client::connector::Connector;
use ringmain_client::{Cluster, ConnectOptions, TopicInfo};
use ringmain_config::units::{plain_broker_value, plain_topic_value};
use ringmain_protocol::batch::Compression;

/// Which cluster, and how patiently.
#[derive(Debug, Args)]
pub struct ConnectArgs {
    #[command(flatten)]
    pub config: CommandConfigArgs,
    /// Comma-separated broker addresses [default: the profile's, or else 127.0.0.1:9092]
    #[arg(
        long,
        short = 'b',
        visible_alias = "bootstrap-server",
        value_name = "HOST:PORT",
        env = "RINGMAIN_BOOTSTRAP"
    )]
    bootstrap: Option<String>,
    /// Timeout for requests to the cluster
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = parse_timeout)]
    pub timeout: Duration,
    /// For the imitations of Kafka's scripts, which send secrets over any connection, as Kafka's do
    #[arg(long, hide = true)]
    as_kafka_script: bool,
}

impl ConnectArgs {
    /// For a command that declares these options in its own way.
    pub fn new(config: CommandConfigArgs, timeout: Duration) -> Self {
        Self {
            bootstrap: None,
            config,
            timeout,
            as_kafka_script: false,
        }
    }

    pub(super) fn bootstrap(&self) -> &str {
        self.config.bootstrap(self.bootstrap.as_deref())
    }

    pub fn connect(&self) -> Result<Cluster, Failure> {
        let connected = Cluster::connect(self.bootstrap(), &self.connector());
        connected.map_err(|error| self.config.explain_failure(error))
    }

    /// Returns the target that a destructive command names in its prompt. `cluster` is from [`Self::connect`].
    pub fn target(&self, cluster: &mut Cluster) -> Target {
        let address = cluster.home().address().to_owned();
        Target::cluster(&address, self.config.profile_note(), || {
            cluster.metadata(Some(&[])).ok()?.cluster_id
        })
    }

    pub fn connector(&self) -> Connector {
        let mut connector = self.config.connector(ConnectOptions {
            timeout: self.timeout,
            ..ConnectOptions::default()
        });
        connector.allows_plaintext_secrets |= self.as_kafka_script;
        connector
    }

    /// For requests that carry a timeout of their own.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }
}

pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_seconds(text)
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .filter(|duration| *duration >= Duration::from_millis(1))
        .ok_or_else(|| {
            "give a number of seconds above 0, or a duration such as 500ms or 2m".to_owned()
        })
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum CompressionArg {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl CompressionArg {
    pub fn compression(self) -> Compression {
        match self {
            Self::None => Compression::None,
            Self::Gzip => Compression::Gzip,
            Self::Snappy => Compression::Snappy,
            Self::Lz4 => Compression::Lz4,
            Self::Zstd => Compression::Zstd,
        }
    }
}

/// Parses `HOST:PORT`, for commands that connect or listen without [`ConnectArgs`].
pub fn parse_address(text: &str) -> Result<String, String> {
    match host_of(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

pub fn parse_acks(text: &str) -> Result<i16, String> {
    match text {
        "-1" | "all" => Ok(-1),
        "0" => Ok(0),
        "1" => Ok(1),
        _ => Err("use all (or -1), 1 or 0".to_owned()),
    }
}

/// Parses `NAME=VALUE`, split at the first `=`.
pub fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => {
            Ok((name.trim().to_owned(), value.to_owned()))
        }
        _ => Err("give NAME=VALUE".to_owned()),
    }
}

/// [`parse_pair`] for a topic's setting, whose value may have a unit.
pub fn parse_topic_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_pair(text)?;
    let value = plain_topic_value(&name, &value).map_err(|it| it.reason)?;
    Ok((name, value))
}

/// [`parse_pair`] for a broker's setting, whose value may have a unit.
pub fn parse_broker_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_pair(text)?;
    let value = plain_broker_value(&name, &value).map_err(|it| it.reason)?;
    Ok((name, value))
}

/// A key separator, in which `\t` is a tab and `\\t` is a backslash and a t. Other backslashes are literal.
pub fn parse_separator(text: &str) -> Result<String, Infallible> {
    let parts: Vec<String> = text
        .split(r"\\t")
        .map(|it| it.replace(r"\t", "\t"))
        .collect();
    Ok(parts.join(r"\t"))
}

/// Sorted, distinct partition numbers, parsed from a list such as `0,2-4`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionList(pub Vec<i32>);

pub fn parse_partitions(text: &str) -> Result<PartitionList, String> {
    /// More than any topic has. Keeps a typo from exhausting memory.
    const PARTITIONS_MAX: usize = 1_000_000;
    let wrong = || "give numbers such as 0 or 0,2-4".to_owned();
    let mut partitions = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: i32 = first.trim().parse().map_err(|_| wrong())?;
        let last: i32 = last.trim().parse().map_err(|_| wrong())?;
        if first < 0 || first > last || (last - first) as usize > PARTITIONS_MAX {
            return Err(wrong());
        }
        partitions.extend(first..=last);
    }
    partitions.sort_compact();
    partitions.dedup();
    Ok(PartitionList(partitions))
}

/// The partitions that `--partition` names, or all of them.
pub fn select_partitions(
    topic: &TopicInfo,
    list: Option<&PartitionList>,
) -> Result<Vec<i32>, Failure> {
    let all = topic.indexes();
    let Some(PartitionList(wanted)) = list else {
        return Ok(all);
    };
    match wanted.iter().find(|it| !all.contains(it)) {
        None => Ok(wanted.clone()),
        Some(missing) => Err(Failure::run(format!(
            "`{}` has no partition {missing}, it has 0 to {}",
            topic.name,
            all.len().saturating_sub(1)
        ))),
    }
}

/// Splits lists of names or patterns at commas. A value with a brace stays whole, since its comma is part of a regex
/// repetition.
pub fn split_patterns(values: &[String]) -> Vec<String> {
    let parts = values
        .iter()
        .flat_map(|it| it.splitn(if it.contains('{') { 1 } else { usize::MAX }, ','));
    parts.map(|it| it.trim().to_owned()).collect()
}

/// Removes duplicates, and keeps the order.
pub fn distinct(names: &[String]) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    names
        .iter()
        .map(String::as_str)
        .filter(|it| seen.insert(*it))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_partitions_are_read_as_people_write_them() {
        for (text, wanted) in [
            ("0", &[0][..]),
            ("3,0, 3", &[0, 3]),
            ("0,2-4", &[0, 2, 3, 4]),
        ] {
            assert_eq!(parse_partitions(text).unwrap().0, wanted, "{text}");
        }
        for text in ["", "x", "-1", "4-2", "0-", "0-2000000000", "1,,2"] {
            assert!(parse_partitions(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_tab_is_an_escape_in_a_separator() {
        for (text, expected) in [
            (r"\t", "\t"),
            (r":\t\t", ":\t\t"),
            (r"\\t", r"\t"),
            (r"\", r"\"),
        ] {
            assert_eq!(parse_separator(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn pairs_are_cut_at_the_first_equals_sign() {
        let pair = |name: &str, value: &str| Ok((name.to_owned(), value.to_owned()));
        assert_eq!(parse_pair("a=b=c"), pair("a", "b=c"));
        assert_eq!(parse_pair("a="), pair("a", ""));
        assert!(parse_pair("=b").is_err());
        assert!(parse_pair("a").is_err());
    }
}
