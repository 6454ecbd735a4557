//! `tune profile`: measures what this machine does, and writes the settings that make a broker better here.
//!
//! Reading order: [`trials`] (the broker's own storage with one setting changed), [`choice`] (which value is
//! a gain), [`memory`] (how much the tail cache may take), and [`text`], which writes the file.
//!
//! Deliberately absent: settings whose gain nobody can measure here.

mod choice;
mod memory;
mod text;
mod trials;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;

use super::BrokerArgs;
use super::check::Plan;
use crate::cli::Failure;
use crate::cli::output::{is_watched, print_line};
use crate::cli::units::{parse_seconds, show_bytes};
use crate::cluster::directory_check::check_directory;
use crate::config::format_cores;
use crate::config::memory::ample_bytes;
use memory::Memory;
use text::Profile;
use trials::{Place, TRIED};

/// What the bench of the disk writes.
const BENCH_BYTES: u64 = 1 << 30;
/// What a fast disk may have written in a second of a trial.
const TRIAL_BYTES_PER_S: f64 = 6e9;

/// Benchmark this machine and write a profile of recommended broker settings.
#[derive(Debug, Args)]
#[command(after_help = "\
Takes about a minute and needs an idle machine. Checks for free space, then writes several
gigabytes of temporary files in the data directory. A benchmarked value is recommended only if it
beats the default by 10% in each of five rounds. The profile includes the reasons and measurements.

Examples:
  ringmain tune profile --data-dir /var/lib/ringmain --output profile.toml
  ringmain serve --data-dir /var/lib/ringmain --profile profile.toml")]
pub struct ProfileArgs {
    #[command(flatten)]
    broker: BrokerArgs,
    /// Output file
    #[arg(long, value_name = "FILE", default_value = "ringmain-profile.toml")]
    output: PathBuf,
    /// Test duration per value and round, after a warm-up of the same length
    #[arg(long, value_name = "SECONDS", default_value_t = 0.5, value_parser = parse_seconds)]
    seconds: f64,
}

pub fn run(args: ProfileArgs) -> Result<(), Failure> {
    let period = Duration::try_from_secs_f64(args.seconds)
        .ok()
        .filter(|period| (Duration::from_millis(10)..=Duration::from_secs(5)).contains(period))
        .ok_or_else(|| Failure::usage("--seconds: give a number from 0.01 to 5"))?;
    let plan = args.broker.plan()?;
    let dir = existing_dir(&plan, period)?;
    let bar = progress();
    let machine_figures = MachineFigures::measure(&dir, period, &bar)?;
    let mut profile = Profile {
        about: about(&plan, &machine_figures),
        ..Profile::default()
    };
    let place = Place {
        dir: &dir,
        core: plan.host.cores.first().copied().unwrap_or_default(),
        period,
    };
    for tried in &TRIED {
        bar.set_message(tried.key);
        let compared = trials::compare(&place, &plan.config, tried, || bar.inc(1));
        let default = (tried.default)(&plan.config);
        profile.add(tried, default, &compared.map_err(Failure::run)?);
    }
    bar.finish_and_clear();
    let default = plan.config.tail_cache_bytes as u64;
    match memory_of(&plan) {
        Ok(memory) => {
            let chosen = memory::tail_cache_bytes(memory, default);
            let rates = machine_figures.read_and_network();
            // More memory is of use only where files are slower than the network.
            let is_gain = rates.is_some_and(|(read, net)| read < net);
            if let Some(value) = chosen.filter(|_| is_gain) {
                let setting = text::tail_cache(value, default, memory.usable, rates);
                profile.settings.push(setting);
            }
        }
        Err(reason) => profile.left_out.push(format!(
            "ringmain.tail.cache.bytes stays {default}: {reason}"
        )),
    }
    save(&args.output, &profile)
}

fn save(path: &Path, profile: &Profile) -> Result<(), Failure> {
    std::fs::write(path, profile.text()).map_err(|error| {
        let path = path.display();
        Failure::run(format!(
            "cannot write {path}: {error}; give another --output"
        ))
    })?;
    for chosen in &profile.settings {
        let (key, value, default) = (chosen.key, chosen.value, chosen.default);
        print_line(&format!("{key} = {value} (was {default})"))?;
    }
    let path = path.display();
    print_line(&match profile.settings.is_empty() {
        true => format!("no setting gains anything here; {path} has the figures"),
        false => format!("{path} has the reasons; use it with `ringmain serve --profile {path}`"),
    })
}

/// The data directory, or the one that it will be made in.
fn existing_dir(plan: &Plan, period: Duration) -> Result<PathBuf, Failure> {
    check_directory(&plan.config.data_dir).map_err(Failure::run)?;
    let path = std::path::absolute(&plan.config.data_dir).map_err(Failure::run)?;
    let found = plan.data_dir.as_ref().map_err(Failure::run)?;
    // A warm-up is as long as what is measured.
    let wanted = BENCH_BYTES + (2.0 * period.as_secs_f64() * TRIAL_BYTES_PER_S) as u64;
    if found.free_bytes < wanted {
        return Err(Failure::run(format!(
            "{} has {} free, and the measurements write up to {}; give another --data-dir",
            path.display(),
            show_bytes(found.free_bytes),
            show_bytes(wanted)
        )));
    }
    let existing = path.ancestors().find(|it| it.is_dir());
    Ok(existing.unwrap_or(&path).to_owned())
}

fn progress() -> ProgressBar {
    if !is_watched() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(2 + trials::turns() as u64);
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} {msg}");
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// What `ringmain bench` says of disk and network.
struct MachineFigures {
    disk: Value,
    net: Value,
}

impl MachineFigures {
    fn measure(dir: &Path, period: Duration, bar: &ProgressBar) -> Result<Self, Failure> {
        let (dir, bytes) = (dir.to_string_lossy(), BENCH_BYTES.to_string());
        let seconds = period.as_secs_f64().to_string();
        bar.set_message("disk");
        let words = [
            "disk",
            "--data-dir",
            &dir,
            "--bytes",
            &bytes,
            "--seconds",
            &seconds,
        ];
        let disk = bench(&words)?;
        bar.inc(1);
        bar.set_message("network");
        let net = bench(&["net", "--seconds", &seconds])?;
        bar.inc(1);
        Ok(Self { disk, net })
    }

    /// MB/s that the disk reads, and that a connection takes.
    fn read_and_network(&self) -> Option<(f64, f64)> {
        let read = self.disk["sequential_read_megabytes_per_second"].as_f64()?;
        Some((read, self.net["megabytes_per_second"].as_f64()?))
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let number = |value: &Value| value.as_f64().unwrap_or_default();
        let flushed = self.disk["write_and_flush"]
            .as_array()
            .into_iter()
            .flatten();
        let flushed: Vec<String> = flushed
            .map(|row| {
                let size = show_bytes(row["write_bytes"].as_u64().unwrap_or_default());
                let ms = 1000.0 / number(&row["per_second"]).max(f64::MIN_POSITIVE);
                format!("{size} {ms:.2} ms")
            })
            .collect();
        lines.push(format!(
            "A write and its flush take: {}.",
            flushed.join(", ")
        ));
        let write = number(&self.disk["sequential_write_megabytes_per_second"]);
        let read = number(&self.disk["sequential_read_megabytes_per_second"]);
        lines.push(format!(
            "The disk writes {write:.0} MB/s and reads {read:.0} MB/s."
        ));
        let net = number(&self.net["megabytes_per_second"]);
        let trip = number(&self.net["round_trip_ms"]["p50"]);
        lines.push(format!(
            "TCP over loopback takes {net:.0} MB/s; a round trip lasts {trip:.3} ms."
        ));
        lines
    }
}

/// Runs `ringmain bench` in a process of its own: it binds its threads to cores.
fn bench(words: &[&str]) -> Result<Value, Failure> {
    let program = std::env::current_exe().map_err(Failure::run)?;
    let output = Command::new(program)
        .arg("bench")
        .args(words)
        .arg("--json")
        .output()
        .map_err(Failure::run)?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(Failure::run(reason.trim().trim_start_matches("ringmain: ")));
    }
    serde_json::from_slice(&output.stdout).map_err(Failure::run)
}

fn about(plan: &Plan, figures: &MachineFigures) -> Vec<String> {
    let mut about = vec![
        format!(
            "Measured by `ringmain tune profile` {} on {}, for cores {} and data in {}.",
            env!("CARGO_PKG_VERSION"),
            jiff::Timestamp::now().strftime("%F"),
            format_cores(&plan.host.cores),
            plan.config.data_dir.display()
        ),
        "`ringmain serve --profile FILE` uses it; what --config and the command line say goes before it."
            .to_owned(),
    ];
    about.extend(figures.lines());
    about
}

fn memory_of(plan: &Plan) -> Result<Memory, String> {
    let usable = plan.usable_bytes().map_err(|unseen| unseen.to_string())?;
    let cores = plan.shards.len() as u64;
    let of_a_core = ample_bytes(&plan.config.settings, plan.shards.len()) / cores;
    Ok(Memory {
        usable: plan.config.memory_bytes().unwrap_or(usable),
        cores,
        other_budgets: of_a_core.saturating_sub(plan.config.tail_cache_bytes as u64),
    })
}
