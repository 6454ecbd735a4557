//! Logging in with a token, and what its session may do.

use std::num::NonZeroU32;

use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, ApiVersionsRequest, CreateDelegationTokenRequest,
};
use ring::pbkdf2;
use serde_json::{Value, json};

use super::{HOUR_MS, TIMEOUT, expired, in_hours, revoke, revoked, shared, stable};
use crate::sasl::PASSWORD;
use crate::support::calls::text;
use crate::support::eventually;
use crate::support::tokens::{SHA_256, SHA_512, TOKEN_AUTH, Token, describe_all, scram_log_in};
use crate::support::wire::{Outcome, Wire};
use crate::table::Table;

pub fn ask(table: &mut Table) {
    table.log_in("admin");
    give_owner_a_password(table);
    let token = shared(table, -1);
    log_ins(table, &token);
    reauthentication(table, &token);
    revocation(table);

    table.log_in("owner");
    table.wire = token.session(table.broker().wire());
    let row = "in a token's session";
    table.ask_seen(row, .., stable, |_, _| {
        CreateDelegationTokenRequest::default()
    });
    table.ask_seen(row, .., stable, |_, _| token.renewal(-1));
    table.ask_seen(row, .., stable, |_, _| token.expiry(-1));
    table.ask_seen(row, .., stable, |_, _| describe_all());
}

fn give_owner_a_password(table: &mut Table) {
    let (salt, mut salted) = (b"salt", vec![0; 32]);
    let (algorithm, iterations) = (pbkdf2::PBKDF2_HMAC_SHA256, NonZeroU32::new(4096).unwrap());
    pbkdf2::derive(
        algorithm,
        iterations,
        salt,
        PASSWORD.as_bytes(),
        &mut salted,
    );
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text("owner"))
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(Bytes::from_static(salt))
        .with_salted_password(salted.into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
    assert_eq!(table.wire.call(0, &request).results[0].error_code, 0);
    eventually("the password", TIMEOUT, || {
        scram_log_in(&mut table.broker().wire(), SHA_256, "owner", PASSWORD, "").error_code == 0
    });
}

fn record(table: &mut Table, row: &str, answer: Value) {
    table.answers.add("SaslAuthenticate", row, 2, answer);
}

fn log_ins(table: &mut Table, token: &Token) {
    let of = |token: &Token| (token.id.clone(), token.password());
    let pair = |user: &str, password: &str| (user.to_owned(), password.to_owned());
    for (row, mechanism, (user, password), extensions) in [
        ("a token by SHA-256", SHA_256, of(token), TOKEN_AUTH),
        ("a token by SHA-512", SHA_512, of(token), TOKEN_AUTH),
        (
            "a token for 2 h",
            SHA_256,
            of(&shared(table, 2 * HOUR_MS)),
            TOKEN_AUTH,
        ),
        (
            "a token with tokenauth=TRUE",
            SHA_256,
            of(token),
            ",tokenauth=TRUE",
        ),
        (
            "a token with tokenauth=false",
            SHA_256,
            of(token),
            ",tokenauth=false",
        ),
        ("a token without tokenauth", SHA_256, of(token), ""),
        (
            "a wrong HMAC",
            SHA_256,
            pair(&token.id, "d3Jvbmc="),
            TOKEN_AUTH,
        ),
        ("an expired token", SHA_256, of(&expired(table)), TOKEN_AUTH),
        ("a revoked token", SHA_256, of(&revoked(table)), TOKEN_AUTH),
        ("a user", SHA_256, pair("owner", PASSWORD), ""),
        (
            "a user with tokenauth",
            SHA_256,
            pair("owner", PASSWORD),
            TOKEN_AUTH,
        ),
    ] {
        let mut wire = table.broker().wire();
        let response = scram_log_in(&mut wire, mechanism, &user, &password, extensions);
        let answer = match response.error_code {
            0 => json!({"session_lifetime_ms": in_hours(response.session_lifetime_ms)}),
            code => json!({"error_code": code, "error_message": response.error_message.as_deref()}),
        };
        record(table, row, answer);
    }
}

fn reauthentication(table: &mut Table, token: &Token) {
    let second = shared(table, -1);
    let foreign = super::issue(table, "admin", &Default::default());
    let log_in = |wire: &mut Wire, token: Option<&Token>| match token {
        Some(token) => token.log_in(wire, SHA_256).error_code,
        None => scram_log_in(wire, SHA_256, "owner", PASSWORD, "").error_code,
    };
    for (row, first, then) in [
        ("a token after a password", None, Some(token)),
        ("a password after a token", Some(token), None),
        ("a token after another", Some(token), Some(&second)),
        (
            "a token after one of another owner",
            Some(token),
            Some(&foreign),
        ),
    ] {
        let mut wire = table.broker().wire();
        assert_eq!(log_in(&mut wire, first), 0);
        let answer = match log_in(&mut wire, then) {
            0 => json!({"describing_tokens": wire.call(3, &describe_all()).error_code}),
            code => json!({"error_code": code}),
        };
        record(table, row, answer);
    }
}

fn revocation(table: &mut Table) {
    let token = shared(table, -1);
    let mut wire = token.session(table.broker().wire());
    revoke(table, &token);
    let request = table.encode(0, &ApiVersionsRequest::default());
    let _ = wire.send_frame(&request);
    let is_served = matches!(wire.outcome(), Outcome::Responded(_));
    record(
        table,
        "a session whose token is revoked",
        json!({"is_served": is_served}),
    );
}
