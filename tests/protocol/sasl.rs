//! SASL on the wire: what a connection may do before, during and after its log-in.

use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::support::batch::Batch;
use crate::support::calls::{create_topic, produce_ok, text};
use crate::support::wire::{Outcome, Wire};
use crate::support::{Broker, Settings};

fn start(more: &str) -> Broker {
    let config = format!(
        r#"listeners = 'SASL_PLAINTEXT://127.0.0.1:0'
        sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256'
        sasl.kerberos.min.time.before.relogin = 1000
        listener.name.sasl_plaintext.plain.sasl.jaas.config = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="alice-secret" user_bob="bob-secret";'
        ringmain.scram.initial.users = 'SCRAM-SHA-256=[name=carol,password=carol-secret]'
        {more}"#
    );
    Settings::default().config(&config).start()
}

pub fn handshake(wire: &mut Wire, version: i16, mechanism: &str) -> SaslHandshakeResponse {
    wire.call(
        version,
        &SaslHandshakeRequest::default().with_mechanism(text(mechanism)),
    )
}

fn token(user: &str, password: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into())
}

pub fn log_in(wire: &mut Wire, user: &str, password: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(wire, 1, "PLAIN").error_code, 0);
    wire.call(2, &token(user, password))
}

pub fn is_served(wire: &mut Wire) -> bool {
    let request = crate::support::wire::encode_request(9, 99, &MetadataRequest::default());
    wire.send_frame(&request).is_ok() && matches!(wire.outcome(), Outcome::Responded(_))
}

#[test]
fn before_the_log_in_only_small_handshake_requests_are_served() {
    let broker = start("");
    assert!(!is_served(&mut broker.wire()));

    let mut wire = broker.wire();
    handshake(&mut wire, 1, "PLAIN");
    assert!(!is_served(&mut wire));

    let mut wire = broker.wire();
    wire.send(2, &token("alice", "alice-secret"));
    assert_eq!(wire.outcome(), Outcome::Closed, "no handshake came first");

    let mut wire = broker.wire();
    wire.send_bytes(&100_000_u32.to_be_bytes()).unwrap();
    assert!(wire.is_closed_within(Duration::from_secs(5)));

    let mut wire = broker.wire();
    for version in [3, 0] {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("test"))
            .with_client_software_version(text("1"));
        assert_eq!(wire.call(version, &request).error_code, 0);
    }
    let response = log_in(&mut wire, "alice", "alice-secret");
    assert_eq!((response.error_code, response.session_lifetime_ms), (0, 0));
    create_topic(&mut wire, "large", 1);
    produce_ok(&mut wire, "large", 0, Batch::sized(1, 500_000).build());
    assert_eq!(
        handshake(&mut wire, 1, "PLAIN").error_code,
        34,
        "the session has no end"
    );

    let mut bare = broker.wire();
    handshake(&mut bare, 0, "PLAIN");
    bare.send_frame(b"\0bob\0bob-secret").unwrap();
    assert_eq!(bare.read_frame().unwrap().len(), 0);
    assert!(is_served(&mut bare));
}

#[test]
fn a_failed_log_in_is_delayed_counted_and_final() {
    let mut broker = start("connection.failed.authentication.delay.ms = 300");
    let (mut wire, began) = (broker.wire(), Instant::now());
    let response = log_in(&mut wire, "alice", "wrong-secret");
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert_eq!(response.error_code, 58);
    assert_eq!(
        response.error_message.unwrap().as_str(),
        "Authentication failed: Invalid username or password"
    );
    assert_eq!(wire.outcome(), Outcome::Closed);

    let mut wire = broker.wire();
    let response = handshake(&mut wire, 1, "GSSAPI");
    assert_eq!(
        (response.error_code, response.mechanisms),
        (33, vec![text("PLAIN"), text("SCRAM-SHA-256")])
    );
    assert_eq!(wire.outcome(), Outcome::Closed);

    assert_eq!(broker.metric("failed_authentications_total"), 2);
    let log = broker.stop_and_read_log();
    assert!(log.contains("alice") && !log.contains("-secret"), "{log}");
}

#[test]
#[ignore = "gate"]
fn a_session_is_renewed_by_the_same_user_or_ends() {
    let broker = start("connections.max.reauth.ms = 3000");
    let began = Instant::now();
    let [mut renewed, mut changed, mut expired] = [(); 3].map(|()| {
        let mut wire = broker.wire();
        assert_eq!(
            log_in(&mut wire, "alice", "alice-secret").session_lifetime_ms,
            3000
        );
        wire
    });
    assert_eq!(log_in(&mut changed, "bob", "bob-secret").error_code, 58);
    assert!(changed.is_closed_within(Duration::from_secs(5)));
    let idle = Duration::from_millis(3100);
    sleep(idle);
    assert!(!is_served(&mut expired));
    assert_eq!(log_in(&mut renewed, "alice", "alice-secret").error_code, 0);
    assert!(is_served(&mut renewed));

    let (busy, page) = (began.elapsed() - idle, broker.admin_get("/metrics").1);
    let sums = page.lines().filter(|it| {
        it.starts_with("ringmain_request_duration_seconds_sum") && it.contains("SaslHandshake")
    });
    let seconds = sums.map(|it| it.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    let seconds: f64 = seconds.sum();
    assert!(0.0 < seconds && seconds < busy.as_secs_f64(), "{seconds} s");
}

#[test]
fn admin_http_takes_the_listeners_users() {
    let broker = start(
        "ringmain.admin.security.listener = 'SASL_PLAINTEXT'
        authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
        super.users = 'User:alice;User:carol'",
    );
    let status = |login: &str| {
        use base64::Engine;
        let login = base64::engine::general_purpose::STANDARD.encode(login);
        let mut wire = Wire::connect(broker.ready().admin.parse().unwrap());
        let request = format!(
            "GET /v1/status HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {login}\r\n\r\n"
        );
        wire.send_bytes(request.as_bytes()).unwrap();
        let mut line = [0; 12];
        wire.read_exact(&mut line).unwrap();
        str::from_utf8(&line[9..]).unwrap().parse::<u16>().unwrap()
    };
    let logins = [
        "alice:alice-secret",
        "carol:carol-secret",
        "bob:bob-secret",
        "carol:wrong",
        "alice",
    ];
    assert_eq!(logins.map(status), [200, 200, 403, 401, 401]);
    assert_eq!(
        ["/metrics", "/healthz"].map(|path| broker.admin_get(path).0),
        [401, 200]
    );
}
