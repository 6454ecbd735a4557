//! Who has sent a request, and what that caller may do.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::ApiKey;

use super::Broker;
use crate::net::ConnectionContext;
use crate::security::acl::{AclSet, Authorizer, Caller, Operation, ResourceType};
use crate::security::audit;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct RequestContext {
    principal: Rc<str>,
    address: IpAddr,
    api: ApiKey,
    /// With the ACLs at the start of the request. `None` on a node without an authorizer.
    rules: Option<(Rc<Authorizer>, Arc<AclSet>)>,
}

impl RequestContext {
    pub fn new(broker: &Broker, connection: &ConnectionContext, api: ApiKey) -> Self {
        let rules = broker.authorizer.clone();
        Self {
            principal: Rc::clone(&connection.principal),
            address: connection.peer.ip(),
            api,
            rules: rules.map(|it| (it, Arc::clone(&broker.image().security().acls))),
        }
    }

    pub fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            address: self.address,
        }
    }

    pub fn has_authorizer(&self) -> bool {
        self.rules.is_some()
    }

    /// A denial goes to the audit log.
    pub fn authorize(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let is_allowed = self.allows(operation, resource, name);
        if !is_allowed {
            audit::denied(
                self.caller(),
                &format!("{:?}", self.api),
                operation,
                resource,
                name,
            );
        }
        is_allowed
    }

    /// Logs nothing: for filtering a listing, and for a check that has an alternative.
    pub fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.rules.as_ref().is_none_or(|(authorizer, acls)| {
            authorizer.allows(acls, self.caller(), operation, resource, name)
        })
    }

    /// Notes a successful administrative change in the audit log.
    pub fn audit_change(&self, what: std::fmt::Arguments<'_>) {
        audit::changed(self.caller(), &format!("{:?}", self.api), what);
    }
}
