//! The names that a caller's ACLs let it see in metrics, events and the status.

use std::net::IpAddr;
use std::sync::Arc;

use ringmain_observability::audience::{Audience, Names};
use ringmain_security::acl::Operation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use ringmain_security::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};
use ringmain_security::acl::{AclSet, Authorizer, CLUSTER, Caller, Operation, ResourceType};
use ringmain_security::node::NodeSecurity;

pub(super) fn of(node: &NodeSecurity, principal: Arc<str>, address: IpAddr) -> Audience {
    let Some(authorizer) = node.authorizer() else {
        return Audience::OWNER;
    };
    let rights = Arc::new(Rights {
        authorizer: authorizer.clone(),
        acls: node.image().acls,
        principal,
        address,
    });
    Audience {
        sees_cluster: rights.allows(Describe, Cluster, CLUSTER),
        topics: rights.names(Describe, Topic),
        groups: rights.names(Describe, Group),
        transactional_ids: rights.names(Describe, TransactionalId),
        topic_settings: rights.names(DescribeConfigs, Topic),
        group_settings: rights.names(DescribeConfigs, Group),
    }
}

/// A caller's ACLs as of the start of the request. Denials are not audited, just as when a listing is filtered.
struct Rights {
    authorizer: Authorizer,
    acls: Arc<AclSet>,
    principal: Arc<str>,
    address: IpAddr,
}

impl Rights {
    fn names(self: &Arc<Self>, operation: Operation, resource: ResourceType) -> Names {
        let (authorizer, acls, caller) = (&self.authorizer, &self.acls, self.caller());
        if authorizer.allows_all(acls, caller, operation, resource) {
            return Names::All;
        }
        // `allows_any` does not count the operations that imply another.
        let mut implying = [operation, Read, Write, Delete, Alter, AlterConfigs].into_iter();
        if !implying.any(|it| authorizer.allows_any(acls, caller, it, resource)) {
            return Names::None;
        }
        let this = Arc::clone(self);
        Names::Some(Arc::new(move |name: &str| {
            this.allows(operation, resource, name)
        }))
    }

    fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        (self.authorizer).allows(&self.acls, self.caller(), operation, resource, name)
    }

    fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            address: self.address,
        }
    }
}
