//! Quota entities, keys and values.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use ringmain_base::text::printable;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntityName {
    Default,
    Named(String),
}

/// Its order agrees with that of [`QuotaEntity::client_parts`], by which quotas are looked up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum QuotaEntity {
    /// A canonical address, or `None` for the default.
    Ip(Option<IpAddr>),
    /// At least one of the two is set.
    Client {
        user: Option<EntityName>,
        client_id: Option<EntityName>,
    },
}

/// Absent, the default, or a name.
type Part<'a> = Option<Option<&'a str>>;

impl QuotaEntity {
    pub const USER: &str = "user";
    pub const CLIENT_ID: &str = "client-id";
    pub const IP: &str = "ip";

    /// The user and the client id.
    pub(super) fn client_parts(&self) -> Option<(Part<'_>, Part<'_>)> {
        fn part(name: &Option<EntityName>) -> Part<'_> {
            name.as_ref().map(|name| match name {
                EntityName::Default => None,
                EntityName::Named(name) => Some(name.as_str()),
            })
        }
        match self {
            Self::Ip(_) => None,
            Self::Client { user, client_id } => Some((part(user), part(client_id))),
        }
    }

    /// Kafka's form: entity types with their names, where `None` is the default.
    pub fn components(&self) -> Vec<(&'static str, Option<String>)> {
        if let Self::Ip(address) = self {
            return vec![(Self::IP, address.map(|it| it.to_string()))];
        }
        let (user, client_id) = self.client_parts().unwrap_or_default();
        [(Self::USER, user), (Self::CLIENT_ID, client_id)]
            .into_iter()
            .filter_map(|(kind, part)| Some((kind, part?.map(str::to_owned))))
            .collect()
    }

    /// An estimate that includes its values.
    pub fn memory_bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 512;
        let (user, client_id) = self.client_parts().unwrap_or_default();
        let len = |part: Part<'_>| part.flatten().map_or(0, str::len);
        OVERHEAD_BYTES + len(user) + len(client_id)
    }
}

/// Escaped for logs.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let components = self
            .components()
            .into_iter()
            .map(|(kind, name)| match name {
                Some(name) => format!("{kind} {}", printable(&name)),
                None => format!("the default {kind}"),
            });
        f.write_str(&components.collect::<Vec<_>>().join(" and "))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaKey {
    ProducerByteRate,
    ConsumerByteRate,
    RequestPercentage,
    ControllerMutationRate,
    ConnectionCreationRate,
}

impl QuotaKey {
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    pub fn applies_to(self, entity: &QuotaEntity) -> bool {
        matches!(entity, QuotaEntity::Ip(_)) == (self == Self::ConnectionCreationRate)
    }
}

/// Positive and finite. It is stored as a string, because `serde_json` may read a number back one bit off.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct QuotaValue(f64);

impl Eq for QuotaValue {}

impl QuotaValue {
    /// The error is a message for the client.
    pub fn new(key: QuotaKey, value: f64) -> Result<Self, String> {
        let name = key.name();
        if value <= 0.0 {
            return Err(format!("Quota {name} must be greater than 0"));
        }
        let integer = match key {
            QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
                Some((i64::MAX as f64, "a LONG"))
            }
            QuotaKey::ConnectionCreationRate => Some((f64::from(i32::MAX), "an INT")),
            QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => None,
        };
        match integer {
            Some((max, kind)) if value > max => Err(format!(
                "Proposed value for {name} is too large for {kind}."
            )),
            Some(_) if value.fract() > 1e-6 => Err(format!("{name} cannot be a fractional value.")),
            _ if !value.is_finite() => Err(format!("Quota {name} must be a finite number")),
            _ => Ok(Self(value)),
        }
    }

    pub fn get(self) -> f64 {
        self.0
    }
}

impl From<QuotaValue> for String {
    fn from(value: QuotaValue) -> Self {
        format!("{:?}", value.0)
    }
}

impl TryFrom<String> for QuotaValue {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let value = text
            .parse::<f64>()
            .ok()
            .filter(|it| it.is_finite() && *it > 0.0);
        value.map(Self).ok_or("a quota is not a positive number")
    }
}
