//! The rule of every election that can lose records: the best log among the running replicas wins.

use crate::image::ReplicaStates;
use crate::reports::LogEnd;
use ringmain_base::NodeId;

/// A replica on a running node.
pub(super) struct Contender {
    pub node: NodeId,
    /// `None` until the replica has reported its log end in the current, leaderless epoch.
    pub log_end: Option<LogEnd>,
    /// False while its node is still fenced.
    pub can_lead: bool,
}

/// The replicas whose logs end last, by leader epoch and then by offset. Among equal logs, eligible replicas come first
/// and emptied ones last. A single contender needs no report.
///
/// # Errors
/// The node that the election has to wait for.
pub(super) fn best_logs(
    contenders: &[Contender],
    states: &ReplicaStates,
) -> Result<Vec<NodeId>, NodeId> {
    let silent = contenders.iter().find(|it| it.log_end.is_none());
    if let Some(silent) = silent.filter(|_| contenders.len() > 1) {
        return Err(silent.node);
    }
    let rank = |it: &Contender| {
        let is_eligible = states.eligible.contains(&it.node);
        let is_emptied = states.emptied.contains(&it.node);
        (it.log_end, is_eligible, !is_emptied, it.can_lead)
    };
    let best = contenders.iter().map(rank).max();
    let winners = contenders.iter().filter(|it| Some(rank(it)) == best);
    winners
        .map(|it| it.can_lead.then_some(it.node).ok_or(it.node))
        .collect()
}
