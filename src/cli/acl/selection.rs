//! The options that describe the ACLs to add or to match.

use std::collections::BTreeSet;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use ringmain_security::acl::validation::{
    check_name, check_new_host, check_operations, java_form, parse_new_principal, parse_principal,
};
use ringmain_security::acl::{
    Acl, AclFilter, CLUSTER, Operation, PatternFilter, PatternType, Permission, ResourceType,
    WILDCARD,
};

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// A principal that is allowed, such as User:alice or 'User:*'; may be repeated
    #[arg(long, alias = "allow-principal", value_name = "PRINCIPAL", value_parser = parse_principal)]
    allow: Vec<String>,
    /// A principal that is denied, which overrides what is allowed; may be repeated
    #[arg(long, alias = "deny-principal", value_name = "PRINCIPAL", value_parser = parse_principal)]
    deny: Vec<String>,
    /// The client's IP address, a CIDR range or '*'; may be repeated [default: any]
    #[arg(long, value_name = "ADDRESS")]
    host: Vec<String>,
    /// Comma-separated: all, read, write, create, delete, alter, describe, describe-configs,
    /// alter-configs, cluster-action, idempotent-write, two-phase-commit, create-tokens, describe-tokens
    #[arg(long, value_delimiter = ',', value_parser = parse_operation)]
    operation: Vec<Operation>,
    /// What a producer needs: Write, Describe and Create on the topics, and Write and Describe on the
    /// transactional ids
    #[arg(long, requires = "topic", conflicts_with_all = ["operation", "deny"])]
    producer: bool,
    /// What a consumer needs: Read and Describe on the topics, and Read on the groups
    #[arg(long, requires_all = ["topic", "group"], conflicts_with_all = ["operation", "deny"])]
    consumer: bool,
    /// A topic, or '*' for all; may be repeated
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// A consumer group, or '*' for all; may be repeated
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Vec<String>,
    /// A transactional id, or '*' for all; may be repeated
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Vec<String>,
    /// A user as the resource, for Kafka's delegation tokens; may be repeated
    #[arg(long, alias = "user-principal", value_name = "PRINCIPAL", value_parser = parse_principal)]
    user: Vec<String>,
    /// The cluster as the resource
    #[arg(long)]
    cluster: bool,
    /// The resources' names are prefixes
    #[arg(long)]
    prefix: bool,
}

impl Selection {
    /// Returns an ACL for every combination of the options.
    pub fn to_add(&self) -> Result<BTreeSet<Acl>, String> {
        let (principals, resources) = (self.principals(), self.resources());
        if principals.is_empty() {
            return Err("give --allow or --deny with a principal, such as User:alice".to_owned());
        }
        if resources.is_empty() {
            return Err(
                "give --topic, --group, --transactional-id, --user or --cluster".to_owned(),
            );
        }
        if self.operation.is_empty() && !self.has_role() {
            return Err("give --operation, --producer or --consumer".to_owned());
        }
        for (_, principal) in &principals {
            parse_new_principal(principal)?;
        }
        let mut hosts: Vec<String> = self.host.iter().map(|it| java_form(it)).collect();
        hosts.iter().try_for_each(|host| check_new_host(host))?;
        if hosts.is_empty() {
            hosts.push(WILDCARD.to_owned());
        }
        let mut acls = BTreeSet::new();
        for (resource, name) in resources {
            let operations = self.operations(resource);
            if operations.is_empty() {
                return Err(format!(
                    "that role has no operation on a {}; add its ACLs separately, with --operation",
                    resource.name()
                ));
            }
            check_operations(resource, &operations)?;
            let pattern = self.pattern(resource);
            check_name(resource, name, pattern)?;
            for &(permission, principal) in &principals {
                for host in &hosts {
                    acls.extend(operations.iter().map(|&operation| Acl {
                        resource,
                        principal: principal.to_owned(),
                        pattern,
                        name: name.to_owned(),
                        host: host.clone(),
                        operation,
                        permission,
                    }));
                }
            }
        }
        Ok(acls)
    }

    pub fn names_principal_or_resource(&self) -> bool {
        !self.principals().is_empty() || !self.resources().is_empty()
    }

    /// An absent option matches everything. `principals` match both allow and deny ACLs. With `is_broad`, a resource
    /// also matches the wildcards and prefixes that cover it.
    pub fn matches(&self, acl: &Acl, principals: &[String], is_broad: bool) -> bool {
        let (permitted, resources) = (self.principals(), self.resources());
        let is_principal = (permitted.is_empty() && principals.is_empty())
            || permitted.contains(&(acl.permission, acl.principal.as_str()))
            || principals.contains(&acl.principal);
        let is_resource = |&(resource, name): &(ResourceType, &str)| {
            let filter = AclFilter {
                resource: Some(resource),
                name: Some(name),
                pattern: match self.pattern(resource) {
                    PatternType::Literal if is_broad => PatternFilter::Match,
                    pattern => PatternFilter::Only(pattern),
                },
                ..AclFilter::default()
            };
            filter.matches(acl)
        };
        let is_resource = match resources.is_empty() {
            true => !self.prefix || acl.pattern == PatternType::Prefixed,
            false => resources.iter().any(is_resource),
        };
        let is_operation = (self.operation.is_empty() && !self.has_role())
            || (self.operations(acl.resource).contains(&acl.operation)
                && (!self.has_role() || acl.permission == Permission::Allow));
        let is_host = self.host.is_empty()
            || self
                .host
                .iter()
                .any(|it| java_form(it) == java_form(&acl.host));
        is_principal && is_resource && is_operation && is_host
    }

    fn has_role(&self) -> bool {
        self.producer || self.consumer
    }

    fn principals(&self) -> Vec<(Permission, &str)> {
        let allowed = self.allow.iter().map(|it| (Permission::Allow, it.as_str()));
        let denied = self.deny.iter().map(|it| (Permission::Deny, it.as_str()));
        allowed.chain(denied).collect()
    }

    fn resources(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::User, &self.user),
        ];
        named
            .into_iter()
            .flat_map(|(resource, names)| names.iter().map(move |it| (resource, it.as_str())))
            .chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER)))
            .collect()
    }

    fn pattern(&self, resource: ResourceType) -> PatternType {
        match self.prefix && resource != ResourceType::Cluster {
            true => PatternType::Prefixed,
            false => PatternType::Literal,
        }
    }

    fn operations(&self, resource: ResourceType) -> Vec<Operation> {
        use Operation::{Create, Describe, Read, Write};
        let mut operations = self.operation.clone();
        match resource {
            ResourceType::Topic if self.producer => operations.extend([Write, Describe, Create]),
            ResourceType::TransactionalId if self.producer => operations.extend([Write, Describe]),
            _ => {}
        }
        match resource {
            ResourceType::Topic if self.consumer => operations.extend([Read, Describe]),
            ResourceType::Group if self.consumer => operations.push(Read),
            _ => {}
        }
        operations
    }
}

/// Accepts `describe-configs`, `DescribeConfigs` and `DESCRIBE_CONFIGS`.
fn parse_operation(text: &str) -> Result<Operation, String> {
    let letters = text.trim().replace(['-', '_'], "");
    let mut all = Operation::ALL.into_iter();
    all.find(|it| it.name().eq_ignore_ascii_case(&letters))
        .ok_or_else(|| {
            format!(
                "use one of {}",
                Operation::ALL.map(Operation::name).join(", ")
            )
        })
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn selection(line: &str) -> Selection {
        let command = Selection::augment_args(Command::new("acl").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' ')).unwrap();
        Selection::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn roles_expand_as_in_kafka_acls() {
        let line = "--allow User:a --producer --consumer --topic t --group g --transactional-id x";
        let acls = selection(line).to_add().unwrap();
        let shown = acls
            .iter()
            .map(|it| format!("{} {}", it.name, it.operation.name()));
        assert_eq!(
            shown.collect::<Vec<_>>().join(", "),
            "t Read, t Write, t Create, t Describe, g Read, x Write, x Describe"
        );
    }

    #[test]
    fn acls_that_would_never_apply_are_refused() {
        for (rest, expected) in [
            ("--operation write --group g", "no operation Write"),
            ("--operation read --topic a,b", "no topic can match"),
            ("--operation read --topic t*", "no wildcard"),
            (
                "--operation read --topic t --deny User:app-*",
                "no wildcard",
            ),
            ("--operation read --topic t --deny Group:a", "no client has"),
            ("--operation read --topic * --prefix", "no wildcard"),
            (
                "--operation read --topic t --host example.com",
                "no IP address",
            ),
            ("--producer --topic t --group g", "no operation on a Group"),
        ] {
            let error = selection(&format!("--allow User:a {rest}"))
                .to_add()
                .unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn only_a_listing_matches_the_patterns_that_cover_a_name() {
        let added = selection("--deny User:a --operation read --topic or --prefix --host ::1");
        let acl = added.to_add().unwrap().pop_first().unwrap();
        assert_eq!(acl.host, "0:0:0:0:0:0:0:1");
        assert!(added.matches(&acl, &[], false));
        assert!(selection("--topic orders").matches(&acl, &[], true));
        for line in [
            "--topic orders",
            "--topic or",
            "--allow User:a",
            "--group or --prefix",
        ] {
            assert!(!selection(line).matches(&acl, &[], false), "{line}");
        }
    }
}
