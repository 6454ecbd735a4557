//! The kernel interfaces: the executor, and the disk trait with its real and simulated implementations. Also the one C
//! library that is loaded at run time, [`gssapi`].
//!
//! No other crate uses glommio.

pub mod allocator;
pub mod backend;
pub mod ballast;
pub mod bench_disk;
pub mod block_device;
pub mod blocks;
pub mod cgroup;
pub mod device;
pub mod disk;
pub mod error;
pub mod executor;
pub mod features;
pub mod folders;
pub mod future_set;
pub mod gssapi;
pub mod local;
pub mod memlock;
pub mod mounts;
pub mod network_interface;
pub mod open_files;
pub mod pipe;
pub mod priority;
pub mod probe;
pub mod read_only_disk;
pub mod real_disk;
pub mod ring;
pub mod scheduler;
pub mod shard_disk;
pub mod shortage;
#[cfg(feature = "testing")]
pub mod sim;
pub mod sim_disk;
pub mod sim_executor;
pub mod socket;
pub mod splice;
pub mod tasks;
mod thread_pool;
pub mod tokio_runtime;
pub mod topology;
mod transfer;
pub mod workers;

/// A directory beside the test's executable, since the system's temporary one may lack direct I/O.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn test_dir() -> tempfile::TempDir {
    let executable = std::env::current_exe().unwrap();
    tempfile::tempdir_in(executable.parent().unwrap()).unwrap()
}
