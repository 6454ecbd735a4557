//! What each API requires of its caller, and what it writes to the audit log.
//!
//! Dispatch reaches a handler only through the request's [`Rule`], so an API without a rule does not compile. A rule
//! either rejects the whole request, or removes the denied items, passes the rest to the handler and adds errors for
//! the denied items. Denial comes before any lookup by name, so it does not reveal whether a resource exists.
//!
//! The requests that may outlive their dispatch have functions instead: Produce and Fetch in [`records`], JoinGroup
//! and SyncGroup in [`members`], ShareFetch and ShareAcknowledge in `broker::share::fetch`.
//!
//! **Invariant:** a handler without a rule gets the request's context and authorizes with it.
//! The request table fails for any served version that it has not sent without rights.

mod cluster;
mod configs;
mod delegation_tokens;
mod groups;
pub(super) mod members;
mod metadata;
mod offsets;
pub(super) mod records;
mod security;
mod shares;
pub(super) mod streams;
mod telemetry;
mod topics;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kafka_protocol::protocol::{Request, StrBytes};

use super::admin::AdminAccess;
use super::context::RequestContext;
use super::errors::ResponseError;
use super::{Broker, repeated};
use crate::net::ConnectionContext;
use crate::net::usage::ConnectionUsage;
use ringmain_base::limits::ENTITY_REPEATS_MAX;
use ringmain_protocol::frame::RequestHeader;

const TOPIC_DENIED: ResponseError = ResponseError::TopicAuthorizationFailed;
const GROUP_DENIED: ResponseError = ResponseError::GroupAuthorizationFailed;
const CLUSTER_DENIED: ResponseError = ResponseError::ClusterAuthorizationFailed;

/// Everything that belongs to a request except its body.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub broker: &'a Rc<Broker>,
    pub context: &'a RequestContext,
    pub connection: &'a ConnectionContext,
    pub header: &'a RequestHeader,
    pub usage: &'a ConnectionUsage,
}

impl Call<'_> {
    fn version(&self) -> i16 {
        self.header.api_version
    }
}

pub(super) trait Rule: Request {
    /// Called before [`Self::serve`]. An error is the reason to close the connection.
    fn validate(&self) -> Result<(), String> {
        Ok(())
    }

    /// Serves the parts of the request that the caller is authorized for.
    async fn serve(self, call: Call<'_>) -> Self::Response;
}

/// A [`Call`] that needs no shard.
#[derive(Clone, Copy)]
pub(super) struct AdminCall<'a> {
    pub broker: &'a AdminAccess,
    pub context: &'a RequestContext,
    pub header: &'a RequestHeader,
}

impl AdminCall<'_> {
    fn version(&self) -> i16 {
        self.header.api_version
    }
}

/// The [`Rule`] of a request that the controller listener can serve too.
pub(super) trait AdminRule: Request {
    fn validate(&self) -> Result<(), String> {
        Ok(())
    }

    async fn serve(self, call: AdminCall<'_>) -> Self::Response;
}

impl<R: AdminRule> Rule for R {
    fn validate(&self) -> Result<(), String> {
        AdminRule::validate(self)
    }

    async fn serve(self, call: Call<'_>) -> Self::Response {
        let call = AdminCall {
            broker: &call.broker.admin(),
            context: call.context,
            header: call.header,
        };
        AdminRule::serve(self, call).await
    }
}

/// See [`ENTITY_REPEATS_MAX`].
fn check_repetition<T: Ord>(names: impl IntoIterator<Item = T>) -> Result<(), String> {
    let mut times: BTreeMap<T, usize> = BTreeMap::new();
    for name in names {
        let times = times.entry(name).or_default();
        *times += 1;
        if *times > ENTITY_REPEATS_MAX {
            return Err(format!(
                "a request names something more than {ENTITY_REPEATS_MAX} times"
            ));
        }
    }
    Ok(())
}

/// Returns Kafka's message for an authorization error.
fn message(error: ResponseError) -> Option<StrBytes> {
    Some(StrBytes::from_static_str(match error {
        TOPIC_DENIED => "Topic authorization failed.",
        GROUP_DENIED => "Group authorization failed.",
        CLUSTER_DENIED => "Cluster authorization failed.",
        ResponseError::TransactionalIdAuthorizationFailed => {
            "Transactional Id authorization failed."
        }
        ResponseError::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        ResponseError::UnknownTopicId => "This server does not host this topic ID.",
        _ => return None,
    }))
}

/// Returns each distinct item, and whether it occurred more than once.
fn distinct<T: Ord + Clone>(items: impl IntoIterator<Item = T>) -> impl Iterator<Item = (T, bool)> {
    let items: Vec<T> = items.into_iter().collect();
    let repeated = repeated(items.iter().cloned());
    BTreeSet::from_iter(items).into_iter().map(move |item| {
        let is_repeated = repeated.contains(&item);
        (item, is_repeated)
    })
}
