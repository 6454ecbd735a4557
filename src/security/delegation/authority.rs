//! Uses the node's secret to issue tokens, derive their HMACs, and check log-ins. All derived values stay in memory.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use super::{Token, TokenSet};
use crate::sasl::credential::{ITERATIONS, ScramCredential, ScramMechanism};
use ringmain_base::sync::lock;
use ringmain_base::{TimestampMs, TopicId};
use ringmain_config::BrokerSettings;
use ringmain_config::security::SecuritySettings;

pub const SECRET_KEY: &str = "delegation.token.secret.key";

/// Shared by the threads of a node.
pub struct TokenAuthority {
    key: hmac::Key,
    secret_id: u16,
    lifetime_ms_max: i64,
    renewal_ms_max: i64,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    tokens: TokenSet,
    /// The tokens that a client has named in a log-in.
    active: HashMap<String, ActiveToken>,
}

impl TokenAuthority {
    /// `None` without a secret.
    pub(crate) fn from_settings(settings: &BrokerSettings) -> Option<Self> {
        let entries = SecuritySettings::of_client(settings.static_entries.clone());
        let secret = entries.get(SECRET_KEY)?;
        let integer = |name: &str| settings.value(name)?.as_integer();
        let salt = b"ringmain delegation token secret id";
        let digest = ScramMechanism::Sha256.salt_password(secret, salt, *ITERATIONS.start());
        Some(Self {
            key: hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes()),
            secret_id: u16::from_be_bytes([digest[0], digest[1]]),
            lifetime_ms_max: integer("delegation.token.max.lifetime.ms")?,
            renewal_ms_max: integer("delegation.token.expiry.time.ms")?,
            current: Mutex::default(),
        })
    }

    /// Distinguishes the secrets of two nodes. It is too short to identify a secret.
    pub fn secret_id(&self) -> u16 {
        self.secret_id
    }

    /// Creates a token, which is valid once it is stored. A non-positive lifetime means the maximum.
    pub fn issue(
        &self,
        owner: String,
        requester: String,
        renewers: Vec<String>,
        lifetime_ms: i64,
        now_ms: i64,
    ) -> Token {
        let expires_at_ms_max = now_ms.saturating_add(capped(lifetime_ms, self.lifetime_ms_max));
        Token {
            // Kafka's token ids have the form of its topic ids.
            id: TopicId::random().to_string(),
            owner,
            requester,
            renewers,
            issued_at_ms: now_ms,
            expires_at_ms: expires_at_ms_max.min(now_ms.saturating_add(self.renewal_ms_max)),
            expires_at_ms_max,
            secret_id: self.secret_id,
        }
    }

    /// Returns the period that a renewal gets. A non-positive request means the maximum.
    pub fn renewal_ms(&self, requested_ms: i64) -> i64 {
        capped(requested_ms, self.renewal_ms_max)
    }

    /// HMAC-SHA-512 of the id, as in Kafka. Its Base64 form is the token's password.
    pub fn hmac(&self, id: &str) -> Vec<u8> {
        hmac::sign(&self.key, id.as_bytes()).as_ref().to_vec()
    }

    /// Compares in constant time.
    pub fn is_hmac_of(&self, id: &str, candidate: &[u8]) -> bool {
        hmac::verify(&self.key, id.as_bytes(), candidate).is_ok()
    }

    /// Adopts the tokens of a new metadata image. Their sessions see the change at once.
    pub(crate) fn follow(&self, tokens: &TokenSet) {
        let mut current = lock(&self.current);
        let former = std::mem::replace(&mut current.tokens, tokens.clone());
        for (id, _, token) in tokens.by_id.differences(&former.by_id, Arc::ptr_eq) {
            if let Some(active) = current.active.get(&*id) {
                let end_ms = token.map_or(i64::MIN, |it| it.expires_at_ms);
                active.0.expires_at_ms.store(end_ms, Ordering::Release);
            }
            if token.is_none() {
                current.active.remove(&*id);
            }
        }
    }

    /// Returns the token and its SCRAM credential, or a reason for the log. PBKDF2 runs once for each stored token and
    /// mechanism, so repeated attempts and unknown ids cost only a lookup.
    pub(crate) fn find_credential(
        &self,
        id: &str,
        mechanism: ScramMechanism,
    ) -> Result<(ActiveToken, ScramCredential), &'static str> {
        let token = self.activate(id);
        let token = token.ok_or("the delegation token is unknown, or has been removed")?;
        if token.has_ended() {
            return Err("the delegation token has expired");
        }
        let slot = match mechanism {
            ScramMechanism::Sha256 => &token.0.sha_256,
            ScramMechanism::Sha512 => &token.0.sha_512,
        };
        let credential = slot.get_or_init(|| {
            let (salt, iterations) = (rand::random::<[u8; 32]>(), *ITERATIONS.start());
            let password = STANDARD.encode(self.hmac(id));
            let salted = mechanism.salt_password(&password, &salt, iterations);
            ScramCredential::from_salted_password(mechanism, &salted, salt.to_vec(), iterations)
        });
        Ok((token.clone(), credential.clone()))
    }

    fn activate(&self, id: &str) -> Option<ActiveToken> {
        let Current { tokens, active } = &mut *lock(&self.current);
        let token = tokens.get(id)?;
        let entry = active.entry(id.to_owned()).or_insert_with(|| {
            ActiveToken(Arc::new(Shared {
                owner: token.owner.clone(),
                has_other_secret: token.secret_id != self.secret_id,
                expires_at_ms: AtomicI64::new(token.expires_at_ms),
                sha_256: OnceLock::new(),
                sha_512: OnceLock::new(),
            }))
        });
        Some(entry.clone())
    }
}

fn capped(requested_ms: i64, limit_ms: i64) -> i64 {
    match requested_ms {
        1.. => requested_ms.min(limit_ms),
        _ => limit_ms,
    }
}

/// A session's view of its token, which reflects renewals and removal. Clones share their state, across threads too.
#[derive(Clone)]
pub struct ActiveToken(Arc<Shared>);

struct Shared {
    owner: String,
    has_other_secret: bool,
    /// `i64::MIN` once the token is removed.
    expires_at_ms: AtomicI64,
    sha_256: OnceLock<ScramCredential>,
    sha_512: OnceLock<ScramCredential>,
}

impl ActiveToken {
    /// Whether it has expired, or has been revoked. Takes no lock.
    pub fn has_ended(&self) -> bool {
        self.expires_at_ms() < TimestampMs::now().0
    }

    pub(crate) fn expires_at_ms(&self) -> i64 {
        self.0.expires_at_ms.load(Ordering::Acquire)
    }

    pub(crate) fn owner(&self) -> &str {
        &self.0.owner
    }

    /// The reason to log after a wrong proof.
    pub(crate) fn mismatch(&self) -> &'static str {
        match self.0.has_other_secret {
            true => {
                "the delegation token was issued with another delegation.token.secret.key; give all brokers the same"
            }
            false => "wrong HMAC of a delegation token",
        }
    }
}

impl PartialEq for ActiveToken {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ActiveToken {}

impl fmt::Debug for ActiveToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActiveToken").finish_non_exhaustive()
    }
}
