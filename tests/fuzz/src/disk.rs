//! A data directory on the simulated disk.

use std::path::Path;

use futures_lite::future::block_on;
use ringmain::base::ShardId;
use ringmain::io::disk::Disk;
use ringmain::io::sim_disk::SimDisk;
use ringmain::storage::checkpoint::{self, CoreCheckpoint, core_dir};

pub fn data_dir() -> &'static Path {
    Path::new("/data")
}

pub fn disk_with(files: impl IntoIterator<Item = (impl AsRef<Path>, Vec<u8>)>) -> SimDisk {
    let disk = SimDisk::new(1);
    block_on(async {
        disk.create_dir_all(data_dir()).await?;
        for (path, bytes) in files {
            let path = path.as_ref();
            disk.create_dir_all(path.parent().unwrap()).await?;
            disk.write_file(path, &bytes).await?;
        }
        std::io::Result::Ok(())
    })
    .unwrap();
    disk
}

/// The file that the broker writes for a checkpoint.
pub fn checkpoint_file(checkpoint: &CoreCheckpoint) -> Vec<u8> {
    let (disk, dir) = (SimDisk::new(1), core_dir(data_dir(), ShardId(0)));
    block_on(async {
        disk.create_dir_all(&dir).await?;
        checkpoint::write(&disk, data_dir(), ShardId(0), checkpoint).await?;
        disk.read_file(&dir.join("checkpoint")).await
    })
    .unwrap()
}
