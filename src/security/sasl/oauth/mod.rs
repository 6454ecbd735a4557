//! OAUTHBEARER (RFC 7628) with signed JWTs.
//!
//! Server: [`message`], then [`validator`] with the keys of [`jwks`], which [`key_store`] keeps current and [`crypto`]
//! applies. Client: [`token_source`]. Both read files and URLs through [`endpoint`].

mod crypto;
mod endpoint;
mod jwks;
mod key_store;
mod message;
mod token_source;
mod validator;

#[cfg(test)]
pub(super) mod test_support;
#[cfg(test)]
mod tests;

pub(super) use message::{InitialResponse, SEPARATOR, invalid_token};
pub(super) use token_source::TokenSource;
pub(super) use validator::Validator;

use std::time::Duration;

use crate::SecurityError;
use ringmain_config::security::SecuritySettings;

/// Large values are capped, so that adding them to a time cannot overflow.
fn number(settings: &SecuritySettings, key: &str) -> Result<Option<u64>, SecurityError> {
    let number = settings.get(key).map(str::parse::<u64>).transpose();
    let number = number.map_err(|_| {
        SecurityError(format!(
            "{} must be a whole number that is not negative",
            settings.name_of(key)
        ))
    })?;
    Ok(number.map(|it| it.min(u32::MAX.into())))
}

fn millis(settings: &SecuritySettings, key: &str) -> Result<Option<Duration>, SecurityError> {
    Ok(number(settings, key)?.map(Duration::from_millis))
}
