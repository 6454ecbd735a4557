//! `consume --share-group`: consumes as a member of a share group.
//!
//! A record is accepted only after it was written to standard output. After a failure, records may be repeated, but
//! none is lost.

use std::time::{Duration, Instant};

use kafka_protocol::ResponseError::NonEmptyGroup;

use super::format::RecordFormat;
use super::printing::Printing;
use super::{ConsumeArgs, stretches_of};
use ringmain_client::configs::Resource;
use ringmain_client::groups::GroupOffsets;
use ringmain_client::retry::Retry;
use ringmain_client::share_member::ShareMember;
use ringmain_client::{ClientError, Cluster, TopicInfo};
use ringmain_command::{Failure, print_notice};

/// The most records acquired at a time. A slow reader of the output must consume them within the lock duration.
const RECORDS_PER_FETCH_MAX: u64 = 500;
/// Without `--follow`, how long to wait for unfinished records. Their leader may be loading, or another member may hold
/// them.
const UNFINISHED_WAIT: Duration = Duration::from_secs(5);

pub(crate) fn read_in_share_group(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    topics: Vec<TopicInfo>,
    printing: &mut Printing,
) -> Result<(), Failure> {
    if args.from.is_some() {
        set_missing_offsets(args, group, cluster, &topics)?;
    }
    if args.format() == RecordFormat::Json {
        printing.reads_committed = reads_committed(cluster, group);
    }
    let names: Vec<String> = topics.iter().map(|it| it.name.clone()).collect();
    let mut member = ShareMember::new(group, topics);
    let end = work(args, cluster, &mut member, printing);
    let left = member.leave(cluster);
    end?;
    left?;
    if !printing.has_enough() {
        // Partitions without a leader were not read, so fail if any remain.
        printing.flush()?;
        for name in &names {
            cluster.with_retries(|it| it.led_topic(name, None))?;
        }
    }
    printing.finish(&format!(
        "nothing to do for share group `{group}`; --follow waits for records, and `ringmain group reset-offsets` goes back"
    ))
}

/// Also false if the group's settings cannot be read, since a member need not have that permission.
fn reads_committed(cluster: &mut Cluster, group: &str) -> bool {
    const NAME: &str = "share.isolation.level";
    let configs = cluster
        .home()
        .describe_configs(Resource::Group(group), Some(&[NAME]));
    (configs.unwrap_or_default().iter())
        .any(|it| it.name == NAME && it.value.as_deref() == Some("read_committed"))
}

fn set_missing_offsets(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    topics: &[TopicInfo],
) -> Result<(), Failure> {
    let known = cluster
        .call_coordinator(group, |it| it.group_positions(group))?
        .offsets;
    let mut starts = GroupOffsets::new();
    for topic in topics {
        let indexes = topic.partitions.iter().map(|it| it.index);
        let new: Vec<i32> = indexes
            .filter(|it| !known.contains_key(&(topic.name.clone(), *it)))
            .collect();
        let stretches = stretches_of(args, args.from, cluster, topic, &new)?;
        starts.extend(
            stretches
                .iter()
                .map(|it| ((topic.name.clone(), it.partition), it.next)),
        );
    }
    if starts.is_empty() {
        return Ok(());
    }
    let Err(error) = cluster.call_coordinator(group, |it| it.reset_share_offsets(group, &starts))
    else {
        return Ok(());
    };
    // A member that started at the same time may have set the offsets.
    let known = cluster
        .call_coordinator(group, |it| it.group_positions(group))?
        .offsets;
    match &error {
        _ if starts.keys().all(|it| known.contains_key(it)) => Ok(()),
        ClientError::Refused { code, .. } if *code == NonEmptyGroup.code() => Err(Failure::run(
            format!("{error}; --from needs a share group without other members"),
        )),
        _ => Err(error.into()),
    }
}

fn work(
    args: &ConsumeArgs,
    cluster: &mut Cluster,
    member: &mut ShareMember,
    printing: &mut Printing,
) -> Result<(), Failure> {
    let retry_timeout = if args.follows() {
        Duration::MAX
    } else {
        args.connect.timeout
    };
    let (mut retry, mut idle_since) = (Retry::new(retry_timeout), None::<Instant>);
    while !printing.has_enough() {
        printing.check_signal()?;
        printing.flush()?;
        let records_max = printing.left().min(RECORDS_PER_FETCH_MAX) as i32;
        let deliveries = match cluster.with_retries(|it| member.fetch(it, records_max)) {
            Ok(Some(deliveries)) => deliveries,
            Ok(None) if retry.wait() => continue,
            Ok(None) => return Ok(()),
            Err(error) if error.is_transient() && retry.wait() => continue,
            Err(error) => return Err(error.into()),
        };
        if !deliveries.is_empty() {
            idle_since = None;
        } else if !args.follows()
            && (idle_since.get_or_insert_with(Instant::now).elapsed() >= UNFINISHED_WAIT
                || member.is_drained(cluster)?)
        {
            return Ok(());
        }
        retry = Retry::new(retry_timeout);
        deliveries
            .iter()
            .try_for_each(|it| printing.print_delivery(it))?;
        printing.flush()?;
        match member.accept(&deliveries) {
            Err(error) if printing.has_enough() => return Err(error.into()),
            Err(error) => print_notice(&format!("{error}; they may be delivered again")),
            Ok(()) => {}
        }
    }
    Ok(())
}
