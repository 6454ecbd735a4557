//! An external registry, and which credentials it gets.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};

use super::{ORDER, assert_fails};
use crate::runner::{command, finish, run};
use crate::support::calls::create_topic;
use crate::support::{Broker, reserve_port, temp_dir};

/// `app:app-secret`
const BASIC: &str = "Basic YXBwOmFwcC1zZWNyZXQ=";
const SASL: &str = "sasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=app-secret";

/// Responds as an older Confluent does: without `guid` and `schemaType`, and with fewer routes.
struct Mock {
    url: String,
    authorizations: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    fn start(realm: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let authorizations = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&authorizations);
        thread::spawn(move || {
            listener
                .incoming()
                .for_each(|it| serve(&it.unwrap(), realm, &seen))
        });
        Self {
            url,
            authorizations,
        }
    }
}

fn serve(mut stream: &TcpStream, realm: &str, seen: &Mutex<Vec<String>>) {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|it| !it.is_empty()).collect();
    let header = |name: &str| {
        let mut pairs = head.iter().filter_map(|it| it.split_once(": "));
        pairs
            .find(|it| it.0.eq_ignore_ascii_case(name))
            .map(|it| it.1)
    };
    let mut body = vec![0; header("content-length").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    seen.lock()
        .unwrap()
        .extend(header("authorization").map(str::to_owned));
    let words: Vec<&str> = head[0].split([' ', '?']).collect();
    let (status, body) = match header("authorization") {
        Some(BASIC | "Bearer token-secret") => respond(words[0], words[1]),
        _ => (401, json!({"error_code": 401, "message": "Unauthorized"})),
    };
    let body = body.to_string();
    let head = format!("WWW-Authenticate: Basic realm=\"{realm}\"\r\nConnection: close");
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status} X\r\n{head}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
}

fn respond(method: &str, path: &str) -> (u16, Value) {
    let body = match (method, path) {
        ("GET", "/subjects") => json!(["t-value"]),
        ("GET", "/config") => json!({"compatibilityLevel": "FULL"}),
        ("GET", "/schemas/ids/21") => json!({"schema": ORDER}),
        ("GET", "/subjects/t-value/versions/latest") | ("POST", "/subjects/t-value") => {
            json!({"subject": "t-value", "version": 3, "id": 21, "schema": ORDER})
        }
        ("POST", "/subjects/t-value/versions") => json!({"id": 21}),
        ("POST", "/compatibility/subjects/t-value/versions/latest") => {
            json!({"is_compatible": false})
        }
        _ => {
            return (
                404,
                json!({"error_code": 404, "message": "HTTP 404 Not Found"}),
            );
        }
    };
    (200, body)
}

#[test]
fn an_older_registry_that_demands_a_log_in_serves_every_command() {
    let (broker, mock, dir) = (Broker::start(), Mock::start("Theirs"), temp_dir());
    create_topic(&mut broker.wire(), "t", 1);
    let file = dir.path().join("client.properties");
    let with = |properties: &str, line: &str, input: &str| {
        fs::write(
            &file,
            format!("schema.registry.url={}\n{properties}", mock.url),
        )
        .unwrap();
        let options = ["--command-config", file.to_str().unwrap()];
        let words: Vec<&str> = line.split(' ').chain(options).collect();
        run(&broker.bootstrap(), &words, input.as_bytes())
    };
    let login = "basic.auth.user.info=app:app-secret";
    with(login, "produce t --registry", "{\"id\":7}").ok();
    for (properties, code, advice) in [
        ("", 1, "with basic.auth.user.info=USER:PASSWORD"),
        (
            "basic.auth.user.info=app:old-secret",
            1,
            "check basic.auth.user.info",
        ),
        ("basic.auth.user.info=app-secret", 2, "as USER:PASSWORD"),
        (
            "schema.registry.ssl.key.pasword=a-secret",
            2,
            "did you mean",
        ),
    ] {
        let refused = assert_fails(with(properties, "consume t --registry", ""), code, advice);
        assert_eq!(refused.stdout, b"");
    }
    let in_url = format!(
        "schema list --registry {}",
        mock.url.replace("//", "//app:app-secret@")
    );
    assert_fails(
        with("", &in_url, ""),
        2,
        "basic.auth.user.info=USER:PASSWORD",
    );
    for properties in [
        login,
        &format!("schema.registry.{login}"),
        "bearer.auth.token=token-secret",
    ] {
        assert_eq!(
            with(properties, "consume t --registry", "").ok().text(),
            "{\"id\":7}\n"
        );
    }
    // The file's URL alone changes nothing.
    assert_eq!(
        with(login, "consume t", "").ok().stdout,
        b"\0\0\0\0\x15\x0e\n"
    );
    assert_eq!(
        with(login, "schema list --json", "").ok().json(),
        json!([{"subject": "t-value", "type": "AVRO", "version": 3, "id": 21, "compatibility": "FULL"}])
    );
    assert_eq!(
        with(login, "schema show --id 21 --json", "").ok().json()["id"],
        21
    );
    let registered = with(login, "schema register t-value --type avro --json", ORDER);
    assert_eq!(registered.ok().json()["version"], 3);
    assert_fails(
        with(login, "schema check t-value --type avro", ORDER),
        1,
        "incompatible",
    );
}

#[test]
fn the_clusters_password_goes_only_where_it_belongs() {
    let dir = temp_dir();
    let file = dir.path().join("client.properties");
    let inherit = "basic.auth.credentials.source=SASL_INHERIT";
    for (realm, protocol, extra, refusal) in [
        ("Ringmain", "SASL_PLAINTEXT", "", Some(inherit)),
        ("Theirs", "SASL_PLAINTEXT", inherit, None),
        (
            "Theirs",
            "SASL_PLAINTEXT",
            "",
            Some("add basic.auth.user.info"),
        ),
        ("Ringmain", "SASL_SSL", "", Some("not sent over plain HTTP")),
        (
            "Theirs",
            "SASL_SSL",
            inherit,
            Some("not sent over plain HTTP"),
        ),
        (
            "Theirs",
            "SASL_SSL",
            "basic.auth.user.info=app:app-secret",
            None,
        ),
    ] {
        let mock = Mock::start(realm);
        fs::write(
            &file,
            format!("security.protocol={protocol}\n{SASL}\n{extra}"),
        )
        .unwrap();
        let file = file.to_str().unwrap();
        let ended = run(
            "",
            &[
                "schema",
                "config",
                "--registry",
                &mock.url,
                "--command-config",
                file,
            ],
            b"",
        );
        let seen = mock.authorizations.lock().unwrap().len();
        assert_eq!(
            seen,
            usize::from(refusal.is_none()),
            "{realm} {protocol} {extra}"
        );
        match refusal {
            Some(advice) => assert_fails(ended, 1, advice),
            None => ended.ok(),
        };
    }
}

/// Linux connects 0.0.0.0 to this machine, but the command treats it as another host.
#[test]
fn credentials_go_unencrypted_to_another_host_only_with_consent() {
    let dir = temp_dir();
    let file = dir.path().join("client.properties");
    let inherit = "basic.auth.credentials.source=SASL_INHERIT";
    let consent = "ringmain.plaintext.credentials=true";
    let former_consent = "ringmain.http.plaintext.credentials=true";
    let own = "basic.auth.user.info=app:app-secret";
    let (registry, admin) = (
        "schema config --registry",
        "cluster status --can-stop 1 --admin",
    );
    for (line, server, extra, is_sent) in [
        (admin, "127.0.0.1", "", true),
        (admin, "0.0.0.0", "", false),
        (admin, "http://0.0.0.0", "", false),
        (admin, "0.0.0.0", consent, true),
        (admin, "0.0.0.0", former_consent, true),
        (registry, "http://0.0.0.0", "", false),
        (registry, "http://0.0.0.0", consent, false),
        (registry, "http://0.0.0.0", inherit, false),
        (registry, "0.0.0.0", &format!("{inherit}\n{consent}"), true),
        (registry, "0.0.0.0", own, false),
        (registry, "http://0.0.0.0", own, false),
        (registry, "http://127.0.0.1", own, true),
        (
            registry,
            "http://0.0.0.0",
            &format!("{own}\n{consent}"),
            true,
        ),
    ] {
        let mock = Mock::start("Ringmain");
        let properties = format!("security.protocol=SASL_PLAINTEXT\n{SASL}\n{extra}");
        fs::write(&file, properties).unwrap();
        let address = mock.url.replace("http://127.0.0.1", server);
        let options = [&address, "--command-config", file.to_str().unwrap()];
        let words: Vec<&str> = line.split(' ').chain(options).collect();
        let ended = run("0.0.0.0:9092", &words, b"");
        let row = format!("{line} {server} {extra}: {}", ended.stderr);
        let seen = mock.authorizations.lock().unwrap();
        assert_eq!(!seen.is_empty(), is_sent, "{row}");
        let advice = if extra == consent { inherit } else { consent };
        assert!(is_sent || ended.stderr.contains(advice), "{row}");
    }
}

#[test]
fn a_proxy_in_the_environment_captures_no_request_to_a_node() {
    let (broker, mock) = (Broker::start(), Mock::start("Theirs"));
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let (_port, closed) = reserve_port();
    for (line, expected) in [
        (
            format!("cluster status --admin {}", broker.ready().admin),
            "",
        ),
        (
            format!("schema list --registry {}", mock.url),
            "cannot log in",
        ),
        (
            format!("schema list --registry https://{closed}"),
            "no response",
        ),
    ] {
        let words: Vec<&str> = line.split(' ').chain(["--timeout", "3"]).collect();
        let mut command = command(&broker.bootstrap(), &words);
        command.envs(["HTTPS_PROXY", "http_proxy", "ALL_PROXY"].map(|it| (it, &url)));
        command.env_remove("NO_PROXY").env_remove("no_proxy");
        let ended = finish(command, b"");
        assert!(proxy.accept().is_err(), "{line}");
        assert!(ended.stderr.contains(expected), "{line}: {}", ended.stderr);
        assert_eq!(ended.code == Some(0), expected.is_empty(), "{line}");
    }
}
