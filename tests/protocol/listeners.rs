//! Named listeners: a client gets the advertised address of the listener that it connected to.

use std::net::{SocketAddr, TcpListener};

use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeClusterRequest, FindCoordinatorRequest,
};

use crate::support::batch::Batch;
use crate::support::calls::{
    alter_brokers, create_topic, fetch_all, init_producer_id, metadata_request, produce_ok, text,
};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, temp_dir, wait_until};

const PROTOCOLS: &str =
    "listener.security.protocol.map = 'INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,NAT:PLAINTEXT'";

fn bound_address(broker: &Broker, listener: &str) -> SocketAddr {
    let prefix = format!("listener=\"{listener}\" bound=");
    wait_until("the log names the listener", || {
        broker.stderr().contains(&prefix)
    });
    let log = broker.stderr();
    let (_, rest) = log.split_once(&prefix).unwrap();
    rest.split(' ').next().unwrap().parse().unwrap()
}

/// From Metadata, DescribeCluster, and both forms of FindCoordinator.
fn advertised(wire: &mut Wire) -> [String; 4] {
    let metadata = &wire.call(12, &metadata_request("shared", false)).brokers[0];
    let cluster = &wire.call(0, &DescribeClusterRequest::default()).brokers[0];
    let group = wire.call(3, &FindCoordinatorRequest::default().with_key(text("g")));
    let request = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_coordinator_keys(vec![text("t")]);
    let transaction = &wire.call(4, &request).coordinators[0];
    [
        (&metadata.host, metadata.port),
        (&cluster.host, cluster.port),
        (&group.host, group.port),
        (&transaction.host, transaction.port),
    ]
    .map(|(host, port)| format!("{host}:{port}"))
}

#[test]
#[ignore = "gate"]
fn each_listener_advertises_its_own_address_for_the_same_data() {
    let config = format!(
        "listeners = 'INTERNAL://127.0.0.1:0,EXTERNAL://127.0.0.1:0,NAT://127.0.0.1:0'
        advertised.listeners = 'NAT://broker.example:443,external://localhost:0'
        {PROTOCOLS}"
    );
    let broker = Settings::default().config(&config).start();
    create_topic(&mut broker.wire(), "shared", 1);
    let external = bound_address(&broker, "EXTERNAL");
    for (address, expected) in [
        (broker.address(), broker.bootstrap()),
        (external, format!("localhost:{}", external.port())),
        (
            bound_address(&broker, "NAT"),
            "broker.example:443".to_owned(),
        ),
    ] {
        // The kernel spreads them over the shards.
        for _ in 0..8 {
            let mut wire = Wire::connect(address);
            assert_eq!(advertised(&mut wire), [expected.as_str(); 4]);
            let producer = init_producer_id(&mut wire, 4).producer_id.0;
            produce_ok(
                &mut wire,
                "shared",
                0,
                Batch::of(&["a"]).producer(producer, 0, 0).build(),
            );
        }
    }
    assert_eq!(
        fetch_all(&mut Wire::connect(external), "shared", 0, 0).len(),
        24
    );
}

#[test]
fn a_listener_at_its_own_connection_limit_delays_no_other() {
    const KEY: &str = "listener.name.external.max.connections";
    const INVALID_REQUEST: i16 = 42;
    let config = format!(
        "listeners = 'INTERNAL://127.0.0.1:0,EXTERNAL://127.0.0.1:0'
        {KEY} = 1
        {PROTOCOLS}"
    );
    let broker = Settings::default().config(&config).start();
    let external = bound_address(&broker, "EXTERNAL");
    let connect = || {
        let mut wire = Wire::connect(external);
        wire.send(0, &ApiVersionsRequest::default());
        wire
    };
    let mut first = connect();
    first.read_frame().expect("a response");
    let mut second = connect();
    wait_until("the warning", || {
        broker.stderr().contains(&format!("{KEY} is reached"))
    });
    let set = |value: &str| alter_brokers(&mut broker.wire(), &[""], KEY, value);
    assert_eq!(set("0"), [INVALID_REQUEST]);
    assert!(second.is_silent());
    assert_eq!(set("2"), [0]);
    second.read_frame().expect("a response");
    let mut third = connect();
    assert!(third.is_silent());
    drop(first);
    third.read_frame().expect("a response");
}

#[test]
fn a_later_listener_that_cannot_be_bound_fails_the_startup() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap();
    let config = format!("listeners = 'INTERNAL://127.0.0.1:0,EXTERNAL://{taken}'\n{PROTOCOLS}");
    let home = temp_dir();
    let ended = Settings::default()
        .config(&config)
        .run_to_end(&home.path().join("data"));
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(
        ended.stderr.contains(&format!("cannot listen on {taken}")),
        "{ended:?}"
    );
    assert!(ended.stderr.contains("`listeners`"), "{ended:?}");
}
