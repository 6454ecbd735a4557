//! Whether a change of users or ACLs locks out whoever makes it. The console and the commands ask before such a change.

use std::net::IpAddr;

use super::{
    Acl, AclSet, Authorizer, CLUSTER, Caller, Operation, ResourceType, WILDCARD_PRINCIPAL,
};

/// A consequence that the caller must confirm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lockout {
    OwnUser,
    LastAdministrator,
    OwnPermission,
    /// The caller's principal is unknown, and some principal loses the permission.
    PossiblyOwnPermission,
}

impl Lockout {
    pub fn warning(self) -> &'static str {
        match self {
            Self::OwnUser => {
                "this is your own user: once it is deleted, you cannot log in with its password"
            }
            Self::LastAdministrator => {
                "it is the only SCRAM user that may manage users and ACLs; unless an administrator logs in another way, create a second one first"
            }
            Self::OwnPermission => {
                "this takes away your own permission Alter on the cluster; only another administrator or a super user can undo it"
            }
            Self::PossiblyOwnPermission => {
                "this takes the permission Alter on the cluster away from a principal that may be yours; if so, only another administrator or a super user can undo it"
            }
        }
    }
}

/// Whoever makes a change, and the rules before that change.
#[derive(Debug, Clone)]
pub struct Administrator {
    /// `None` if only the broker knows it, because it derives it from a certificate, a token or a ticket.
    pub principal: Option<String>,
    pub address: IpAddr,
    /// `None` if everybody may do everything.
    pub authorizer: Option<Authorizer>,
    pub acls: AclSet,
}

impl Administrator {
    /// `users` are all SCRAM users, including `name`.
    pub fn deleting_user(&self, name: &str, users: &[&str]) -> Vec<Lockout> {
        let is_own = self.is_user(name);
        let mut lockouts = Vec::from_iter(is_own.then_some(Lockout::OwnUser));
        let administers = |user: &str| self.administers(&format!("User:{user}"), &self.acls);
        // Any other known caller remains an administrator itself.
        if (is_own || self.principal.is_none())
            && administers(name)
            && !users.iter().any(|it| *it != name && administers(it))
        {
            lockouts.push(Lockout::LastAdministrator);
        }
        lockouts
    }

    /// For adding the ACLs if `should_exist` is true, and otherwise for removing them.
    pub fn changing_acls(&self, acls: &[Acl], should_exist: bool) -> Vec<Lockout> {
        let mut after = self.acls.clone();
        for acl in acls {
            match should_exist {
                true => after.insert(acl),
                false => after.remove(acl),
            };
        }
        let loses = |principal: &str| {
            self.administers(principal, &self.acls) && !self.administers(principal, &after)
        };
        let lockout = match &self.principal {
            Some(own) => loses(own).then_some(Lockout::OwnPermission),
            None => {
                let named = self.acls.iter().chain(acls);
                let named = named.filter(|it| it.resource == ResourceType::Cluster);
                // The wildcard stands for the principals that no ACL names.
                let mut principals = named.map(|it| &*it.principal).chain([WILDCARD_PRINCIPAL]);
                principals
                    .any(loses)
                    .then_some(Lockout::PossiblyOwnPermission)
            }
        };
        Vec::from_iter(lockout)
    }

    fn is_user(&self, name: &str) -> bool {
        let own = self.principal.as_deref();
        own.and_then(|it| it.strip_prefix("User:")) == Some(name)
    }

    /// Whether `acls` let a principal change users and ACLs from the caller's address.
    fn administers(&self, principal: &str, acls: &AclSet) -> bool {
        let address = self.address;
        let caller = Caller { principal, address };
        self.authorizer.as_ref().is_none_or(|it| {
            it.allows(
                acls,
                caller,
                Operation::Alter,
                ResourceType::Cluster,
                CLUSTER,
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Lockout::*;
    use super::*;
    use crate::acl::Permission::{self, Allow, Deny};
    use crate::acl::{PatternType, WILDCARD};

    fn alter(permission: Permission, principal: &str) -> Acl {
        Acl {
            resource: ResourceType::Cluster,
            principal: principal.to_owned(),
            pattern: PatternType::Literal,
            name: CLUSTER.to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Alter,
            permission,
        }
    }

    /// `root` is a super user.
    fn caller(user: Option<&str>, stored: &[Acl], allows_without_acls: bool) -> Administrator {
        let mut acls = AclSet::default();
        for acl in stored {
            acls.insert(acl);
        }
        Administrator {
            principal: user.map(|it| format!("User:{it}")),
            address: IpAddr::from([127, 0, 0, 1]),
            authorizer: Some(Authorizer::new("User:root", allows_without_acls).unwrap()),
            acls,
        }
    }

    #[test]
    fn deleting_a_user_locks_out_that_user_or_the_last_administrator() {
        let stored = [alter(Allow, "User:ops")];
        for (user, users, expected) in [
            (
                Some("ops"),
                &["ops", "app"][..],
                &[OwnUser, LastAdministrator][..],
            ),
            (Some("ops"), &["ops", "root"], &[OwnUser]),
            (Some("root"), &["ops", "app"], &[]),
            (None, &["ops", "app"], &[LastAdministrator]),
            (None, &["ops", "root"], &[]),
        ] {
            let found = caller(user, &stored, false).deleting_user("ops", users);
            assert_eq!(found, expected, "{user:?} {users:?}");
        }
    }

    #[test]
    fn a_change_of_acls_locks_out_a_caller_that_loses_alter_on_the_cluster() {
        let (own, other) = (alter(Allow, "User:ops"), alter(Allow, "User:app"));
        let denial = alter(Deny, "User:*");
        for (user, has_own_acl, changed, is_added, expected) in [
            (Some("ops"), true, &own, false, &[OwnPermission][..]),
            (Some("ops"), true, &denial, true, &[OwnPermission]),
            (Some("ops"), true, &other, true, &[]),
            (Some("root"), true, &denial, true, &[]),
            // The first ACL of the cluster ends `allow.everyone.if.no.acl.found` for it.
            (Some("ops"), false, &other, true, &[OwnPermission]),
            (Some("ops"), false, &own, true, &[]),
            (None, false, &other, true, &[PossiblyOwnPermission]),
            (None, true, &denial, true, &[PossiblyOwnPermission]),
            (None, true, &other, true, &[]),
        ] {
            let stored = Vec::from_iter(has_own_acl.then(|| own.clone()));
            let caller = caller(user, &stored, !has_own_acl);
            let found = caller.changing_acls(std::slice::from_ref(changed), is_added);
            assert_eq!(found, expected, "{user:?} {has_own_acl} {changed}");
        }
    }
}
