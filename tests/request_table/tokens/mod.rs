//! Delegation tokens, on brokers that have a secret for them. Times are in hours from now.
//!
//! ```text
//! tests/interop/with-kafka --config tests/request_table/tokens/broker.properties \
//!     cargo test --test request_table tokens_are_served
//! ```

mod sessions;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kafka_protocol::messages::CreateDelegationTokenRequest;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use ring::hmac;
use serde_json::{Map, Value};

use super::authorization::acls::{Acl, grant, operation};
use super::support::calls::text;
use super::support::eventually;
use super::support::tokens::{Token, describe_all};
use super::table::Table;
use super::tree::change_fields;

const SECRET: &[u8] = b"secret-of-the-tokens";
const HOUR_MS: i64 = 3_600_000;
const TIMEOUT: Duration = Duration::from_secs(30);
const USERS: [&str; 7] = [
    "admin",
    "owner",
    "requester",
    "renewer",
    "auditor",
    "viewer",
    "nobody",
];

const DELEGATION_TOKEN: i8 = 6;
const USER: i8 = 7;
const CREATE_TOKENS: i8 = 13;
const DESCRIBE_TOKENS: i8 = 14;

pub fn ask(table: &mut Table) {
    table.log_in("admin");
    let acls = [
        Acl::literal("requester", CREATE_TOKENS, USER, "User:owner"),
        Acl::literal("auditor", DESCRIBE_TOKENS, USER, "User:owner"),
        // Kafka's tool names the resource with its type.
        Acl::literal("nobody", CREATE_TOKENS, USER, "owner"),
        Acl::literal("nobody", DESCRIBE_TOKENS, USER, "owner"),
    ];
    grant(&mut table.wire, &acls);
    describe(table);
    create(table);
    renew_and_expire(table);
    sessions::ask(table);
}

fn in_hours(duration_ms: i64) -> Value {
    format!("{} h", (duration_ms + HOUR_MS / 2).div_euclid(HOUR_MS)).into()
}

/// Replaces what differs from run to run.
fn stable(tree: &mut Value) {
    let now_ms = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as i64;
    change_fields(tree, &|field, value| {
        if let Some(time_ms) = value
            .as_i64()
            .filter(|it| field.contains("timestamp") && *it > 0)
        {
            *value = in_hours(time_ms - now_ms);
        } else if field == "token_id" && value.as_str().is_some_and(|it| it.len() == 22)
            || field == "hmac" && value != "b\"\""
        {
            *value = "some".into();
        }
    });
}

fn request_for(kind: &str, owner: &str, renewers: &[&str]) -> CreateDelegationTokenRequest {
    let renewers = renewers.iter().map(|name| {
        CreatableRenewers::default()
            .with_principal_type(text("User"))
            .with_principal_name(text(name))
    });
    CreateDelegationTokenRequest::default()
        .with_owner_principal_type(Some(text(kind)))
        .with_owner_principal_name(Some(text(owner)))
        .with_renewers(renewers.collect())
}

/// Kafka's broker and controller learn of a token after the response.
fn issue(table: &Table, user: &str, request: &CreateDelegationTokenRequest) -> Token {
    const NOT_FOUND: i16 = 62;
    let mut wire = table.wire_of(user);
    let token = Token::create_by(&mut wire, request);
    let key = hmac::Key::new(hmac::HMAC_SHA512, SECRET);
    hmac::verify(&key, token.id.as_bytes(), &token.hmac).expect("the HMAC of the id");
    let mut stranger = table.wire_of("nobody");
    eventually("a new token", TIMEOUT, || {
        token.is_listed(&mut wire) && stranger.call(2, &token.renewal(-1)).error_code != NOT_FOUND
    });
    token
}

/// Returns a token whose owner, requester and renewer are the users with those names.
fn shared(table: &Table, lifetime_ms: i64) -> Token {
    let request = request_for("User", "owner", &["renewer"]).with_max_lifetime_ms(lifetime_ms);
    issue(table, "requester", &request)
}

/// Returns a token that has expired, but is not yet removed.
fn expired(table: &Table) -> Token {
    const EXPIRED: i16 = 66;
    let (token, mut wire) = (shared(table, 1), table.wire_of("nobody"));
    eventually("the expiry", TIMEOUT, || {
        wire.call(2, &token.renewal(-1)).error_code == EXPIRED
    });
    token
}

fn revoke(table: &Table, token: &Token) {
    let mut wire = table.wire_of("owner");
    assert_eq!(wire.call(2, &token.expiry(-1)).error_code, 0);
    eventually("the revocation", TIMEOUT, || !token.is_listed(&mut wire));
}

fn revoked(table: &Table) -> Token {
    let token = shared(table, -1);
    revoke(table, &token);
    token
}

fn describe(table: &mut Table) {
    let tokens = [
        ("shared", shared(table, -1)),
        ("expired", expired(table)),
        ("revoked", revoked(table)),
        ("of admin", issue(table, "admin", &Default::default())),
    ];
    let acl = Acl::literal(
        "viewer",
        operation::DESCRIBE,
        DELEGATION_TOKEN,
        &tokens[3].1.id,
    );
    grant(&mut table.wire, &[acl]);
    let by_name = |tree: &mut Value| {
        if let Some(Value::Object(listed)) = tree.get_mut("tokens") {
            let named = listed.values().map(|token| {
                let found = tokens.iter().find(|it| token["token_id"] == it.1.id);
                (
                    found.expect("a token of this run").0.to_owned(),
                    token.clone(),
                )
            });
            *listed = Map::from_iter(named);
        }
        stable(tree);
    };
    for user in USERS {
        table.log_in(user);
        table.ask_seen("all", .., by_name, |_, _| describe_all());
    }
    for (user, owners) in [
        ("admin", &[][..]),
        ("admin", &["User:owner"]),
        ("admin", &["User:requester"]),
        ("admin", &["User:renewer", "User:admin"]),
        ("admin", &["Group:owner"]),
        ("nobody", &["User:owner"]),
    ] {
        table.log_in(user);
        let row = format!("of [{}]", owners.join(", "));
        let owners = Vec::from_iter(owners.iter().map(|owner| {
            let (kind, name) = owner.split_once(':').unwrap();
            DescribeDelegationTokenOwner::default()
                .with_principal_type(text(kind))
                .with_principal_name(text(name))
        }));
        table.ask_seen(&row, .., by_name, |_, _| {
            describe_all().with_owners(Some(owners.clone()))
        });
    }
}

fn create(table: &mut Table) {
    table.log_in("owner");
    for hours in [-1, 0, 2, 48, 1000] {
        table.ask_seen(&format!("for {hours} h"), .., stable, |_, _| {
            CreateDelegationTokenRequest::default().with_max_lifetime_ms(hours * HOUR_MS)
        });
    }
    table.ask_seen("with a renewer that is no user", .., stable, |_, _| {
        let renewer = CreatableRenewers::default()
            .with_principal_type(text("Group"))
            .with_principal_name(text("some"));
        CreateDelegationTokenRequest::default().with_renewers(vec![renewer])
    });
    for (user, kind, owner) in [
        ("owner", "User", "owner"),
        ("owner", "User", ""),
        ("requester", "User", "owner"),
        ("requester", "User", "admin"),
        ("requester", "Group", "owner"),
        ("auditor", "User", "owner"),
        ("nobody", "User", "owner"),
        ("admin", "User", "stranger"),
        ("admin", "Group", "owner"),
    ] {
        table.log_in(user);
        table.ask_seen(&format!("for '{kind}:{owner}'"), 3.., stable, |_, _| {
            request_for(kind, owner, &["renewer"])
        });
    }
    table.ask_seen("with 101 renewers", 3.., stable, |_, _| {
        request_for("User", "admin", &["renewer"; 101])
    });
}

fn renew_and_expire(table: &mut Table) {
    let mut both = |user: &str, row: &str, period_ms: i64, token: &dyn Fn(&Table) -> Token| {
        table.log_in(user);
        table.ask_seen(row, .., stable, |table, _| token(table).renewal(period_ms));
        table.ask_seen(row, .., stable, |table, _| token(table).expiry(period_ms));
    };
    for user in USERS {
        both(user, "for 2 h", 2 * HOUR_MS, &|it| shared(it, -1));
    }
    for hours in [-1, 0, 48, 1000] {
        let row = format!("for {hours} h");
        both("owner", &row, hours * HOUR_MS, &|it| shared(it, -1));
    }
    both("owner", "for ever", i64::MAX, &|it| shared(it, -1));
    both("renewer", "beyond the lifetime", 5 * HOUR_MS, &|it| {
        shared(it, 3 * HOUR_MS)
    });
    for user in ["owner", "nobody"] {
        both(user, "an expired token, for 2 h", 2 * HOUR_MS, &expired);
        both(user, "an expired token, for -1 ms", -1, &expired);
    }
    both("owner", "a revoked token", -1, &revoked);
    for hmac in ["", "hmac"] {
        both("owner", &format!("the HMAC '{hmac}'"), -1, &|_| Token {
            id: String::new(),
            hmac: hmac.into(),
        });
    }
}
