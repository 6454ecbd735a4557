//! The APIs of authentication, ACLs, users and quotas.

use kafka_protocol::messages::{self as api, SaslAuthenticateRequest, SaslHandshakeRequest};

use super::{AdminCall, AdminRule, Call, Rule};
use crate::broker::admin::{acls, quotas, users};
use crate::broker::errors::ResponseError;

/// A listener with SASL handles this request before dispatch.
impl Rule for SaslHandshakeRequest {
    async fn serve(self, _: Call<'_>) -> Self::Response {
        Self::Response::default().with_error_code(ResponseError::IllegalSaslState.code())
    }
}

/// A listener with SASL handles this request before dispatch.
impl Rule for SaslAuthenticateRequest {
    async fn serve(self, _: Call<'_>) -> Self::Response {
        let reason = "SaslAuthenticate request received after successful authentication";
        Self::Response::default()
            .with_error_code(ResponseError::IllegalSaslState.code())
            .with_error_message(Some(reason.into()))
    }
}

/// Defines the rule for a handler that does its own authorization and auditing.
macro_rules! checked_by {
    ($request:ty, $handler:path) => {
        impl AdminRule for $request {
            async fn serve(self, call: AdminCall<'_>) -> Self::Response {
                $handler(call.broker, call.context, self).await
            }
        }
    };
}

checked_by!(api::DescribeAclsRequest, acls::handle_describe);
checked_by!(api::CreateAclsRequest, acls::handle_create);
checked_by!(api::DeleteAclsRequest, acls::handle_delete);
checked_by!(
    api::DescribeUserScramCredentialsRequest,
    users::handle_describe
);
checked_by!(api::AlterUserScramCredentialsRequest, users::handle_alter);
checked_by!(api::DescribeClientQuotasRequest, quotas::handle_describe);
checked_by!(api::AlterClientQuotasRequest, quotas::handle_alter);
