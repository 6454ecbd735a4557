//! The problems at the top of `ringmain cluster status`, with the console's wording and order.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::remote::Reported;
use super::{Report, Trouble};
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_base::text::counted;
use ringmain_status::problems::Severity::{self, Critical, Warning};
use ringmain_status::problems::{Commands, Nodes, Observer, Outage, Problem};
use ringmain_status::{balancing, differing_settings, missing_records};

#[derive(Debug)]
pub(super) struct Entry<'a> {
    pub(crate) severity: Severity,
    pub(crate) summary: String,
    /// The most common first.
    pub(crate) causes: Vec<Cause<'a>>,
    /// Empty if the summary or the causes already state the action.
    pub(crate) action: String,
}

#[derive(Debug)]
pub(super) struct Cause<'a> {
    pub reason: &'a str,
    /// Partitions, or whole topics. Those of internal topics come last.
    pub partitions: Vec<&'a str>,
}

impl Entry<'_> {
    fn new(severity: Severity, summary: &str, action: &str) -> Self {
        Self {
            severity,
            summary: summary.to_owned(),
            causes: Vec::new(),
            action: action.to_owned(),
        }
    }
}

impl From<Problem> for Entry<'_> {
    fn from(problem: Problem) -> Self {
        Self::new(problem.severity, &problem.summary, &problem.action)
    }
}

/// Returns critical problems first, and within a severity, causes before effects.
pub(super) fn find(report: &Report) -> Vec<Entry<'_>> {
    let availability = &report.availability;
    let live = report.brokers.iter().find(|it| {
        !availability.is_down(it.id) && !availability.unreachable_from_here.contains_key(&it.id)
    });
    let commands = Commands::new(live.map(|it| &*it.address));
    let of_nodes = of_nodes(report, &commands).into_iter();
    let mut found: Vec<_> = of_nodes.map(Entry::from).collect();
    for disk in &report.disk_problems {
        found.push(Problem::of_disk(disk).into());
    }
    found.extend(of_partitions(report));
    for summary in &report.missing_records {
        found.push(Problem::missing_records(summary.clone()).into());
    }
    for problem in &report.remote_problems {
        found.push(Problem::remote(problem.kind, problem.summary.clone()).into());
    }
    for warning in &report.warnings {
        found.push(Entry::new(
            Warning,
            warning.trim_start_matches("warning: "),
            "",
        ));
    }
    for problem in report
        .reported
        .iter()
        .flatten()
        .filter(|it| is_new(report, it))
    {
        found.push(Entry::new(
            problem.severity,
            &problem.summary,
            &problem.action,
        ));
    }
    // Last, because it can last for good, and must not push what has just happened off the screen.
    found.extend(of_spare_replicas(report, &commands));
    found.sort_compact_by_key(|it| it.severity);
    found
}

fn of_nodes(report: &Report, commands: &Commands) -> Vec<Problem> {
    let (availability, replication) = (&report.availability, report.replication.as_ref());
    let mut outages = Vec::new();
    for (id, address) in &availability.fenced {
        let address = address.as_deref();
        outages.push((*id, Outage::Fenced { address }));
    }
    for broker in &report.brokers {
        let (id, address) = (broker.id, &*broker.address);
        if let Some(error) = availability.unreachable.get(&id).cloned() {
            outages.push((id, Outage::Unreachable { address, error }));
        }
        if let Some(error) = availability.unreachable_from_here.get(&id).cloned() {
            outages.push((id, Outage::UnreachableFromHere { address, error }));
        }
    }
    let nodes = Nodes {
        observer: Observer::Command {
            // Kafka has no setting for an I/O backend.
            is_ringmain: replication.is_some() || !report.io_backends.is_empty(),
            has_overview: report.reported.is_some(),
        },
        lacks_controller: availability.lacks_controller,
        voters: replication.map_or(&[][..], |it| &it.quorum.voters),
        dedicated_controllers: replication.map_or(&[][..], |it| &it.dedicated_controllers),
        cordoned_brokers: replication.map_or(&[][..], |it| &it.cordoned_brokers),
        outages,
    };
    let mut found = nodes.problems(commands);
    let shortfalls = replication.iter().flat_map(|it| &it.short_internal_topics);
    found.extend(shortfalls.map(|it| Problem::short_internal_topic(it, commands)));
    let differing = replication.iter().flat_map(|it| &it.differing_settings);
    found.extend(differing.map(|it| differing_settings::problem(it, commands)));
    let balancing = replication.and_then(|it| it.balancing.as_ref());
    found.extend(balancing.into_iter().flat_map(|it| it.problems(commands)));
    found
}

/// A partition is listed once, under its most severe problem.
fn of_partitions(report: &Report) -> Vec<Entry<'_>> {
    let (below, behind) = split_at_min_isr(report);
    let offline: Vec<_> = report.offline_partitions.iter().collect();
    let count = |troubles: &[&Trouble]| counted(troubles.len() as u64, "partition");
    let summary = format!("{} offline: no reads or writes", count(&offline));
    let kinds = [
        (Entry::new(Critical, &summary, ""), offline),
        (Problem::under_min_isr(&count(&below), None).into(), below),
        (
            Problem::under_replicated(&count(&behind), None).into(),
            behind,
        ),
    ];
    let found = kinds.into_iter().filter(|it| !it.1.is_empty());
    let found = found.map(|(entry, troubles)| Entry {
        causes: causes(troubles),
        ..entry
    });
    found.collect()
}

fn of_spare_replicas<'a>(report: &'a Report, commands: &Commands) -> Option<Entry<'a>> {
    let topics = &report.availability.no_spare_replica_topics;
    let mut names: Vec<&str> = topics.iter().map(String::as_str).collect();
    names.sort_compact_by_key(|it| it.starts_with("__"));
    (!topics.is_empty()).then(|| Entry {
        causes: vec![Cause {
            reason: "the replication factor is not above min.insync.replicas",
            partitions: names,
        }],
        ..Problem::no_spare_replica(topics, commands).into()
    })
}

/// The under-replicated partitions that are below min.insync.replicas, and the others.
fn split_at_min_isr(report: &Report) -> (Vec<&Trouble>, Vec<&Trouble>) {
    let below = report.availability.under_min_isr_partitions.iter();
    let below: BTreeSet<&String> = below.collect_compact();
    (report.under_replicated_partitions.iter()).partition(|it| below.contains(&it.partition))
}

fn causes(mut troubles: Vec<&Trouble>) -> Vec<Cause<'_>> {
    troubles.sort_compact_by_key(|it| it.partition.starts_with("__"));
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Trouble { partition, reason } in troubles {
        by_reason.entry(reason).or_default().push(partition);
    }
    let causes = by_reason
        .into_iter()
        .map(|(reason, partitions)| Cause { reason, partitions });
    let mut causes: Vec<_> = causes.collect();
    causes.sort_compact_by_key(|it| Reverse(it.partitions.len()));
    causes
}

/// Whether only the console detects this problem. The command detects the others without admin HTTP, or in more detail.
fn is_new(report: &Report, problem: &Reported) -> bool {
    let node = problem.node_id;
    let is_of_other_node = node != report.node.as_ref().map(|it| it.node_id);
    match &*problem.kind {
        "no_controller"
        | "node_down"
        | "zookeeper_ignored"
        | "no_spare_replica"
        | "short_internal_topic"
        | "fragile_quorum"
        | balancing::KIND
        | balancing::RACK_SPREAD_KIND
        | differing_settings::KIND
        | missing_records::KIND => false,
        // Metadata leaves out the topics that the user may not describe. The console counts them.
        "leaderless_partitions" => report.offline_partitions.is_empty(),
        "under_min_isr_partitions" => split_at_min_isr(report).0.is_empty(),
        "under_replicated_partitions" => report.under_replicated_partitions.is_empty(),
        "node_unreachable" => node.is_some_and(|id| !report.availability.is_down(id)),
        "disk_failed" | "disk_stalled" | "disk_full" => !report
            .disk_problems
            .iter()
            .any(|it| Some(it.node_id) == node),
        "offline_partitions" | "schema_registry_failing" | "schema_registry_other_writer" => {
            is_of_other_node
        }
        _ => !report
            .remote_problems
            .iter()
            .any(|it| it.kind.name() == problem.kind),
    }
}
