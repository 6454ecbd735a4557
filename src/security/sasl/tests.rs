use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::credential::parse_initial_users;
use super::oauth::test_support::SigningKey;
use super::*;
use ringmain_config::security::SecuritySettings;
use ringmain_config::{BrokerSettings, Entries};

/// Needs SCRAM's escapes.
const SCRAM_USER: &str = "a,b=2C";
/// SASLprep would change it.
const SCRAM_PASSWORD: &str = "I\u{ad}X\u{2168}";

fn entries(pairs: &[(&str, &str)]) -> Entries {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

fn listener(pairs: &[(&str, &str)]) -> SecuritySettings {
    let settings = BrokerSettings::from_static(entries(pairs));
    SecuritySettings::of_listener(&settings, "IN")
}

fn jaas_config(mechanism: Mechanism, options: &str) -> String {
    format!("{} required {options};", jaas::login_module(mechanism))
}

fn client(pairs: &[(&str, &str)]) -> Result<SaslClient, SecurityError> {
    SaslClient::load(
        &SecuritySettings::of_client(entries(pairs)),
        "sasl.mechanism",
    )
}

fn password_client(mechanism: Mechanism, user: &str, password: &str) -> SaslClient {
    let config = jaas_config(
        mechanism,
        &format!("username='{user}' password='{password}'"),
    );
    client(&[
        ("sasl.mechanism", mechanism.name()),
        ("sasl.jaas.config", &config),
    ])
    .unwrap()
}

/// A listener with all mechanisms but GSSAPI.
struct Fixture {
    server: SaslServer,
    key: SigningKey,
    folder: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let (key, folder) = (SigningKey::new("EdDSA", "a"), TempDir::new().unwrap());
        let path = folder.path().join("jwks");
        std::fs::write(&path, key.key_set()).unwrap();
        let settings = listener(&[
            (
                "sasl.enabled.mechanisms",
                "PLAIN,SCRAM-SHA-256, SCRAM-SHA-512,OAUTHBEARER,PLAIN",
            ),
            (
                "listener.name.in.plain.sasl.jaas.config",
                &jaas_config(Mechanism::Plain, "user_alice=secret user_empty=''"),
            ),
            (
                "listener.name.in.oauthbearer.sasl.oauthbearer.jwks.endpoint.url",
                &format!("file:{}", path.display()),
            ),
            ("sasl.oauthbearer.allow.unverified.issuer", "true"),
            ("sasl.oauthbearer.allow.unverified.audience", "true"),
        ]);
        let fields = format!(r#"[name="{SCRAM_USER}",password={SCRAM_PASSWORD}]"#);
        let users =
            parse_initial_users(&format!("SCRAM-SHA-256={fields};SCRAM-SHA-512={fields}")).unwrap();
        let lookup: CredentialLookup = Arc::new(move |user, mechanism| {
            let found = users.iter().find(|it| it.0 == user && it.1 == mechanism);
            found.map(|it| it.2.clone())
        });
        let server = SaslServer::load(&settings, lookup).unwrap();
        Self {
            server,
            key,
            folder,
        }
    }

    fn token_client(&self, token: &str) -> SaslClient {
        let path = self.folder.path().join("token");
        std::fs::write(&path, format!("{token}\n")).unwrap();
        let url = format!("file:{}", path.display());
        client(&[
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.oauthbearer.token.endpoint.url", &url),
        ])
        .unwrap()
    }

    fn log_in(&self, client: &SaslClient) -> Result<Login, LoginError> {
        let mut server: ServerExchange = self.server.start(client.mechanism()).unwrap();
        let (mut exchange, mut token): (ClientExchange, _) = client.start("localhost").unwrap();
        loop {
            let step = server.step(&token);
            if let Ok(ServerStep::Challenge(challenge)) = step {
                token = exchange.step(&challenge).unwrap().unwrap();
                continue;
            }
            assert!(server.step(&token).is_err());
            let ServerStep::Done(last, login) = step? else {
                unreachable!()
            };
            assert_eq!(exchange.step(&last), Ok(None));
            return Ok(login);
        }
    }

    /// The principal, the challenge or the error message.
    fn first_step(&self, mechanism: Mechanism, token: &str) -> String {
        match self.server.start(mechanism).unwrap().step(token.as_bytes()) {
            Ok(ServerStep::Done(_, login)) => login.principal,
            Ok(ServerStep::Challenge(challenge)) => String::from_utf8(challenge).unwrap(),
            Err(error) => error.message,
        }
    }
}

#[test]
fn passwords_log_in_and_a_refusal_does_not_tell_whether_the_user_exists() {
    let fixture = Fixture::new();
    assert_eq!(fixture.server.mechanisms(), Mechanism::ALL[..4]);
    let accounts = [
        ("alice", "secret"),
        (SCRAM_USER, SCRAM_PASSWORD),
        (SCRAM_USER, SCRAM_PASSWORD),
    ];
    for (mechanism, (user, password)) in Mechanism::ALL.into_iter().zip(accounts) {
        let log_in = |user, password| fixture.log_in(&password_client(mechanism, user, password));
        assert_eq!(log_in(user, password), Ok(Login::of_user(user)));
        let (wrong, unknown) = (
            log_in(user, "x").unwrap_err(),
            log_in("no\x1bbody", password).unwrap_err(),
        );
        assert_eq!(wrong.message, unknown.message);
        assert_eq!(wrong.reason, "wrong password");
        assert_eq!((wrong.user.as_deref(), unknown.user), (Some(user), None));
        let over_http = |user| fixture.server.check_password(user, "x").unwrap_err().user;
        assert_eq!(
            (over_http(user).as_deref(), over_http("x")),
            (Some(user), None)
        );
    }
}

#[test]
fn plain_follows_kafkas_rules() {
    let fixture = Fixture::new();
    let table = [
        ("alice\0alice\0secret", "User:alice"),
        ("admin\0alice\0secret", "different from username"),
        ("admin\0alice\0wrong", "Invalid username or password"),
        ("\0\0secret", "username not specified"),
        ("\0empty\0", "password not specified"),
        ("alice\0secret", "expected 3 tokens, got 2"),
        ("\0alice\0secret\0\0", "expected 3 tokens, got 4"),
        (
            &"x".repeat(MAX_TOKEN_BYTES + 1),
            "invalid credentials with SASL mechanism PLAIN",
        ),
    ];
    for (token, expected) in table {
        let outcome = fixture.first_step(Mechanism::Plain, token);
        assert!(outcome.ends_with(expected), "{outcome}");
    }
}

#[test]
fn oauthbearer_follows_rfc_7628() {
    const INVALID: &str = r#"{"status":"invalid_token"}"#;
    let fixture = Fixture::new();
    let token = fixture.key.token();
    assert_eq!(
        fixture
            .log_in(&fixture.token_client(&token))
            .unwrap()
            .principal,
        "User:alice"
    );
    assert_eq!(
        fixture
            .log_in(&fixture.token_client("a.b.c"))
            .unwrap_err()
            .message,
        INVALID
    );
    let table = [
        ("n,a=alice,|host=h|auth=bearer  TOKEN|x=y z||", "User:alice"),
        ("n,a=admin,|auth=Bearer TOKEN||", "authorization id (admin)"),
        ("n,,|auth=Bearer TOKENx||", INVALID),
        ("n,,|auth=Basic TOKEN||", "invalid credentials"),
        ("n,,|auth=Bearer TOKEN|", "invalid credentials"),
        ("n,,|auth=Bearer TOKEN|x1=y||", "invalid credentials"),
    ];
    let message = |pattern: &str| pattern.replace('|', "\x01").replace("TOKEN", &token);
    for (pattern, expected) in table {
        let outcome = fixture.first_step(Mechanism::OAuthBearer, &message(pattern));
        assert!(outcome.contains(expected), "{pattern}: {outcome}");
    }
    let mut exchange = fixture.server.start(Mechanism::OAuthBearer).unwrap();
    assert!(
        exchange
            .step(message("n,,|auth=Bearer x||").as_bytes())
            .is_ok()
    );
    assert!(exchange.pending_refusal().is_some());
    assert!(
        exchange
            .step(message("n,,|auth=Bearer TOKEN||").as_bytes())
            .is_err()
    );
}

#[test]
fn http_uses_the_same_users() {
    let fixture = Fixture::new();
    let (server, token) = (&fixture.server, fixture.key.token());
    for (user, password) in [("alice", "secret"), (SCRAM_USER, SCRAM_PASSWORD)] {
        assert_eq!(
            server.check_password(user, password),
            Ok(Login::of_user(user))
        );
    }
    for (user, password) in [(SCRAM_USER, "secret"), ("nobody", "secret"), ("empty", "")] {
        assert!(server.check_password(user, password).is_err());
    }
    assert_eq!(server.check_token(&token).unwrap().principal, "User:alice");
    assert!(server.check_token("").is_err());
    assert_eq!(
        fixture.token_client(&token).http_authorization("localhost"),
        Ok(format!("Bearer {token}"))
    );
    let basic = |user| password_client(Mechanism::Plain, user, "b").http_authorization("localhost");
    assert_eq!(basic("a").unwrap(), "Basic YTpi");
    assert!(basic("a:b").is_err());
}

#[test]
fn unusable_settings_say_what_to_set() {
    let load = |mechanisms, config: &str| {
        let settings = listener(&[
            ("sasl.enabled.mechanisms", mechanisms),
            ("sasl.jaas.config", config),
        ]);
        SaslServer::load(&settings, Arc::new(|_, _| None))
    };
    let plain = jaas_config(Mechanism::Plain, "user_a=b");
    assert!(
        load("PLAIN", &plain)
            .unwrap()
            .check_password("a", "b")
            .is_ok()
    );
    let scram_only = load("SCRAM-SHA-512", &plain).unwrap();
    assert!(scram_only.start(Mechanism::Plain).is_none());
    assert!(
        scram_only
            .start(Mechanism::Scram(ScramMechanism::Sha256))
            .is_none()
    );
    assert!(scram_only.check_password("a", "b").is_err());
    let delegated = jaas_config(Mechanism::Plain, "username=a password=b tokenauth=true");
    let table = [
        (
            SaslServer::load(&listener(&[]), Arc::new(|_, _| None)).err(),
            "Kerberos",
        ),
        (load("PLAIN,plain", &plain).err(), "`plain` is unknown"),
        (load("", "").err(), "is empty"),
        (
            load("PLAIN", "").err(),
            "set listener.name.in.plain.sasl.jaas.config to",
        ),
        (
            load("PLAIN", "Other required user_a=b;").err(),
            "PLAIN has no users",
        ),
        (load("OAUTHBEARER", "").err(), "jwks.endpoint.url"),
        (client(&[]).err(), "sasl.mechanism: GSSAPI"),
        (client(&[("sasl.mechanism", "PLAIN")]).err(), "username="),
        (
            client(&[("sasl.mechanism", "OAUTHBEARER")]).err(),
            "token.endpoint.url",
        ),
        (
            client(&[
                ("sasl.mechanism", "PLAIN"),
                ("sasl.jaas.config", &delegated),
            ])
            .err(),
            "delegation",
        ),
    ];
    for (error, expected) in table {
        let error = error.expect(expected).0;
        assert!(error.contains(expected), "{error}");
    }
}

/// Changes a few places of a token, mostly by inserting the protocols' own syntax.
fn mutate(random: &mut StdRng, token: &[u8]) -> Vec<u8> {
    let pieces = [
        "", ",", "=", "\0", "\x01", ".", "n=", "r=", ",p=", "a=", "=2", "é", "\"", "\\", "/*", "]",
    ];
    let mut token = token.to_vec();
    for _ in 0..random.random_range(0..4) {
        let start = random.random_range(0..=token.len());
        let end = (start + [0, 1, 2, 1000][random.random_range(0..4)]).min(token.len());
        let piece = match pieces.get(random.random_range(0..pieces.len() + 4)) {
            Some(piece) => piece.as_bytes().to_vec(),
            None => vec![random.random()],
        };
        token.splice(start..end, piece);
    }
    token
}

#[test]
fn tokens_made_without_the_secret_never_panic_or_log_in() {
    let fixture = Fixture::new();
    let mut random = StdRng::seed_from_u64(7628);
    let mut clients = vec![
        password_client(Mechanism::Plain, "alice", "wrong"),
        fixture.token_client(&SigningKey::new("EdDSA", "a").token()),
    ];
    clients.extend(
        ScramMechanism::ALL.map(|it| password_client(Mechanism::Scram(it), SCRAM_USER, "wrong")),
    );
    let mut second_steps = 0;
    for client in clients.iter().cycle().take(2000) {
        let mut server = fixture.server.start(client.mechanism()).unwrap();
        let (mut exchange, mut token) = client.start("localhost").unwrap();
        while let Ok(step) = server.step(&mutate(&mut random, &token)) {
            let ServerStep::Challenge(challenge) = step else {
                panic!("logged in with {}", client.mechanism().name());
            };
            // A changed salt would cost a derivation, so the client sees the challenge as it is.
            token = exchange.step(&challenge).ok().flatten().unwrap_or_default();
            second_steps += 1;
        }
        if matches!(client.mechanism(), Mechanism::Scram(_)) {
            assert_ne!(
                exchange.step(&mutate(&mut random, b"v=AAAA,s=AAAA,i=1")),
                Ok(None)
            );
        }
    }
    assert!(second_steps > 300, "{second_steps}");
}
