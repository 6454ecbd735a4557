//! `--save`: leaves a measured limit in a node's data directory, for the console.

use std::path::Path;

use super::report::Report;
use crate::admin::stats::limits::{Limit, Resource};
use crate::base::TimestampMs;
use crate::cli::Failure;
use crate::cli::output::tell;
use crate::cluster::identity::read_identity;

/// Call it before measuring, so that a wrong directory fails at once.
pub(super) fn check_data_dir(dir: &Path) -> Result<(), Failure> {
    match read_identity(dir).map_err(Failure::run)? {
        Some(_) => Ok(()),
        None => Err(Failure::usage(format!(
            "--save: {} is not a node's data directory; give the --data-dir of a node that has started at least once",
            dir.display()
        ))),
    }
}

/// In MB/s: the disk's sequential writes, or the faster way to send.
pub(super) fn limit(resource: Resource, report: &Report) -> Option<f64> {
    match resource {
        Resource::Disk => report.number("/sequential_write_megabytes_per_second"),
        Resource::Network => {
            let copied = report.number("/megabytes_per_second")?;
            Some(copied.max(report.number("/zero_copy_megabytes_per_second")?))
        }
    }
}

pub(super) fn save(resource: Resource, report: &Report, dir: &Path) -> Result<(), Failure> {
    let path = resource.path(dir);
    let megabytes = limit(resource, report).filter(|rate| *rate > 0.0);
    let megabytes = megabytes.ok_or_else(|| {
        Failure::run("--save: nothing was transferred; give more --bytes or --seconds")
    })?;
    let limit = Limit {
        bytes_per_second: (megabytes * 1e6).ceil(),
        measured_at_ms: Some(TimestampMs::now().0),
    };
    resource.save(dir, limit).map_err(|error| {
        Failure::run(format!(
            "cannot save {megabytes:.0} MB/s in {}: {error}; run this as a user who can write there",
            path.display()
        ))
    })?;
    tell(&format!("saved {megabytes:.0} MB/s in {}", path.display()));
    Ok(())
}
