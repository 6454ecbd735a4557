//! `consume --group`: a member of a consumer group among others.
//!
//! What is committed was written to standard output before: after a failure records may come twice,
//! none is lost.

use std::thread;
use std::time::{Duration, Instant};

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
    printing: &mut Printing,
) -> Result<(), Failure> {
    let mut member_id = String::new();
    loop {
        // Partitions may have come since.
        let topics = &cluster.patiently(|it| led_topics(it, names, None))?;
        // The others may take minutes to come.
        let joining = || Membership::join_topics(cluster, group, names, &member_id);
        let membership = printing.interruptibly(joining)?;
        member_id = membership.member_id().to_owned();
        printing.positions.clear();
        let end = read_while_stable(args, group, cluster, topics, printing, &membership);
        let committed = match end {
            Ok(_) | Err(Failure::Signal(_)) => commit(cluster, topics, printing, &membership),
            // Nobody knows what was written.
            Err(_) => Ok(()),
        };
        if let Ok(false) = end {
            committed?;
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

/// False when the group rebalances, true when all is printed that was asked for.
fn read_while_stable(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    printing: &mut Printing,
    membership: &Membership,
) -> Result<bool, Failure> {
    let committed = cluster.ask_coordinator(group, |it| it.group_offsets(group))?;
    let mut reads = Vec::new();
    for (index, topic) in topics.iter().enumerate() {
        let own = membership.partitions.iter();
        let own = own
            .filter(|(name, _)| *name == topic.name)
            .map(|(_, partition)| *partition);
        let next = |partition| committed.get(&(topic.name.clone(), partition)).copied();
        let (known, new): (Vec<i32>, Vec<i32>) = own.partition(|it| next(*it).is_some());
        let mut stretches = stretches_of(args, args.from, cluster, topic, &new)?;
        if args.from.is_some() {
            // The group's place from now on: after a rebalance, `--from end` would be another one.
            let begun = stretches.iter().map(|it| ((index, it.partition), it.next));
            printing.positions.extend(begun);
            commit(cluster, topics, printing, membership)?;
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
        if !membership.is_stable() {
            return Ok(false);
        }
        if waits {
            printing.flush()?;
            thread::sleep(LOOK_AROUND);
        }
        if committed_at.elapsed() >= COMMIT_EVERY {
            commit(cluster, topics, printing, membership)?;
            committed_at = Instant::now();
        }
    }
    Ok(true)
}

fn commit(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    printing: &mut Printing,
    membership: &Membership,
) -> Result<(), Failure> {
    printing.flush()?;
    let positions = std::mem::take(&mut printing.positions);
    let offsets: GroupOffsets = positions
        .into_iter()
        .map(|((index, partition), next)| ((topics[index].name.clone(), partition), next))
        .collect_compact();
    Ok(membership.commit(cluster, &offsets)?)
}
