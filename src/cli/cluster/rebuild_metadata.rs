//! `ringmain cluster rebuild-metadata`.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use ringmain_base::NodeId;
use ringmain_cli_logs::rebuild::{FoundTopic, Rebuild};
use ringmain_command::output::{Consent, confirm, print_json, print_lines};
use ringmain_command::{Column, Failure, Listing, print_notice, require_owner};

const LOSSES: &str = "\
These topics keep their records, and groups keep their offsets. All configs that were set at run time,
users, delegation tokens, ACLs, quotas, client metrics subscriptions and links are lost,
so keep clients away until they are set again. The topics get unlimited retention and no compaction;
set those again with `ringmain topic alter`.

This is only for a single node. For a node of a cluster, give --member instead.";

/// Rewrite the missing or damaged metadata files of a stopped node, without a backup.
///
/// ringmain.json and metadata/replica-dirs are rebuilt without loss, on any node. metadata/quorum.log
/// is rebuilt from the partition folders of a single node: records and committed offsets stay, and
/// configs, users, delegation tokens, ACLs, quotas, client metrics subscriptions and links are lost.
/// A replaced file is kept as NAME.damaged.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster rebuild-metadata /var/lib/ringmain --dry-run
  ringmain cluster rebuild-metadata /data/a/ringmain /data/b/ringmain --yes")]
pub(super) struct RebuildMetadataArgs {
    /// All data directories of the node, including `metadata.log.dir`
    #[arg(value_name = "DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// The node belongs to a cluster of several, and copies quorum.log from the controller
    #[arg(long)]
    member: bool,
    /// Only show what would be written
    #[arg(long)]
    dry_run: bool,
    /// Do not ask; required without a terminal
    #[arg(long, short = 'y')]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    cluster_id: String,
    node: NodeId,
    files: Vec<String>,
    /// `None` if `quorum.log` is not rebuilt.
    topics: Option<Vec<TopicRow>>,
    is_rebuilt: bool,
}

#[derive(Debug, Serialize)]
struct TopicRow {
    name: String,
    partition_count: usize,
    missing_partitions: Vec<usize>,
}

pub fn run(args: &RebuildMetadataArgs) -> Result<(), Failure> {
    for dir in &args.dirs {
        require_owner(dir)?;
    }
    let rebuild = Rebuild::plan(&args.dirs, args.member).map_err(Failure::run)?;
    let mut report = Report::new(&rebuild);
    if !args.json {
        print_lines(&report.text())?;
    }
    if !args.dry_run && !report.files.is_empty() {
        let question = || "Write these files?".to_owned();
        let consent = Consent::required_unless(args.yes);
        confirm(consent, question, "nothing was changed")?;
        rebuild.apply(rand::random()).map_err(Failure::run)?;
        report.is_rebuilt = true;
        print_notice(&format!(
            "the files are written; start node {}",
            report.node
        ));
    }
    match args.json {
        true => print_json(&report),
        false => Ok(()),
    }
}

impl Report {
    fn new(rebuild: &Rebuild) -> Self {
        let (identity, files) = (rebuild.identity(), rebuild.files());
        Self {
            cluster_id: identity.cluster_id.clone(),
            node: identity.node_id,
            files: files.iter().map(|it| it.display().to_string()).collect(),
            topics: (rebuild.topics()).map(|it| it.iter().map(TopicRow::new).collect()),
            is_rebuilt: false,
        }
    }

    fn text(&self) -> String {
        if self.files.is_empty() {
            return "The metadata files are intact; there is nothing to rebuild.".to_owned();
        }
        let files = format!(
            "Files to write for node {} of cluster {}:\n  {}",
            self.node,
            self.cluster_id,
            self.files.join("\n  ")
        );
        let Some(topics) = &self.topics else {
            return files;
        };
        let mut listing = Listing::new(&[
            Column::Text("TOPIC"),
            Column::Number("PARTITIONS"),
            Column::Number("WITHOUT A FOLDER"),
        ]);
        for topic in topics {
            listing.row([
                topic.name.clone(),
                topic.partition_count.to_string(),
                topic.missing_partitions.len().to_string(),
            ]);
        }
        format!("{files}\n\n{}\n\n{LOSSES}", listing.text())
    }
}

impl TopicRow {
    fn new(topic: &FoundTopic) -> Self {
        let count = topic.last_epochs.len();
        let missing = (0..count).filter(|it| topic.last_epochs[*it].is_none());
        Self {
            name: topic.name.clone(),
            partition_count: count,
            missing_partitions: missing.collect(),
        }
    }
}
