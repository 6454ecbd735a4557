//! `bench disk`: what the device under a data directory does with the calls that the storage makes.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget};
use serde_json::{Value, json};

use super::produce::seconds;
use super::report::Report;
use super::{OutputArgs, save};
use crate::admin::stats::limits::Resource;
use crate::base::limits::DISK_BLOCK_BYTES;
use crate::cli::Failure;
use crate::cli::units::{parse_bytes, show_bytes};
use crate::cluster::directory_check::check_directory;
use crate::io::bench_disk::{
    DEPTH_MAX, DiskFigures, DiskPlan, PIECE_BYTES_MAX, Pieces, Transfer, WHOLE_FILE, measure,
    open_unnamed,
};

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Uses a temporary file. The fsync test overwrites existing blocks; appending would be slower,
because the file size must be synced too.

Examples:
  ringmain bench disk --data-dir /var/lib/ringmain
  ringmain bench disk --data-dir /var/lib/ringmain --save   # for the console
  ringmain bench disk --block-bytes 16KiB,128KiB --depth 1,4,16,64
  ringmain bench disk --data-dir . --bytes 8GiB --seconds 10 --json")]
pub struct DiskArgs {
    /// Existing directory on the disk to measure.
    #[arg(long, value_name = "DIR", default_value = ".")]
    data_dir: PathBuf,
    /// Bytes to write and read in the sequential test.
    #[arg(long, default_value = "2GiB", value_parser = parse_bytes)]
    bytes: u64,
    /// I/O sizes to test at each queue depth: powers of two from 4KiB to 4MiB.
    #[arg(
        long,
        value_name = "BYTES",
        value_delimiter = ',',
        default_value = "4KiB,64KiB,1MiB"
    )]
    #[arg(value_parser = parse_block_bytes)]
    block_bytes: Vec<usize>,
    /// Queue depths to test with each I/O size.
    #[arg(
        long,
        value_name = "NUMBER",
        value_delimiter = ',',
        default_value = "1,16"
    )]
    #[arg(value_parser = parse_depth)]
    depth: Vec<usize>,
    /// Duration of each fsync test and of each combination of size and depth.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    seconds: f64,
    /// CPU core to run on [default: the first available core].
    #[arg(long)]
    core: Option<usize>,
    /// Save the sequential write rate in --data-dir, where the node's console finds it.
    #[arg(long)]
    save: bool,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

fn parse_block_bytes(text: &str) -> Result<usize, String> {
    parse_bytes(text)?
        .try_into()
        .ok()
        .filter(|bytes| (DISK_BLOCK_BYTES..=PIECE_BYTES_MAX).contains(bytes))
        .filter(|bytes| bytes.is_power_of_two())
        .ok_or_else(|| "give a power of two from 4KiB to 4MiB".to_owned())
}

fn parse_depth(text: &str) -> Result<usize, String> {
    let depth = text.parse().ok();
    depth
        .filter(|depth| (1..=DEPTH_MAX).contains(depth))
        .ok_or_else(|| format!("give a number from 1 to {DEPTH_MAX}"))
}

pub fn run(args: &DiskArgs) -> Result<Report, Failure> {
    if args.save {
        save::check_data_dir(&args.data_dir)?;
    }
    let figures = find_limits(args)?;
    let title = format!(
        "disk: {} of direct I/O in {}",
        show_bytes(args.bytes),
        args.data_dir.display(),
    );
    let mut report = Report::new("disk", title);
    add_whole_file(&mut report, &figures);
    add_flushed(&mut report, &figures);
    add_by_pieces(&mut report, &figures);
    if args.save {
        save::save(Resource::Disk, &report, &args.data_dir)?;
    }
    Ok(report)
}

/// Measures, with a progress line.
pub(super) fn find_limits(args: &DiskArgs) -> Result<DiskFigures, Failure> {
    if args.bytes > 1 << 44 {
        return Err(Failure::usage("--bytes: give at most 16TiB"));
    }
    if open_unnamed(&args.data_dir).is_err() {
        // The measurement will need a directory entry.
        check_directory(&args.data_dir).map_err(Failure::run)?;
    }
    let pieces = args.block_bytes.iter().flat_map(|piece_bytes| {
        args.depth.iter().map(|depth| Pieces {
            piece_bytes: *piece_bytes,
            depth: *depth,
        })
    });
    let plan = DiskPlan {
        pieces: pieces.collect(),
        dir: args.data_dir.clone(),
        sequential_bytes: args.bytes,
        time_per_size: seconds(args.seconds, "seconds")?.max(Duration::from_millis(1)),
        core: args.core.unwrap_or_else(|| super::net::own_cores()[0]),
    };
    let target = if std::io::stderr().is_terminal() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    };
    let bar = ProgressBar::with_draw_target(Some(100), target);
    let shown = bar.clone();
    let figures = measure(&plan, move |share| {
        shown.set_position((share * 100.0) as u64)
    })
    .map_err(Failure::run)?;
    bar.finish_and_clear();
    Ok(figures)
}

pub(super) fn megabytes_per_second(transfer: &Transfer) -> f64 {
    transfer.bytes_per_second() / 1e6
}

fn add_whole_file(report: &mut Report, figures: &DiskFigures) {
    for (access, transfer) in [("write", &figures.write), ("read", &figures.read)] {
        let rate = megabytes_per_second(transfer);
        let label = format!("sequential {access}, {}, MB/s", show_pieces(&WHOLE_FILE));
        let key = format!("sequential_{access}_megabytes_per_second");
        report.add(&label, format!("{rate:.0}"), &key, rate);
    }
}

/// `4 KiB x 16`.
fn show_pieces(pieces: &Pieces) -> String {
    format!(
        "{} x {}",
        show_bytes(pieces.piece_bytes as u64),
        pieces.depth
    )
}

fn add_by_pieces(report: &mut Report, figures: &DiskFigures) {
    let mut rows: Vec<Value> = Vec::new();
    for (pieces, write, read) in &figures.by_pieces {
        let rates = [write, read].map(megabytes_per_second);
        let per_second = rates.map(|rate| rate * 1e6 / pieces.piece_bytes as f64);
        report.show(
            &format!("{}, write / read, MB/s (per second)", show_pieces(pieces)),
            format!(
                "{:.0} / {:.0} ({:.0} / {:.0})",
                rates[0], rates[1], per_second[0], per_second[1]
            ),
        );
        rows.push(json!({
            "block_bytes": pieces.piece_bytes,
            "depth": pieces.depth,
            "write_megabytes_per_second": rates[0],
            "read_megabytes_per_second": rates[1],
        }));
    }
    report.set("by_block_and_depth", rows);
}

fn add_flushed(report: &mut Report, figures: &DiskFigures) {
    let mut rows: Vec<Value> = Vec::new();
    for flushed in &figures.flushed {
        let per_second = flushed.latency.len() as f64 / flushed.took.as_secs_f64().max(1e-9);
        let size = show_bytes(flushed.write_bytes as u64);
        let key = format!("write_and_flush_{}_ms", flushed.write_bytes);
        report.add_latency(&format!("write + flush of {size}"), &key, &flushed.latency);
        let rate = per_second * flushed.write_bytes as f64 / 1e6;
        report.show(
            &format!("write + flush of {size}, per second (MB/s)"),
            format!("{per_second:.0} ({rate:.0})"),
        );
        rows.push(json!({
            "write_bytes": flushed.write_bytes,
            "per_second": per_second,
            "megabytes_per_second": rate,
        }));
    }
    report.set("write_and_flush", rows);
}
