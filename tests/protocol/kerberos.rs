//! What Kerberos does without a KDC. `tests/interop/run-kerberos` has real tickets.

use std::path::Path;
use std::process::Command;

use kafka_protocol::messages::SaslAuthenticateRequest;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::sasl::{handshake, is_served, log_in};
use crate::support::wire::Outcome;
use crate::support::{Settings, run_to_end, temp_dir};

/// In MIT's format 2, with one AES-256 key of `kafka/localhost@TEST`.
fn keytab() -> Vec<u8> {
    let counted = |it: &[u8]| [&(it.len() as u16).to_be_bytes(), it].concat();
    let name = [&b"TEST"[..], b"kafka", b"localhost"].map(counted).concat();
    let (name_type, time, version, key_type) = ([0, 0, 0, 1], [0; 4], [1], [0, 18]);
    let key = counted(&[7; 32]);
    let entry = [
        &[0, 2][..],
        &name,
        &name_type,
        &time,
        &version,
        &key_type,
        &key,
    ]
    .concat();
    [&[5, 2][..], &(entry.len() as u32).to_be_bytes(), &entry].concat()
}

/// The libraries in `folder` come first.
fn settings(folder: &Path, mechanisms: &str, principal: &str) -> Settings {
    std::fs::write(folder.join("keytab"), keytab()).unwrap();
    let krb5_config = "[libdefaults]\ndefault_realm = TEST\n";
    std::fs::write(folder.join("krb5.conf"), krb5_config).unwrap();
    let folder = folder.display();
    let config = format!(
        r#"listeners = 'SASL_PLAINTEXT://127.0.0.1:0'
        sasl.enabled.mechanisms = '{mechanisms}'
        connection.failed.authentication.delay.ms = 0
        listener.name.sasl_plaintext.gssapi.sasl.jaas.config = 'com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="{folder}/keytab" principal="{principal}";'
        listener.name.sasl_plaintext.plain.sasl.jaas.config = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="alice-secret";'"#
    );
    Settings::default().config(&config).wrapper(&[
        "env",
        &format!("KRB5_CONFIG={folder}/krb5.conf"),
        &format!("LD_LIBRARY_PATH={folder}"),
    ])
}

/// The exit code and the errors of `serve --check`.
fn check(settings: &Settings, folder: &Path) -> (Option<i32>, String) {
    let mut command = settings.command(&folder.join("data"));
    command.arg("--check");
    let ended = run_to_end(command);
    (ended.code, ended.stderr)
}

#[test]
fn only_a_listener_with_kerberos_needs_the_library() {
    let home = temp_dir();
    std::fs::write(home.path().join("libgssapi_krb5.so.2"), "").unwrap();
    let with = settings(home.path(), "PLAIN,GSSAPI", "kafka/localhost");
    let ended = with.run_to_end(&home.path().join("data"));
    assert_eq!(ended.code, Some(2), "{ended:?}");
    let advice = "install the package libgssapi-krb5-2";
    assert!(ended.stderr.contains(advice), "{ended:?}");
    assert!(check(&with, home.path()).1.contains(advice));

    let broker = settings(home.path(), "PLAIN", "kafka/localhost").start();
    let response = log_in(&mut broker.wire(), "alice", "alice-secret");
    assert_eq!(response.error_code, 0);
}

#[test]
#[ignore = "gate"]
fn the_check_reads_the_keytab() {
    let home = temp_dir();
    let (folder, path) = (home.path(), home.path().join("keytab"));
    let refusal = |settings: &Settings| {
        let (code, errors) = check(settings, folder);
        assert_eq!(code, Some(2), "{errors}");
        errors
    };
    let errors = refusal(&settings(folder, "GSSAPI", "kafka/other"));
    assert!(errors.contains("has no key of kafka/other"), "{errors}");

    let settings = settings(folder, "GSSAPI", "kafka/localhost");
    assert_eq!(check(&settings, folder).0, Some(0));
    for damaged in [&keytab()[..30], b"", b"no keytab"] {
        std::fs::write(&path, damaged).unwrap();
        assert!(refusal(&settings).contains("has no key of"));
    }
    std::fs::remove_file(&path).unwrap();
    assert!(refusal(&settings).contains("cannot be read: No such file"));
    let pipe = rustix::fs::FileType::Fifo;
    rustix::fs::mknodat(rustix::fs::CWD, &path, pipe, 0o600.into(), 0).unwrap();
    assert!(refusal(&settings).contains("not a regular file"));
    std::fs::remove_file(folder.join("krb5.conf")).unwrap();
    assert!(refusal(&settings).contains("no krb5.conf with a default_realm"));
}

#[test]
#[ignore = "gate"]
fn tokens_that_are_no_tickets_are_refused() {
    let home = temp_dir();
    let broker = settings(home.path(), "GSSAPI,PLAIN", "kafka/localhost").start();
    let framed = |mechanism: &[u8], body: &[u8]| {
        let length = (2 + mechanism.len() + body.len()) as u8;
        [&[0x60, length, 6, mechanism.len() as u8], mechanism, body].concat()
    };
    let (kerberos, spnego) = (
        b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02",
        b"\x2b\x06\x01\x05\x05\x02",
    );
    let mut tokens = vec![
        Vec::new(),
        b"NTLMSSP\0\x01\0\0\0".to_vec(),
        framed(spnego, b"\xa0\x00"),
        framed(kerberos, b""),
        framed(kerberos, b"\x02\x00"),
        vec![0x6e; 60_000],
    ];
    let mut random = StdRng::seed_from_u64(1);
    for length in 0..40 {
        let tail = (0..length).map(|_| random.random::<u8>());
        let body: Vec<u8> = [1, 0, 0x6e, length].into_iter().chain(tail).collect();
        tokens.push(framed(kerberos, &body));
    }
    for token in &tokens {
        let mut wire = broker.wire();
        assert_eq!(handshake(&mut wire, 1, "GSSAPI").error_code, 0);
        let request = SaslAuthenticateRequest::default().with_auth_bytes(token.clone().into());
        let response = wire.call(2, &request);
        assert_eq!(
            (response.error_code, response.error_message.as_deref()),
            (
                58,
                Some(
                    "Authentication failed during authentication due to invalid credentials with SASL mechanism GSSAPI"
                )
            ),
            "{token:.20?}"
        );
        assert!(!is_served(&mut wire));

        let mut bare = broker.wire();
        handshake(&mut bare, 0, "GSSAPI");
        bare.send_frame(token).unwrap();
        assert_eq!(bare.outcome(), Outcome::Closed);
    }
    let failures = broker.metric("failed_authentications_total");
    assert_eq!(failures, 2 * tokens.len() as u64);
    let mut wire = broker.wire();
    assert_eq!(log_in(&mut wire, "alice", "alice-secret").error_code, 0);
}

#[test]
#[ignore = "gate"]
fn each_refusal_over_http_offers_negotiate() {
    let home = temp_dir();
    let broker = settings(home.path(), "GSSAPI,PLAIN", "kafka/localhost").start();
    for path in ["/v1/events", "/v1/topics"] {
        let url = format!("http://{}{path}", broker.ready().admin);
        let mut curl = Command::new("curl");
        let output = curl.args(["-si", "--noproxy", "*", &url]).output().unwrap();
        let response = String::from_utf8(output.stdout).unwrap();
        assert!(response.starts_with("HTTP/1.1 401"), "{response}");
        assert!(
            response.contains("www-authenticate: Negotiate\r\n"),
            "{response}"
        );
    }
}

/// A thread that is still inside the library would abort the process.
#[test]
#[ignore = "gate"]
fn the_librarys_destructors_do_not_run_at_exit() {
    let home = temp_dir();
    let mut command =
        settings(home.path(), "GSSAPI", "kafka/localhost").command(&home.path().join("data"));
    let output = command
        .arg("--check")
        .env("LD_DEBUG", "files")
        .output()
        .unwrap();
    assert_eq!(output.stdout, b"the configuration is valid\n");
    assert!(output.status.success());
    let trace = String::from_utf8_lossy(&output.stderr);
    let has = |call: &str| (trace.lines()).any(|it| it.contains(call) && it.contains("libkrb5"));
    assert!(has("calling init") && !has("calling fini"), "{trace}");
}
