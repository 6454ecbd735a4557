use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

const ADDRESSES: [&str; 5] = [
    "192.0.2.1",
    "::ffff:192.0.2.1",
    "192.0.2.200",
    "::1",
    "2001:db8::7",
];

/// Each host with the indexes of the addresses that it matches.
const HOSTS: [(&str, &[usize]); 11] = [
    ("*", &[0, 1, 2, 3, 4]),
    ("192.0.2.1", &[0, 1]),
    ("192.0.2.77/24", &[0, 1, 2]),
    ("192.0.2.128/25", &[2]),
    ("::ffff:192.0.2.128/121", &[2]),
    ("0.0.0.0/0", &[0, 1, 2]),
    ("0:0:0:0:0:0:0:1", &[3]),
    ("2001:db8:0:0:0:0:0:7%2", &[4]),
    ("2001:DB8::/32", &[4]),
    ("::/0", &[3, 4]),
    ("localhost", &[]),
];
const PRINCIPALS: [&str; 4] = ["User:a", "User:b", "User:*", "Group:*"];
const NAMES: [&str; 10] = ["*", "*a", "a", "aa", "ab", "abb", "b", "hard", "ä", "ö"];
const TYPES: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];
const OPERATIONS: [Operation; 6] = [
    Operation::All,
    Operation::Read,
    Operation::Create,
    Operation::Describe,
    Operation::AlterConfigs,
    Operation::DescribeConfigs,
];

fn any_acl() -> impl Strategy<Value = Acl> {
    let host = prop_oneof![Just("*"), select(&HOSTS[..]).prop_map(|it| it.0)];
    let pattern = (
        select(&TYPES[..]),
        select(PatternType::ALL.to_vec()),
        select(&NAMES[..]),
    );
    let entry = (
        select(&PRINCIPALS[..]),
        host,
        select(&OPERATIONS[..]),
        select(Permission::ALL.to_vec()),
    );
    (pattern, entry).prop_map(
        |((resource, pattern, name), (principal, host, operation, permission))| Acl {
            resource,
            principal: principal.to_owned(),
            pattern,
            name: name.to_owned(),
            host: host.to_owned(),
            operation,
            permission,
        },
    )
}

/// The set and its model after insertions and removals.
fn build(steps: Vec<(Acl, bool)>) -> (AclSet, BTreeSet<Acl>) {
    let (mut set, mut model) = (AclSet::default(), BTreeSet::new());
    for (acl, _) in &steps {
        assert_eq!(set.insert(acl), model.insert(acl.clone()));
    }
    for (acl, _) in steps.iter().filter(|(_, stays)| !stays) {
        assert_eq!(set.remove(acl), model.remove(acl));
    }
    assert!(set.iter().eq(&model));
    assert_eq!(
        set.memory_bytes(),
        model.iter().map(Acl::memory_bytes).sum::<usize>()
    );
    (set, model)
}

fn any_steps() -> impl Strategy<Value = Vec<(Acl, bool)>> {
    prop::collection::vec((any_acl(), prop::bool::weighted(0.7)), 0..40)
}

fn applies(acl: &Acl, name: &str) -> bool {
    match acl.pattern {
        PatternType::Literal => acl.name == name || acl.name == "*",
        PatternType::Prefixed => name.starts_with(&acl.name),
    }
}

/// A reference model that scans every ACL of one resource type, for one caller and operation.
struct Model<'a> {
    acls: Vec<&'a Acl>,
    address: usize,
    operation: Operation,
    allows_without_acls: bool,
}

impl Model<'_> {
    fn stating(&self, permission: Permission, operation: Operation) -> impl Iterator<Item = &Acl> {
        self.acls.iter().copied().filter(move |acl| {
            ["User:a", "User:*"].contains(&acl.principal.as_str())
                && HOSTS
                    .iter()
                    .any(|(host, it)| *host == acl.host && it.contains(&self.address))
                && acl.permission == permission
                && [operation, Operation::All].contains(&acl.operation)
        })
    }

    fn allows(&self, name: &str) -> bool {
        let has = |permission, operation| {
            self.stating(permission, operation)
                .any(|it| applies(it, name))
        };
        let implying = match self.operation {
            Operation::Describe => Operation::Read,
            Operation::DescribeConfigs => Operation::AlterConfigs,
            other => other,
        };
        if !self.acls.iter().any(|it| applies(it, name)) {
            return self.allows_without_acls;
        }
        !has(Permission::Deny, self.operation)
            && (has(Permission::Allow, self.operation) || has(Permission::Allow, implying))
    }

    fn allows_any(&self) -> bool {
        // A name that only the pattern itself, and shorter ones, apply to.
        let witness = |acl: &Acl| match acl.pattern {
            PatternType::Literal if acl.name == "*" => "~".to_owned(),
            PatternType::Literal => acl.name.clone(),
            PatternType::Prefixed => format!("{}~", acl.name),
        };
        self.allows("hardcode")
            || self
                .stating(Permission::Allow, self.operation)
                .any(|it| self.allows(&witness(it)))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn decisions_equal_those_of_a_scan(steps in any_steps(), address in 0..ADDRESSES.len(), allows_without_acls: bool) {
        let (set, all) = build(steps);
        let authorizer = Authorizer::new("User:root", allows_without_acls).unwrap();
        let caller = Caller { principal: "User:a", address: ADDRESSES[address].parse().unwrap() };
        for resource in TYPES {
            for operation in OPERATIONS {
                let acls = all.iter().filter(|it| it.resource == resource).collect();
                let model = Model { acls, address, operation, allows_without_acls };
                for name in NAMES.into_iter().chain(["", "aba", "abbb", "äa", "z"]) {
                    let allows = authorizer.allows(&set, caller, operation, resource, name);
                    prop_assert_eq!(allows, model.allows(name), "{:?} {:?} {}", operation, resource, name);
                }
                prop_assert_eq!(authorizer.allows_any(&set, caller, operation, resource), model.allows_any());
            }
        }
    }

    #[test]
    fn the_index_finds_what_a_filter_matches(steps in any_steps(), like in any_acl(), given: [bool; 3]) {
        let (set, all) = build(steps);
        for pattern in [PatternFilter::Any, PatternFilter::Match, PatternFilter::Only(like.pattern)] {
            let filter = AclFilter {
                resource: given[0].then_some(like.resource),
                name: given[1].then_some(like.name.as_str()),
                principal: given[2].then_some(like.principal.as_str()),
                pattern,
                ..AclFilter::default()
            };
            let expected = all.iter().filter(|acl| {
                (!given[0] || acl.resource == like.resource)
                    && (!given[2] || acl.principal == like.principal)
                    && match pattern {
                        PatternFilter::Any => !given[1] || acl.name == like.name,
                        PatternFilter::Match => !given[1] || applies(acl, &like.name),
                        PatternFilter::Only(it) => acl.pattern == it && (!given[1] || acl.name == like.name),
                    }
            });
            let mut found: Vec<_> = set.candidates(&filter).filter(|it| filter.matches(it)).collect();
            found.sort();
            prop_assert_eq!(found, expected.collect::<Vec<_>>());
        }
    }
}

#[test]
fn super_users_are_separated_by_semicolons_and_never_denied() {
    let authorizer = Authorizer::new(" User:CN=root,O=x ;;User:admin", false).unwrap();
    let mut acls = AclSet::default();
    acls.insert(&Acl::on_topic(
        WILDCARD,
        WILDCARD_PRINCIPAL,
        Permission::Deny,
        Operation::All,
    ));
    for (principal, expected) in [
        ("User:CN=root,O=x", true),
        ("User:admin", true),
        ("User:Admin", false),
    ] {
        let caller = Caller {
            principal,
            address: [192, 0, 2, 1].into(),
        };
        let (operation, resource) = (Operation::Write, ResourceType::Topic);
        assert_eq!(
            authorizer.allows(&acls, caller, operation, resource, "t"),
            expected
        );
        assert_eq!(
            authorizer.allows_any(&acls, caller, operation, resource),
            expected
        );
    }
    let error = Authorizer::new("User:a;admin", false).unwrap_err();
    assert!(error.0.contains("write User:admin"), "{error}");
}

#[test]
fn malformed_ranges_are_refused() {
    for (host, _) in HOSTS {
        assert_eq!(check_host(host), Ok(()));
    }
    for host in [
        "",
        "/",
        "192.0.2.0/33",
        "::/129",
        "192.0.2/24",
        "192.0.2.0/",
        "*/8",
        "::ffff:192.0.2.0/24",
    ] {
        assert!(check_host(host).is_err(), "{host}");
    }
}

#[test]
fn the_registry_has_its_own_rights_whatever_the_acls_say() {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    let principal = crate::REGISTRY_PRINCIPAL;
    let caller = Caller {
        principal,
        address: ADDRESSES[0].parse().unwrap(),
    };
    let rights = [Read, Describe, DescribeConfigs, Create];
    for permission in [None, Some(Permission::Allow), Some(Permission::Deny)] {
        let mut acls = AclSet::default();
        if let Some(permission) = permission {
            acls.insert(&Acl::on_topic("*", principal, permission, Operation::All));
        }
        let authorizer = Authorizer::new(principal, true).unwrap();
        for operation in rights
            .into_iter()
            .chain([Write, Delete, Alter, AlterConfigs])
        {
            let allows =
                |resource, name| authorizer.allows(&acls, caller, operation, resource, name);
            let (is_right, row) = (rights.contains(&operation), (permission, operation));
            assert_eq!(allows(ResourceType::Topic, "_schemas"), is_right, "{row:?}");
            assert!(!allows(ResourceType::Topic, "orders"), "{row:?}");
            assert!(!allows(ResourceType::Group, "_schemas"), "{row:?}");
            assert!(!allows(ResourceType::Cluster, CLUSTER), "{row:?}");
            let allows_any = authorizer.allows_any(&acls, caller, operation, ResourceType::Topic);
            assert_eq!(allows_any, is_right, "{row:?}");
        }
    }
}
