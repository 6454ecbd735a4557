//! Changing the configs of groups.

use std::collections::BTreeMap;

use super::{ConfigEdit, ControllerError, ControllerErrorKind};
use crate::entries::MetadataEntry;
use crate::image::{MetadataImage, Overrides};
use ringmain_base::limits::GROUP_CONFIGS_BYTES_MAX;

/// The edit for each group; an edit validates its result.
pub type GroupEdits = BTreeMap<String, ConfigEdit>;

/// The groups whose edit was refused.
pub type GroupRefusals = BTreeMap<String, ControllerError>;

pub fn decide(image: &MetadataImage, edits: GroupEdits) -> (Vec<MetadataEntry>, GroupRefusals) {
    let mut used_bytes: usize = image
        .configured_groups()
        .map(|(group, it)| memory_bytes(group, it))
        .sum();
    let (mut entries, mut refusals) = (Vec::new(), GroupRefusals::new());
    for (group, edit) in edits {
        let present = image.group_overrides(&group);
        let edited = (edit.0)(present).and_then(|overrides| {
            let bytes = used_bytes - memory_bytes(&group, present) + memory_bytes(&group, &overrides);
            if bytes > GROUP_CONFIGS_BYTES_MAX.max(used_bytes) {
                return Err(ControllerErrorKind::PolicyViolation.with(format!(
                    "Group configs may take {GROUP_CONFIGS_BYTES_MAX} bytes in all; delete those of unused groups."
                )));
            }
            used_bytes = bytes;
            Ok(overrides)
        });
        match edited {
            Ok(overrides) if overrides == *present => {}
            Ok(overrides) => entries.push(MetadataEntry::GroupConfigsReplaced { group, overrides }),
            Err(error) => drop(refusals.insert(group, error)),
        }
    }
    (entries, refusals)
}

fn memory_bytes(group: &str, overrides: &Overrides) -> usize {
    /// A B-tree node for the group's map, and its place in the image.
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
        let (entries, refusals) = decide(&image, [set("a", &half), set("b", &half)].into());
        assert_eq!(entries.len(), 1);
        assert_eq!(refusals["b"].kind, ControllerErrorKind::PolicyViolation);
        let image = image.with_entries(&entries).unwrap();
        let (entries, refusals) = decide(
            &image,
            [set("a", &Overrides::new()), set("b", &half)].into(),
        );
        assert_eq!((entries.len(), refusals.len()), (2, 0));
    }
}
