//! Deliveries by share group, in the partitions that this node leads.

use std::collections::HashSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use prometheus_client::encoding::DescriptorEncoder;

use super::counters;
use super::groups::label_of;
use crate::audience::{Names, OTHER};
use crate::share::{GroupCounters, ShareMetrics};

type Read = fn(&GroupCounters) -> &AtomicU64;

/// Name, help, how to read it.
const COUNTERS: [(&str, &str, Read); 8] = [
    (
        "share_group_delivered_records",
        "Records delivered to the share group, redeliveries included",
        |it| &it.delivered,
    ),
    (
        "share_group_redelivered_records",
        "Records delivered to the share group for the second time or later",
        |it| &it.redelivered,
    ),
    (
        "share_group_rejected_records",
        "Records that members of the share group have rejected",
        |it| &it.rejected,
    ),
    (
        "share_group_expired_records",
        "Records of the share group whose lock has expired",
        |it| &it.expired,
    ),
    (
        "share_group_exhausted_records",
        "Records of the share group that have reached the delivery limit",
        |it| &it.exhausted,
    ),
    (
        "share_group_dead_letters_written",
        "Dead letters of the share group that were written",
        |it| &it.letters_written,
    ),
    (
        "share_group_dead_letters_dropped",
        "Records of the share group that were archived without their dead letter",
        |it| &it.letters_dropped,
    ),
    (
        "share_group_dead_letter_retries",
        "Failed attempts to write dead letters of the share group that will be repeated",
        |it| &it.letter_retries,
    ),
];

/// Encodes the first `limit` groups by name. Returns how many are left out.
pub(super) fn encode(
    encoder: &mut DescriptorEncoder,
    metrics: &ShareMetrics,
    limit: usize,
    names: &Names,
) -> Result<usize, fmt::Error> {
    let (mut groups, mut labels) = (metrics.groups(), HashSet::new());
    groups.retain(|(id, _)| names.has(id));
    if names.is_none() {
        groups.push((OTHER.into(), metrics.total().into()));
    }
    let labelled = groups.iter().map(|(id, it)| (label_of(id), it));
    // Another id may be spelled like this one's shortened form.
    let distinct = labelled.filter(|(label, _)| labels.insert(label.clone()));
    let exported: Vec<_> = distinct.take(limit).collect();
    for (name, help, read) in COUNTERS {
        let series = exported
            .iter()
            .map(|(label, it)| ([("group", &**label)], read(it).load(Relaxed)));
        counters(encoder, name, help, series)?;
    }
    Ok(groups.len() - exported.len())
}
