//! Storing, renewing and removing delegation tokens. The node that serves a request finds the token by its HMAC, so
//! no decision needs the secret.

use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use ringmain_base::limits::SECURITY_CHANGES_PER_REQUEST_MAX;
use ringmain_security::delegation::{
    PRINCIPALS_BYTES_MAX, RENEWERS_MAX, REQUESTER_BYTES_MAX, TOKENS_BYTES_MAX, Token, TokenSet,
};
use ringmain_security::image::SecurityChange;

/// The metadata level that tokens need.
pub(crate) const TOKEN_LEVEL: u16 = 3;

#[derive(Debug, Clone)]
pub enum TokenCommand {
    Create(Token),
    Renew(ExpiryChange),
    /// A negative period removes the token.
    Expire(ExpiryChange),
    /// Removes at most [`SECURITY_CHANGES_PER_REQUEST_MAX`].
    RemoveExpired {
        now_ms: i64,
    },
}

#[derive(Debug, Clone)]
pub struct ExpiryChange {
    pub id: String,
    pub caller: String,
    pub now_ms: i64,
    /// Relative to `now_ms`.
    pub period_ms: i64,
    /// The token's expiry time as the node knew it at `now_ms`.
    pub known_expiry_ms: i64,
}

/// The token's expiry time, or for [`TokenCommand::RemoveExpired`] the time that it was given.
pub type TokenResult = Result<i64, TokenError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "tokens need metadata level {TOKEN_LEVEL}; upgrade all nodes first, and unregister those that are gone"
    )]
    Unsupported,
    #[error("there is no such token")]
    NotFound,
    #[error("the token has expired")]
    Expired,
    /// The token may have expired after the command's timestamp, and the command must not revive it.
    #[error("the token's life was shortened meanwhile")]
    Shortened,
    #[error("the caller is neither the token's owner nor a renewer")]
    OwnerMismatch,
    #[error(
        "a token may have {RENEWERS_MAX} renewers, and its principals {PRINCIPALS_BYTES_MAX} bytes in all and no control characters"
    )]
    TooLarge,
    #[error(
        "tokens may take {TOKENS_BYTES_MAX} bytes in all, and {REQUESTER_BYTES_MAX} for one requester; expire unused ones"
    )]
    TooMany,
}

/// Whether every node can read tokens.
pub fn are_supported(image: &MetadataImage) -> bool {
    image.supports_metadata_level(TOKEN_LEVEL)
}

/// The order of the checks is Kafka's.
pub(crate) fn decide(
    image: &MetadataImage,
    command: &TokenCommand,
) -> Result<(Vec<MetadataEntry>, i64), TokenError> {
    if !are_supported(image) {
        return Err(TokenError::Unsupported);
    }
    let tokens = &image.security().tokens;
    let (changes, time_ms) = match command {
        TokenCommand::Create(token) => (create(tokens, token)?, token.expires_at_ms),
        TokenCommand::Renew(change) => {
            let token = tokens.get(&change.id).ok_or(TokenError::NotFound)?;
            check_expiry(token, change)?;
            check_caller(token, change)?;
            set_expiry(token, change)
        }
        TokenCommand::Expire(change) => {
            let token = tokens.get(&change.id).ok_or(TokenError::NotFound)?;
            check_caller(token, change)?;
            if change.period_ms < 0 {
                (vec![removal(token)], change.now_ms)
            } else {
                check_expiry(token, change)?;
                set_expiry(token, change)
            }
        }
        TokenCommand::RemoveExpired { now_ms } => {
            let expired = tokens.iter().filter(|it| it.has_expired(*now_ms));
            let expired = expired.take(SECURITY_CHANGES_PER_REQUEST_MAX);
            (expired.map(removal).collect(), *now_ms)
        }
    };
    let entries = changes.into_iter().map(MetadataEntry::from_security);
    Ok((entries.collect(), time_ms))
}

fn create(tokens: &TokenSet, token: &Token) -> Result<Vec<SecurityChange>, TokenError> {
    // The command is decided again after an unknown outcome.
    if tokens.get(&token.id).is_some() {
        return Ok(Vec::new());
    }
    // A control character would take six bytes in the log.
    if token.renewers.len() > RENEWERS_MAX
        || token.principals().map(str::len).sum::<usize>() > PRINCIPALS_BYTES_MAX
        || token.principals().any(|it| it.contains(char::is_control))
    {
        return Err(TokenError::TooLarge);
    }
    let bytes = token.memory_bytes();
    if tokens.memory_bytes() + bytes > TOKENS_BYTES_MAX
        || tokens.memory_bytes_of_requester(&token.requester) + bytes > REQUESTER_BYTES_MAX
    {
        return Err(TokenError::TooMany);
    }
    Ok(vec![SecurityChange::TokenReplaced(token.clone())])
}

fn check_expiry(token: &Token, change: &ExpiryChange) -> Result<(), TokenError> {
    if token.has_expired(change.now_ms) {
        Err(TokenError::Expired)
    } else if token.expires_at_ms < change.known_expiry_ms {
        Err(TokenError::Shortened)
    } else {
        Ok(())
    }
}

fn check_caller(token: &Token, change: &ExpiryChange) -> Result<(), TokenError> {
    match token.is_managed_by(&change.caller) {
        true => Ok(()),
        false => Err(TokenError::OwnerMismatch),
    }
}

fn set_expiry(token: &Token, change: &ExpiryChange) -> (Vec<SecurityChange>, i64) {
    let wanted_ms = change.now_ms.saturating_add(change.period_ms);
    let expires_at_ms = wanted_ms.min(token.expires_at_ms_max);
    let changed = Token {
        expires_at_ms,
        ..token.clone()
    };
    (vec![SecurityChange::TokenReplaced(changed)], expires_at_ms)
}

fn removal(token: &Token) -> SecurityChange {
    let id = token.id.clone();
    SecurityChange::TokenRemoved { id }
}
