//! The client side of SCRAM.

use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;

use super::{MAX_MESSAGE_BYTES, escape_name, is_nonce, xor};
use crate::SecurityError;
use crate::sasl::credential::{ITERATIONS, ScramCredential, ScramMechanism};

/// Remembers its last derivation: PBKDF2 takes milliseconds, and nodes reconnect often.
pub(crate) struct Password {
    mechanism: ScramMechanism,
    text: String,
    /// What follows the nonce in the first message.
    extensions: &'static str,
    derived: Mutex<Option<Arc<Keys>>>,
}

struct Keys {
    client_key: Vec<u8>,
    credential: ScramCredential,
}

impl Password {
    pub fn new(mechanism: ScramMechanism, text: &str) -> Self {
        Self {
            mechanism,
            text: text.to_owned(),
            extensions: "",
            derived: Mutex::default(),
        }
    }

    /// With `is_token`, the user is a delegation token's id, and the password its HMAC.
    pub fn with_token_auth(self, is_token: bool) -> Self {
        let extensions = if is_token { ",tokenauth=true" } else { "" };
        Self { extensions, ..self }
    }

    /// Returns the client's first message.
    pub fn start(self: &Arc<Self>, user: &str, nonce: String) -> (Started, String) {
        let bare = format!("n={},r={nonce}{}", escape_name(user), self.extensions);
        let message = format!("n,,{bare}");
        let password = self.clone();
        (
            Started {
                password,
                nonce,
                bare,
            },
            message,
        )
    }

    /// Derives outside of the lock, so that one shard never waits for another.
    fn keys(&self, salt: Vec<u8>, iterations: u32) -> Arc<Keys> {
        let derived = || self.derived.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = derived().clone();
        if let Some(keys) =
            cached.filter(|it| it.credential.salt == salt && it.credential.iterations == iterations)
        {
            return keys;
        }
        let salted = self.mechanism.salt_password(&self.text, &salt, iterations);
        let keys = Arc::new(Keys {
            client_key: self.mechanism.client_key(&salted),
            credential: ScramCredential::from_salted_password(
                self.mechanism,
                &salted,
                salt,
                iterations,
            ),
        });
        *derived() = Some(keys.clone());
        keys
    }
}

/// A log-in that waits for the server's first message.
pub(crate) struct Started {
    password: Arc<Password>,
    nonce: String,
    /// The first message without its GS2 header.
    bare: String,
}

impl Started {
    /// Returns the client's final message.
    pub fn prove(self, message: &[u8]) -> Result<(Proved, String), SecurityError> {
        let message = str::from_utf8(message).unwrap_or_default();
        let (nonce, salt, iterations) = parse_server_first(message)
            .ok_or_else(|| untrusted("sent a malformed SCRAM message"))?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(untrusted("did not extend the SCRAM nonce"));
        }
        if !ITERATIONS.contains(&iterations) {
            let (least, most) = ITERATIONS.into_inner();
            return Err(untrusted(&format!(
                "asks for {iterations} SCRAM iterations, outside of {least} to {most}"
            )));
        }
        let mechanism = self.password.mechanism;
        let keys = self.password.keys(salt, iterations);
        // `biws` is the GS2 header `n,,` in Base64.
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{message},{without_proof}", self.bare);
        let signature = mechanism.hmac(&keys.credential.stored_key, signed.as_bytes());
        let proof = STANDARD.encode(xor(&keys.client_key, &signature));
        let server_signature = mechanism.hmac(&keys.credential.server_key, signed.as_bytes());
        Ok((
            Proved { server_signature },
            format!("{without_proof},p={proof}"),
        ))
    }
}

/// The nonce, the salt and the iteration count.
fn parse_server_first(message: &str) -> Option<(&str, Vec<u8>, u32)> {
    if message.len() > MAX_MESSAGE_BYTES {
        return None;
    }
    let mut fields = message.split(',');
    let nonce = fields
        .next()?
        .strip_prefix("r=")
        .filter(|it| is_nonce(it))?;
    let salt = STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
    let iterations = fields.next()?.strip_prefix("i=")?.parse().ok()?;
    Some((nonce, salt, iterations))
}

/// A log-in that waits for the server's signature.
pub(crate) struct Proved {
    server_signature: Vec<u8>,
}

impl Proved {
    pub fn verify(self, message: &[u8]) -> Result<(), SecurityError> {
        if message.starts_with(b"e=") {
            return Err(SecurityError(
                "the server refused the SCRAM log-in; check username and password in sasl.jaas.config".into(),
            ));
        }
        let field = message.split(|it| *it == b',').next().unwrap_or_default();
        match field.strip_prefix(b"v=").map(|it| STANDARD.decode(it)) {
            Some(Ok(signature)) if signature.ct_eq(&self.server_signature).into() => Ok(()),
            _ => Err(untrusted(
                "did not prove that it has the user's SCRAM credential",
            )),
        }
    }
}

fn untrusted(problem: &str) -> SecurityError {
    SecurityError(format!(
        "the server {problem}; check that the address is that of your cluster"
    ))
}
