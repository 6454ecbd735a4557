//! `tune profile`: tries settings on scratch brokers, and writes those that improved performance to a file.
//!
//! Reading order: [`goal`] (loads and values), [`trials`] (the order of the runs), [`choice`] (gain or noise), [`busy`]
//! (disturbances), and [`text`].
//!
//! Deliberately absent: values that would be calculated rather than measured, such as cache sizes.

mod busy;
mod choice;
mod goal;
mod text;
mod trials;

#[cfg(test)]
mod tests;

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;

use super::check::Plan;
use super::topology::without;
use crate::bench::scratch::ScratchBroker;
use busy::Disturbance;
pub(crate) use goal::Goal;
use goal::{Candidate, Figure, Load};
use ringmain_base::compact::SortCompact;
use ringmain_base::units::show_bytes;
use ringmain_client::error::io_reason;
use ringmain_cluster::directory_check::{check_directory, check_further_directory};
use ringmain_cluster::identity::is_one_of_several;
use ringmain_command::Failure;
use ringmain_config::Entries;
use ringmain_config::cores::core_list;
use ringmain_config::io::IO_BACKEND;
use ringmain_config::memory::COMMIT_LOG;
use ringmain_io::{backend, features};
use text::Profile;

/// Each run first initializes its commit logs, so they are smaller than the default unless their size is set.
const COMMIT_LOG_BYTES_MAX: u64 = 64 << 20;

/// What a fast disk writes in a second at full load.
const WRITTEN_BYTES_PER_S: f64 = 3e9;

/// The prefixes of the settings that scratch brokers inherit from the configuration: those of the data path.
const INHERITED: [&str; 10] = [
    "ringmain.backlog.",
    "ringmain.commit.",
    "ringmain.core.",
    "ringmain.direct.",
    "ringmain.io.",
    "ringmain.memory.",
    "ringmain.network.",
    "ringmain.placement.connections.",
    "ringmain.poll.",
    "ringmain.tail.",
];

/// Measures, and writes the profile to `output`. `progress` creates a bar for the given number of runs.
pub fn run(
    plan: &Plan,
    goal: Goal,
    seconds: f64,
    output: &Path,
    warn: fn(&str),
    progress: fn(usize) -> ProgressBar,
) -> Result<Profile, Failure> {
    let mut bench = Bench::new(plan, goal, seconds)?;
    let unwritable = |error: io::Error| {
        let (path, reason) = (output.display(), io_reason(&error));
        Failure::run(format!(
            "cannot write {path}: {reason}; give another --output"
        ))
    };
    check_writable(output).map_err(unwritable)?;
    let mut warnings = bench.warnings(plan);
    warnings.iter().for_each(|it| warn(it));

    let candidates = goal.candidates(&plan.config);
    let figures: Vec<Figure> = bench
        .loads
        .iter()
        .flat_map(|it| it.figures.clone())
        .collect();
    let bar = progress(trials::runs_max(&candidates));
    let outcome = trials::run(&candidates, &figures, |changes| {
        bar.inc(1);
        bench.measure(changes)
    });
    bar.finish_and_clear();
    let outcome = outcome?;

    let printed_count = warnings.len();
    warnings.extend(bench.disturbance.warning());
    let overridden = outcome
        .recommended
        .iter()
        .filter(|it| plan.configured.contains_key(it.key));
    warnings.extend(overridden.map(|it| {
        format!(
            "the configuration file sets {}, which overrides a profile; change it there",
            it.key
        )
    }));
    warnings[printed_count..].iter().for_each(|it| warn(it));
    let profile = Profile {
        goal,
        directory: plan.directories[0].path.display().to_string(),
        base_settings: bench
            .settings
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect(),
        loads: bench.loads.into_iter().map(|it| it.command).collect(),
        cores: bench.cores,
        generator_cores: bench.generator_cores,
        warnings,
        outcome,
    };
    fs::write(output, profile.file()).map_err(unwritable)?;
    Ok(profile)
}

/// Checks before the measurements that the file is writable, without changing it.
fn check_writable(path: &Path) -> io::Result<()> {
    let is_new = path.symlink_metadata().is_err();
    OpenOptions::new().append(true).create(true).open(path)?;
    if is_new {
        fs::remove_file(path)
    } else {
        Ok(())
    }
}

/// Runs the loads of a goal on scratch brokers.
struct Bench {
    /// The first data directory, or the one that it will be created in.
    parent: PathBuf,
    cores: Vec<usize>,
    generator_cores: Vec<usize>,
    settings: Entries,
    loads: Vec<Load>,
    disturbance: Disturbance,
}

impl Bench {
    fn new(plan: &Plan, goal: Goal, seconds: f64) -> Result<Self, Failure> {
        // Under a CPU quota there are fewer shards than cores.
        let cores: Vec<usize> = plan
            .host
            .cores
            .iter()
            .copied()
            .take(plan.shards.len())
            .collect();
        let allowed = features::allowed_cores();
        let spare = without(&allowed, &cores);
        let mut settings = plan.configured.clone();
        // Set the backend explicitly, so that the profile names it.
        let backend = plan.config.io.backend.unwrap_or_else(backend::current);
        settings.insert(IO_BACKEND.to_owned(), backend.to_string());
        settings.retain(|key, _| INHERITED.iter().any(|start| key.starts_with(start)));
        let log_bytes = match settings.contains_key(COMMIT_LOG) {
            true => plan.config.commit_log_bytes,
            false => plan.config.commit_log_bytes.min(COMMIT_LOG_BYTES_MAX),
        };
        settings.insert(COMMIT_LOG.to_owned(), log_bytes.to_string());
        let mut loads = goal.loads(cores.len());
        for load in &mut loads {
            load.command += &format!(" --seconds {seconds} --warm-up-seconds {seconds}");
        }
        let written_bytes = match goal {
            Goal::Latency => 0.0,
            Goal::Throughput => 2.0 * seconds * loads.len() as f64 * WRITTEN_BYTES_PER_S,
        };
        // The broker reserves as much free space as its commit logs take.
        let logs_bytes = log_bytes.saturating_mul(2 * cores.len() as u64);
        let wanted_bytes = logs_bytes.saturating_add((1 << 30) + written_bytes as u64);
        Ok(Self {
            parent: scratch_parent(plan, wanted_bytes)?,
            generator_cores: if spare.is_empty() {
                cores.clone()
            } else {
                spare
            },
            cores,
            settings,
            loads,
            disturbance: Disturbance::default(),
        })
    }

    fn warnings(&self, plan: &Plan) -> Vec<String> {
        let mut used = [&self.cores[..], &self.generator_cores].concat();
        used.sort_compact();
        used.dedup();
        let mut warnings = Vec::from_iter(busy::before_start(&used));
        if self.generator_cores == self.cores {
            warnings.push(format!(
                "the load generator shares {} with the broker, which distorts the results; leave it a core with --cores",
                core_list(&self.cores)
            ));
        }
        if let [first, _, ..] = &plan.directories[..] {
            warnings.push(format!(
                "only the disk of {} is measured",
                first.path.display()
            ));
        }
        warnings
    }

    fn measure(&mut self, changes: &[Candidate]) -> Result<Vec<f64>, Failure> {
        let mut settings = self.settings.clone();
        settings.extend(
            changes
                .iter()
                .map(|it| (it.key.to_owned(), it.value.to_string())),
        );
        let broker = ScratchBroker::start(&self.parent, &self.cores, &Vec::from_iter(settings))?;
        let mut values = Vec::new();
        for load in &self.loads {
            let words: Vec<&str> = load.command.split(' ').collect();
            let report = broker.bench(&self.generator_cores, &words)?;
            self.disturbance.add(&report);
            for Figure { name, pointer, .. } in &load.figures {
                let value = report.pointer(pointer).and_then(|it| it.as_f64());
                values.push(value.ok_or_else(|| {
                    Failure::run(format!(
                        "a run gave no figure for {name}; give more --seconds"
                    ))
                })?);
            }
        }
        Ok(values)
    }
}

fn scratch_parent(plan: &Plan, wanted_bytes: u64) -> Result<PathBuf, Failure> {
    let directory = &plan.directories[0];
    let checked = match is_one_of_several(&directory.path) {
        true => check_further_directory(&directory.path),
        false => check_directory(&directory.path),
    };
    checked.map_err(Failure::run)?;
    let path = std::path::absolute(&directory.path).map_err(Failure::run)?;
    let free_bytes = directory.seen.as_ref().map_err(Failure::run)?.free_bytes;
    if free_bytes < wanted_bytes {
        return Err(Failure::run(format!(
            "{} has {} free, and a run writes up to {}; give another --data-dir or fewer --seconds",
            path.display(),
            show_bytes(free_bytes),
            show_bytes(wanted_bytes)
        )));
    }
    let existing = path.ancestors().find(|it| it.is_dir());
    Ok(existing.unwrap_or(&path).to_owned())
}
