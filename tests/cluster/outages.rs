//! A node that starts while DNS or an OAuth issuer is down waits for it.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::advice::assert_serves;
use crate::harness::node::{ADMIN_PORT, CLIENT_PORT, CONTROLLER_PORT, Node};
use crate::harness::security::Peers;
use crate::harness::{Cluster, wait_for, wait_until};
use crate::support::{skip, temp_dir};

const ISSUER_PORT: u16 = 19099;
const JWKS: &str = "sasl.oauthbearer.jwks.endpoint.url";
const KEY_SET: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"a","x":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE"}]}"#;

/// Responds to the next request.
fn respond(issuer: &TcpListener, status: u16, body: &str) {
    issuer.set_nonblocking(true).unwrap();
    let (mut stream, _) = wait_for("a request to the issuer", || issuer.accept());
    let mut lines = BufReader::new(&stream).lines();
    lines.find(|line| line.as_ref().unwrap().is_empty());
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
}

fn use_oauth(node: &mut Node, host: &str) {
    node.set(
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,OAUTH:SASL_PLAINTEXT",
    );
    let oauth = node.address(CLIENT_PORT + 100);
    node.set(
        "listeners",
        &format!("{},OAUTH://{oauth}", node.listeners()),
    );
    node.set("sasl.enabled.mechanisms", "OAUTHBEARER");
    trust_keys(node, &format!("http://{host}:{ISSUER_PORT}/keys"));
}

fn trust_keys(node: &mut Node, url: &str) {
    node.set(JWKS, url);
    node.set("sasl.oauthbearer.expected.issuer", "issuer");
    node.set("sasl.oauthbearer.expected.audience", "kafka");
}

fn single_node_with_oauth() -> Cluster {
    let mut cluster = Cluster::configure(1, None, &[]);
    let host = cluster[1].host.clone();
    use_oauth(&mut cluster[1], &host);
    cluster
}

#[track_caller]
fn wait_reason(node: &mut Node, words: &[&str]) {
    wait_until("admin HTTP", || {
        node.assert_alive();
        TcpStream::connect(node.address(ADMIN_PORT)).is_ok()
    });
    wait_for(&format!("{words:?} in /readyz"), || {
        match node.get("/readyz") {
            (503, reasons) if words.iter().all(|it| reasons.contains(it)) => Ok(()),
            other => Err(other),
        }
    });
    assert_eq!(node.get("/healthz").0, 200);
    assert!(!node.has_ready_line());
}

#[test]
#[ignore = "gate"]
fn a_node_waits_for_the_issuers_keys() {
    let mut cluster = single_node_with_oauth();
    let node = &mut cluster[1];
    node.spawn();
    wait_reason(node, &[JWKS, "refused"]);
    node.wait_log(&["WARN", JWKS, "refused"]);
    node.stop();

    // The issuer accepts connections, but never responds.
    let issuer = TcpListener::bind(node.address(ISSUER_PORT)).unwrap();
    node.spawn();
    wait_reason(node, &[JWKS]);
    node.stop();
    drop(issuer);

    let issuer = TcpListener::bind(node.address(ISSUER_PORT)).unwrap();
    node.spawn();
    for status in [503, 429] {
        respond(&issuer, status, "");
        wait_reason(node, &[JWKS, &format!("status {status}")]);
    }
    respond(&issuer, 200, KEY_SET);
    node.wait_ready();
    assert_eq!(node.get("/readyz").0, 200);
    assert_serves(&cluster, 1);
}

#[test]
#[ignore = "gate"]
fn a_bad_configuration_ends_the_wait() {
    let mut cluster = single_node_with_oauth();
    let node = &mut cluster[1];
    let issuer = TcpListener::bind(node.address(ISSUER_PORT)).unwrap();
    for (status, body) in [(404, ""), (200, "<html>")] {
        node.spawn();
        respond(&issuer, 503, "");
        respond(&issuer, status, body);
        assert_eq!(node.wait_exit(), Some(2), "{status} {body}");
    }
    node.spawn();
    respond(&issuer, 200, KEY_SET);
    node.wait_ready();
    assert_serves(&cluster, 1);
    drop(issuer);
    for (key, value) in [
        ("ringmain.admin.listener", "127.0.0..1:1"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER,PLAIN"),
    ] {
        let mut cluster = single_node_with_oauth();
        cluster[1].set(key, value);
        cluster[1].spawn();
        assert_eq!(cluster[1].wait_exit(), Some(2), "{key}");
    }
}

#[test]
fn a_node_waits_for_the_endpoint_of_its_own_token() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(Peers::TlsAndScram);
    let (node, home) = (&mut cluster[1], temp_dir());
    let keys = home.path().join("keys.json");
    fs::write(&keys, KEY_SET).unwrap();
    let key = "sasl.oauthbearer.token.endpoint.url";
    node.set(key, &format!("http://{}/", node.address(ISSUER_PORT)));
    trust_keys(node, &format!("file:{}", keys.display()));
    node.set("sasl.oauthbearer.client.credentials.client.id", "node");
    node.set(
        "sasl.oauthbearer.client.credentials.client.secret",
        "secret",
    );
    node.set(
        "listener.name.internal.sasl.enabled.mechanisms",
        "OAUTHBEARER",
    );
    node.set("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER");
    node.spawn();
    wait_reason(node, &[key, "refused"]);
    node.stop();
}

/// Makes the node resolve names by the returned file and by nothing else.
fn with_own_hosts(node: &mut Node, home: &Path) -> PathBuf {
    let [hosts, switch, script] = ["hosts", "nsswitch.conf", "serve"].map(|it| home.join(it));
    fs::write(&hosts, "").unwrap();
    fs::write(&switch, "hosts: files\n").unwrap();
    let mounts =
        format!("mount --bind {hosts:?} /etc/hosts; mount --bind {switch:?} /etc/nsswitch.conf");
    let run = format!(
        r#"exec unshare --mount sh -ec '{mounts}; exec "$@"' sh {:?} "$@""#,
        node.binary
    );
    // Write the script in a child process: a file that this process holds open while another test forks cannot be
    // executed.
    let write = r#"printf '#!/bin/sh\n%s\n' "$0" >"$1""#;
    let written = Command::new("sh")
        .args(["-c", write, &run])
        .arg(&script)
        .status();
    assert!(written.unwrap().success());
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).unwrap();
    node.binary = script.display().to_string();
    hosts
}

#[test]
#[ignore = "gate"]
fn a_node_waits_for_its_names() {
    let probe = Command::new("unshare").args(["--mount", "true"]).output();
    if !probe.is_ok_and(|it| it.status.success()) {
        return skip::unsupported(&skip::current_test(), "a private /etc/hosts needs root");
    }
    let (mut cluster, home) = (Cluster::configure(3, None, &[]), temp_dir());
    let [second, third] = [2, 3].map(|id| cluster[id].host.clone());
    let node = &mut cluster[1];
    let hosts = with_own_hosts(node, home.path());
    let own = node.host.clone();
    use_oauth(node, "issuer.test");
    let oauth = format!(",OAUTH://clients.test:{}", CLIENT_PORT + 100);
    node.set("listeners", &(node.listeners() + &oauth));
    node.set(
        "ringmain.admin.listener",
        &format!("admin.test:{ADMIN_PORT}"),
    );
    let voters = [&*own, "voter.test", &third].into_iter().zip(1..);
    let voters = voters.map(|(host, id)| format!("{id}@{host}:{CONTROLLER_PORT}"));
    let voters = voters.collect::<Vec<_>>().join(",");
    node.set("controller.quorum.voters", &voters);
    let issuer = TcpListener::bind(node.address(ISSUER_PORT)).unwrap();
    let publish = |lines: &[(&str, &str)]| {
        let lines = lines
            .iter()
            .map(|(address, name)| format!("{address} {name}.test\n"));
        fs::write(&hosts, lines.collect::<String>()).unwrap();
    };

    node.spawn();
    node.wait_log(&["WARN", JWKS]);
    publish(&[(&own, "issuer")]);
    respond(&issuer, 200, KEY_SET);
    node.wait_log(&["WARN", "`clients.test` does not resolve"]);
    // The address is reserved for documentation, and is only bound.
    publish(&[(&own, "admin"), ("192.0.2.1", "clients")]);
    wait_reason(node, &["`clients.test`", "no address of this machine"]);
    publish(&[(&own, "admin"), (&own, "clients")]);
    node.wait_log(&["WARN", "voter.test"]);
    wait_reason(node, &["quorum"]);

    publish(&[(&own, "admin"), (&own, "clients"), (&second, "voter")]);
    let script = node.binary.clone();
    for id in [2, 3] {
        cluster[id].binary.clone_from(&script);
        cluster[id].set("controller.quorum.voters", &voters);
    }
    cluster.revive();
    assert_serves(&cluster, 1);
}
