//! `ringmain tune`: checks whether this machine lets a broker perform at its best.
//!
//! Reading order: [`check`] (reads the machine for each of the [`points`]), the modules that evaluate what was read
//! ([`process`], [`system`], [`topology`], [`disk`], [`network`]) into a [`finding`], [`apply`] (makes the changes),
//! and [`machine`], which reads and writes the files. [`profile`] measures which broker settings suit the machine.
//! [`report`] summarizes the findings, and [`sizing`] fits the defaults to the host. [`host_report`] has the findings
//! for bug reports.
//!
//! Deliberately absent: checks of settings with no known effect on this broker.

pub(crate) mod apply;
pub(crate) mod check;
mod disk;
mod finding;
pub(crate) mod host_report;
pub(crate) mod machine;
mod network;
mod points;
mod process;
pub(crate) mod profile;
mod report;
pub(crate) mod sizing;
mod system;
mod topology;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

use check::{Directory, Plan};
pub(crate) use report::Report;
use ringmain_cluster::quorum::is_single_node;
use ringmain_command::{Failure, one_line};
use ringmain_config::{BrokerConfig, Overrides};
use ringmain_io::backend;
use ringmain_node::check_apart;
use sizing::Host;

/// Determines how a broker would run on this machine. `data_dirs` and `cores` override its configuration file.
pub(crate) fn plan(
    config: Option<PathBuf>,
    data_dirs: Vec<PathBuf>,
    cores: Option<String>,
    warn: fn(&str),
) -> Result<Plan, Failure> {
    let overrides = Overrides {
        config,
        data_dir: data_dirs.first().cloned(),
        cores,
        ..Overrides::default()
    };
    let (config, _) = BrokerConfig::load_with(overrides, &Default::default(), is_single_node)
        .map_err(one_line)?;
    plan_of(config, data_dirs, warn)
}

/// Like [`plan`], for an already loaded configuration.
pub(crate) fn plan_of(
    mut config: BrokerConfig,
    data_dirs: Vec<PathBuf>,
    warn: fn(&str),
) -> Result<Plan, Failure> {
    if data_dirs.len() > 1 {
        // The broker sizes its commit logs based on all data directories.
        let texts: Vec<_> = data_dirs.iter().map(|it| it.to_string_lossy()).collect();
        config
            .settings
            .static_entries
            .insert("log.dirs".to_owned(), texts.join(","));
    }
    let paths = match data_dirs.is_empty() {
        true => config.log_dirs(),
        false => data_dirs,
    };
    let directories = directories(paths, warn)?;
    let host = Host::inspect(&config)?;
    let fitted = host.fit(&config)?;
    Ok(Plan {
        host,
        directories,
        io_uring: backend::probe_for(fitted.shards.len()),
        shards: fitted.shards,
        config: fitted.config,
        configured: config.settings.static_entries,
    })
}

fn directories(paths: Vec<PathBuf>, warn: fn(&str)) -> Result<Vec<Directory>, Failure> {
    check_apart(&paths).map_err(Failure::usage)?;
    for path in &paths {
        let shown = path.display();
        if path.exists() && !path.is_dir() {
            return Err(Failure::usage(format!(
                "{shown} is not a directory; give the broker's data directory"
            )));
        }
        if !path.exists() && path.to_string_lossy().contains(',') {
            warn(&format!(
                "{shown} is taken as one directory; for several, repeat --data-dir"
            ));
        }
    }
    Ok(paths.into_iter().map(Directory::inspect).collect())
}
