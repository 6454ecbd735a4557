//! Dispatches the requests of admin clients.
//!
//! This crate never awaits [`AdminRequest::serve`], so these handlers are compiled by the crate that does, `admin`.

use std::pin::Pin;

use bytes::Bytes;
use kafka_protocol::messages::{self as api, ApiKey};

use super::Request;
use crate::broker::authorization::Call;

/// Boxes [`AdminRequest::serve`].
pub type ServeAdmin = fn(AdminRequest<'_>) -> AdminResponse<'_>;

/// An error is the reason to close the connection.
pub type AdminResponse<'a> = Pin<Box<dyn Future<Output = Result<Bytes, String>> + 'a>>;

pub struct AdminRequest<'a> {
    pub(super) key: ApiKey,
    pub(super) call: Call<'a>,
    pub(super) request: &'a Request<'a>,
}

impl AdminRequest<'_> {
    pub async fn serve(self) -> Result<Bytes, String> {
        let Self { key, call, request } = self;
        match key {
            ApiKey::ConsumerGroupDescribe => {
                request
                    .serve::<api::ConsumerGroupDescribeRequest>(call)
                    .await
            }
            ApiKey::StreamsGroupDescribe => {
                request
                    .serve::<api::StreamsGroupDescribeRequest>(call)
                    .await
            }
            ApiKey::StreamsGroupTopologyDescriptionUpdate => {
                request
                    .serve::<api::StreamsGroupTopologyDescriptionUpdateRequest>(call)
                    .await
            }
            ApiKey::ShareGroupDescribe => {
                request.serve::<api::ShareGroupDescribeRequest>(call).await
            }
            ApiKey::DescribeShareGroupOffsets => {
                request
                    .serve::<api::DescribeShareGroupOffsetsRequest>(call)
                    .await
            }
            ApiKey::AlterShareGroupOffsets => {
                request
                    .serve::<api::AlterShareGroupOffsetsRequest>(call)
                    .await
            }
            ApiKey::DeleteShareGroupOffsets => {
                request
                    .serve::<api::DeleteShareGroupOffsetsRequest>(call)
                    .await
            }
            ApiKey::OffsetDelete => request.serve::<api::OffsetDeleteRequest>(call).await,
            ApiKey::ListGroups => request.serve::<api::ListGroupsRequest>(call).await,
            ApiKey::DescribeGroups => request.serve::<api::DescribeGroupsRequest>(call).await,
            ApiKey::DeleteGroups => request.serve::<api::DeleteGroupsRequest>(call).await,
            ApiKey::DescribeCluster => request.serve::<api::DescribeClusterRequest>(call).await,
            ApiKey::DescribeTopicPartitions => {
                request
                    .serve::<api::DescribeTopicPartitionsRequest>(call)
                    .await
            }
            ApiKey::CreateTopics => request.serve::<api::CreateTopicsRequest>(call).await,
            ApiKey::DeleteTopics => request.serve::<api::DeleteTopicsRequest>(call).await,
            ApiKey::CreatePartitions => request.serve::<api::CreatePartitionsRequest>(call).await,
            ApiKey::DescribeConfigs => request.serve::<api::DescribeConfigsRequest>(call).await,
            ApiKey::AlterConfigs => request.serve::<api::AlterConfigsRequest>(call).await,
            ApiKey::IncrementalAlterConfigs => {
                request
                    .serve::<api::IncrementalAlterConfigsRequest>(call)
                    .await
            }
            ApiKey::DescribeTransactions => {
                request
                    .serve::<api::DescribeTransactionsRequest>(call)
                    .await
            }
            ApiKey::ListTransactions => request.serve::<api::ListTransactionsRequest>(call).await,
            ApiKey::DescribeProducers => request.serve::<api::DescribeProducersRequest>(call).await,
            ApiKey::DescribeLogDirs => request.serve::<api::DescribeLogDirsRequest>(call).await,
            ApiKey::AlterReplicaLogDirs => {
                request.serve::<api::AlterReplicaLogDirsRequest>(call).await
            }
            ApiKey::ElectLeaders => request.serve::<api::ElectLeadersRequest>(call).await,
            ApiKey::AlterPartitionReassignments => {
                request
                    .serve::<api::AlterPartitionReassignmentsRequest>(call)
                    .await
            }
            ApiKey::ListPartitionReassignments => {
                request
                    .serve::<api::ListPartitionReassignmentsRequest>(call)
                    .await
            }
            ApiKey::UnregisterBroker => request.serve::<api::UnregisterBrokerRequest>(call).await,
            ApiKey::UnregisterController => {
                request
                    .serve::<api::UnregisterControllerRequest>(call)
                    .await
            }
            ApiKey::DescribeClientQuotas => {
                request
                    .serve::<api::DescribeClientQuotasRequest>(call)
                    .await
            }
            ApiKey::UpdateFeatures => request.serve::<api::UpdateFeaturesRequest>(call).await,
            ApiKey::DescribeQuorum => request.serve::<api::DescribeQuorumRequest>(call).await,
            ApiKey::AddRaftVoter => request.serve::<api::AddRaftVoterRequest>(call).await,
            ApiKey::RemoveRaftVoter => request.serve::<api::RemoveRaftVoterRequest>(call).await,
            ApiKey::ListConfigResources => {
                request.serve::<api::ListConfigResourcesRequest>(call).await
            }
            ApiKey::DescribeAcls => request.serve::<api::DescribeAclsRequest>(call).await,
            ApiKey::CreateAcls => request.serve::<api::CreateAclsRequest>(call).await,
            ApiKey::DeleteAcls => request.serve::<api::DeleteAclsRequest>(call).await,
            ApiKey::DescribeUserScramCredentials => {
                request
                    .serve::<api::DescribeUserScramCredentialsRequest>(call)
                    .await
            }
            ApiKey::AlterUserScramCredentials => {
                request
                    .serve::<api::AlterUserScramCredentialsRequest>(call)
                    .await
            }
            ApiKey::AlterClientQuotas => request.serve::<api::AlterClientQuotasRequest>(call).await,
            ApiKey::CreateDelegationToken => {
                request
                    .serve::<api::CreateDelegationTokenRequest>(call)
                    .await
            }
            ApiKey::RenewDelegationToken => {
                request
                    .serve::<api::RenewDelegationTokenRequest>(call)
                    .await
            }
            ApiKey::ExpireDelegationToken => {
                request
                    .serve::<api::ExpireDelegationTokenRequest>(call)
                    .await
            }
            ApiKey::DescribeDelegationToken => {
                request
                    .serve::<api::DescribeDelegationTokenRequest>(call)
                    .await
            }
            other => Err(format!("{other:?} is advertised but has no handler")),
        }
    }
}
