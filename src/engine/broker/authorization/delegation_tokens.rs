//! Delegation tokens (KIP-48), which Ringmain does not issue. The responses are those of a Kafka without
//! `delegation.token.secret.key`. Tools infer a broker's version from the APIs that it advertises.

use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::{Call, Rule};
use crate::broker::errors::{ResponseError, text};
use ringmain_security::ANONYMOUS;
use ringmain_security::acl::Operation::CreateTokens;
use ringmain_security::acl::ResourceType::User;

const DISABLED: ResponseError = ResponseError::DelegationTokenAuthDisabled;

fn refusal(call: Call<'_>) -> ResponseError {
    match call.context.caller().principal {
        ANONYMOUS => ResponseError::DelegationTokenRequestNotAllowed,
        _ => DISABLED,
    }
}

/// Kafka's broker responds with -1, and its controller, which finds tokens disabled, with 0.
fn timestamp(error: ResponseError) -> i64 {
    if error == DISABLED { 0 } else { -1 }
}

impl Rule for CreateDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let principal = call.context.caller().principal;
        let requester = principal.split_once(':').unwrap_or(("User", principal));
        let owner = match self.owner_principal_name.as_deref() {
            None | Some("") => requester,
            Some(name) => (self.owner_principal_type.as_deref().unwrap_or(""), name),
        };
        let may_create = || {
            let resource = format!("{}:{}", owner.0, owner.1);
            owner == requester || call.context.authorize(CreateTokens, User, &resource)
        };
        let mut renewers = self.renewers.iter();
        let error = match refusal(call) {
            DISABLED if !may_create() => ResponseError::DelegationTokenAuthorizationFailed,
            DISABLED if renewers.any(|it| it.principal_type.as_str() != "User") => {
                ResponseError::InvalidPrincipalType
            }
            error => error,
        };
        let response = Self::Response::default()
            .with_error_code(error.code())
            .with_principal_type(text(owner.0))
            .with_principal_name(text(owner.1))
            .with_issue_timestamp_ms(timestamp(error))
            .with_expiry_timestamp_ms(timestamp(error))
            .with_max_timestamp_ms(timestamp(error));
        match call.version() {
            ..3 => response,
            _ => response
                .with_token_requester_principal_type(text(requester.0))
                .with_token_requester_principal_name(text(requester.1)),
        }
    }
}

impl Rule for RenewDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let error = refusal(call);
        Self::Response::default()
            .with_error_code(error.code())
            .with_expiry_timestamp_ms(timestamp(error))
    }
}

impl Rule for ExpireDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let error = refusal(call);
        Self::Response::default()
            .with_error_code(error.code())
            .with_expiry_timestamp_ms(timestamp(error))
    }
}

impl Rule for DescribeDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        Self::Response::default().with_error_code(refusal(call).code())
    }
}
