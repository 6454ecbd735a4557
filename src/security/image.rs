//! The part of the metadata image that holds ACLs, SCRAM credentials, quotas and delegation tokens.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::acl::{Acl, AclSet};
use super::delegation::{Token, TokenSet};
use super::quota::{QuotaEdits, QuotaEntity, QuotaSet};
use super::sasl::credential::{ScramCredential, ScramMechanism};
use ringmain_base::compact::CollectCompact;
use ringmain_base::shared_map::SharedMap;
use ringmain_base::text::printable;

/// Cheap to clone.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SecurityImage {
    pub acls: Arc<AclSet>,
    pub credentials: Arc<CredentialSet>,
    pub quotas: Arc<QuotaSet>,
    pub tokens: Arc<TokenSet>,
}

impl SecurityImage {
    /// Whether one is an unchanged clone of the other. Compares no contents.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        let Self {
            acls,
            credentials,
            quotas,
            tokens,
        } = self;
        Arc::ptr_eq(acls, &other.acls)
            && Arc::ptr_eq(credentials, &other.credentials)
            && Arc::ptr_eq(quotas, &other.quotas)
            && Arc::ptr_eq(tokens, &other.tokens)
    }
}

/// A change as the metadata log stores it. It applies to any image, and is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum SecurityChange {
    AclCreated(Acl),
    AclRemoved(Acl),
    CredentialReplaced {
        user: String,
        mechanism: ScramMechanism,
        credential: ScramCredential,
    },
    CredentialRemoved {
        user: String,
        mechanism: ScramMechanism,
    },
    InitialUsersStored,
    QuotasEdited {
        entity: QuotaEntity,
        edits: QuotaEdits,
    },
    TokenReplaced(Token),
    TokenRemoved {
        id: String,
    },
}

impl SecurityChange {
    /// Whether it can only free space.
    pub fn is_removal(&self) -> bool {
        match self {
            Self::AclRemoved(_) | Self::CredentialRemoved { .. } | Self::TokenRemoved { .. } => {
                true
            }
            Self::QuotasEdited { edits, .. } => edits.values().all(Option::is_none),
            Self::AclCreated(_)
            | Self::CredentialReplaced { .. }
            | Self::InitialUsersStored
            | Self::TokenReplaced(_) => false,
        }
    }
}

/// For the audit log: escaped, and without secrets.
impl fmt::Display for SecurityChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AclCreated(acl) => write!(f, "created the ACL {acl}"),
            Self::AclRemoved(acl) => write!(f, "deleted the ACL {acl}"),
            Self::CredentialReplaced {
                user, mechanism, ..
            } => {
                write!(
                    f,
                    "set the {} credential of {}",
                    mechanism.name(),
                    printable(user)
                )
            }
            Self::CredentialRemoved { user, mechanism } => {
                write!(
                    f,
                    "deleted the {} credential of {}",
                    mechanism.name(),
                    printable(user)
                )
            }
            Self::TokenReplaced(token) => {
                write!(f, "stored the delegation token {}", printable(&token.id))
            }
            Self::TokenRemoved { id } => {
                write!(f, "removed the delegation token {}", printable(id))
            }
            Self::InitialUsersStored => f.write_str("stored the initial users"),
            Self::QuotasEdited { entity, edits } => {
                write!(f, "changed the quotas of {entity}:")?;
                edits.iter().try_for_each(|(key, value)| match value {
                    Some(value) => write!(f, " {}={}", key.name(), value.get()),
                    None => write!(f, " {}=none", key.name()),
                })
            }
        }
    }
}

impl SecurityImage {
    /// Returns whether anything has changed.
    pub fn apply(&mut self, change: &SecurityChange) -> bool {
        match change {
            SecurityChange::AclCreated(acl) => Arc::make_mut(&mut self.acls).insert(acl),
            SecurityChange::AclRemoved(acl) => Arc::make_mut(&mut self.acls).remove(acl),
            SecurityChange::CredentialReplaced {
                user,
                mechanism,
                credential,
            } => Arc::make_mut(&mut self.credentials).replace(user, *mechanism, Some(credential)),
            SecurityChange::CredentialRemoved { user, mechanism } => {
                Arc::make_mut(&mut self.credentials).replace(user, *mechanism, None)
            }
            SecurityChange::InitialUsersStored => !std::mem::replace(
                &mut Arc::make_mut(&mut self.credentials).has_initial_users,
                true,
            ),
            SecurityChange::QuotasEdited { entity, edits } => {
                Arc::make_mut(&mut self.quotas).edit(entity, edits)
            }
            SecurityChange::TokenReplaced(token) => Arc::make_mut(&mut self.tokens).replace(token),
            SecurityChange::TokenRemoved { id } => Arc::make_mut(&mut self.tokens).remove(id),
        }
    }

    /// The changes that lead from the empty image to this one.
    pub fn to_changes(&self) -> impl Iterator<Item = SecurityChange> {
        let acls = self.acls.iter().cloned().map(SecurityChange::AclCreated);
        let credentials = self.credentials.users().flat_map(|user| {
            let credentials = self.credentials.of_user(user);
            credentials.map(
                |(mechanism, credential)| SecurityChange::CredentialReplaced {
                    user: user.to_owned(),
                    mechanism,
                    credential: credential.clone(),
                },
            )
        });
        let initial_users = self
            .credentials
            .has_initial_users
            .then_some(SecurityChange::InitialUsersStored);
        let quotas = self
            .quotas
            .iter()
            .map(|(entity, values)| SecurityChange::QuotasEdited {
                entity: entity.clone(),
                edits: values
                    .iter()
                    .map(|(key, it)| (*key, Some(*it)))
                    .collect_compact(),
            });
        let tokens = self.tokens.iter().cloned();
        acls.chain(credentials)
            .chain(initial_users)
            .chain(quotas)
            .chain(tokens.map(SecurityChange::TokenReplaced))
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct CredentialSet {
    users: SharedMap<Arc<str>, Arc<[(ScramMechanism, ScramCredential)]>>,
    has_initial_users: bool,
    memory_bytes: usize,
}

impl CredentialSet {
    pub fn find(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        let found = self.of_user(user).find(|(it, _)| *it == mechanism);
        found.map(|(_, credential)| credential)
    }

    /// Whether `ringmain.scram.initial.users` has been stored, which happens once in a cluster's life.
    pub fn has_initial_users(&self) -> bool {
        self.has_initial_users
    }

    /// Whether the principal, such as `User:alice`, is a user with a credential for any mechanism.
    pub fn has_principal(&self, principal: &str) -> bool {
        let user = principal.strip_prefix("User:");
        user.is_some_and(|it| self.users.get(it).is_some())
    }

    /// The users that have a credential, sorted.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.users.iter().map(|(user, _)| &**user)
    }

    pub fn of_user<'a>(
        &'a self,
        user: &str,
    ) -> impl Iterator<Item = (ScramMechanism, &'a ScramCredential)> + use<'a> {
        let credentials = self.users.get(user).into_iter().flat_map(|it| it.iter());
        credentials.map(|(mechanism, credential)| (*mechanism, credential))
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// An estimate for one credential, its keys included.
    pub fn memory_bytes_of(user: &str, credential: &ScramCredential) -> usize {
        const OVERHEAD_BYTES: usize = 512;
        OVERHEAD_BYTES + user.len() + credential.salt.len()
    }

    fn replace(
        &mut self,
        user: &str,
        mechanism: ScramMechanism,
        credential: Option<&ScramCredential>,
    ) -> bool {
        let former = self.find(user, mechanism);
        if former == credential {
            return false;
        }
        let bytes =
            |it: Option<&ScramCredential>| it.map_or(0, |it| Self::memory_bytes_of(user, it));
        self.memory_bytes = self.memory_bytes - bytes(former) + bytes(credential);
        let credentials: Arc<[_]> = ScramMechanism::ALL
            .into_iter()
            .filter_map(|it| {
                let kept = if it == mechanism {
                    credential
                } else {
                    self.find(user, it)
                };
                Some((it, kept?.clone()))
            })
            .collect();
        if credentials.is_empty() {
            self.users.remove(user);
        } else {
            self.users.insert(user.into(), credentials);
        }
        true
    }
}
