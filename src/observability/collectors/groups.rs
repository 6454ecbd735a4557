//! The lag of the groups that this node coordinates.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use prometheus_client::encoding::DescriptorEncoder;

use super::{gauge, gauges};
use crate::audience::Audience;
use crate::shard_metrics::ShardMetrics;
use crate::snapshot::{GroupLag, TopicLag};
use ringmain_base::compact::SortCompact;
use ringmain_base::text::{needs_escape, printable};

/// A group id can have 32 KiB, and would be repeated in each of its series.
const LABEL_BYTES_MAX: usize = 255;

struct Exported<'a> {
    label: Cow<'a, str>,
    members: usize,
    topics: &'a [TopicLag],
}

/// Encodes the first `limit` pairs of group and topic by name. Returns how many are left out. A group without
/// offsets counts as one pair.
pub(super) fn encode(
    encoder: &mut DescriptorEncoder,
    shards: &[Arc<ShardMetrics>],
    limit: usize,
    audience: &Audience,
) -> Result<usize, fmt::Error> {
    let now = Instant::now();
    let mut lags: Vec<_> = shards
        .iter()
        .flat_map(|it| it.snapshots().lag(now))
        .collect();
    if !(audience.groups.is_all() && audience.topics.is_all()) {
        lags = vec![seen_by(audience, &lags)];
    }
    let mut groups: Vec<&GroupLag> = lags.iter().flat_map(|groups| groups.iter()).collect();
    groups.sort_compact_by(|left, right| left.group.cmp(&right.group));

    let (mut exported, mut labels) = (Vec::new(), HashSet::new());
    let (mut remaining, mut omitted, mut omitted_lag) = (limit, 0, 0_u64);
    for group in groups {
        let pairs = group.topics.len().max(1);
        let label = (remaining > 0).then(|| label_of(&group.group));
        // Another id may be spelled like this one's shortened form.
        let label = label.filter(|label| labels.insert(label.clone()));
        let taken = if label.is_some() {
            pairs.min(remaining)
        } else {
            0
        };
        let (topics, rest) = group.topics.split_at(taken.min(group.topics.len()));
        remaining -= taken;
        omitted += pairs - taken;
        omitted_lag = rest
            .iter()
            .fold(omitted_lag, |sum, it| sum.saturating_add(it.records));
        exported.extend(label.map(|label| Exported {
            label,
            members: group.members,
            topics,
        }));
    }

    let pairs = || {
        exported.iter().flat_map(|group| {
            let topics = group.topics.iter();
            topics.map(move |it| ([("group", &*group.label), ("topic", &*it.topic)], it))
        })
    };
    gauges(
        encoder,
        "group_lag_records",
        "High watermark minus committed offset (or log start, without one), summed over the topic's partitions",
        pairs()
            .filter(|(_, it)| it.is_known)
            .map(|(labels, it)| (labels, it.records)),
    )?;
    gauges(
        encoder,
        "group_lag_stale_partitions",
        "Partitions whose leader did not answer; the lag has their last known offsets, if any",
        pairs().map(|(labels, it)| (labels, it.stale_partitions.into())),
    )?;
    let members = exported
        .iter()
        .map(|it| ([("group", &*it.label)], it.members as u64));
    gauges(encoder, "group_members", "Members of the group", members)?;
    let help = "Lag of the pairs of group and topic beyond ringmain.metrics.max.groups";
    gauge(encoder, "group_lag_omitted_records", help, omitted_lag)?;
    Ok(omitted)
}

/// Omits or aggregates the groups and topics whose names the audience may not see.
fn seen_by(audience: &Audience, lags: &[Arc<[GroupLag]>]) -> Arc<[GroupLag]> {
    let mut groups = BTreeMap::<&str, (usize, BTreeMap<&str, TopicLag>)>::new();
    for group in lags.iter().flat_map(|it| it.iter()) {
        let Some(label) = audience.groups.label(&group.group) else {
            continue;
        };
        let (members, topics) = groups.entry(label).or_default();
        *members += group.members;
        for lag in &group.topics {
            let Some(label) = audience.topics.label(&lag.topic) else {
                continue;
            };
            let sum = topics.entry(label).or_insert_with(|| TopicLag {
                topic: label.into(),
                records: 0,
                stale_partitions: 0,
                is_known: false,
            });
            sum.records = sum.records.saturating_add(lag.records);
            sum.stale_partitions += lag.stale_partitions;
            sum.is_known |= lag.is_known;
        }
    }
    let groups = groups
        .into_iter()
        .map(|(group, (members, topics))| GroupLag {
            group: group.into(),
            members,
            topics: topics.into_values().collect(),
            uncommitted: Vec::new(),
        });
    groups.collect()
}

/// The text format escapes quotes, backslashes and line feeds only. An id that is long or has other control characters
/// is cut and made printable, and gets its checksum to stay distinct.
pub(crate) fn label_of(id: &str) -> Cow<'_, str> {
    let is_plain = |character| character == '\n' || !needs_escape(character);
    if id.len() <= LABEL_BYTES_MAX && id.chars().all(is_plain) {
        return id.into();
    }
    let cut = |text: &str| text.floor_char_boundary(LABEL_BYTES_MAX);
    let shown = printable(&id[..cut(id)]);
    let checksum = crc32c::crc32c(id.as_bytes());
    format!("{}#{checksum:08x}", &shown[..cut(&shown)]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_ids_and_control_characters_change_a_label() {
        for id in ["", "billing", "<b>\"a\\b\"\ngröße</b>"] {
            assert_eq!(label_of(id), id);
        }
        assert!(label_of("a\x1b[2J\r").starts_with(r"a\u{1b}[2J\r#"));
        let [first, second] = ["1", "2"].map(|end| "ö".repeat(16_000) + end);
        assert_ne!(label_of(&first), label_of(&second));
        assert!(label_of(&first).len() <= LABEL_BYTES_MAX + 9);
    }
}
