//! Kafka's admin requests on the controller listener (KIP-919). They use the broker's rules and handlers, without a
//! shard.

use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::messages::{self as api, ApiKey};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::{AdminAccess, ControllerNode, features, quorum};
use crate::broker::authorization::{AdminCall, AdminRule};
use crate::broker::context::RequestContext;
use crate::broker::errors::ResponseError;
use ringmain_cluster::ControlHandle;
use ringmain_protocol::frame::{RequestHeader, encode_response};
use ringmain_protocol::versions::{APIS, ApiRange};
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};

/// The APIs for authentication and for `kafka-metadata-quorum`.
const QUORUM_APIS: [ApiKey; 7] = [
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeCluster,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
];
/// Kafka's controllers additionally accept the topic and token requests that brokers forward.
const ADMIN_APIS: [ApiKey; 15] = [
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeConfigs,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::ElectLeaders,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ListPartitionReassignments,
    ApiKey::AlterClientQuotas,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::AlterUserScramCredentials,
    ApiKey::UpdateFeatures,
    ApiKey::UnregisterBroker,
    ApiKey::UnregisterController,
];

pub const ADVICE: &str = "it looks like a Kafka client; point it at a client listener, because the controller listener \
    serves only admin tools with --bootstrap-controller";

pub struct ControllerRequest {
    pub header: RequestHeader,
    pub frame: Bytes,
    pub principal: String,
    pub address: IpAddr,
    /// False on a broker that is not a voter. Such a Kafka broker has no controller listener, so this listener must not
    /// offer access to configs and ACLs that bypasses the client listeners.
    pub is_for_controller: bool,
}

impl ControllerRequest {
    /// An error is the reason to close the connection.
    pub async fn respond(
        &self,
        control: ControlHandle,
        node: ControllerNode,
    ) -> Result<Bytes, String> {
        let (admin, header) = (
            AdminAccess::on_controller_listener(control, node),
            &self.header,
        );
        let is_served = |key: &ApiKey| {
            QUORUM_APIS.contains(key) || (self.is_for_controller && ADMIN_APIS.contains(key))
        };
        let apis: Vec<ApiRange> = APIS
            .iter()
            .filter(|it| is_served(&it.key))
            .copied()
            .collect();
        let context = |api| {
            let rules = admin.security().rules().map(Rc::new);
            RequestContext::of(self.principal.as_str().into(), self.address, api, rules)
        };
        if header.api_key == ApiKey::ApiVersions as i16 {
            return features::handshake_for(&admin.image(), None, &apis, header, &self.frame);
        }
        let mut served = apis.iter().filter(|it| it.serves(header.api_version));
        let api = served
            .find(|it| it.key as i16 == header.api_key)
            .ok_or(ADVICE)?
            .key;
        let call = AdminCall {
            broker: &admin,
            context: &context(api),
            header,
        };
        self.route_request(api, call).await
    }

    async fn route_request(&self, key: ApiKey, call: AdminCall<'_>) -> Result<Bytes, String> {
        match key {
            ApiKey::DescribeCluster => {
                let request = self.decode()?;
                self.encode(&match call.context.authorize(
                    Operation::Describe,
                    ResourceType::Cluster,
                    CLUSTER,
                ) {
                    true => quorum::describe_controllers(call.broker, request).await,
                    false => api::DescribeClusterResponse::default()
                        .with_error_code(ResponseError::ClusterAuthorizationFailed.code()),
                })
            }
            ApiKey::DescribeConfigs => self.serve::<api::DescribeConfigsRequest>(call).await,
            ApiKey::DescribeQuorum => self.serve::<api::DescribeQuorumRequest>(call).await,
            ApiKey::AddRaftVoter => self.serve::<api::AddRaftVoterRequest>(call).await,
            ApiKey::RemoveRaftVoter => self.serve::<api::RemoveRaftVoterRequest>(call).await,
            ApiKey::DescribeAcls => self.serve::<api::DescribeAclsRequest>(call).await,
            ApiKey::CreateAcls => self.serve::<api::CreateAclsRequest>(call).await,
            ApiKey::DeleteAcls => self.serve::<api::DeleteAclsRequest>(call).await,
            ApiKey::AlterConfigs => self.serve::<api::AlterConfigsRequest>(call).await,
            ApiKey::IncrementalAlterConfigs => {
                self.serve::<api::IncrementalAlterConfigsRequest>(call)
                    .await
            }
            ApiKey::ElectLeaders => self.serve::<api::ElectLeadersRequest>(call).await,
            ApiKey::AlterPartitionReassignments => {
                self.serve::<api::AlterPartitionReassignmentsRequest>(call)
                    .await
            }
            ApiKey::ListPartitionReassignments => {
                self.serve::<api::ListPartitionReassignmentsRequest>(call)
                    .await
            }
            ApiKey::AlterClientQuotas => self.serve::<api::AlterClientQuotasRequest>(call).await,
            ApiKey::DescribeUserScramCredentials => {
                self.serve::<api::DescribeUserScramCredentialsRequest>(call)
                    .await
            }
            ApiKey::AlterUserScramCredentials => {
                self.serve::<api::AlterUserScramCredentialsRequest>(call)
                    .await
            }
            ApiKey::UpdateFeatures => self.serve::<api::UpdateFeaturesRequest>(call).await,
            ApiKey::UnregisterBroker => self.serve::<api::UnregisterBrokerRequest>(call).await,
            ApiKey::UnregisterController => {
                self.serve::<api::UnregisterControllerRequest>(call).await
            }
            // A listener with SASL has already handled authentication.
            _ => Err(format!(
                "a client tries SASL, but the listener's protocol is {}",
                call.broker.security().controller().protocol()
            )),
        }
    }

    async fn serve<R: AdminRule>(&self, call: AdminCall<'_>) -> Result<Bytes, String> {
        let request: R = self.decode()?;
        request.validate()?;
        self.encode(&request.serve(call).await)
    }

    fn decode<T: Decodable>(&self) -> Result<T, String> {
        let (header, frame) = (&self.header, &self.frame);
        let body = frame.slice(header.body_start.min(frame.len())..);
        ringmain_protocol::decode(header.api_key, header.api_version, body)
            .map_err(|_| "a request is malformed".to_owned())
    }

    fn encode(&self, response: &impl Encodable) -> Result<Bytes, String> {
        encode_response(&self.header, response)
    }
}
