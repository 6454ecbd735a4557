//! The version handshake, with sockets that stand for nodes of other releases.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::harness::node::{CONTROLLER_PORT, INTERNAL_PORT};
use crate::harness::{Cluster, TIMEOUT, wait_for};

const CONTROLLER_MAGIC: &[u8] = b"RMQUORUM";
const BROKER_MAGIC: &[u8] = b"\xF2RMP";

fn offer(stream: &mut TcpStream, magic: &[u8], min: u8, max: u8) -> std::io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&[magic, &[0, min, 0, max]].concat())?;
    let mut theirs = vec![0; magic.len() + 4];
    stream.read_exact(&mut theirs)?;
    assert_eq!(theirs, [magic, &[0, 4, 0, 6]].concat());
    Ok(())
}

#[test]
#[ignore = "gate"]
fn peers_need_a_common_version() {
    let mut cluster = Cluster::configure(3, None, &[]);
    // The test listens in place of node 3: at once for replication, and after its death for the quorum.
    let [real, advertised] =
        [INTERNAL_PORT, INTERNAL_PORT + 100].map(|port| cluster[3].address(port).to_string());
    let listeners = cluster[3].listeners().replace(&real, &advertised);
    cluster[3].set("advertised.listeners", &listeners);
    cluster.revive();
    cluster.wait_healthy();
    for (port, magic, listener) in [
        (CONTROLLER_PORT, CONTROLLER_MAGIC, "controller listener"),
        (INTERNAL_PORT, BROKER_MAGIC, "inter-broker listener"),
    ] {
        let mut stream = TcpStream::connect(cluster[2].address(port)).unwrap();
        offer(&mut stream, magic, 7, 9).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
        cluster[2].wait_log(&[listener, "version 7 to 9 and this node version 4 to 6"]);
    }

    let listener = TcpListener::bind(&advertised).unwrap();
    cluster.create("t", &[3, 1], &[]);
    act_as_later_releases(
        &cluster,
        &listener,
        BROKER_MAGIC,
        "cannot fetch from a leader",
    );
    cluster[3].kill();
    let listener = TcpListener::bind(cluster[3].address(CONTROLLER_PORT)).unwrap();
    act_as_later_releases(&cluster, &listener, CONTROLLER_MAGIC, "cannot reach");
}

fn act_as_later_releases(cluster: &Cluster, listener: &TcpListener, magic: &[u8], complaint: &str) {
    listener.set_nonblocking(true).unwrap();
    let gets_a_frame = |min| -> std::io::Result<bool> {
        let (mut stream, _) = listener.accept()?;
        offer(&mut stream, magic, min, 8)?;
        if magic == CONTROLLER_MAGIC && min <= 6 {
            // The greeting of node 3, without a cluster id or an address.
            stream.write_all(b"G\0\x03\x06\0\0")?;
        }
        Ok(stream.read(&mut [0])? > 0)
    };
    wait_for("a complaint", || {
        assert!(!matches!(gets_a_frame(7), Ok(true)));
        let logs: String = cluster.up().map(|node| node.log()).collect();
        logs.lines()
            .any(|it| it.contains(complaint) && it.contains("version 7 to 8"))
            .then_some(())
            .ok_or(complaint)
    });
    wait_for("a frame", || match gets_a_frame(1) {
        Ok(true) => Ok(()),
        other => Err(other),
    });
}
