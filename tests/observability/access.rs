//! The console's access control: Host and Origin, loopback, log-ins, ACLs and certificates.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::{Value, json};

use crate::harness::network::Network;
use crate::harness::security::{ADMIN, APP, Operation, PeerListener, Peers, Resource, password};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::http::Http;
use crate::support::calls::{create_topic, describe_topic};
use crate::support::certificates::Authority;
use crate::support::{Broker, Settings, skip};

const EXPORT: &str = "/v1/topics/orders/records/export";
const RECORDS: &str = "/v1/topics/orders/records";
const AUTHORIZER: &str =
    "authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";

fn first_record() -> Value {
    json!({"records": [{"partition": 0, "offset": 0}]})
}

fn record() -> Value {
    json!({"key": null, "value": "hello"})
}

fn through_proxy(http: &Http) -> Http {
    http.with("x-forwarded-for", "127.0.0.1")
}

fn topic_names(http: &Http) -> Vec<String> {
    let page = http.get("/v1/topics").ok();
    let items = page["items"].as_array().unwrap().iter();
    items
        .map(|it| it["name"].as_str().unwrap().to_owned())
        .collect()
}

#[track_caller]
fn assert_mentions(text: &Value, words: &str) {
    assert!(text.as_str().is_some_and(|it| it.contains(words)), "{text}");
}

fn connect(broker: &Broker) -> TcpStream {
    let socket = TcpStream::connect(&broker.ready().admin).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// The whole response to a request with these further header lines.
fn exchange(mut stream: impl Read + Write, line: &str, headers: &str, body: &str) -> String {
    let request = format!(
        "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn connect_tls(broker: &Broker, config: Arc<ClientConfig>) -> impl Read + Write {
    let connection = ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
    StreamOwned::new(connection, connect(broker))
}

#[track_caller]
fn assert_response(response: &str, status: u16, words: &str) {
    let has_status = response.starts_with(&format!("HTTP/1.1 {status} "));
    assert!(has_status && response.contains(words), "{response}");
}

#[test]
fn without_authentication_other_sites_get_nothing_and_other_hosts_no_records() {
    let broker = Settings::default().start();
    create_topic(&mut broker.wire(), "orders", 1);
    let http = Http::of_broker(&broker);
    the_page_is_served_with_its_policy(&http);
    other_sites_are_refused(&http);
    assert_eq!(describe_topic(&mut broker.wire(), "orders").error_code, 0);
    bad_requests_get_json_errors(&broker);

    assert_eq!(http.post(RECORDS, record()).ok()["offset"], 0);
    assert_eq!(http.get("/v1/session").ok()["restricted"], Value::Null);
    let remote = through_proxy(&http);
    assert_eq!(topic_names(&remote), ["orders"]);
    for refused in [
        remote.get(RECORDS),
        remote.post(RECORDS, record()),
        remote.delete("/v1/topics/orders"),
        remote.delete(RECORDS),
        remote.post(EXPORT, first_record()),
        http.with("forwarded", "for=127.0.0.1").get(RECORDS),
    ] {
        assert_mentions(
            &refused.error(403)["message"],
            "ringmain.console.allow.remote",
        );
    }
    assert_mentions(
        &remote.get("/v1/session").ok()["restricted"],
        "allow.remote",
    );
    assert_eq!(http.get(RECORDS).ok()["scanned"], 1);
}

#[test]
fn connections_are_not_kept_alive_while_all_request_slots_are_taken() {
    let broker = Settings::default().start();
    let mut sockets = Vec::new();
    wait_until("a response that ends its connection", || {
        (0..128).any(|_| {
            let mut socket = connect(&broker);
            socket
                .write_all(b"GET /v1/session HTTP/1.1\r\nHost: localhost\r\n\r\n")
                .unwrap();
            let mut response = [0; 4096];
            let count = socket.read(&mut response).unwrap();
            sockets.push(socket);
            String::from_utf8_lossy(&response[..count]).contains("connection: close")
        })
    });
    assert!(sockets.len() >= 128, "{}", sockets.len());
    assert_eq!(broker.admin_get("/v1/status").0, 200);
}

#[test]
#[ignore = "gate, release"]
fn a_throttled_or_waiting_reader_blocks_no_other_request() {
    let broker = Settings::default().start();
    create_topic(&mut broker.wire(), "orders", 1);
    let http = Http::of_broker(&broker);
    std::thread::scope(|scope| {
        let follow = || http.get(&format!("{RECORDS}?from=end&wait_ms=5000")).status;
        let (ended, statuses) = std::sync::mpsc::channel();
        for _ in 0..40 {
            let ended = ended.clone();
            scope.spawn(move || ended.send(follow()).unwrap());
        }
        // The first 503 shows that the readers hold all available permits. The record ends their wait.
        assert_eq!(statuses.recv().unwrap(), 503);
        http.post(RECORDS, json!({"key": null, "value": "x".repeat(900_000)}))
            .ok();
        assert!(statuses.iter().take(39).filter(|it| *it == 200).count() >= 12);
    });

    let set = "quota set --client-id ringmain-console --consumer-byte-rate 1024 --bootstrap";
    let mut command = std::process::Command::new(crate::support::broker_binary());
    let output = command
        .args(set.split(' '))
        .arg(&broker.ready().kafka)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    // The quota pauses each of these connections for a quarter of an hour.
    for _ in 0..20 {
        http.get(RECORDS).ok();
    }
    assert_eq!(topic_names(&http), ["orders"]);
}

fn the_page_is_served_with_its_policy(http: &Http) {
    for (path, media_type) in [
        ("/", "text/html"),
        ("/assets/app.js", "text/javascript"),
        ("/assets/app.css", "text/css"),
        ("/assets/favicon.svg", "image/svg+xml"),
    ] {
        let response = http.get(path);
        assert!(
            response.header("content-type").starts_with(media_type),
            "{path}"
        );
        assert_eq!(response.header("x-content-type-options"), "nosniff");
        let policy = response.header("content-security-policy");
        assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"));
        let again = http
            .with("if-none-match", response.header("etag"))
            .get(path);
        assert_eq!((response.status, again.status), (200, 304), "{path}");
    }
    assert_eq!(http.get("/v1/topics").header("cache-control"), "no-store");
}

fn other_sites_are_refused(http: &Http) {
    let rebound = http.with("host", "other.example");
    for path in [
        "/",
        "/assets/app.js",
        "/v1/session",
        "/v1/overview",
        RECORDS,
        "/v1/status",
        "/v1/events",
        "/v1/host",
    ] {
        assert_eq!(rebound.get(path).error(403)["code"], "bad_host");
    }
    for path in ["/metrics", "/healthz", "/readyz"] {
        assert_eq!(rebound.get(path).status, 200, "{path}");
    }
    for (name, value) in [
        ("origin", "http://other.example"),
        ("origin", "http://127.0.0.1:1"),
        ("origin", "null"),
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
    ] {
        let other = http.with(name, value);
        for refused in [
            other.get(RECORDS),
            other.delete("/v1/topics/orders"),
            other.delete(RECORDS),
        ] {
            assert_eq!(refused.error(403)["code"], "cross_origin", "{value}");
        }
    }
    let link = http
        .with("sec-fetch-site", "cross-site")
        .with("sec-fetch-mode", "navigate");
    assert_eq!([link.get("/").status, link.get(RECORDS).status], [200, 403]);
    let own = http.with("origin", &format!("http://{}", http.address));
    own.with("sec-fetch-site", "same-origin").get(RECORDS).ok();
    let form = http.with("content-type", "text/plain");
    form.post(RECORDS, record()).error(415);
}

fn bad_requests_get_json_errors(broker: &Broker) {
    let http = Http::of_broker(broker);
    http.get("/v1/nothing").error(404);
    http.delete("/v1/overview").error(405);
    http.get("/v1/topics?limit=many").error(400);
    http.get("/v1/topics/%ff").error(400);
    let response = exchange(connect(broker), "POST /v1/topics", "", "{");
    assert_response(&response, 400, "bad_request");
    // If the array were parsed as positional fields, this would be a tombstone.
    let array = exchange(
        connect(broker),
        &format!("POST {RECORDS}"),
        "",
        r#"[0,"a",null]"#,
    );
    assert_response(&array, 400, "give an object with named fields as the body");

    // Refused before the body is sent.
    let mut socket = connect(broker);
    let head = "POST /v1/topics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                Content-Type: application/json\r\nContent-Length: 3000000\r\n\r\n";
    socket.write_all(head.as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert_response(&response, 413, "body_too_large");
}

#[test]
fn only_a_request_for_one_of_the_nodes_names_gets_the_names_of_topics() {
    let config = "ringmain.console.allowed.hosts = 'alias.example'
        advertised.listeners = 'PLAINTEXT://node1.example:9092'";
    let broker = Settings::default().config(config).start();
    create_topic(&mut broker.wire(), "payroll", 1);
    let http = Http::of_broker(&broker);
    for host in ["10.1.2.3", "localhost", "node1.example", "alias.example"] {
        let own = http.with("host", &format!("{host}:9644"));
        for path in ["/metrics", "/v1/events"] {
            wait_until("the topic is named", || {
                own.get(path).text.contains("payroll")
            });
        }
        own.get("/v1/status").ok();
    }
    let rebound = http.with("host", "other.example:9644");
    let metrics = rebound.get("/metrics").text;
    assert!(metrics.contains("topic=\"(other)\""), "{metrics}");
    assert!(!metrics.contains("payroll"), "{metrics}");
    let permit = rebound.post("/v1/stop-permit", json!({"node": 1, "seconds": 1}));
    for refused in [rebound.get("/v1/events"), permit] {
        assert_eq!(refused.error(403)["code"], "bad_host");
    }
    let program = rebound.with("sec-ringmain-client", "test");
    assert!(program.get("/metrics").text.contains("payroll"));
    // The resolver takes `127.1` for the loopback address, and the node takes it for a foreign name.
    let alias = broker.ready().admin.replace("127.0.0.1", "127.1");
    http.with("host", &alias).get("/v1/status").error(403);
    let output = std::process::Command::new(crate::support::broker_binary())
        .args(["cluster", "status", "--can-stop", "1", "--admin", &alias])
        .args(["--bootstrap", &broker.ready().kafka, "--json"])
        .output()
        .unwrap();
    let verdict: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert!(verdict["can_stop"].is_boolean(), "{output:?}");
}

#[test]
fn settings_admit_remote_callers_and_further_names() {
    let config = "ringmain.console.allow.remote = true
        ringmain.console.allowed.hosts = 'Kafka.Example'";
    let mut broker = Settings::default().config(config).start();
    let remote = through_proxy(&Http::of_broker(&broker)).with("host", "kafka.example:8443");
    let remote = remote.with("origin", "https://kafka.example:8443");
    remote.post("/v1/topics", json!({"name": "orders"})).ok();
    remote
        .post("/v1/topics", json!({"name": "orders"}))
        .error(409);
    remote.post(RECORDS, record()).ok();
    let log = broker.stop_and_read_log();
    let changes = log.lines().filter(|it| it.contains("api=\"console\""));
    let changes: Vec<_> = changes.collect();
    assert_eq!(changes.len(), 2, "{log}");
    assert!(changes[0].contains("User:ANONYMOUS") && changes[0].contains("create topic orders"));
    assert!(!log.contains("hello"), "{log}");
}

#[test]
#[ignore = "gate"]
fn the_console_passes_no_secret_to_another_host_without_tls() {
    let network = match Network::enter(2) {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let settings = [
        ("ringmain.console.allow.remote", "true"),
        ("default.replication.factor", "2"),
    ];
    let mut cluster = Cluster::configure(2, Some(&network), &settings);
    cluster.revive();
    cluster.wait_healthy();
    let http = Http::of_node(&cluster[1]);
    let set = |node: i32, key: &str| {
        let body = json!({"configs": {key: "3600000"}});
        http.send("PATCH", &format!("/v1/nodes/{node}/configs"), Some(body))
    };
    let secret = "listener.name.client.ssl.key.password";
    let refused = set(2, secret).error(403);
    assert!(
        refused.to_string().contains("the console of that node"),
        "{refused}"
    );
    set(1, secret).ok();
    set(2, "log.cleaner.backoff.ms").ok();
}

#[test]
#[ignore = "gate, release"]
fn a_user_has_its_own_rights_on_every_node() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(Peers::TlsAndScram);
    cluster.revive();
    cluster.wait_healthy();
    // The console is node 1's, and the leaders are elsewhere.
    cluster.create("orders", &[2], &[]);
    cluster.create("secrets", &[3], &[]);
    cluster.write("secrets", "secret");
    cluster[1].allow(APP, Operation::Read, Resource::Topic, "orders");
    cluster.wait_visible(APP, "orders");
    let http = Http::of_node(&cluster[1]);

    strangers_get_nothing(&http);
    acls_apply(&cluster, &http);
    administration_needs_its_acls(&cluster, &http);
    a_cookie_ends_with_the_logout_or_the_user(&cluster, &http);
    a_frozen_node_is_reported(&mut cluster, &http.as_user(ADMIN));
    cluster_action_is_not_enough_to_act_for_a_user(&mut cluster);
    for node in &cluster.nodes {
        assert!(!node.log().contains("-secret"), "a password is in the log");
    }
}

fn strangers_get_nothing(http: &Http) {
    for path in [
        RECORDS,
        "/v1/topics",
        "/v1/topics/orders",
        "/v1/overview",
        "/v1/cores",
        "/v1/groups",
        "/v1/group?id=g",
        "/v1/group/lag?id=g",
        "/v1/transactions",
        "/v1/transactions/hanging",
        "/v1/reassignments",
        "/v1/topics/orders/throughput",
        "/v1/nodes/1/configs",
        "/v1/acls",
        "/v1/users",
        "/v1/quotas",
    ] {
        let response = http.get(path);
        assert_eq!(response.error(401)["code"], "login_required");
        assert!(!response.header("www-authenticate").contains("Basic"));
    }
    http.post(RECORDS, record()).error(401);
    http.delete("/v1/topics/orders").error(401);
    http.delete(RECORDS).error(401);
    http.post(EXPORT, first_record()).error(401);
    let session = http.get("/v1/session").ok();
    assert_eq!(
        (&session["login"], &session["principal"]),
        (&json!("password"), &Value::Null)
    );
    let wrong = http.post(
        "/v1/session",
        json!({"user": APP, "password": "wrong-secret"}),
    );
    assert_eq!(wrong.error(401)["code"], "login_failed");
    assert_eq!(wrong.header("set-cookie"), "");

    let remote = through_proxy(http);
    let login = json!({"user": ADMIN, "password": password(ADMIN)});
    for refused in [
        remote.post("/v1/session", login),
        remote.as_user(ADMIN).get("/v1/topics"),
    ] {
        assert_mentions(
            &refused.error(403)["message"],
            "ringmain.admin.security.listener",
        );
    }
}

fn acls_apply(cluster: &Cluster, http: &Http) {
    let (admin, app) = (http.as_user(ADMIN), http.as_user(APP));
    // First, so that the administrator's connections are in the pool.
    assert_eq!(topic_names(&admin), ["orders", "secrets"]);
    assert_eq!(admin.get("/v1/topics/secrets/records").ok()["scanned"], 1);
    assert_eq!(topic_names(&app), ["orders"]);
    for path in [
        "/v1/topics/secrets",
        "/v1/topics/secrets/records",
        "/v1/overview",
        "/v1/cores",
    ] {
        app.get(path).error(403);
    }
    app.delete("/v1/topics/orders").error(403);
    app.post("/v1/topics", json!({"name": "mine"})).error(403);

    // Only the leader checks this.
    let denied = app.post(RECORDS, record()).error(403);
    assert_eq!(denied["code"], "topic_authorization_failed");
    cluster[2].wait_log(&["denied", "User:app", "Produce", "address=127.0.0.1"]);
    cluster[2].allow(APP, Operation::Write, Resource::Topic, "orders");
    wait_equal("the status of a produce", 200, || {
        app.post(RECORDS, record()).status / 100 * 100
    });
    assert_eq!(cluster.read("orders"), ["hello"]);
    assert_eq!(app.get(RECORDS).ok()["scanned"], 1);
    cluster[1].wait_log(&["INFO", "User:app", "produce a record to topic orders"]);
}

fn administration_needs_its_acls(cluster: &Cluster, http: &Http) {
    let (admin, app) = (http.as_user(ADMIN), http.as_user(APP));
    for path in [
        "acls",
        "users",
        "quotas",
        "nodes/2/configs",
        "topics/secrets/throughput",
        "groups?topic=secrets",
    ] {
        app.get(&format!("/v1/{path}")).error(403);
        let shown = admin.get(&format!("/v1/{path}")).ok().to_string();
        assert!(!shown.contains("-secret"), "{path}: {shown}");
    }
    app.get("/v1/topics/orders/throughput").ok();
    let acl = json!({"principal": "User:app", "permission": "allow", "operation": "describe", "resource": "cluster",
        "pattern": "literal", "name": "kafka-cluster", "host": "*"});
    let acls = json!({"acls": [acl]});
    let changes_are_denied = || {
        let user = json!({"name": ADMIN, "password": "stolen-secret"});
        let quota = json!({"entity": {"user": ADMIN}, "quotas": {"producer_byte_rate": 1}});
        let configs = json!({"configs": {"message.max.bytes": "1"}});
        for response in [
            app.post("/v1/acls", acls.clone()),
            app.post("/v1/acls/remove", acls.clone()),
            app.post(
                "/v1/users",
                json!({"name": "new", "password": "new-secret"}),
            ),
            app.send("PATCH", "/v1/users", Some(user)),
            app.delete(&format!("/v1/users?name={ADMIN}")),
            app.send("PATCH", "/v1/quotas", Some(quota)),
            app.send("PATCH", "/v1/nodes/2/configs", Some(configs)),
            app.delete("/v1/group?id=g"),
        ] {
            response.error(403);
        }
    };
    changes_are_denied();
    for (field, value) in [
        ("principal", "app"),
        ("operation", "write"),
        ("name", "mine"),
        ("host", "example.com"),
    ] {
        let mut useless = acl.clone();
        useless[field] = json!(value);
        admin
            .post("/v1/acls", json!({"acls": [useless]}))
            .error(400);
    }
    assert_eq!(
        admin.post("/v1/acls", acls.clone()).ok(),
        json!({"acls": acls["acls"], "unchanged": 0, "warnings": []})
    );
    cluster[1].wait_log(&["changed", "add the ACL Allow Describe on Cluster"]);
    wait_equal("the status", 200, || app.get("/v1/acls").status);
    changes_are_denied();
    admin.post("/v1/acls/remove", acls.clone()).ok();
    wait_equal("the status", 403, || app.get("/v1/acls").status);
}

fn a_cookie_ends_with_the_logout_or_the_user(cluster: &Cluster, http: &Http) {
    let log_in = |user: &str| {
        let response = wait_for("a log-in", || {
            let response = http.post(
                "/v1/session",
                json!({"user": user, "password": password(user)}),
            );
            if response.status == 200 {
                Ok(response)
            } else {
                Err(response.text)
            }
        });
        assert_eq!(response.json()["principal"], format!("User:{user}"));
        let (cookie, attributes) = response.header("set-cookie").split_once(';').unwrap();
        assert!(
            attributes.contains("HttpOnly; SameSite=Strict"),
            "{attributes}"
        );
        format!("other=1; {cookie}")
    };
    let cookie = log_in(APP);
    let browser = http.with("cookie", &cookie);
    assert_eq!(topic_names(&browser), ["orders"]);
    let page = |http: &Http| http.with("x-ringmain-page", "1").as_user(ADMIN);
    assert_eq!(topic_names(&page(&browser)), ["orders"]);
    page(http).get(RECORDS).error(401);
    through_proxy(&browser).get(RECORDS).error(403);
    http.with("cookie", &format!("{cookie}x"))
        .get(RECORDS)
        .error(401);
    Http::of_node(&cluster[2])
        .with("cookie", &cookie)
        .get(RECORDS)
        .error(401);
    assert_eq!(browser.delete("/v1/session").ok()["principal"], Value::Null);
    browser.get(RECORDS).error(401);

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, password("carol")).unwrap();
    let set_password = |verb| {
        let file = file.path().display();
        cluster.run(&format!("user {verb} carol --password-file {file}"))
    };
    set_password("create");
    let ends_with = |change: &dyn Fn() -> String| {
        let browser = http.with("cookie", &log_in("carol"));
        browser.get("/v1/topics").ok();
        change();
        wait_equal("the status", 401, || browser.get("/v1/topics").status);
    };
    ends_with(&|| set_password("update"));
    ends_with(&|| cluster.run("user delete carol"));
}

fn a_frozen_node_is_reported(cluster: &mut Cluster, admin: &Http) {
    let errors = || {
        let overview = admin.get("/v1/overview").ok();
        [0, 1, 2].map(|index| overview["nodes"][index]["error"].clone())
    };
    wait_until("statistics of all nodes", || {
        errors().iter().all(Value::is_null)
    });
    // Not the controller's, whose loss would delay the next steps by an election.
    let (id, topic) = if cluster.controller() == 3 {
        (2, "orders")
    } else {
        (3, "secrets")
    };
    cluster[id].pause();
    let records = admin.get(&format!("/v1/topics/{topic}/records")).ok();
    assert_eq!(records["errors"][0]["partition"], 0, "{records}");
    let errors = errors();
    assert_eq!(errors[0], Value::Null);
    assert_mentions(&errors[id as usize - 1], "does not respond");
    cluster[id].revive();
}

fn cluster_action_is_not_enough_to_act_for_a_user(cluster: &mut Cluster) {
    cluster[1].allow(
        APP,
        Operation::ClusterAction,
        Resource::Cluster,
        "kafka-cluster",
    );
    cluster[3].stop();
    cluster.set_identity(3, PeerListener::Internal, APP);
    cluster[3].start();
    let admin = Http::of_node(&cluster[3]).as_user(ADMIN);
    wait_until("statistics of node 2", || {
        admin.get("/v1/overview").ok()["nodes"][1]["stats"].is_object()
    });
    let refused = admin.post(RECORDS, record()).error(503);
    assert_mentions(&refused["message"], "User:app lacks Alter");
    assert_eq!(cluster.read("orders"), ["hello"]);
}

fn start_with_tls(authority: &Authority, more: &str) -> Broker {
    let config = format!(
        "ssl.keystore.type = 'PEM'
        ssl.keystore.location = '{}'
        ssl.truststore.type = 'PEM'
        ssl.truststore.location = '{}'
        {more}",
        authority.keystore("broker", &[]).display(),
        authority.truststore().display()
    );
    Settings::default().config(&config).start()
}

#[test]
#[ignore = "gate, release"]
fn a_certificate_is_a_login_once_admin_http_asks_for_it() {
    let authority = Authority::create();
    let config = format!(
        "listeners = 'SSL://127.0.0.1:0'
        ssl.client.auth = 'required'
        super.users = 'User:CN=admin;User:ANONYMOUS'
        {AUTHORIZER}\n"
    );
    let broker = start_with_tls(&authority, &config);
    let refused = Http::of_broker(&broker).get("/v1/topics").error(403);
    assert_mentions(&refused["message"], "ringmain.admin.security.listener");
    drop(broker);

    let broker = start_with_tls(
        &authority,
        &(config + "ringmain.admin.security.listener = 'SSL'"),
    );
    let ask = |name, line, body| {
        let client = authority.client(&TLS13, Some(&authority.keystore(name, &[])));
        exchange(connect_tls(&broker, client), line, "", body)
    };
    let (read, topic) = (format!("GET {RECORDS}"), r#"{"name": "orders"}"#);
    assert_response(&ask("app", "GET /v1/session", ""), 200, "User:CN=app");
    assert_response(
        &ask("app", "POST /v1/topics", topic),
        403,
        "authorization_failed",
    );
    assert!(ask("admin", "POST /v1/topics", topic).starts_with("HTTP/1.1 20"));
    assert_response(&ask("admin", &read, ""), 200, "cursor");
    assert_response(&ask("app", &read, ""), 403, "Read");
    assert_response(&ask("app", "GET /v1/topics", ""), 200, "\"total\":0");
}

#[test]
fn over_tls_a_remote_caller_can_log_in_and_gets_a_secure_cookie() {
    let authority = Authority::create();
    let broker = start_with_tls(
        &authority,
        "listeners = 'SASL_SSL://127.0.0.1:0'
        sasl.enabled.mechanisms = 'SCRAM-SHA-256'
        ringmain.scram.initial.users = 'SCRAM-SHA-256=[name=carol,password=carol-secret]'
        ringmain.admin.security.listener = 'SASL_SSL'",
    );
    let ask = |line, cookie: &str, body| {
        let stream = connect_tls(&broker, authority.client(&TLS13, None));
        let headers = format!("X-Forwarded-For: 192.0.2.1\r\nCookie: {cookie}\r\n");
        exchange(stream, line, &headers, body)
    };
    assert_response(&ask("GET /", "a=b", ""), 200, "<html");
    assert_response(&ask("GET /v1/topics", "a=b", ""), 401, "login_required");
    let login = r#"{"user": "carol", "password": "carol-secret"}"#;
    let response = ask("POST /v1/session", "a=b", login);
    assert_response(&response, 200, "SameSite=Strict; Secure");
    let cookie = response.split_once("set-cookie: ").unwrap().1;
    let cookie = cookie.split_once(';').unwrap().0;
    assert_response(&ask("GET /v1/topics", cookie, ""), 200, "\"total\":0");
}
