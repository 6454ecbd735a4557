//! Sockets that send nothing, or only a few bytes, do not lock out other clients.
//!
//! Instead of measuring time, the tests check that a client is served while the silent sockets are still open.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use rustix::net::{self, AddressFamily, SocketType};
use rustls::version::TLS13;

use crate::harness::node::{CONTROLLER_PORT, INTERNAL_PORT};
use crate::harness::security::Peers;
use crate::harness::{Cluster, wait_until};
use crate::support::calls::text;
use crate::support::certificates::Authority;
use crate::support::skip::lacks_open_files;
use crate::support::wire::Wire;
use crate::support::{Broker, Settings};

/// The start of a TLS record, and of a Kafka request.
const TLS_START: &[u8] = &[22, 3, 1];
const FRAME_START: &[u8] = &[0, 0, 0, 40, 0];

/// Sockets from 127.0.0.`source`. Every other one sends `bytes`.
fn stall(target: SocketAddr, source: u8, count: usize, bytes: &[u8]) -> Vec<TcpStream> {
    ringmain_io::probe::raise_open_files_limit();
    let open = |index| {
        let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        net::bind(&socket, &SocketAddr::from(([127, 0, 0, source], 0))).unwrap();
        net::connect(&socket, &target).unwrap();
        let mut socket = TcpStream::from(socket);
        if index % 2 == 0 {
            // The broker may have closed it already.
            let _ = socket.write_all(bytes);
        }
        socket.set_nonblocking(true).unwrap();
        socket
    };
    (0..count).map(open).collect()
}

fn count_open(sockets: &[TcpStream]) -> usize {
    let is_open = |mut socket: &TcpStream| loop {
        match socket.read(&mut [0; 1024]) {
            Ok(0) => return false,
            Ok(_) => {}
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
    };
    sockets.iter().filter(|it| is_open(it)).count()
}

/// A broker with the user `app`. Admin HTTP has TLS if the listener does.
fn start(authority: &Authority, protocol: &str, files: usize) -> Broker {
    let config = format!(
        r#"listeners = '{protocol}://127.0.0.1:0'
        ringmain.admin.security.listener = '{protocol}'
        ssl.keystore.type = 'PEM'
        ssl.keystore.location = '{}'
        sasl.enabled.mechanisms = 'PLAIN'
        listener.name.{}.plain.sasl.jaas.config = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_app="secret";'"#,
        authority.keystore("broker", &[]).display(),
        protocol.to_lowercase()
    );
    let limit = format!("--nofile={files}:{files}");
    let settings = Settings::default().wrapper(&["prlimit", &limit]);
    settings.config(&config).start()
}

fn connect(authority: &Authority, protocol: &str, address: SocketAddr) -> Wire {
    match protocol {
        "SASL_SSL" => Wire::connect(address).with_tls(authority.client(&TLS13, None)),
        _ => Wire::connect(address),
    }
}

fn log_in(wire: &mut Wire) {
    log_in_together(std::slice::from_mut(wire));
}

/// On a busy machine, a thousand sequential log-ins would exceed the broker's log-in timeout.
fn log_in_together(wires: &mut [Wire]) {
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    let ids = Vec::from_iter(wires.iter_mut().map(|wire| wire.send(1, &handshake)));
    for (wire, id) in wires.iter_mut().zip(ids) {
        assert_eq!(wire.receive::<SaslHandshakeRequest>(1, id).error_code, 0);
    }
    let token = SaslAuthenticateRequest::default().with_auth_bytes("\0app\0secret".into());
    let ids = Vec::from_iter(wires.iter_mut().map(|wire| wire.send(2, &token)));
    for (wire, id) in wires.iter_mut().zip(ids) {
        assert_eq!(wire.receive::<SaslAuthenticateRequest>(2, id).error_code, 0);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_probe_is_answered_from_the_address_of_more_silent_sockets_than_fit() {
    if lacks_open_files(8192) {
        return;
    }
    let authority = Authority::create();
    for (protocol, bytes) in [("SASL_PLAINTEXT", &b"GET /he"[..]), ("SASL_SSL", TLS_START)] {
        // This file limit allows 512 connections.
        let broker = start(&authority, protocol, 8192);
        let admin = broker.ready().admin.parse().unwrap();
        let silent = stall(admin, 1, 900, bytes);
        let (mut probe, mut status) = (connect(&authority, protocol, admin), [0; 12]);
        probe
            .send_bytes(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .unwrap();
        probe.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        let open = count_open(&silent);
        assert!((400..600).contains(&open), "{protocol}: {open}");
    }
}

#[test]
#[ignore = "gate, release"]
fn clients_log_in_beside_more_silent_sockets_than_fit() {
    if lacks_open_files(4096) {
        return;
    }
    let authority = Authority::create();
    for (protocol, bytes) in [("SASL_PLAINTEXT", FRAME_START), ("SASL_SSL", TLS_START)] {
        // This file limit allows about 1,200 connections.
        let broker = start(&authority, protocol, 4096);
        let silent = stall(broker.address(), 2, 1600, bytes);
        log_in(&mut connect(&authority, protocol, broker.address()));
        let open = count_open(&silent);
        assert!((1100..1500).contains(&open), "{protocol}: {open}");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_thousand_clients_of_one_address_connect_before_any_logs_in() {
    if lacks_open_files(8192) {
        return;
    }
    let (authority, protocol) = (Authority::create(), "SASL_PLAINTEXT");
    let broker = start(&authority, protocol, 8192);
    let mut clients: Vec<_> = (0..1000).map(|_| broker.wire()).collect();
    let _silent = stall(broker.address(), 2, 2000, FRAME_START);
    log_in_together(&mut clients);
}

#[test]
#[ignore = "gate"]
fn the_limit_per_address_applies_before_tls_on_a_listener_shared_with_nodes() {
    let mut cluster = Cluster::configure(3, None, &[("max.connections.per.ip", "50")]);
    cluster.secure(Peers::TlsAndScram);
    cluster.revive();
    cluster.wait_healthy();
    let silent = stall(cluster[1].address(INTERNAL_PORT), 2, 300, TLS_START);
    wait_until("250 are closed", || count_open(&silent) <= 50);
    assert_eq!(count_open(&silent), 50);
    cluster.create("orders", &[1, 2, 3], &[]);
    assert_eq!(cluster.write("orders", "replicated"), 0);
}

#[test]
fn a_quorum_forms_beside_sockets_that_stall_after_the_preamble() {
    let mut cluster = Cluster::configure(2, None, &[]);
    cluster[1].spawn();
    let controller = cluster[1].address(CONTROLLER_PORT);
    wait_until("the listener", || TcpStream::connect(controller).is_ok());
    let silent = stall(controller, 2, 600, b"RMQUORUM\0\x04\0\x04");
    cluster[2].start();
    cluster[1].wait_ready();
    assert!(count_open(&silent) >= 200);
}
