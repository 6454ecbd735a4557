//! The node's limits on connections, sockets and queued requests.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::layers::BrokerSettings;
use super::listener_keys::ListenerKey;

const MAX: &str = "max.connections";
const RATE: &str = "max.connection.creation.rate";
const PER_IP: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// The limits that can be set per listener.
pub(super) const LISTENER_LIMITS: [&str; 2] = [MAX, RATE];

/// The limits that can change at runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionLimits {
    pub total: usize,
    pub per_ip: usize,
    pub by_address: BTreeMap<IpAddr, usize>,
    pub by_host_name: BTreeMap<String, usize>,
    /// At least 1.
    pub per_second: u32,
    /// By lower-case listener name. These apply in addition to the node's limits.
    pub by_listener: BTreeMap<String, ListenerLimits>,
    /// Values that cannot be applied, as key and reason. In a file or in stored metadata they only
    /// cause a warning, so that an upgrade never keeps a broker from starting.
    pub ignored: Vec<(&'static str, String)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    pub total: Option<usize>,
    /// At least 1.
    pub per_second: Option<u32>,
}

impl ConnectionLimits {
    pub fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let mut limits = Self {
            total: reader.unsigned(MAX),
            per_ip: reader.unsigned(PER_IP),
            by_address: BTreeMap::new(),
            by_host_name: BTreeMap::new(),
            per_second: reader.unsigned::<u32>(RATE).max(1),
            by_listener: BTreeMap::new(),
            ignored: Vec::new(),
        };
        let overrides = reader.text(OVERRIDES).unwrap_or_default();
        for entry in overrides.split(',').map(str::trim) {
            if !entry.is_empty() && limits.add_override(entry).is_none() {
                let reason =
                    format!("the entry {entry:?} must be HOST:LIMIT, such as 10.0.0.5:100");
                limits.ignored.push((OVERRIDES, reason));
            }
        }
        if limits.total == 0 {
            limits.total = usize::MAX;
            let reason = "0 would lock out every client; use 1 or more";
            limits.ignored.push((MAX, reason.to_owned()));
        }
        if limits.per_ip == 0 && limits.by_address.is_empty() && limits.by_host_name.is_empty() {
            limits.per_ip = usize::MAX;
            let reason =
                format!("0 would lock out every client; list the allowed ones in {OVERRIDES}");
            limits.ignored.push((PER_IP, reason));
        }
        // Apply the layer with the highest precedence last.
        for (_, entries) in settings.layers().into_iter().rev() {
            for (key, text) in entries {
                limits.add_listener_limit(key, text);
            }
        }
        limits
    }

    /// `None` for any other entry.
    fn add_listener_limit(&mut self, key: &str, text: &str) -> Option<()> {
        let parsed =
            ListenerKey::parse(key).filter(|it| LISTENER_LIMITS.contains(&it.setting.name))?;
        let value = u32::try_from(parsed.setting.parse(text).ok()?.as_integer()?).ok()?;
        let own = self
            .by_listener
            .entry(parsed.listener.to_ascii_lowercase())
            .or_default();
        match (parsed.setting.name, value) {
            (MAX, 0) => {
                let reason = format!("{key}=0 would lock out every client; use 1 or more");
                self.ignored.push((MAX, reason));
            }
            (MAX, _) => own.total = Some(value as usize),
            _ => own.per_second = Some(value.max(1)),
        }
        Some(())
    }

    fn add_override(&mut self, entry: &str) -> Option<()> {
        let (host, limit) = entry.rsplit_once(':')?;
        let limit = usize::try_from(limit.trim().parse::<i32>().ok()?).unwrap_or(0);
        let host = host.trim();
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            self.by_address.insert(address.to_canonical(), limit);
        } else if !host.is_empty() && host.bytes().all(is_name_byte) {
            self.by_host_name.insert(host.to_owned(), limit);
        } else {
            return None;
        }
        Some(())
    }
}

/// The limits that are fixed at startup. Each is `None` unless set to a positive value: Kafka's
/// defaults would turn off TCP buffer autotuning and make the cores share a lock for each request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NetworkLimits {
    pub queued_requests: Option<usize>,
    pub queued_bytes: Option<usize>,
    pub listen_backlog: Option<usize>,
    pub send_buffer_bytes: Option<usize>,
    pub receive_buffer_bytes: Option<usize>,
}

impl NetworkLimits {
    pub fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let explicit = |name| {
            let value = usize::try_from(reader.integer(name)).ok()?;
            (value > 0 && settings.is_explicit(name)).then_some(value)
        };
        Self {
            queued_requests: explicit("queued.max.requests"),
            queued_bytes: explicit("queued.max.request.bytes"),
            listen_backlog: explicit("socket.listen.backlog.size"),
            send_buffer_bytes: explicit("socket.send.buffer.bytes"),
            receive_buffer_bytes: explicit("socket.receive.buffer.bytes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overrides_take_ipv4_ipv6_and_host_names() {
        let text = "10.0.0.5:1, [::1]:2,fd00::7:3,::ffff:10.0.0.6:4,app-1 : 5,,x,:6,a b:7,c:many";
        let limits = ConnectionLimits::from_settings(&BrokerSettings::from_static(
            [(OVERRIDES.to_owned(), text.to_owned())].into(),
        ));
        let addresses = [("10.0.0.5", 1), ("::1", 2), ("fd00::7", 3), ("10.0.0.6", 4)];
        let addresses = addresses.map(|(address, limit)| (address.parse().unwrap(), limit));
        assert_eq!(limits.by_address, addresses.into());
        assert_eq!(limits.by_host_name, [("app-1".to_owned(), 5)].into());
        assert_eq!(limits.ignored.len(), 4);
    }
}
