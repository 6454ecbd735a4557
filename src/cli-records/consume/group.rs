//! `consume --group`: consumes as a member of a consumer group.
//!
//! Offsets are committed only after their records were written to standard output. After a failure, records may be
//! repeated, but none is lost.

use std::thread;
use std::time::{Duration, Instant};

use super::pattern::{ReadError, TopicWatch};
use super::printing::Printing;
use super::{ConsumeArgs, led_topics, stretches_of};
use ringmain_base::compact::CollectCompact;
use ringmain_client::consumer::{Consumer, PartitionRange};
use ringmain_client::groups::GroupOffsets;
use ringmain_client::member::Membership;
use ringmain_client::{Cluster, TopicInfo};
use ringmain_command::Failure;

const COMMIT_EVERY: Duration = Duration::from_secs(5);
/// How often to check for a rebalance while this member has no partitions.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Prints the records of the assigned partitions, starting at the group's committed offsets.
pub(crate) fn read_in_group(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    names: &[&str],
    mut watch: Option<TopicWatch>,
    printing: &mut Printing,
) -> Result<(), Failure> {
    let mut member_id = String::new();
    loop {
        let matched = watch.as_ref().map(|it| it.topics.clone());
        let names: Vec<&str> = match &matched {
            Some(topics) => topics.iter().map(|it| it.name.as_str()).collect(),
            None => names.to_vec(),
        };
        // Refresh the metadata, since partitions may have been added.
        let topics = &match cluster.with_retries(|it| led_topics(it, &names, None)) {
            Ok(topics) => topics,
            Err(error) => {
                tolerate_topic_change(watch.as_mut(), cluster, error.into())?;
                continue;
            }
        };
        // The other members may take minutes to rejoin.
        let joining = || Membership::join(cluster, group, &names, &member_id);
        let membership = printing.interruptibly(joining)?;
        member_id = membership.member_id().to_owned();
        let is_known = |(name, index): &(String, i32)| {
            let mut named = topics.iter().filter(|it| it.name == *name);
            named.all(|it| usize::try_from(*index).is_ok_and(|index| index < it.partitions.len()))
        };
        if !membership.partitions.iter().all(is_known) {
            // Partitions were added during the join.
            continue;
        }
        printing.set_topics(topics);
        let mut round = Round {
            group,
            topics,
            membership: &membership,
            watch: watch.as_mut(),
        };
        let end = read_while_stable(args, cluster, &mut round, printing).or_else(|error| {
            tolerate_topic_change(round.watch.as_deref_mut(), cluster, error).map(|()| false)
        });
        let committed = match end {
            Ok(_) | Err(Failure::Signal(_)) => commit(cluster, &round, printing),
            // It is unknown which records were written, so commit nothing.
            Err(_) => Ok(()),
        };
        if let Ok(false) = end {
            committed.or_else(|error| tolerate_topic_change(watch.as_mut(), cluster, error))?;
            continue;
        }
        // Leave explicitly, so that the other members get the partitions without waiting for the session timeout.
        let left = membership.leave(cluster);
        end?;
        committed?;
        left?;
        return printing.finish(&format!(
            "nothing new in `{}` for group `{group}`; --follow waits for it",
            names.join("`, `")
        ));
    }
}

/// The state that lasts from one join to the next.
struct Round<'a> {
    group: &'a str,
    topics: &'a [TopicInfo],
    membership: &'a Membership,
    watch: Option<&'a mut TopicWatch>,
}

fn tolerate_topic_change(
    watch: Option<&mut TopicWatch>,
    cluster: &mut Cluster,
    error: ReadError,
) -> Result<(), Failure> {
    match watch {
        Some(watch) => watch.tolerate_topic_change(cluster, error),
        None => Err(error.failure),
    }
}

/// Returns false if the group rebalances or the topics change, and true once all requested records are printed.
fn read_while_stable(
    args: &ConsumeArgs,
    cluster: &mut Cluster,
    round: &mut Round<'_>,
    printing: &mut Printing,
) -> Result<bool, ReadError> {
    let (group, topics, membership) = (round.group, round.topics, round.membership);
    let committed = cluster.call_coordinator(group, |it| it.group_offsets(group))?;
    let mut reads = Vec::new();
    for (index, topic) in topics.iter().enumerate() {
        let own = membership.partitions.iter();
        let own = own
            .filter(|(name, _)| *name == topic.name)
            .map(|(_, partition)| *partition);
        let next = |partition| committed.get(&(topic.name.clone(), partition)).copied();
        // `--from` does not apply to a partition that was added since, which is read from its start.
        let is_added = |index| (round.watch.as_ref()).is_some_and(|it| it.is_new(topic, index));
        let (known, new): (Vec<i32>, Vec<i32>) =
            own.partition(|it| next(*it).is_some() || is_added(*it));
        let mut stretches = stretches_of(args, args.from, cluster, topic, &new)?;
        if args.from.is_some() {
            // Commit the start positions now: after a rebalance, `--from end` would resolve to other offsets.
            let begun = stretches.iter().map(|it| ((index, it.partition), it.next));
            printing.positions.extend(begun);
            commit(cluster, round, printing)?;
        }
        for stretch in stretches_of(args, None, cluster, topic, &known)? {
            let next = next(stretch.partition).unwrap_or(stretch.next);
            stretches.push(PartitionRange { next, ..stretch });
        }
        reads.push((topic, stretches));
    }
    let mut consumer = Consumer::start(cluster, &reads, args.options())?;
    printing.show_progress(&reads);
    let mut committed_at = Instant::now();
    // Without a partition there is nothing to read until the group changes.
    let waits = reads.iter().all(|(_, it)| it.is_empty()) && args.follows();
    while printing.print_next(&mut consumer)? || (waits && !printing.has_enough()) {
        if !membership.is_stable() || round.watch.as_mut().is_some_and(|it| it.poll(cluster)) {
            return Ok(false);
        }
        if waits {
            printing.flush()?;
            thread::sleep(POLL_INTERVAL);
        }
        if committed_at.elapsed() >= COMMIT_EVERY {
            commit(cluster, round, printing)?;
            committed_at = Instant::now();
        }
    }
    Ok(true)
}

fn commit(
    cluster: &mut Cluster,
    round: &Round<'_>,
    printing: &mut Printing,
) -> Result<(), ReadError> {
    let (topics, membership) = (round.topics, round.membership);
    printing.flush()?;
    let mut positions = std::mem::take(&mut printing.positions);
    if let Some(watch) = round.watch.as_ref().filter(|_| !positions.is_empty()) {
        // A commit for a deleted topic would be rejected, or apply to a new topic of the same name.
        let exists = watch.survivors(cluster, topics)?;
        positions.retain(|(index, _), _| exists[*index]);
    }
    let offsets: GroupOffsets = positions
        .into_iter()
        .map(|((index, partition), next)| ((topics[index].name.clone(), partition), next))
        .collect_compact();
    Ok(membership.commit(cluster, &offsets)?)
}
