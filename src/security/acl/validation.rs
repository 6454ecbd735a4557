//! The checks that the commands and the console apply to a new ACL, user or quota, beyond the brokers' checks. Errors
//! are messages for the user.

use std::net::{IpAddr, Ipv6Addr};

use super::{Operation, PatternType, ResourceType, WILDCARD, check_host};
use ringmain_base::text::shortened;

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

/// Brokers compare names exactly, so a rule with an invisible character at either end would not apply to the intended
/// name.
pub fn check_edges(what: &str, text: &str) -> Result<(), String> {
    let is_invisible = |it: char| {
        it.is_whitespace()
            || it.is_control()
            || matches!(it, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
    };
    match text.starts_with(is_invisible) || text.ends_with(is_invisible) {
        true => Err(format!(
            "{what} {:?} begins or ends with a space or an invisible character; remove it",
            shortened(text)
        )),
        false => Ok(()),
    }
}

pub fn check_name(resource: ResourceType, name: &str, pattern: PatternType) -> Result<(), String> {
    if name == WILDCARD && pattern == PatternType::Literal {
        return Ok(());
    }
    check_edges("the name", name)?;
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    match resource {
        _ if name.ends_with('*') => Err(format!(
            "the `*` of `{name}` is no wildcard; give '*' alone for all names, or a prefix without it"
        )),
        ResourceType::Topic if !name.chars().all(is_legal) => Err(format!(
            "no topic can match {:?}; give one name, of letters, digits, dots, underscores and hyphens",
            shortened(name)
        )),
        ResourceType::User if name.contains(':') => parse_new_principal(name).map(drop),
        _ => Ok(()),
    }
}

/// A host name would never match: brokers compare addresses.
pub fn check_new_host(host: &str) -> Result<(), String> {
    check_edges("the host", host)?;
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

pub fn parse_new_principal(text: &str) -> Result<String, String> {
    let principal = parse_principal(text)?;
    for (what, part) in ["the principal's type", "the principal's name"]
        .into_iter()
        .zip(text.splitn(2, ':'))
    {
        check_edges(what, part)?;
    }
    match text.strip_prefix("User:") {
        None => Err(format!(
            "no client has the principal `{text}`; write it as User:NAME"
        )),
        Some(name) if name != WILDCARD && name.ends_with('*') => Err(format!(
            "the `*` of `{text}` is no wildcard; give 'User:*' for all users, or each name in full"
        )),
        Some(_) => Ok(principal),
    }
}

/// Also accepts what [`parse_new_principal`] rejects, so that such ACLs can be found and removed.
pub fn parse_principal(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        Some((kind, _)) if kind != "User" && kind.eq_ignore_ascii_case("User") => {
            Err("the type is case-sensitive; write User:NAME")
        }
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("write a principal as User:NAME"),
    }
}
