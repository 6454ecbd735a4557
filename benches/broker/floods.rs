//! Produce latency while another client floods the broker.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::batch::Batch;
use crate::support::calls::{create_topic, produce_ok};
use crate::support::floods::{
    ask, ask_for_member_ids, come_and_go_with_topics, commit_for_many_groups, join_again_and_again,
};
use crate::support::groups::find_coordinator;
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, unique_topic};

/// Measures the latency of single records, alone and during each flood.
pub fn what_floods_cost_a_good_client() {
    type Flood = fn(&Broker, &AtomicBool);
    fn again_and_again(stop: &AtomicBool, mut attack: impl FnMut()) {
        while !stop.load(Ordering::Relaxed) {
            attack();
        }
    }
    let floods: [(&str, Flood); 7] = [
        ("alone", |_, _| ()),
        ("5,000 idle connections", |broker, stop| {
            let mut open: Vec<Wire> = (0..5000).map(|_| broker.wire()).collect();
            open.iter_mut().for_each(ask);
            again_and_again(stop, || thread::sleep(Duration::from_millis(10)));
        }),
        ("connections that come and go", |broker, stop| {
            again_and_again(stop, || ask(&mut broker.wire()));
        }),
        ("joins without a member id", |broker, stop| {
            again_and_again(stop, || ask_for_member_ids(broker, 1000));
        }),
        ("a member that joins again and again", |broker, stop| {
            again_and_again(stop, || join_again_and_again(broker, 1000));
        }),
        ("offsets of new groups", |broker, stop| {
            let topic = unique_topic("offsets");
            create_topic(&mut broker.wire(), &topic, 1);
            again_and_again(stop, || {
                commit_for_many_groups(broker, &topic, 1000);
            });
        }),
        ("topics that come and go", |broker, stop| {
            again_and_again(stop, || come_and_go_with_topics(broker, 1000));
        }),
    ];
    ringmain_io::probe::raise_open_files_limit();
    for (what, attack) in floods {
        let config = "group.initial.rebalance.delay.ms = 0\n";
        let broker = Settings::default().config(config).start();
        find_coordinator(&mut broker.wire(), "any");
        let (address, stop) = (broker.address(), AtomicBool::new(false));
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(Duration::from_secs(3));
                println!("{what}: {}", delays(address, Duration::from_secs(15)));
                stop.store(true, Ordering::Relaxed);
            });
            attack(&broker, &stop);
        });
    }
}

/// Sends a record every 5 ms or so, to two partitions in turn.
fn delays(address: SocketAddr, length: Duration) -> String {
    let topic = unique_topic("good");
    let mut wire = Wire::connect(address);
    create_topic(&mut wire, &topic, 2);
    let started = Instant::now();
    let mut delays = Vec::new();
    while started.elapsed() < length {
        let sent = Instant::now();
        let partition = delays.len() as i32 % 2;
        produce_ok(&mut wire, &topic, partition, Batch::of(&["a"]).build());
        delays.push(sent.elapsed());
        thread::sleep(Duration::from_millis(5));
    }
    delays.sort_unstable();
    let at = |share: usize| delays[(delays.len() - 1) * share / 1000];
    format!(
        "{} records, p50 {:?}, p99 {:?}, p99.9 {:?}",
        delays.len(),
        at(500),
        at(990),
        at(999)
    )
}
