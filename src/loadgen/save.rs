//! `--save`: stores a measured limit in a node's data directory, for the console.

use std::path::Path;

use super::limit::{DiskLimit, NetworkLimit, NetworkSource};
use ringmain_base::TimestampMs;
use ringmain_cluster::identity::read_identity;
use ringmain_command::{Failure, print_notice};
use ringmain_status::stats::limits::{Limit, Resource, Source};

/// Call it before measuring, so that a wrong directory fails at once.
pub fn check_data_dir(dir: &Path) -> Result<(), Failure> {
    match read_identity(dir).map_err(Failure::run)? {
        Some(_) => Ok(()),
        None => Err(Failure::usage(format!(
            "--save: {} is not a node's data directory; give the --data-dir of a node that has started at least once",
            dir.display()
        ))),
    }
}

/// Saves the sustained write rate.
pub fn disk(limit: &DiskLimit, dir: &Path) -> Result<(), Failure> {
    save(Resource::Disk, limit.sustained_write, Source::Sweep, dir)
}

/// Saves the limit only if it was measured against a second host, and returns whether it was. A node detects its link
/// speed by itself.
pub fn network(limit: &NetworkLimit, dir: &Path) -> Result<bool, Failure> {
    if limit.source != NetworkSource::SecondHost {
        print_notice(&format!(
            "warning: no network limit is saved, because {} is not a measurement of the NIC; run `ringmain bench net --serve` on a second host, and here `{}`",
            limit.label(),
            Resource::Network.command(&dir.to_string_lossy())
        ));
        return Ok(false);
    }
    let rate = limit.send.max(limit.receive);
    save(Resource::Network, rate, Source::SecondHost, dir).map(|()| true)
}

fn save(resource: Resource, megabytes: f64, source: Source, dir: &Path) -> Result<(), Failure> {
    let path = resource.path(dir);
    if megabytes <= 0.0 {
        return Err(Failure::run(
            "--save: nothing was transferred; give more --bytes or --seconds",
        ));
    }
    let limit = Limit {
        bytes_per_second: (megabytes * 1e6).ceil(),
        measured_at_ms: Some(TimestampMs::now().0),
        source: Some(source),
    };
    resource.save(dir, limit).map_err(|error| {
        Failure::run(format!(
            "cannot save {megabytes:.0} MB/s in {}: {error}; run this as a user who can write there",
            path.display()
        ))
    })?;
    print_notice(&format!("saved {megabytes:.0} MB/s in {}", path.display()));
    Ok(())
}
