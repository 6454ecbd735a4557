//! The APIs of authentication, ACLs, users and quotas.

use kafka_protocol::messages::{
    DescribeClientQuotasRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};

use super::{CLUSTER_DENIED, Call, Rule, message};
use crate::broker::errors::ResponseError;
use crate::broker::quotas;
use crate::security::acl::{CLUSTER, Operation, ResourceType};

/// A listener with SASL handles this request before dispatch.
impl Rule for SaslHandshakeRequest {
    async fn serve(self, _: Call<'_>) -> Self::Response {
        Self::Response::default().with_error_code(ResponseError::IllegalSaslState.code())
    }
}

/// Likewise.
impl Rule for SaslAuthenticateRequest {
    async fn serve(self, _: Call<'_>) -> Self::Response {
        let reason = "SaslAuthenticate request received after successful authentication";
        Self::Response::default()
            .with_error_code(ResponseError::IllegalSaslState.code())
            .with_error_message(Some(reason.into()))
    }
}

impl Rule for DescribeClientQuotasRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        if !call
            .context
            .authorize(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER)
        {
            return Self::Response::default()
                .with_error_code(CLUSTER_DENIED.code())
                .with_error_message(message(CLUSTER_DENIED))
                .with_entries(None);
        }
        quotas::describe_client_quotas(self)
    }
}
