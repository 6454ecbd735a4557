//! No log level reveals what nodes exchange with an OAuth issuer.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::thread;

use crate::harness::Cluster;

const KEYS: &str = r#"{"keys":[{"kid":"a","kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
const TOKEN: &str = r#"{"access_token":"hush.hush.hush","expires_in":3600}"#;

/// Serves the keys for GET and the token for POST, until the test process ends.
fn start_issuer() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let mut first = String::new();
            let _ = BufReader::new(&socket).read_line(&mut first);
            let body = if first.starts_with("GET") {
                KEYS
            } else {
                TOKEN
            };
            let head = format!(
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}",
                body.len()
            );
            let _ = socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
            // Closing with unread input would reset the connection.
            let _ = socket.read_to_end(&mut Vec::new());
        }
    });
    url
}

#[test]
fn dependencies_log_nothing_below_info() {
    let issuer = start_issuer();
    let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
                clientId=\"node\" clientSecret=\"hush\";";
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:PLAINTEXT";
    let settings = [
        ("listener.security.protocol.map", protocols),
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.mechanism.controller.protocol", "OAUTHBEARER"),
        (
            "listener.name.controller.oauthbearer.sasl.jaas.config",
            jaas,
        ),
        ("sasl.oauthbearer.jwks.endpoint.url", &issuer),
        ("sasl.oauthbearer.token.endpoint.url", &issuer),
        ("sasl.oauthbearer.allow.unverified.issuer", "true"),
        ("sasl.oauthbearer.allow.unverified.audience", "true"),
    ];
    let mut cluster = Cluster::configure(2, None, &settings);
    for (id, filter) in [
        (1, "trace"),
        (2, "debug,ureq=trace,ureq_proto::util=trace,log=trace"),
    ] {
        cluster[id].log_filter = Some(filter);
        cluster[id].spawn();
    }
    for id in [1, 2] {
        // Each node has refused the other's token, so both were fetched.
        cluster[id].wait_log(&["DEBUG", "authentication between nodes failed"]);
    }
    for id in [1, 2] {
        let log = cluster[id].log();
        for word in ["ureq", "hush"] {
            assert!(!log.contains(word), "node {id} logged {word}:\n{log}");
        }
    }
}
