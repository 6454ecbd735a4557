//! Share groups. ShareFetch and ShareAcknowledge do their own authorization: Read on the group and on each topic.

use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
};

use super::{Call, Rule, TOPIC_DENIED, check_repetition};
use crate::broker::errors::text;
use crate::broker::groups::GROUP_OPERATIONS;
use crate::broker::share::{Refusal, check_served, members, offsets};
use ringmain_security::acl::Operation::{self, Delete, Describe, Read};
use ringmain_security::acl::ResourceType::{Group, Topic};
use ringmain_security::audit::shorten;

fn admit(call: Call<'_>, operation: Operation, group: &str) -> Result<(), Refusal> {
    check_served(call.broker)?;
    let allowed = call.context.require(operation, Group, group);
    allowed.map_err(|error| (error, "Group authorization failed.".to_owned()))
}

/// Evaluates to the struct or, on an error, to an empty struct of the same type that carries the error.
macro_rules! or_refusal {
    ($type:ty, $served:expr) => {
        $served.await.unwrap_or_else(|(error, message): Refusal| {
            <$type>::default()
                .with_error_code(error.code())
                .with_error_message(Some(text(&message)))
        })
    };
}

impl Rule for ShareGroupHeartbeatRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let served = async {
            admit(call, Read, &self.group_id)?;
            let mut topics = self.subscribed_topic_names.iter().flatten();
            if !topics.all(|topic| call.context.authorize(Describe, Topic, topic)) {
                return Err((TOPIC_DENIED, "Topic authorization failed.".to_owned()));
            }
            members::heartbeat(call, self).await
        };
        or_refusal!(Self::Response, served)
    }
}

impl Rule for ShareGroupDescribeRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(&self.group_ids)
    }

    async fn serve(self, call: Call<'_>) -> Self::Response {
        let (context, mut groups) = (call.context, Vec::new());
        for id in self.group_ids {
            let served = async {
                admit(call, Describe, &id)?;
                let mut group = members::describe(call.broker, &id).await?;
                let mut topics = group
                    .members
                    .iter()
                    .flat_map(|it| &it.assignment.topic_partitions);
                if !topics.all(|it| context.authorize(Describe, Topic, &it.topic_name)) {
                    let reason = "The group has described topic(s) that the client is not authorized to describe.";
                    return Err((TOPIC_DENIED, reason.to_owned()));
                }
                if self.include_authorized_operations {
                    group.authorized_operations = GROUP_OPERATIONS;
                    context.restrict_operations(Group, &id, &mut group.authorized_operations);
                }
                Ok(group)
            };
            groups.push(or_refusal!(DescribedGroup, served).with_group_id(id));
        }
        Self::Response::default().with_groups(groups)
    }
}

impl Rule for DescribeShareGroupOffsetsRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(self.groups.iter().map(|it| &it.group_id))
    }

    async fn serve(self, call: Call<'_>) -> Self::Response {
        let mut groups = Vec::new();
        for asked in self.groups {
            let may_use = |topic: &str| match asked.topics {
                Some(_) => call.context.authorize(Describe, Topic, topic),
                None => call.context.allows(Describe, Topic, topic),
            };
            let served = async {
                admit(call, Describe, &asked.group_id)?;
                let topics =
                    offsets::describe(call.broker, call.version(), &asked, may_use).await?;
                Ok(DescribeShareGroupOffsetsResponseGroup::default().with_topics(topics))
            };
            let group = or_refusal!(DescribeShareGroupOffsetsResponseGroup, served);
            groups.push(group.with_group_id(asked.group_id));
        }
        Self::Response::default().with_groups(groups)
    }
}

impl Rule for AlterShareGroupOffsetsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let served = async {
            admit(call, Read, &self.group_id)?;
            let topics = offsets::alter(call.broker, &self, |it| {
                call.context.authorize(Read, Topic, it)
            })
            .await?;
            (call.context).audit_change(format_args!(
                "reset offsets of share group {}",
                shorten(&self.group_id)
            ));
            Ok(Self::Response::default().with_responses(topics))
        };
        or_refusal!(Self::Response, served)
    }
}

impl Rule for DeleteShareGroupOffsetsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let served = async {
            admit(call, Delete, &self.group_id)?;
            let topics = offsets::delete(call.broker, &self, |it| {
                call.context.authorize(Read, Topic, it)
            })
            .await?;
            (call.context).audit_change(format_args!(
                "deleted offsets of share group {}",
                shorten(&self.group_id)
            ));
            Ok(Self::Response::default().with_responses(topics))
        };
        or_refusal!(Self::Response, served)
    }
}
