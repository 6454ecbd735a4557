//! Changing the configs of groups and of client metrics subscriptions. Any name may have configs, which stay until they
//! are deleted.

use std::collections::BTreeMap;

use super::{ConfigEdit, ControllerError, ControllerErrorKind};
use crate::entries::MetadataEntry;
use crate::image::{MetadataImage, Overrides};
use ringmain_base::limits::{CLIENT_SUBSCRIPTIONS_MAX, GROUP_CONFIGS_BYTES_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Named {
    Group,
    ClientMetrics,
}

/// The edit for each name; an edit validates its result.
pub type NamedEdits = BTreeMap<String, ConfigEdit>;

/// The names whose edit was refused.
pub type NamedRefusals = BTreeMap<String, ControllerError>;

pub(crate) fn decide(
    image: &MetadataImage,
    kind: Named,
    edits: NamedEdits,
) -> (Vec<MetadataEntry>, NamedRefusals) {
    let mut used = kind.used(image);
    let (mut entries, mut refusals) = (Vec::new(), NamedRefusals::new());
    for (name, edit) in edits {
        let present = kind.overrides(image, &name);
        let edited = (edit.0)(present).and_then(|overrides| {
            let after = used - kind.cost(&name, present) + kind.cost(&name, &overrides);
            if after > used {
                kind.check_limit(after)?;
            }
            used = after;
            Ok(overrides)
        });
        match edited {
            Ok(overrides) if overrides == *present => {}
            Ok(overrides) => entries.push(kind.entry(name, overrides)),
            Err(error) => drop(refusals.insert(name, error)),
        }
    }
    (entries, refusals)
}

impl Named {
    /// The configs that were set for the name; empty where none were.
    pub fn overrides<'a>(self, image: &'a MetadataImage, name: &str) -> &'a Overrides {
        static NONE: Overrides = Overrides::new();
        match self {
            Self::Group => image.group_overrides(name),
            Self::ClientMetrics => image.client_subscriptions().get(name).unwrap_or(&NONE),
        }
    }

    fn entry(self, name: String, overrides: Overrides) -> MetadataEntry {
        match self {
            Self::Group => MetadataEntry::GroupConfigsReplaced {
                group: name,
                overrides,
            },
            Self::ClientMetrics => MetadataEntry::ClientSubscriptionReplaced { name, overrides },
        }
    }

    /// The cost against the limit: bytes for a group, and 1 for a subscription.
    fn cost(self, name: &str, overrides: &Overrides) -> usize {
        match self {
            Self::Group => memory_bytes(name, overrides),
            Self::ClientMetrics => usize::from(!overrides.is_empty()),
        }
    }

    fn used(self, image: &MetadataImage) -> usize {
        match self {
            Self::Group => image
                .configured_groups()
                .map(|(group, it)| memory_bytes(group, it))
                .sum(),
            Self::ClientMetrics => image.client_subscriptions().len(),
        }
    }

    fn check_limit(self, used: usize) -> Result<(), ControllerError> {
        let message = match self {
            Self::Group if used > GROUP_CONFIGS_BYTES_MAX => format!(
                "Group configs may take {GROUP_CONFIGS_BYTES_MAX} bytes in all; delete those of unused groups."
            ),
            Self::ClientMetrics if used > CLIENT_SUBSCRIPTIONS_MAX => format!(
                "A cluster may have {CLIENT_SUBSCRIPTIONS_MAX} client metrics subscriptions; delete one first."
            ),
            Self::Group | Self::ClientMetrics => return Ok(()),
        };
        Err(ControllerErrorKind::PolicyViolation.with(message))
    }
}

fn memory_bytes(group: &str, overrides: &Overrides) -> usize {
    /// A B-tree node for the group's map, and the group's entry in the image.
    const OVERHEAD_BYTES: usize = 640;
    if overrides.is_empty() {
        return 0;
    }
    let strings = overrides
        .iter()
        .map(|(name, value)| name.len() + value.len());
    OVERHEAD_BYTES + group.len() + strings.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_beyond_the_limit_are_refused_until_others_are_deleted() {
        let half = Overrides::from([("key".to_owned(), " ".repeat(GROUP_CONFIGS_BYTES_MAX / 2))]);
        let set = |group: &str, to: &Overrides| {
            let to = to.clone();
            (
                group.to_owned(),
                ConfigEdit::from_fn(move |_| Ok(to.clone())),
            )
        };
        let image = MetadataImage::empty("cluster");
        let (entries, refusals) = decide(
            &image,
            Named::Group,
            [set("a", &half), set("b", &half)].into(),
        );
        assert_eq!(entries.len(), 1);
        assert_eq!(refusals["b"].kind, ControllerErrorKind::PolicyViolation);
        let image = image.with_entries(&entries).unwrap();
        let (entries, refusals) = decide(
            &image,
            Named::Group,
            [set("a", &Overrides::new()), set("b", &half)].into(),
        );
        assert_eq!((entries.len(), refusals.len()), (2, 0));
    }

    fn subscribe(name: usize) -> (String, ConfigEdit) {
        let overrides = Overrides::from([("metrics".to_owned(), "*".to_owned())]);
        (
            format!("{name:03}"),
            ConfigEdit::from_fn(move |_| Ok(overrides.clone())),
        )
    }

    #[test]
    fn the_number_of_subscriptions_is_limited() {
        let edits = (0..=CLIENT_SUBSCRIPTIONS_MAX).map(subscribe).collect();
        let image = MetadataImage::empty("cluster");
        let (entries, refusals) = decide(&image, Named::ClientMetrics, edits);
        assert_eq!(entries.len(), CLIENT_SUBSCRIPTIONS_MAX);
        assert_eq!(refusals["100"].kind, ControllerErrorKind::PolicyViolation);
        let image = image.with_entries(&entries).unwrap();
        let delete = (
            "000".to_owned(),
            ConfigEdit::from_fn(|_| Ok(Overrides::new())),
        );
        let (entries, refusals) = decide(
            &image,
            Named::ClientMetrics,
            [delete, subscribe(100)].into(),
        );
        assert_eq!((entries.len(), refusals.len()), (2, 0));
    }

    #[test]
    fn stored_subscriptions_are_read_and_written_alike() {
        let stored = include_str!("../../../tests/fixtures/client-metrics-entries.json");
        let entries = crate::entries::decode_entries(stored).unwrap();
        assert_eq!(
            crate::entries::encode_entries(&entries),
            stored.trim_end().as_bytes()
        );
        assert!(entries.iter().all(|it| it.level() == 3));
        let image = MetadataImage::empty("cluster")
            .with_entries(&entries)
            .unwrap();
        assert_eq!(
            Vec::from_iter(image.client_subscriptions().keys()),
            ["billing"]
        );
        let restored = MetadataImage::empty("cluster").with_entries(&image.to_entries());
        assert_eq!(
            restored.unwrap().client_subscriptions(),
            image.client_subscriptions()
        );
    }
}
