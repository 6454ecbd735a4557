//! An authorizer with one version of the ACLs, and a cache of its recent decisions. Belongs to one core.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use crc32c::{crc32c, crc32c_append};

use super::{AclSet, Authorizer, Caller, Operation, ResourceType};

/// The cache is direct-mapped, so a collision only costs a lookup in the ACLs.
const SLOTS: usize = 1024;
/// Enough for any topic. Clients choose the names, so longer ones are not cached.
const NAME_BYTES_MAX: usize = 256;

/// Each version of the ACLs gets a new `Rules`, so no cached decision outlives the ACLs that it came from.
pub struct Rules {
    authorizer: Arc<Authorizer>,
    acls: Arc<AclSet>,
    /// Empty until it is used.
    decisions: RefCell<Vec<Option<Decision>>>,
}

struct Decision {
    principal: Rc<str>,
    address: IpAddr,
    operation: Operation,
    resource: ResourceType,
    name: String,
    is_allowed: bool,
}

impl Rules {
    pub fn new(authorizer: Arc<Authorizer>, acls: Arc<AclSet>) -> Self {
        Self {
            authorizer,
            acls,
            decisions: RefCell::default(),
        }
    }

    pub fn has_acls(&self, acls: &Arc<AclSet>) -> bool {
        Arc::ptr_eq(&self.acls, acls)
    }

    pub fn allows(
        &self,
        caller: Caller<'_>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        self.authorizer
            .allows(&self.acls, caller, operation, resource, name)
    }

    pub fn allows_any(
        &self,
        caller: Caller<'_>,
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        self.authorizer
            .allows_any(&self.acls, caller, operation, resource)
    }

    /// Like [`Self::allows`], but cached, for a check that is likely to repeat.
    pub fn allows_cached(
        &self,
        principal: &Rc<str>,
        address: IpAddr,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        let decide = || self.allows(Caller { principal, address }, operation, resource, name);
        if name.len() > NAME_BYTES_MAX {
            return decide();
        }
        let mut decisions = self.decisions.borrow_mut();
        if decisions.is_empty() {
            decisions.resize_with(SLOTS, || None);
        }
        let slot = &mut decisions[slot_of(principal, address, operation, name)];
        if let Some(known) = slot.as_ref()
            && (known.address, known.operation, known.resource) == (address, operation, resource)
            && known.name == name
            && known.principal == *principal
        {
            return known.is_allowed;
        }
        let is_allowed = decide();
        let mut kept_name = slot.take().map(|it| it.name).unwrap_or_default();
        name.clone_into(&mut kept_name);
        *slot = Some(Decision {
            principal: Rc::clone(principal),
            address,
            operation,
            resource,
            name: kept_name,
            is_allowed,
        });
        is_allowed
    }
}

fn slot_of(principal: &str, address: IpAddr, operation: Operation, name: &str) -> usize {
    let low_bits = match address {
        IpAddr::V4(it) => it.to_bits(),
        IpAddr::V6(it) => it.to_bits() as u32,
    };
    let names = crc32c_append(crc32c(principal.as_bytes()) ^ low_bits, name.as_bytes());
    (names ^ operation as u32) as usize % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{Acl, Permission};

    #[test]
    fn a_cached_decision_is_reused_only_for_the_same_check() {
        let mut acls = AclSet::default();
        acls.insert(&Acl {
            host: "192.0.2.1".to_owned(),
            ..Acl::on_topic("orders", "User:alice", Permission::Allow, Operation::Write)
        });
        let rules = Rules::new(
            Arc::new(Authorizer::new("", false).unwrap()),
            Arc::new(acls),
        );
        let (alice, home) = (Rc::<str>::from("User:alice"), IpAddr::from([192, 0, 2, 1]));
        let (write, topic) = (Operation::Write, ResourceType::Topic);
        let refuses = |principal: &Rc<str>, address, operation, resource, name: &str| {
            assert!(rules.allows_cached(&alice, home, write, topic, "orders"));
            !rules.allows_cached(principal, address, operation, resource, name)
        };
        assert!(refuses(&alice, home, Operation::Read, topic, "orders"));
        assert!(refuses(
            &alice,
            home,
            write,
            ResourceType::TransactionalId,
            "orders"
        ));
        // Enough checks that some share the cache slot of the allowed one.
        for n in 0..16 * SLOTS as u32 {
            assert!(refuses(
                &format!("User:{n}").into(),
                home,
                write,
                topic,
                "orders"
            ));
            assert!(refuses(
                &alice,
                IpAddr::V4(n.into()),
                write,
                topic,
                "orders"
            ));
            assert!(refuses(&alice, home, write, topic, &n.to_string()));
        }
    }
}
