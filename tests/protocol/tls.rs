//! TLS on a client listener and on admin HTTP.

use std::fs;
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use kafka_protocol::messages::ApiVersionsRequest;
use rustls::version::{TLS12, TLS13};

use crate::support::batch::Batch;
use crate::support::calls::{alter_brokers, create_topic, fetch_all, produce_ok, produce_request};
use crate::support::certificates::Authority;
use crate::support::wire::{Outcome, Wire, encode_request};
use crate::support::{Broker, Settings, eventually, temp_dir, wait_until};

pub fn settings(authority: &Authority, more: &str) -> Settings {
    Settings::default().config(&format!(
        "listeners = 'SSL://127.0.0.1:0'
        ssl.keystore.type = 'PEM'
        ssl.keystore.location = '{}'
        ssl.truststore.type = 'PEM'
        ssl.truststore.location = '{}'
        {more}",
        authority.keystore("broker", &[]).display(),
        authority.truststore().display()
    ))
}

fn is_served(mut wire: Wire) -> bool {
    let request = encode_request(0, 1, &ApiVersionsRequest::default());
    wire.send_frame(&request).is_ok() && matches!(wire.outcome(), Outcome::Responded(_))
}

#[test]
#[ignore = "gate"]
fn records_of_all_sizes_pass_in_both_versions_from_memory_and_from_files() {
    let authority = Authority::create();
    let mut broker = settings(&authority, "").start();
    let connect =
        |broker: &Broker, version| broker.wire().with_tls(authority.client(version, None));
    create_topic(&mut connect(&broker, &TLS13), "sizes", 1);
    // Sizes around those of a TLS record, the shared read buffer and a chunk.
    let sizes = [1, 16_300, 16_384, 33_000, 262_144, 280_000, 1_000_000];
    for version in [&TLS12, &TLS13] {
        let mut wire = connect(&broker, version);
        let request = |bytes| produce_request("sizes", 0, -1, Batch::sized(1, bytes).build());
        let sent = sizes.map(|bytes| wire.send(9, &request(bytes)));
        for id in sent {
            let response = wire.receive::<kafka_protocol::messages::ProduceRequest>(9, id);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    for version in [&TLS12, &TLS13] {
        let fetched = fetch_all(&mut connect(&broker, version), "sizes", 0, 0);
        let lengths: Vec<_> = fetched.iter().map(|it| it.values()[0].len()).collect();
        assert_eq!(lengths, [sizes, sizes].concat());
        broker.restart();
    }
}

#[test]
fn the_last_byte_of_a_large_request_may_come_alone() {
    let authority = Authority::create();
    let broker = settings(&authority, "").start();
    let mut wire = broker.wire().with_tls(authority.client(&TLS13, None));
    create_topic(&mut wire, "slow", 1);
    let request = encode_request(
        9,
        7,
        &produce_request("slow", 0, -1, Batch::sized(1, 600_000).build()),
    );
    let frame = [&(request.len() as u32).to_be_bytes()[..], &request].concat();
    for part in [
        0..5,
        5..300_000,
        300_000..frame.len() - 1,
        frame.len() - 1..frame.len(),
    ] {
        wire.send_bytes(&frame[part]).unwrap();
        std::thread::sleep(Duration::from_millis(30));
    }
    wire.read_frame().unwrap();
    assert_eq!(
        produce_ok(&mut wire, "slow", 0, Batch::of(&["next"]).build()),
        1
    );
}

#[test]
fn only_trusted_certificates_get_in_and_admin_http_obeys_the_same_rules() {
    let (authority, stranger) = (Authority::create(), Authority::create());
    let more = "ssl.client.auth = 'required'
        ssl.principal.mapping.rules = 'RULE:^CN=(.*)$/$1/U'
        authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
        super.users = 'User:ADMIN'
        ringmain.admin.security.listener = 'SSL'";
    let broker = settings(&authority, more).start();
    let client =
        |issuer: &Authority, name| authority.client(&TLS13, Some(&issuer.keystore(name, &[])));
    assert!(is_served(
        broker.wire().with_tls(client(&authority, "admin"))
    ));
    assert!(!is_served(
        broker.wire().with_tls(client(&stranger, "admin"))
    ));
    assert!(!is_served(
        broker.wire().with_tls(authority.client(&TLS12, None))
    ));
    let mut plain = broker.wire();
    plain.send(0, &ApiVersionsRequest::default());
    assert!(
        plain.read_exact(&mut [0; 8]).is_err(),
        "at most an alert of 7 bytes"
    );

    let status = |config, path: &str| {
        let mut wire = Wire::connect(broker.ready().admin.parse().unwrap()).with_tls(config);
        let mut line = [0; 12];
        wire.send_bytes(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())
            .ok()?;
        wire.read_exact(&mut line).ok()?;
        str::from_utf8(&line[9..]).unwrap().parse::<u16>().ok()
    };
    assert_eq!(status(client(&authority, "admin"), "/metrics"), Some(200));
    assert_eq!(status(client(&authority, "app"), "/metrics"), Some(403));
    assert_eq!(status(client(&authority, "app"), "/v1/status"), Some(403));
    assert_eq!(status(client(&authority, "app"), "/readyz"), Some(200));
    assert_eq!(status(client(&stranger, "admin"), "/readyz"), None);
    wait_until("the denial is in the audit log", || {
        broker.stderr().contains("User:APP")
    });
}

#[test]
#[ignore = "gate"]
fn certificates_are_replaced_while_connections_stay_and_a_bad_one_changes_nothing() {
    let authority = Authority::create();
    let broker = settings(&authority, "").start();
    let connect = || {
        let mut wire = broker.wire().with_tls(authority.client(&TLS13, None));
        wire.call(0, &ApiVersionsRequest::default());
        wire
    };
    let time_limit = Duration::from_secs(20);
    let mut first = connect();
    fs::write(authority.directory().join("broker.pem"), "half written").unwrap();
    eventually("a warning", time_limit, || {
        broker
            .stderr()
            .contains("keeping the previous certificates")
    });
    assert_eq!(connect().certificate(), first.certificate());
    authority.keystore("broker", &[]);
    eventually("the file's new certificate", time_limit, || {
        connect().certificate() != first.certificate()
    });

    let (second, key) = (
        connect().certificate(),
        "listener.name.ssl.ssl.keystore.location",
    );
    assert_eq!(alter_brokers(&mut first, &["1"], key, "/nowhere.pem"), [42]);
    let path = authority.keystore("other", &[]);
    assert_eq!(
        alter_brokers(&mut first, &["1"], key, path.to_str().unwrap()),
        [0]
    );
    eventually("the altered certificate", time_limit, || {
        connect().certificate() != second
    });
}

#[test]
fn bad_settings_keep_the_broker_from_starting() {
    let authority = Authority::create();
    let read = |name| fs::read_to_string(authority.keystore(name, &[])).unwrap();
    let (a, b, marker) = (read("a"), read("b"), "-----BEGIN CERTIFICATE");
    let mixed = authority.directory().join("mixed.pem");
    fs::write(
        &mixed,
        [&a[..a.find(marker).unwrap()], &b[b.find(marker).unwrap()..]].concat(),
    )
    .unwrap();
    let keystore = "listener.name.ssl.ssl.keystore.location";
    for (line, expected) in [
        (format!("{keystore} = '/nowhere.pem'"), "/nowhere.pem"),
        (format!("{keystore} = '{}'", mixed.display()), "match"),
        (
            "authorizer.class.name = 'com.example.Authorizer'".to_owned(),
            "StandardAuthorizer",
        ),
    ] {
        let ended = settings(&authority, &line).run_to_end(&temp_dir().path().join("data"));
        assert_eq!((ended.code, &*ended.stdout), (Some(2), ""), "{ended:?}");
        assert!(ended.stderr.contains(expected), "{ended:?}");
    }
}

#[test]
#[ignore = "gate"]
fn openssl_logs_in_with_ordinary_certificates_and_a_refusal_names_the_property() {
    let chains = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/security/tls/fixtures/chains"
    );
    let broker = Settings::default()
        .config(&format!(
            "listeners = 'SSL://127.0.0.1:0'
            ssl.keystore.location = '{chains}/accepted/p521-key.pem'
            ssl.truststore.location = '{chains}/roots.pem'
            ssl.client.auth = 'required'"
        ))
        .start();
    let logs_in = |name: &str| {
        let (store, roots) = (
            format!("{chains}/{name}.pem"),
            format!("{chains}/roots.pem"),
        );
        let mut client = Command::new("openssl")
            .args([
                "s_client",
                "-quiet",
                "-verify_return_error",
                "-CAfile",
                &roots,
            ])
            .args(["-cert", &store, "-cert_chain", &store])
            .args(["-connect", &broker.address().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the openssl command is installed");
        let request = encode_request(0, 1, &ApiVersionsRequest::default());
        let frame = [&(request.len() as u32).to_be_bytes()[..], &request[..]].concat();
        let is_answered = client.stdin.take().unwrap().write_all(&frame).is_ok()
            && client
                .stdout
                .take()
                .unwrap()
                .read_exact(&mut [0; 8])
                .is_ok();
        client.kill().unwrap();
        client.wait().unwrap();
        is_answered
    };
    for name in [
        "ecdsa-sha512",
        "pss-default-salt",
        "pss-key",
        "critical-policies",
        "any-usage",
        "within-constraints",
    ] {
        assert!(logs_in(&format!("accepted/{name}")), "{name}");
    }
    for (name, reason) in [
        ("encryption-only", "lacks the key usage digitalSignature"),
        ("other-uri", "outside the name constraints"),
        ("forged-pss", "BadSignature"),
    ] {
        assert!(!logs_in(&format!("refused/{name}")), "{name}");
        eventually(reason, Duration::from_secs(20), || {
            broker.stderr().contains(reason)
        });
    }
}
