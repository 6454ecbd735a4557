//! Access control lists, with the semantics of Kafka's `StandardAuthorizer`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::SecurityError;
use crate::config::BrokerSettings;

/// The name of the one cluster resource.
pub(crate) const CLUSTER: &str = "kafka-cluster";

/// The numbers are Kafka's codes, here and in the enums below.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Operation {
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
pub(crate) enum PatternType {
    Literal = 3,
    Prefixed = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Permission {
    Deny = 2,
    Allow = 3,
}

/// Who asks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller<'a> {
    /// Such as `User:alice`.
    pub principal: &'a str,
    pub address: IpAddr,
}

/// All ACLs of the cluster, indexed for lookups.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct AclSet {}

/// A node's rules beside the ACLs: `super.users` and `allow.everyone.if.no.acl.found`.
#[derive(Debug, Clone)]
pub(crate) struct Authorizer {}

impl Authorizer {
    /// `None` where `authorizer.class.name` is not set.
    pub fn from_settings(settings: &BrokerSettings) -> Result<Option<Self>, SecurityError> {
        unimplemented!()
    }

    /// Does not allocate: it is on the path of every Produce and Fetch.
    pub fn allows(
        &self,
        acls: &AclSet,
        caller: Caller<'_>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        unimplemented!()
    }

    /// Whether the operation is allowed on at least one resource of the type (Kafka's `authorizeByResourceType`).
    pub fn allows_any(
        &self,
        acls: &AclSet,
        caller: Caller<'_>,
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        unimplemented!()
    }
}
