//! Rights that stand in for others, rights that change, and state that outlives a request.

use std::time::Duration;

use kafka_protocol::messages::ConsumerGroupDescribeRequest;
use uuid::Uuid;

use super::acls::{Acl, grant, operation as op, resource, revoke};
use super::{World, cluster, records, topics, transactions};
use crate::support::calls::text;
use crate::support::eventually;
use crate::support::groups::{Consumer, group_id};
use crate::support::wire::Wire;
use crate::table::Table;

pub fn ask(table: &mut Table, world: &World) {
    let admin = &mut table.wire_of("admin");
    deletion(table, world);
    cluster_rights(table, world, admin);
    fetch_session(table, world, admin);
    pattern(table, world, admin);
}

fn deletion(table: &mut Table, world: &World) {
    table.log_in("admin");
    let to_delete = table.topic("open-doomed", 1);
    table.log_in("tenant");
    table.ask("one of two", 6.., |_, version| {
        topics::deletion(version, &[&to_delete, &world.topics.closed])
    });
}

/// One right on the cluster at a time.
fn cluster_rights(table: &mut Table, world: &World, admin: &mut Wire) {
    let (closed, missing) = (&*world.topics.closed, &*world.topics.closed_missing);
    table.log_in("operator");
    for (row, operation) in [
        ("with Alter", op::ALTER),
        ("with ClusterAction", op::CLUSTER_ACTION),
        ("with Create", op::CREATE),
        ("with Delete", op::DELETE),
        ("with IdempotentWrite", op::IDEMPOTENT_WRITE),
    ] {
        let acl = Acl::on_cluster("operator", operation);
        grant(admin, std::slice::from_ref(&acl));
        table.ask(row, 1.., |_, _| transactions::markers(&[missing]));
        table.ask(row, 3.., |_, version| {
            transactions::add_partitions(version, &world.transactions.closed, &[missing])
        });
        table.ask(row, 5.., |_, _| transactions::idempotent_producer());
        table.ask(row, 4.., |_, _| records::ends_of_epochs(&[closed, missing]));
        table.ask(row, 12..=12, |table, version| {
            records::fetch(table, version, &[missing]).with_replica_id(2.into())
        });
        table.ask(row, 2.., |_, _| cluster::elections([closed, missing]));
        table.ask(row, 7.., |_, _| {
            topics::validate_creation(&[closed, missing])
        });
        table.ask(row, 6.., |_, version| topics::deletion(version, &[missing]));
        revoke(admin, &acl);
    }
}

fn fetch_session(table: &mut Table, world: &World, admin: &mut Wire) {
    let topic = &*world.topics.closed;
    let acl = Acl::literal("visitor", op::READ, resource::TOPIC, topic);
    for version in [12, 13] {
        grant(admin, std::slice::from_ref(&acl));
        table.log_in("visitor");
        let opening = records::fetch(table, version, &[topic]).with_session_epoch(0);
        let session = table.wire.call(version, &opening).session_id;
        assert_ne!(session, 0);
        let next = |table: &mut Table, row: &str, epoch| {
            table.ask(row, version..=version, |table, _| {
                records::fetch(table, version, &[])
                    .with_session_id(session)
                    .with_session_epoch(epoch)
            });
        };
        next(table, "a session", 1);
        revoke(admin, &acl);
        next(table, "a session whose right is revoked", 2);
    }
}

/// Kafka resolves a pattern after the heartbeat that brings it, so only the outcome is the same.
fn pattern(table: &mut Table, world: &World, admin: &mut Wire) {
    let (open, closed) = (table.id(&world.topics.open), table.id(&world.topics.closed));
    let group = table.name("open-pattern");
    table.log_in("tenant");
    let mut member = Consumer::new("member", &group);
    let mut await_topics = |table: &mut Table, expected: &[Uuid]| {
        eventually("an assignment", Duration::from_secs(30), || {
            let request = member
                .heartbeat()
                .with_rebalance_timeout_ms(60_000)
                .with_subscribed_topic_regex(Some(text("(open|closed)-.*")));
            let response = table.wire.call(1, &request);
            assert_eq!(response.error_code, 0, "{response:?}");
            member.apply_response(&response);
            let has = |id: &Uuid| member.has.iter().any(|it| it.topic_id == *id);
            assert!(expected.contains(&closed) || !has(&closed), "{response:?}");
            member.has.len() == expected.len() && expected.iter().all(has)
        });
    };
    await_topics(table, &[open]);
    let without_epochs = |tree: &mut serde_json::Value| {
        crate::tree::change_fields(tree, &|field, value| {
            if field.ends_with("_epoch") {
                *value = "some".into();
            }
        });
    };
    table.ask_seen("subscribed by pattern", .., without_epochs, |_, _| {
        ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(&group)])
    });
    // Kafka does not match again when only ACLs change.
    if !table.is_foreign() {
        grant(
            admin,
            &[Acl::prefixed(
                "tenant",
                op::DESCRIBE,
                resource::TOPIC,
                "closed",
            )],
        );
        await_topics(table, &[open, closed]);
    }
}
