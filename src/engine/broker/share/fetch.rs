//! ShareFetch and ShareAcknowledge.
//!
//! ```text
//!   session --> acknowledgements are applied --> records are acquired, or waited for --> response
//!                          `------------------ their commit ---------------------------^
//! ```

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::acquiring::Fetch;
use super::{Refusal, check_member_id, check_served, invalid};
use crate::broker::context::RequestContext;
use crate::broker::dispatch::{BrokerOutcome, BrokerStarted};
use crate::broker::errors::{ResponseError, share_code, share_session_code};
use crate::broker::redirects::Redirects;
use crate::broker::{Broker, key_of};
use crate::net::{Outcome, Reply, ReplyCharge, Started};
use crate::partition::share::sessions::{Session, SessionRequest};
use crate::replica_manager::share::members::Acknowledge;
use crate::replica_manager::share::{ShareError, ShareHost};
use crate::shard::messages::PartitionKey;
use ringmain_base::limits::GROUP_TEXT_BYTES_MAX;
use ringmain_base::time::monotonic_now;
use ringmain_coordinator::Text;
use ringmain_io::disk::Extent;
use ringmain_io::executor;
use ringmain_protocol::fetch::TopicRef;
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::share::{
    CLOSES_SESSION, FetchLimits, OPENS_SESSION, PartitionResponse, ShareRequest, ShareResponse,
    Status, acknowledgements,
};
use ringmain_security::acl::Operation::Read;
use ringmain_security::acl::ResourceType::{Group, Topic};

/// The minimum time that a fetch waits for existing records while their state is being loaded or confirmed.
pub(super) const PENDING_WAIT: Duration = Duration::from_secs(1);

pub(super) type Partitions = BTreeMap<PartitionKey, PartitionResponse>;

/// Resolves when the acknowledgements have been dispatched, so they take effect even if the client disconnects.
pub(in crate::broker) async fn start(
    broker: &Rc<Broker>,
    context: RequestContext,
    header: RequestHeader,
    request: ShareRequest,
    charge: &Rc<ReplyCharge>,
) -> BrokerStarted {
    let (group, session) = match begin(broker, &context, &request, charge) {
        Ok(begun) => begun,
        Err((error, message)) => {
            let status = status((error, message));
            let outcome = respond(
                &header,
                &ShareResponse {
                    status,
                    ..ShareResponse::default()
                },
                charge,
            );
            if error != ResponseError::ShareSessionLimitReached {
                return Started::Done(outcome);
            }
            // Clients retry immediately, so delay the response, as Kafka does.
            let wait = request
                .limits
                .map_or(Duration::ZERO, wait_of)
                .min(PENDING_WAIT);
            charge.trace().allow_wait(wait);
            return Started::Alone(Box::pin(async move {
                executor::sleep(wait).await;
                outcome
            }));
        }
    };
    let image_version = broker.image().version();
    let (mut partitions, mut batches) = (Partitions::new(), BTreeMap::<_, Vec<_>>::new());
    for (topic_id, partition, own) in request.partitions {
        let key = PartitionKey {
            topic_id,
            partition,
        };
        partitions.entry(key).or_default();
        batches.entry(key).or_default().extend(own);
    }
    let mut items = Vec::new();
    for (key, batches) in batches.into_iter().filter(|(_, it)| !it.is_empty()) {
        let ranges =
            acknowledgements(&batches, request.has_renewals).map_err(|it| status(invalid(it)));
        match check_partition(broker, &context, key).and(ranges) {
            Ok(ranges) => items.push((key, ranges)),
            Err(status) => partitions.entry(key).or_default().acknowledge = status,
        }
    }
    let keys: Vec<_> = items.iter().map(|(key, _)| *key).collect();
    let acknowledged = broker
        .shard
        .mailbox()
        .fan_out(Acknowledge(group.clone(), session.holder), items)
        .await;
    let is_closing = request.session_epoch == CLOSES_SESSION;
    if is_closing {
        broker
            .shard
            .release_share_session(group.clone(), &session)
            .await;
    }
    let limits = request
        .limits
        .filter(|_| !is_closing && !request.has_renewals);
    let (broker, charge) = (Rc::clone(broker), Rc::clone(charge));
    Started::Alone(Box::pin(async move {
        if let Some(limits) = limits {
            let fetch = Fetch {
                broker: &broker,
                context: &context,
                charge: &charge,
                limits,
                image_version,
                session: &session,
                memory_deadline: Default::default(),
                interrupted: charge.interrupted(),
            };
            fetch.run(&group, &mut partitions).await;
            // The records' memory stays charged while the response waits for the acknowledgements to commit.
            let records = partitions.values().flat_map(|it| &it.records);
            charge.settle(records.map(|it| it.len()).sum());
        }
        for (key, outcome) in keys.into_iter().zip(acknowledged.await) {
            partitions.entry(key).or_default().acknowledge =
                outcome.err().map(failure).unwrap_or_default();
        }
        let named: Vec<_> = partitions
            .keys()
            .map(|it| (TopicRef::Id(it.topic_id), it.partition))
            .collect();
        let codes = partitions.values().map(|it| {
            if it.fetch.code == 0 {
                it.acknowledge.code
            } else {
                it.fetch.code
            }
        });
        let hints = Redirects::new(&broker).hints(
            named
                .iter()
                .zip(codes)
                .map(|((topic, index), code)| (topic, *index, code)),
        );
        let response = ShareResponse {
            status: Status::default(),
            lock_ms: broker.shard.share_config(&group).lock_ms,
            partitions: partitions
                .into_iter()
                .map(|(key, it)| (key.topic_id, key.partition, it))
                .collect(),
            hints,
        };
        respond(&header, &response, &charge)
    }))
}

/// Checks the request as a whole, and advances its session.
fn begin(
    broker: &Broker,
    context: &RequestContext,
    request: &ShareRequest,
    charge: &ReplyCharge,
) -> Result<(Text, Session), Refusal> {
    check_served(broker)?;
    let group = request
        .group
        .as_deref()
        .filter(|it| it.len() <= GROUP_TEXT_BYTES_MAX);
    let group = Text::from(group.ok_or_else(|| invalid("Invalid group id in the request."))?);
    let allowed = context.require(Read, Group, &group);
    allowed.map_err(|error| (error, "Group authorization failed.".to_owned()))?;
    let member = Text::from(request.member.as_deref().unwrap_or_default());
    check_member_id(&member)?;
    let opens = request.session_epoch == OPENS_SESSION;
    match request.limits {
        None if opens => {
            return Err((
                ResponseError::InvalidShareSessionEpoch,
                "Only ShareFetch opens a share session.".to_owned(),
            ));
        }
        Some(it)
            if request.has_renewals
                && [it.wait_ms_max, it.bytes_min, it.bytes_max, it.records_max] != [0; 4] =>
        {
            return Err(invalid(
                "With IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0.",
            ));
        }
        Some(it) if !matches!(it.acquire_mode, 0 | 1) => {
            return Err(invalid("The acquire mode is unknown."));
        }
        _ if opens
            && request
                .partitions
                .iter()
                .any(|(.., batches)| !batches.is_empty()) =>
        {
            return Err(invalid(
                "A request that opens a share session cannot acknowledge.",
            ));
        }
        _ => {}
    }
    let fetched = request
        .partitions
        .iter()
        .filter(|_| request.limits.is_some());
    let added: Vec<_> = fetched
        .map(|&(topic_id, partition, _)| PartitionKey {
            topic_id,
            partition,
        })
        .collect();
    let forgotten: Vec<_> = request
        .forgotten
        .iter()
        .map(|&(topic_id, partition)| PartitionKey {
            topic_id,
            partition,
        })
        .collect();
    let shard = broker.shard();
    let session = SessionRequest {
        group: &group,
        member: &member,
        epoch: request.session_epoch,
        connection: if opens {
            shard.share_connection(charge.usage())
        } else {
            0
        },
        added: &added,
        forgotten: &forgotten,
    };
    let sessions_max = shard.share_config(&group).sessions_max;
    let session = shard
        .shares()
        .sessions()
        .handle(&session, sessions_max, monotonic_now());
    let session = session.map_err(|error| (share_session_code(error), error.to_string()))?;
    Ok((group, session))
}

pub(super) fn check_partition(
    broker: &Broker,
    context: &RequestContext,
    key: PartitionKey,
) -> Result<(), Status> {
    let image = broker.image();
    let checked = image
        .topic_by_id(key.topic_id)
        .ok_or(ResponseError::UnknownTopicId)
        .and_then(|topic| {
            context.require(Read, Topic, &topic.name)?;
            key_of(topic, key.partition).ok_or(ResponseError::UnknownTopicOrPartition)
        });
    checked.map(drop).map_err(|error| Status {
        code: error.code(),
        message: None,
    })
}

pub(super) fn wait_of(limits: FetchLimits) -> Duration {
    Duration::from_millis(limits.wait_ms_max.try_into().unwrap_or(0))
}

fn status((error, message): Refusal) -> Status {
    Status {
        code: error.code(),
        message: Some(message),
    }
}

pub(super) fn failure(error: ShareError) -> Status {
    status((share_code(&error), error.to_string()))
}

fn respond(
    header: &RequestHeader,
    response: &ShareResponse,
    charge: &ReplyCharge,
) -> BrokerOutcome {
    let partitions = response
        .partitions
        .iter()
        .flat_map(|(.., it)| [&it.fetch, &it.acknowledge]);
    partitions
        .chain([&response.status])
        .for_each(|it| charge.trace().error(it.code));
    let pieces = response.encode(header).into_iter().map(Extent::Memory);
    Outcome::Reply(Reply::new(pieces.collect()))
}
