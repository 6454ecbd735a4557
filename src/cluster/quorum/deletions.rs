//! The topics that the stored log has deleted. A deletion is durable here before the shards remove any file, so a stop
//! in between leaves folders that the next startup must distinguish from those of unknown topics.

use std::collections::BTreeSet;

use raft::prelude::EntryType;
use raft::{GetEntriesContext, Storage};

use super::Quorum;
use super::state::Proposal;
use crate::entries::{MetadataEntry, decode_entries};
use crate::records::MetadataRecord;
use crate::store::MetadataFiles;
use ringmain_base::TopicId;
use ringmain_base::compact::CollectCompact;

impl<F: MetadataFiles> Quorum<F> {
    /// The topics that were deleted since the last snapshot.
    pub fn deleted_topics(&self) -> BTreeSet<TopicId> {
        let (log, end) = (self.raft.store(), self.state().index + 1);
        let applied = log
            .first_index()
            .and_then(|first| log.entries(first, end, None, GetEntriesContext::empty(false)));
        applied
            .unwrap_or_default()
            .iter()
            .filter(|entry| entry.entry_type == EntryType::EntryNormal)
            .filter_map(|entry| postcard::from_bytes::<Proposal>(&entry.data).ok())
            .flat_map(|proposal| decode_entries(&proposal.entries).unwrap_or_default())
            .filter_map(|entry| match entry {
                MetadataEntry::Record(MetadataRecord::TopicDeleted { id }) => Some(id),
                _ => None,
            })
            // A proposal that was based on another image version had no effect.
            .filter(|id| self.image().topic_by_id(*id).is_none())
            .collect_compact()
    }
}
