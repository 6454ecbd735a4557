//! `ringmain cluster recover`.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;

use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_base::text::counted;
use ringmain_cluster::controller::recovery::{self, RecoveryPlan, Risk};
use ringmain_cluster::identity::{Identity, is_one_of_several, lock_for_node, read_identity};
use ringmain_cluster::quorum::{Survivor, is_single_node};
use ringmain_cluster::store::{RealFiles, has_records};
use ringmain_command::output::{confirm, print_json, print_lines};
use ringmain_command::{Column, Failure, Listing, print_notice, require_owner};

/// The most partitions of each kind that the text names. The JSON has all.
const ROWS_MAX: usize = 20;

/// Start a new quorum from one stopped node, after most voters have lost their disks.
///
/// Shows what may be lost, asks, and makes the node the only voter. Then start it, and start the
/// lost nodes with empty directories: they copy everything and become voters again.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster recover --data-dir /var/lib/ringmain --dry-run
  ringmain cluster recover --data-dir /var/lib/ringmain
  ringmain cluster recover --data-dir /var/lib/ringmain --lost 3,4,5 --yes

Run it on one node only. If several have survived, compare their dry runs and take the one with
the highest term, then the highest index. Nodes of the former quorum that have later metadata
exit when they reach the recovered node.")]
pub(super) struct RecoverArgs {
    /// Data directory of the stopped node; of several, the one with the metadata
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Ids of the nodes whose data is gone [default: all other voters]
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    lost: Vec<i32>,
    /// Only show what may be lost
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
    /// The term and index of the last metadata entry.
    term: u64,
    index: u64,
    voters: BTreeSet<NodeId>,
    lost_nodes: BTreeSet<NodeId>,
    other_nodes: BTreeSet<NodeId>,
    topic_count: usize,
    partition_count: usize,
    out_of_sync_partitions: Vec<String>,
    lost_partitions: Vec<String>,
    is_recovered: bool,
}

pub fn run(args: &RecoverArgs) -> Result<(), Failure> {
    let dir = &args.data_dir;
    let identity = identity_in(dir)?;
    let _lock = lock_for_node(dir, identity.node_id).map_err(Failure::run)?;
    let needless = || {
        Failure::run(format!(
            "node {} is the only voter, so it needs no recovery; start it",
            identity.node_id
        ))
    };
    if is_single_node(dir) {
        return Err(needless());
    }
    let survivor = Survivor::read(&RealFiles, dir, &identity).map_err(Failure::run)?;
    if survivor.is_only_voter() {
        return Err(needless());
    }
    let lost = lost_nodes(args, &survivor, identity.node_id)?;
    let plan = recovery::plan(survivor.image(), &lost);
    let mut report = Report::new(identity, &survivor, lost, &plan);
    if !args.json {
        print_lines(&report.text())?;
    }
    if !args.dry_run {
        confirm_recovery(args, &report)?;
        let backup = survivor.backup_path();
        let registration = survivor.image().registration(report.node);
        let address = registration.and_then(|it| it.controller.as_ref());
        let entry = address.map_or(String::new(), |it| format!(" ({}@{it})", report.node));
        survivor
            .recover(&RealFiles, &plan, rand::random())
            .map_err(Failure::run)?;
        report.is_recovered = true;
        let others = match report.lost_nodes.is_empty() {
            true => "the other nodes as they are".to_owned(),
            false => format!(
                "the lost nodes with empty directories. Their voters or bootstrap servers must include it{entry}, \
                 or they form a new cluster"
            ),
        };
        print_notice(&format!(
            "node {} is now the only voter; start it, then start {others}. Its former metadata is in {}",
            report.node,
            backup.display()
        ));
    }
    match args.json {
        true => print_json(&report),
        false => Ok(()),
    }
}

fn identity_in(dir: &Path) -> Result<Identity, Failure> {
    let identity = read_identity(dir).map_err(Failure::run)?.ok_or_else(|| {
        Failure::usage(format!(
            "{} has no ringmain.json; give --data-dir the `log.dirs` of a node that still has its data \
             (of several directories, the one with the metadata)",
            dir.display()
        ))
    })?;
    if is_one_of_several(dir) && !has_records(dir).unwrap_or(true) {
        return Err(Failure::usage(format!(
            "{} is one of several directories of node {}; give --data-dir the one with metadata/quorum.log",
            dir.display(),
            identity.node_id
        )));
    }
    require_owner(dir)?;
    Ok(identity)
}

fn lost_nodes(
    args: &RecoverArgs,
    survivor: &Survivor,
    own: NodeId,
) -> Result<BTreeSet<NodeId>, Failure> {
    let mut voters = survivor.voters();
    voters.remove(&own);
    if args.lost.is_empty() {
        return Ok(voters);
    }
    let check = |node: NodeId| {
        let is_known = voters.contains(&node) || survivor.image().nodes().any(|it| it == node);
        (node != own && is_known).then_some(node).ok_or_else(|| {
            Failure::usage(format!(
                "--lost names node {node}, which is not another node of this cluster"
            ))
        })
    };
    args.lost.iter().copied().map(NodeId).map(check).collect()
}

fn confirm_recovery(args: &RecoverArgs, report: &Report) -> Result<(), Failure> {
    if args.yes {
        return Ok(());
    }
    if args.json || !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "a recovery can lose data, so nothing was changed; check it with --dry-run, then give --yes",
        ));
    }
    let question = || {
        format!(
            "Make node {} the only voter? Say no if a majority of the voters can still be started.",
            report.node
        )
    };
    confirm(args.yes, question, "nothing was changed")
}

impl Report {
    fn new(
        identity: Identity,
        survivor: &Survivor,
        lost_nodes: BTreeSet<NodeId>,
        plan: &RecoveryPlan,
    ) -> Self {
        let image = survivor.image();
        let names = |wanted: Risk| {
            let keys = plan.at_risk.iter().filter(|(_, risk)| *risk == wanted);
            keys.filter_map(|(key, _)| {
                let topic = image.topic_by_id(key.topic_id)?;
                Some(format!("{}-{}", topic.name, key.partition))
            })
            .collect()
        };
        let (term, index) = survivor.last_entry();
        Self {
            cluster_id: identity.cluster_id,
            node: identity.node_id,
            term,
            index,
            voters: survivor.voters(),
            other_nodes: image
                .nodes()
                .filter(|it| *it != identity.node_id && !lost_nodes.contains(it))
                .collect_compact(),
            lost_nodes,
            topic_count: image.topic_count(),
            partition_count: image.partition_count(),
            out_of_sync_partitions: names(Risk::OutOfSync),
            lost_partitions: names(Risk::NoReplica),
            is_recovered: false,
        }
    }

    fn text(&self) -> String {
        let list = |nodes: &BTreeSet<NodeId>| match nodes.is_empty() {
            true => "none".to_owned(),
            false => Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", "),
        };
        let at_risk = self.out_of_sync_partitions.len() + self.lost_partitions.len();
        let mut summary = Listing::new(&[Column::Text("CLUSTER"), Column::Text("")]);
        for (label, value) in [
            ("id", self.cluster_id.clone()),
            ("this node", self.node.to_string()),
            (
                "its metadata",
                format!(
                    "term {}, index {}, {}",
                    self.term,
                    self.index,
                    counted(self.topic_count as u64, "topic")
                ),
            ),
            ("voters", list(&self.voters)),
            ("lost nodes", list(&self.lost_nodes)),
            ("other nodes with data", list(&self.other_nodes)),
            (
                "partitions",
                format!(
                    "{} of {} have a complete replica left",
                    self.partition_count - at_risk,
                    self.partition_count
                ),
            ),
        ] {
            summary.row([label, &value]);
        }
        let mut text = summary.text();
        if !self.other_nodes.is_empty() {
            text += "\n\nCompare the other nodes' dry runs first. One with a higher term or index cannot rejoin with its data.";
        }
        for (partitions, heading) in [
            (
                &self.out_of_sync_partitions,
                "The newest records of these partitions may be lost, as their remaining replicas were out of sync",
            ),
            (
                &self.lost_partitions,
                "These have no replica left, and stay offline until they are deleted or an unclean election empties them",
            ),
        ] {
            if partitions.is_empty() {
                continue;
            }
            let shown = &partitions[..partitions.len().min(ROWS_MAX)];
            text += &format!("\n\n{heading}:\n  {}", shown.join("\n  "));
            if partitions.len() > ROWS_MAX {
                text += &format!("\n  and {} more; see --json", partitions.len() - ROWS_MAX);
            }
        }
        text + "\n\nIf the lost nodes went on after this one had stopped or was cut off, their later records, offsets,\n\
                topics, configs, users and ACLs are lost too. This node cannot tell."
    }
}
