//! Released items of `cluster` that the broker no longer uses.

use std::fs::File;
use std::path::{Path, PathBuf};

use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::balance::{Advice, CoreLoad, even_out};
use ringmain_cluster::identity::{
    DataDirectoryError, Identity, lock_for_node, read_identity, write_identity,
};
use ringmain_cluster::store::RealFiles;

/// The moves that are worth it, each for the load as it is after the ones before.
#[deprecated(note = "it knows nothing of core pools; a broker balances its cores by itself")]
pub fn plan<Partition: Copy>(cores: Vec<CoreLoad<Partition>>) -> Vec<Advice<Partition>> {
    even_out(cores, |_, _| true)
}

/// A data directory that this process holds, until the value is dropped.
#[deprecated(
    note = "makes a directory of format 1; use `read_identity`, or let a broker make the directory"
)]
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    identity: Identity,
    /// Its lock goes with the open file, however the process ends.
    _lock: File,
}

impl DataDirectory {
    /// Creates the directory where it is missing, locks it, and reads who lives there; at the
    /// first start that is `node_id`, in a new cluster. Blocks.
    ///
    /// Another broker's directory, or one whose identity or metadata is lost, is refused unchanged.
    pub fn open(path: &Path, node_id: NodeId) -> Result<Self, DataDirectoryError> {
        let lock = lock_for_node(path, node_id)?;
        let identity = match read_identity(path)? {
            Some(identity) => identity,
            None => {
                // Kafka makes and prints all of its UUIDs as it does topic ids.
                let identity = Identity {
                    node_id,
                    cluster_id: TopicId::random().to_string(),
                    directory_id: TopicId::random().to_string(),
                };
                write_identity(&RealFiles, path, &identity, 1)?;
                identity
            }
        };
        Ok(Self {
            path: path.to_owned(),
            identity,
            _lock: lock,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_identity_is_made_once_and_kept() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("not/there/yet");
        let first = DataDirectory::open(&path, NodeId(7)).unwrap();
        let identity = first.identity().clone();
        assert_eq!(identity.node_id, NodeId(7));
        assert_ne!(identity.cluster_id, identity.directory_id);
        drop(first);
        let second = DataDirectory::open(&path, NodeId(7)).unwrap();
        assert_eq!(second.identity(), &identity);
    }
}
