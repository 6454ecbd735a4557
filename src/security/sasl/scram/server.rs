//! The server side of SCRAM.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;

use super::{
    MAX_MESSAGE_BYTES, SALT_BYTES, is_nonce, split_extension, split_gs2_header, unescape_name, xor,
};
use crate::delegation::{ActiveToken, TokenAuthority};
use crate::sasl::credential::{ITERATIONS, ScramCredential, ScramMechanism};
use crate::sasl::{CredentialLookup, Login, LoginError, Mechanism};

const NO_CREDENTIAL: &str = "the user has no credential for this mechanism";
const NO_TOKENS: &str =
    "delegation tokens need a client listener of a broker with delegation.token.secret.key";

/// The stored credentials. An unknown user gets a decoy, and so fails at the same step and after the same work as a
/// wrong password.
#[derive(Clone)]
pub struct Credentials {
    lookup: CredentialLookup,
    /// `None` if the listener accepts no delegation tokens.
    pub(in crate::sasl) tokens: Option<Arc<TokenAuthority>>,
    /// Makes a decoy's salt the same at each attempt, as a real one is.
    decoy_key: [u8; 32],
}

impl Credentials {
    pub fn new(lookup: CredentialLookup) -> Self {
        Self {
            lookup,
            tokens: None,
            decoy_key: rand::random(),
        }
    }

    /// Whether a client's first message names a delegation token, whose keys may have to be derived.
    pub(crate) fn may_derive_keys(&self, message: &[u8]) -> bool {
        let first = || ClientFirst::parse(str::from_utf8(message).ok()?);
        self.tokens.is_some() && first().is_some_and(|it| it.is_delegation_token)
    }

    fn decoy(&self, mechanism: ScramMechanism, user: &str) -> ScramCredential {
        let mut salt = mechanism.hmac(&self.decoy_key, user.as_bytes());
        salt.truncate(SALT_BYTES);
        ScramCredential {
            salt,
            stored_key: vec![0; mechanism.key_bytes()],
            server_key: vec![0; mechanism.key_bytes()],
            iterations: *ITERATIONS.start(),
        }
    }

    /// The credential, and whether it is real.
    fn find(&self, mechanism: ScramMechanism, user: &str) -> (ScramCredential, bool) {
        let decoy = self.decoy(mechanism, user);
        let stored =
            (self.lookup)(user, mechanism).filter(|it| ITERATIONS.contains(&it.iterations));
        stored.map_or((decoy, false), |it| (it, true))
    }

    /// Whether the user has a credential for any mechanism.
    pub(crate) fn has_user(&self, user: &str) -> bool {
        let found = ScramMechanism::ALL.map(|it| (self.lookup)(user, it));
        found.iter().any(Option::is_some)
    }

    pub(crate) fn verify_password(
        &self,
        mechanism: ScramMechanism,
        user: &str,
        password: &str,
    ) -> bool {
        let (credential, is_known) = self.find(mechanism, user);
        let salted = mechanism.salt_password(password, &credential.salt, credential.iterations);
        is_known & is_client_key(mechanism, &credential, &mechanism.client_key(&salted))
    }

    /// Takes the client's first message and returns the server's.
    pub(crate) fn challenge(
        &self,
        mechanism: ScramMechanism,
        message: &str,
        server_nonce: &str,
    ) -> Result<(Challenged, String), LoginError> {
        let first = ClientFirst::parse(message);
        let first = first.ok_or_else(|| {
            refuse(
                mechanism,
                "the first SCRAM message is malformed or too long",
            )
        })?;
        let user = first.user;
        let is_user = self.has_user(&user);
        let known = is_user.then_some(&*user);
        if first.authorization_id.is_some_and(|it| it != user) {
            return Err(LoginError::other_authorization_id().with_user(known));
        }
        let (credential, account) = match (first.is_delegation_token, &self.tokens) {
            (false, _) => match self.find(mechanism, &user) {
                (credential, true) => (credential, Account::User),
                (decoy, false) => (decoy, Account::Missing(NO_CREDENTIAL)),
            },
            (true, Some(tokens)) => match tokens.find_credential(&user, mechanism) {
                Ok((token, credential)) => (credential, Account::Token(token)),
                Err(reason) => (self.decoy(mechanism, &user), Account::Missing(reason)),
            },
            (true, None) => return Err(refuse(mechanism, NO_TOKENS).with_user(known)),
        };
        let nonce = format!("{}{server_nonce}", first.nonce);
        let salt = STANDARD.encode(&credential.salt);
        let challenge = format!("r={nonce},s={salt},i={}", credential.iterations);
        let challenged = Challenged {
            mechanism,
            is_known: is_user || matches!(account, Account::Token(_)),
            user,
            credential,
            account,
            client_nonce: first.nonce.to_owned(),
            nonce,
            transcript: format!("{},{challenge}", first.bare),
        };
        Ok((challenged, challenge))
    }
}

/// What the client's name stands for.
enum Account {
    User,
    Token(ActiveToken),
    /// With the reason, for the log.
    Missing(&'static str),
}

/// A log-in that waits for the client's proof.
pub struct Challenged {
    mechanism: ScramMechanism,
    user: String,
    /// Whether `user` is the name of a user or the id of a valid token.
    is_known: bool,
    credential: ScramCredential,
    account: Account,
    client_nonce: String,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The messages so far, as they are signed.
    transcript: String,
}

impl Challenged {
    /// Takes the client's final message and returns the server's. As in Kafka, a failure is not an `e=` message.
    pub(crate) fn verify(self, message: &str) -> Result<(String, Login), LoginError> {
        let mechanism = self.mechanism;
        let known = self.is_known.then_some(&*self.user);
        let refuse = |reason| refuse(mechanism, reason).with_user(known);
        let last = ClientFinal::parse(message).filter(|it| it.proof.len() == mechanism.key_bytes());
        let last =
            last.ok_or_else(|| refuse("the final SCRAM message is malformed or too long"))?;
        // librdkafka before 2.6.1 prepends its own nonce a second time.
        let extra = last.nonce.strip_suffix(&self.nonce);
        if !extra.is_some_and(|it| it.is_empty() || it == self.client_nonce) {
            return Err(refuse("the final SCRAM message has a wrong nonce"));
        }
        let signed = format!("{},{}", self.transcript, last.without_proof);
        let signature = mechanism.hmac(&self.credential.stored_key, signed.as_bytes());
        let is_proved = is_client_key(mechanism, &self.credential, &xor(&last.proof, &signature));
        let login = match (&self.account, is_proved) {
            (Account::Missing(reason), _) => return Err(refuse(reason)),
            (Account::User, false) => return Err(refuse("wrong password")),
            (Account::User, true) => Login::of_user(&self.user),
            (Account::Token(token), false) => return Err(refuse(token.mismatch())),
            (Account::Token(token), true) if token.has_ended() => {
                return Err(refuse("the delegation token has expired or been revoked"));
            }
            (Account::Token(token), true) => Login {
                principal: token.owner().to_owned(),
                expires_at_ms: Some(token.expires_at_ms()),
                delegation_token: Some(token.clone()),
            },
        };
        let signature = mechanism.hmac(&self.credential.server_key, signed.as_bytes());
        Ok((format!("v={}", STANDARD.encode(signature)), login))
    }
}

fn is_client_key(mechanism: ScramMechanism, credential: &ScramCredential, key: &[u8]) -> bool {
    mechanism.hash(key).ct_eq(&credential.stored_key).into()
}

fn refuse(mechanism: ScramMechanism, reason: &str) -> LoginError {
    LoginError::invalid_credentials(Mechanism::Scram(mechanism), reason)
}

struct ClientFirst<'a> {
    authorization_id: Option<String>,
    user: String,
    nonce: &'a str,
    is_delegation_token: bool,
    /// The message without its GS2 header.
    bare: &'a str,
}

impl<'a> ClientFirst<'a> {
    fn parse(message: &'a str) -> Option<Self> {
        if message.len() > MAX_MESSAGE_BYTES {
            return None;
        }
        let (authorization_id, bare) = split_gs2_header(message)?;
        let mut fields = bare.split(',');
        let user = unescape_name(fields.next()?.strip_prefix("n=")?)?;
        let nonce = fields
            .next()?
            .strip_prefix("r=")
            .filter(|it| is_nonce(it))?;
        let mut is_delegation_token = false;
        for field in fields {
            let (name, value) = split_extension(field)?;
            is_delegation_token |= name == "tokenauth" && value.eq_ignore_ascii_case("true");
        }
        Some(Self {
            authorization_id,
            user,
            nonce,
            is_delegation_token,
            bare,
        })
    }
}

struct ClientFinal<'a> {
    nonce: &'a str,
    proof: Vec<u8>,
    without_proof: &'a str,
}

impl<'a> ClientFinal<'a> {
    fn parse(message: &'a str) -> Option<Self> {
        if message.len() > MAX_MESSAGE_BYTES {
            return None;
        }
        let (without_proof, proof) = message.rsplit_once(",p=")?;
        let mut fields = without_proof.split(',');
        // Kafka does not compare this with the GS2 header. Nothing in that header can change who logs in.
        STANDARD.decode(fields.next()?.strip_prefix("c=")?).ok()?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        let proof = STANDARD.decode(proof).ok()?;
        fields
            .all(|it| split_extension(it).is_some())
            .then_some(Self {
                nonce,
                proof,
                without_proof,
            })
    }
}
