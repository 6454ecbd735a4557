//! Throttles that end with the reassignments that they were requested for.
//!
//! Such a throttle is the cluster's default of [`REASSIGNMENT_RATE`], so every release applies it. The value that it has
//! replaced and its partitions are stored beside the election defaults, where releases up to 0.5.0 preserve them.
//!
//! **Invariant:** the default is restored only if no operator has changed it since the throttle began.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ConfigEdit;
use super::reassign::Reassignments;
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use crate::records::MetadataRecord;
use ringmain_base::{PartitionIndex, PartitionKey, TopicId};
use ringmain_config::throttles::REASSIGNMENT_RATE;

/// The tagged field of AlterPartitionReassignments that holds a [`Throttle`]. A broker that applies it puts the field
/// into its response, empty. Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_000;
const KEY: &str = "ringmain.reassignment.throttles";

/// In bytes per second. `None` lifts the cluster's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throttle(pub Option<u64>);

impl Throttle {
    /// A big-endian `i64`, with -1 for `None`.
    pub fn to_bytes(self) -> [u8; 8] {
        let rate = self.0.map(|it| i64::try_from(it).unwrap_or(i64::MAX));
        rate.unwrap_or(-1).to_be_bytes()
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let rate = i64::from_be_bytes(bytes.try_into().ok()?);
        Some(Self(u64::try_from(rate).ok()))
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Throttles {
    /// The operator's default.
    former: Option<String>,
    /// Oldest first. The last one is in force.
    requests: Vec<Request>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    rate: Throttle,
    moves: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
}

/// The entries that end the throttles whose moves are over.
pub(crate) fn end_finished(image: &MetadataImage) -> Vec<MetadataEntry> {
    let mut throttles = Throttles::of(image);
    throttles.requests.retain(|request| {
        let mut moves = request.moves.iter();
        moves.any(|(topic, all)| {
            all.iter()
                .any(|it| is_requested(image, key_of(*topic, *it)))
        })
    });
    throttles.into_entries(image)
}

/// The entries that follow from a request, which has turned the image `before` into `after`.
pub(crate) fn follow_request(
    before: &MetadataImage,
    after: &MetadataImage,
    request: &Reassignments,
) -> Vec<MetadataEntry> {
    if request.targets.is_empty() {
        return end_finished(after);
    }
    let mut throttles = Throttles::of(after);
    // A partition's next move must not inherit the throttle of its last one.
    let stays = |key| {
        is_requested(before, key)
            && is_requested(after, key)
            && (request.throttle.is_none() || !request.targets.contains_key(&key))
    };
    for earlier in &mut throttles.requests {
        earlier.moves.retain(|topic, partitions| {
            partitions.retain(|it| stays(key_of(*topic, *it)));
            !partitions.is_empty()
        });
    }
    if let Some(rate) = request.throttle {
        let same = throttles.requests.pop_if(|it| it.rate == rate);
        let mut moves = same.map(|it| it.moves).unwrap_or_default();
        for key in request
            .targets
            .keys()
            .filter(|it| is_requested(after, **it))
        {
            moves.entry(key.topic_id).or_default().insert(key.partition);
        }
        throttles.requests.push(Request { rate, moves });
    }
    throttles.requests.retain(|it| !it.moves.is_empty());
    throttles.into_entries(after)
}

/// The entries that make the default the operator's own, if this edit of the cluster's defaults sets or deletes it.
/// `image` has the edit, which may have left the value as it was. So the edit is tried on another value.
pub(crate) fn follow_edit(image: &MetadataImage, edit: &ConfigEdit) -> Vec<MetadataEntry> {
    if stored_text(image).is_none() {
        return Vec::new();
    }
    let mut trial = image.broker_default_overrides().clone();
    let present = trial.get(REASSIGNMENT_RATE).map(String::as_str);
    let other = if present == Some("1") { "2" } else { "1" };
    trial.insert(REASSIGNMENT_RATE.to_owned(), other.to_owned());
    match (edit.0)(&trial) {
        Ok(edited) if edited.get(REASSIGNMENT_RATE) != trial.get(REASSIGNMENT_RATE) => {
            Throttles::none(image).into_entries(image)
        }
        _ => Vec::new(),
    }
}

impl Throttles {
    /// Ignores the stored throttles if the default has another value, which a node of an earlier release has accepted.
    fn of(image: &MetadataImage) -> Self {
        let none = Self::none(image);
        let stored = stored_text(image).and_then(|it| serde_json::from_str::<Self>(it).ok());
        (stored.filter(|it| it.value() == none.former)).unwrap_or(none)
    }

    fn none(image: &MetadataImage) -> Self {
        let former = image.broker_default_overrides().get(REASSIGNMENT_RATE);
        Self {
            former: former.cloned(),
            requests: Vec::new(),
        }
    }

    fn value(&self) -> Option<String> {
        match self.requests.last() {
            Some(request) => request.rate.0.map(|it| it.to_string()),
            None => self.former.clone(),
        }
    }

    /// A cluster without election defaults has one broker, and so no moves.
    fn into_entries(self, image: &MetadataImage) -> Vec<MetadataEntry> {
        let Some(defaults) = image.election_defaults() else {
            return Vec::new();
        };
        let text = (!self.requests.is_empty())
            .then(|| serde_json::to_string(&self).expect("its keys are strings"));
        let changes = [
            (defaults, KEY, text),
            (
                image.broker_default_overrides(),
                REASSIGNMENT_RATE,
                self.value(),
            ),
        ];
        let [defaults, overrides] = changes.map(|(entries, name, value)| {
            (entries.get(name) != value.as_ref()).then(|| {
                let mut entries = entries.clone();
                entries.remove(name);
                entries.extend(value.map(|it| (name.to_owned(), it)));
                entries
            })
        });
        let record = overrides.map(|overrides| MetadataRecord::BrokerConfigsReplaced {
            broker: None,
            overrides,
        });
        let entries = defaults.map(MetadataEntry::ElectionDefaultsSet).into_iter();
        entries.chain(record.map(MetadataEntry::Record)).collect()
    }
}

fn stored_text(image: &MetadataImage) -> Option<&String> {
    image.election_defaults()?.get(KEY)
}

fn is_requested(image: &MetadataImage, key: PartitionKey) -> bool {
    (image.reassignment(key)).is_some_and(|it| it.automatic.is_none())
}

fn key_of(topic_id: TopicId, partition: PartitionIndex) -> PartitionKey {
    PartitionKey {
        topic_id,
        partition,
    }
}
