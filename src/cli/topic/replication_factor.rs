//! `ringmain topic alter --replication-factor`.

use std::collections::BTreeSet;

use crate::Failure;
use crate::reassign::snapshot::Snapshot;
use crate::reassign::{Job, MoveArgs, execute};
use ringmain_base::compact::CollectCompact;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_client::Cluster;
use ringmain_client::configs::Resource;
use ringmain_cluster::controller::internal_topics::SCHEMAS_REPLICAS;
use ringmain_cluster::planner;
use ringmain_config::schema_registry::RUNNING;

/// All topics are planned together, so that the disks have space for all of their copies.
pub(super) fn change(
    cluster: &mut Cluster,
    topics: &[&str],
    factor: usize,
    args: &MoveArgs,
) -> Result<(), Failure> {
    let refuse = |what: &str, reason| {
        Failure::run(format!(
            "cannot set the replication factor{what} to {factor}: {reason}"
        ))
    };
    let snapshot = Snapshot::take(cluster)?;
    for topic in topics {
        cluster.with_failover(|it| it.topic(topic))?;
    }
    // The planner's reason names the partition.
    let job = Job {
        plan: &|snapshot| {
            planner::set_replication_factor(&snapshot.layout, topics, factor)
                .map_err(|reason| refuse("", reason))
        },
        in_scope: &|_, it| topics.contains(&&*it.name.0),
    };
    let plan = (job.plan)(&snapshot)?;
    let moved = (plan.moves.iter()).map(|it| &snapshot.layout.partitions[it.index]);
    let lowered = moved.filter(|it| it.replicas.len() > factor);
    let lowered: BTreeSet<&str> = lowered.map(|it| &*it.name.0).collect_compact();
    for topic in lowered {
        if let Some(reason) = why_not_lower(cluster, &snapshot, topic, factor)? {
            return Err(refuse(&format!(" of `{topic}`"), reason));
        }
    }
    execute(cluster, &snapshot, &job, args)?.print(args.json)
}

fn why_not_lower(
    cluster: &mut Cluster,
    snapshot: &Snapshot,
    topic: &str,
    factor: usize,
) -> Result<Option<String>, Failure> {
    let above = |value: Option<String>| value?.parse::<usize>().ok().filter(|it| *it > factor);
    let setting = match topic {
        "__consumer_offsets" => Some("offsets.topic.replication.factor"),
        "__transaction_state" => Some("transaction.state.log.replication.factor"),
        _ => None,
    };
    if let Some(setting) = setting
        && let Some(configured) = above(cluster.broker_setting(setting)?.and_then(|it| it.value))
    {
        return Ok(Some(format!(
            "the controller would raise it to {configured} again; first lower `{setting}` on all nodes"
        )));
    }
    let brokers = snapshot.layout.nodes.values();
    let wanted = brokers
        .filter(|it| !it.is_cordoned)
        .count()
        .min(SCHEMAS_REPLICAS);
    if topic == SCHEMAS_TOPIC
        && factor < wanted
        && (cluster.broker_setting(RUNNING)?).is_some_and(|it| it.value.as_deref() == Some("true"))
    {
        return Ok(Some(format!(
            "the controller would raise it to {wanted} again; first cordon the brokers that are to leave"
        )));
    }
    let minimum = cluster.with_failover(|it| {
        it.home()
            .config_value(Resource::Topic(topic), "min.insync.replicas")
    })?;
    Ok(above(minimum).map(|minimum| {
        format!("its min.insync.replicas promises {minimum} copies of each record; first run `ringmain topic alter {topic} --config min.insync.replicas={factor}`")
    }))
}
