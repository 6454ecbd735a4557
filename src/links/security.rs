//! Copies the source's ACLs and quotas, and removes the copies of those that the source has deleted.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use serde::Serialize;

use super::LinkHost;
use super::api::Note;
use super::source::{Source, explain};
use ringmain_base::limits::SECURITY_CHANGES_PER_REQUEST_MAX;
use ringmain_client::ClientError;
use ringmain_cluster::controller::links::LinkCommand;
use ringmain_cluster::links::Link;
use ringmain_engine::broker::admin::quotas::entity_of;
use ringmain_security::acl::{Acl, Operation, Permission, ResourceType, WILDCARD_PRINCIPAL};
use ringmain_security::image::{SecurityChange, SecurityImage};
use ringmain_security::quota::{QuotaEntity, QuotaKey, QuotaValue, QuotaValues};

const OWN_ACLS_NOTED_MAX: usize = 100;

#[derive(Debug, Default)]
pub(super) struct SourceSecurity {
    pub acls: BTreeSet<Acl>,
    pub quotas: BTreeMap<QuotaEntity, QuotaValues>,
    pub notes: Vec<Note>,
    /// If ACLs or quotas were not read, none of that kind count as revoked. A source without an authorizer reports no
    /// ACLs.
    knows_acls: bool,
    knows_quotas: bool,
}

impl SourceSecurity {
    pub fn read_acls(&mut self, source: &mut Source, link: &Link) -> Result<(), String> {
        let acls = match source.try_call_any(|it| it.acls())? {
            Err(ClientError::Refused { code, .. })
                if code == ResponseError::SecurityDisabled.code() =>
            {
                return Ok(());
            }
            acls => acls.map_err(explain)?,
        };
        self.knows_acls = true;
        // Excludes quota digests, because the link may have copied quotas before its first copy of ACLs.
        let digests = acls
            .iter()
            .map(digest)
            .chain([digest(&link.source_cluster_id)]);
        let copied: BTreeSet<u64> = digests
            .filter(|it| link.copied_security.contains(it))
            .collect();
        for acl in acls {
            if is_fence(&acl, &copied) {
                let reason = "it is taken for the fence that keeps producers off the source, and would keep them off this cluster too";
                self.notes.push(Note::new("acl", acl, reason));
            } else {
                self.acls.insert(acl);
            }
        }
        Ok(())
    }

    pub fn read_quotas(&mut self, source: &mut Source) -> Result<(), String> {
        for (entity, limits) in source.try_call_any(|it| it.quotas())?.map_err(explain)? {
            let mut components = BTreeMap::new();
            components.extend(
                entity
                    .iter()
                    .map(|(kind, name)| (kind.as_str(), name.as_deref())),
            );
            let Some(known) = entity_of(&components) else {
                self.notes.push(Note::new(
                    "quota",
                    format!("{entity:?}"),
                    "Ringmain has no such entity",
                ));
                continue;
            };
            for (name, limit) in limits {
                let key = QuotaKey::from_name(&name).filter(|it| it.applies_to(&known));
                let key = key.ok_or_else(|| "Ringmain has no such quota".to_owned());
                match key.and_then(|key| Ok((key, QuotaValue::new(key, limit)?))) {
                    Ok((key, value)) => drop(
                        self.quotas
                            .entry(known.clone())
                            .or_default()
                            .insert(key, value),
                    ),
                    Err(reason) => {
                        self.notes
                            .push(Note::new("quota", format!("{known}: {name}"), reason))
                    }
                }
            }
        }
        self.knows_quotas = true;
        Ok(())
    }

    /// Returns the changes that make `local` match the source, and the digests of the entries that the link then owns.
    fn changes(
        &self,
        local: &SecurityImage,
        copied: &BTreeSet<u64>,
    ) -> (Vec<SecurityChange>, BTreeSet<u64>) {
        let (mut changes, mut kept) = (Vec::new(), BTreeSet::new());
        for acl in &self.acls {
            let is_new = !local.acls.contains(acl);
            changes.extend(is_new.then(|| SecurityChange::AclCreated(acl.clone())));
            kept.insert(digest(acl));
        }
        let gone = local
            .acls
            .iter()
            .filter(|it| !self.acls.contains(*it) && copied.contains(&digest(it)));
        match self.knows_acls {
            true => changes.extend(gone.cloned().map(SecurityChange::AclRemoved)),
            false => kept.extend(gone.map(digest)),
        }
        let edit = |entity: &QuotaEntity, values: &QuotaValues| SecurityChange::QuotasEdited {
            entity: entity.clone(),
            edits: (QuotaKey::ALL
                .into_iter()
                .filter(|key| key.applies_to(entity)))
            .map(|key| (key, values.get(&key).copied()))
            .collect(),
        };
        for (entity, values) in &self.quotas {
            let present = local.quotas.get(entity);
            if present.is_none_or(|it| it == values) || copied.contains(&digest(entity)) {
                kept.insert(digest(entity));
                changes.extend((present != Some(values)).then(|| edit(entity, values)));
            }
        }
        for (entity, _) in local.quotas.iter() {
            if !self.quotas.contains_key(entity) && copied.contains(&digest(entity)) {
                if self.knows_quotas {
                    changes.push(edit(entity, &QuotaValues::new()));
                } else {
                    kept.insert(digest(entity));
                }
            }
        }
        (changes, kept)
    }
}

/// Whether the ACL denies writes to all principals, either on all topics, or on some topics if it is newer than the
/// link's first copy.
fn is_fence(acl: &Acl, copied: &BTreeSet<u64>) -> bool {
    let denies_writes = acl.resource == ResourceType::Topic
        && (acl.operation, acl.permission) == (Operation::Write, Permission::Deny)
        && acl.principal == WILDCARD_PRINCIPAL;
    denies_writes && (acl.name == "*" || !(copied.is_empty() || copied.contains(&digest(acl))))
}

fn digest(item: &impl Serialize) -> u64 {
    let json =
        serde_json::to_vec(item).expect("ACLs and entities have string keys and go to memory");
    let digest = ring::digest::digest(&ring::digest::SHA256, &json);
    u64::from_be_bytes(std::array::from_fn(|index| digest.as_ref()[index]))
}

/// The digests of all ACLs and quotas of a cluster.
pub(super) fn digests(image: &SecurityImage) -> impl Iterator<Item = u64> {
    let quotas = image.quotas.iter().map(|(entity, _)| digest(entity));
    image.acls.iter().map(digest).chain(quotas)
}

/// Runs one pass. Returns notes on what is not copied.
pub(super) fn copy(source: &mut Source, host: &LinkHost, name: &str) -> Result<Vec<Note>, String> {
    let image = host.state.image();
    let Some(link) = image.links().get(name) else {
        return Ok(Vec::new());
    };
    let former = &link.copied_security;
    let mut theirs = SourceSecurity::default();
    if link.spec.copies_acls {
        theirs.read_acls(source, link)?;
    }
    if link.spec.copies_quotas {
        theirs.read_quotas(source)?;
    }
    let (changes, mut copied) = theirs.changes(image.security(), former);
    let source_digest = digest(&link.source_cluster_id);
    if link.spec.copies_acls || former.contains(&source_digest) {
        copied.insert(source_digest);
    }
    let mut chunks: Vec<_> = changes.chunks(SECURITY_CHANGES_PER_REQUEST_MAX).collect();
    if chunks.is_empty() && copied != *former {
        chunks.push(&[]);
    }
    let kinds = (link.spec.copies_acls, link.spec.copies_quotas);
    for (index, changes) in chunks.iter().enumerate() {
        let mut copied = copied.clone();
        if index + 1 < chunks.len() {
            // Removals may be still to come.
            copied.extend(former);
        }
        let changes = changes.to_vec();
        let refused = host.change(
            name,
            LinkCommand::FollowSecurity {
                changes,
                copied,
                kinds,
            },
        );
        if let Some((_, reason)) = refused.map_err(|it| it.message)?.pop() {
            return Err(reason);
        }
    }
    if !changes.is_empty() {
        ringmain_base::log::info!(target: "audit", link = name, changes = changes.len(), "a link has changed ACLs or quotas");
    }
    for (entity, values) in &theirs.quotas {
        if !copied.contains(&digest(entity)) && image.security().quotas.get(entity) != Some(values)
        {
            theirs.notes.push(Note::new(
                "quota",
                entity,
                "it has other quotas here, which stay",
            ));
        }
    }
    if link.spec.copies_acls {
        let own = (image.security().acls.iter())
            .filter(|it| !theirs.acls.contains(*it) && !former.contains(&digest(it)));
        let reason = "it is this cluster's own, and stays; if the source has revoked it, remove it with `ringmain acl remove`";
        theirs.notes.extend(
            own.take(OWN_ACLS_NOTED_MAX)
                .map(|it| Note::new("acl", it, reason)),
        );
    }
    Ok(theirs.notes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_that_was_there_before_the_link_is_no_fence() {
        let deny = |name: &str| {
            Acl::on_topic(name, WILDCARD_PRINCIPAL, Permission::Deny, Operation::Write)
        };
        let (first, later) = (BTreeSet::new(), BTreeSet::from([digest(&deny("old"))]));
        for (name, copied, expected) in [
            ("*", &first, true),
            ("old", &first, false),
            ("old", &later, false),
            ("new", &later, true),
        ] {
            assert_eq!(is_fence(&deny(name), copied), expected, "{name}");
        }
    }

    #[test]
    fn only_what_the_source_has_had_is_removed() {
        let acl = |name: &str| Acl::on_topic(name, "User:a", Permission::Allow, Operation::Read);
        let (mut local, mut copied) = (SecurityImage::default(), BTreeSet::new());
        local.apply(&SecurityChange::AclCreated(acl("own")));
        local.apply(&SecurityChange::AclCreated(acl("both")));
        for (at_source, expected) in [
            (&["both", "new"][..], &["both", "new", "own"][..]),
            (&[], &["own"]),
        ] {
            let source = SourceSecurity {
                acls: at_source.iter().map(|it| acl(it)).collect(),
                knows_acls: true,
                ..SourceSecurity::default()
            };
            let unknown = SourceSecurity::default();
            let (removals, kept) = unknown.changes(&local, &copied);
            assert!(removals.is_empty() && kept == copied);
            let changes;
            (changes, copied) = source.changes(&local, &copied);
            assert!(changes.iter().all(|it| local.apply(it)));
            assert!(
                local
                    .acls
                    .iter()
                    .map(|it| it.name.as_str())
                    .eq(expected.iter().copied())
            );
        }
    }
}
