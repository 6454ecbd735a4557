//! Deletes all current records of a topic, as `ringmain topic delete-records --before end` does.

use std::collections::BTreeMap;
use std::slice;

use axum::http::StatusCode;
use kafka_protocol::ResponseError::{PolicyViolation, TopicAuthorizationFailed};
use serde::Serialize;

use super::{CHANGE_TIMEOUT_MS, check_topic_name, find_topic, internal_topics};
use crate::console::{ApiError, Json, Need, Path, Session};
use ringmain_base::memory::Reservation;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_base::text::{counted, listed};
use ringmain_client::scan::{RecordCount, count_records};
use ringmain_client::survey::Survey;
use ringmain_client::{ClientError, Cluster, TopicInfo};
use ringmain_security::acl::{Operation, ResourceType};

/// The most partitions that an error message names.
const NAMED_MAX: usize = 10;

#[derive(Debug, Serialize)]
pub(super) struct Emptied {
    name: String,
    /// Committed records.
    deleted: u64,
    /// If false, `deleted` is an upper bound.
    is_exact: bool,
}

pub(super) async fn empty(
    session: Session,
    Path(name): Path<String>,
) -> Result<Json<Emptied>, ApiError> {
    check_topic_name(&name)?;
    session.require_changes()?;
    // Check explicitly: for a topic that never had records, no request is sent that a broker could deny.
    session.require(Operation::Delete, ResourceType::Topic, &name)?;
    if name == SCHEMAS_TOPIC {
        return Err(ApiError::bad_request(format!(
            "cannot empty `{name}`: it is an internal topic, which holds the schema registry; delete subjects instead"
        )));
    }
    let image = session.state().image();
    let is_mirror =
        (image.topic(&name)).is_some_and(|it| image.links().unpromoted(it.id).is_some());
    let need = Need::Change(format!("delete records of topic {name}"));
    // Counting the records reads them.
    let (lease, memory) = (session.admit_scan().await?, session.memory());
    let empty = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let _lease = lease;
        let topic = find_topic(cluster, &name)?;
        if topic.is_internal {
            return Err(internal_topics::refusal(&name, "empty"));
        }
        if is_mirror {
            return Err(ApiError::bad_request(format!(
                "cannot empty `{name}`: a link copies it from another cluster; delete the records there, or promote the link first"
            )));
        }
        let outcome = delete_all(cluster, &topic, &memory)?;
        match outcome.failure {
            Some(error) if !outcome.has_deleted && !outcome.is_uncertain => Err(error),
            // Partial and possible deletions must reach the audit log too.
            _ => Ok((name, outcome)),
        }
    };
    let (name, outcome) = session.kafka(need, empty).await?;
    let Outcome {
        deleted,
        left,
        failure,
        is_uncertain,
        ..
    } = outcome;
    let Some(failure) = failure else {
        return Ok(Json(Emptied {
            name,
            deleted: deleted.records,
            is_exact: deleted.is_exact,
        }));
    };
    let state = match is_uncertain {
        true => "may be only partly emptied: the leaders have confirmed the deletion of",
        false => "is only partly emptied: deleted",
    };
    let message = format!(
        "`{name}` {state} {deleted}, but {} may still have records ({}): {}",
        counted(left.len() as u64, "partition"),
        listed(left.iter().take(NAMED_MAX), left.len()),
        failure.message
    );
    Err(ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "partly_emptied",
        message,
    ))
}

struct Outcome {
    deleted: RecordCount,
    /// Whether any partition's log start offset has advanced.
    has_deleted: bool,
    /// The partitions that are not known to be emptied.
    left: Vec<i32>,
    /// The error of one of the partitions in `left`.
    failure: Option<ApiError>,
    /// More records than `deleted` may be gone.
    is_uncertain: bool,
}

/// Skips offline partitions.
fn delete_all(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    memory: &dyn Reservation,
) -> Result<Outcome, ApiError> {
    let found = Survey::new(cluster)?.ranges(slice::from_ref(topic), false);
    let ranges: Vec<_> = found.into_values().flatten().collect();
    let (mut offsets, mut starts) = (BTreeMap::new(), BTreeMap::new());
    for (partition, range) in &ranges {
        let filled = range.iter().filter(|it| it.0 < it.1);
        offsets.extend(filled.map(|it| (*partition, it.0..it.1)));
    }
    let counts = count_records(cluster, topic, &offsets, memory);
    // After a request that failed, a partition may be empty only on its leader. So it is sent again, and counts as emptied
    // only when the replicas have confirmed it.
    let ends: BTreeMap<i32, i64> = ranges
        .iter()
        .filter_map(|(partition, range)| Some((*partition, range.as_ref().ok()?.1)))
        .filter(|(_, end)| *end > 0)
        .collect();
    let result = cluster.delete_records(topic, &ends, CHANGE_TIMEOUT_MS, &mut starts);
    let mut outcome = Outcome {
        deleted: starts.keys().filter_map(|it| counts.get(it).copied()).sum(),
        has_deleted: starts.keys().any(|it| offsets.contains_key(it)),
        left: Vec::new(),
        is_uncertain: !ends.is_empty() && result.as_ref().is_err_and(may_have_deleted),
        failure: result.err().map(|it| refusal(&topic.name, it)),
    };
    for (partition, range) in ranges {
        match range {
            Ok(_) if !ends.contains_key(&partition) || starts.contains_key(&partition) => {}
            Ok(_) => outcome.left.push(partition),
            Err(gap) => {
                outcome.left.push(partition);
                let message = format!("cannot empty partition {partition}: {gap}");
                outcome
                    .failure
                    .get_or_insert(ApiError::unavailable(message));
            }
        }
    }
    Ok(outcome)
}

/// A leader deletes before it waits for its followers, and a retry hides how the earlier attempts ended.
/// So only a refusal of the whole topic shows that nothing was deleted.
fn may_have_deleted(error: &ClientError) -> bool {
    let refusals = [PolicyViolation.code(), TopicAuthorizationFailed.code()];
    !matches!(error, ClientError::Refused { code, .. } if refusals.contains(code))
}

fn refusal(name: &str, error: ClientError) -> ApiError {
    let is_compacted =
        matches!(error, ClientError::Refused { code, .. } if code == PolicyViolation.code());
    let mut refusal = ApiError::from(error);
    if is_compacted {
        refusal.message = format!(
            "cannot empty `{name}`: it is only compacted. Set its `cleanup.policy` to `compact,delete`, empty it, and set the policy back, or retention will apply"
        );
    }
    refusal
}
