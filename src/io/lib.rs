//! What touches the kernel: the disk trait with its real and simulated forms, the executor.
//!
//! Nothing above this module names glommio.

pub(crate) mod backend;
pub(crate) mod ballast;
pub mod bench_disk;
pub mod blocks;
pub(crate) mod cgroup;
pub(crate) mod device;
pub mod disk;
pub(crate) mod error;
pub mod executor;
pub(crate) mod features;
pub(crate) mod folders;
pub(crate) mod future_set;
pub(crate) mod link;
pub mod local;
pub(crate) mod memlock;
pub(crate) mod mounts;
pub mod open_files;
pub mod pace;
pub mod pipe;
pub mod probe;
pub mod reading_disk;
pub mod real_disk;
pub mod ring;
pub(crate) mod runtime;
pub mod sim_disk;
pub mod sim_executor;
pub mod socket;
pub mod splice;
mod thread_pool;
pub(crate) mod topology;
pub(crate) mod workers;

/// A directory beside the test's executable, since the system's temporary one may lack direct I/O.
#[cfg(test)]
pub(crate) fn test_dir() -> tempfile::TempDir {
    let executable = std::env::current_exe().unwrap();
    tempfile::tempdir_in(executable.parent().unwrap()).unwrap()
}
