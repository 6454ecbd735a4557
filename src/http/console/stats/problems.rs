//! Finds the cluster's problems and their remedies. In the texts, commands are enclosed in backticks.

mod registry;

use super::overview::Reports;
pub(super) use registry::read_only_notice;
use ringmain_base::compact::SortCompact;
use ringmain_base::text::{listed, needs_escape, shortened_to};
use ringmain_base::units::show_bytes;
use ringmain_cluster::MetadataImage;
use ringmain_config::zookeeper;
use ringmain_security::acl::ResourceType;
use ringmain_status::cluster::{
    BrokerState, BrokerStatus, ClusterStatus, why_leaderless, why_sole_replica_is_offline,
};
use ringmain_status::disk_problems::{DiskProblem, DiskState};
use ringmain_status::problems::Severity::{Critical, Warning};
use ringmain_status::problems::{Commands, Nodes, Observer, Outage, Problem, Severity};
use ringmain_status::stats::query::{GrowingLag, NodeOverview};
use ringmain_status::stats::shell_word;

/// The most topics, partitions or cores that one problem names.
const NAMED_MAX: usize = 3;
/// The most groups that are reported as separate problems.
const GROUPS_MAX: usize = 5;
/// The limit for a name or a reason that comes from a client or another node.
const TEXT_BYTES_MAX: usize = 500;
/// The same thresholds are in `packaging/monitoring/alerts.yml`.
const DISK_FREE_PERCENT_MIN: u64 = 10;
const TRANSACTION_MINUTES_MAX: u64 = 10;

/// Returns critical problems first, and causes before effects. Topics and groups that fail `may_see` are not named.
pub(super) fn find(
    image: &MetadataImage,
    cluster: &ClusterStatus,
    reports: &Reports,
    may_see: &dyn Fn(ResourceType, &str) -> bool,
) -> Vec<Problem> {
    let report = |broker: &BrokerStatus| reports.get(&broker.id);
    let live = cluster
        .brokers
        .iter()
        .find(|it| matches!(report(it), Some(Ok(_))));
    let commands = Commands::new(live.map(|it| &*it.address));
    let outages = cluster.brokers.iter().filter_map(|broker| {
        let address = &*broker.address;
        let outage = match broker.state {
            // The node that serves the page responds even if it is fenced.
            BrokerState::Fenced => Outage::Fenced {
                address: Some(address),
            },
            _ => Outage::Unreachable {
                address,
                error: short(report(broker)?.as_ref().err()?),
            },
        };
        Some((broker.id, outage))
    });
    let nodes = Nodes {
        observer: Observer::Console,
        lacks_controller: cluster.quorum.controller.is_none(),
        voters: &cluster.quorum.voters,
        dedicated_controllers: &cluster.dedicated_controllers,
        cordoned_brokers: &cluster.cordoned_brokers,
        outages: outages.collect(),
    };
    let mut finder = Finder {
        may_see,
        found: nodes.problems(&commands),
        commands,
        node_id: None,
    };
    for (id, report) in reports {
        finder.node_id = Some(*id);
        report.iter().for_each(|it| finder.check_disks(it));
    }
    finder.node_id = None;
    finder.check_partitions(image, cluster);
    finder.check_spare_replicas(&cluster.no_spare_replica_topics);
    for shortfall in &cluster.short_internal_topics {
        finder.push(Problem::short_internal_topic(shortfall, &finder.commands));
    }
    for setting in &cluster.differing_settings {
        finder.push(ringmain_status::differing_settings::problem(
            setting,
            &finder.commands,
        ));
    }
    if let Some(balancing) = &cluster.balancing {
        finder.found.extend(balancing.problems(&finder.commands));
    }
    let mut growing = Vec::new();
    for (id, report) in reports {
        if let Ok(report) = report {
            finder.node_id = Some(*id);
            finder.check_storage(*id, report);
            finder.check_remote(report);
            finder.check_service(*id, report);
            finder.check_registry(*id, report);
            growing.extend(&report.symptoms.growing_lag);
        }
    }
    finder.node_id = None;
    finder.check_groups(growing);
    finder.found.sort_compact_by_key(|it| it.severity);
    finder.found
}

struct Finder<'a> {
    may_see: &'a dyn Fn(ResourceType, &str) -> bool,
    commands: Commands,
    /// The node that is being checked.
    node_id: Option<i32>,
    found: Vec<Problem>,
}

impl Finder<'_> {
    fn add(
        &mut self,
        severity: Severity,
        kind: &'static str,
        summary: String,
        action: String,
    ) -> &mut Problem {
        self.push(Problem::new(severity, kind, summary, action))
    }

    fn push(&mut self, problem: Problem) -> &mut Problem {
        let index = self.found.len();
        self.found.push(Problem {
            node_id: self.node_id,
            ..problem
        });
        &mut self.found[index]
    }

    fn command(&self, words: &str) -> String {
        self.commands.of(words)
    }

    /// The topic of `topic-0`, if the caller may see it.
    fn visible_topic<'n>(&self, partition: &'n str) -> Option<&'n str> {
        let (topic, _) = partition.rsplit_once('-')?;
        (self.may_see)(ResourceType::Topic, topic).then_some(topic)
    }

    /// Returns the partitions that the caller may see, internal topics last.
    fn examples<'n>(&self, partitions: &'n [String]) -> impl Iterator<Item = &'n String> {
        let internal = partitions.iter().filter(|it| it.starts_with("__"));
        let others = partitions.iter().filter(|it| !it.starts_with("__"));
        others
            .chain(internal)
            .filter(|it| self.visible_topic(it).is_some())
    }

    fn check_partitions(&mut self, image: &MetadataImage, cluster: &ClusterStatus) {
        let status = self.command("cluster status");
        let example = self.examples(&cluster.leaderless_partitions).next();
        let example = example.and_then(|it| {
            Some(format!(
                "{it}: {}. ",
                leaderless_reason(image, cluster, it)?
            ))
        });
        self.add_partitions(&cluster.leaderless_partitions, |count| {
            let summary = format!("{count} without a leader, which cannot be read or written");
            let example = example.unwrap_or_default();
            let action = format!("{example}{status} says which nodes each one waits for.");
            Problem::new(Critical, "leaderless_partitions", summary, action)
        });
        self.add_partitions(&cluster.under_min_isr_partitions, |count| {
            Problem::under_min_isr(count, Some(&status))
        });
        self.add_partitions(&cluster.under_replicated_partitions, |count| {
            Problem::under_replicated(count, Some(&status))
        });
    }

    /// `describe` gets a phrase such as "3 partitions".
    fn add_partitions(&mut self, partitions: &[String], describe: impl FnOnce(&str) -> Problem) {
        if partitions.is_empty() {
            return;
        }
        let named: Vec<&String> = self.examples(partitions).take(NAMED_MAX).collect();
        let count = partitions.len();
        let mut problem = describe(&counted(count as u64, "partition"));
        if !named.is_empty() {
            problem.summary += &format!(": {}", listed(&named, count));
        }
        let topic = named.first().and_then(|it| self.visible_topic(it));
        self.push(problem).topic = topic.map(str::to_owned);
    }

    fn check_spare_replicas(&mut self, topics: &[String]) {
        if topics.is_empty() {
            return;
        }
        let visible = (topics.iter()).filter(|it| (self.may_see)(ResourceType::Topic, it));
        let named: Vec<&String> = visible.take(NAMED_MAX).collect();
        let mut problem = Problem::no_spare_replica(topics, &self.commands);
        if !named.is_empty() {
            problem.summary += &format!(": {}", listed(&named, topics.len()));
        }
        self.push(problem).topic = named.first().map(|it| (*it).clone());
    }

    fn check_disks(&mut self, report: &NodeOverview) {
        for disk in &report.symptoms.disk_problems {
            // The reason may name a partition's file.
            let reason = disk.reason.as_deref().map(without_path);
            let problem = self.push(Problem::of_disk(&DiskProblem {
                reason,
                ..disk.clone()
            }));
            problem.summary = short(&problem.summary);
        }
    }

    fn check_storage(&mut self, id: i32, report: &NodeOverview) {
        let (stats, symptoms) = (&report.summary, &report.symptoms);
        let has = |state| symptoms.disk_problems.iter().any(|it| it.state == state);
        // If a disk has failed, its own problem already gives the cause and the remedy.
        if symptoms.offline_partition_count > 0 && !has(DiskState::Failed) {
            let count = counted(symptoms.offline_partition_count as u64, "partition");
            let mut offline = symptoms.offline_partitions.iter();
            let example = offline.find_map(|it| Some((self.visible_topic(&it.0)?, it)));
            let reason =
                example.map(|(_, (name, reason))| format!("{}: {}. ", short(name), short(reason)));
            let action = format!(
                "{}Check the disk. With the node stopped, `ringmain log verify DATA_DIR` finds all damage, and `ringmain log salvage DATA_DIR` gives up what is lost.",
                reason.unwrap_or_default()
            );
            let summary = format!("Node {id} cannot serve {count}");
            let problem = self.add(Critical, "offline_partitions", summary, action);
            problem.topic = example.map(|(topic, _)| short(topic));
        }
        for missing in &symptoms.missing_records {
            let topic = self.visible_topic(&missing.partition);
            let summary = match topic {
                Some(_) => short(&missing.summary()),
                None => {
                    format!("Node {id} lacks records, because a segment file is missing or damaged")
                }
            };
            self.push(Problem::missing_records(summary)).topic = topic.map(short);
        }
        if symptoms.damaged_replicas > 0 {
            let count = counted(symptoms.damaged_replicas, "damaged replica");
            let action = "The node rebuilds those that have an intact replica on another node, and logs each step. Check its disk with `journalctl -k` on its host.";
            self.add(
                Warning,
                "damaged_replicas",
                format!("Node {id} has {count}"),
                action.to_owned(),
            );
        }
        for (partition, lacking_bytes) in &symptoms.waiting_rebuilds {
            let topic = self.visible_topic(partition);
            let name = topic.map_or_else(|| "a damaged replica".to_owned(), |_| short(partition));
            let summary = format!(
                "Node {id} waits for {} more disk space to rebuild {name}",
                show_bytes(*lacking_bytes)
            );
            let action = "The damaged copy is kept until the rebuilt replica is in sync, so the disk needs room for both. \
                The rebuild goes on by itself when there is room. Enlarge the disk, free space on it, or move the replica to another node.";
            let problem = self.add(Warning, "rebuild_waits", summary, action.to_owned());
            problem.topic = topic.map(short);
        }
        let space = stats.disk_free_bytes.zip(stats.disk_total_bytes);
        let percent = space.and_then(|(free, total)| free.saturating_mul(100).checked_div(total));
        let action = format!(
            "Enlarge the disk, delete a topic, or keep less with {}.",
            self.command("topic alter TOPIC --config retention.ms=86400000")
        );
        if has(DiskState::Full) {
            return;
        }
        if symptoms.is_disk_full {
            let summary = format!("The disk of node {id} is full, so it takes no records");
            self.add(Critical, "disk_full", summary, action);
        } else if let Some(percent) = percent.filter(|it| *it < DISK_FREE_PERCENT_MIN) {
            let severity = if percent == 0 { Critical } else { Warning };
            let summary = format!("The disk of node {id} has less than {} % free", percent + 1);
            self.add(severity, "disk_nearly_full", summary, action);
        }
    }

    fn check_remote(&mut self, report: &NodeOverview) {
        for problem in &report.symptoms.remote_problems {
            let (kind, summary) = (problem.kind, short(&problem.summary));
            if !self.found.iter().any(|it| it.summary == summary) {
                self.push(Problem::remote(kind, summary));
            }
        }
    }

    fn check_service(&mut self, id: i32, report: &NodeOverview) {
        let symptoms = &report.symptoms;
        if let Some(reason) = symptoms.not_ready.first() {
            let summary = format!("Node {id} is not ready: {}", short(reason));
            let action = "Wait until it has started or stopped. If that takes long, read `journalctl -u ringmain` on its host.";
            self.add(Warning, "node_not_ready", summary, action.to_owned());
        }
        if symptoms.ignores_zookeeper {
            self.add(
                Warning,
                "zookeeper_ignored",
                zookeeper::summary(id),
                zookeeper::ACTION.to_owned(),
            );
        }
        let saturated = &symptoms.saturated_cores;
        if !saturated.is_empty() {
            let named = &saturated[..saturated.len().min(NAMED_MAX)];
            let cores = if saturated.len() == 1 {
                "core"
            } else {
                "cores"
            };
            let summary = format!(
                "Node {id} has had almost no idle time on {cores} {} for 30 s",
                listed(named, saturated.len())
            );
            let action = format!(
                "See the hottest partitions under Cores. Spread a hot topic with {}, let producers batch more (linger.ms), or add cores.",
                self.command("topic alter TOPIC --partitions N")
            );
            self.add(Warning, "core_saturated", summary, action);
        }
        if let Some((core, stall)) = symptoms.stalled_cores.first() {
            let summary = format!(
                "Core {core} of node {id} stalled in the last two minutes: {}",
                short(stall)
            );
            let action = "The node's log says whether the task computed or was blocked. Run `ringmain tune check` on its host, and look for swapping or other programs on its cores.";
            self.add(Warning, "core_stalled", summary, action.to_owned());
        }
        let minutes = symptoms.oldest_transaction_ms / 60_000;
        if minutes >= TRANSACTION_MINUTES_MAX {
            let summary = format!(
                "A transaction that node {id} coordinates has been open for {minutes} minutes, and holds back read_committed consumers"
            );
            let action = format!(
                "Find it with {}. If its producer is stuck, run {}.",
                self.command("txn list --state Ongoing"),
                self.command("txn abort TRANSACTIONAL_ID")
            );
            self.add(Warning, "old_transaction", summary, action);
        }
    }

    fn check_groups(&mut self, mut growing: Vec<&GrowingLag>) {
        growing.retain(|it| (self.may_see)(ResourceType::Group, &it.group));
        growing.sort_compact_by_key(|it| std::cmp::Reverse(it.to));
        for lag in growing.into_iter().take(GROUPS_MAX) {
            let name = short(&lag.group);
            let summary = format!(
                "The lag of group {name} has grown from {} to {} in {} minutes",
                lag.from,
                lag.to,
                lag.seconds / 60
            );
            let cannot_be_pasted =
                name != lag.group || name.starts_with('-') || name.contains(needs_escape);
            let word = if cannot_be_pasted {
                "GROUP".to_owned()
            } else {
                shell_word(&name)
            };
            let action = format!(
                "Check that its consumers run and keep up: {}. Add consumers if they are busy, or delete the group if it is no longer used.",
                self.command(&format!("group describe {word}"))
            );
            self.add(Warning, "growing_lag", summary, action).group = Some(lag.group.clone());
        }
    }
}

fn leaderless_reason(image: &MetadataImage, cluster: &ClusterStatus, name: &str) -> Option<String> {
    let (topic, index) = name.rsplit_once('-')?;
    let (topic, index) = (image.topic(topic)?, index.parse().ok()?);
    let partition = topic.partition(index)?;
    if image.has_offline_leader(topic.key(index), partition) {
        return Some(why_sole_replica_is_offline(partition.leader.0));
    }
    let replicas: Vec<i32> = partition.replicas.iter().map(|it| it.0).collect();
    let in_sync: Vec<i32> = partition.isr.iter().map(|it| it.0).collect();
    let fenced = cluster.brokers_in(BrokerState::Fenced).map(|it| it.id);
    let down: Vec<i32> = fenced.filter(|id| replicas.contains(id)).collect();
    Some(why_leaderless(&replicas, &in_sync, &down))
}

/// Returns the `ERROR` part of `PATH: ERROR`.
fn without_path(reason: &str) -> String {
    let has_path = reason.contains('/');
    let error = reason.rsplit_once(": ").filter(|_| has_path);
    error.map_or(reason, |(_, error)| error).to_owned()
}

fn counted(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// Truncates the text and removes backticks, so that untrusted text cannot pass for a suggested command.
fn short(text: &str) -> String {
    shortened_to(text, TEXT_BYTES_MAX).replace('`', "'")
}

#[cfg(test)]
mod tests;
