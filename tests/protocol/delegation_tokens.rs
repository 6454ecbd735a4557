//! The life of a delegation token and of its sessions. The request table has the responses.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, CreateDelegationTokenRequest};
use memchr::memmem;

use crate::sasl::{is_served, log_in};
use crate::support::calls::{create_topic, fetch_request, text};
use crate::support::tokens::{SHA_256, SHA_512, Token, scram_log_in};
use crate::support::wire::{Outcome, Wire};
use crate::support::{Broker, Settings, broker_binary, temp_dir, wait_until};

pub const CONFIG: &str = r#"listeners = 'SASL_PLAINTEXT://127.0.0.1:0'
    sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512'
    listener.name.sasl_plaintext.plain.sasl.jaas.config = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";'
    connection.failed.authentication.delay.ms = 0
    delegation.token.secret.key = 'key-of-the-tokens'"#;
pub const NOT_ALLOWED: i16 = 64;
const LOGIN_FAILED: i16 = 58;
const TIMEOUT: Duration = Duration::from_secs(20);

fn start(more: &str) -> Broker {
    Settings::default()
        .config(&format!("{CONFIG}\n{more}"))
        .start()
}

pub fn as_alice(broker: &Broker) -> Wire {
    let mut wire = broker.wire();
    assert_eq!(log_in(&mut wire, "alice", "secret").error_code, 0);
    wire
}

fn contents(folder: &Path) -> Vec<u8> {
    let paths = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    paths.flat_map(|it| fs::read(it).unwrap()).collect()
}

#[test]
fn a_revocation_ends_sessions_and_survives_a_kill() {
    let mut broker = start("");
    let mut alice = as_alice(&broker);
    let [kept, revoked] = [(); 2].map(|()| Token::create(&mut alice));
    create_topic(&mut alice, "t", 1);
    let [mut busy, mut parked, mut other] =
        [&revoked, &revoked, &kept].map(|it| it.session(broker.wire()));
    let fetch = fetch_request("t", 0, 0)
        .with_min_bytes(1)
        .with_max_wait_ms(600_000);
    parked.send(12, &fetch);
    broker.wait_parked(1);

    assert_eq!(alice.call(2, &revoked.expiry(-1)).error_code, 0);
    assert!(!is_served(&mut busy));
    assert_eq!(parked.outcome(), Outcome::Closed);
    assert!(is_served(&mut other));

    broker.kill_and_restart();
    let log_in = |token: &Token| token.log_in(&mut broker.wire(), SHA_256).error_code;
    assert_eq!([&kept, &revoked].map(log_in), [0, LOGIN_FAILED]);
    assert!(!revoked.is_listed(&mut as_alice(&broker)));
}

const SCRAM_USERS: &str = "ringmain.scram.initial.users = 'SCRAM-SHA-256=[name=bob,password=secret];\
    SCRAM-SHA-512=[name=bob,password=secret];SCRAM-SHA-256=[name=alice,password=secret]'";

fn as_bob(broker: &Broker) -> Wire {
    let mut wire = broker.wire();
    let response = scram_log_in(&mut wire, SHA_256, "bob", "secret", "");
    assert_eq!(response.error_code, 0);
    wire
}

/// The mechanism is 1 for SHA-256, and 2 for SHA-512. The initial users may not be stored yet.
fn delete_credential(wire: &mut Wire, user: &str, mechanism: i8) {
    let deletion = ScramCredentialDeletion::default()
        .with_name(text(user))
        .with_mechanism(mechanism);
    let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
    wait_until("the deletion", || {
        wire.call(0, &request).results[0].error_code == 0
    });
}

#[test]
fn a_deleted_user_is_disconnected_on_a_node_without_tokens() {
    let (without_secret, _) = CONFIG.rsplit_once('\n').unwrap();
    let config = format!("{without_secret}\n{SCRAM_USERS}");
    let broker = Settings::default().config(&config).start();
    let mut alice = as_alice(&broker);
    create_topic(&mut alice, "t", 1);
    let [mut busy, mut parked] = [(); 2].map(|()| as_bob(&broker));
    let fetch = fetch_request("t", 0, 0)
        .with_min_bytes(1)
        .with_max_wait_ms(600_000);
    parked.send(12, &fetch);
    broker.wait_parked(1);

    // Alice has logged in with the password from the JAAS entry, and Bob keeps another credential.
    delete_credential(&mut alice, "alice", 1);
    delete_credential(&mut alice, "bob", 1);
    assert!(is_served(&mut busy));
    delete_credential(&mut busy, "bob", 2);
    assert_eq!(parked.outcome(), Outcome::Closed);
    // The connection that has deleted its own user stays open for a response that may be slow, but is not served.
    assert!(busy.is_silent());
    assert!(!is_served(&mut busy));
    assert!(is_served(&mut alice));
}

#[test]
fn a_deleted_user_loses_its_tokens() {
    let broker = start(SCRAM_USERS);
    let mut alice = as_alice(&broker);
    let (kept, revoked) = (
        Token::create(&mut alice),
        Token::create(&mut as_bob(&broker)),
    );
    let [mut other, mut session] = [&kept, &revoked].map(|it| it.session(broker.wire()));
    delete_credential(&mut alice, "bob", 1);
    assert!(is_served(&mut session));
    delete_credential(&mut alice, "bob", 2);
    assert!(session.is_closed_within(TIMEOUT));
    let response = revoked.log_in(&mut broker.wire(), SHA_256);
    assert_eq!(response.error_code, LOGIN_FAILED);
    assert!(!revoked.is_listed(&mut alice));
    assert!(is_served(&mut other));
}

#[test]
fn no_hmac_is_stored_or_logged() {
    let mut broker = start("");
    let mut alice = as_alice(&broker);
    let token = Token::create(&mut alice);
    token.session(broker.wire());
    assert_eq!(token.try_managing(&mut alice), [0; 4]);
    let log = broker.stop_and_read_log().into_bytes();
    let as_json = serde_json::to_string(&token.hmac.to_vec()).unwrap();
    let password = token.password();
    let secrets = [
        &token.hmac[..],
        password.as_bytes(),
        as_json.as_bytes(),
        b"stored_key",
        b"key-of-the-tokens",
    ];
    for written in [log, contents(&broker.data_dir().join("metadata"))] {
        assert!(memmem::find(&written, token.id.as_bytes()).is_some());
        assert!(
            secrets
                .iter()
                .all(|it| memmem::find(&written, it).is_none())
        );
    }
}

#[test]
fn an_expired_token_ends_its_sessions_and_is_removed() {
    let broker = start("delegation.token.expiry.check.interval.ms = 100");
    let mut alice = as_alice(&broker);
    let [kept, token] = [(); 2].map(|()| Token::create(&mut alice));
    let mut idle = token.session(broker.wire());
    assert_eq!(alice.call(2, &token.renewal(300)).error_code, 0);
    assert!(idle.is_closed_within(TIMEOUT));
    assert_eq!(
        token.log_in(&mut broker.wire(), SHA_512).error_code,
        LOGIN_FAILED
    );
    wait_until("the token is removed", || !token.is_listed(&mut alice));
    assert!(kept.is_listed(&mut alice));
}

#[test]
fn a_renewal_reaches_a_session_when_it_authenticates_again() {
    const HOUR_MS: i64 = 3_600_000;
    let broker = start("");
    let mut alice = as_alice(&broker);
    let (token, mut wire) = (Token::create(&mut alice), broker.wire());
    for hours in [1, 2] {
        assert_eq!(alice.call(2, &token.renewal(hours * HOUR_MS)).error_code, 0);
        let lifetime_ms = token.log_in(&mut wire, SHA_256).session_lifetime_ms;
        assert!(((hours - 1) * HOUR_MS + 1..=hours * HOUR_MS).contains(&lifetime_ms));
        assert_eq!(token.try_managing(&mut wire), [NOT_ALLOWED; 4]);
    }
}

#[test]
fn an_anonymous_client_gets_no_token() {
    let config = "delegation.token.secret.key = 'key'";
    let broker = Settings::default().config(config).start();
    let request = CreateDelegationTokenRequest::default();
    assert_eq!(broker.wire().call(3, &request).error_code, NOT_ALLOWED);
}

#[test]
fn commands_log_in_with_a_token_and_http_refuses_it() {
    use base64::Engine;
    let broker = start("ringmain.admin.security.listener = 'SASL_PLAINTEXT'");
    let mut alice = as_alice(&broker);
    create_topic(&mut alice, "orders", 1);
    let (token, folder) = (Token::create(&mut alice), temp_dir());
    let (id, password) = (&token.id, token.password());
    let path = folder.path().join("client.properties");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={SHA_256}\nsasl.jaas.config=\
        org.apache.kafka.common.security.scram.ScramLoginModule required \
        username=\"{id}\" password=\"{password}\" tokenauth=\"true\";"
    );
    fs::write(&path, properties).unwrap();
    let output = Command::new(broker_binary())
        .args([
            "topic",
            "list",
            "--bootstrap",
            &broker.bootstrap(),
            "--command-config",
        ])
        .arg(path)
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("orders"),
        "{output:?}"
    );

    let basic = base64::engine::general_purpose::STANDARD.encode(format!("{id}:{password}"));
    let request = format!(
        "GET /v1/status HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {basic}\r\n\r\n"
    );
    let (mut http, mut line) = (
        Wire::connect(broker.ready().admin.parse().unwrap()),
        [0; 12],
    );
    http.send_bytes(request.as_bytes()).unwrap();
    http.read_exact(&mut line).unwrap();
    assert_eq!(&line, b"HTTP/1.1 401");
}
