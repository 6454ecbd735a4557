//! A node that runs short of file descriptors, or meets a limit on the size of files, keeps running and keeps its disks.

use kafka_protocol::messages::{CreateTopicsRequest, ProduceRequest};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::support::batch::Batch;
use crate::support::calls::{self, PRODUCE_BY_NAME, code};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, lacks_own_process, skip, wait_until};

const WAITING: &str = "disk work waits for file descriptors";

/// Sends one batch to each partition, in one request.
fn send_to_all(wire: &mut Wire, topic: &str, partitions: i32, batch: &Batch) -> i32 {
    let mut request = calls::produce_request(topic, 0, -1, batch.build()).with_timeout_ms(60_000);
    let data = &mut request.topic_data[0].partition_data;
    *data = (0..partitions)
        .map(|it| data[0].clone().with_index(it))
        .collect();
    wire.send(PRODUCE_BY_NAME, &request)
}

#[track_caller]
fn assert_acknowledged(wire: &mut Wire, request: i32, offset: i64) {
    let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, request);
    for it in &response.responses[0].partition_responses {
        assert_eq!((it.error_code, it.base_offset), (0, offset), "{it:?}");
    }
}

/// `None` restores the limit.
fn set_limit(broker: &Broker, resource: Resource, soft: Option<u64>) {
    let maximum = getrlimit(resource).maximum;
    let current = soft.or(maximum);
    let pid = Pid::from_raw(broker.pid().cast_signed());
    prlimit(pid, resource, Rlimit { current, maximum }).unwrap();
}

#[test]
#[ignore = "gate"]
fn writers_of_many_partitions_stay_within_a_low_limit_on_open_files() {
    const PARTITIONS: i32 = 1000;
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let settings = Settings::default().wrapper(&["prlimit", "--nofile=600"]);
    let broker = settings.start();
    let wire = &mut broker.wire();
    let configs = [("flush.messages", "1000"), ("segment.ms", "1")];
    calls::create_topic_with(wire, "wide", PARTITIONS, &configs);
    // The second batch rolls all segments at once.
    for offset in 0..2 {
        let request = send_to_all(wire, "wide", PARTITIONS, &Batch::of(&["v"]));
        assert_acknowledged(wire, request, offset);
    }
    let mut search = calls::list_offsets_request("wide", 0, 1);
    let asked = &mut search.topics[0].partitions;
    *asked = (0..PARTITIONS)
        .map(|it| asked[0].clone().with_partition_index(it))
        .collect();
    for it in &wire.call(7, &search).topics[0].partitions {
        assert_eq!((it.error_code, it.offset), (0, 0));
    }
    assert!(!broker.stderr().contains(WAITING), "{}", broker.stderr());
}

#[test]
fn without_any_free_descriptor_writes_wait_and_no_disk_fails() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    for settings in [Settings::default(), Settings::default().disks(&["a", "b"])] {
        let config = "ringmain.commit.log.bytes = 4194304\nlog.segment.bytes = 1048576\n";
        let mut broker = settings.config(config).start();
        let (wire, admin) = (&mut broker.wire(), &mut broker.wire());
        calls::create_topic(wire, "t", 4);
        calls::describe_topic(admin, "t");
        set_limit(&broker, Resource::Nofile, Some(0));
        let request = send_to_all(wire, "t", 4, &Batch::sized(1, 600_000));
        let creation = admin.send(7, &calls::create_topics("new", 2, &[]));
        wait_until("the warning", || broker.stderr().contains(WAITING));
        set_limit(&broker, Resource::Nofile, None);
        assert_acknowledged(wire, request, 0);
        let created = admin.receive::<CreateTopicsRequest>(7, creation);
        assert_eq!(created.topics[0].error_code, 0);
        let log = broker.stop_and_read_log();
        assert!(!log.contains("failed"), "{log}");
    }
}

#[test]
fn a_segment_at_the_limit_on_file_sizes_counts_as_a_full_disk() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let broker = Settings::default().start();
    let wire = &mut broker.wire();
    calls::create_topic(wire, "t", 1);
    let batch = || Batch::sized(1, 900_000).build();
    set_limit(&broker, Resource::Fsize, Some(1 << 20));
    calls::produce_ok(wire, "t", 0, batch());
    let response = calls::produce(wire, "t", 0, batch());
    assert_eq!(response.error_code, code::REQUEST_TIMED_OUT);
    set_limit(&broker, Resource::Fsize, None);
    wait_until("appends are taken again", || {
        calls::produce(wire, "t", 0, batch()).error_code == 0
    });
    assert_eq!(calls::fetch_all(wire, "t", 0, 0).len(), 3);
}
