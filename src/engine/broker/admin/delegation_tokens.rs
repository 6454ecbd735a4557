//! Commits and audits changes of delegation tokens. `authorization` has checked the caller's session and its ACLs.

use ringmain_base::log::warn;

use crate::broker::Broker;
use crate::broker::context::RequestContext;
use crate::broker::errors::{ResponseError, controller_code};
use ringmain_base::TimestampMs;
use ringmain_cluster::controller::delegation_tokens::{
    ExpiryChange, TokenCommand, TokenError, are_supported,
};
use ringmain_io::executor::yield_if_needed;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_security::audit::shorten;
use ringmain_security::delegation::{Token, TokenAuthority};

pub(crate) fn authority(broker: &Broker) -> Result<&TokenAuthority, ResponseError> {
    let authority = broker.shard.security().token_authority();
    authority.ok_or(ResponseError::DelegationTokenAuthDisabled)
}

pub(crate) async fn create(
    broker: &Broker,
    context: &RequestContext,
    owner: String,
    renewers: Vec<String>,
    lifetime_ms: i64,
) -> Result<Token, ResponseError> {
    let (requester, now) = (context.caller().principal.to_owned(), TimestampMs::now());
    let token = authority(broker)?.issue(owner, requester, renewers, lifetime_ms, now.0);
    let is_scram_user = || (broker.image().security().credentials).has_principal(&token.requester);
    let was_scram_user = is_scram_user();
    let command = TokenCommand::Create(token.clone());
    let answer = broker.control.change_tokens(command).await;
    let result = answer.map_err(|error| controller_code(&error))?;
    result.map_err(|error| refuse(context, error))?;
    if was_scram_user && !is_scram_user() {
        // The user's deletion may have been committed first, and so have missed this token.
        let removal = TokenCommand::Expire(ExpiryChange {
            id: token.id.clone(),
            caller: token.owner.clone(),
            now_ms: now.0,
            period_ms: -1,
            known_expiry_ms: token.expires_at_ms,
        });
        // If this fails, the token expires unused, because the caller does not get its HMAC.
        let _ = broker.control.change_tokens(removal).await;
        return Err(ResponseError::DelegationTokenAuthorizationFailed);
    }
    context.audit_change(format_args!(
        "created the delegation token {} for {}",
        token.id,
        shorten(&token.owner)
    ));
    Ok(token)
}

/// Returns the new expiry time.
pub(crate) async fn renew(
    broker: &Broker,
    context: &RequestContext,
    hmac: &[u8],
    period_ms: i64,
) -> Result<i64, ResponseError> {
    let period_ms = authority(broker)?.renewal_ms(period_ms);
    change_expiry(broker, context, TokenCommand::Renew, hmac, period_ms).await
}

/// Returns the new expiry time. A negative period revokes the token.
pub(crate) async fn expire(
    broker: &Broker,
    context: &RequestContext,
    hmac: &[u8],
    period_ms: i64,
) -> Result<i64, ResponseError> {
    change_expiry(broker, context, TokenCommand::Expire, hmac, period_ms).await
}

async fn change_expiry(
    broker: &Broker,
    context: &RequestContext,
    command: fn(ExpiryChange) -> TokenCommand,
    hmac: &[u8],
    period_ms: i64,
) -> Result<i64, ResponseError> {
    let id = match find(broker, authority(broker)?, hmac).await {
        Some(id) => id,
        None => find_in_current_image(broker, context, hmac).await?,
    };
    let attempt = async || {
        let image = broker.image();
        let known = image.security().tokens.get(&id);
        let command = command(ExpiryChange {
            id: id.clone(),
            caller: context.caller().principal.to_owned(),
            now_ms: TimestampMs::now().0,
            period_ms,
            known_expiry_ms: known.map_or(i64::MAX, |it| it.expires_at_ms),
        });
        let answer = broker.control.change_tokens(command).await;
        answer.map_err(|error| controller_code(&error))
    };
    let mut result = attempt().await?;
    if result == Err(TokenError::Shortened) {
        let current = broker.control.await_current_image().await;
        current.map_err(|error| controller_code(&error))?;
        result = attempt().await?;
    }
    let expiry_ms = result.map_err(|error| refuse(context, error))?;
    match period_ms {
        ..0 => context.audit_change(format_args!("revoked the delegation token {id}")),
        _ => context.audit_change(format_args!(
            "set the expiry time of the delegation token {id} to {expiry_ms}"
        )),
    }
    Ok(expiry_ms)
}

/// Another node may just have issued the token.
async fn find_in_current_image(
    broker: &Broker,
    context: &RequestContext,
    hmac: &[u8],
) -> Result<String, ResponseError> {
    let current = broker.control.await_current_image().await;
    current.map_err(|error| controller_code(&error))?;
    check_level(broker, context)?;
    let id = find(broker, authority(broker)?, hmac).await;
    id.ok_or_else(|| refuse(context, TokenError::NotFound))
}

pub(crate) fn check_level(broker: &Broker, context: &RequestContext) -> Result<(), ResponseError> {
    match are_supported(&broker.image()) {
        true => Ok(()),
        false => Err(refuse(context, TokenError::Unsupported)),
    }
}

/// Returns the id of the token with this HMAC. HMACs are not stored, so each is derived, in about a microsecond.
async fn find(broker: &Broker, authority: &TokenAuthority, hmac: &[u8]) -> Option<String> {
    let image = broker.image();
    for token in image.security().tokens.iter() {
        if authority.is_hmac_of(&token.id, hmac) {
            return Some(token.id.clone());
        }
        yield_if_needed().await;
    }
    None
}

/// These responses have no message field, so ambiguous error codes are explained in the log.
fn refuse(context: &RequestContext, error: TokenError) -> ResponseError {
    static WARNINGS: RateLimit<1, 10> = RateLimit::new();
    let code = match error {
        TokenError::NotFound => return ResponseError::DelegationTokenNotFound,
        TokenError::Expired => return ResponseError::DelegationTokenExpired,
        TokenError::OwnerMismatch => return ResponseError::DelegationTokenOwnerMismatch,
        TokenError::Shortened => ResponseError::RequestTimedOut,
        TokenError::Unsupported => ResponseError::UnsupportedVersion,
        TokenError::TooLarge | TokenError::TooMany => ResponseError::PolicyViolation,
    };
    if WARNINGS.allows() {
        let principal = shorten(context.caller().principal);
        warn!(
            principal,
            "refused a request for a delegation token: {error}"
        );
    }
    code
}
