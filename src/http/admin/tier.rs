//! The tiered storage operations that `ringmain tier` and the console request from a node, and their JSON types.

mod origins;
pub(crate) mod ownership;
pub mod restore;

use serde::{Deserialize, Serialize};

use ringmain_base::Offset;
use ringmain_cluster::MetadataImage;
use ringmain_tier::inspect::{Listing, read_whole};
use ringmain_tier::keys::Stamp;
use ringmain_tier::store::{Store, StoreError};

/// The most that one verification request reads, excluding its last object. Each object counts as at least a thousandth
/// of this.
const VERIFIED_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TierError {
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unavailable(String),
    /// Access to one object is denied, although the object store works.
    #[error("{0}")]
    Denied(String),
}

impl From<StoreError> for TierError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Denied { .. } => Self::Denied(format!(
                "{error}; correct the bucket's policy, or enable the KMS key"
            )),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PartitionTier {
    /// The first offset that is not uploaded.
    pub end_offset: i64,
    pub size_bytes: u64,
    /// The number of offsets not yet uploaded, including the active segment's. `None` if the leader's end offset is
    /// unknown.
    pub lag_records: Option<i64>,
}

impl PartitionTier {
    pub fn of(
        image: &MetadataImage,
        topic: &str,
        index: i32,
        log_end: Option<i64>,
    ) -> Option<Self> {
        let tier = image.tier(image.topic(topic)?.key(index))?;
        Some(Self {
            end_offset: tier.end.offset.0,
            size_bytes: tier.bytes,
            lag_records: log_end.map(|it| it.saturating_sub(tier.end.offset.0).max(0)),
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TierStatus {
    pub node_id: i32,
    pub url: String,
    /// The node's latest failure, while it lasts.
    pub error: Option<String>,
    /// Deleted topics whose objects may not all be gone yet.
    pub pending_deletions: usize,
    /// The clusters that topics were restored from, and whose objects are not adopted.
    pub unadopted_clusters: Vec<String>,
    pub partitions: Vec<PartitionStatus>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    pub start_offset: Option<i64>,
    pub end_offset: Option<i64>,
    /// On the leader.
    pub local_bytes: Option<u64>,
    /// `None` until the leader has committed the first tier state.
    pub remote: Option<PartitionTier>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VerifyRequest {
    pub topic: String,
    pub partition: i32,
    #[serde(default)]
    pub from_offset: i64,
    /// Only lists the objects.
    #[serde(default)]
    pub quick: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Verified {
    pub objects: u64,
    pub bytes: u64,
    pub problems: Vec<String>,
    /// Keys that the manifest does not list: uploads in progress, and garbage that the leader has yet to delete.
    pub unlisted: u64,
    /// The offset at which the next request continues, if one is needed.
    pub next_offset: Option<i64>,
}

/// Checks the objects of a partition's committed manifest. `image` returns the current metadata image.
pub(crate) async fn verify(
    store: &impl Store,
    image: impl Fn() -> MetadataImage,
    request: &VerifyRequest,
) -> Result<Verified, TierError> {
    let topic = image().topic(&request.topic).cloned();
    let key = topic.filter(|it| it.partition(request.partition).is_some());
    let key = key.map(|it| it.key(request.partition));
    let key = key.ok_or_else(|| TierError::NotFound("there is no such partition".to_owned()))?;
    let (place, mut verified) = (image().tier_place(key), Verified::default());
    let committed = || image().tier(key).and_then(|it| it.manifest);
    let manifest = loop {
        let Some(stamp) = committed() else {
            return Ok(verified);
        };
        match store.get_manifest(&place, stamp).await {
            Ok(manifest) => break manifest,
            Err(error @ StoreError::Unavailable(_)) => return Err(error.into()),
            Err(error) if committed() != Some(stamp) => store.dismiss(&error),
            Err(error) => {
                verified.problems.push(error.to_string());
                return Ok(verified);
            }
        }
    };
    let (listing, live) = (Listing::of(store, &place).await?, manifest.keys(&place));
    let is_unlisted = |key: &&String| Stamp::of_key(key).is_some() && !live.contains(*key);
    verified.unlisted = listing.0.keys().filter(is_unlisted).count() as u64;
    let mut work_bytes = 0;
    for object in manifest.objects_from(Offset(request.from_offset)) {
        if work_bytes >= VERIFIED_BYTES_MAX {
            verified.next_offset = Some(object.base.0);
            break;
        }
        let mut checked = listing.check(&place, object);
        if checked.is_ok() && !request.quick {
            work_bytes += object.bytes.max(VERIFIED_BYTES_MAX / 1000);
            checked = read_whole(store, &place, object).await;
        }
        match checked {
            Ok(()) => {}
            Err(error @ StoreError::Unavailable(_)) => return Err(error.into()),
            // Retention has deleted the object in the meantime.
            Err(error) if image().tier(key).is_none_or(|it| it.start >= object.end) => {
                store.dismiss(&error);
                continue;
            }
            Err(error) => {
                let (first, last) = (object.base, object.end.plus(-1));
                verified
                    .problems
                    .push(format!("offsets {first} to {last}: {error}"));
            }
        }
        verified.objects += 1;
        verified.bytes += object.bytes;
    }
    Ok(verified)
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdoptRequest {
    pub cluster_id: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClaimRequest {}

#[derive(Debug, Serialize, Deserialize)]
pub struct Claimed {
    /// The stopped processes whose heartbeats were deleted.
    pub writers: usize,
    /// Those with uploads that the metadata lacks, as `TOPIC-N`.
    pub partitions: Vec<String>,
}
