//! `ringmain tier restore`: a node creates the topics, and then the command commits their groups' offsets.

use std::collections::BTreeMap;

use clap::Args;

use super::NodeArgs;
use crate::cluster::admin::StatusPages;
use ringmain_base::text::{counted, printable};
use ringmain_base::units::show_bytes;
use ringmain_client::Cluster;
use ringmain_client::groups::GroupOffsets;
use ringmain_command::output::print_result;
use ringmain_command::{Column, Failure, Listing};
use ringmain_http::admin::tier::restore::{Outcome, RestoreReport, RestoreRequest};

/// Bring back a topic, or all of a cluster, from the object store alone.
///
/// Run it against a cluster that has the former one's ringmain.tier.url. The topics get their configs, their
/// uploaded records, their groups' offsets and the registry's schemas. Records that were not uploaded are lost. Nothing is copied, and
/// none of the former cluster's objects is deleted before `ringmain tier adopt`. Running it again does what is left.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain tier restore --all --dry-run
  ringmain tier restore --all
  ringmain tier restore orders --as orders-old --from-cluster MkU3OEVBNTcwNTJENDM2Qg")]
pub(super) struct RestoreArgs {
    /// The topic to restore
    #[arg(required_unless_present = "all")]
    topic: Option<String>,
    /// Restore all topics, ACLs, quotas and group configs
    #[arg(long, conflicts_with = "topic")]
    all: bool,
    /// The former cluster's id [default: the only other one in the store]
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    from_cluster: Option<String>,
    /// Give the topic another name
    #[arg(long = "as", value_name = "NEW_NAME", conflicts_with = "all")]
    new_name: Option<String>,
    /// Replicas of each partition [default: as before, or as many as there are brokers]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Leave the registry's schemas out, for records that have no schema ids
    #[arg(long)]
    without_schemas: bool,
    /// Show what would be restored and what is lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    node: NodeArgs,
}

pub fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let (node, admin) = (&args.node, args.node.admin()?);
    let mut cluster = node.connect.connect()?;
    let own_id = cluster.metadata(Some(&[]))?.cluster_id;
    if own_id != Some(admin.status(node.connect.timeout)?.cluster_id) {
        let message = "--admin and --bootstrap name different clusters; give both of the new one";
        return Err(Failure::usage(message));
    }
    let request = RestoreRequest {
        cluster_id: args.from_cluster.clone(),
        topic: args.topic.clone(),
        new_name: args.new_name.clone(),
        replication_factor: args.replication_factor,
        dry_run: args.dry_run,
        without_schemas: args.without_schemas,
    };
    let mut report: RestoreReport = admin
        .post("/v1/tier/restore", &request, node.long_timeout())
        .map_err(Failure::run)?;
    if !args.dry_run {
        commit_offsets(&mut cluster, &mut report);
    }
    print_result(node.json, &report, || text(&report, args.dry_run))?;
    match report.problems.len() {
        0 => Ok(()),
        count => Err(Failure::run(format!(
            "the restore has {}; run it again once that is fixed",
            counted(count as u64, "problem")
        ))),
    }
}

/// Does not overwrite an offset that its group has committed in the meantime.
fn commit_offsets(cluster: &mut Cluster, report: &mut RestoreReport) {
    for topic in report
        .topics
        .iter()
        .filter(|it| it.outcome == Outcome::Restored)
    {
        cluster.await_metadata(&topic.name, |partitions| partitions > 0);
    }
    let mut groups = BTreeMap::<&str, GroupOffsets>::new();
    for it in &report.offsets {
        let offsets = groups.entry(&it.group).or_default();
        offsets.insert((it.topic.clone(), it.partition), it.offset);
    }
    for (group, mut offsets) in groups {
        let committed = cluster.call_coordinator(group, |client| {
            let present = client.group_offsets(group)?;
            offsets.retain(|partition, _| !present.contains_key(partition));
            match offsets.is_empty() {
                true => Ok(()),
                false => client.commit_offsets(group, ("", -1), &offsets),
            }
        });
        if let Err(error) = committed {
            let problem = format!("{error}; the group must have no members during a restore");
            report.problems.push(problem);
        }
    }
}

fn text(report: &RestoreReport, is_dry_run: bool) -> String {
    let mut listing = Listing::new(&[
        Column::Text("TOPIC"),
        Column::Number("PARTITION"),
        Column::Number("REPLICAS"),
        Column::Number("START"),
        Column::Number("END"),
        Column::Number("SIZE"),
        Column::Text("NOT UPLOADED"),
    ]);
    let mut notes = Vec::new();
    for topic in &report.topics {
        let name = printable(&topic.name);
        for it in &topic.partitions {
            let from = format!("offsets from {}", it.end_offset);
            listing.row([
                name.clone(),
                it.partition.to_string(),
                topic.replication_factor.to_string(),
                it.start_offset.to_string(),
                it.end_offset.to_string(),
                show_bytes(it.bytes),
                match it.lost_records {
                    0 => format!("{from}, if there were any"),
                    lost => format!("{from}, at least {lost}"),
                },
            ]);
        }
        match topic.outcome {
            Outcome::CreatedEmpty => {
                notes.push(format!("`{name}` was not tiered, and comes back empty"))
            }
            Outcome::AlreadyRestored => {
                notes.push(format!("`{name}` exists already, and stays as it is"))
            }
            Outcome::Restored | Outcome::Failed => {}
        }
    }
    let capped = report
        .offsets
        .iter()
        .filter(|it| it.offset < it.saved_offset);
    notes.push(format!(
        "group offsets: {}, of which {} moved back to the end; ACLs and quotas: {}; group configs: {}",
        report.offsets.len(),
        capped.count(),
        report.acls_and_quotas,
        report.group_configs
    ));
    if let Some(schemas) = &report.schemas {
        let missing = match schemas.is_complete {
            true => "",
            false => "; others are missing, so import them under their former ids",
        };
        notes.push(format!(
            "schema versions: {}{missing}; new schemas get ids above that cluster's",
            schemas.versions
        ));
    }
    notes.extend(report.notes.iter().map(|it| printable(it)));
    notes.extend(
        report
            .problems
            .iter()
            .map(|it| format!("problem: {}", printable(it))),
    );
    let id = printable(&report.cluster_id);
    if is_dry_run {
        notes.push("nothing was changed".to_owned());
    } else if report.problems.is_empty() && report.topics.iter().any(|it| !it.partitions.is_empty())
    {
        notes.push(format!("once that cluster is gone for good, let retention delete its objects: ringmain tier adopt {id}"));
    }
    format!(
        "from cluster {id}\n\n{}\n\n{}",
        listing.text(),
        notes.join("\n")
    )
}
