//! ACLs, SCRAM credentials and quotas: without an authorizer, or as a super user.
//!
//! Kafka lists in the order of its hash tables, so no list here has two elements that the tree cannot tell apart.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
};
use serde_json::Value;

use super::support::calls::text;
use super::support::eventually;
use super::table::Table;

const TIMEOUT: Duration = Duration::from_secs(30);

const ANY: i8 = 1;
const UNKNOWN: i8 = 99;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

const SHA_256: i8 = 1;
const SHA_512: i8 = 2;

const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
const TIME: &str = "request_percentage";
const MUTATION: &str = "controller_mutation_rate";
const CONNECTIONS: &str = "connection_creation_rate";

/// Removes what it has stored.
pub fn ask(table: &mut Table) {
    let principal = format!("User:{}", table.name("acl-user"));
    store_acls(table, &principal);
    validate_acls(table, &principal);
    store_credentials(table);
    validate_credentials(table);
    store_quotas(table);
    validate_quotas(table);
}

/// A row's name, and what it changes in a good request.
type Variant<T> = (&'static str, fn(&mut T));

fn acl(principal: &str, name: &str, pattern: i8) -> AclCreation {
    AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_resource_pattern_type(pattern)
        .with_principal(text(principal))
        .with_host(text("*"))
        .with_operation(READ)
        .with_permission_type(ALLOW)
}

fn filter_of(principal: &str) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(Some(text(principal)))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

fn create_acls(creations: &[AclCreation]) -> CreateAclsRequest {
    CreateAclsRequest::default().with_creations(creations.to_vec())
}

fn delete_acls(filters: &[DeleteAclsFilter]) -> DeleteAclsRequest {
    DeleteAclsRequest::default().with_filters(filters.to_vec())
}

fn describe_acls(filter: DeleteAclsFilter) -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(filter.resource_type_filter)
        .with_resource_name_filter(filter.resource_name_filter)
        .with_pattern_type_filter(filter.pattern_type_filter)
        .with_principal_filter(filter.principal_filter)
        .with_host_filter(filter.host_filter)
        .with_operation(filter.operation)
        .with_permission_type(filter.permission_type)
}

fn select(filter: &mut DeleteAclsFilter, pattern: i8, name: &str) {
    filter.pattern_type_filter = pattern;
    filter.resource_name_filter = Some(text(name));
}

fn store_acls(table: &mut Table, principal: &str) {
    let acls = [
        acl(principal, "acl-orders", LITERAL),
        acl(principal, "acl-", PREFIXED).with_operation(WRITE),
        acl(principal, "*", LITERAL)
            .with_host(text("192.0.2.1"))
            .with_permission_type(DENY),
        acl(principal, "acl-group", LITERAL).with_resource_type(GROUP),
    ];
    table.ask("four ACLs", .., |_, _| create_acls(&acls));
    eventually("the ACLs", TIMEOUT, || {
        let found = table.wire.call(3, &describe_acls(filter_of(principal)));
        found.error_code != 0 || found.resources.len() == acls.len()
    });
    let filters: [Variant<DeleteAclsFilter>; 16] = [
        ("of a principal", |_| {}),
        ("of another principal", |it| {
            it.principal_filter = Some(text("User:acl-nobody"))
        }),
        ("of a resource type", |it| it.resource_type_filter = GROUP),
        ("of a pattern type", |it| it.pattern_type_filter = PREFIXED),
        ("of a name", |it| select(it, ANY, "acl-")),
        ("of a literal name", |it| select(it, LITERAL, "acl-")),
        ("of an empty name", |it| select(it, ANY, "")),
        ("that apply to a name", |it| select(it, MATCH, "acl-orders")),
        ("that apply to any name", |it| {
            it.pattern_type_filter = MATCH
        }),
        ("of the wildcard host", |it| {
            it.host_filter = Some(text("*"))
        }),
        ("of an operation", |it| it.operation = WRITE),
        ("of a permission", |it| it.permission_type = DENY),
        ("of an unknown resource type", |it| {
            it.resource_type_filter = UNKNOWN
        }),
        ("of an unknown pattern type", |it| {
            it.pattern_type_filter = UNKNOWN
        }),
        ("of an unknown operation", |it| it.operation = UNKNOWN),
        ("of an unknown permission", |it| {
            it.permission_type = UNKNOWN
        }),
    ];
    let filters = filters.map(|(row, change)| {
        let mut filter = filter_of(principal);
        change(&mut filter);
        (row, filter)
    });
    for (row, filter) in &filters {
        table.ask(row, .., |_, _| describe_acls(filter.clone()));
    }
    let mut delete = |row: &str, filters: &[DeleteAclsFilter]| {
        table.ask(row, .., |table, _| {
            table.wire.call(3, &create_acls(&acls));
            delete_acls(filters)
        });
    };
    for (row, filter) in filters {
        delete(row, &[filter]);
    }
    delete("no filter", &[]);
    let all = filter_of(principal);
    delete(
        "filters that overlap, and a bad one",
        &[
            all.clone().with_operation(WRITE),
            all.clone().with_operation(UNKNOWN),
            all,
        ],
    );
}

fn validate_acls(table: &mut Table, principal: &str) {
    let good = acl(principal, "acl-good", LITERAL);
    let rows: [Variant<AclCreation>; 14] = [
        ("twice", |_| {}),
        ("a host name", |it| it.host = text("host.invalid")),
        ("an empty name", |it| it.resource_name = text("")),
        ("another cluster", |it| it.resource_type = CLUSTER),
        ("a principal without a type", |it| {
            it.principal = text("acl-user")
        }),
        ("any resource type", |it| it.resource_type = ANY),
        ("any pattern type", |it| it.resource_pattern_type = ANY),
        ("the pattern type MATCH", |it| {
            it.resource_pattern_type = MATCH
        }),
        ("any operation", |it| it.operation = ANY),
        ("any permission", |it| it.permission_type = ANY),
        ("an unknown resource type", |it| it.resource_type = UNKNOWN),
        ("an unknown pattern type", |it| {
            it.resource_pattern_type = UNKNOWN
        }),
        ("an unknown operation", |it| it.operation = UNKNOWN),
        ("an unknown permission", |it| it.permission_type = UNKNOWN),
    ];
    for (row, change) in rows {
        let mut other = good.clone();
        change(&mut other);
        table.ask(row, .., |_, _| create_acls(&[other.clone(), good.clone()]));
    }
    table.ask("no ACL", .., |_, _| create_acls(&[]));
    table.wire.call(3, &delete_acls(&[filter_of(principal)]));
}

fn upsertion(user: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    let key_bytes = if mechanism == SHA_512 { 64 } else { 32 };
    ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(mechanism)
        .with_iterations(iterations)
        .with_salt(Bytes::from_static(b"sixteen bytes..."))
        .with_salted_password(vec![7; key_bytes].into())
}

fn alter_users(
    deleted: &[(&str, i8)],
    upsertions: &[ScramCredentialUpsertion],
) -> AlterUserScramCredentialsRequest {
    let deletions = deleted.iter().map(|(user, mechanism)| {
        ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(*mechanism)
    });
    AlterUserScramCredentialsRequest::default()
        .with_deletions(deletions.collect())
        .with_upsertions(upsertions.to_vec())
}

fn describe_users(users: &[&str]) -> DescribeUserScramCredentialsRequest {
    let users = users
        .iter()
        .map(|it| UserName::default().with_name(text(it)));
    DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect()))
}

fn store_credentials(table: &mut Table) {
    let user = table.name("scram-user");
    let user = user.as_str();
    let await_iterations = |table: &mut Table, expected: &[i32]| {
        eventually("the credentials", TIMEOUT, || {
            let found = table.wire.call(0, &describe_users(&[user]));
            let infos = found.results.iter().flat_map(|it| &it.credential_infos);
            found.error_code != 0 || infos.map(|it| &it.iterations).eq(expected)
        });
    };
    // The first request of each API is sent again by `frames`, so it should store nothing.
    let absent = table.name("scram-absent");
    table.ask("deleting an unknown user", .., |_, _| {
        alter_users(&[(&absent, SHA_256)], &[])
    });
    table.ask("a new user", .., |_, _| {
        alter_users(&[], &[upsertion(user, SHA_256, 4096)])
    });
    table.ask("a new password", .., |_, _| {
        alter_users(&[], &[upsertion(user, SHA_256, 16384)])
    });
    await_iterations(table, &[16384]);
    table.ask("a user", .., |_, _| describe_users(&[user]));
    table.ask("a user twice", .., |_, _| describe_users(&[user, user]));
    table.ask("an unknown user", .., |_, _| describe_users(&[&absent]));
    table.ask("an empty name", .., |_, _| describe_users(&[""]));
    for (row, users) in [("null for all", None), ("none for all", Some(Vec::new()))] {
        table.ask_seen(row, .., only_stored_user, |_, _| {
            describe_users(&[]).with_users(users.clone())
        });
    }
    let requests = [
        (
            "deleting another mechanism",
            alter_users(&[(user, SHA_512)], &[]),
        ),
        ("deleting twice", alter_users(&[(user, SHA_256); 2], &[])),
        (
            "deleting and setting",
            alter_users(&[(user, SHA_256)], &[upsertion(user, SHA_512, 4096)]),
        ),
        (
            "a second mechanism",
            alter_users(&[], &[upsertion(user, SHA_512, 8192)]),
        ),
        ("deleting one of two", alter_users(&[(user, SHA_256)], &[])),
    ];
    for (row, request) in requests {
        table.ask(row, .., |_, _| request.clone());
    }
    await_iterations(table, &[8192]);
    table.ask("the mechanism that is left", .., |_, _| {
        describe_users(&[user])
    });
    table.ask("deleting the last", .., |_, _| {
        alter_users(&[(user, SHA_512)], &[])
    });
    await_iterations(table, &[]);
}

/// The broker may have other users.
fn only_stored_user(answer: &mut Value) {
    if let Some(Value::Object(results)) = answer.get_mut("results") {
        let kept = results.values().find(|it| it["user"] == "scram-user");
        *results = kept
            .map(|it| ("scram-user".to_owned(), it.clone()))
            .into_iter()
            .collect();
    }
}

fn validate_credentials(table: &mut Table) {
    let user = table.name("scram-refused");
    let rows = [
        ("an empty name", vec![upsertion("", SHA_256, 4096)]),
        ("the mechanism 0", vec![upsertion(&user, 0, 4096)]),
        (
            "an unknown mechanism",
            vec![upsertion(&user, UNKNOWN, 4096)],
        ),
        ("too few iterations", vec![upsertion(&user, SHA_256, 4095)]),
        ("iterations below 0", vec![upsertion(&user, SHA_256, -1)]),
        (
            "too many iterations",
            vec![upsertion(&user, SHA_512, 16385)],
        ),
        (
            "both mechanisms",
            vec![
                upsertion(&user, SHA_256, 4096),
                upsertion(&user, SHA_512, 4096),
            ],
        ),
        (
            "a bad change, then a good one",
            vec![
                upsertion(&user, SHA_256, 1),
                upsertion(&user, SHA_512, 4096),
            ],
        ),
        ("no change", vec![]),
    ];
    for (row, upsertions) in rows {
        table.ask(row, .., |_, _| alter_users(&[], &upsertions));
    }
    table.ask("deleting an empty name", .., |_, _| {
        alter_users(&[("", SHA_256)], &[])
    });
    table.ask("deleting an unknown mechanism", .., |_, _| {
        alter_users(&[(&user, UNKNOWN)], &[])
    });
}

/// Entity types with their names; `None` is the default.
type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

/// `None` removes the key.
fn alter_quotas(entity: Entity, values: &[(&str, Option<f64>)]) -> AlterClientQuotasRequest {
    let entity = entity.iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(text(kind))
            .with_entity_name(name.map(text))
    });
    let operations = values.iter().map(|(key, value)| {
        OpData::default()
            .with_key(text(key))
            .with_value(value.unwrap_or(0.0))
            .with_remove(value.is_none())
    });
    let entry = EntryData::default()
        .with_entity(entity.collect())
        .with_ops(operations.collect());
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

fn describe_quotas(entity: Entity) -> DescribeClientQuotasRequest {
    let components = entity.iter().map(|(kind, name)| {
        ComponentData::default()
            .with_entity_type(text(kind))
            .with_match_type(name.is_none().into())
            .with_match(name.map(text))
    });
    DescribeClientQuotasRequest::default().with_components(components.collect())
}

/// Orders the components of each entity by their type.
fn sort_entities(answer: &mut Value) {
    let entries = answer.get_mut("entries").and_then(Value::as_object_mut);
    for entry in entries.into_iter().flat_map(|it| it.values_mut()) {
        if let Some(Value::Object(entity)) = entry.get_mut("entity") {
            let keyed = entity.values().map(|it| {
                (
                    it["entity_type"].as_str().unwrap_or_default().to_owned(),
                    it.clone(),
                )
            });
            *entity = keyed.collect();
        }
    }
}

fn store_quotas(table: &mut Table) {
    let (user, client) = (table.name("quota-user"), table.name("quota-client"));
    let (user, client) = (
        ("user", Some(user.as_str())),
        ("client-id", Some(client.as_str())),
    );
    table.ask("only validated", .., |_, _| {
        alter_quotas(&[user], &[(FETCH, Some(5.0))]).with_validate_only(true)
    });
    let rates: &[_] = &[
        (PRODUCE, 1024.0),
        (FETCH, 2048.0),
        (TIME, 12.5),
        (MUTATION, 0.25),
    ];
    type Rates<'a> = &'a [(&'a str, f64)];
    let rows: [(&str, Entity, Rates); 5] = [
        ("a user", &[user], rates),
        ("a client id", &[client], &rates[..1]),
        ("a user's client id", &[user, client], &rates[1..2]),
        (
            "a user's default client id",
            &[user, ("client-id", None)],
            &rates[2..],
        ),
        (
            "an address",
            &[("ip", Some("192.0.2.34"))],
            &[(CONNECTIONS, 10.0)],
        ),
    ];
    for (row, entity, values) in rows {
        let await_values = |table: &mut Table, count: usize| {
            eventually(row, TIMEOUT, || {
                let found = table.wire.call(1, &describe_quotas(entity));
                let stored = found.entries.iter().flatten().flat_map(|it| &it.values);
                found.error_code != 0 || stored.count() == count
            });
        };
        let set: Vec<_> = values
            .iter()
            .map(|(key, value)| (*key, Some(*value)))
            .collect();
        table.ask_seen(row, .., sort_entities, |_, _| alter_quotas(entity, &set));
        await_values(table, values.len());
        for (how, components, strict) in [
            ("", entity, true),
            (", in part", &entity[..1], false),
            (", strictly in part", &entity[..1], true),
        ] {
            table.ask_seen(&format!("stored: {row}{how}"), .., sort_entities, |_, _| {
                describe_quotas(components).with_strict(strict)
            });
        }
        let removed: Vec<_> = values.iter().map(|(key, _)| (*key, None)).collect();
        table.ask_seen(&format!("removing: {row}"), .., sort_entities, |_, _| {
            alter_quotas(entity, &removed)
        });
        await_values(table, 0);
    }
}

fn validate_quotas(table: &mut Table) {
    let (user, ip) = (("user", Some("quota-user")), ("ip", Some("192.0.2.34")));
    let mut validate = |row: &str, request: AlterClientQuotasRequest| {
        table.ask_seen(row, .., sort_entities, |_, _| {
            request.clone().with_validate_only(true)
        });
    };
    let entities: [(&str, Entity, &str); 10] = [
        ("the default user", &[("user", None)], PRODUCE),
        ("the default address", &[("ip", None)], CONNECTIONS),
        (
            "an IPv6 address",
            &[("ip", Some("2001:db8:0:0:0:0:0:1"))],
            CONNECTIONS,
        ),
        (
            "a malformed address",
            &[("ip", Some("[192.0.2.34"))],
            CONNECTIONS,
        ),
        ("no entity", &[], PRODUCE),
        ("an unknown entity type", &[("topic", Some("t"))], PRODUCE),
        ("an empty name", &[("client-id", Some(""))], PRODUCE),
        ("an address and a user", &[ip, user], CONNECTIONS),
        ("a user's key for an address", &[ip], PRODUCE),
        ("an address's key for a user", &[user], CONNECTIONS),
    ];
    for (row, entity, key) in entities {
        validate(row, alter_quotas(entity, &[(key, Some(1.0))]));
    }
    let values = [
        (PRODUCE, 0.0),
        (PRODUCE, 1.5),
        (FETCH, 1e19),
        (TIME, -1.0),
        (TIME, 1e19),
        (CONNECTIONS, 1.5),
        (CONNECTIONS, 3e9),
        ("none", 1.0),
    ];
    for (key, value) in values {
        let entity = if key == CONNECTIONS { ip } else { user };
        validate(
            &format!("{key}={value:?}"),
            alter_quotas(&[entity], &[(key, Some(value))]),
        );
    }
    validate(
        "removing an unknown key",
        alter_quotas(&[user], &[("none", None)]),
    );
    validate(
        "a key twice",
        alter_quotas(&[user], &[(PRODUCE, Some(1.0)), (PRODUCE, None)]),
    );
    validate("no key", alter_quotas(&[user], &[]));
    let mut twice = alter_quotas(&[user], &[(PRODUCE, Some(1.0))]);
    twice.entries.extend_from_within(..);
    validate("an entity twice", twice);
    validate("no entry", AlterClientQuotasRequest::default());
}
