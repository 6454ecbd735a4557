//! Plans and running moves as text and JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::HumanDuration;
use serde::Serialize;

use super::snapshot::Snapshot;
use crate::topic::joined;
use ringmain_base::compact::SortCompact;
use ringmain_base::text::counted;
use ringmain_base::units::show_bytes;
use ringmain_client::reassignment_progress::{Move, Outlook};
use ringmain_client::reassignments::Reassignments;
use ringmain_cluster::planner::Goal;
use ringmain_command::output::{print_json, print_lines};
use ringmain_command::{Column, Failure, Listing};
use ringmain_status::balancing::BalancingStatus;

/// The most moves shown in the text; the JSON has all.
const ROWS_MAX: usize = 40;

pub(crate) fn moves_text(moves: &[Move]) -> String {
    let has_goals = moves.iter().any(|it| it.goal.is_some());
    let mut columns = vec![
        Column::Text("PARTITION"),
        Column::Text("FROM"),
        Column::Text("TO"),
        Column::Number("COPY"),
    ];
    columns.extend(has_goals.then_some(Column::Text("GOAL")));
    columns
        .extend((moves.iter().any(|it| it.outlook.is_some())).then_some(Column::Text("PROGRESS")));
    let mut listing = Listing::new(&columns);
    for it in most_urgent_first(moves).into_iter().take(ROWS_MAX) {
        let copied = it
            .copied_bytes
            .map(|bytes| format!("{} of ", show_bytes(bytes)));
        let mut row = vec![
            format!("{}-{}", it.topic, it.partition),
            joined(&it.from),
            joined(&it.to),
            copied.unwrap_or_default() + &show_bytes(it.copy_bytes),
        ];
        row.extend(has_goals.then(|| it.goal.unwrap_or("-").to_owned()));
        row.extend(it.outlook.map(outlook_text));
        listing.row(row);
    }
    match moves.len().saturating_sub(ROWS_MAX) {
        0 => listing.text(),
        more => format!("{}\nand {more} more; --json lists all", listing.text()),
    }
}

/// Moves that wait come first, so that a shortened list has them.
fn most_urgent_first(moves: &[Move]) -> Vec<&Move> {
    let (waiting, others): (Vec<_>, Vec<_>) = moves.iter().partition(|it| it.wait().is_some());
    [waiting, others].concat()
}

pub(crate) fn outlook_text(outlook: Outlook) -> String {
    match outlook {
        Outlook::Copying {
            bytes_per_second,
            seconds_left,
        } => format!(
            "{}/s, about {} left",
            show_bytes(bytes_per_second),
            HumanDuration(Duration::from_secs(seconds_left))
        ),
        Outlook::Waiting(wait) => wait.to_string(),
    }
}

/// One line for many running moves: the state of one that waits, or else of the one that takes longest.
pub(crate) fn running_summary(moves: &[Move]) -> String {
    let urgency = |it: &&Move| match it.outlook {
        Some(Outlook::Copying { seconds_left, .. }) => (false, seconds_left),
        _ => (it.wait().is_some(), 0),
    };
    let slowest = moves.iter().max_by_key(urgency).and_then(|it| {
        let state = outlook_text(it.outlook?);
        Some(format!(
            "; the slowest is {}-{}: {state}",
            it.topic, it.partition
        ))
    });
    let count = counted(moves.len() as u64, "partition");
    format!("{count} being moved{}", slowest.unwrap_or_default())
}

pub(crate) fn running_text(moves: &[Move]) -> String {
    match moves.len() {
        0 => "no partition is being moved".to_owned(),
        count => format!(
            "{} being moved:\n{}",
            counted(count as u64, "partition"),
            moves_text(moves)
        ),
    }
}

pub(crate) fn add_goals(moves: &mut [Move], balancing: &BalancingStatus) {
    for it in moves {
        it.goal = balancing.goal_of(&it.topic, it.partition).map(Goal::name);
    }
}

pub(crate) fn balancing_text(status: &BalancingStatus) -> String {
    let mode = status.mode.name();
    let state = match status.pending_partitions as u64 {
        _ if status.is_paused => ", paused".to_owned(),
        0 => String::new(),
        count => format!(
            "; {} of {} to copy, {}",
            show_bytes(status.pending_bytes),
            counted(count, "partition"),
            status.seconds_left.map_or_else(
                || "with no end in sight while a copy waits".to_owned(),
                |it| format!("in about {}", HumanDuration(Duration::from_secs(it)))
            )
        ),
    };
    format!("automatic moves: {mode}{state}")
}

#[derive(Debug, Default, Serialize)]
pub struct Report {
    dry_run: bool,
    moves: Vec<Move>,
    copy_bytes: u64,
    nodes: Vec<NodeChange>,
    pub(crate) already_running: usize,
    pub(crate) leaders_elected: usize,
    /// Whether the plan has left out partitions that cannot move yet.
    #[serde(skip)]
    pub(crate) is_blocked: bool,
    /// What was done besides the moves, or would be.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) steps: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) next_steps: Vec<String>,
}

#[derive(Debug, Serialize)]
struct NodeChange {
    id: i32,
    rack: Option<String>,
    is_up: bool,
    is_cordoned: bool,
    before: Load,
    after: Load,
}

#[derive(Debug, Default, Serialize)]
struct Load {
    replicas: usize,
    /// The number of partitions for which the node is the preferred leader.
    leaders: usize,
    size_bytes: u64,
}

fn add_load(loads: &mut BTreeMap<i32, Load>, replicas: &[i32], size_bytes: u64) {
    for (position, node) in replicas.iter().enumerate() {
        let load = loads.entry(*node).or_default();
        load.replicas += 1;
        load.leaders += usize::from(position == 0);
        load.size_bytes = load.size_bytes.saturating_add(size_bytes);
    }
}

impl Report {
    pub fn new(Snapshot { layout, .. }: &Snapshot, plan: &Reassignments, dry_run: bool) -> Self {
        let (mut before, mut after, mut moves) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for partition in &layout.partitions {
            let (change, size) = (plan.get(&partition.name), partition.size_bytes);
            add_load(&mut before, &partition.replicas, size);
            add_load(
                &mut after,
                change.map_or(&partition.replicas, |it| &it.target),
                size,
            );
            moves.extend(change.map(|it| Move::new(&partition.name, it, size)));
        }
        moves.sort_compact_by_key(|it| std::cmp::Reverse(it.copy_bytes));
        let nodes = layout.nodes.iter().map(|(id, node)| NodeChange {
            id: *id,
            rack: node.rack.clone(),
            is_up: node.is_up,
            is_cordoned: node.is_cordoned,
            before: before.remove(id).unwrap_or_default(),
            after: after.remove(id).unwrap_or_default(),
        });
        Self {
            dry_run,
            copy_bytes: moves
                .iter()
                .map(|it| it.copy_bytes)
                .fold(0, u64::saturating_add),
            moves,
            nodes: nodes.collect(),
            ..Self::default()
        }
    }

    pub(crate) fn without_moves(snapshot: &Snapshot, dry_run: bool) -> Self {
        Self::new(snapshot, &Reassignments::new(), dry_run)
    }

    /// Adds the report of a further plan of the same command.
    pub(crate) fn append(&mut self, later: Self) {
        let again = BTreeSet::from_iter(later.moves.iter().map(|it| (&it.topic, it.partition)));
        self.moves
            .retain(|it| !again.contains(&(&it.topic, it.partition)));
        self.moves.extend(later.moves);
        self.copy_bytes = (self.moves.iter().map(|it| it.copy_bytes)).fold(0, u64::saturating_add);
        for node in later.nodes {
            if let Some(known) = self.nodes.iter_mut().find(|it| it.id == node.id) {
                known.after = node.after;
            }
        }
        self.leaders_elected += later.leaders_elected;
        self.is_blocked = later.is_blocked;
        for warning in later.warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }

    pub(crate) fn is_up(&self, node: i32) -> bool {
        self.nodes.iter().any(|it| it.id == node && it.is_up)
    }

    pub(crate) fn print(&self, as_json: bool) -> Result<(), Failure> {
        if as_json {
            return print_json(self);
        }
        let mut parts = vec![self.nodes_text(), self.summary()];
        if self.dry_run && !self.moves.is_empty() {
            parts.insert(0, moves_text(&self.moves));
        }
        parts.extend(self.warnings.iter().map(|it| format!("WARNING: {it}")));
        if !self.steps.is_empty() {
            let label = if self.dry_run {
                "would also"
            } else {
                "also done"
            };
            parts.push(format!("{label}:\n  {}", self.steps.join("\n  ")));
        }
        if !self.next_steps.is_empty() {
            parts.push(format!("next:\n  {}", self.next_steps.join("\n  ")));
        }
        print_lines(&parts.join("\n\n"))
    }

    fn nodes_text(&self) -> String {
        let mut listing = Listing::new(&[
            Column::Number("NODE"),
            Column::Text("RACK"),
            Column::Number("REPLICAS"),
            Column::Number("LEADERS"),
            Column::Number("SIZE"),
            Column::Text("STATE"),
        ]);
        for node in &self.nodes {
            let change = |show: fn(&Load) -> String| match (show(&node.before), show(&node.after)) {
                (before, after) if before == after => after,
                (before, after) => format!("{before} -> {after}"),
            };
            let state = if node.is_up { "up" } else { "down" };
            listing.row([
                node.id.to_string(),
                node.rack.clone().unwrap_or_else(|| "-".to_owned()),
                change(|it| it.replicas.to_string()),
                change(|it| it.leaders.to_string()),
                change(|it| show_bytes(it.size_bytes)),
                format!(
                    "{state}{}",
                    if node.is_cordoned { ", cordoned" } else { "" }
                ),
            ]);
        }
        listing.text()
    }

    fn summary(&self) -> String {
        let (partitions, bytes) = (
            counted(self.moves.len() as u64, "partition"),
            show_bytes(self.copy_bytes),
        );
        let mut text = match (self.moves.is_empty(), self.dry_run) {
            (true, _) => "nothing to move".to_owned(),
            (false, true) => format!("would reassign {partitions} and copy {bytes}"),
            (false, false) => format!("reassigned {partitions} and copied {bytes}"),
        };
        if self.already_running > 0 {
            let state = if self.dry_run {
                "still running"
            } else {
                "finished"
            };
            text += &format!(
                "; {} {state}",
                counted(self.already_running as u64, "earlier move")
            );
        }
        if self.leaders_elected > 0 {
            text += &format!(
                "; elected {}",
                counted(self.leaders_elected as u64, "preferred leader")
            );
        }
        text
    }
}
