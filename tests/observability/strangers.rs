//! What a secured node reveals to callers without rights, and what it keeps out of its settings and its log.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::security::password;
use crate::harness::{wait_equal, wait_until};
use crate::http::Http;
use crate::support::certificates::Authority;
use crate::support::{Broker, Settings, broker_binary, run_to_end, temp_dir};

const AUTHORIZER: &str =
    "authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
const TOKEN_HEADER: &str = "x-ringmain-admin-token";
const KEY_SET: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"a","x":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE"}]}"#;

/// A broker with SASL and ACLs, its super user `admin`, and the user `app`.
struct Secured {
    broker: Broker,
    home: TempDir,
}

fn sasl_config(more: &str) -> String {
    format!(
        r#"listeners = 'SASL_PLAINTEXT://127.0.0.1:0'
        sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256'
        listener.name.sasl_plaintext.plain.sasl.jaas.config = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="admin-secret" user_app="app-secret";'
        connection.failed.authentication.delay.ms = 0
        super.users = 'User:admin;User:ANONYMOUS'
        {AUTHORIZER}
        {more}"#
    )
}

impl Secured {
    fn start(more: &str) -> Self {
        Self {
            broker: Settings::default().config(&sasl_config(more)).start(),
            home: temp_dir(),
        }
    }

    fn command(&self, mechanism: &str, user: &str, line: &str) -> Command {
        let path = self.home.path().join("client.properties");
        let properties = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
             sasl.username={user}\nsasl.password={}\n",
            self.broker.bootstrap(),
            password(user)
        );
        fs::write(&path, properties).unwrap();
        let mut command = Command::new(broker_binary());
        command
            .args(line.split(' '))
            .arg("--command-config")
            .arg(path);
        command
    }

    fn run(&self, line: &str) -> String {
        succeeded(self.command("PLAIN", "admin", line).output().unwrap())
    }

    /// The topic `NAME-topic` has two records, and `NAME-group` has read none of them.
    fn add_topic_and_group(&self, name: &str) {
        self.run(&format!(
            "topic create {name}-topic --config retention.ms=86400123"
        ));
        let admin = self.http().as_user("admin");
        for _ in 0..2 {
            let path = format!("/v1/topics/{name}-topic/records");
            admin.post(&path, json!({"key": null, "value": "x"})).ok();
        }
        self.run(&format!(
            "group reset-offsets {name}-group --topic {name}-topic --to start"
        ));
    }

    fn http(&self) -> Http {
        Http::of_broker(&self.broker)
    }
}

#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn token_of(broker: &Broker) -> String {
    fs::read_to_string(broker.data_dir().join("admin-token")).unwrap()
}

/// The statuses of the routes that need more than Describe.
fn guarded(http: &Http) -> [u16; 3] {
    let permit = http.post("/v1/stop-permit", json!({"node": 1, "seconds": 1}));
    [
        http.get("/v1/events").status,
        http.get("/v1/host").status,
        permit.status,
    ]
}

fn series(http: &Http, name: &str) -> Vec<String> {
    let (text, prefix) = (http.get("/metrics").text, format!("ringmain_{name}"));
    let lines = text.lines().filter_map(|it| it.strip_prefix(&prefix));
    lines
        .filter(|it| !it.contains("\"__"))
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "gate"]
fn an_unauthenticated_caller_gets_totals_and_a_user_what_its_acls_allow() {
    let secured = Secured::start("");
    secured.add_topic_and_group("own");
    secured.add_topic_and_group("foreign");
    let stranger = secured.http();
    let (admin, app) = (stranger.as_user("admin"), stranger.as_user("app"));
    wait_until("the series of both groups and topics", || {
        let received = series(&admin, "topic_received_records_total");
        series(&admin, "group_lag_records").len() == 2
            && received.iter().filter(|it| it.ends_with(" 2")).count() == 2
    });

    let remote = admin.with("x-forwarded-for", "192.0.2.1");
    for http in [&stranger, &stranger.as_user("nobody"), &remote, &app] {
        let lag = series(http, "group_lag_records");
        assert_eq!(lag, [r#"{group="(other)",topic="(other)"} 4"#]);
        for path in [
            "/healthz",
            "/readyz",
            "/metrics",
            "/v1/status",
            "/v1/status?stop_checks",
        ] {
            let response = http.get(path);
            assert_eq!(response.status, 200, "{path}");
            for name in ["own-", "foreign-", "User:"] {
                assert!(!response.text.contains(name), "{path}: {}", response.text);
            }
        }
    }
    assert_eq!(guarded(&stranger), [401; 3]);
    assert_eq!(guarded(&remote), [403; 3]);
    assert_eq!(guarded(&app), [403; 3]);
    assert_eq!(guarded(&admin), [200; 3]);

    secured.run("acl add --allow User:app --operation read --topic own-topic --group own-group");
    secured.run("acl add --allow User:app --operation describe-configs --cluster");
    wait_equal("the status", 200, || app.get("/v1/events").status);
    let lag = series(&app, "group_lag_records");
    assert_eq!(lag, [r#"{group="own-group",topic="own-topic"} 2"#]);
    for path in ["/metrics", "/v1/events"] {
        let (own, all) = (app.get(path).text, admin.get(path).text);
        assert!(
            own.contains("own-topic") && all.contains("foreign-topic"),
            "{own}"
        );
        assert!(
            !own.contains("foreign-") && !own.contains("86400123"),
            "{own}"
        );
    }
    assert!(admin.get("/v1/events").text.contains("86400123"));

    // A counter that decreased would look like a restart.
    let received = || {
        let total = series(&stranger, "topic_received_records_total").remove(0);
        total
            .replace(r#"{topic="(other)"} "#, "")
            .parse::<u64>()
            .unwrap()
    };
    let before = received();
    secured.run("topic delete foreign-topic --yes");
    wait_until("the topic has no series", || {
        series(&admin, "topic_received_records_total").len() == 1
    });
    assert!(before >= 4 && received() >= before);
}

#[test]
fn with_only_an_authorizer_a_caller_has_the_acls_of_anonymous() {
    let broker = Settings::default().config(AUTHORIZER).start();
    assert_eq!(guarded(&Http::of_broker(&broker)), [403; 3]);
    let config = format!("{AUTHORIZER}\nsuper.users = 'User:ANONYMOUS'");
    let broker = Settings::default().config(&config).start();
    let local = Http::of_broker(&broker);
    assert_eq!(guarded(&local), [200; 3]);
    assert_eq!(guarded(&local.with("via", "proxy")), [403; 3]);
    assert_eq!(
        local.with("host", "other.example").get("/v1/events").status,
        403
    );
}

#[test]
fn probes_and_the_nodes_own_user_need_no_certificate() {
    let authority = Authority::create();
    let config = format!(
        "listeners = 'SSL://127.0.0.1:0'
        ssl.client.auth = 'required'
        ssl.keystore.type = 'PEM'
        ssl.keystore.location = '{}'
        ssl.truststore.type = 'PEM'
        ssl.truststore.location = '{}'\n",
        authority.keystore("broker", &[]).display(),
        authority.truststore().display()
    );
    for (more, refusal, of_metrics) in [
        ("", 403, 200),
        ("ringmain.admin.security.listener = 'SSL'", 400, 400),
    ] {
        let mut broker = Settings::default().config(&(config.clone() + more)).start();
        let former = token_of(&broker);
        broker.kill_and_restart();
        let stranger = Http::of_broker(&broker).with(TOKEN_HEADER, &former);
        let statuses = ["/healthz", "/readyz", "/metrics"].map(|it| stranger.get(it).status);
        assert_eq!(statuses, [200, 200, of_metrics]);
        assert_eq!(guarded(&stranger), [refusal; 3]);
        let owner = Http::of_broker(&broker).with(TOKEN_HEADER, &token_of(&broker));
        assert_eq!(guarded(&owner), [200; 3]);
        assert_eq!(owner.get("/v1/topics").status, refusal);

        let (path, admin) = (broker.data_dir().join("admin-token"), &broker.ready().admin);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let mut hook = Command::new(broker_binary());
        hook.args("cluster status --can-stop 1 --reserve 1 --admin".split(' '));
        hook.arg(admin).env("RINGMAIN_ADMIN_TOKEN_FILE", path);
        let ended = run_to_end(hook);
        assert!(ended.stderr.contains("it is the only node"), "{ended:?}");
    }
}

#[test]
fn a_password_in_a_url_or_as_a_user_name_is_shown_nowhere() {
    let key = "sasl.oauthbearer.token.endpoint.url";
    let mut secured = Secured::start(&format!(
        "{key} = 'https://app:hunter2@127.0.0.1:1/token'
        listener.name.sasl_plaintext.oauthbearer.{key} = 'https://127.0.0.1:1/token?key=hunter2'
        sasl.oauthbearer.jwks.endpoint.url = 'https://127.0.0.1:1/keys'"
    ));
    secured.run("config set --broker 1 listener.name.sasl_plaintext.ssl.truststore.location=https://u:hunter2@127.0.0.1:1");
    let admin = secured.http().as_user("admin");
    let configs = admin.get("/v1/nodes/1/configs").text;
    let described = secured.run("config get --broker 1 --all --json");
    for text in [&configs, &described] {
        assert!(text.contains("https://127.0.0.1:1/keys") && text.contains(key));
    }

    for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
        let output = secured.command(mechanism, "hunter2", "topic list").output();
        assert!(!output.unwrap().status.success());
    }
    secured
        .http()
        .as_user("hunter2")
        .get("/v1/topics")
        .error(401);
    for user in ["hunter2", "app"] {
        let login: Value = json!({"user": user, "password": "x"});
        secured.http().post("/v1/session", login).error(401);
    }
    let events = admin.get("/v1/events").text;
    let log = secured.broker.stop_and_read_log();
    assert!(log.matches("log-in failed").count() >= 5, "{log}");
    assert!(log.contains(r#"log-in failed user="app""#), "{log}");
    for text in [configs, described, events, log] {
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn a_refused_setting_is_reported_without_its_credentials() {
    let home = temp_dir();
    for key in [
        "listeners",
        "num.partitions",
        "cordoned.log.dirs",
        "controller.quorum.bootstrap.servers",
    ] {
        for value in [
            "https://u:hunter2@127.0.0.1:1/?key=hunter2",
            "u:hunter2@127.0.0.1:1",
        ] {
            let mut command = Command::new(broker_binary());
            command.args(["serve", "--check", "--override", &format!("{key}={value}")]);
            command.arg("--data-dir").arg(home.path());
            let errors = run_to_end(command).stderr;
            assert!(
                errors.contains("@127.0.0.1:1") && !errors.contains("hunter2"),
                "{errors}"
            );
        }
    }
}

#[test]
fn oauth_needs_an_issuer_and_an_audience_at_startup_and_at_run_time() {
    let home = temp_dir();
    let keys = home.path().join("keys");
    fs::write(&keys, KEY_SET).unwrap();
    let url = format!(
        "sasl.oauthbearer.jwks.endpoint.url = 'file:{}'",
        keys.display()
    );
    let own = "listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer";
    let settings = |more: &str| {
        let config = sasl_config(&format!("{url}\n{more}"));
        Settings::default().config(&config.replace("SCRAM-SHA-256", "OAUTHBEARER"))
    };
    let (issuer, any_issuer) = (
        format!("{own}.expected.issuer = 'a'"),
        "sasl.oauthbearer.allow.unverified.issuer = true",
    );
    for (more, missing) in [
        ("", "expected.issuer"),
        (&issuer, "expected.audience"),
        (any_issuer, "expected.audience"),
        (
            "sasl.oauthbearer.expected.audience = 'a'",
            "expected.issuer",
        ),
    ] {
        let ended = settings(more).run_to_end(&home.path().join("data"));
        assert!(
            ended.code == Some(2) && ended.stderr.contains(missing),
            "{ended:?}"
        );
    }
    settings(&format!(
        "{any_issuer}\n{own}.allow.unverified.audience = true"
    ))
    .start();

    let line = "config set --broker 1 listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN,OAUTHBEARER";
    let secured = Secured::start(&url);
    let ended = run_to_end(secured.command("PLAIN", "admin", line));
    assert!(
        ended.code == Some(1) && ended.stderr.contains("expected.issuer"),
        "{ended:?}"
    );
}
