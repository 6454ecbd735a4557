//! Finding coordinators; listing, describing and deleting groups.

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{
    BrokerId, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, ListGroupsRequest, consumer_group_describe_response,
    describe_groups_response,
};

use super::{Call, GROUP_DENIED, Rule, TOPIC_DENIED, check_repetition, distinct, message};
use crate::broker::groups::{self, consumers};
use ringmain_security::acl::CLUSTER;
use ringmain_security::acl::Operation::{ClusterAction, Delete, Describe};
use ringmain_security::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};
use ringmain_security::audit::shorten;

impl Rule for FindCoordinatorRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        const GROUP: i8 = 0;
        const TRANSACTION: i8 = 1;
        const SHARE: i8 = 2;
        let (context, version, key_type) = (call.context, call.version(), self.key_type);
        let check = |key: &str| match key_type {
            GROUP => context.require(Describe, Group, key),
            TRANSACTION => context.require(Describe, TransactionalId, key),
            SHARE if version >= 6 => context.require(ClusterAction, Cluster, CLUSTER),
            // The handler refuses other types.
            _ => Ok(()),
        };
        if version < 4
            && let Err(error) = check(&self.key)
        {
            return Self::Response::default()
                .with_error_code(error.code())
                .with_error_message(message(error))
                .with_node_id(BrokerId(-1))
                .with_port(-1);
        }
        let mut refusals = Vec::new();
        self.coordinator_keys.retain(|key| {
            let checked = check(key);
            refusals.extend(checked.err().map(|error| {
                Coordinator::default()
                    .with_key(key.clone())
                    .with_error_code(error.code())
                    .with_error_message(message(error))
                    .with_node_id(BrokerId(-1))
                    .with_port(-1)
            }));
            checked.is_ok()
        });
        let mut response = groups::find_coordinator(call.broker, version, self).await;
        response.coordinators.extend(refusals);
        response
    }
}

impl Rule for ListGroupsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let mut response = groups::list_groups(call.broker, self).await;
        if !context.allows(Describe, Cluster, CLUSTER) {
            let groups = &mut response.groups;
            groups.retain(|it| context.allows(Describe, Group, &it.group_id));
        }
        response
    }
}

impl Rule for DescribeGroupsRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(&self.groups)
    }

    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let denied = context.take_denied(Describe, Group, &mut self.groups, |it| it);
        let mut response = groups::describe_groups(call.broker, call.version(), self).await;
        for group in &mut response.groups {
            context.restrict_operations(Group, &group.group_id, &mut group.authorized_operations);
        }
        response.groups.extend(denied.into_iter().map(|id| {
            describe_groups_response::DescribedGroup::default()
                .with_group_id(id)
                .with_error_code(GROUP_DENIED.code())
        }));
        response
    }
}

impl Rule for ConsumerGroupDescribeRequest {
    fn validate(&self) -> Result<(), String> {
        check_repetition(&self.group_ids)
    }

    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        use consumer_group_describe_response::DescribedGroup;
        let (broker, context) = (call.broker, call.context);
        if !consumers::is_served(broker) {
            return consumers::describe_not_served(self);
        }
        let denied = context.take_denied(Describe, Group, &mut self.group_ids, |it| it);
        let mut response = consumers::consumer_group_describe(broker, call.version(), self).await;
        for group in &mut response.groups {
            context.restrict_operations(Group, &group.group_id, &mut group.authorized_operations);
            let members = group.members.iter();
            let assignments = members.flat_map(|it| [&it.assignment, &it.target_assignment]);
            let is_visible = assignments
                .flat_map(|it| &it.topic_partitions)
                .all(|it| context.authorize(Describe, Topic, &it.topic_name));
            if !is_visible {
                let reason = "The group has described topic(s) that the client is not authorized to describe.";
                *group = DescribedGroup::default()
                    .with_group_id(group.group_id.clone())
                    .with_error_code(TOPIC_DENIED.code())
                    .with_error_message(Some(reason.into()));
            }
        }
        response.groups.extend(denied.into_iter().map(|id| {
            DescribedGroup::default()
                .with_group_id(id)
                .with_error_code(GROUP_DENIED.code())
        }));
        response
    }
}

impl Rule for DeleteGroupsRequest {
    async fn serve(mut self, call: Call<'_>) -> Self::Response {
        let context = call.context;
        let denied = context.take_denied(Delete, Group, &mut self.groups_names, |it| it);
        let mut response = groups::delete_groups(call.broker, self).await;
        for group in response.results.iter().filter(|it| it.error_code == 0) {
            context.audit_change(format_args!("deleted group {}", shorten(&group.group_id)));
        }
        response.results.extend(distinct(denied).map(|(id, _)| {
            DeletableGroupResult::default()
                .with_group_id(id)
                .with_error_code(GROUP_DENIED.code())
        }));
        response
    }
}
