//! Core pools and pins on a running broker: where partitions and connections are, and what the commands say.

use std::net::SocketAddr;

use kafka_protocol::messages::ApiVersionsRequest;
use serde_json::{Value, json};

use crate::runner::{Ended, run};
use crate::support::batch::Batch;
use crate::support::calls::{
    alter_brokers, create_topic, create_topic_with, fetch_all, produce_ok,
};
use crate::support::waiting::{wait_equal, wait_until};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, groups, temp_dir, transactions};

const IN_POOL: &[(&str, &str)] = &[("ringmain.pool", "fast")];
const POOL: &str = "ringmain.pool.fast.cores = '2'";

/// Cores 0 to 2 on any host, without balancing by load.
fn settings(config: &str) -> Settings {
    Settings::default().config(&format!(
        "ringmain.shards = 3
        ringmain.placement.interval.ms = 0
        offsets.topic.num.partitions = 3
        transaction.state.log.num.partitions = 3
        {config}"
    ))
}

fn ringmain(broker: &Broker, line: &str) -> Ended {
    run(
        &broker.bootstrap(),
        &line.split(' ').collect::<Vec<_>>(),
        b"",
    )
}

fn set(wire: &mut Wire, key: &str, value: &str) {
    assert_eq!(alter_brokers(wire, &["1"], key, value), [0], "{key}");
}

fn by_core(broker: &Broker, field: &str) -> Vec<u64> {
    let status: Value = serde_json::from_str(&broker.admin_get("/v1/status").1).unwrap();
    let shards = status["shards"].as_array().unwrap().iter();
    shards.map(|it| it[field].as_u64().expect(field)).collect()
}

/// Waits until each core has the expected number of the topic's partitions.
#[track_caller]
fn wait_placed(broker: &Broker, topic: &str, expected: [usize; 3]) {
    wait_equal(topic, expected, || {
        let page = broker.admin_get(&format!("/v1/cores?topic={topic}")).1;
        let page: Value = serde_json::from_str(&page).unwrap();
        [0, 1, 2].map(|core| {
            let partitions = &page["nodes"][0]["cores"][core]["topics"][0]["partitions"];
            partitions.as_array().map_or(0, Vec::len)
        })
    });
}

fn write(wire: &mut Wire, topic: &str, partitions: i32) {
    for partition in 0..partitions {
        produce_ok(wire, topic, partition, Batch::of(&["a"]).build());
    }
}

fn ask(wire: &mut Wire) {
    assert_eq!(wire.call(0, &ApiVersionsRequest::default()).error_code, 0);
}

#[test]
#[ignore = "gate, release"]
fn partitions_follow_their_pool_live_when_created_and_after_a_restart() {
    let mut broker = settings("").start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "other", 6);
    create_topic_with(&mut wire, "ticks", 3, IN_POOL);
    write(&mut wire, "ticks", 3);
    wait_placed(&broker, "ticks", [1, 1, 1]);

    set(&mut wire, "ringmain.pool.fast.cores", "2");
    write(&mut wire, "ticks", 3);
    create_topic(&mut wire, "later", 6);
    create_topic_with(&mut wire, "quotes", 3, IN_POOL);
    let wait_isolated = |broker: &Broker| {
        for (topic, expected) in [
            ("ticks", [0, 0, 3]),
            ("quotes", [0, 0, 3]),
            ("other", [3, 3, 0]),
            ("later", [3, 3, 0]),
        ] {
            wait_placed(broker, topic, expected);
        }
    };
    wait_isolated(&broker);
    write(&mut wire, "ticks", 3);
    broker.kill_and_restart();
    wait_isolated(&broker);
    let mut wire = broker.wire();
    for partition in 0..3 {
        assert_eq!(fetch_all(&mut wire, "ticks", partition, 0).len(), 3);
    }

    ringmain(&broker, "topic alter later -c ringmain.pool=fast").ok();
    wait_placed(&broker, "later", [0, 0, 6]);
    ringmain(&broker, "config unset ringmain.pool.fast.cores --broker 1").ok();
    for (topic, count) in [("ticks", 1), ("other", 2), ("later", 2)] {
        wait_placed(&broker, topic, [count; 3]);
    }
}

#[test]
#[ignore = "gate, release"]
fn coordinators_leave_a_pool_with_their_offsets_and_open_transactions() {
    let broker = settings("").start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    // One for each partition, and so for each core.
    let ids = ["a", "b", "c"];
    let sessions = ids.map(|id| {
        groups::find_coordinator(&mut wire, id);
        assert_eq!(groups::commit(&mut wire, id, (-1, ""), "t", (0, 7)), 0);
        transactions::find_coordinator(&mut wire, id);
        transactions::producer(&mut wire, id)
    });
    let begin = |wire: &mut Wire| {
        for (id, session) in ids.into_iter().zip(sessions) {
            assert_eq!(transactions::add(wire, id, session, "t", &[0]), 0);
        }
    };
    let commit = |wire: &mut Wire| {
        for (id, session) in ids.into_iter().zip(sessions) {
            transactions::find_coordinator(wire, id);
            assert_eq!(transactions::end(wire, 3, id, session, true).error_code, 0);
            transactions::await_state(wire, id, "CompleteCommit");
        }
    };
    for (cores, expected) in [("1-2", [3, 0, 0]), ("", [1, 1, 1]), ("0-1", [0, 0, 3])] {
        begin(&mut wire);
        set(&mut wire, "ringmain.pool.fast.cores", cores);
        wait_placed(&broker, "__consumer_offsets", expected);
        wait_placed(&broker, "__transaction_state", expected);
        commit(&mut wire);
        for id in ids {
            wait_equal(id, (0, 7), || groups::committed(&mut wire, id, "t", 0));
        }
    }
    // Marker numbering continues from the coordinator's former core, even on a core that has sent fewer markers.
    let log = broker.stderr();
    assert!(!log.contains("a later marker"), "{log}");
    assert_eq!(fetch_all(&mut wire, "t", 0, 0).len(), 9, "one marker each");
}

fn second_listener(broker: &Broker) -> SocketAddr {
    let log = broker.stderr();
    let (_, rest) = log.split_once("listener=\"FAST\" bound=").unwrap();
    rest.split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn a_pools_listener_runs_on_its_cores_and_other_listeners_do_not() {
    let config = "listeners = 'CLIENT://127.0.0.1:0,FAST://127.0.0.1:0'
        listener.security.protocol.map = 'CLIENT:PLAINTEXT,FAST:PLAINTEXT'
        ringmain.placement.connections.enable = false
        ringmain.pool.fast.listeners = 'fast'";
    let broker = settings(&format!("{POOL}\n{config}")).start();
    let connect = |address, count| -> Vec<Wire> {
        let mut wires: Vec<Wire> = (0..count).map(|_| Wire::connect(address)).collect();
        wires.iter_mut().for_each(ask);
        wires
    };
    let mut others = connect(broker.address(), 30);
    assert_eq!(by_core(&broker, "received_bytes")[2], 0);
    let before = by_core(&broker, "received_bytes");
    let mut own = connect(second_listener(&broker), 20);
    assert_eq!(by_core(&broker, "received_bytes")[..2], before[..2]);
    assert_eq!(by_core(&broker, "connections")[2], 20);
    assert_eq!(broker.metric("connection_moves_total"), 0);

    set(&mut others[0], "ringmain.pool.fast.cores", "0-1");
    wait_equal("the listeners change places", [10, 10, 30], || {
        others.iter_mut().chain(&mut own).for_each(ask);
        <[u64; 3]>::try_from(by_core(&broker, "connections")).unwrap()
    });
}

#[test]
#[ignore = "gate, release"]
fn a_connection_is_on_a_pools_core_only_while_its_records_are_the_pools() {
    let broker = settings(POOL).start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "other", 1);
    create_topic_with(&mut wire, "ticks", 3, IN_POOL);
    wait_until("it follows its records", || {
        write(&mut wire, "ticks", 3);
        by_core(&broker, "connections") == [0, 0, 1]
    });
    write(&mut wire, "other", 1);
    let before = by_core(&broker, "received_bytes")[2];
    write(&mut wire, "other", 1);
    assert_eq!(by_core(&broker, "connections")[2], 0);
    assert_eq!(by_core(&broker, "received_bytes")[2], before);
}

#[test]
#[ignore = "gate, release"]
fn what_does_not_fit_the_cores_is_refused() {
    let broker = settings(POOL).start();
    for (setting, reason) in [
        (
            "placement.pinned=orders-4:7",
            "no core 7; choose among its cores, 0-2",
        ),
        ("pool.b.cores=3", "no core 3"),
        ("pool.b.cores=2", "a core can be in one pool only"),
        ("pool.b.cores=0-1", "leave at least one"),
        ("pool.b.cores=one", "expects a list"),
        ("pool.B.cores=1", "lower-case letters"),
        ("pool.b.core=1", "is no setting of a pool"),
    ] {
        let refused = ringmain(
            &broker,
            &format!("config set ringmain.{setting} --broker 1"),
        );
        assert_eq!(refused.code, Some(1), "{setting}");
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);

        let (key, value) = setting.split_once('=').unwrap();
        let file = settings(&format!("{POOL}\nringmain.{key} = '{value}'"));
        let refused = file.run_to_end(temp_dir().path());
        assert_eq!(refused.code, Some(2), "{setting}");
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
    }
}

#[test]
fn unknown_names_get_a_warning_from_the_command_in_the_log_and_in_the_status() {
    let broker = settings(POOL).start();
    create_topic(&mut broker.wire(), "orders", 2);
    let pin = |pin| format!("config set ringmain.placement.pinned={pin} --broker 1");
    for (line, warning) in [
        (pin("ordrs-1:0"), "no topic `ordrs`; did you mean `orders`?"),
        (pin("orders-4:0"), "the topic's last is `orders-1`"),
        (pin("orders-0:2"), "core 2 is reserved for pool `fast`"),
        (
            "config set ringmain.pool.fast.listeners=PLAINTXT".to_owned(),
            "did you mean `PLAINTEXT`?",
        ),
        (
            "topic create ticks -c ringmain.pool=fats".to_owned(),
            "topic `ticks` runs on the ordinary cores; did you mean `fast`?",
        ),
    ] {
        let ended = ringmain(&broker, &line);
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        assert!(ended.stderr.contains(warning), "{}", ended.stderr);
        wait_until(warning, || {
            broker.stderr().contains(warning) && broker.admin_get("/v1/status").1.contains(warning)
        });
    }
    wait_placed(&broker, "orders", [1, 1, 0]);
    let status = ringmain(&broker, "cluster status").ok();
    let warnings = status
        .text()
        .lines()
        .filter(|it| it.starts_with("warning: "));
    assert_eq!(warnings.count(), 3, "{}", status.text());
}

#[test]
fn status_and_describe_show_each_cores_pool_partitions_and_settings() {
    let broker = settings(&format!("{POOL}\nringmain.core.2.poll.us = 5")).start();
    create_topic_with(&mut broker.wire(), "ticks", 3, IN_POOL);
    wait_placed(&broker, "ticks", [0, 0, 3]);
    let setting = "ringmain.poll.us 1 2 5 static (ringmain.core.2.poll.us)";
    for (line, rows) in [
        (
            "cluster status --cores",
            [
                "2 fast ticks 0-2",
                "ringmain.poll.us 1 0-1 0 default",
                setting,
            ],
        ),
        (
            "topic describe ticks",
            ["1 2 fast 0-2", "ringmain.pool=fast", setting],
        ),
    ] {
        let shown = ringmain(&broker, line).ok();
        let has = |row: &str| {
            let mut lines = shown.text().lines();
            lines.any(|it| it.split_whitespace().eq(row.split(' ')))
        };
        assert!(rows.into_iter().all(has), "{}", shown.text());
    }
    let described = ringmain(&broker, "topic describe ticks --json").ok().json();
    let core = &described["cores"][0];
    let found = json!([
        core["broker"],
        core["core"],
        core["pool"],
        core["partitions"]
    ]);
    assert_eq!(found, json!([1, 2, "fast", [0, 1, 2]]));
}
