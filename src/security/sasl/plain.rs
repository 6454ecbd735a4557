//! The server side of PLAIN (RFC 4616).

use std::collections::HashMap;

use ring::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq;

use super::{Login, LoginError, MAX_NAME_BYTES, Mechanism, jaas};
use crate::SecurityError;
use ringmain_config::security::SecuritySettings;

pub(super) fn invalid_password(is_known_user: bool) -> LoginError {
    let reason = match is_known_user {
        true => "wrong password",
        false => "unknown user",
    };
    LoginError {
        reason: reason.to_owned(),
        ..LoginError::public("Authentication failed: Invalid username or password")
    }
}

/// Holds digests, so that the time of a comparison does not depend on a password's length.
pub(super) struct Users(HashMap<String, Digest>);

impl Users {
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        let entry = jaas::Entry::load_for(settings, Mechanism::Plain)?;
        let mut users = HashMap::new();
        for (name, password) in entry.options_under("user_") {
            if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
                return Err(SecurityError(format!(
                    "{}: the NAME of each user_NAME option must have 1 to {MAX_NAME_BYTES} bytes",
                    settings.name_of(jaas::KEY)
                )));
            }
            users.insert(name.to_owned(), digest(&SHA256, password.as_bytes()));
        }
        if users.is_empty() {
            let prefix = settings.name_of("");
            return Err(SecurityError(format!(
                "PLAIN has no users; set {prefix}{} to `{} required user_NAME=\"PASSWORD\";`, or name a JAAS file in KAFKA_OPTS and pass --kafka-env",
                jaas::KEY,
                jaas::login_module(Mechanism::Plain)
            )));
        }
        Ok(Self(users))
    }

    pub fn has(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    pub fn verify(&self, user: &str, password: &str) -> bool {
        let given = digest(&SHA256, password.as_bytes());
        let stored = self.0.get(user);
        let is_equal = given.as_ref().ct_eq(stored.unwrap_or(&given).as_ref());
        stored.is_some() & bool::from(is_equal)
    }

    /// The checks come in Kafka's order.
    pub fn log_in(&self, token: &str) -> Result<Login, LoginError> {
        let fields: Vec<_> = token.splitn(4, '\0').collect();
        let [authorization_id, user, password] = fields[..] else {
            return Err(LoginError::public(format!(
                "Invalid SASL/PLAIN response: expected 3 tokens, got {}",
                fields.len()
            )));
        };
        if user.is_empty() {
            return Err(LoginError::public(
                "Authentication failed: username not specified",
            ));
        }
        let error = if password.is_empty() {
            LoginError::public("Authentication failed: password not specified")
        } else if !self.verify(user, password) {
            invalid_password(self.has(user))
        } else if !authorization_id.is_empty() && authorization_id != user {
            LoginError::other_authorization_id()
        } else {
            return Ok(Login::of_user(user));
        };
        Err(error.with_user(self.has(user).then_some(user)))
    }
}
