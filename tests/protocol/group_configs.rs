//! Group configs take effect and are durable. The request table compares their validation with Kafka's.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kafka_protocol::messages::ConsumerGroupDescribeRequest;

use crate::support::groups::{
    Consumer, alter_configs_request, find_coordinator, group_id, own_configs,
};
use crate::support::wire::Wire;
use crate::support::{Settings, eventually, temp_dir};

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

fn alter(wire: &mut Wire, group: &str, configs: &[(&str, Option<&str>)]) -> i16 {
    wire.call(1, &alter_configs_request(group, configs))
        .responses[0]
        .error_code
}

/// Returns the heartbeat interval.
fn join(wire: &mut Wire, group: &str) -> i32 {
    find_coordinator(wire, group);
    wire.call(1, &Consumer::new("one", group).full_heartbeat("read"))
        .heartbeat_interval_ms
}

fn member_count(wire: &mut Wire, group: &str) -> usize {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(group)]);
    let described = wire.call(1, &request).groups.remove(0);
    assert_eq!(described.error_code, 0);
    described.members.len()
}

#[test]
#[ignore = "gate"]
fn configs_apply_to_their_group_only_and_survive_a_kill() {
    let config = "group.consumer.session.timeout.ms = 600000\n\
                  group.consumer.max.session.timeout.ms = 600000\n\
                  group.consumer.min.session.timeout.ms = 100\n\
                  group.consumer.min.heartbeat.interval.ms = 10\n";
    let mut broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    for group in ["live", "loaded", "other"] {
        assert_eq!(join(&mut wire, group), 5000);
    }
    let short = [(SESSION, Some("300")), (HEARTBEAT, Some("70"))];
    assert_eq!(
        alter(&mut wire, "live", &short[..1]),
        40,
        "below the heartbeat interval"
    );
    let dry_run = alter_configs_request("other", &short).with_validate_only(true);
    assert_eq!(wire.call(1, &dry_run).responses[0].error_code, 0);
    assert_eq!(alter(&mut wire, "live", &short), 0);
    assert_eq!(join(&mut wire, "live"), 70);
    let await_expiry = |wire: &mut Wire, group| {
        find_coordinator(wire, group);
        eventually("an expired session", Duration::from_secs(60), || {
            member_count(wire, group) == 0
        });
    };
    await_expiry(&mut wire, "live");
    assert_eq!(alter(&mut wire, "loaded", &short), 0);

    broker.kill_and_restart();
    let mut wire = broker.wire();
    await_expiry(&mut wire, "loaded");
    find_coordinator(&mut wire, "other");
    assert_eq!(member_count(&mut wire, "other"), 1);
    assert_eq!(join(&mut wire, "live"), 70);
    assert_eq!(
        alter(&mut wire, "live", &[(SESSION, None), (HEARTBEAT, None)]),
        0
    );
    assert_eq!(join(&mut wire, "live"), 5000);

    broker.restart();
    let mut wire = broker.wire();
    assert_eq!(join(&mut wire, "live"), 5000);
    assert_eq!(join(&mut wire, "loaded"), 70);
}

/// The fixture is the identity and the metadata log of a broker that was killed after `kafka-configs`.
#[test]
fn configs_of_data_format_1_are_migrated() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/group-configs");
    let home = temp_dir();
    let data = home.path().join("data");
    fs::create_dir_all(data.join("metadata")).unwrap();
    for file in ["ringmain.json", "metadata/00000000000000000000.log"] {
        fs::copy(fixture.join(file), data.join(file)).unwrap();
    }
    let mut broker = Settings::default().data_dir(&data).start();
    let mut wire = broker.wire();
    assert_eq!(own_configs(&mut wire, "g"), [format!("{SESSION}=55000")]);
    assert_eq!(alter(&mut wire, "g", &[(SESSION, None)]), 0);
    broker.restart();
    assert!(own_configs(&mut broker.wire(), "g").is_empty());
}
