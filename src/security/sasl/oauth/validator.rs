//! Validates a JWT, and extracts its principal.

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, Validation};
use serde_json::Value;

use super::key_store::KeyStore;
use super::{crypto, number};
use crate::sasl::{Login, MAX_NAME_BYTES, MAX_TOKEN_BYTES};
use crate::{FetchFailure, SecurityError};
use ringmain_config::security::SecuritySettings;

/// Bounds the work for a token that names no key.
const MAX_KEYS_TRIED: usize = 4;

const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";

pub(crate) struct Validator {
    keys: KeyStore,
    /// Its algorithm is replaced for each token.
    rules: Validation,
    subject_claim: String,
}

impl Validator {
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        crypto::install();
        let mut rules = Validation::new(Algorithm::RS256);
        rules.validate_nbf = true;
        let skew = number(settings, "sasl.oauthbearer.clock.skew.seconds")?;
        // Cap the leeway, because the library subtracts it from the time without an overflow check.
        rules.leeway = skew
            .unwrap_or_default()
            .min(jsonwebtoken::get_current_timestamp() / 2);
        let keys = KeyStore::load(settings)?;
        let (issuer, audiences) = (settings.get(ISSUER), settings.list(AUDIENCE));
        check_expectations(settings, issuer.is_some(), !audiences.is_empty())?;
        if let Some(issuer) = issuer {
            rules.set_issuer(&[issuer]);
            rules.required_spec_claims.insert("iss".into());
        }
        rules.validate_aud = !audiences.is_empty();
        if rules.validate_aud {
            rules.set_audience(&audiences);
            rules.required_spec_claims.insert("aud".into());
        }
        let subject_claim = settings.get("sasl.oauthbearer.sub.claim.name");
        Ok(Self {
            keys,
            rules,
            subject_claim: subject_claim.unwrap_or("sub").to_owned(),
        })
    }

    /// See [`KeyStore::fetch_first`].
    pub fn fetch_keys(&self, retries: bool) -> Result<(), FetchFailure> {
        self.keys.fetch_first(retries)
    }

    /// Never blocks. The error is for the log, and quotes nothing of the token.
    pub fn validate(&self, token: &str) -> Result<Login, String> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(format!("the token exceeds {MAX_TOKEN_BYTES} bytes"));
        }
        let claims = self.verified_claims(token)?;
        check_types(&claims)?;
        let subject = claims[&self.subject_claim]
            .as_str()
            .map(|it| it.trim_matches(|it| it <= ' '));
        let subject = subject.filter(|it| (1..=MAX_NAME_BYTES).contains(&it.len()));
        let subject = subject.ok_or_else(|| {
            format!(
                "the token's `{}` claim is not a string of 1 to {MAX_NAME_BYTES} bytes; see sasl.oauthbearer.sub.claim.name",
                self.subject_claim
            )
        })?;
        let expires_at = claims["exp"]
            .as_f64()
            .ok_or("the token has no valid `exp` claim")?;
        Ok(Login {
            expires_at_ms: Some((expires_at * 1000.0) as i64),
            ..Login::of_user(subject)
        })
    }

    fn verified_claims(&self, token: &str) -> Result<Value, String> {
        let header = jsonwebtoken::decode_header(token).map_err(|it| describe(&it))?;
        let mut rules = self.rules.clone();
        rules.algorithms = vec![header.alg];
        let keys = self.keys.keys();
        let candidates = keys
            .iter()
            .filter(|key| header.kid.is_none() || key.id == header.kid)
            .filter(|key| key.algorithms.contains(&header.alg));
        let mut reason = "no key of the issuer has the token's key id and algorithm";
        for key in candidates.take(MAX_KEYS_TRIED) {
            match jsonwebtoken::decode(token, &key.public, &rules) {
                Ok(decoded) => return Ok(decoded.claims),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {
                    reason = "the token's signature is wrong";
                }
                Err(error) => return Err(describe(&error)),
            }
        }
        // The issuer may have rotated its keys, with or without a new key id.
        self.keys.request_refresh();
        Err(reason.to_owned())
    }
}

/// A provider signs the tokens of all its tenants and services with the same keys. So, as from Kafka 4.4 on, a listener
/// must name its issuer and its audience, or opt out of each.
fn check_expectations(
    settings: &SecuritySettings,
    has_issuer: bool,
    has_audience: bool,
) -> Result<(), SecurityError> {
    let mut advice = Vec::new();
    for (is_set, key, claim) in [
        (has_issuer, ISSUER, "issuer"),
        (has_audience, AUDIENCE, "audience"),
    ] {
        let opt_out = format!("sasl.oauthbearer.allow.unverified.{claim}");
        let is_allowed = (settings.get(&opt_out)).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        if !is_set && !is_allowed {
            advice.push(format!(
                "set {} to the tokens' {claim}, or {opt_out}=true to accept any",
                settings.name_of(key)
            ));
        }
    }
    match advice.is_empty() {
        true => Ok(()),
        false => Err(SecurityError(format!(
            "OAUTHBEARER would accept tokens that are meant for others; {}",
            advice.join("; ")
        ))),
    }
}

/// The types of RFC 7519, which Kafka demands whether or not it uses the claim. The library takes an array as `iss`,
/// and reads only the claims that it compares; it does check `exp`, `nbf` and `aud`.
fn check_types(claims: &Value) -> Result<(), String> {
    for name in ["iss", "sub", "jti"] {
        if !matches!(claims[name], Value::Null | Value::String(_)) {
            return Err(format!("the token's `{name}` claim is not a string"));
        }
    }
    if matches!(&claims["scope"], Value::Array(all) if !all.iter().all(Value::is_string)) {
        return Err("the token's `scope` claim has an item that is not a string".to_owned());
    }
    let lifetime = 0.0..=claims["exp"].as_f64().unwrap_or_default();
    match claims["iat"].as_f64() {
        Some(issued_at) if lifetime.contains(&issued_at) => Ok(()),
        None if claims["iat"].is_null() => Ok(()),
        _ => Err("the token's `iat` claim is not a time before its expiry".to_owned()),
    }
}

fn describe(error: &Error) -> String {
    match error.kind() {
        ErrorKind::ExpiredSignature => "the token has expired".into(),
        ErrorKind::ImmatureSignature => "the token is not valid yet".into(),
        ErrorKind::InvalidIssuer => {
            "the token's issuer is not sasl.oauthbearer.expected.issuer".into()
        }
        ErrorKind::InvalidAudience => {
            "the token's audience is not in sasl.oauthbearer.expected.audience".into()
        }
        ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
            format!("the token has no valid `{name}` claim")
        }
        _ => "the token is not a JWT signed with a supported algorithm".into(),
    }
}
