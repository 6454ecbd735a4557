//! Authorization for creating, renewing, expiring and describing delegation tokens (KIP-48, KIP-373).

use std::collections::HashSet;

use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::{Call, Rule};
use crate::broker::admin::delegation_tokens::{self as tokens, authority};
use crate::broker::errors::{ResponseError, text};
use ringmain_io::executor::yield_if_needed;
use ringmain_security::ANONYMOUS;
use ringmain_security::acl::Operation::{CreateTokens, Describe, DescribeTokens};
use ringmain_security::acl::ResourceType::{DelegationToken, User};
use ringmain_security::delegation::{RENEWERS_MAX, Token, TokenAuthority};

const USER: &str = "User";

/// The caller must be authenticated, and not with a token, because a token could otherwise renew itself.
fn check_session(call: Call<'_>) -> Result<(), ResponseError> {
    match call.context.caller().principal == ANONYMOUS || call.context.is_token_session {
        true => Err(ResponseError::DelegationTokenRequestNotAllowed),
        false => Ok(()),
    }
}

/// Returns the timestamp for an error response: Kafka's broker sends -1, and its controller 0.
fn timestamp(error: ResponseError) -> i64 {
    match error {
        ResponseError::DelegationTokenRequestNotAllowed
        | ResponseError::DelegationTokenAuthorizationFailed
        | ResponseError::InvalidPrincipalType => -1,
        _ => 0,
    }
}

/// Returns `error_code` and `expiry_timestamp_ms`.
fn expiry_fields(result: Result<i64, ResponseError>) -> (i16, i64) {
    result.map_or_else(|error| (error.code(), timestamp(error)), |it| (0, it))
}

/// Splits a principal into its type and name.
fn split(principal: &str) -> (&str, &str) {
    principal.split_once(':').unwrap_or((USER, principal))
}

impl Rule for CreateDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let requester = split(call.context.caller().principal);
        let owner = match self.owner_principal_name.as_deref() {
            None | Some("") => requester,
            Some(name) => (self.owner_principal_type.as_deref().unwrap_or(""), name),
        };
        let response = match create(&self, owner, call).await {
            Ok((token, hmac)) => Self::Response::default()
                .with_issue_timestamp_ms(token.issued_at_ms)
                .with_expiry_timestamp_ms(token.expires_at_ms)
                .with_max_timestamp_ms(token.expires_at_ms_max)
                .with_token_id(text(&token.id))
                .with_hmac(hmac.into()),
            Err(error) => Self::Response::default()
                .with_error_code(error.code())
                .with_issue_timestamp_ms(timestamp(error))
                .with_expiry_timestamp_ms(timestamp(error))
                .with_max_timestamp_ms(timestamp(error)),
        };
        let response = response
            .with_principal_type(text(owner.0))
            .with_principal_name(text(owner.1));
        match call.version() {
            ..3 => response,
            _ => response
                .with_token_requester_principal_type(text(requester.0))
                .with_token_requester_principal_name(text(requester.1)),
        }
    }
}

/// Returns the stored token and its HMAC.
async fn create(
    request: &CreateDelegationTokenRequest,
    (owner_type, owner_name): (&str, &str),
    call: Call<'_>,
) -> Result<(Token, Vec<u8>), ResponseError> {
    check_session(call)?;
    let owner = format!("{owner_type}:{owner_name}");
    if owner != call.context.caller().principal
        && !call.context.authorize(CreateTokens, User, &owner)
    {
        return Err(ResponseError::DelegationTokenAuthorizationFailed);
    }
    let renewers = request.renewers.iter();
    if renewers
        .clone()
        .any(|it| it.principal_type.as_str() != USER)
    {
        return Err(ResponseError::InvalidPrincipalType);
    }
    let authority = authority(call.broker)?;
    // Kafka would let the token of `Group:admin` log in as `User:admin`.
    if owner_type != USER {
        return Err(ResponseError::InvalidPrincipalType);
    }
    // One renewer over the limit is enough for the controller to reject the request.
    let renewers = renewers.take(RENEWERS_MAX + 1);
    let renewers = renewers.map(|it| format!("{USER}:{}", it.principal_name.as_str()));
    let (renewers, lifetime_ms) = (renewers.collect(), request.max_lifetime_ms);
    let token = tokens::create(call.broker, call.context, owner, renewers, lifetime_ms).await?;
    let hmac = authority.hmac(&token.id);
    Ok((token, hmac))
}

impl Rule for RenewDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let renew = async {
            check_session(call)?;
            tokens::renew(call.broker, call.context, &self.hmac, self.renew_period_ms).await
        };
        let (code, expiry_ms) = expiry_fields(renew.await);
        Self::Response::default()
            .with_error_code(code)
            .with_expiry_timestamp_ms(expiry_ms)
    }
}

impl Rule for ExpireDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let expire = async {
            check_session(call)?;
            let period_ms = self.expiry_time_period_ms;
            tokens::expire(call.broker, call.context, &self.hmac, period_ms).await
        };
        let (code, expiry_ms) = expiry_fields(expire.await);
        Self::Response::default()
            .with_error_code(code)
            .with_expiry_timestamp_ms(expiry_ms)
    }
}

impl Rule for DescribeDelegationTokenRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        let checked = check_session(call).and_then(|()| authority(call.broker));
        let checked =
            checked.and_then(|it| tokens::check_level(call.broker, call.context).map(|()| it));
        let authority = match checked {
            Ok(authority) => authority,
            Err(error) => return Self::Response::default().with_error_code(error.code()),
        };
        let wanted: Option<HashSet<_>> = self.owners.as_ref().map(|owners| {
            let owners = owners.iter();
            let owners = owners.map(|it| (it.principal_type.as_str(), it.principal_name.as_str()));
            owners.collect()
        });
        let (image, context) = (call.broker.image(), call.context);
        let mut described = Vec::new();
        for token in image.security().tokens.iter() {
            yield_if_needed().await;
            // As in Kafka, the request's owners also match the requester and the renewers.
            let is_wanted = (wanted.as_ref())
                .is_none_or(|wanted| token.principals().any(|it| wanted.contains(&split(it))));
            if is_wanted
                && (token
                    .principals()
                    .any(|it| it == context.caller().principal)
                    || context.allows(Describe, DelegationToken, &token.id)
                    || context.allows(DescribeTokens, User, &token.owner))
            {
                described.push(describe(token, authority, call.version()));
            }
        }
        Self::Response::default().with_tokens(described)
    }
}

fn describe(token: &Token, authority: &TokenAuthority, version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| {
        let (kind, name) = split(renewer);
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(text(kind))
            .with_principal_name(text(name))
    });
    let (owner, requester) = (split(&token.owner), split(&token.requester));
    let described = DescribedDelegationToken::default()
        .with_principal_type(text(owner.0))
        .with_principal_name(text(owner.1))
        .with_issue_timestamp(token.issued_at_ms)
        .with_expiry_timestamp(token.expires_at_ms)
        .with_max_timestamp(token.expires_at_ms_max)
        .with_token_id(text(&token.id))
        .with_hmac(authority.hmac(&token.id).into())
        .with_renewers(renewers.collect());
    match version {
        ..3 => described,
        _ => described
            .with_token_requester_principal_type(text(requester.0))
            .with_token_requester_principal_name(text(requester.1)),
    }
}
