//! What the commands and the console check of a new ACL, beyond what brokers do. Errors are messages for the user.

use std::net::{IpAddr, Ipv6Addr};

use super::{Operation, PatternType, ResourceType, WILDCARD, check_host};

/// Brokers store any combination, even one that no request is ever checked against.
pub fn check_operations(resource: ResourceType, operations: &[Operation]) -> Result<(), String> {
    use Operation::*;
    let supported: &[Operation] = match resource {
        ResourceType::Topic => &[
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            DescribeConfigs,
            AlterConfigs,
        ],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    };
    let resource = resource.name();
    match operations
        .iter()
        .find(|it| **it != All && !supported.contains(it))
    {
        None => Ok(()),
        Some(operation) => {
            let names: Vec<&str> = supported.iter().map(|it| it.name()).collect();
            Err(format!(
                "a {resource} has no operation {}; use {} or All",
                operation.name(),
                names.join(", ")
            ))
        }
    }
}

pub fn check_name(name: &str, pattern: PatternType) -> Result<(), String> {
    let is_wildcard = name == WILDCARD && pattern == PatternType::Literal;
    match name.ends_with('*') && !is_wildcard {
        true => Err(format!(
            "the `*` of `{name}` is no wildcard; give '*' alone for all names, or a prefix without it"
        )),
        false => Ok(()),
    }
}

/// A host name would never match: brokers compare addresses.
pub fn check_new_host(host: &str) -> Result<(), String> {
    check_host(host)?;
    match host == WILDCARD || host.contains('/') || host.parse::<IpAddr>().is_ok() {
        true => Ok(()),
        false => Err(format!(
            "the host `{host}` is no IP address, CIDR range or '*'"
        )),
    }
}

/// Kafka compares a host as text with Java's form of the address, which does not shorten IPv6.
pub fn java_form(host: &str) -> String {
    match host.parse::<Ipv6Addr>().map(|it| it.to_canonical()) {
        Ok(IpAddr::V6(address)) => address.segments().map(|it| format!("{it:x}")).join(":"),
        Ok(address) => address.to_string(),
        Err(_) => host.to_owned(),
    }
}

pub fn parse_principal(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        Some((kind, _)) if kind != "User" && kind.eq_ignore_ascii_case("User") => {
            Err("the type is case-sensitive; write User:NAME")
        }
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("write a principal as User:NAME"),
    }
}
