//! Tells the open sessions of a SCRAM user that the user has been deleted.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::CredentialLookup;
use super::credential::ScramMechanism;
use ringmain_base::sync::lock;

/// The existing users that have logged in on this node. Shared by its threads.
#[derive(Default)]
pub struct ActiveUsers(Mutex<HashMap<String, ActiveUser>>);

/// A session's view of its user. A later user with the same name is another user.
#[derive(Clone, Default)]
pub struct ActiveUser {
    is_deleted: Arc<AtomicBool>,
}

impl ActiveUser {
    /// Takes no lock.
    pub fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::Acquire)
    }

    fn mark_deleted(&self) {
        self.is_deleted.store(true, Ordering::Release);
    }
}

impl ActiveUsers {
    /// The result is marked as deleted if the user was deleted during its log-in.
    pub(crate) fn activate(&self, name: &str, credentials: &CredentialLookup) -> ActiveUser {
        // The lookup is under the lock, so that a concurrent deletion is seen either here or by `follow`.
        let mut users = lock(&self.0);
        if exists(name, credentials) {
            return users.entry(name.to_owned()).or_default().clone();
        }
        let user = ActiveUser::default();
        user.mark_deleted();
        user
    }

    /// Must be called after each change of the credentials.
    pub(crate) fn follow(&self, credentials: &CredentialLookup) {
        let mut users = lock(&self.0);
        for (_, user) in users.extract_if(|name, _| !exists(name, credentials)) {
            user.mark_deleted();
        }
    }
}

fn exists(name: &str, credentials: &CredentialLookup) -> bool {
    (ScramMechanism::ALL.into_iter()).any(|it| credentials(name, it).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::credential::ScramCredential;

    fn only(name: &'static str, mechanism: ScramMechanism) -> CredentialLookup {
        let credential = ScramCredential::from_salted_password(mechanism, &[1], vec![2], 4096);
        Arc::new(move |user, it| (user == name && it == mechanism).then(|| credential.clone()))
    }

    #[test]
    fn a_session_ends_with_its_users_last_credential_and_is_not_revived() {
        let (users, alice) = (
            ActiveUsers::default(),
            only("alice", ScramMechanism::Sha256),
        );
        let session = users.activate("alice", &alice);
        assert!(users.activate("bob", &alice).is_deleted());
        users.follow(&only("alice", ScramMechanism::Sha512));
        assert!(!session.is_deleted());
        users.follow(&only("bob", ScramMechanism::Sha256));
        users.follow(&alice);
        assert!(session.is_deleted());
        assert!(!users.activate("alice", &alice).is_deleted());
    }
}
