use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::test_support::{MockHttp, SigningKey, encode};
use super::{TokenSource, Validator, jwks};
use crate::SecurityError;
use ringmain_config::security::SecuritySettings;

const UNVERIFIED: [(&str, &str); 2] = [
    ("allow.unverified.issuer", "true"),
    ("allow.unverified.audience", "true"),
];

/// The keys are given without `sasl.oauthbearer.`.
fn settings(entries: &[(&str, &str)]) -> SecuritySettings {
    let entry = |(key, value): &(&str, &str)| match *key {
        "jaas" => (
            "sasl.jaas.config".to_owned(),
            format!(
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required {value};"
            ),
        ),
        _ => (format!("sasl.oauthbearer.{key}"), (*value).to_owned()),
    };
    SecuritySettings::of_client(entries.iter().map(entry).collect())
}

fn load(issuer: &MockHttp, more: &[(&str, &str)]) -> Result<Validator, SecurityError> {
    let validator = Validator::load(&settings(
        &[
            &[("jwks.endpoint.url", &*issuer.url())][..],
            &UNVERIFIED,
            more,
        ]
        .concat(),
    ))?;
    validator.fetch_keys(true)?;
    Ok(validator)
}

fn serve_keys(keys: &[&Value]) -> MockHttp {
    MockHttp::start(&[(200, &json!({"keys": keys}).to_string())])
}

#[track_caller]
fn wait_until(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(20), "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn each_algorithm_verifies_and_refuses_changed_claims() {
    let rsa: Value = serde_json::from_str(include_str!("rsa_tokens.json")).unwrap();
    let keys = ["ES256", "ES384", "EdDSA"].map(|it| SigningKey::new(it, it));
    let issuer = serve_keys(&[&rsa["key"], &keys[0].jwk, &keys[1].jwk, &keys[2].jwk]);
    let validator = load(&issuer, &[]).unwrap();
    let mut tokens: Vec<_> = keys.iter().map(SigningKey::token).collect();
    tokens.extend(
        rsa["tokens"]
            .as_object()
            .unwrap()
            .values()
            .map(|it| it.as_str().unwrap().to_owned()),
    );
    assert_eq!(tokens.len(), 9);
    for token in tokens {
        let login = validator.validate(&token).unwrap();
        assert_eq!(
            (&*login.principal, login.expires_at_ms),
            ("User:alice", Some(32_503_680_000_000))
        );
        let claims = token.split('.').nth(1).unwrap();
        let changed = token.replace(claims, &encode(r#"{"sub":"admin","exp":32503680000}"#));
        assert_eq!(
            validator.validate(&changed).unwrap_err(),
            "the token's signature is wrong"
        );
    }
}

#[test]
fn a_token_cannot_choose_an_algorithm_that_its_key_does_not_have() {
    let mut key = SigningKey::new("ES256", "a");
    let rsa: Value = serde_json::from_str(include_str!("rsa_tokens.json")).unwrap();
    let mut only_rs256 = rsa["key"].clone();
    only_rs256["alg"] = "RS256".into();
    let issuer = serve_keys(&[
        &key.jwk,
        &only_rs256,
        &json!({"kty": "oct", "kid": "a", "k": "YQ"}),
    ]);
    let validator = load(&issuer, &[]).unwrap();
    assert!(
        validator
            .validate(rsa["tokens"]["RS256"].as_str().unwrap())
            .is_ok()
    );
    assert!(
        validator
            .validate(rsa["tokens"]["PS256"].as_str().unwrap())
            .is_err()
    );
    for algorithm in ["none", "HS256", "ES384", "RS256", "EdDSA"] {
        key.header["alg"] = algorithm.into();
        let token = key.token();
        let message = token.rsplit_once('.').unwrap().0;
        let mac = ring::hmac::sign(
            &ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"a"),
            message.as_bytes(),
        );
        for token in [
            &token,
            &format!("{message}."),
            &format!("{message}.{}", encode(mac)),
        ] {
            assert!(validator.validate(token).is_err(), "{algorithm}");
        }
    }
    key.header = json!({"alg": "ES256"});
    assert!(validator.validate(&key.token()).is_ok());
}

#[test]
fn unusable_keys_are_skipped() {
    let good = SigningKey::new("ES256", "a").jwk;
    let mut keys = vec![
        json!(7),
        json!({"kty": "RSA", "n": encode([255; 128]), "e": "AQAB"}),
        good.clone(),
    ];
    let changes = json!({"use": "enc", "key_ops": ["encrypt"], "alg": "ES384", "crv": "P-521", "x": encode([1; 33]), "y": "!"});
    for (name, value) in changes.as_object().unwrap() {
        let mut key = good.clone();
        key[name] = value.clone();
        keys.push(key);
    }
    assert_eq!(
        jwks::parse(json!({"keys": keys}).to_string().as_bytes())
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn claims_are_checked() {
    let key = SigningKey::new("EdDSA", "a");
    let issuer = serve_keys(&[&key.jwk]);
    let rules = [
        ("expected.issuer", "me"),
        ("expected.audience", "a, b"),
        ("sub.claim.name", "name"),
        ("clock.skew.seconds", "600"),
    ];
    let validator = load(&issuer, &rules).unwrap();
    let now = jsonwebtoken::get_current_timestamp();
    let good = json!({"name": "bob", "sub": "x", "iss": "me", "aud": "b", "exp": now + 60});
    let table = [
        ("aud", json!(["x", "a"]), "User:bob"),
        ("exp", json!(now - 300), "User:bob"),
        ("nbf", json!(now + 300), "User:bob"),
        ("exp", json!(now - 900), "expired"),
        ("nbf", json!(now + 900), "not valid yet"),
        ("exp", Value::Null, "`exp`"),
        ("iss", Value::Null, "`iss`"),
        ("aud", Value::Null, "`aud`"),
        ("iss", json!("you"), "expected.issuer"),
        ("aud", json!("c"), "expected.audience"),
        ("iss", json!(["me"]), "`iss`"),
        ("aud", json!(["b", 7]), "`aud`"),
        ("sub", json!(7), "`sub`"),
        ("jti", json!(7), "`jti`"),
        ("iat", json!("7"), "`iat`"),
        ("iat", json!(now + 61), "`iat`"),
        ("iat", json!(now), "User:bob"),
        ("scope", json!(["a", 7]), "`scope`"),
        ("scope", json!(["a"]), "User:bob"),
        ("nbf", json!("7"), "`nbf`"),
        ("exp", json!((now + 60).to_string()), "`exp`"),
        ("name", json!(["bob"]), "`name`"),
        ("name", json!(" "), "`name`"),
        ("name", json!(7), "`name`"),
        ("name", json!("x".repeat(1025)), "`name`"),
    ];
    for (name, value, expected) in table {
        let mut claims = good.clone();
        claims[name] = value;
        claims
            .as_object_mut()
            .unwrap()
            .retain(|_, it| !it.is_null());
        let outcome = validator
            .validate(&key.sign(&claims))
            .map_or_else(|it| it, |it| it.principal);
        assert!(outcome.contains(expected), "{claims}: {outcome}");
    }
    for claim in ["issuer", "audience"] {
        let opt_out = format!("allow.unverified.{claim}");
        let refusal = load(&issuer, &[(&opt_out, "false")]).err().unwrap();
        assert!(
            refusal.0.contains(&format!("expected.{claim}")),
            "{refusal}"
        );
    }
    let any_audience = load(&issuer, &[("allow.unverified.audience", "true")]).unwrap();
    assert!(any_audience.validate(&key.sign(&good)).is_ok());
    let any_issuer = load(&issuer, &[]).unwrap();
    for value in [json!(["me"]), json!(7), json!(true)] {
        let token = key.sign(&json!({"sub": "x", "iss": value, "exp": now + 60}));
        assert!(any_issuer.validate(&token).unwrap_err().contains("`iss`"));
    }
}

#[test]
fn an_unknown_key_causes_a_refresh_and_a_failed_one_keeps_the_keys() {
    let [old, new] = ["old", "new"].map(|it| SigningKey::new("EdDSA", it));
    let issuer = MockHttp::start(&[(200, &old.key_set()), (500, ""), (200, "<html>")]);
    let start = Instant::now();
    let validator = load(&issuer, &[]).unwrap();
    wait_until(|| validator.validate(&new.token()).is_err() && issuer.requests().len() > 3);
    assert!(issuer.requests().len() as u128 <= 1 + start.elapsed().as_millis() / 20);
    assert!(validator.validate(&old.token()).is_ok());
    issuer.respond(&[(200, &new.key_set())]);
    wait_until(|| validator.validate(&new.token()).is_ok());
    assert!(validator.validate(&old.token()).is_err());
}

#[test]
fn withdrawn_keys_stop_working_after_the_refresh_interval_or_a_change_of_the_file() {
    let key = SigningKey::new("EdDSA", "a");
    let issuer = serve_keys(&[&key.jwk]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, key.key_set()).unwrap();
    let url = format!("file://{}", file.path().display());
    let validators = [
        load(&issuer, &[("jwks.endpoint.refresh.ms", "30")]).unwrap(),
        load(&issuer, &[("jwks.endpoint.url", &url)]).unwrap(),
    ];
    assert!(
        validators
            .iter()
            .all(|it| it.validate(&key.token()).is_ok())
    );
    issuer.respond(&[(200, r#"{"keys":[]}"#)]);
    std::fs::write(&file, r#"{"keys":[]}"#).unwrap();
    wait_until(|| {
        validators
            .iter()
            .all(|it| it.validate(&key.token()).is_err())
    });
}

#[test]
fn the_first_load_retries_and_then_fails() {
    let key_set = SigningKey::new("EdDSA", "a").key_set();
    let issuer = MockHttp::start(&[(503, ""), (503, ""), (200, &key_set)]);
    assert!(load(&issuer, &[("jwks.endpoint.retry.backoff.ms", "1")]).is_ok());
    let overlong = key_set + &" ".repeat(1 << 20);
    let table = [
        (503, "", "status 503"),
        (302, "", "location"),
        (200, "[]", "`keys` array"),
        (200, r#"{"keys":[]}"#, "no signing key"),
        (200, &overlong, "exceeds"),
    ];
    for (status, body, expected) in table {
        issuer.respond(&[(status, body)]);
        let error = load(&issuer, &[("jwks.endpoint.retry.backoff.max.ms", "5")])
            .err()
            .unwrap()
            .0;
        assert!(error.contains(expected), "{error}");
    }
    let folder = tempfile::tempdir().unwrap();
    let folder = format!("file:{}", folder.path().display());
    for (url, expected) in [
        ("", "unsecured"),
        ("file:keys", "absolute"),
        ("keys", "https://"),
        (&folder, "regular"),
    ] {
        let error = Validator::load(&settings(&[("jwks.endpoint.url", url)]))
            .err()
            .unwrap()
            .0;
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_client_credentials_grant_is_retried_and_cached() {
    let issuer = MockHttp::start(&[
        (503, ""),
        (200, r#"{"access_token":"short","expires_in":0}"#),
        (200, r#"{"access_token":"long","expires_in":"3600"}"#),
    ]);
    let source = TokenSource::load(&settings(&[
        ("token.endpoint.url", &issuer.url()),
        ("client.credentials.client.id", "id"),
        (
            "jaas",
            r#"clientId=other clientSecret=secret scope="a b&c" extension_pool=p1"#,
        ),
    ]))
    .unwrap();
    assert!(issuer.requests().is_empty());
    assert_eq!(source.token().unwrap(), "short");
    assert_eq!(source.token().unwrap(), "long");
    assert_eq!(
        source.initial_response().unwrap(),
        "n,,\x01auth=Bearer long\x01pool=p1\x01\x01"
    );
    let requests = issuer.requests();
    assert_eq!(requests.len(), 3);
    assert!(requests[0].starts_with("POST ") && requests[0].contains("Basic aWQ6c2VjcmV0\r\n"));
    assert!(requests[0].ends_with("\r\n\r\ngrant_type=client_credentials&scope=a%20b%26c"));
}

#[test]
fn a_client_without_a_token_says_why_without_a_secret() {
    let issuer = MockHttp::start(&[(200, "")]);
    let credentials = "clientId=id clientSecret=hunter2";
    let table = [
        (
            credentials,
            401,
            r#"{"error":"invalid_client","error_description":"hunter2"}"#,
            "401 (invalid_client)",
        ),
        (
            credentials,
            200,
            r#"{"access_token":"hunter2\r\nx"}"#,
            "no bearer token",
        ),
        ("clientSecret=hunter2", 200, "", "client id and secret"),
        (
            "clientId=id clientSecret=x extension_auth=hunter2",
            200,
            "",
            "extension_NAME",
        ),
    ];
    for (options, status, body, expected) in table {
        issuer.respond(&[(status, body)]);
        let source = TokenSource::load(&settings(&[
            ("token.endpoint.url", &issuer.url()),
            ("jaas", options),
        ]));
        let error = source.and_then(|it| it.token()).unwrap_err().0;
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
    assert_eq!(issuer.requests().len(), 2);
}
