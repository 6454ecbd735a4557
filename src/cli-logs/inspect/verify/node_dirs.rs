//! Verifies a node with several data directories. One of them has the metadata, and the map from replicas to
//! directories.

use std::path::{Path, PathBuf};

use futures_lite::future::block_on;

use super::Verification;
use ringmain_base::{PartitionIndex, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::identity::{Identity, is_one_of_several, read_identity};
use ringmain_cluster::store::{RealFiles, read_image};
use ringmain_command::Failure;
use ringmain_engine::replica_manager::startup::sweep::is_folder_required;
use ringmain_io::read_only_disk::ReadingDisk;
use ringmain_placement::log_dirs::file::{self, KnownDir, StoredDirs};
use ringmain_storage::log_manager::PartitionKey;
use ringmain_storage::lost::durable_folders;

pub(super) struct NodeDirs {
    metadata_dir: PathBuf,
    image: Option<MetadataImage>,
    /// For the directories among the arguments, the stored paths are replaced by the given ones.
    stored: StoredDirs,
}

impl Verification {
    /// Reads the metadata and the map, if `dirs` have them.
    pub(super) fn find_node(&mut self, dirs: &[PathBuf]) -> Result<(), Failure> {
        let several = dirs.iter().filter(|dir| is_one_of_several(dir));
        let identities: Vec<(&PathBuf, Identity)> = several
            .filter_map(|dir| Some((dir, read_identity(dir).ok()??)))
            .collect();
        let mut with_metadata = identities
            .iter()
            .filter(|it| it.0.join("metadata").is_dir());
        let Some((metadata_dir, own)) = with_metadata.next() else {
            return Ok(());
        };
        let is_foreign =
            |it: &Identity| (it.node_id, &it.cluster_id) != (own.node_id, &own.cluster_id);
        if let Some((other, _)) = identities.iter().find(|it| is_foreign(&it.1)) {
            return Err(Failure::usage(format!(
                "{} and {} are of different nodes; verify one node's directories at a time",
                metadata_dir.display(),
                other.display()
            )));
        }
        let mut stored = file::read(&RealFiles, metadata_dir).unwrap_or_else(|problem| {
            self.add(&file::path_in(metadata_dir), None, problem, true);
            StoredDirs::default()
        });
        for known in &mut stored.directories {
            let is_it = |it: &&(&PathBuf, Identity)| match known.has_metadata {
                true => it.0 == *metadata_dir,
                false => it.1.directory_id == known.id,
            };
            match identities.iter().find(is_it) {
                Some((dir, _)) => known.path = dir.to_string_lossy().into_owned(),
                None => {
                    let what =
                        "this directory of the same node is not verified; add it to the command";
                    self.add(Path::new(&known.path), None, what, false);
                }
            }
        }
        self.node = Some(NodeDirs {
            metadata_dir: metadata_dir.to_path_buf(),
            // An unreadable image is reported when its own directory is verified.
            image: read_image(metadata_dir, &own.cluster_id).ok(),
            stored,
        });
        Ok(())
    }

    /// Returns the node's metadata image, for a directory without metadata of its own.
    pub(super) fn metadata_elsewhere(&mut self, dir: &Path) -> Option<MetadataImage> {
        if self.node.is_none() {
            let what = "the node's metadata is in another of its directories; add that to the command, so that missing and unknown partitions are found too";
            self.add(dir, None, what, false);
        }
        self.node.as_ref()?.image.clone()
    }

    /// Reports a stray folder of a replica that belongs in the directory `home`.
    pub(super) fn misplaced(
        &mut self,
        folder: &Path,
        home: &Path,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) {
        let key = PartitionKey {
            topic_id,
            partition,
        };
        let image = self.node.as_ref().and_then(|it| it.image.as_ref());
        let was_moved = !home.join(folder.file_name().unwrap_or_default()).exists()
            && image.is_none_or(|image| {
                let durable = block_on(durable_folders(&ReadingDisk, home));
                is_folder_required(image, key, durable.as_ref())
            });
        let advice = match was_moved {
            true => "its folder is missing there, so move this one back",
            false => "the next start puts this folder aside as an old copy",
        };
        let what = format!("this replica lies in {}; {advice}", home.display());
        self.add(folder, None, what, was_moved);
    }

    /// The path of the replica's directory, unless that is `dir`.
    pub(super) fn home_elsewhere(
        &self,
        dir: &Path,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> Option<String> {
        let node = self.node.as_ref().filter(|_| is_one_of_several(dir))?;
        let home = node.stored.replicas.get(PartitionKey {
            topic_id,
            partition,
        })?;
        let home: &KnownDir = node.stored.directories.get(usize::from(home.0))?;
        let is_here =
            Path::new(&home.path) == dir || (home.has_metadata && node.metadata_dir == dir);
        (!is_here).then(|| home.path.clone())
    }
}
