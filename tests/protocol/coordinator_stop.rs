//! A clean stop while the coordinators are writing.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::OffsetCommitRequest;

use crate::support::calls::create_topic;
use crate::support::wire::{Wire, decode_response, encode_request};
use crate::support::{Settings, eventually, groups, transactions};

const CLIENTS: usize = 8;

/// Commits offsets and bumps a producer epoch until the broker stops. Returns the last acknowledged offset.
fn write_until_stopped(mut wire: Wire, id: &str, rounds: &AtomicUsize) -> i64 {
    let mut call = |frame: &[u8]| wire.send_frame(frame).and_then(|()| wire.read_frame());
    let init = encode_request(4, 1, &transactions::init_request(id, 60_000));
    let mut acknowledged = -1;
    while call(&init).is_ok() {
        let commit = groups::commit_request(id, (-1, ""), "read", &[(0, acknowledged + 1)]);
        let Ok(frame) = call(&encode_request(8, 1, &commit)) else {
            break;
        };
        let response = decode_response::<OffsetCommitRequest>(8, 1, frame);
        acknowledged += i64::from(response.topics[0].partitions[0].error_code == 0);
        rounds.fetch_add(1, Ordering::Relaxed);
    }
    acknowledged
}

#[test]
#[ignore = "gate"]
fn a_clean_stop_under_load_keeps_commits_and_does_not_warn() {
    let config = "offsets.topic.num.partitions = 2\ntransaction.state.log.num.partitions = 2\n";
    let mut broker = Settings::default().config(config).start();
    create_topic(&mut broker.wire(), "read", 1);
    groups::find_coordinator(&mut broker.wire(), "any");
    transactions::find_coordinator(&mut broker.wire(), "any");
    for run in 0..4 {
        let ids: Vec<String> = (0..CLIENTS).map(|it| format!("{run}-{it}")).collect();
        let rounds = &AtomicUsize::new(0);
        let (log, acknowledged) = thread::scope(|scope| {
            let start = |id| {
                let wire = broker.wire();
                scope.spawn(move || write_until_stopped(wire, id, rounds))
            };
            let clients: Vec<_> = ids.iter().map(String::as_str).map(start).collect();
            eventually("commits", Duration::from_secs(60), || {
                rounds.load(Ordering::Relaxed) > 5 * CLIENTS
            });
            let log = broker.stop_and_read_log();
            let offsets: Vec<i64> = clients.into_iter().map(|it| it.join().unwrap()).collect();
            (log, offsets)
        });
        for topic in ["__consumer_offsets", "__transaction_state"] {
            let warns = |line: &str| line.contains("WARN") && line.contains(topic);
            assert!(!log.lines().any(warns), "{log}");
        }
        broker.start_again();
        let mut wire = broker.wire();
        for (id, acknowledged) in ids.iter().zip(acknowledged) {
            groups::find_coordinator(&mut wire, id);
            assert!(groups::committed(&mut wire, id, "read", 0).1 >= acknowledged);
        }
    }
}
