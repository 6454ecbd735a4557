//! The part of the metadata image that holds ACLs, SCRAM credentials and quotas.

use std::sync::Arc;

use super::acl::AclSet;
use super::quota::QuotaSet;
use super::sasl::credential::{ScramCredential, ScramMechanism};

/// Cheap to clone.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct SecurityImage {
    pub acls: Arc<AclSet>,
    pub credentials: Arc<CredentialSet>,
    pub quotas: Arc<QuotaSet>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct CredentialSet {}

impl CredentialSet {
    pub fn find(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        unimplemented!()
    }

    /// Whether `ringmain.scram.initial.users` has been stored, which happens once in a cluster's life.
    pub fn has_initial_users(&self) -> bool {
        unimplemented!()
    }
}
