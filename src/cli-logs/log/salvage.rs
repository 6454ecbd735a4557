//! `ringmain log salvage`: shows which records a stopped node has lost and, after confirmation, gives them up.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use serde::{Serialize, Serializer};

use crate::inspect::salvage::{DataDir, find_replicas, lock};
use ringmain_base::placement::shard_of;
use ringmain_base::text::{counted, listed, printable};
use ringmain_cluster::MetadataImage;
use ringmain_command::output::{Consent, confirm, print_json, print_line};
use ringmain_command::{Failure, print_notice, progress};
use ringmain_engine::partition::producers::snapshot_transactions;
use ringmain_engine::replica_manager::coordinators::consumed::ConsumedOffsets;
use ringmain_engine::shard::coordinators::OFFSETS_TOPIC;
use ringmain_io::executor::{self, ExecutorSettings};
use ringmain_io::real_disk::RealDisk;
use ringmain_storage::salvage::{ASIDE_PREFIX, Action, Finding, Salvage};

/// The most partitions that a line names. The JSON has all.
const NAMED_MAX: usize = 10;

/// Give up lost records and keep all readable ones, after a file was damaged or removed.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop the broker first, and run this as its user. It reads every record, shows the offsets that are
lost, and asks. Other records keep their offsets, and no offset is used again. Files that it replaces
are renamed to before-salvage-N.NAME; remove them when you no longer need them. It can be interrupted
and run again.

A partition with other replicas is left to be rebuilt from them. If none of them is whole, name it
with --last-copy, on one node only.

Examples:
  ringmain log salvage ringmain-data --dry-run
  ringmain log salvage ringmain-data
  ringmain log salvage /data/a /data/b --from /backup/orders-0 --yes
  ringmain log salvage /var/lib/ringmain --last-copy orders-0 --from /mnt/node-2/orders-0")]
pub(super) struct SalvageArgs {
    /// Data directory; for a node with several, also the one with the metadata
    #[arg(value_name = "DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// Take lost records from this copy of a partition's folder, such as a backup or another node's
    #[arg(long, value_name = "FOLDER")]
    from: Vec<PathBuf>,
    /// Partitions that have no whole replica on any node, such as orders-0, or `all`
    #[arg(long, value_name = "PARTITIONS", value_delimiter = ',')]
    last_copy: Vec<String>,
    /// Only show what is lost
    #[arg(long)]
    dry_run: bool,
    /// Do not ask; required without a terminal
    #[arg(long, short = 'y')]
    yes: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    files: Vec<FileRow>,
    partitions: Vec<PartitionRow>,
    is_salvaged: bool,
}

#[derive(Debug, Serialize)]
struct FileRow {
    path: PathBuf,
    reason: String,
}

#[derive(Debug, PartialEq, Serialize)]
struct PartitionRow {
    partition: String,
    #[serde(serialize_with = "serialize_action")]
    action: Action,
    causes: Vec<String>,
    lost: Vec<Offsets>,
    may_have_lost_later_records: bool,
    aborted_transactions: usize,
    /// `None` until an interrupted change is finished.
    next_offset: Option<i64>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Offsets {
    first: i64,
    last: i64,
}

fn serialize_action<S: Serializer>(action: &Action, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(match action {
        Action::Rewrite => "rewrite",
        Action::Keep => "keep",
        Action::Defer => "rebuild",
        Action::Refuse => "refuse",
    })
}

pub(super) fn run(args: SalvageArgs) -> Result<(), Failure> {
    let (image, mut dirs) = find_replicas(&args.dirs, &args.last_copy, &args.from)?;
    let locked = dirs.iter().filter(|_| !args.dry_run);
    let _locks: Vec<_> = locked.map(|it| lock(&it.path)).collect::<Result<_, _>>()?;
    let settings = ExecutorSettings {
        name: "salvage".to_owned(),
        ..ExecutorSettings::default()
    };
    let executor = executor::spawn(settings, false, move || async move {
        salvage(&args, &image, &mut dirs).await
    });
    executor.and_then(|it| it.join()).map_err(Failure::run)?
}

async fn salvage(
    args: &SalvageArgs,
    image: &MetadataImage,
    dirs: &mut [DataDir],
) -> Result<(), Failure> {
    let unchanged = |dir: &DataDir, error| failed(&dir.path, &error, "Nothing was changed");
    let (mut salvages, mut consumed) = (Vec::new(), ConsumedOffsets::default());
    for dir in &*dirs {
        let read = read(dir, image, &mut consumed).await;
        salvages.push(read.map_err(|it| unchanged(dir, it))?);
    }
    let consumed = consumed.highest();
    for replica in dirs.iter_mut().flat_map(|it| &mut it.replicas) {
        replica.consumed_below = consumed.get(&replica.key).copied().unwrap_or_default();
    }
    let (mut report, mut examined) = (Report::default(), Vec::new());
    for (dir, salvage) in dirs.iter().zip(salvages) {
        let findings = examine(dir, &salvage).await;
        let findings = findings.map_err(|it| unchanged(dir, it))?;
        report
            .files
            .extend(salvage.bad_files().iter().map(|it| FileRow {
                path: it.path.clone(),
                reason: it.reason.clone(),
            }));
        report
            .partitions
            .extend(findings.iter().map(PartitionRow::of));
        examined.push((dir, salvage, findings));
    }
    if !args.json {
        report.lines().iter().try_for_each(|it| print_line(it))?;
    }
    if report.has_changes() && !args.dry_run {
        let question = || {
            format!(
                "A backup can be used only now, with --from. Give up {} for good?",
                counted(report.lost_count(), "offset")
            )
        };
        confirm(
            Consent::required_unless(args.yes),
            question,
            "nothing was changed",
        )?;
        let shown = std::mem::take(&mut report.partitions);
        for (dir, salvage, findings) in examined {
            let applied = salvage.apply(&dir.replicas, findings).await;
            let applied =
                applied.map_err(|it| failed(&dir.path, &it, "No readable record is lost"))?;
            report
                .partitions
                .extend(applied.iter().map(PartitionRow::of));
        }
        // Print the rows that differ from the preview: partitions that had an interrupted change.
        for row in report
            .partitions
            .iter()
            .filter(|it| !args.json && !shown.contains(it))
        {
            print_line(&row.line())?;
        }
        report.is_salvaged = true;
        print_notice(&format!(
            "salvaged; start the node. The replaced files are named {ASIDE_PREFIX}N.NAME, and can be removed"
        ));
    }
    if report.is_salvaged && !args.last_copy.is_empty() {
        print_notice(
            "if a partition then has no leader although all nodes run, elect this copy with \
             `ringmain topic alter TOPIC -c unclean.leader.election.enable=true`, and set that back afterwards",
        );
    } else if !report.has_changes() && !args.from.is_empty() {
        print_notice(
            "nothing was taken from a copy; offsets that an earlier salvage gave up stay empty",
        );
    }
    if args.json {
        print_json(&report)?;
    }
    match report
        .partitions
        .iter()
        .find(|it| it.action == Action::Refuse)
    {
        Some(row) => Err(Failure::run(row.line())),
        None => Ok(()),
    }
}

/// Reads the directory, and adds the group offsets that it holds to `consumed`.
async fn read(
    dir: &DataDir,
    image: &MetadataImage,
    consumed: &mut ConsumedOffsets,
) -> io::Result<Salvage<RealDisk>> {
    let disk = RealDisk::default();
    let salvage = Salvage::read(disk, &dir.path, shard_of, snapshot_transactions).await?;
    let offsets_topic = image.topic(OFFSETS_TOPIC).map(|it| it.id);
    for replica in &dir.replicas {
        if Some(replica.key.topic_id) == offsets_topic {
            let replay = |batch: &Bytes| consumed.replay(batch, image);
            salvage.visit(replica, replay).await?;
        }
    }
    Ok(salvage)
}

async fn examine(dir: &DataDir, salvage: &Salvage<RealDisk>) -> io::Result<Vec<Finding>> {
    let template = "{bar:30} {pos} of {len} partitions, {msg}";
    let (bar, mut findings) = (
        progress::bar(dir.replicas.len() as u64, template),
        Vec::new(),
    );
    for replica in &dir.replicas {
        bar.set_message(printable(&replica.folder));
        findings.extend(salvage.examine(replica).await?);
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(findings)
}

fn failed(dir: &Path, error: &io::Error, outcome: &str) -> Failure {
    Failure::run(format!(
        "cannot salvage {}: {error}. {outcome}; remove the cause and run this again",
        dir.display()
    ))
}

impl PartitionRow {
    fn of(finding: &Finding) -> Self {
        let offsets = finding.lost.iter().map(|it| Offsets {
            first: it.start.0,
            last: it.end.0 - 1,
        });
        Self {
            partition: finding.replica.folder.clone(),
            action: finding.action,
            causes: finding.causes.clone(),
            lost: offsets.collect(),
            may_have_lost_later_records: finding.is_end_uncertain,
            aborted_transactions: finding.aborted_transactions,
            next_offset: Some(finding.end.0).filter(|it| *it >= 0),
        }
    }

    fn line(&self) -> String {
        let mut parts = self.causes.clone();
        let ranges = self.lost.iter().map(|it| match it.first == it.last {
            true => it.first.to_string(),
            false => format!("{} to {}", it.first, it.last),
        });
        let ranges = ranges.collect::<Vec<_>>().join(", ");
        if let Some(next) = self.next_offset {
            parts.push(match self.action {
                _ if self.lost.is_empty() => "no known record is lost".to_owned(),
                Action::Defer => format!("this replica lacks offsets {ranges}"),
                _ => format!("gives up offsets {ranges}"),
            });
            parts.extend(
                (self.action != Action::Defer)
                    .then(|| format!("the next record gets offset {next}")),
            );
        }
        if self.aborted_transactions > 0 {
            let count = counted(self.aborted_transactions as u64, "transaction");
            parts.push(format!("aborts {count} whose result may be lost"));
        }
        format!("{}: {}", self.partition, parts.join("; "))
    }
}

impl Report {
    fn has_changes(&self) -> bool {
        !self.files.is_empty()
            || self
                .partitions
                .iter()
                .any(|it| it.action == Action::Rewrite)
    }

    fn lost_count(&self) -> u64 {
        let rewritten = self
            .partitions
            .iter()
            .filter(|it| it.action == Action::Rewrite);
        let ranges = rewritten.flat_map(|it| &it.lost);
        ranges.fold(0, |sum, it| {
            sum.saturating_add(it.last.abs_diff(it.first) + 1)
        })
    }

    fn lines(&self) -> Vec<String> {
        let files = self.files.iter();
        let mut lines: Vec<_> = files
            .map(|it| format!("{}: {}", it.path.display(), it.reason))
            .collect();
        let changed = self
            .partitions
            .iter()
            .filter(|it| it.action == Action::Rewrite || !it.causes.is_empty());
        lines.extend(changed.map(PartitionRow::line));
        let mut summarize = |is_meant: fn(&PartitionRow) -> bool, text: &str| {
            let names = self
                .partitions
                .iter()
                .filter(|it| is_meant(it))
                .map(|it| &it.partition);
            let count = names.clone().count();
            if count > 0 {
                lines.push(format!("{text}: {}", listed(names.take(NAMED_MAX), count)));
            }
        };
        summarize(
            |it| {
                it.may_have_lost_later_records
                    && it.action != Action::Defer
                    && it.next_offset.is_some()
            },
            "later records may be lost without a trace, and no new record takes their offsets, in",
        );
        summarize(
            |it| it.action == Action::Defer,
            "left to be rebuilt from another replica; if none is whole, repeat this with --last-copy for",
        );
        if lines.is_empty() {
            lines.push("nothing to salvage in the given directories".to_owned());
        }
        lines
    }
}
