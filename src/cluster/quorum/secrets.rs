//! Finds the entries that delete or replace a secret. The former value stays in the file until the next snapshot.

use std::collections::BTreeSet;

use crate::entries::MetadataEntry;
use crate::image::{MetadataImage, Overrides};
use crate::links::LinkChange;
use crate::records::MetadataRecord;
use ringmain_base::NodeId;
use ringmain_config::secrets::{HIDDEN, logged_value};
use ringmain_security::image::SecurityChange;
use ringmain_security::sasl::credential::ScramMechanism;

/// A part of the image that can hold secrets.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Holder<'a> {
    Link(&'a str),
    BrokerSettings(Option<NodeId>),
    Credential(&'a str, ScramMechanism),
}

/// Whether applying the entries to `image` may delete or replace a secret.
pub(super) fn discard_secret(image: &MetadataImage, entries: &[MetadataEntry]) -> bool {
    let mut changed = BTreeSet::new();
    // A holder's second change may replace a secret that its first change has stored.
    (entries.iter().filter_map(|it| effect_of(image, it)))
        .any(|(holder, discards)| discards || !changed.insert(holder))
}

/// The holder that the entry changes, and whether it loses a secret that it has in `image`.
fn effect_of<'a>(image: &MetadataImage, entry: &'a MetadataEntry) -> Option<(Holder<'a>, bool)> {
    match entry {
        MetadataEntry::Link(change) => {
            let (name, new) = match &**change {
                LinkChange::LinkReplaced { name, link } => (name, Some(&link.spec)),
                LinkChange::LinkRemoved(name) => (name, None),
                LinkChange::MirrorReplaced { .. } => return None,
            };
            let discards = image.links().get(name).is_some_and(|former| {
                let former = &former.spec;
                new.is_none_or(|it| it.client != former.client || it.source != former.source)
            });
            Some((Holder::Link(name), discards))
        }
        MetadataEntry::Record(MetadataRecord::BrokerConfigsReplaced { broker, overrides }) => {
            Some(effect_on_settings(image, *broker, overrides))
        }
        MetadataEntry::BrokerUnregistered(node) => {
            Some(effect_on_settings(image, Some(*node), &Overrides::new()))
        }
        MetadataEntry::Security(change) => match &**change {
            SecurityChange::CredentialReplaced {
                user, mechanism, ..
            }
            | SecurityChange::CredentialRemoved { user, mechanism } => {
                let former = image.security().credentials.find(user, *mechanism);
                Some((Holder::Credential(user, *mechanism), former.is_some()))
            }
            _ => None,
        },
        _ => None,
    }
}

fn effect_on_settings(
    image: &MetadataImage,
    broker: Option<NodeId>,
    new: &Overrides,
) -> (Holder<'static>, bool) {
    let former = match broker {
        Some(node) => image.broker_overrides(node),
        None => image.broker_default_overrides(),
    };
    let mut gone = (former.iter()).filter(|(key, value)| new.get(*key) != Some(*value));
    let discards = gone.any(|(key, value)| logged_value(key, value) == HIDDEN);
    (Holder::BrokerSettings(broker), discards)
}
