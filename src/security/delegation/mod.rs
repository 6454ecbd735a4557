//! Delegation tokens (KIP-48, KIP-373): short-lived SCRAM log-ins that act as their owner.
//!
//! This file has the part that the metadata stores, which is not secret. The [`TokenAuthority`] derives a token's
//! password, its HMAC, from the node's `delegation.token.secret.key`.
//!
//! **Invariant:** a token's HMAC and SCRAM keys exist only in memory. Its sessions share one expiry time, which changes
//! before the metadata image is published, and which they check before each request.

mod authority;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use authority::{ActiveToken, SECRET_KEY, TokenAuthority};
use ringmain_base::shared_map::SharedMap;

/// Memory for all tokens, in bytes: about 50,000 tokens. A token that exceeds this limit or one of the next three gets
/// POLICY_VIOLATION.
pub const TOKENS_BYTES_MAX: usize = 32 << 20;

/// Memory for the tokens that one principal has requested, in bytes. Any user may create tokens, and must not exhaust
/// the capacity for others.
pub const REQUESTER_BYTES_MAX: usize = TOKENS_BYTES_MAX / 4;

/// The renewers of one token.
pub const RENEWERS_MAX: usize = 100;

/// All principals of one token, in bytes. Each renewal stores them again.
pub const PRINCIPALS_BYTES_MAX: usize = 8 << 10;

/// Principals have their type, as in `User:alice`. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    pub id: String,
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
    pub issued_at_ms: i64,
    pub expires_at_ms: i64,
    /// The maximum expiry time, which no renewal can exceed.
    pub expires_at_ms_max: i64,
    /// [`TokenAuthority::secret_id`] of the node that issued it.
    pub secret_id: u16,
}

impl Token {
    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_at_ms < now_ms
    }

    /// Whether the principal may renew and expire it. As in Kafka, the requester may not.
    pub fn is_managed_by(&self, principal: &str) -> bool {
        self.owner == principal || self.renewers.iter().any(|it| it == principal)
    }

    /// The owner, the requester and the renewers. They see the token without an ACL.
    pub fn principals(&self) -> impl Iterator<Item = &str> {
        let all = [&self.owner, &self.requester].into_iter();
        all.chain(&self.renewers).map(String::as_str)
    }

    /// An estimate, with the SCRAM keys that a node derives.
    pub fn memory_bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 512;
        const PRINCIPAL_OVERHEAD_BYTES: usize = 32;
        let principals = self.principals();
        let principals = principals.map(|it| PRINCIPAL_OVERHEAD_BYTES + it.len());
        OVERHEAD_BYTES + principals.sum::<usize>()
    }
}

/// Cheap to clone.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TokenSet {
    by_id: SharedMap<Arc<str>, Arc<Token>>,
    bytes_by_requester: SharedMap<Arc<str>, usize>,
    memory_bytes: usize,
}

impl TokenSet {
    pub fn get(&self, id: &str) -> Option<&Token> {
        self.by_id.get(id).map(|it| &**it)
    }

    /// Sorted by id. Includes expired tokens that are not removed yet.
    pub fn iter(&self) -> impl Iterator<Item = &Token> {
        self.by_id.values().map(|it| &**it)
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn memory_bytes_of_requester(&self, requester: &str) -> usize {
        self.bytes_by_requester.get(requester).map_or(0, |it| *it)
    }

    /// Returns whether anything has changed.
    pub(crate) fn replace(&mut self, token: &Token) -> bool {
        if self.get(&token.id) == Some(token) {
            return false;
        }
        self.remove(&token.id);
        self.memory_bytes += token.memory_bytes();
        let requester = token.requester.as_str().into();
        *self.bytes_by_requester.get_or_default(requester) += token.memory_bytes();
        let id = token.id.as_str().into();
        self.by_id.insert(id, Arc::new(token.clone()));
        true
    }

    /// Returns whether anything has changed.
    pub(crate) fn remove(&mut self, id: &str) -> bool {
        let Some(token) = self.by_id.remove(id) else {
            return false;
        };
        self.memory_bytes -= token.memory_bytes();
        let requester = token.requester.as_str();
        match self.memory_bytes_of_requester(requester) - token.memory_bytes() {
            0 => self.bytes_by_requester.remove(requester),
            left => self.bytes_by_requester.insert(requester.into(), left),
        };
        true
    }
}
