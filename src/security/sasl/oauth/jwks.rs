//! An issuer's public keys: a JSON Web Key Set (RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm::{
    self, ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512,
};
use jsonwebtoken::DecodingKey;
use serde_json::Value;

pub(super) const NO_USABLE_KEY: &str = "the key set has no signing key of a supported type (RSA of 2048 to 8192 bits, P-256, P-384 or Ed25519)";

pub(super) struct Key {
    pub id: Option<String>,
    /// The algorithms that fit the key's type and its `alg`. A token cannot choose another.
    pub algorithms: Vec<Algorithm>,
    pub public: DecodingKey,
}

/// Skips keys that cannot verify tokens: issuers publish encryption keys in the same set.
pub(super) fn parse(document: &[u8]) -> Result<Vec<Key>, String> {
    let set: Value = serde_json::from_slice(document).unwrap_or_default();
    let keys = set["keys"].as_array();
    let keys = keys.ok_or("the content is not a JSON object with a `keys` array")?;
    Ok(keys.iter().filter_map(parse_key).collect())
}

fn parse_key(jwk: &Value) -> Option<Key> {
    let operations = jwk["key_ops"].as_array();
    if jwk["use"].as_str().is_some_and(|it| it != "sig")
        || operations.is_some_and(|all| !all.iter().any(|it| it == "verify"))
    {
        return None;
    }
    let (mut algorithms, public) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("RSA", _) => (
            vec![RS256, RS384, RS512, PS256, PS384, PS512],
            rsa_key(jwk)?,
        ),
        ("EC", Some("P-256")) => (vec![ES256], ec_key(jwk, 32)?),
        ("EC", Some("P-384")) => (vec![ES384], ec_key(jwk, 48)?),
        ("OKP", Some("Ed25519")) => {
            let point = decode(&jwk["x"]).filter(|it| it.len() == 32)?;
            (vec![EdDSA], DecodingKey::from_ed_der(&point))
        }
        _ => return None,
    };
    if let Some(name) = jwk["alg"].as_str() {
        let only: Algorithm = name.parse().ok()?;
        algorithms.retain(|it| *it == only);
    }
    (!algorithms.is_empty()).then(|| Key {
        id: jwk["kid"].as_str().map(str::to_owned),
        algorithms,
        public,
    })
}

fn rsa_key(jwk: &Value) -> Option<DecodingKey> {
    let modulus = integer(&jwk["n"]).filter(|it| (2048..=8192).contains(&(it.len() * 8)))?;
    Some(DecodingKey::from_rsa_raw_components(
        &modulus,
        &integer(&jwk["e"])?,
    ))
}

/// ring takes the uncompressed point of SEC 1.
fn ec_key(jwk: &Value, coordinate_bytes: usize) -> Option<DecodingKey> {
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = integer(&jwk[name])?;
        point.resize(
            point.len() + coordinate_bytes.checked_sub(coordinate.len())?,
            0,
        );
        point.extend(coordinate);
    }
    Some(DecodingKey::from_ec_der(&point))
}

/// Without leading zeros: issuers written in Java often add a sign byte.
fn integer(field: &Value) -> Option<Vec<u8>> {
    Some(
        decode(field)?
            .into_iter()
            .skip_while(|it| *it == 0)
            .collect(),
    )
}

fn decode(field: &Value) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD
        .decode(field.as_str()?.trim_end_matches('='))
        .ok()
}
