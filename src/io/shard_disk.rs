//! The disk of a shard: the kernel's, or in builds for tests also a simulated one.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::device::Device;

#[cfg(not(feature = "testing"))]
pub type ShardDisk = super::real_disk::RealDisk;
#[cfg(feature = "testing")]
pub type ShardDisk = super::sim::AnyDisk;

/// For all I/O in a data directory.
#[cfg(not(feature = "testing"))]
pub fn at(_: &Path, device: Option<Arc<Device>>) -> ShardDisk {
    ShardDisk::on(device)
}

#[cfg(feature = "testing")]
pub fn at(path: &Path, device: Option<Arc<Device>>) -> ShardDisk {
    ShardDisk::at(path, device)
}

/// Runs a blocking call of the disk's [ballast](super::ballast). A simulated disk has none, and returns the default.
pub async fn resize_ballast<T: Default + Send + 'static>(
    disk: &ShardDisk,
    resize: impl Fn() -> io::Result<T> + Send + Sync + 'static,
) -> io::Result<T> {
    #[cfg(feature = "testing")]
    let Some(disk) = disk.real() else {
        return Ok(T::default());
    };
    disk.run_blocking(resize).await
}
