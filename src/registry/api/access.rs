//! The ACLs that a request needs. A subject uses its topic's ACLs, and a context the cluster's.

use super::Api;
use crate::{RegistryError, subject};
use ringmain_base::text::shortened;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};

/// What the caller may do.
pub trait Rights {
    fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool;

    /// Reports that a request failed because it lacked this permission.
    fn denied(&self, operation: Operation, resource: ResourceType, name: &str);
}

pub struct Unrestricted;

impl Rights for Unrestricted {
    fn allows(&self, _: Operation, _: ResourceType, _: &str) -> bool {
        true
    }

    fn denied(&self, _: Operation, _: ResourceType, _: &str) {}
}

impl Api<'_> {
    pub(super) fn may_see(&self, subject: &str) -> bool {
        let topic = subject::topic_of(subject);
        self.rights
            .allows(Operation::Describe, ResourceType::Topic, topic)
    }

    pub(super) fn require(&self, operation: Operation, subject: &str) -> Result<(), RegistryError> {
        let topic = subject::topic_of(subject);
        let what = format!("the topic `{}`", shortened(topic));
        self.require_on(operation, ResourceType::Topic, topic, &what)
    }

    pub(super) fn require_cluster(&self) -> Result<(), RegistryError> {
        self.require_on(
            Operation::Alter,
            ResourceType::Cluster,
            CLUSTER,
            "the cluster",
        )
    }

    /// For a change of a config or a mode.
    pub(super) fn require_altering(&self, scope: &str) -> Result<(), RegistryError> {
        match subject::is_context(scope) {
            true => self.require_cluster(),
            false => self.require(Operation::AlterConfigs, scope),
        }
    }

    /// Any caller may read a context's config and mode, since subjects inherit them.
    pub(super) fn require_describing(&self, scope: &str) -> Result<(), RegistryError> {
        match subject::is_context(scope) {
            true => Ok(()),
            false => self.require(Operation::Describe, scope),
        }
    }

    /// The error for an id whose subjects are all hidden from the caller. It does not name them.
    pub(super) fn hidden(&self, subject: &str) -> RegistryError {
        let topic = subject::topic_of(subject);
        self.rights
            .denied(Operation::Describe, ResourceType::Topic, topic);
        denial(
            Operation::Describe,
            "the topic of a subject that has this schema",
        )
    }

    fn require_on(
        &self,
        operation: Operation,
        resource: ResourceType,
        name: &str,
        what: &str,
    ) -> Result<(), RegistryError> {
        if self.rights.allows(operation, resource, name) {
            return Ok(());
        }
        self.rights.denied(operation, resource, name);
        Err(denial(operation, what))
    }
}

fn denial(operation: Operation, what: &str) -> RegistryError {
    let operation = operation.name();
    let message = format!("This needs the permission {operation} on {what}; see `ringmain acl`");
    RegistryError::new(40301, message)
}
