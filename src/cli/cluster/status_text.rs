//! The text of `ringmain cluster status`. The problems come first, and the rest is kept short enough that they stay on
//! the screen.

use std::collections::BTreeMap;

use super::Report;
use super::problems::{self, Entry};
use super::replication::Replication;
use crate::reassign::report::{balancing_text, running_summary, running_text};
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_base::text::{counted, listed, printable};
use ringmain_command::{Column, Listing};
use ringmain_status::balancing::BalancingStatus;
use ringmain_status::cluster::BrokerState;
use ringmain_status::problems::Severity;

const PROBLEMS_MAX: usize = 6;
/// The most items in a list: names in a line, or the causes of a problem.
const ITEMS_MAX: usize = 3;
/// The most rows in a table below a problem.
const ROWS_MAX: usize = 8;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Detail {
    /// Nothing is left out.
    pub all: bool,
    pub cores: bool,
}

pub(super) fn text(report: &Report, detail: Detail) -> String {
    let problems = problems::find(report);
    let is_brief = !problems.is_empty() && !detail.all;
    let mut page = Page {
        report,
        detail,
        is_brief,
        is_shortened: false,
    };
    let paragraphs = [
        page.problems(&problems),
        page.brokers(),
        page.cores(),
        page.facts(),
        page.reassignments(),
        page.caveats(),
    ];
    let paragraphs: Vec<_> = paragraphs.into_iter().filter(|it| !it.is_empty()).collect();
    paragraphs.join("\n\n")
}

struct Page<'a> {
    report: &'a Report,
    detail: Detail,
    /// Whether tables are shortened, to keep the problems on the screen.
    is_brief: bool,
    /// Whether `--all` would show more.
    is_shortened: bool,
}

impl Page<'_> {
    /// How many of `count` items are shown.
    fn shown(&mut self, count: usize, max: usize) -> usize {
        let shown = if self.detail.all {
            count
        } else {
            count.min(max)
        };
        self.is_shortened |= shown < count;
        shown
    }

    fn names(&mut self, names: &[impl ToString]) -> String {
        let shown = &names[..self.shown(names.len(), ITEMS_MAX)];
        listed(shown.iter().map(ToString::to_string), names.len())
    }

    fn is_served(&self) -> bool {
        let availability = &self.report.availability;
        self.report.is_healthy == Some(true) && availability.unreachable.is_empty()
    }

    fn problems(&mut self, problems: &[Entry<'_>]) -> String {
        if problems.is_empty() {
            return match self.is_served() {
                true => "no problems: all partitions are served",
                false => {
                    "no problems found: all partitions have a leader, and all replicas are in sync"
                }
            }
            .to_owned();
        }
        let mut lines = Vec::new();
        let (shown, others) = problems.split_at(self.shown(problems.len(), PROBLEMS_MAX));
        for problem in shown {
            let label = match problem.severity {
                Severity::Critical => "CRITICAL",
                Severity::Warning => "WARNING",
            };
            lines.push(format!("{label}: {}", problem.summary));
            lines.extend(self.causes(problem));
            lines.extend((!problem.action.is_empty()).then(|| format!("  {}", problem.action)));
        }
        if !others.is_empty() {
            lines.push(format!(
                "and {}",
                counted(others.len() as u64, "more problem")
            ));
        }
        let are_reached = self.report.availability.unreachable_from_here.is_empty();
        if self.is_served()
            && are_reached
            && problems.iter().all(|it| it.severity == Severity::Warning)
        {
            lines.push("all partitions are served".to_owned());
        }
        paragraph(&lines)
    }

    fn causes(&mut self, problem: &Entry<'_>) -> Vec<String> {
        let (shown, others) = problem
            .causes
            .split_at(self.shown(problem.causes.len(), ITEMS_MAX));
        let mut lines = Vec::new();
        for cause in shown {
            match self.detail.all {
                true => lines.extend(
                    cause
                        .partitions
                        .iter()
                        .map(|it| format!("  {it}: {}", cause.reason)),
                ),
                false => lines.push(format!(
                    "  {}: {}",
                    self.names(&cause.partitions),
                    cause.reason
                )),
            }
        }
        match others.iter().map(|it| it.partitions.len()).sum::<usize>() {
            0 => {}
            more => lines.push(format!("  and {more} more, for other reasons")),
        }
        lines
    }

    fn brokers(&mut self) -> String {
        let (report, availability) = (self.report, &self.report.availability);
        // With several brokers, Metadata names an arbitrary one as the controller.
        let knows_controller = report.replication.is_some()
            || (report.brokers.len() == 1 && availability.fenced.is_empty());
        let none = || "-".to_owned();
        let rows = report.brokers.iter().map(|it| {
            let state = match availability.is_down(it.id) {
                true => "no response",
                false if knows_controller && report.controller == Some(it.id) => "up, controller",
                false => "up",
            };
            let (leads, holds) = (it.leads.to_string(), it.holds.to_string());
            let rack = it.rack.clone().unwrap_or_else(none);
            (
                it.id,
                [
                    it.id.to_string(),
                    it.address.clone(),
                    rack,
                    leads,
                    holds,
                    state.to_owned(),
                ],
            )
        });
        let mut rows: BTreeMap<i32, [String; 6]> = rows.collect_compact();
        for (id, address) in &availability.fenced {
            let address = address.clone().unwrap_or_else(none);
            rows.insert(
                *id,
                [
                    id.to_string(),
                    address,
                    none(),
                    none(),
                    none(),
                    "down".to_owned(),
                ],
            );
        }
        let mut rows: Vec<_> = rows.into_iter().collect();
        let (total, up) = (
            rows.len(),
            rows.iter().filter(|it| !availability.is_down(it.0)).count(),
        );
        if self.is_brief && total > ROWS_MAX {
            rows.sort_compact_by_key(|it| !availability.is_down(it.0));
            rows.truncate(self.shown(total, ROWS_MAX));
        }
        let more = match total - rows.len() {
            0 => String::new(),
            more => format!("\nand {more} more"),
        };
        let mut listing = Listing::new(&[
            Column::Number("BROKER"),
            Column::Text("ADDRESS"),
            Column::Text("RACK"),
            Column::Number("LEADS"),
            Column::Number("HOLDS"),
            Column::Text("STATE"),
        ]);
        for (_, row) in rows {
            listing.row(row);
        }
        format!(
            "cluster {}: {up} of {} up, {}, {}\n{}{more}",
            printable(report.cluster_id.as_deref().unwrap_or("without id")),
            counted(total as u64, "broker"),
            counted(report.topic_count as u64, "topic"),
            counted(report.partition_count as u64, "partition"),
            listing.text()
        )
    }

    fn cores(&mut self) -> String {
        let nodes = self
            .report
            .nodes
            .as_deref()
            .unwrap_or(self.report.node.as_slice());
        let text: String = nodes.iter().map(|it| it.text(self.detail.cores)).collect();
        let text = text.trim_start();
        let is_in_the_way = !self.is_served() || text.lines().count() > 2 * ROWS_MAX;
        if self.is_brief && !self.detail.cores && is_in_the_way {
            self.is_shortened |= !text.is_empty();
            return String::new();
        }
        text.to_owned()
    }

    fn facts(&mut self) -> String {
        let report = self.report;
        let mut lines = Vec::new();
        if let Some(replication) = &report.replication {
            lines.extend(quorum(replication));
            lines.extend(self.stop_checks(replication));
            lines.extend(self.replicas(replication));
            let is_shown = |it: &&BalancingStatus| !self.is_brief || it.pending_partitions > 0;
            lines.extend(
                replication
                    .balancing
                    .iter()
                    .filter(is_shown)
                    .map(balancing_text),
            );
        }
        for (backend, brokers) in &report.io_backends {
            lines.push(format!("I/O backend {backend}: broker {}", ids(brokers)));
        }
        lines.extend(report.relaxed_flush.notices());
        paragraph(&lines)
    }

    /// A dead node passes the check, since stopping it changes nothing. So a node is shown as safe to stop only if it
    /// is known to be running.
    fn stop_checks(&mut self, replication: &Replication) -> Vec<String> {
        let availability = &self.report.availability;
        let is_fenced = |id| {
            let mut controllers = replication.dedicated_controllers.iter();
            controllers.any(|it| it.id == id && it.state == BrokerState::Fenced)
        };
        // Group the nodes by their reasons. A node that can stop has none.
        let mut nodes: BTreeMap<&[String], Vec<i32>> = BTreeMap::new();
        for check in &replication.stop_checks {
            let is_shown = match check.can_stop {
                true => availability.running.contains(&check.node),
                false => !availability.is_down(check.node) && !is_fenced(check.node),
            };
            if is_shown {
                // During an outage each node has many reasons, which the problem list already shows.
                let max = if self.is_served() { usize::MAX } else { 1 };
                let reasons = &check.reasons[..self.shown(check.reasons.len(), max)];
                nodes.entry(reasons).or_default().push(check.node);
            }
        }
        let mut nodes: Vec<_> = nodes.into_iter().collect();
        nodes.sort_compact_by_key(|(_, nodes)| nodes.first().copied());
        let shown = if self.is_brief {
            self.shown(nodes.len(), ITEMS_MAX)
        } else {
            nodes.len()
        };
        let lines = nodes.into_iter().take(shown).map(|(reasons, nodes)| {
            let who = format!(
                "{} {}",
                if nodes.len() == 1 { "node" } else { "nodes" },
                ids(&nodes)
            );
            match (reasons, nodes.len()) {
                ([], 1) => format!("{who} can be stopped safely"),
                ([], _) => format!("{who} can be stopped safely, one at a time"),
                _ => format!("{who} cannot be stopped safely: {}", reasons.join("; ")),
            }
        });
        lines.collect()
    }

    fn replicas(&mut self, replication: &Replication) -> Vec<String> {
        let availability = &self.report.availability;
        let lag = replication
            .replica_lag
            .iter()
            .filter(|it| !availability.is_down(it.follower));
        let lag = lag.map(|it| {
            format!(
                "{} on broker {} by {}",
                it.partition,
                it.follower,
                counted(it.records, "offset")
            )
        });
        let lag: Vec<String> = lag.collect();
        let lists = [
            (
                "replica",
                "lagging, in the partitions that this node leads",
                &lag,
            ),
            (
                "topic",
                "with only one copy",
                &replication.single_copy_topics,
            ),
        ];
        let lists = lists.into_iter().filter(|it| !it.2.is_empty());
        let lines = lists.map(|(what, title, names)| {
            format!(
                "{} {title}: {}",
                counted(names.len() as u64, what),
                self.names(names)
            )
        });
        lines.collect()
    }

    fn reassignments(&mut self) -> String {
        match self.report.reassignments.as_deref().unwrap_or_default() {
            [] => String::new(),
            moves if self.is_brief && moves.len() > ITEMS_MAX => {
                self.is_shortened = true;
                running_summary(moves)
            }
            moves => running_text(moves),
        }
    }

    fn caveats(&self) -> String {
        let view = match (&self.report.node, &self.report.replication) {
            (Some(_), _) => None,
            (None, Some(_)) => Some(
                "this is the view of a dedicated controller; for cores, disks, links, the object store, lag and damaged partitions, give --admin of a broker",
            ),
            (None, None) => Some(
                "whether partitions are damaged is not known: no admin HTTP of a Ringmain broker was found; give --admin HOST:PORT",
            ),
        };
        let more = self
            .is_shortened
            .then_some("this report is shortened; --all shows everything");
        let lines: Vec<&str> = more.into_iter().chain(view).collect();
        lines.join("\n")
    }
}

fn quorum(replication: &Replication) -> Vec<String> {
    let quorum = &replication.quorum;
    let leader =
        (quorum.controller).map_or("no controller".to_owned(), |id| format!("controller {id}"));
    let mut first = format!(
        "quorum: {leader}; term {}; voters {}",
        quorum.term,
        ids(&quorum.voters)
    );
    if !quorum.learners.is_empty() {
        first += &format!("; learners {}", ids(&quorum.learners));
    }
    let mut lines = vec![first];
    for node in &replication.dedicated_controllers {
        let state = match node.state {
            // Only a controller can record that a node is down.
            BrokerState::Active if quorum.controller.is_none() => "unknown",
            BrokerState::Active => "up",
            _ => "down, unreachable or starting",
        };
        lines.push(format!(
            "dedicated controller {} at {}: {state}",
            node.id, node.address
        ));
    }
    if !replication.cordoned_brokers.is_empty() {
        lines.push(format!(
            "cordoned (no new replicas): {}",
            ids(&replication.cordoned_brokers)
        ));
    }
    lines
}

fn ids(ids: &[i32]) -> String {
    listed(ids, ids.len())
}

fn paragraph(lines: &[String]) -> String {
    let lines: Vec<String> = lines.iter().map(|it| printable(it)).collect();
    lines.join("\n")
}
