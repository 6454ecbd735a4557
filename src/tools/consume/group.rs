//! `consume --group`: a member of a consumer group among others.
//!
//! What is committed was written to standard output before: after a failure records may come twice,
//! none is lost.

use std::thread;
use std::time::{Duration, Instant};

use super::pattern::{ReadError, TopicWatch};
use super::printing::Printing;
use super::{ConsumeArgs, led_topics, stretches_of};
use crate::command::Failure;
use ringmain_base::compact::CollectCompact;
use ringmain_client::consumer::{Consumer, Stretch};
use ringmain_client::groups::GroupOffsets;
use ringmain_client::member::Membership;
use ringmain_client::{Cluster, TopicInfo};

const COMMIT_EVERY: Duration = Duration::from_secs(5);
/// How often to look whether the group has changed while no partition is ours.
const LOOK_AROUND: Duration = Duration::from_millis(100);

/// Prints what the group has not read, from as many partitions as it leaves to us.
pub fn read_in_group(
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
        // Partitions may have come since.
        let topics = &match cluster.patiently(|it| led_topics(it, &names, None)) {
            Ok(topics) => topics,
            Err(error) => {
                excuse(watch.as_mut(), cluster, error.into())?;
                continue;
            }
        };
        // The others may take minutes to come.
        let joining = || Membership::join_topics(cluster, group, &names, &member_id);
        let membership = printing.interruptibly(joining)?;
        member_id = membership.member_id().to_owned();
        let is_known = |(name, index): &(String, i32)| {
            let mut named = topics.iter().filter(|it| it.name == *name);
            named.all(|it| usize::try_from(*index).is_ok_and(|index| index < it.partitions.len()))
        };
        if !membership.partitions.iter().all(is_known) {
            // The topic got partitions while we joined.
            continue;
        }
        printing.set_topics(topics);
        let mut round = Round {
            group,
            topics,
            membership: &membership,
            watch: watch.as_mut(),
        };
        let end = read_while_stable(args, cluster, &mut round, printing)
            .or_else(|error| excuse(round.watch.as_deref_mut(), cluster, error).map(|()| false));
        let committed = match end {
            Ok(_) | Err(Failure::Signal(_)) => commit(cluster, &round, printing),
            // Nobody knows what was written.
            Err(_) => Ok(()),
        };
        if let Ok(false) = end {
            committed.or_else(|error| excuse(watch.as_mut(), cluster, error))?;
            continue;
        }
        // The others get our partitions at once; without a word they would wait.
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

/// What holds from one join to the next.
struct Round<'a> {
    group: &'a str,
    topics: &'a [TopicInfo],
    membership: &'a Membership,
    watch: Option<&'a mut TopicWatch>,
}

fn excuse(
    watch: Option<&mut TopicWatch>,
    cluster: &mut Cluster,
    error: ReadError,
) -> Result<(), Failure> {
    match watch {
        Some(watch) => watch.excuse(cluster, error),
        None => Err(error.failure),
    }
}

/// False when the group rebalances or the topics change, true when all is printed that was asked for.
fn read_while_stable(
    args: &ConsumeArgs,
    cluster: &mut Cluster,
    round: &mut Round<'_>,
    printing: &mut Printing,
) -> Result<bool, ReadError> {
    let (group, topics, membership) = (round.group, round.topics, round.membership);
    let committed = cluster.ask_coordinator(group, |it| it.group_offsets(group))?;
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
            // The group's place from now on: after a rebalance, `--from end` would be another one.
            let begun = stretches.iter().map(|it| ((index, it.partition), it.next));
            printing.positions.extend(begun);
            commit(cluster, round, printing)?;
        }
        for stretch in stretches_of(args, None, cluster, topic, &known)? {
            let next = next(stretch.partition).unwrap_or(stretch.next);
            stretches.push(Stretch { next, ..stretch });
        }
        reads.push((topic, stretches));
    }
    let mut consumer = Consumer::start_topics(cluster, &reads, args.options())?;
    printing.show_progress(&reads);
    let mut committed_at = Instant::now();
    // Without a partition there is nothing to read until the group changes.
    let waits = reads.iter().all(|(_, it)| it.is_empty()) && args.follows();
    while printing.turn(&mut consumer)? || (waits && !printing.has_enough()) {
        if !membership.is_stable() || round.watch.as_mut().is_some_and(|it| it.poll(cluster)) {
            return Ok(false);
        }
        if waits {
            printing.flush()?;
            thread::sleep(LOOK_AROUND);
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
        // The offset of a deleted topic would be refused, or count for a new topic of its name.
        let exists = watch.survivors(cluster, topics)?;
        positions.retain(|(index, _), _| exists[*index]);
    }
    let offsets: GroupOffsets = positions
        .into_iter()
        .map(|((index, partition), next)| ((topics[index].name.clone(), partition), next))
        .collect_compact();
    Ok(membership.commit(cluster, &offsets)?)
}
