//! The sender of a request, and its permissions.

use std::net::IpAddr;
use std::rc::Rc;

use kafka_protocol::messages::ApiKey;

use super::Broker;
use super::cut_off::SharedRedirection;
use super::errors::ResponseError;
use super::throttling::Meter;
use crate::net::ConnectionContext;
use ringmain_security::acl::{Caller, Operation, ResourceType, Rules};
use ringmain_security::audit;

/// Cheap to clone.
#[derive(Clone)]
pub struct RequestContext {
    principal: Rc<str>,
    address: IpAddr,
    api: ApiKey,
    /// The ACLs as of the start of the request. `None` on a node without an authorizer.
    rules: Option<Rc<Rules>>,
    /// `None` while the node has the quorum.
    pub(super) redirection: Option<SharedRedirection>,
    /// `None` if no quota applies.
    pub(super) meter: Option<Rc<Meter>>,
    /// Whether the connection has logged in with a delegation token.
    pub(super) is_token_session: bool,
}

impl RequestContext {
    pub fn new(broker: &Broker, connection: &ConnectionContext, api: ApiKey) -> Self {
        let principal = Rc::clone(&connection.principal);
        Self::of(principal, connection.peer.ip(), api, broker.rules())
    }

    /// Needs no broker, for requests that no shard serves.
    pub(super) fn of(
        principal: Rc<str>,
        address: IpAddr,
        api: ApiKey,
        rules: Option<Rc<Rules>>,
    ) -> Self {
        Self {
            is_token_session: false,
            principal,
            address,
            api,
            rules,
            redirection: None,
            meter: None,
        }
    }

    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            address: self.address,
        }
    }

    pub(crate) fn has_authorizer(&self) -> bool {
        self.rules.is_some()
    }

    /// A denial goes to the audit log.
    pub(crate) fn authorize(
        &self,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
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
    pub(crate) fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.rules.as_ref().is_none_or(|rules| match self.api {
            // Only these APIs repeat the same checks at a high rate. A listing would evict their cached decisions.
            ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::ShareAcknowledge => {
                rules.allows_cached(&self.principal, self.address, operation, resource, name)
            }
            _ => rules.allows(self.caller(), operation, resource, name),
        })
    }

    /// [`Self::authorize`], with the error code for the type of resource.
    pub(crate) fn require(
        &self,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Result<(), ResponseError> {
        if self.authorize(operation, resource, name) {
            return Ok(());
        }
        Err(match resource {
            ResourceType::Topic => ResponseError::TopicAuthorizationFailed,
            ResourceType::Group => ResponseError::GroupAuthorizationFailed,
            ResourceType::TransactionalId => ResponseError::TransactionalIdAuthorizationFailed,
            ResourceType::DelegationToken => ResponseError::DelegationTokenAuthorizationFailed,
            ResourceType::Cluster | ResourceType::User => ResponseError::ClusterAuthorizationFailed,
        })
    }

    /// Removes the items that [`Self::authorize`] denies from a request's list.
    pub(crate) fn take_denied<T>(
        &self,
        operation: Operation,
        resource: ResourceType,
        items: &mut Vec<T>,
        name_of: impl Fn(&T) -> &str,
    ) -> Vec<T> {
        let is_denied = |item: &mut T| !self.authorize(operation, resource, name_of(item));
        items.extract_if(.., is_denied).collect()
    }

    /// Whether the operation is allowed on any resource of the type. Logs nothing.
    pub(crate) fn allows_any(&self, operation: Operation, resource: ResourceType) -> bool {
        self.rules
            .as_ref()
            .is_none_or(|rules| rules.allows_any(self.caller(), operation, resource))
    }

    /// Clears the bits of an authorized-operations field (KIP-430) that the caller lacks.
    pub(crate) fn restrict_operations(&self, resource: ResourceType, name: &str, bits: &mut i32) {
        use Operation as Op;
        let operations = [
            Op::Read,
            Op::Write,
            Op::Create,
            Op::Delete,
            Op::Alter,
            Op::Describe,
            Op::ClusterAction,
            Op::DescribeConfigs,
            Op::AlterConfigs,
            Op::IdempotentWrite,
        ];
        for operation in operations {
            let bit = 1 << operation as i32;
            if *bits & bit != 0 && !self.allows(operation, resource, name) {
                *bits &= !bit;
            }
        }
    }

    /// Writes a successful administrative change to the audit log.
    pub(crate) fn audit_change(&self, what: std::fmt::Arguments<'_>) {
        audit::changed(self.caller(), &format!("{:?}", self.api), what);
    }
}
