//! Previews and executes a reset of a group's offsets in one topic.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use kafka_protocol::ResponseError::{NonEmptyGroup, UnknownMemberId};
use ringmain_base::object::Object;
use serde::{Deserialize, Serialize};

use super::groups::GroupQuery;
use super::{check_partition, check_topic_name, find_topic, internal_topics};
use crate::console::{ApiError, Json, Need, Query, Session};
use ringmain_base::TimestampMs;
use ringmain_base::compact::CollectCompact;
use ringmain_client::groups::GroupOffsets;
use ringmain_client::offset_reset::{self, PlanError, Reset, Target};
use ringmain_client::positions::{PositionError, When};
use ringmain_client::{ClientError, Cluster, TopicInfo};
use ringmain_security::acl::{Operation, ResourceType};
use ringmain_security::audit::shorten;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ResetRequest {
    topic: String,
    partitions: Option<BTreeSet<i32>>,
    to: To,
    value: Option<i64>,
    offsets: Option<Vec<Object<PartitionOffset>>>,
    expected: Option<Vec<Object<Expected>>>,
    #[serde(default)]
    execute: bool,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum To {
    Earliest,
    Latest,
    Offset,
    Time,
    Shift,
    Offsets,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartitionOffset {
    partition: i32,
    offset: i64,
}

/// A partition's offsets as shown in the preview.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    partition: i32,
    current: Option<i64>,
    /// If `None`, the target may have changed since the preview, as the end offset of a busy partition does.
    target: Option<i64>,
}

impl ResetRequest {
    fn target(&self) -> Result<Target, ApiError> {
        let refuse = |advice: &str| Err(ApiError::bad_request(advice));
        match (self.to, self.value, &self.offsets) {
            (To::Earliest, None, None) => Ok(Target::Place(When::Start)),
            (To::Latest, None, None) => Ok(Target::Place(When::End)),
            (To::Offset, Some(offset @ 0..), None) => Ok(Target::Place(When::Offset(offset))),
            (To::Time, Some(time @ 0..), None) => Ok(Target::Place(When::Time(TimestampMs(time)))),
            (To::Shift, Some(by), None) => Ok(Target::Shift(by)),
            (To::Offsets, None, Some(list)) => {
                let offsets: BTreeMap<i32, i64> = list
                    .iter()
                    .map(|Object(it)| (it.partition, it.offset))
                    .collect_compact();
                if offsets.len() < list.len() {
                    return refuse("name each partition once in `offsets`");
                }
                if self
                    .partitions
                    .as_ref()
                    .is_some_and(|it| !it.iter().eq(offsets.keys()))
                {
                    return refuse("leave out `partitions`; `offsets` names them");
                }
                Ok(Target::Offsets(offsets))
            }
            (To::Offsets, ..) => refuse("with `to: offsets`, give `offsets` and no `value`"),
            (_, _, Some(_)) => refuse("give `offsets` only with `to: offsets`"),
            (To::Earliest | To::Latest, ..) => {
                refuse("leave out `value` with `to: earliest` and `to: latest`")
            }
            (To::Offset, ..) => refuse("give an offset of 0 or more as `value`"),
            (To::Time, ..) => refuse("give milliseconds since 1970 as `value`"),
            (To::Shift, ..) => {
                refuse("give a number of offsets as `value`, a negative one to go back")
            }
        }
    }

    fn partitions(&self, target: &Target, topic: &TopicInfo) -> Result<Vec<i32>, ApiError> {
        let partitions: Vec<i32> = match (target, &self.partitions) {
            (Target::Offsets(offsets), _) => offsets.keys().copied().collect(),
            (_, Some(named)) => named.iter().copied().collect(),
            (_, None) => topic.partitions.iter().map(|it| it.index).collect(),
        };
        if partitions.is_empty() {
            return Err(ApiError::bad_request("name at least one partition"));
        }
        partitions
            .iter()
            .try_for_each(|it| check_partition(topic, *it))?;
        Ok(partitions)
    }

    /// Fails if the partitions or their offsets differ from `expected`.
    fn check_preview(&self, resets: &[Reset]) -> Result<(), ApiError> {
        let Some(expected) = &self.expected else {
            return Ok(());
        };
        let expected = expected.iter().map(|Object(it)| (it.partition, it));
        let expected: BTreeMap<_, _> = expected.collect_compact();
        let is_expected = |reset: &Reset| {
            expected.get(&reset.partition).is_some_and(|it| {
                it.current == reset.old_offset && it.target.is_none_or(|it| it == reset.new_offset)
            })
        };
        match expected.len() == resets.len() && resets.iter().all(is_expected) {
            true => Ok(()),
            false => Err(ApiError::new(
                StatusCode::CONFLICT,
                "preview_outdated",
                "the offsets have changed since the preview, so nothing was reset; check a new preview",
            )),
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    executed: bool,
    partitions: Vec<PartitionReset>,
}

#[derive(Debug, Serialize)]
struct PartitionReset {
    topic: String,
    partition: i32,
    current: Option<i64>,
    target: i64,
}

pub(super) async fn reset(
    session: Session,
    Query(query): Query<GroupQuery>,
    Json(request): Json<ResetRequest>,
) -> Result<Json<Outcome>, ApiError> {
    let group = query.into_id()?;
    check_topic_name(&request.topic)?;
    let target = request.target()?;
    session.require(Operation::Describe, ResourceType::Group, &group)?;
    let has_coordinators = internal_topics::has_group_coordinators(&session);
    let need = match request.execute {
        true => Need::Change(format!(
            "reset the offsets of group {} in topic {}",
            shorten(&group),
            request.topic
        )),
        false => Need::Describe,
    };
    let reset = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let topic = find_topic(cluster, &request.topic)?;
        let partitions = request.partitions(&target, &topic)?;
        let committed = match has_coordinators {
            true => {
                cluster
                    .call_coordinator(&group, |it| it.group_positions(&group))?
                    .offsets
            }
            false => GroupOffsets::new(),
        };
        let resets = offset_reset::plan(cluster, &topic, &partitions, &committed, &target)
            .map_err(explain)?;
        request.check_preview(&resets)?;
        if request.execute {
            execute(cluster, &group, &resets)?;
        }
        let partitions = resets.into_iter().map(|it| PartitionReset {
            topic: it.topic,
            partition: it.partition,
            current: it.old_offset,
            target: it.new_offset,
        });
        Ok(Json(Outcome {
            executed: request.execute,
            partitions: partitions.collect(),
        }))
    };
    session.kafka(need, reset).await
}

fn execute(cluster: &mut Cluster, group: &str, resets: &[Reset]) -> Result<(), ApiError> {
    let active = || {
        let message = format!(
            "group `{group}` has members, which would overwrite the new offsets; stop its consumers first"
        );
        ApiError::new(StatusCode::CONFLICT, "group_active", message)
    };
    if offset_reset::member_count(cluster, group)? > 0 {
        return Err(active());
    }
    match offset_reset::apply(cluster, group, resets) {
        Ok(_) => Ok(()),
        // A member has joined since.
        Err(ClientError::Refused { code, .. })
            if [UnknownMemberId.code(), NonEmptyGroup.code()].contains(&code) =>
        {
            Err(active())
        }
        Err(error) => Err(error.into()),
    }
}

fn explain(error: PlanError) -> ApiError {
    match error {
        PlanError::Unavailable(error) => unavailable(error),
        PlanError::Place(PositionError::Client(error)) => error.into(),
        PlanError::Place(PositionError::Outside {
            topic,
            offset,
            partition,
            first,
            end,
        }) => ApiError::new(
            StatusCode::BAD_REQUEST,
            "offset_out_of_range",
            format!(
                "offset {offset} is outside of partition {partition} of `{topic}`; choose one from {first} to {end}, or other partitions"
            ),
        ),
    }
}

fn unavailable(error: ClientError) -> ApiError {
    let mut error = ApiError::from(error);
    error
        .message
        .push_str("; to reset the others, name them in `partitions`");
    error
}
