//! Access control lists, with the semantics of Kafka's `StandardAuthorizer`.

mod authorizer;
mod filter;
mod host;
pub mod lockout;
mod rules;
mod set;
pub mod validation;

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use ringmain_base::text::printable;

pub use authorizer::Authorizer;
pub use filter::{AclFilter, PatternFilter};
pub use host::check_host;
pub use rules::Rules;
pub use set::AclSet;

/// The name of the one cluster resource.
pub const CLUSTER: &str = "kafka-cluster";

/// As a literal name it stands for all resources of a type, and as a host for all addresses.
pub const WILDCARD: &str = "*";
pub const WILDCARD_PRINCIPAL: &str = "User:*";

/// The numbers are Kafka's codes, here and in the enums below.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PatternType {
    Literal = 3,
    Prefixed = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Permission {
    Deny = 2,
    Allow = 3,
}

macro_rules! codes_and_names {
    ($type:ident: $($variant:ident),+) => {
        impl $type {
            pub const ALL: [Self; [$(Self::$variant),+].len()] = [$(Self::$variant),+];

            /// `None` also for the codes that only filters have, such as ANY.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.into_iter().find(|it| *it as i8 == code)
            }

            /// As Kafka's tools and audit log spell it.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant)),+
                }
            }
        }
    };
}

codes_and_names!(ResourceType: Topic, Group, Cluster, TransactionalId, DelegationToken, User);
codes_and_names!(Operation: All, Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs,
    AlterConfigs, IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit);
codes_and_names!(PatternType: Literal, Prefixed);
codes_and_names!(Permission: Deny, Allow);

/// The principal and address that a request comes from.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    /// Such as `User:alice`.
    pub principal: &'a str,
    pub address: IpAddr,
}

/// One binding. [`AclSet`] relies on the order of the first two fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acl {
    pub resource: ResourceType,
    pub principal: String,
    pub pattern: PatternType,
    pub name: String,
    /// `*`, an address or a CIDR range, as it was written. Anything else matches no caller.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

#[cfg(any(test, feature = "testing"))]
impl Acl {
    /// For a literal name and any host.
    pub fn on_topic(
        name: &str,
        principal: &str,
        permission: Permission,
        operation: Operation,
    ) -> Self {
        Self {
            resource: ResourceType::Topic,
            principal: principal.to_owned(),
            pattern: PatternType::Literal,
            name: name.to_owned(),
            host: WILDCARD.to_owned(),
            operation,
            permission,
        }
    }
}

impl Acl {
    /// An estimate that includes the ACL's index entries.
    pub fn memory_bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 512;
        OVERHEAD_BYTES + 2 * (self.principal.len() + self.name.len()) + self.host.len()
    }
}

/// Escaped for logs.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} on {}:{}:{} for {} from {}",
            self.permission.name(),
            self.operation.name(),
            self.resource.name(),
            self.pattern.name(),
            printable(&self.name),
            printable(&self.principal),
            printable(&self.host),
        )
    }
}

#[cfg(test)]
mod tests;
