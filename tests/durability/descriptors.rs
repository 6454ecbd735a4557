//! The files that responses keep open while their clients do not read.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use kafka_protocol::messages::FetchRequest;

use crate::support::backlog::{Load, backlog_files, hold_backlog};
use crate::support::batch::Batch;
use crate::support::calls::{self, LATEST};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, lacks_own_process, skip};

const FETCH_VERSION: i16 = 12;

/// How many descriptors the broker has of each `.log` file whose path contains `part`.
fn descriptors(broker: &Broker, part: &str) -> BTreeMap<PathBuf, usize> {
    let mut counts = BTreeMap::new();
    for entry in fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap() {
        if let Ok(path) = fs::read_link(entry.unwrap().path())
            && path.to_string_lossy().contains(part)
            && path.extension().is_some_and(|it| it == "log")
        {
            *counts.entry(path).or_default() += 1;
        }
    }
    counts
}

/// Returns a client that has received only the start of its response, and that response's correlation id.
fn stalled(broker: &Broker, topic: &str, offsets: &[(i32, i64)]) -> (Wire, i32) {
    let mut request = calls::fetch_request(topic, 0, 0);
    request.topics = vec![calls::fetch_topic(topic, offsets)];
    let mut wire = broker.wire();
    let id = wire.send(FETCH_VERSION, &request);
    wire.await_response();
    (wire, id)
}

#[test]
#[ignore = "gate, release"]
fn lagging_consumers_share_the_descriptors_of_a_backlog_file() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let config = "ringmain.tail.cache.bytes = 0\nringmain.commit.log.bytes = 8388608\n";
    let mut broker = Settings::default().config(config).start();
    hold_backlog(&mut broker.wire(), 1);
    Load::create(&broker).until("more files than the cores cache", || {
        backlog_files(broker.data_dir()).len() > 55
    });
    broker.restart();
    let end = calls::list_offsets(&mut broker.wire(), Load::TOPIC, 0, LATEST).offset;
    let spread = |index: i32| (index, end * i64::from(index / 2 % 4) / 4);
    let offsets: Vec<_> = (0..Load::PARTITIONS).map(spread).collect();
    let _clients = [(); 8].map(|()| stalled(&broker, Load::TOPIC, &offsets));
    let counts = descriptors(&broker, "/backlog/");
    // One for direct reads, and one for splices.
    assert!(
        !counts.is_empty() && counts.values().all(|it| *it <= 2),
        "{counts:?}"
    );
}

#[test]
#[ignore = "gate, release"]
fn stalled_consumers_keep_segments_within_a_third_of_the_descriptors() {
    const PARTITIONS: i32 = 200;
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let settings = Settings::default().wrapper(&["prlimit", "--nofile=600"]);
    let mut broker = settings.start();
    let mut wire = broker.wire();
    calls::create_topic(&mut wire, "wide", PARTITIONS);
    let batch = Batch::sized(1, 70_000).build();
    for index in 0..PARTITIONS {
        calls::produce_ok(&mut wire, "wide", index, batch.clone());
    }
    broker.restart();
    let offsets: Vec<_> = (0..PARTITIONS).map(|index| (index, 0)).collect();
    let clients = [(); 4].map(|()| stalled(&broker, "wide", &offsets));
    let count: usize = descriptors(&broker, "/wide-").values().sum();
    assert!(count <= 200, "{count}");
    calls::create_topic(&mut broker.wire(), "next", 1);
    calls::produce_ok(&mut broker.wire(), "next", 0, batch);
    for (mut wire, id) in clients {
        let response = wire.receive::<FetchRequest>(FETCH_VERSION, id);
        let partitions = response.responses[0].partitions.iter();
        let whole = partitions.filter(|it| it.error_code == 0 && calls::batches(it).len() == 1);
        assert_eq!(whole.count(), PARTITIONS as usize);
    }
}
