//! Watches running reassignments, beside which the controller may repair the same partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{Break, Continue};
use std::time::{Duration, Instant};

use ringmain_base::compact::CollectCompact;
use ringmain_base::text::counted;
use ringmain_client::reassignment_progress::{Move, find_partition, progress};
use ringmain_client::reassignments::{Reassignment, Reassignments, TopicPartition};
use ringmain_client::{BrokerInfo, ClientError, Cluster, ClusterInfo};
use ringmain_cluster::balancing::progress::Wait;
use ringmain_command::{Failure, print_notice, watch};

pub(crate) const DETACHED: &str = "submitted moves go on, with their throttle; `ringmain cluster reassignments` watches, throttles or cancels them";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The first pause. It doubles up to [`POLL_INTERVAL`], so that small moves return at once.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the progress is measured, unless a bar shows it.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// The user is notified of a wait that has lasted this long. A wait for disk space then ends the command.
const WAIT_NOTICE_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct Awaited {
    pub change: Reassignment,
    /// The controller may redirect or cancel the move, so any outcome is accepted.
    pub is_automatic: bool,
}

impl Awaited {
    /// Whether the partition's replicas show that the move has succeeded. Since then, the controller may have replaced
    /// those on nodes that are down, and added others.
    fn is_fulfilled_by(&self, replicas: &[i32], live: &[BrokerInfo]) -> bool {
        let Reassignment { original, target } = &self.change;
        let is_down = |node: &i32| live.iter().all(|it| it.id != *node);
        let mut removed = original.iter().filter(|it| !target.contains(it));
        replicas.len() >= target.len()
            && removed.all(|it| !replicas.contains(it))
            && target.iter().all(|it| replicas.contains(it) || is_down(it))
    }

    /// Whether `running` is this move, and would bring back a replica that a repair has replaced since it was planned.
    pub fn is_outdated(&self, running: &Reassignment) -> bool {
        !self.is_automatic
            && running.target == self.change.target
            && running
                .adding()
                .any(|it| self.change.original.contains(&it))
    }

    /// Whether `running` is a later move of the partition.
    fn is_succeeded_by(&self, running: &Reassignment, live: &[BrokerInfo]) -> bool {
        running.target != self.change.target && self.is_fulfilled_by(&running.original, live)
    }
}

/// The moves that have ended with other replicas than their target.
#[must_use]
#[derive(Debug, Default)]
pub struct Ended(Vec<TopicPartition>);

impl Ended {
    pub fn verify(self) -> Result<(), Failure> {
        self.0.first().map_or(Ok(()), |(topic, index)| {
            Err(Failure::run(format!(
                "another client cancelled or replaced {}, such as that of {topic}-{index}",
                counted(self.0.len() as u64, "move")
            )))
        })
    }
}

/// Waits until all of these moves have ended.
///
/// # Errors
/// Also if a move waits for space on a full disk.
pub fn wait(
    cluster: &mut Cluster,
    mut pending: BTreeMap<TopicPartition, Awaited>,
) -> Result<Ended, Failure> {
    let all = pending
        .iter()
        .map(|(name, it)| (name.clone(), it.change.clone()));
    let all: Reassignments = all.collect_compact();
    let (mut measured_at, mut interval) = (Instant::now(), FIRST_POLL_INTERVAL);
    let (mut ended, mut waits) = (Ended::default(), Waits::default());
    watch(DETACHED, |bar| {
        let started = Instant::now();
        let running = cluster.with_failover(|it| still_running(it, &pending))?;
        if running.is_empty() || !bar.is_hidden() || measured_at.elapsed() >= MEASURE_INTERVAL {
            // Each move is judged soon after its end, before the controller may move its partition again.
            let (running, info, later) = cluster.with_failover(|it| {
                // After a failover, the first list may be older than the moves.
                it.home().sync_metadata()?;
                let running = still_running(it, &pending)?;
                Ok((running, it.info()?, it.home().reassignments()?))
            })?;
            let over = pending.extract_if(.., |name, _| !running.contains_key(name));
            let missed = over.filter(|(name, it)| is_missed(name, it, &info, &later));
            ended.0.extend(missed.map(|it| it.0));
            if pending.is_empty() {
                return Ok(Break(()));
            }
            let moves = progress(cluster, &info, &all);
            measured_at = Instant::now();
            let is_running = |it: &&Move| running.contains_key(&(it.topic.clone(), it.partition));
            let waiting = moves.iter().filter(is_running);
            let waiting = Vec::from_iter(waiting.filter_map(|it| Some((it.wait()?, it))));
            for wait in waits.newly_lasting(waiting.iter().map(|it| it.0), measured_at) {
                let text = describe(wait, &waiting);
                if let Wait::DiskSpace(_) = wait {
                    return Err(Failure::run(format!(
                        "{text}; free some space there and run the command again, or run `ringmain cluster reassignments --cancel`"
                    )));
                }
                bar.suspend(|| print_notice(&text));
            }
            let is_first = bar.length() == Some(0);
            bar.set_length(moves.iter().map(|it| it.copy_bytes).sum());
            bar.set_position(moves.iter().filter_map(|it| it.copied_bytes).sum());
            if is_first {
                // Bytes copied before the watch began must not count towards the rate.
                bar.reset_eta();
            }
            bar.set_message(counted(running.len() as u64, "partition"));
        }
        // A large cluster is polled less often.
        let pause = started.elapsed().clamp(interval, MEASURE_INTERVAL);
        interval = POLL_INTERVAL.min(2 * interval);
        Ok(Continue(pause))
    })?;
    Ok(ended)
}

fn still_running(
    cluster: &mut Cluster,
    pending: &BTreeMap<TopicPartition, Awaited>,
) -> Result<Reassignments, ClientError> {
    let mut running = cluster.home().reassignments()?;
    let live = cluster.live_brokers()?;
    running
        .retain(|name, it| (pending.get(name)).is_some_and(|own| !own.is_succeeded_by(it, &live)));
    Ok(running)
}

/// `running` was listed after `info`, which shows the old and the new replicas of a move together.
fn is_missed(
    name: &TopicPartition,
    ended: &Awaited,
    info: &ClusterInfo,
    running: &Reassignments,
) -> bool {
    let replicas = running.get(name).map(|it| &it.original);
    let replicas = replicas.or_else(|| Some(&find_partition(info, name)?.replicas));
    !ended.is_automatic && replicas.is_some_and(|it| !ended.is_fulfilled_by(it, &info.brokers))
}

fn describe(wait: Wait, waiting: &[(Wait, &Move)]) -> String {
    let alike = Vec::from_iter(waiting.iter().filter(|it| it.0 == wait));
    let example = (alike.first()).map_or(String::new(), |(_, it)| {
        format!("{}-{}", it.topic, it.partition)
    });
    match alike.len() {
        0 | 1 => format!("the move of {example} {wait}"),
        count => format!("each of {count} moves, such as that of {example}, {wait}"),
    }
}

/// Since when moves wait for each cause, and whether that was reported.
#[derive(Default)]
struct Waits(BTreeMap<Wait, (Instant, bool)>);

impl Waits {
    /// Returns each wait once, when it has lasted for [`WAIT_NOTICE_AFTER`].
    fn newly_lasting(&mut self, present: impl Iterator<Item = Wait>, now: Instant) -> Vec<Wait> {
        let present = BTreeSet::from_iter(present);
        self.0.retain(|it, _| present.contains(it));
        let lasting = present.into_iter().filter(|wait| {
            let (since, is_reported) = self.0.entry(*wait).or_insert((now, false));
            now >= *since + WAIT_NOTICE_AFTER && !std::mem::replace(is_reported, true)
        });
        lasting.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(original: &[i32], target: &[i32]) -> Reassignment {
        Reassignment {
            original: original.to_vec(),
            target: target.to_vec(),
        }
    }

    #[test]
    fn each_lasting_wait_is_noticed_once() {
        let (mut waits, start) = (Waits::default(), Instant::now());
        let steps = [(0, 1), (4, 1), (5, 1), (30, 1), (31, 2), (32, 1), (37, 1)];
        let due = steps.map(|(second, node)| {
            let present = [Wait::Node(node)].into_iter();
            waits
                .newly_lasting(present, start + Duration::from_secs(second))
                .len()
        });
        assert_eq!(due, [0, 0, 1, 0, 0, 0, 1]);
    }

    /// Nodes 2 and 3 are dead, and node 4 replaces node 3.
    #[test]
    fn a_repair_of_another_replica_is_no_failure_and_is_not_undone() {
        let live = [1, 4, 5].map(|id| BrokerInfo {
            id,
            address: String::new(),
            rack: None,
        });
        let own = Awaited {
            change: change(&[1, 2, 3], &[1, 2, 4]),
            is_automatic: false,
        };
        for (replicas, expected) in [
            (&[1, 2, 4][..], true),
            (&[1, 5, 4], true),
            (&[1, 2, 3], false),
            (&[1, 2, 5], false),
            (&[1, 4], false),
        ] {
            assert_eq!(
                own.is_fulfilled_by(replicas, &live),
                expected,
                "{replicas:?}"
            );
        }
        assert!(own.is_succeeded_by(&change(&[1, 2, 4], &[1, 5, 4]), &live));
        assert!(!own.is_succeeded_by(&own.change, &live));
        assert!(own.is_outdated(&change(&[1, 5, 3], &[1, 2, 4])));
        assert!(!own.is_outdated(&own.change));
    }
}
