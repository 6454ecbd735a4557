//! Delegation tokens across nodes.

use kafka_protocol::ResponseError::{SaslAuthenticationFailed, UnsupportedVersion};
use kafka_protocol::messages::CreateDelegationTokenRequest;

use crate::harness::node::{CLIENT_PORT, INTERNAL_PORT, Node};
use crate::harness::security::{APP, Peers};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::support::broker_binary;
use crate::support::tokens::{SHA_512, TOKEN_AUTH, Token, scram_exchange};
use crate::support::wire::Wire;

const SECRET_KEY: &str = "delegation.token.secret.key";

fn connect(node: &Node) -> Wire {
    Wire::connect(node.address(CLIENT_PORT))
}

fn log_in(node: &Node, token: &Token) -> i16 {
    token.log_in(&mut connect(node), SHA_512).error_code
}

#[test]
#[ignore = "gate"]
fn a_token_holds_on_every_broker_with_the_secret() {
    let interval = ("delegation.token.expiry.check.interval.ms", "200");
    let mut cluster = Cluster::configure(3, None, &[interval]);
    cluster.secure(Peers::TlsAndScram);
    for id in 1..=3 {
        cluster[id].set(SECRET_KEY, "first");
    }
    cluster.revive();
    cluster.wait_healthy();
    let [kept, revoked, missed] = [(); 3].map(|()| Token::create(&mut cluster[1].wire_as(APP)));
    assert_eq!(
        cluster[2]
            .wire_as(APP)
            .call(2, &missed.renewal(-1))
            .error_code,
        0
    );
    wait_equal("the log-in", 0, || log_in(&cluster[3], &missed));

    let mut session = revoked.session(connect(&cluster[3]));
    assert_eq!(
        cluster[2]
            .wire_as(APP)
            .call(2, &revoked.expiry(-1))
            .error_code,
        0
    );
    assert!(session.is_closed_within(TIMEOUT));

    // The node is down during a revocation, and returns with another secret, and then with the right one.
    cluster[3].kill();
    wait_until("the revocation", || {
        let mut wire = cluster[1].wire_as(APP);
        wire.call(2, &missed.expiry(-1));
        !missed.is_listed(&mut wire)
    });
    cluster[3].start();
    let failed = SaslAuthenticationFailed.code();
    let results = [&kept, &revoked, &missed].map(|it| log_in(&cluster[3], it));
    assert_eq!(results, [0, failed, failed]);

    cluster[3].stop();
    cluster[3].set(SECRET_KEY, "second");
    cluster[3].start();
    cluster[3].wait_log(&[SECRET_KEY, "differs from their issuer's"]);
    assert_eq!(log_in(&cluster[3], &kept), failed);
    cluster[3].wait_log(&["log-in failed", "issued with another"]);
}

/// Node 1 is a broker with the secret, and with SASL on both listeners. Node 2 is a controller without either.
fn with_dedicated_controller() -> Cluster {
    let interval = ("delegation.token.expiry.check.interval.ms", "200");
    let mut cluster = Cluster::configure(2, None, &[interval]);
    cluster.dedicate_controllers(1);
    let protocols = "CONTROLLER:PLAINTEXT,INTERNAL:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT";
    let users = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="app" password="app-secret" user_app="app-secret";"#;
    for (key, value) in [
        ("listener.security.protocol.map", protocols),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.internal.plain.sasl.jaas.config", users),
        ("listener.name.plaintext.plain.sasl.jaas.config", users),
        (SECRET_KEY, "first"),
    ] {
        cluster[1].set(key, value);
    }
    cluster.revive();
    cluster
}

#[test]
#[ignore = "gate"]
fn a_token_cannot_log_in_as_a_node() {
    let cluster = with_dedicated_controller();
    let token = Token::create(&mut cluster[1].wire_as(APP));
    let internal = || Wire::connect(cluster[1].address(INTERNAL_PORT));
    token.session(internal());

    let message = |kind: u8, text: &str| {
        [
            &[kind][..],
            &(text.len() as u16).to_be_bytes(),
            text.as_bytes(),
        ]
        .concat()
    };
    let mut wire = internal();
    wire.send_bytes(b"\xF2RMP\0\x01\0\x05").unwrap();
    wire.read_exact(&mut [0; 8]).unwrap();
    wire.send_bytes(&message(b'M', SHA_512)).unwrap();
    let mut last = Vec::new();
    let accepted = scram_exchange(SHA_512, &token.id, &token.password(), TOKEN_AUTH, |text| {
        wire.send_bytes(&message(b'T', &text)).unwrap();
        let mut head = [0; 3];
        wire.read_exact(&mut head).unwrap();
        last = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        wire.read_exact(&mut last).unwrap();
        (head[0] == b'T').then(|| last.clone())
    });
    assert_eq!(accepted, None);
    assert_eq!(last, b"a node cannot log in with a delegation token");
}

#[test]
#[ignore = "gate"]
fn a_dedicated_controller_removes_expired_tokens_without_the_secret() {
    let cluster = with_dedicated_controller();
    let mut wire = cluster[1].wire_as(APP);
    let request = CreateDelegationTokenRequest::default().with_max_lifetime_ms(1);
    let token = Token::create_by(&mut wire, &request);
    wait_until("the token is removed", || !token.is_listed(&mut wire));
    cluster[2].wait_log(&["removed expired delegation tokens"]);
    assert!(!cluster[2].log().contains(SECRET_KEY));
}

#[test]
#[ignore = "long: upgrade"] // It needs the released binary.
fn tokens_are_refused_only_while_a_node_runs_a_release_without_them() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(Peers::TlsAndScram);
    cluster[1].set(SECRET_KEY, "first");
    cluster[3].binary =
        std::env::var("RINGMAIN_RELEASED_BINARY").expect("RINGMAIN_RELEASED_BINARY");
    cluster.revive();
    cluster.wait_healthy();
    let create = |node: &Node| {
        let request = CreateDelegationTokenRequest::default();
        node.wire_as(APP).call(3, &request).error_code
    };
    // Tokens came with 0.4.0.
    let version = std::process::Command::new(&cluster[3].binary)
        .arg("--version")
        .output();
    if !version.unwrap().stdout.starts_with(b"ringmain 0.3.") {
        return wait_equal("the creation", 0, || create(&cluster[1]));
    }
    assert_eq!(create(&cluster[1]), UnsupportedVersion.code());
    let describe = kafka_protocol::messages::DescribeDelegationTokenRequest::default();
    let described = cluster[1].wire_as(APP).call(3, &describe);
    assert_eq!(described.error_code, UnsupportedVersion.code());
    cluster[1].wait_log(&["metadata level 3", "upgrade all nodes"]);
    cluster[3].stop();
    cluster[3].binary = broker_binary();
    cluster[3].start();
    wait_equal("the creation", 0, || create(&cluster[1]));
    cluster[3].wait_log(&[SECRET_KEY, "is not set"]);
}
