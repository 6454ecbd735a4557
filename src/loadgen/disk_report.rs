//! The table and the JSON form of `bench disk`, for one directory.

use std::path::Path;

use serde_json::{Value, json};

use super::limit::DiskLimit;
use super::report::Report;
use ringmain_base::text::counted;
use ringmain_base::units::show_bytes;
use ringmain_io::bench_disk::sweep::{Sweep, Trial};
use ringmain_io::bench_disk::{Access, DiskFigures, Pieces, Transfer, WHOLE_FILE};

pub(super) fn report(
    dir: &Path,
    figures: &DiskFigures,
    sweep: &Sweep,
    limit: &DiskLimit,
) -> Report {
    let title = format!(
        "disk: {} of direct I/O in {}",
        show_bytes(figures.write.bytes),
        dir.display(),
    );
    let mut report = Report::new("disk", title);
    report.set("data_dir", dir.to_string_lossy());
    report.set("bytes", figures.write.bytes);
    add_limit(&mut report, sweep, limit);
    report.show_cells([String::new()]);
    add_whole_file(&mut report, figures);
    add_flushed(&mut report, figures);
    add_by_pieces(&mut report, figures);
    add_trials(&mut report, sweep);
    report
}

fn add_limit(report: &mut Report, sweep: &Sweep, limit: &DiskLimit) {
    let write = match limit.durable_write >= limit.write {
        true => &sweep.durable_write,
        false => &sweep.write,
    };
    for (label, rate, trial) in [
        ("write without fsync, MB/s", limit.write, write),
        (
            "durable write, MB/s",
            limit.durable_write,
            &sweep.durable_write,
        ),
        ("read, MB/s", limit.read, &sweep.read),
        ("fsyncs per second", limit.fsyncs_per_second, &sweep.fsyncs),
        ("write IOPS", limit.write_iops, &sweep.small_writes),
    ] {
        report.show(label, format!("{rate:.0} ({})", show_shape(trial)));
    }
    let seconds: f64 = sweep.windows.iter().map(|it| it.took.as_secs_f64()).sum();
    let verdict = match limit.has_burst {
        true => "the burst does not last; plan with the sustained rate".to_owned(),
        false => format!("no lasting drop within {seconds:.1} s"),
    };
    let (burst, sustained) = (limit.burst_write, limit.sustained_write);
    let shown = format!("{burst:.0} / {sustained:.0} ({verdict})");
    report.show("burst / sustained write, MB/s", shown);
    for reason in &limit.unsure {
        report.show("warning: the limit is unsure", reason.clone());
    }
    report.set("limit", json!(limit));
}

/// `1 MiB, depth 16, 4 writers`.
fn show_shape(trial: &Trial) -> String {
    let who = match trial.access {
        Access::Read => "reader",
        Access::Write | Access::DurableWrite => "writer",
    };
    let shape = trial.shape;
    let writers = counted(shape.writers as u64, who);
    let size = show_bytes(shape.block_bytes as u64);
    format!("{size}, depth {}, {writers}", shape.depth)
}

fn add_trials(report: &mut Report, sweep: &Sweep) {
    let describe = |trial: &Trial| {
        let access = match trial.access {
            Access::Read => "read",
            Access::Write => "write",
            Access::DurableWrite => "durable_write",
        };
        json!({
            "access": access,
            "block_bytes": trial.shape.block_bytes,
            "depth": trial.shape.depth,
            "writers": trial.shape.writers,
            "huge_pages": true,
            "lead_in_seconds": trial.lead_in.as_secs_f64(),
            "seconds": trial.transfer.took.as_secs_f64(),
            "megabytes_per_second": megabytes_per_second(&trial.transfer),
        })
    };
    let trials = sweep.trials.iter().map(describe);
    report.set("sweep", trials.collect::<Vec<_>>());
    let long_runs = json!({
        "read": describe(&sweep.read),
        "durable_write": describe(&sweep.durable_write),
        "write": describe(&sweep.write),
    });
    report.set("long_runs", long_runs);
    let windows = sweep.windows.iter().map(|window| {
        json!({
            "seconds": window.took.as_secs_f64(),
            "megabytes_per_second": megabytes_per_second(window),
        })
    });
    report.set("long_write", windows.collect::<Vec<_>>());
}

fn megabytes_per_second(transfer: &Transfer) -> f64 {
    transfer.bytes_per_second() / 1e6
}

fn add_whole_file(report: &mut Report, figures: &DiskFigures) {
    for (access, transfer) in [("write", &figures.write), ("read", &figures.read)] {
        let rate = megabytes_per_second(transfer);
        let label = format!("sequential {access}, {}, MB/s", show_pieces(&WHOLE_FILE));
        let key = format!("sequential_{access}_megabytes_per_second");
        report.add_number(&label, &key, rate, 0);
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
