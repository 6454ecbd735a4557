//! The hosts of ACLs as ranges of addresses, so that every spelling of an address matches it.

use std::net::IpAddr;

use super::WILDCARD;

/// The bits of an address that a host fixes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mask {
    Any,
    V4(u8),
    V6(u8),
    /// A host name, for example: Kafka stores it, and never resolves it.
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Network {
    pub mask: Mask,
    prefix: u128,
}

impl Mask {
    /// Returns the network of this size that contains `address`, which must be canonical.
    pub fn network_of(self, address: IpAddr) -> Option<Network> {
        let (bits, dropped) = match (self, address) {
            (Self::Any, _) => (0, 0),
            (Self::V4(len), IpAddr::V4(it)) => (it.to_bits().into(), 32_u8.checked_sub(len)?),
            (Self::V6(len), IpAddr::V6(it)) => (it.to_bits(), 128_u8.checked_sub(len)?),
            _ => return None,
        };
        let prefix = u128::checked_shr(bits, dropped.into()).unwrap_or(0);
        Some(Network { mask: self, prefix })
    }
}

impl Network {
    pub fn of_host(host: &str) -> Self {
        let mask = if host == WILDCARD {
            Mask::Any
        } else {
            Mask::Never
        };
        Self::parse(host).unwrap_or(Self { mask, prefix: 0 })
    }

    fn parse(host: &str) -> Option<Self> {
        let (address, len) = match host.split_once('/') {
            Some((address, len)) => (address, Some(len.parse::<u8>().ok()?)),
            None => (host, None),
        };
        // Java prints the zone of a link-local address.
        let address = match address.split_once('%') {
            Some((address, _)) => IpAddr::V6(address.parse().ok()?),
            None => address.parse().ok()?,
        };
        let mask = match (address, address.to_canonical()) {
            (IpAddr::V4(_), _) => Mask::V4(len.unwrap_or(32)),
            (_, IpAddr::V4(_)) => Mask::V4(len.unwrap_or(128).checked_sub(96)?),
            _ => Mask::V6(len.unwrap_or(128)),
        };
        mask.network_of(address.to_canonical())
    }

    pub fn contains(self, address: IpAddr) -> bool {
        self.mask.network_of(address) == Some(self)
    }
}

/// Refuses a host for a new ACL that is empty or a malformed CIDR range (KIP-1276). The error is for the client.
pub fn check_host(host: &str) -> Result<(), String> {
    if host.is_empty() {
        return Err("The host is empty. Use *, an address or a CIDR range.".to_owned());
    }
    if host.contains('/') && Network::parse(host).is_none() {
        return Err(format!(
            "Invalid CIDR notation '{host}'. Write a range as 192.0.2.0/24 or 2001:db8::/32."
        ));
    }
    Ok(())
}
