//! Changing ACLs, SCRAM credentials and quotas. Requests are validated and ACL filters are matched before they get here,
//! so the work is proportional to the number of changes, not to what is stored. Only deleting a user reads all tokens.

use std::collections::{BTreeMap, BTreeSet};

use super::{ControllerError, ControllerErrorKind};
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use ringmain_base::limits::{ACLS_BYTES_MAX, CREDENTIALS_BYTES_MAX, QUOTAS_BYTES_MAX};
use ringmain_security::image::{CredentialSet, SecurityChange, SecurityImage};
use ringmain_security::sasl::credential::UserCredential;

/// The changes that were refused, by their position in the request.
pub(crate) type SecurityRefusals = BTreeMap<usize, ControllerError>;

pub(crate) fn decide(
    image: &MetadataImage,
    changes: &[SecurityChange],
) -> (Vec<MetadataEntry>, SecurityRefusals) {
    let mut security = image.security().clone();
    let (mut entries, mut refusals) = (Vec::new(), SecurityRefusals::new());
    for (position, change) in changes.iter().enumerate() {
        if let Err(error) = check_size(&security, change) {
            refusals.insert(position, error);
        } else if security.apply(change) {
            entries.push(MetadataEntry::from_security(change.clone()));
        }
    }
    let revoked = tokens_of_deleted_users(image.security(), &security, changes);
    entries.extend(revoked.into_iter().map(MetadataEntry::from_security));
    (entries, refusals)
}

/// Removes the tokens of the users that `changes` leave without a credential. That includes tokens that they have
/// requested for other owners, because they know those HMACs.
fn tokens_of_deleted_users(
    before: &SecurityImage,
    after: &SecurityImage,
    changes: &[SecurityChange],
) -> Vec<SecurityChange> {
    let mut deleted = BTreeSet::new();
    for change in changes {
        if let SecurityChange::CredentialRemoved { user, .. } = change {
            deleted.insert(format!("User:{user}"));
        }
    }
    deleted
        .retain(|it| before.credentials.has_principal(it) && !after.credentials.has_principal(it));
    if deleted.is_empty() {
        return Vec::new();
    }
    (after.tokens.iter())
        .filter(|it| deleted.contains(&it.owner) || deleted.contains(&it.requester))
        .map(|it| SecurityChange::TokenRemoved { id: it.id.clone() })
        .collect()
}

/// A user that has a credential for any mechanism gets none for another: its password may have been changed.
pub(crate) fn decide_initial_users(
    image: &MetadataImage,
    users: &[UserCredential],
) -> Result<Vec<MetadataEntry>, ControllerError> {
    let stored = &image.security().credentials;
    if stored.has_initial_users() || users.is_empty() {
        return Ok(Vec::new());
    }
    let changes: Vec<_> = users
        .iter()
        .filter(|(user, ..)| stored.of_user(user).next().is_none())
        .cloned()
        .map(
            |(user, mechanism, credential)| SecurityChange::CredentialReplaced {
                user,
                mechanism,
                credential,
            },
        )
        .chain([SecurityChange::InitialUsersStored])
        .collect();
    let (entries, refusals) = decide(image, &changes);
    refusals.into_values().next().map_or(Ok(entries), Err)
}

fn check_size(security: &SecurityImage, change: &SecurityChange) -> Result<(), ControllerError> {
    let SecurityImage {
        acls,
        credentials,
        quotas,
        ..
    } = security;
    let (what, bytes, bytes_max) = match change {
        SecurityChange::AclCreated(acl) if !acls.contains(acl) => (
            "ACLs",
            acls.memory_bytes() + acl.memory_bytes(),
            ACLS_BYTES_MAX,
        ),
        SecurityChange::CredentialReplaced {
            user,
            mechanism,
            credential,
        } => {
            let former = credentials.find(user, *mechanism);
            let freed = former.map_or(0, |it| CredentialSet::memory_bytes_of(user, it));
            let added = CredentialSet::memory_bytes_of(user, credential);
            (
                "SCRAM credentials",
                credentials.memory_bytes() - freed + added,
                CREDENTIALS_BYTES_MAX,
            )
        }
        SecurityChange::QuotasEdited { entity, .. }
            if !change.is_removal() && quotas.get(entity).is_none() =>
        {
            (
                "Quotas",
                quotas.memory_bytes() + entity.memory_bytes(),
                QUOTAS_BYTES_MAX,
            )
        }
        _ => return Ok(()),
    };
    if bytes > bytes_max {
        let message = format!("{what} may take {bytes_max} bytes in all; delete unused ones.");
        return Err(ControllerErrorKind::PolicyViolation.with(message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_security::acl::{Acl, Operation, Permission};
    use ringmain_security::delegation::Token;
    use ringmain_security::quota::{EntityName, QuotaEntity, QuotaKey, QuotaValue};
    use ringmain_security::sasl::credential::{ScramCredential, ScramMechanism};

    fn credential(byte: u8) -> ScramCredential {
        ScramCredential {
            salt: vec![byte; 8],
            stored_key: vec![byte; 32],
            server_key: vec![byte; 32],
            iterations: 4096,
        }
    }

    /// Returns a change that adds an item with this name, and a change that removes it.
    type Changes = fn(String) -> [SecurityChange; 2];

    fn acl_changes(name: String) -> [SecurityChange; 2] {
        let acl = Acl::on_topic(&name, "User:a", Permission::Allow, Operation::Read);
        [
            SecurityChange::AclCreated(acl.clone()),
            SecurityChange::AclRemoved(acl),
        ]
    }

    fn credential_changes(user: String) -> [SecurityChange; 2] {
        let mechanism = ScramMechanism::Sha256;
        [
            SecurityChange::CredentialReplaced {
                user: user.clone(),
                mechanism,
                credential: credential(1),
            },
            SecurityChange::CredentialRemoved { user, mechanism },
        ]
    }

    fn quota_changes(user: String) -> [SecurityChange; 2] {
        let key = QuotaKey::ProducerByteRate;
        [QuotaValue::new(key, 1.0).ok(), None].map(|value| SecurityChange::QuotasEdited {
            entity: QuotaEntity::Client {
                user: Some(EntityName::Named(user.clone())),
                client_id: None,
            },
            edits: [(key, value)].into(),
        })
    }

    #[test]
    fn additions_beyond_a_limit_are_refused_and_repeated_changes_succeed() {
        let kinds: [(Changes, usize); 3] = [
            (acl_changes, ACLS_BYTES_MAX / 4),
            (credential_changes, CREDENTIALS_BYTES_MAX / 2),
            (quota_changes, QUOTAS_BYTES_MAX / 2),
        ];
        for (changes, half) in kinds {
            let ([add_a, remove_a], [add_b, _]) =
                (changes("a".repeat(half)), changes("b".repeat(half)));
            let mut image = MetadataImage::empty("cluster");
            let steps = [
                ([add_a, add_b.clone()], 1, vec![1]),
                ([remove_a, add_b], 2, vec![]),
            ];
            for (request, entry_count, refused) in steps {
                // The second round is the retry after an unknown outcome.
                for entry_count in [entry_count, 0] {
                    let (entries, refusals) = decide(&image, &request);
                    assert_eq!(entries.len(), entry_count);
                    assert!(refusals.keys().eq(&refused));
                    image = image.with_entries(&entries).unwrap();
                }
            }
        }
    }

    #[test]
    fn a_users_tokens_are_removed_with_its_last_credential() {
        let token = |id: &str, owner: &str, requester: &str| {
            SecurityChange::TokenReplaced(Token {
                id: id.to_owned(),
                owner: format!("User:{owner}"),
                requester: format!("User:{requester}"),
                renewers: vec!["User:a".to_owned()],
                issued_at_ms: 0,
                expires_at_ms: 1,
                expires_at_ms_max: 1,
                secret_id: 0,
            })
        };
        let [add_a, remove_a] = credential_changes("a".to_owned());
        let [_, remove_b] = credential_changes("b".to_owned());
        let stored = [
            add_a,
            token("owned", "a", "b"),
            token("requested", "b", "a"),
            token("unrelated", "b", "b"),
        ];
        let image = MetadataImage::empty("cluster");
        let image = image.with_entries(&stored.map(MetadataEntry::from_security));
        let image = image.unwrap();
        let set = |mechanism| SecurityChange::CredentialReplaced {
            user: "a".to_owned(),
            mechanism,
            credential: credential(2),
        };
        let all = ["owned", "requested", "unrelated"];
        for (request, expected) in [
            (vec![set(ScramMechanism::Sha256)], &all[..]),
            (
                vec![remove_a.clone(), set(ScramMechanism::Sha512)],
                &all[..],
            ),
            // User b has never had a credential, like a user of Kerberos.
            (vec![remove_b], &all[..]),
            (vec![remove_a], &all[2..]),
        ] {
            let after = image.with_entries(&decide(&image, &request).0).unwrap();
            let left: Vec<_> = after.security().tokens.iter().map(|it| &*it.id).collect();
            assert_eq!(left, expected, "{request:?}");
        }
    }

    #[test]
    fn initial_users_are_stored_once_and_never_replace_a_user() {
        let store = |image: &MetadataImage, users: &[UserCredential]| {
            image
                .with_entries(&decide_initial_users(image, users).unwrap())
                .unwrap()
        };
        let change = |image: &MetadataImage, change| {
            image
                .with_entries(&[MetadataEntry::from_security(change)])
                .unwrap()
        };
        let initial = ["old", "new"]
            .map(|user| ScramMechanism::ALL.map(|it| (user.to_owned(), it, credential(2))));
        let [add_old, _] = credential_changes("old".to_owned());
        let image = store(&change(&MetadataImage::empty("cluster"), add_old), &[]);
        assert!(!image.security().credentials.has_initial_users());

        let image = store(&image, initial.as_flattened());
        let stored = &image.security().credentials;
        assert!(stored.has_initial_users());
        assert!(
            stored
                .of_user("old")
                .eq([(ScramMechanism::Sha256, &credential(1))])
        );
        assert_eq!(stored.of_user("new").count(), 2);

        let [_, remove_old] = credential_changes("old".to_owned());
        let image = change(&image, remove_old);
        assert_eq!(store(&image, initial.as_flattened()), image);
    }
}
