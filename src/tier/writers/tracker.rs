//! Decides which heartbeats belong to this cluster. It does no I/O.
//!
//! | A heartbeat of | Is |
//! |---|---|
//! | This data directory | A predecessor's if the directory has its sequence or only its registration, and it stops; else another writer's |
//! | A process that this node has seen registered | This cluster's |
//! | Another process of a registered directory | Unexplained until that directory's node deletes it |
//! | A directory that is not registered | Unexplained until a node that has seen it registered deletes it |
//!
//! A heartbeat that stops changing proves nothing: its writer may only be cut off from the object store.
//!
//! A denied heartbeat hides its sequence, so its writer may have continued after this directory was copied. It allows
//! overwrites once it has stopped changing, and never deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Access, Heartbeats, Sighting, Writer, timeout_of};

/// An unexplained heartbeat is reported after this time. A node that restarts explains its own much sooner.
const UNEXPLAINED_MAX: Duration = Duration::from_secs(60);

/// The last durable sequence of each process of a data directory, by incarnation.
pub type Sequences = BTreeMap<u64, u64>;

#[derive(Debug, Default)]
pub struct Tracker {
    /// The writers that are or were registered.
    members: BTreeSet<Writer>,
    /// When each heartbeat was first seen, and its state then.
    first_seen: BTreeMap<Writer, (Duration, Sighting)>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Verdict {
    pub access: Access,
    /// A conflicting or unexplained writer, which the caller reports.
    pub other_writer: Option<Writer>,
    /// Stopped processes of this cluster, whose heartbeats are to be deleted.
    pub stopped: Vec<Writer>,
    /// Processes that this node has never seen registered, and whose heartbeats do not change.
    pub silent: Vec<Writer>,
    /// A stopped process whose heartbeat is denied, which the caller reports.
    pub denied: Option<Writer>,
}

impl Tracker {
    pub fn new(members: BTreeSet<Writer>) -> Self {
        Self {
            members,
            first_seen: BTreeMap::new(),
        }
    }

    pub fn members(&self) -> &BTreeSet<Writer> {
        &self.members
    }

    /// `heartbeats` are those of the listed writers that are not `registered`.
    pub fn judge(
        &mut self,
        (own, sequences): (&Writer, &Sequences),
        registered: &BTreeSet<Writer>,
        heartbeats: &Heartbeats,
        now: Duration,
    ) -> Verdict {
        self.members.retain(|it| heartbeats.contains_key(it));
        self.members.extend(registered.iter().cloned());
        self.first_seen.retain(|it, _| heartbeats.contains_key(it));
        let (mut access, mut other_writer, mut stopped) = (Access::Delete, None, Vec::new());
        let (mut has_copy, mut denied, mut silent) = (false, None, Vec::new());
        for (writer, &seen) in heartbeats {
            let first_seen = self.first_seen.entry(writer.clone());
            let (since, first) = *first_seen.or_insert((now, seen));
            let (age, heartbeat) = (now.saturating_sub(since), seen.heartbeat);
            let is_own = writer.directory_id == own.directory_id;
            let is_peers =
                !is_own && (registered.iter()).any(|it| it.directory_id == writer.directory_id);
            let sequence = heartbeat.map_or(0, |it| it.durable_sequence);
            let is_recorded = match sequences.get(&writer.incarnation) {
                Some(recorded) => *recorded >= sequence,
                None => self.members.contains(writer),
            };
            let is_running = match heartbeat.zip(first.heartbeat) {
                // One heartbeat may arrive after its process has ended.
                Some((last, first)) => last.sequence.saturating_sub(first.sequence) > 1,
                None => (seen.is_denied || first.is_denied) && seen.is_after(&first),
            };
            if is_own && (!is_recorded || is_running) {
                (access, other_writer, has_copy) = (Access::Add, Some(writer), true);
            } else if is_peers && self.members.contains(writer) {
                // The writer's own node deletes this heartbeat.
            } else if is_peers
                || (!is_own && seen.is_after(&first) && !self.members.contains(writer))
            {
                access = Access::Add;
                other_writer = other_writer.or((age >= UNEXPLAINED_MAX).then_some(writer));
            } else if seen.is_denied && age < timeout_of(heartbeat) {
                access = Access::Read;
            } else if seen.is_denied {
                (access, denied) = (access.min(Access::Overwrite), Some(writer));
            } else if age < timeout_of(heartbeat) {
                access = access.min(Access::Overwrite);
            } else if is_own || self.members.contains(writer) {
                stopped.push(writer.clone());
            } else {
                silent.push(writer.clone());
                access = access.min(Access::Overwrite);
                if age >= UNEXPLAINED_MAX {
                    (access, other_writer) =
                        (access.min(Access::Add), other_writer.or(Some(writer)));
                }
            }
        }
        // Two nodes that have restarted must not wait for each other.
        stopped.retain(|it| {
            access > Access::Add || (!has_copy && it.directory_id == own.directory_id)
        });
        Verdict {
            access,
            other_writer: other_writer.cloned(),
            stopped,
            silent,
            denied: denied.cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writers::Heartbeat;
    use ringmain_base::NodeId;

    fn writer(directory_id: &str, incarnation: u64) -> Writer {
        Writer {
            node: NodeId(1),
            directory_id: directory_id.to_owned(),
            incarnation,
        }
    }

    #[test]
    fn only_the_stopped_processes_of_this_cluster_allow_deletions() {
        use Access::{Add, Delete, Overwrite};
        let (own, sequences) = (writer("own", 2), Sequences::from([(1, 7)]));
        let registered = BTreeSet::from([own.clone(), writer("peer", 4)]);
        // A writer, its sequence and the access at first and a minute later, and whether its heartbeat is then deleted.
        for row in [
            (writer("own", 1), [7, 7], [Overwrite, Delete], true),
            (writer("own", 1), [6, 7], [Overwrite, Delete], true),
            (writer("own", 1), [7, 8], [Overwrite, Add], false),
            (writer("own", 1), [5, 7], [Overwrite, Add], false),
            (writer("own", 8), [1, 1], [Overwrite, Delete], true),
            (writer("own", 9), [1, 1], [Add, Add], false),
            (writer("peer", 3), [1, 1], [Delete, Delete], false),
            (writer("peer", 9), [1, 1], [Add, Add], false),
            (writer("gone", 5), [1, 1], [Overwrite, Delete], true),
            (writer("gone", 9), [1, 1], [Overwrite, Add], false),
            (writer("gone", 9), [1, 2], [Overwrite, Add], false),
        ] {
            let members = [("own", 1), ("own", 8), ("peer", 3), ("gone", 5)];
            let mut tracker = Tracker::new(members.map(|(id, it)| writer(id, it)).into());
            let [first, later] = [0, 1].map(|step| {
                let heartbeat = Heartbeat {
                    sequence: row.1[step],
                    durable_sequence: row.1[step],
                    interval_ms: u64::MAX,
                };
                let seen = Sighting {
                    heartbeat: Some(heartbeat),
                    ..Sighting::default()
                };
                let heartbeats = [(row.0.clone(), seen)].into();
                let now = UNEXPLAINED_MAX * step as u32;
                tracker.judge((&own, &sequences), &registered, &heartbeats, now)
            });
            assert_eq!(
                (first.access, first.stopped.len()),
                (row.2[0], 0),
                "{row:?}"
            );
            let is_silent = row.0 == writer("gone", 9) && row.1[0] == row.1[1];
            let expected = Verdict {
                silent: Vec::from_iter(is_silent.then(|| row.0.clone())),
                access: row.2[1],
                other_writer: (row.2[1] == Add).then(|| row.0.clone()),
                stopped: Vec::from_iter(row.3.then(|| row.0.clone())),
                denied: None,
            };
            assert_eq!(later, expected, "{row:?}");
        }
    }

    #[test]
    fn a_denied_heartbeat_allows_overwrites_only_once_it_has_stopped_changing() {
        use Access::{Add, Delete, Overwrite, Read};
        let (own, sequences) = (writer("own", 2), Sequences::from([(1, 7)]));
        let registered = BTreeSet::from([own.clone(), writer("peer", 4)]);
        // A writer, and its modification time and the access at first and a minute later.
        for row in [
            (writer("own", 1), [5, 5], [Read, Overwrite]),
            (writer("own", 1), [5, 6], [Read, Add]),
            (writer("own", 9), [5, 5], [Add, Add]),
            (writer("peer", 3), [5, 5], [Delete, Delete]),
            (writer("peer", 9), [5, 5], [Add, Add]),
            (writer("gone", 9), [5, 5], [Read, Overwrite]),
            (writer("gone", 9), [5, 6], [Read, Add]),
        ] {
            let mut tracker = Tracker::new([writer("own", 1), writer("peer", 3)].into());
            for step in [0, 1] {
                let seen = Sighting {
                    is_denied: true,
                    modified_ms: Some(row.1[step]),
                    ..Sighting::default()
                };
                let heartbeats = [(row.0.clone(), seen)].into();
                let now = UNEXPLAINED_MAX * step as u32;
                let verdict = tracker.judge((&own, &sequences), &registered, &heartbeats, now);
                assert_eq!(
                    (verdict.access, verdict.denied.is_some(), verdict.stopped),
                    (row.2[step], row.2[step] == Overwrite, Vec::new()),
                    "{row:?}"
                );
            }
        }
    }
}
