//! Regular expressions of subscriptions and of ListTransactions. The request table compares the dialect.

use std::thread;
use std::time::Duration;

use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, ListTransactionsRequest,
};
use kafka_protocol::protocol::Request;

use crate::support::calls::{create_topic, text};
use crate::support::groups::{Consumer, find_coordinator};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, eventually, transactions, two_cores, unique_topic};

const TIMEOUT: Duration = Duration::from_secs(120);
const INVALID_REGULAR_EXPRESSION: i16 = 128;

fn subscribe(member: &Consumer, pattern: &str) -> ConsumerGroupHeartbeatRequest {
    member
        .heartbeat()
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_regex(Some(text(pattern)))
}

fn await_partitions(wire: &mut Wire, member: &mut Consumer, count: usize) {
    eventually("the matching topics", TIMEOUT, || {
        let response = wire.call(1, &member.heartbeat());
        assert_eq!(response.error_code, 0);
        member.apply_response(&response);
        member.partitions().count() == count
    });
}

#[test]
fn a_subscription_follows_new_topics_across_a_restart() {
    let mut broker = Broker::start();
    let mut wire = broker.wire();
    let prefix = unique_topic("logs");
    create_topic(&mut wire, &format!("{prefix}.a"), 1);
    create_topic(&mut wire, &format!("{prefix}.no-word"), 4);
    find_coordinator(&mut wire, &prefix);
    let mut member = Consumer::new("one", &prefix);
    let response = wire.call(1, &subscribe(&member, &format!(r"\Q{prefix}.\E\w{{1,32}}")));
    assert_eq!(response.error_code, 0);
    member.apply_response(&response);
    await_partitions(&mut wire, &mut member, 1);
    let refused = wire.call(1, &subscribe(&member, "a{1001}"));
    assert_eq!(refused.error_code, INVALID_REGULAR_EXPRESSION);
    assert!(refused.error_message.unwrap().contains("repeat count"));
    create_topic(&mut wire, &format!("{prefix}.b"), 1);
    await_partitions(&mut wire, &mut member, 2);
    create_topic(&mut wire, &format!("{prefix}.c"), 1);
    if !broker.is_foreign() {
        broker.kill_and_restart();
        wire = broker.wire();
        find_coordinator(&mut wire, &prefix);
    }
    await_partitions(&mut wire, &mut member, 3);
}

/// Sends a slow request, and checks that another client never waits for half of its processor time.
fn call_beside_another_client<R: Request + Sync>(
    broker: &Broker,
    version: i16,
    request: &R,
) -> R::Response
where
    R::Response: Send,
{
    let (mut slow, mut other) = (broker.wire(), broker.wire());
    slow.read_timeout(TIMEOUT);
    let start = broker.cpu_time();
    thread::scope(|scope| {
        let call = scope.spawn(|| slow.call(version, request));
        let mut longest = Duration::ZERO;
        while !call.is_finished() {
            let before = broker.cpu_time();
            other.call(0, &ApiVersionsRequest::default());
            longest = longest.max(broker.cpu_time() - before);
        }
        let total = broker.cpu_time() - start;
        assert!(longest < total / 2, "waited for {longest:?} of {total:?}");
        call.join().unwrap()
    })
}

#[test]
#[ignore = "gate, release"]
fn a_costly_pattern_does_not_hold_the_core() {
    let cores = two_cores().split(',').next().unwrap().to_owned();
    let broker = Settings {
        cores,
        ..Settings::default()
    }
    .start();
    let mut wire = broker.wire();
    // Random names lead to a new DFA state at every byte.
    let name = |len| {
        (0..len)
            .map(|_| if rand::random() { 'a' } else { 'b' })
            .collect::<String>()
    };
    let pattern = "([ab]*a[ab]{0,30}|b?){400}c";
    for _ in 0..40 {
        create_topic(&mut wire, &name(240), 1);
    }
    find_coordinator(&mut wire, "group");
    let join = subscribe(&Consumer::new("one", "group"), pattern);
    // A fast machine finishes within the time limit.
    let outcomes = [0, INVALID_REGULAR_EXPRESSION];
    assert!(outcomes.contains(&call_beside_another_client(&broker, 1, &join).error_code));
    transactions::find_coordinator(&mut wire, "any");
    for _ in 0..20 {
        transactions::producer(&mut wire, &name(32_000));
    }
    let list =
        ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(pattern)));
    assert_eq!(
        call_beside_another_client(&broker, 2, &list).error_code,
        INVALID_REGULAR_EXPRESSION
    );
}
