//! Addresses: `HOST:PORT`, and Kafka's lists of `NAME://HOST:PORT`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::str::FromStr;
use std::{fmt, io};

use rustix::net::sockopt::ipv6_v6only;
use serde::{Deserialize, Serialize};

use ringmain_base::compact::SortCompact;

/// Whether `host` names this machine's loopback interface, without a look-up.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|it| it.to_canonical().is_loopback())
}

/// A host name or address and a TCP port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// Without the brackets of an IPv6 address. Empty means every interface, as in Kafka.
    pub host: String,
    /// 0 lets the system pick one.
    pub port: u16,
}

impl Endpoint {
    /// Whether the host is a wildcard address, which clients cannot connect to.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::")
    }

    /// Resolves the address to bind, preferring the first that is local to this machine. Blocks during the DNS lookup.
    pub fn resolve(&self) -> io::Result<SocketAddr> {
        if self.host.is_empty() {
            return Ok(SocketAddr::new(every_interface(), self.port));
        }
        let addresses = self.resolve_all()?;
        let is_local = |it: &&SocketAddr| UdpSocket::bind((it.ip(), 0)).is_ok();
        Ok(*addresses.iter().find(is_local).unwrap_or(&addresses[0]))
    }

    /// The addresses to connect to, in the order to try them; at least one. Blocks while a name is looked up.
    pub fn resolve_all(&self) -> io::Result<Vec<SocketAddr>> {
        let addresses = ipv4_first((self.host.as_str(), self.port).to_socket_addrs()?);
        match addresses.is_empty() {
            true => Err(io::Error::other("the host has no address")),
            false => Ok(addresses),
        }
    }
}

/// Returns the IPv6 wildcard if it is dual-stack, as on Linux unless `net.ipv6.bindv6only` is set. Otherwise returns
/// the IPv4 wildcard.
fn every_interface() -> IpAddr {
    let probe = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0));
    match probe.map(|socket| ipv6_v6only(&socket)) {
        Ok(Ok(false)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// If a name has both IPv4 and IPv6 addresses, Java's clients try only IPv4.
fn ipv4_first(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut addresses: Vec<_> = addresses.collect();
    addresses.sort_compact_by_key(SocketAddr::is_ipv6);
    addresses
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The text is not a valid `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expects HOST:PORT such as 127.0.0.1:9092, found `{0}`")]
pub struct InvalidEndpoint(pub String);

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidEndpoint(text.to_owned());
        let (host, port) = text.trim().rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        let bracketed = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host = match bracketed {
            Some(address) if address.parse::<std::net::Ipv6Addr>().is_ok() => address,
            Some(_) => return Err(invalid()),
            None => host,
        };
        let belongs_in_a_host =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | '%');
        if bracketed.is_none() && !host.chars().all(belongs_in_a_host) {
            return Err(invalid());
        }
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }
}

/// One entry of `listeners` or `advertised.listeners`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listener {
    /// In upper case, as Kafka compares listener names.
    pub name: String,
    pub endpoint: Endpoint,
}

/// Parses a `NAME://HOST:PORT,…` list. The error is a sentence for the user.
pub(crate) fn parse_listeners(text: &str) -> Result<Vec<Listener>, String> {
    text.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(|entry| {
            let invalid = || {
                format!(
                    "expects NAME://HOST:PORT such as PLAINTEXT://127.0.0.1:9092, found `{entry}`"
                )
            };
            let (name, address) = entry.split_once("://").ok_or_else(invalid)?;
            if name.is_empty() {
                return Err(invalid());
            }
            Ok(Listener {
                name: name.to_ascii_uppercase(),
                endpoint: address.parse().map_err(|_| invalid())?,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_prints_as_it_was_read() {
        for text in [
            "127.0.0.1:9092",
            "[::1]:0",
            "broker-1.example.org:9644",
            ":9092",
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!(endpoint.to_string(), text);
        }
    }

    #[test]
    fn a_dual_stack_name_is_bound_to_ipv4_for_java_clients() {
        let rows = [
            (vec!["[::1]:1", "127.0.0.1:1", "127.0.0.2:1"], "127.0.0.1:1"),
            (vec!["[::1]:1", "[::2]:1"], "[::1]:1"),
        ];
        for (addresses, expected) in rows {
            let addresses = addresses.iter().map(|address| address.parse().unwrap());
            assert_eq!(ipv4_first(addresses)[0].to_string(), expected);
        }
    }

    #[test]
    fn an_invalid_endpoint_is_rejected() {
        for text in [
            "",
            "9092",
            "host",
            "host:",
            "host:70000",
            "::1:9092",
            "a b:1",
            "[x]:1",
            "[::1:9092",
        ] {
            let endpoint = text.parse::<Endpoint>();
            assert_eq!(endpoint, Err(InvalidEndpoint(text.to_owned())));
        }
    }

    #[test]
    fn listener_names_are_compared_in_capitals() {
        let listeners = parse_listeners("plaintext://h:1, CONTROLLER://:2").unwrap();
        let names: Vec<_> = listeners
            .iter()
            .map(|listener| listener.name.as_str())
            .collect();
        assert_eq!(names, ["PLAINTEXT", "CONTROLLER"]);
        assert!(
            parse_listeners("127.0.0.1:9092")
                .unwrap_err()
                .contains("NAME://HOST:PORT")
        );
    }
}
