//! `ringmain cluster`: the brokers of a cluster, and whether its partitions are served.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::cluster::admin::StatusPages;
use crate::reassign::report::add_goals;
use admin::{locate, warn_of_hidden_text};
use availability::Availability;
use cores::Node;
pub(super) use placement::TopicCores;
use replication::Replication;
use ringmain_base::compact::CollectCompact;
use ringmain_client::broker_settings::{self, BrokerSetting};
use ringmain_client::reassignment_progress::{Move, progress};
use ringmain_client::reassignments::Reassignments;
use ringmain_client::{Client, ClusterInfo, TopicInfo};
use ringmain_command::output::print_result;
use ringmain_command::{AdminClient, ConnectArgs, Failure, print_notice};
use ringmain_config::flush::RelaxedFlush;
use ringmain_config::io::IO_BACKEND;
use ringmain_config::secrets::HIDDEN;
use ringmain_config::{flush, zookeeper};
use ringmain_status::cluster::{BrokerRow, why_leaderless, why_sole_replica_is_offline};
use ringmain_status::disk_problems::DiskProblem;
use ringmain_status::remote_problems::RemoteProblem;
use ringmain_status::{OfflinePartition, Status};

pub(super) mod admin;
mod availability;
mod can_stop;
mod cores;
mod dedicated;
mod dev;
mod disks;
mod elections;
mod features;
mod placement;
mod problems;
mod reassignments;
mod rebuild_metadata;
mod recover;
mod relaxed_flush;
mod remote;
mod replace;
mod replication;
mod scaling;
mod status_text;
mod volumes;
mod voters;

/// The interval over which the cores' per-second rates are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Inspect, balance or shrink a cluster, or run one on this machine.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    Status(StatusArgs),
    /// Even out replicas and leaders over the nodes and racks.
    Rebalance(scaling::RebalanceArgs),
    /// Move all replicas off a live or dead node, and give it no new ones.
    Decommission(scaling::DecommissionArgs),
    Replace(replace::ReplaceArgs),
    /// Let a decommissioned node take replicas again.
    #[command(after_help = "Examples:\n  ringmain cluster recommission 4")]
    Recommission(scaling::MembershipArgs),
    /// Remove an empty, stopped node from the cluster's metadata.
    #[command(after_help = "Examples:\n  ringmain cluster unregister 4")]
    Unregister(scaling::MembershipArgs),
    Reassignments(reassignments::ReassignmentsArgs),
    ElectLeaders(elections::ElectArgs),
    Features(features::FeaturesArgs),
    Dev(dev::DevArgs),
    /// Make a running node a voter of the metadata quorum.
    AddVoter(voters::VoterArgs),
    /// Remove a voter from the metadata quorum. It keeps running.
    RemoveVoter(voters::VoterArgs),
    Recover(recover::RecoverArgs),
    RebuildMetadata(rebuild_metadata::RebuildMetadataArgs),
}

/// Show what is wrong and what to do about it, then brokers, the quorum and load per core.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster status
  ringmain cluster status --bootstrap 10.0.0.5:9092 --admin 10.0.0.5:9644
  ringmain cluster status --admin https://node1:9644 --command-config admin.properties
  ringmain cluster status --all                           # name every affected partition
  ringmain cluster status --cores                         # all nodes: pools, settings and CPU time
  ringmain cluster status --json | jq -e .is_healthy      # exit code 0 if healthy
  ringmain cluster status --admin 10.0.0.5:9644 --can-stop 2 && ssh node2 reboot
  ringmain cluster status --can-stop 2 --reserve 120 && systemctl restart ringmain

Core statistics and damaged partitions come from Ringmain's admin HTTP server, which is looked for
on the broker's host, at its configured port and at 9644. If it is unreachable, is_healthy is null,
or false if the cluster metadata shows a problem.")]
struct StatusArgs {
    /// Address of a broker's admin HTTP server, for the quorum, replica lag and core statistics.
    /// It may begin with http:// or https://; the default is https if --command-config has TLS
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Show every node's cores: pool, partitions, settings, CPU time, queues, batching and moves
    #[arg(long)]
    cores: bool,
    /// List every problem and partition, and shorten nothing
    #[arg(long, conflicts_with = "can_stop")]
    all: bool,
    /// Only check whether this node can be stopped safely now; the exit code is 0 if it can
    #[arg(long, value_name = "NODE", conflicts_with = "cores")]
    can_stop: Option<i32>,
    /// With a yes, take the cluster's permit to stop: other nodes get a no until this one has
    /// restarted, or for so many seconds
    #[arg(long, value_name = "SECONDS", requires = "can_stop", value_parser = can_stop::parse_permit_seconds)]
    reserve: Option<u32>,
    /// Take the permit even if partitions lose their leader or min.insync.replicas
    #[arg(long, requires = "reserve")]
    ignore_partitions: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub fn run(args: ClusterArgs) -> Result<(), Failure> {
    match args.command {
        ClusterCommand::Status(args) => status(&args),
        ClusterCommand::Rebalance(args) => scaling::rebalance(&args),
        ClusterCommand::Decommission(args) => scaling::decommission(&args),
        ClusterCommand::Replace(args) => replace::run(&args),
        ClusterCommand::Recommission(args) => scaling::recommission(&args),
        ClusterCommand::Unregister(args) => scaling::unregister(&args),
        ClusterCommand::Reassignments(args) => reassignments::run(&args),
        ClusterCommand::ElectLeaders(args) => elections::run(&args),
        ClusterCommand::Features(args) => features::run(&args),
        ClusterCommand::Dev(args) => dev::run(&args),
        ClusterCommand::AddVoter(args) => voters::set_voter(&args, true),
        ClusterCommand::RemoveVoter(args) => voters::set_voter(&args, false),
        ClusterCommand::Recover(args) => recover::run(&args),
        ClusterCommand::RebuildMetadata(args) => rebuild_metadata::run(&args),
    }
}

/// The whole report, in the shape of the JSON output.
#[derive(Debug, Default, Serialize)]
struct Report {
    cluster_id: Option<String>,
    /// Whether every partition is served and fully replicated, and no disk, cluster link or object store has a problem.
    /// `None` if only the admin HTTP server could confirm this, and none was found.
    is_healthy: Option<bool>,
    controller: Option<i32>,
    brokers: Vec<BrokerRow>,
    topic_count: usize,
    partition_count: usize,
    disk_problems: Vec<DiskProblem>,
    remote_problems: Vec<RemoteProblem>,
    /// One sentence for each range of offsets in missing segments.
    missing_records: Vec<String>,
    relaxed_flush: RelaxedFlush,
    /// The ids of the brokers on each backend.
    io_backends: BTreeMap<String, Vec<i32>>,
    /// Warnings about settings without their apparent effect, and about the schema registry.
    warnings: Vec<String>,
    offline_partitions: Vec<Trouble>,
    under_replicated_partitions: Vec<Trouble>,
    /// None if the broker cannot list them.
    reassignments: Option<Vec<Move>>,
    /// `None` if no admin HTTP server was found.
    node: Option<Node>,
    /// Set only with `--cores`.
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<Vec<Node>>,
    #[serde(flatten)]
    replication: Option<Replication>,
    /// The remaining fields are used only for the text output.
    #[serde(skip)]
    availability: Availability,
    /// The problems that the console reports. `None` if its overview is unavailable.
    #[serde(skip)]
    reported: Option<Vec<remote::Reported>>,
}

/// An unhealthy partition and the reason.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Trouble {
    partition: String,
    reason: String,
}

fn status(args: &StatusArgs) -> Result<(), Failure> {
    if let Some(node) = args.can_stop {
        return can_stop::run(args, node);
    }
    if let Some(report) = dedicated::report(args)? {
        return report.print(args);
    }
    let mut cluster = args.connect.connect()?;
    let mut info = cluster.info()?;
    let home = cluster.home().address().to_owned();
    // If this request fails, the rest of the report is needed all the more, so continue.
    let running = match args.json {
        // `is_healthy` depends on the list, so it gets the whole of `--timeout`.
        true => cluster.home().reassignments(),
        false => {
            availability::connect_separately(&cluster, &home).and_then(|mut it| it.reassignments())
        }
    };
    let running = running.ok();
    let (mut disk_problems, mut remote_problems) = (Vec::new(), Vec::new());
    let found = locate(args.admin.as_deref(), &args.connect, &mut cluster)?;
    let (mut nodes, mut missing_records) = (None, Vec::new());
    let (mut registry_warnings, mut reported) = (Vec::new(), None);
    let (node, offline, replication) = match found {
        Some((admin, mut first)) => {
            let before = args.cores.then(|| admin.cores(None, args.connect.timeout));
            if before.is_some() {
                first = admin.status(args.connect.timeout)?;
            }
            std::thread::sleep(SAMPLE_INTERVAL);
            let second = admin.status(args.connect.timeout)?;
            warn_of_hidden_text(&second);
            let offline = second.offline_partitions.clone();
            registry_warnings = warnings_of_registry(&second);
            disk_problems.clone_from(&second.disk_problems);
            let of_all_nodes = remote::of_all_nodes(&admin, args.connect.timeout);
            if of_all_nodes.is_none() && info.brokers.len() > 1 {
                print_notice(
                    "links and the object store were checked on one node only, because its /v1/overview is unavailable; give --admin of each node",
                );
            }
            let of_all_nodes = of_all_nodes.unwrap_or_default();
            reported = of_all_nodes.all;
            // The partitions that are listed must not be older than the problems that they explain.
            info = cluster.info().unwrap_or(info);
            remote_problems = Some(of_all_nodes.remote)
                .filter(|it| !it.is_empty())
                .unwrap_or_else(|| second.remote_problems.clone());
            missing_records.extend(second.missing_records.iter().map(|it| it.summary()));
            for summary in of_all_nodes.missing_records {
                missing_records.extend((!missing_records.contains(&summary)).then_some(summary));
            }
            let node = Node::new(admin.address.clone(), &first, second);
            match before.map(|it| Ok::<_, String>((it?, admin.cores(None, args.connect.timeout)?)))
            {
                Some(Ok((before, now))) => nodes = Some(node.with_others(&before, now)),
                Some(Err(reason)) => print_notice(&format!(
                    "other nodes, and each core's partitions and settings, are not shown: {reason}"
                )),
                None => {}
            }
            // A separate request from the two samples, because the stop checks can take seconds.
            let checked = admin
                .status_with_stop_checks(args.connect.timeout)
                .or_else(|_| admin.status(args.connect.timeout))?;
            let replication = checked
                .cluster
                .map(|it| Replication::new(it, checked.stop_checks.unwrap_or_default()));
            (Some(node), offline, replication)
        }
        None if args.cores => return Err(no_admin(&home)),
        None => (None, Vec::new(), None),
    };
    let mut report = report(&info, node, offline, running.as_ref());
    report.nodes = nodes;
    let keys = [flush::BROKER_KEY, IO_BACKEND, zookeeper::IGNORED];
    let settings = broker_settings::find(&cluster, &info.brokers, &keys);
    report.relaxed_flush = relaxed_flush::find(&mut cluster, &info, &settings);
    report.add_settings(settings);
    report.warnings.extend(registry_warnings);
    report.reassignments = running.map(|it| progress(&cluster, &info, &it));
    if let Some(mut replication) = replication {
        let query = |find: fn(&mut Client, &ClusterInfo) -> Vec<String>| {
            let client = availability::connect_separately(&cluster, &home);
            let found = client.map(|mut it| find(&mut it, &info));
            found.unwrap_or_default()
        };
        replication.name_topics(
            &info,
            || query(availability::under_min_isr),
            || query(availability::without_spare_replica),
        );
        report.add_replication(replication);
    }
    let unreachable = disks::add_failed(&cluster, &info.brokers, &mut disk_problems);
    if !args.json {
        report.reported = reported;
        report.availability = Availability::find(&cluster, &home, &info, &report, unreachable);
    }
    if !disk_problems.is_empty() || !remote_problems.is_empty() || !missing_records.is_empty() {
        report.is_healthy = Some(false);
    }
    report.missing_records = missing_records;
    (report.disk_problems, report.remote_problems) = (disk_problems, remote_problems);
    report.print(args)
}

fn warnings_of_registry(status: &Status) -> Vec<String> {
    let registry = status.schema_registry.iter();
    let messages = registry.flat_map(|it| it.problem.iter().chain(&it.other_writer));
    let node = status.node_id;
    messages
        .map(|it| format!("warning: schema registry of node {node}: {it}"))
        .collect()
}

/// The given admin HTTP server, or else the one on the bootstrap broker's host.
pub(super) fn find_admin(
    given: Option<&str>,
    connect: &ConnectArgs,
) -> Result<AdminClient, Failure> {
    if let Some(address) = given {
        return AdminClient::new(address, connect);
    }
    let mut cluster = connect.connect()?;
    let found = locate(None, connect, &mut cluster)?.map(|(admin, _)| admin);
    found.ok_or_else(|| no_admin(cluster.home().address()))
}

fn no_admin(home: &str) -> Failure {
    Failure::run(format!(
        "no admin HTTP server of a Ringmain broker was found on {home}'s host; give --admin HOST:PORT"
    ))
}

fn report(
    info: &ClusterInfo,
    node: Option<Node>,
    admin_offline: Vec<OfflinePartition>,
    moves: Option<&Reassignments>,
) -> Report {
    let partitions = || {
        let of_topic = |topic: &'_ TopicInfo| topic.name.clone();
        info.topics
            .iter()
            .flat_map(move |topic| topic.partitions.iter().map(move |it| (of_topic(topic), it)))
    };
    // The broker's own reason takes precedence, since it names the file and the remedy.
    let mut offline: BTreeMap<String, String> = partitions()
        .filter(|(_, partition)| partition.leader.is_none())
        .map(|(topic, partition)| {
            let runs = |id| info.brokers.iter().any(|it| it.id == id);
            let reason = match partition.replicas[..] {
                [id] if partition.offline == [id] && runs(id) => why_sole_replica_is_offline(id),
                _ => why_leaderless(&partition.replicas, &partition.in_sync, &partition.offline),
            };
            (format!("{topic}-{}", partition.index), reason)
        })
        .collect_compact();
    let (unnamed, admin_offline): (Vec<_>, Vec<_>) = admin_offline
        .into_iter()
        .partition(|it| it.partition == HIDDEN);
    for OfflinePartition {
        partition, reason, ..
    } in admin_offline
    {
        if reason != HIDDEN || !offline.contains_key(&partition) {
            offline.insert(partition, reason);
        }
    }
    // Partitions with hidden names may already be listed from Metadata, so skip as many as are listed.
    let unnamed = unnamed.into_iter().skip(offline.len());
    let offline: Vec<Trouble> = offline
        .into_iter()
        .chain(unnamed.map(|it| (it.partition, it.reason)))
        .map(|(partition, reason)| Trouble { partition, reason })
        .collect();
    let under_replicated: Vec<Trouble> = partitions()
        .filter(|(_, partition)| partition.leader.is_some())
        .filter_map(|(topic, partition)| {
            let moving = moves.and_then(|it| it.get(&(topic.clone(), partition.index)));
            // A replica that is being added is not missing.
            let behind = moving.map_or(&partition.replicas, |it| &it.original).iter();
            let behind: Vec<String> = behind
                .filter(|replica| !partition.in_sync.contains(replica))
                .map(ToString::to_string)
                .collect();
            (!behind.is_empty()).then(|| Trouble {
                partition: format!("{topic}-{}", partition.index),
                reason: format!("not in sync: broker {}", behind.join(", ")),
            })
        })
        .collect();
    let brokers = info.brokers.iter().map(|broker| BrokerRow {
        id: broker.id,
        address: broker.address.clone(),
        rack: broker.rack.clone(),
        leads: partitions()
            .filter(|(_, it)| it.leader_id == broker.id)
            .count(),
        holds: partitions()
            .filter(|(_, it)| it.replicas.contains(&broker.id))
            .count(),
    });
    let has_trouble = !offline.is_empty() || !under_replicated.is_empty();
    Report {
        cluster_id: info.cluster_id.clone(),
        // On a standalone node, even a damaged partition has a leader, so Metadata alone cannot prove health.
        is_healthy: (has_trouble || node.is_some()).then_some(!has_trouble),
        controller: info.controller,
        brokers: brokers.collect(),
        topic_count: info.topics.len(),
        partition_count: partitions().count(),
        offline_partitions: offline,
        under_replicated_partitions: under_replicated,
        node,
        ..Report::default()
    }
}

impl Report {
    fn print(&self, args: &StatusArgs) -> Result<(), Failure> {
        let detail = status_text::Detail {
            all: args.all,
            cores: args.cores,
        };
        // Commands suggested by the nodes name only an address, so add the profile for its credentials.
        let options = format!("{} --bootstrap ", args.connect.config.profile_option());
        print_result(args.json, self, || {
            status_text::text(self, detail).replace(" --bootstrap ", &options)
        })
    }

    fn add_settings(&mut self, settings: Vec<BrokerSetting>) {
        for BrokerSetting { broker, key, value } in settings {
            if key == IO_BACKEND {
                self.io_backends.entry(value).or_default().push(broker);
            } else if key == zookeeper::IGNORED && value == "true" {
                self.warnings.push(format!(
                    "{}. {}",
                    zookeeper::summary(broker),
                    zookeeper::ACTION
                ));
            }
        }
    }

    fn add_replication(&mut self, replication: Replication) {
        self.controller = replication.quorum.controller;
        if replication.has_trouble() {
            self.is_healthy = Some(false);
        }
        if let Some((moves, balancing)) = self
            .reassignments
            .as_mut()
            .zip(replication.balancing.as_ref())
        {
            add_goals(moves, balancing);
        }
        self.replication = Some(replication);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_client::{BrokerInfo, PartitionInfo};

    #[test]
    fn unhealthy_partitions_are_reported_with_their_reason() {
        let partition = |index, leader_id: i32, in_sync: &[i32], offline: &[i32]| PartitionInfo {
            index,
            leader: (leader_id >= 0).then(|| "a:1".to_owned()),
            leader_id,
            replicas: vec![1, 2],
            in_sync: in_sync.to_vec(),
            offline: offline.to_vec(),
            ..PartitionInfo::default()
        };
        let topic = TopicInfo {
            name: "t".to_owned(),
            partitions: vec![
                partition(0, 1, &[1, 2], &[]),
                partition(1, 1, &[1], &[2]),
                partition(2, -1, &[2], &[2]),
                partition(3, -1, &[2], &[1, 2]),
                partition(4, 1, &[1, 2], &[]),
            ],
            ..TopicInfo::default()
        };
        let info = ClusterInfo {
            brokers: vec![BrokerInfo {
                id: 1,
                address: "a:1".to_owned(),
                rack: None,
            }],
            topics: vec![topic],
            ..ClusterInfo::default()
        };
        let admin_offline = OfflinePartition {
            partition: "t-4".to_owned(),
            shard: 0,
            reason: "its file is damaged".to_owned(),
        };
        let report = report(&info, None, vec![admin_offline], None);
        let text = |troubles: &[Trouble]| {
            let lines: Vec<String> = troubles
                .iter()
                .map(|it| format!("{}: {}", it.partition, it.reason))
                .collect();
            lines.join("\n")
        };
        assert_eq!(
            text(&report.offline_partitions),
            "t-2: only broker 1 is there, and was not in sync; start broker 2. Only if that cannot be done, set the topic's unclean.leader.election.enable=true, which loses records\n\
             t-3: none of its replicas is there; start broker 1, 2\n\
             t-4: its file is damaged"
        );
        assert_eq!(
            text(&report.under_replicated_partitions),
            "t-1: not in sync: broker 2"
        );
        assert_eq!(report.is_healthy, Some(false));
        assert_eq!((report.brokers[0].leads, report.brokers[0].holds), (3, 5));
    }

    #[test]
    fn offline_partitions_whose_names_are_hidden_count_once() {
        let leaderless = TopicInfo {
            name: "t".to_owned(),
            partitions: vec![PartitionInfo::default()],
            ..TopicInfo::default()
        };
        for (topics, admin_offline, expected) in [
            (vec![], &[HIDDEN, HIDDEN][..], &[HIDDEN, HIDDEN][..]),
            (vec![leaderless.clone()], &[HIDDEN][..], &["t-0"][..]),
            (vec![leaderless], &["t-0"][..], &["t-0"][..]),
        ] {
            let info = ClusterInfo {
                topics,
                ..ClusterInfo::default()
            };
            let admin_offline = admin_offline.iter().map(|it| OfflinePartition {
                partition: (*it).to_owned(),
                shard: 0,
                reason: HIDDEN.to_owned(),
            });
            let offline = report(&info, None, admin_offline.collect(), None).offline_partitions;
            let names: Vec<&str> = offline.iter().map(|it| &*it.partition).collect();
            assert_eq!(names, expected);
            assert_eq!(offline[0].reason == HIDDEN, expected[0] == HIDDEN);
        }
    }

    #[test]
    fn without_the_admin_http_nothing_is_called_healthy() {
        let report = report(&ClusterInfo::default(), None, Vec::new(), None);
        assert_eq!(report.is_healthy, None);
        let text = status_text::text(&report, status_text::Detail::default());
        assert!(text.ends_with("give --admin HOST:PORT"), "{text}");
        assert!(!text.contains("are served"), "{text}");
    }
}
