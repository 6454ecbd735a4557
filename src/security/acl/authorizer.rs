//! Authorizes operations against the ACLs.

use std::collections::BTreeSet;

use super::set::PatternAcls;
use super::{Acl, AclSet, Caller, Operation, PatternType, Permission, ResourceType, WILDCARD};
use crate::{REGISTRY_PRINCIPAL, SecurityError};
use ringmain_base::compact::CollectCompact;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_base::text::printable;
use ringmain_config::BrokerSettings;
use ringmain_config::value::Value;

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A node's rules beside the ACLs: `super.users` and `allow.everyone.if.no.acl.found`.
#[derive(Debug, Clone)]
pub struct Authorizer {
    super_users: BTreeSet<String>,
    allows_without_acls: bool,
}

impl Authorizer {
    /// `None` where `authorizer.class.name` is not set.
    pub(crate) fn from_settings(settings: &BrokerSettings) -> Result<Option<Self>, SecurityError> {
        let text = |key| match settings.value(key) {
            Some(Value::Text(text)) => text,
            _ => String::new(),
        };
        let allows_without_acls =
            settings.value("allow.everyone.if.no.acl.found") == Some(Value::Boolean(true));
        match text("authorizer.class.name").trim() {
            "" => Ok(None),
            STANDARD_AUTHORIZER => Self::new(&text("super.users"), allows_without_acls).map(Some),
            other => Err(SecurityError(format!(
                "authorizer.class.name: `{}` is not a known authorizer; use {STANDARD_AUTHORIZER}",
                printable(other)
            ))),
        }
    }

    /// Semicolons separate the super users, because the subject of a certificate has commas.
    pub fn new(super_users: &str, allows_without_acls: bool) -> Result<Self, SecurityError> {
        let principals = super_users
            .split(';')
            .map(str::trim)
            .filter(|it| !it.is_empty());
        let super_users: BTreeSet<String> = principals.map(str::to_owned).collect_compact();
        if let Some(name) = super_users.iter().find(|it| !it.contains(':')) {
            let name = printable(name);
            return Err(SecurityError(format!(
                "super.users: `{name}` is not a principal; write User:{name}, with `;` between principals"
            )));
        }
        Ok(Self {
            super_users,
            allows_without_acls,
        })
    }

    /// Returns a copy without `allow.everyone.if.no.acl.found`, which allows only super users while there are no ACLs.
    pub(crate) fn for_super_users(&self) -> Self {
        Self {
            super_users: self.super_users.clone(),
            allows_without_acls: false,
        }
    }

    pub(crate) fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
    }

    pub(crate) fn allows_without_acls(&self) -> bool {
        self.allows_without_acls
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
        if caller.principal == REGISTRY_PRINCIPAL {
            return is_right_of_registry(operation, resource) && name == SCHEMAS_TOPIC;
        }
        if self.is_super_user(caller.principal) {
            return true;
        }
        let (mut has_acls, mut is_granted) = (false, false);
        for pattern in acls.applying_to(resource, name) {
            has_acls = true;
            let is_denied = pattern.any_of_caller(caller, |acl| {
                is_granted |= grants(acl, operation);
                states(acl, Permission::Deny, operation)
            });
            if is_denied {
                return false;
            }
        }
        is_granted || (!has_acls && self.allows_without_acls)
    }

    /// Whether no resource of the type is denied. Only the names that ACLs mention can differ from the others.
    pub fn allows_all(
        &self,
        acls: &AclSet,
        caller: Caller<'_>,
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        let allows = |name: &str| self.allows(acls, caller, operation, resource, name);
        let mut of_type = acls.iter().filter(|it| it.resource == resource);
        allows(WILDCARD)
            && of_type.all(|acl| match acl.pattern {
                PatternType::Literal => allows(&acl.name),
                PatternType::Prefixed => allows(&format!("{}\0", acl.name)),
            })
    }

    /// Whether the operation is allowed on at least one resource of the type (Kafka's `authorizeByResourceType`).
    pub fn allows_any(
        &self,
        acls: &AclSet,
        caller: Caller<'_>,
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        if caller.principal == REGISTRY_PRINCIPAL {
            return is_right_of_registry(operation, resource);
        }
        // Kafka probes this name, which covers super users and resources without ACLs.
        if self.allows(acls, caller, operation, resource, "hardcode") {
            return true;
        }
        let denies = |pattern: &PatternAcls| {
            pattern.any_of_caller(caller, |acl| states(acl, Permission::Deny, operation))
        };
        let denies_literal = |name| {
            acls.pattern(resource, PatternType::Literal, name)
                .is_some_and(denies)
        };
        let denies_prefix = |name| acls.prefixes_of(resource, name).any(denies);
        if denies_literal(WILDCARD) {
            return false;
        }
        acls.of_caller(caller, resource)
            .filter(|acl| states(acl, Permission::Allow, operation))
            .any(|acl| match (acl.pattern, acl.name.as_str()) {
                (PatternType::Literal, WILDCARD) => true,
                (PatternType::Literal, name) => !denies_literal(name) && !denies_prefix(name),
                (PatternType::Prefixed, name) => !denies_prefix(name),
            })
    }
}

/// The schema registry writes directly through the shards, so it needs no Write permission.
fn is_right_of_registry(operation: Operation, resource: ResourceType) -> bool {
    use Operation::{Create, Describe, DescribeConfigs, Read};
    resource == ResourceType::Topic
        && matches!(operation, Read | Describe | DescribeConfigs | Create)
}

fn states(acl: &Acl, permission: Permission, operation: Operation) -> bool {
    acl.permission == permission && (acl.operation == operation || acl.operation == Operation::All)
}

/// Only an ACL that allows implies other operations: denying Read does not deny Describe.
fn grants(acl: &Acl, operation: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let is_implied = matches!(
        (acl.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    states(acl, Permission::Allow, operation) || (is_implied && acl.permission == Permission::Allow)
}
