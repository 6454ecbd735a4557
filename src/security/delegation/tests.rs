use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::sasl::credential::ScramMechanism::Sha256;
use crate::sasl::{Login, SaslClient, SaslServer, ServerStep};
use ringmain_base::TimestampMs;
use ringmain_config::security::{SCRAM_MODULE, SecuritySettings};
use ringmain_config::{BrokerSettings, Entries};

const HOUR_MS: i64 = 3_600_000;

fn entries(pairs: &[(&str, &str)]) -> Entries {
    let pairs = pairs.iter();
    pairs.map(|it| (it.0.to_owned(), it.1.to_owned())).collect()
}

fn authority(secret: &str) -> Option<Arc<TokenAuthority>> {
    let settings = BrokerSettings::from_static(entries(&[(SECRET_KEY, secret)]));
    TokenAuthority::from_settings(&settings).map(Arc::new)
}

fn issue(authority: &TokenAuthority, lifetime_ms: i64, now_ms: i64) -> Token {
    let (owner, requester) = ("User:alice".to_owned(), "User:spark".to_owned());
    authority.issue(owner, requester, Vec::new(), lifetime_ms, now_ms)
}

fn set_of(tokens: &[&Token]) -> TokenSet {
    let mut set = TokenSet::default();
    for token in tokens {
        set.replace(token);
    }
    set
}

fn client(id: &str, hmac: &[u8]) -> SaslClient {
    let password = STANDARD.encode(hmac);
    let jaas =
        format!(r#"{SCRAM_MODULE} required username="{id}" password="{password}" tokenauth=true;"#);
    let settings = [
        ("sasl.mechanism", "SCRAM-SHA-256"),
        ("sasl.jaas.config", &jaas),
    ];
    SaslClient::load(
        &SecuritySettings::of_client(entries(&settings)),
        "sasl.mechanism",
    )
    .unwrap()
}

fn server(authority: &Arc<TokenAuthority>) -> SaslServer {
    let settings = entries(&[("sasl.enabled.mechanisms", "SCRAM-SHA-256")]);
    let server = SaslServer::load(
        &SecuritySettings::of_client(settings),
        Arc::new(|_, _| None),
    );
    server.unwrap().with_tokens(Some(Arc::clone(authority)))
}

/// `meanwhile` runs between the challenge and the proof. The error is the reason in the log.
fn log_in(
    authority: &Arc<TokenAuthority>,
    client: &SaslClient,
    meanwhile: impl FnOnce(),
) -> Result<Login, String> {
    let mut server = server(authority).start(client.mechanism()).unwrap();
    let (mut exchange, first) = client.start("localhost").unwrap();
    let Ok(ServerStep::Challenge(challenge)) = server.step(&first) else {
        panic!("any id gets a challenge");
    };
    meanwhile();
    let proof = exchange.step(&challenge).unwrap().unwrap();
    match server.step(&proof).map_err(|it| it.reason)? {
        ServerStep::Done(last, login) => {
            assert_eq!(exchange.step(&last), Ok(None));
            Ok(login)
        }
        ServerStep::Challenge(_) => panic!("a second challenge"),
    }
}

#[test]
fn the_hmac_is_that_of_rfc_4231_and_needs_a_secret() {
    assert!(authority("").is_none());
    let (authority, id) = (authority("Jefe").unwrap(), "what do ya want for nothing?");
    let hmac = authority.hmac(id);
    assert_eq!(
        (hmac.len(), &hmac[..4]),
        (64, &[0x16, 0x4b, 0x7a, 0x7b][..])
    );
    assert!(authority.is_hmac_of(id, &hmac));
    assert!(!authority.is_hmac_of(id, &hmac[..63]) && !authority.is_hmac_of(id, &[]));
}

#[test]
fn lifetimes_are_capped_by_the_settings() {
    let authority = authority("secret").unwrap();
    let (day, week) = (24 * HOUR_MS, 7 * 24 * HOUR_MS);
    for (requested, expiry, max) in [
        (-1, day, week),
        (0, day, week),
        (HOUR_MS, HOUR_MS, HOUR_MS),
        (2 * day, day, 2 * day),
        (i64::MAX, day, week),
    ] {
        let token = issue(&authority, requested, 5);
        let found = (token.expires_at_ms - 5, token.expires_at_ms_max - 5);
        assert_eq!(found, (expiry, max), "{requested}");
        assert_eq!(authority.renewal_ms(requested), expiry, "{requested}");
    }
}

#[test]
fn a_removed_token_frees_its_memory() {
    let token = issue(&authority("secret").unwrap(), -1, 0);
    let renewed = Token {
        expires_at_ms: 1,
        ..token.clone()
    };
    let mut set = set_of(&[&token, &renewed]);
    assert_eq!(set.memory_bytes(), token.memory_bytes());
    assert_eq!(
        set.memory_bytes_of_requester("User:spark"),
        token.memory_bytes()
    );
    assert!(!set.replace(&renewed) && set.remove(&token.id) && !set.remove(&token.id));
    assert_eq!(set, TokenSet::default());
}

#[test]
fn a_token_logs_in_as_its_owner_until_it_ends() {
    let authority = authority("secret").unwrap();
    let token = issue(&authority, HOUR_MS, TimestampMs::now().0);
    let client = client(&token.id, &authority.hmac(&token.id));
    let refusal = |client| log_in(&authority, client, || ()).unwrap_err();
    assert!(refusal(&client).contains("unknown"));

    authority.follow(&set_of(&[&token]));
    let login = log_in(&authority, &client, || ()).unwrap();
    assert_eq!(login.principal, "User:alice");
    assert_eq!(login.expires_at_ms, Some(token.expires_at_ms));
    let session = login.delegation_token.unwrap();
    assert!(!session.has_ended());
    let wrong = self::client(&token.id, b"other");
    assert!(refusal(&wrong).contains("wrong HMAC"));

    authority.follow(&set_of(&[&Token {
        expires_at_ms: token.issued_at_ms - 1,
        ..token.clone()
    }]));
    assert!(session.has_ended());
    assert!(refusal(&client).contains("expired"));

    authority.follow(&set_of(&[&token]));
    let revoked = log_in(&authority, &client, || {
        authority.follow(&TokenSet::default())
    });
    assert!(revoked.unwrap_err().contains("revoked"));
    assert!(session.has_ended());
}

#[test]
fn keys_are_derived_once_for_a_token() {
    let authority = authority("secret").unwrap();
    let mut token = issue(&authority, HOUR_MS, TimestampMs::now().0);
    authority.follow(&set_of(&[&token]));
    let first = authority.find_credential(&token.id, Sha256).unwrap();
    token.expires_at_ms += 1;
    authority.follow(&set_of(&[&token]));
    // Another derivation would have another salt.
    assert_eq!(authority.find_credential(&token.id, Sha256), Ok(first));
}

#[test]
fn a_token_is_no_password_and_works_only_with_its_secret() {
    let (issuer, other) = (authority("secret").unwrap(), authority("other").unwrap());
    let token = issue(&issuer, HOUR_MS, TimestampMs::now().0);
    let hmac = issuer.hmac(&token.id);
    issuer.follow(&set_of(&[&token]));
    other.follow(&set_of(&[&token]));
    let reason = log_in(&other, &client(&token.id, &hmac), || ()).unwrap_err();
    assert!(reason.contains(SECRET_KEY), "{reason}");
    let password = STANDARD.encode(&hmac);
    assert!(
        server(&issuer)
            .check_password(&token.id, &password)
            .is_err()
    );
    assert!(
        client(&token.id, &hmac)
            .http_authorization("localhost")
            .is_err()
    );
}
