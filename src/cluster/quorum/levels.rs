//! The cluster's metadata level: when it rises, and which nodes it excludes.

use super::{Quorum, QuorumError};
use crate::entries::MetadataEntry;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::versions::VersionRange;

impl<F: MetadataFiles> Quorum<F> {
    /// A higher level that all registered nodes support, including stopped ones. `None` while a voter has yet to
    /// register.
    pub(crate) fn next_metadata_level(&self) -> Option<u16> {
        let (image, membership) = (self.image(), &self.state().membership);
        let voters = membership.voters.iter().filter_map(|id| self.node_of(*id));
        let mut nodes = voters.chain(image.nodes());
        nodes.try_fold(self.settings.cluster.metadata_levels.max, |level, node| {
            Some(level.min(image.registration(node)?.metadata_levels.max))
                .filter(|it| *it > image.metadata_level())
        })
    }

    /// The level that `entries` may use: the cluster's, or one that they set and all nodes support.
    pub(super) fn metadata_level_with(&self, entries: &[MetadataEntry]) -> u16 {
        let raised = entries.iter().filter_map(|entry| match entry {
            MetadataEntry::MetadataLevelSet(level) => {
                Some(*level).filter(|it| self.next_metadata_level() >= Some(*it))
            }
            _ => None,
        });
        raised.fold(self.image().metadata_level(), u16::max)
    }

    /// Stops this node before it receives entries that it cannot read.
    pub(super) fn require_level(&self, level: u16) -> Result<(), QuorumError> {
        let problem = level_problem(
            self.settings.node,
            self.settings.cluster.metadata_levels,
            level,
        );
        problem.map_or(Ok(()), |reason| Err(QuorumError::Refused(reason)))
    }
}

pub(super) fn level_problem(node: NodeId, supported: VersionRange, level: u16) -> Option<String> {
    let advice = match level > supported.max {
        true => "run a newer release on that node",
        false => "first run a release in between on all nodes",
    };
    (!supported.contains(level)).then(|| format!("the cluster has metadata level {level}, but node {node} supports level {supported}; {advice}"))
}
