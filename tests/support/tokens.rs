//! Delegation tokens, and a SCRAM client that shares no code with the broker.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use ring::{digest, hmac, pbkdf2};

use super::calls::text;
use super::wire::Wire;

pub const SHA_256: &str = "SCRAM-SHA-256";
pub const SHA_512: &str = "SCRAM-SHA-512";
pub const TOKEN_AUTH: &str = ",tokenauth=true";

#[derive(Clone)]
pub struct Token {
    pub id: String,
    pub hmac: Bytes,
}

impl Token {
    /// Creates a token for the caller, with the maximum lifetime.
    pub fn create(wire: &mut Wire) -> Self {
        Self::create_by(wire, &CreateDelegationTokenRequest::default())
    }

    pub fn create_by(wire: &mut Wire, request: &CreateDelegationTokenRequest) -> Self {
        let response = wire.call(3, request);
        assert_eq!(response.error_code, 0, "{response:?}");
        Self {
            id: response.token_id.to_string(),
            hmac: response.hmac,
        }
    }

    pub fn password(&self) -> String {
        STANDARD.encode(&self.hmac)
    }

    pub fn log_in(&self, wire: &mut Wire, mechanism: &str) -> SaslAuthenticateResponse {
        scram_log_in(wire, mechanism, &self.id, &self.password(), TOKEN_AUTH)
    }

    /// The connection after a log-in that must succeed.
    pub fn session(&self, mut wire: Wire) -> Wire {
        assert_eq!(self.log_in(&mut wire, SHA_512).error_code, 0);
        wire
    }

    pub fn renewal(&self, period_ms: i64) -> RenewDelegationTokenRequest {
        RenewDelegationTokenRequest::default()
            .with_hmac(self.hmac.clone())
            .with_renew_period_ms(period_ms)
    }

    /// A negative period revokes it.
    pub fn expiry(&self, period_ms: i64) -> ExpireDelegationTokenRequest {
        ExpireDelegationTokenRequest::default()
            .with_hmac(self.hmac.clone())
            .with_expiry_time_period_ms(period_ms)
    }

    pub fn is_listed(&self, wire: &mut Wire) -> bool {
        let response = wire.call(3, &describe_all());
        assert_eq!(response.error_code, 0);
        response.tokens.iter().any(|it| *it.token_id == *self.id)
    }

    /// The error codes of the four APIs.
    pub fn try_managing(&self, wire: &mut Wire) -> [i16; 4] {
        [
            wire.call(3, &CreateDelegationTokenRequest::default())
                .error_code,
            wire.call(2, &self.renewal(-1)).error_code,
            wire.call(2, &self.expiry(i64::MAX)).error_code,
            wire.call(3, &describe_all()).error_code,
        ]
    }
}

pub fn describe_all() -> DescribeDelegationTokenRequest {
    DescribeDelegationTokenRequest::default().with_owners(None)
}

/// Returns the last response, or the first that is an error.
pub fn scram_log_in(
    wire: &mut Wire,
    mechanism: &str,
    user: &str,
    password: &str,
    extensions: &str,
) -> SaslAuthenticateResponse {
    let handshake = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    assert_eq!(wire.call(1, &handshake).error_code, 0);
    let mut last = None;
    scram_exchange(mechanism, user, password, extensions, |message| {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let response = last.insert(wire.call(2, &request));
        (response.error_code == 0).then(|| response.auth_bytes.to_vec())
    });
    last.unwrap()
}

/// `call` sends a message, and returns the server's reply unless that is an error.
pub fn scram_exchange(
    mechanism: &str,
    user: &str,
    password: &str,
    extensions: &str,
    mut call: impl FnMut(String) -> Option<Vec<u8>>,
) -> Option<()> {
    let (algorithm, derivation) = match mechanism {
        SHA_256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        _ => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    };
    let sign =
        |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes());
    let bare = format!("n={user},r=nonce{extensions}");
    let challenge = String::from_utf8(call(format!("n,,{bare}"))?).unwrap();
    let fields: Vec<_> = challenge.split(',').map(|it| &it[2..]).collect();
    let iterations: NonZeroU32 = fields[2].parse().unwrap();
    let salt = STANDARD.decode(fields[1]).unwrap();
    let mut salted = vec![0; algorithm.digest_algorithm().output_len()];
    pbkdf2::derive(
        derivation,
        iterations,
        &salt,
        password.as_bytes(),
        &mut salted,
    );

    let without_proof = format!("c=biws,r={}", fields[0]);
    let signed = format!("{bare},{challenge},{without_proof}");
    let client_key = sign(&salted, "Client Key");
    let stored_key = digest::digest(algorithm.digest_algorithm(), client_key.as_ref());
    let signature = sign(stored_key.as_ref(), &signed);
    let pairs = client_key.as_ref().iter().zip(signature.as_ref());
    let proof = STANDARD.encode(Vec::from_iter(pairs.map(|(a, b)| a ^ b)));
    let last = call(format!("{without_proof},p={proof}"))?;
    let expected = STANDARD.encode(sign(sign(&salted, "Server Key").as_ref(), &signed));
    assert_eq!(last, format!("v={expected}").as_bytes());
    Some(())
}
