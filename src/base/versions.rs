//! Version negotiation, which lets nodes of different releases run together.
//!
//! A release that changes a message between nodes raises the maximum of [`PEER_PROTOCOL`], and encodes by each
//! connection's version. One that adds a kind or a field of metadata entries raises the maximum of
//! [`METADATA_LEVELS`], and names that level in `MetadataEntry::level`. The first such entry raises the cluster's level,
//! or is refused while a node lacks it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The protocol versions of controller and inter-broker connections.
///
/// - Version 4 is the highest that release 0.3.0 speaks.
/// - In version 5, a controller also sends on connections that a broker has opened.
/// - In version 6, a replica requests the records of a missing segment from its peers, and a coordinator asks a leader
///   where its log ended.
pub const PEER_PROTOCOL: VersionRange = VersionRange { min: 4, max: 6 };
/// A cluster stays at its level until a change needs a higher one, so that its nodes can be downgraded. Level 2 adds
/// cluster links, tiered storage and share groups. Level 3 adds delegation tokens and client metrics subscriptions.
/// Level 4 adds automatic moves and Streams groups. Level 5 adds mirrors that `link reverse` makes in place.
pub const METADATA_LEVELS: VersionRange = VersionRange { min: 1, max: 5 };
/// A release below this level would drop the records of share groups when it rewrites `__consumer_offsets`.
pub const SHARE_LEVEL: u16 = 2;
/// Likewise for Streams groups.
pub const STREAMS_LEVEL: u16 = 4;
/// The level of metadata that records no level.
pub const FIRST_METADATA_LEVEL: u16 = 1;

/// Inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRange {
    pub min: u16,
    pub max: u16,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "it speaks peer protocol version {theirs} and this node version {ours}; upgrade the older node, one release at a time"
)]
pub struct NoCommonVersion {
    ours: VersionRange,
    theirs: VersionRange,
}

impl VersionRange {
    pub fn contains(self, version: u16) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// The highest version in both ranges.
    pub fn negotiate(self, theirs: Self) -> Result<u16, NoCommonVersion> {
        Some(self.max.min(theirs.max))
            .filter(|it| *it >= self.min.max(theirs.min))
            .ok_or(NoCommonVersion { ours: self, theirs })
    }

    /// The minimum, then the maximum, big-endian.
    pub fn to_bytes(self) -> [u8; 4] {
        let ([a, b], [c, d]) = (self.min.to_be_bytes(), self.max.to_be_bytes());
        [a, b, c, d]
    }

    pub fn from_bytes([a, b, c, d]: [u8; 4]) -> Self {
        Self {
            min: u16::from_be_bytes([a, b]),
            max: u16::from_be_bytes([c, d]),
        }
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// For a stored registration that names no levels.
impl Default for VersionRange {
    fn default() -> Self {
        Self {
            min: FIRST_METADATA_LEVEL,
            max: FIRST_METADATA_LEVEL,
        }
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "{}", self.min),
            false => write!(f, "{} to {}", self.min, self.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_choose_the_highest_common_version() {
        let ours = VersionRange { min: 2, max: 4 };
        for (min, max, expected) in [
            (1, 1, None),
            (1, 2, Some(2)),
            (3, 3, Some(3)),
            (1, 300, Some(4)),
            (5, 6, None),
            (4, 2, None),
        ] {
            let theirs = VersionRange::from_bytes(VersionRange { min, max }.to_bytes());
            assert_eq!(ours.negotiate(theirs).ok(), expected, "{theirs}");
            assert_eq!(theirs.negotiate(ours).ok(), expected, "{theirs}");
        }
    }
}
