//! Client commands against a broker with TLS, SASL and ACLs, and the commands that manage those.

use std::fs;
use std::io::Write;

use serde_json::json;

use crate::runner::{self, Ended, TIMEOUT};
use crate::support::certificates::Authority;
use crate::support::{Broker, Settings, eventually, reserve_port};

const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// A broker with one SASL_SSL listener, whose super user is `admin`.
pub struct Secured {
    pub broker: Broker,
    pub authority: Authority,
    pub admin: String,
}

impl Secured {
    pub fn start(extra: &str) -> Self {
        let authority = Authority::create();
        let keystore = authority.keystore("broker", &[]);
        let (keystore, truststore) = (keystore.display(), authority.truststore());
        let truststore = truststore.display();
        let jaas = format!(r#"{SCRAM_MODULE} username="admin" password="admin-secret";"#);
        let config = format!(
            r#"
listeners = "SASL_SSL://127.0.0.1:0"
inter.broker.listener.name = "SASL_SSL"
ssl.keystore.type = "PEM"
ssl.keystore.location = "{keystore}"
ssl.truststore.type = "PEM"
ssl.truststore.location = "{truststore}"
sasl.enabled.mechanisms = "SCRAM-SHA-256,SCRAM-SHA-512"
sasl.mechanism.inter.broker.protocol = "SCRAM-SHA-256"
"listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config" = '{jaas}'
"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config" = '{jaas}'
authorizer.class.name = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
super.users = "User:admin"
ringmain.scram.initial.users = "SCRAM-SHA-256=[name=admin,password=admin-secret]"
ringmain.admin.security.listener = "SASL_SSL"
{extra}
"#
        );
        let mut this = Self {
            broker: Settings::default().config(&config).start(),
            authority,
            admin: String::new(),
        };
        this.admin = this.login("admin", "admin-secret", "");
        this
    }

    /// Writes client properties and returns their path. `extra` overrides the rest.
    pub fn login(&self, user: &str, password: &str, extra: &str) -> String {
        let text = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.jaas.config={SCRAM_MODULE} \\\n  username=\"{user}\" password=\"{password}\";\n\
             ssl.truststore.type=PEM\nssl.truststore.location={}\nlinger.ms=5\n{extra}\n",
            self.authority.truststore().display()
        );
        let file = tempfile::NamedTempFile::new_in(self.authority.directory()).unwrap();
        let (mut file, path) = file.keep().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        path.to_str().unwrap().to_owned()
    }

    pub fn run(&self, login: &str, line: &str, input: &str) -> Ended {
        let words: Vec<&str> = line.split(' ').chain(["--command-config", login]).collect();
        runner::run(&self.broker.bootstrap(), &words, input.as_bytes())
    }

    #[track_caller]
    fn as_admin(&self, line: &str, input: &str) -> Ended {
        succeeded(self.run(&self.admin, line, input))
    }
}

#[track_caller]
pub fn succeeded(ended: Ended) -> Ended {
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    ended
}

#[track_caller]
pub fn assert_fails(ended: Ended, code: i32, expected: &str) {
    assert_eq!(ended.code, Some(code), "{}", ended.stderr);
    assert!(ended.stderr.contains(expected), "{}", ended.stderr);
    assert!(!ended.stderr.contains("-secret"), "{}", ended.stderr);
}

#[test]
#[ignore = "gate"]
fn a_token_logs_in_until_it_is_expired_and_its_hmac_is_printed_only_on_request() {
    let secured = Secured::start("delegation.token.secret.key = \"a long random text\"");
    let create = "token create --renewer User:scheduler --max-lifetime 2h --json";
    let created = secured.as_admin(create, "").json();
    let id = created["id"].as_str().unwrap();
    let [issued_ms, until_ms] =
        ["issued_at_ms", "renewable_until_ms"].map(|key| created[key].as_i64().unwrap());
    assert_eq!(until_ms - issued_ms, 7_200_000);
    assert_eq!(created["owner"], "User:admin");
    assert_eq!(created["renewers"], json!(["User:scheduler"]));
    let list = |options: &str| secured.as_admin(&format!("token list {options}"), "");
    assert_eq!(list("--json").json(), json!([created]));
    assert_eq!(list("--owner User:other --json").json(), json!([]));
    let shown = list(&format!("{id} --show-hmac --json")).json();
    let hmac = shown[0]["hmac"].as_str().unwrap();
    assert!(created.get("hmac").is_none() && !list(id).text().contains(hmac));
    assert!(list("--show-hmac").text().contains(hmac));

    let jaas = format!(r#"{SCRAM_MODULE} username="{id}" password="{hmac}" tokenauth="true";"#);
    let login = secured.login(id, hmac, &format!("sasl.jaas.config={jaas}"));
    succeeded(secured.run(&login, "topic create t", ""));
    assert_fails(secured.run(&login, "token create", ""), 1, "own log-in");

    let expiry_ms = |line: String| {
        let changed = secured.as_admin(&format!("token {line} --json"), "").json();
        assert_eq!(
            list("--json").json()[0]["expires_at_ms"],
            changed["expires_at_ms"]
        );
        changed["expires_at_ms"].as_i64().unwrap()
    };
    let shortened_ms = expiry_ms(format!("expire {id} --in 30m"));
    let renewed_ms = expiry_ms(format!("renew {id} --for 1h"));
    assert!(shortened_ms + 1_800_000 <= renewed_ms && renewed_ms < until_ms);
    assert_eq!(expiry_ms(format!("renew {id}")), until_ms);

    secured.as_admin(&format!("token expire {id}"), "");
    assert_fails(secured.run(&login, "topic list", ""), 1, "credentials");
    let again = secured.run(&secured.admin, &format!("token renew {id}"), "");
    assert_fails(again, 1, "`ringmain token list`");
}

#[test]
#[ignore = "gate"]
fn a_changed_password_replaces_the_old_one_for_every_mechanism() {
    let secured = Secured::start("");
    let logs_in = |password: &str| {
        ["SCRAM-SHA-256", "SCRAM-SHA-512"].map(|mechanism| {
            let login = secured.login("alice", password, &format!("sasl.mechanism={mechanism}"));
            secured.run(&login, "topic list", "").code == Some(0)
        })
    };
    let set = |verb: &str, bits: &str, password: &str| {
        let line = format!("user {verb} alice --password-stdin --mechanism SCRAM-SHA-{bits}");
        secured.as_admin(&line, password);
    };
    set("create", "256", "first-secret");
    assert_eq!(logs_in("first-secret"), [true, false]);
    set("update", "512", "second-secret");
    assert_eq!(logs_in("first-secret"), [false, false]);
    set("update", "256", "third-secret");
    assert_eq!(logs_in("second-secret"), [false, false]);
    assert_eq!(logs_in("third-secret"), [true, true]);
}

#[test]
fn names_with_a_space_at_either_end_are_refused() {
    let deny = "acl|add|--operation|read|--deny";
    for line in [
        &*format!("{deny}| User:a|--topic|t"),
        &format!("{deny}|User :a|--topic|t"),
        &format!("{deny}|User: a|--topic|t"),
        &format!("{deny}|User:a\u{a0}|--topic|t"),
        &format!("{deny}|User:a|--topic|t "),
        &format!("{deny}|User:a|--topic|* "),
        &format!("{deny}|User:a|--group|\u{200b}g|--prefix"),
        &format!("{deny}|User:a|--group|g\r"),
        &format!("{deny}|User:a|--topic|t|--host| 192.0.2.7"),
        "acl|add|--operation|create-tokens|--deny|User:a|--user|User: b",
        "quota|set|--producer-byte-rate|1MiB|--user|a ",
        "quota|set|--producer-byte-rate|1MiB|--client-id| c",
        "user|create|a |--password-stdin",
        "token|create|--owner|User: a",
    ] {
        let words: Vec<&str> = line.split('|').collect();
        assert_fails(
            runner::run("", &words, b""),
            2,
            "begins or ends with a space",
        );
    }
}

#[test]
fn the_schema_registry_takes_the_clusters_tls_and_password() {
    let (_port, address) = reserve_port();
    let secured = Secured::start(&format!("ringmain.schema.registry.listen = \"{address}\""));
    let register = format!("schema register s --type avro --registry {address}");
    secured.as_admin(&register, "\"long\"");
    let list = format!("schema list --registry {address}");
    let stale = secured.login("admin", "old-secret", "");
    assert_fails(
        secured.run(&stale, &list, ""),
        1,
        "check the SASL credentials",
    );
    let plain = format!("schema list --registry http://{address}");
    assert_fails(secured.run(&secured.admin, &plain, ""), 1, "https://");

    let stranger = Authority::create();
    let distrust = format!(
        "ssl.truststore.location={}",
        stranger.truststore().display()
    );
    let login = secured.login("admin", "admin-secret", &distrust);
    assert_fails(secured.run(&login, &list, ""), 1, "schema.registry.ssl.*");
    let trusted = secured.authority.truststore();
    let own = format!(
        "{distrust}\nschema.registry.ssl.ca.location={}",
        trusted.display()
    );
    succeeded(secured.run(&secured.login("admin", "admin-secret", &own), &list, ""));
}

#[test]
#[ignore = "gate, release"]
fn users_acls_and_quotas_are_managed_and_take_effect() {
    let secured = Secured::start("");
    secured.as_admin("topic create orders", "");
    secured.as_admin("user create alice --password-stdin", "old-secret\n");
    let again = secured.run(&secured.admin, "user create alice --password-stdin", "x");
    assert_fails(again, 1, "exists already");
    secured.as_admin(
        "user update alice --password-stdin --iterations 4097",
        "new-secret",
    );
    assert_eq!(
        secured.as_admin("user list --json", "").json()[1],
        json!({"name": "alice", "credentials": [
            {"mechanism": "SCRAM-SHA-256", "iterations": 4097},
            {"mechanism": "SCRAM-SHA-512", "iterations": 4097},
        ]})
    );
    let stale = secured.login("alice", "old-secret", "");
    assert_fails(
        secured.run(&stale, "topic list", ""),
        1,
        "SASL_AUTHENTICATION_FAILED",
    );

    let alice = secured.login("alice", "new-secret", "sasl.mechanism=SCRAM-SHA-512");
    assert_fails(
        secured.run(&alice, "produce orders", "a\n"),
        1,
        "ACL on the topic",
    );
    assert_fails(secured.run(&alice, "acl list", ""), 1, "ACL on the cluster");
    let added = secured.as_admin(
        "acl add --allow User:alice --producer --topic ord --prefix",
        "",
    );
    assert!(added.text().starts_with("added 3 ACLs"), "{}", added.text());
    succeeded(secured.run(&alice, "produce orders", "a\n"));
    assert_fails(
        secured.run(&alice, "consume orders", ""),
        1,
        "cannot read partition 0 of `orders`",
    );
    secured.as_admin(
        "acl add --allow User:alice --consumer --topic orders --group g",
        "",
    );
    assert_eq!(
        succeeded(secured.run(&alice, "consume orders", "")).text(),
        "a\n"
    );
    assert_eq!(
        secured
            .as_admin("acl list --topic orders --operation write --json", "")
            .json(),
        json!([{"resource": "topic", "pattern": "prefixed", "name": "ord", "principal": "User:alice",
            "host": "*", "operation": "write", "permission": "allow"}])
    );

    let status = format!(
        "cluster status --can-stop 99 --admin {}",
        secured.broker.ready().admin
    );
    assert_fails(
        secured.run(&secured.admin, &status, ""),
        2,
        "knows no node 99",
    );
    assert_fails(
        secured.run(&alice, &status, ""),
        1,
        "Describe on the cluster",
    );
    assert_fails(secured.run(&stale, &status, ""), 1, "the log-in failed");
    let reserve = format!("{status} --reserve 1");
    assert_fails(secured.run(&alice, &reserve, ""), 1, "Alter on the cluster");
    assert_fails(
        secured.run(&secured.admin, &reserve, ""),
        1,
        "knows no node 99",
    );

    let count = |line| secured.as_admin(line, "").json().as_array().unwrap().len();
    assert_eq!(
        count("acl remove --principal User:alice --dry-run --json"),
        6
    );
    assert_eq!(count("acl remove --topic orders --json"), 2);
    assert_eq!(count("acl list --json"), 4);

    secured.as_admin("quota set --user alice --default-client-id --producer-byte-rate 2MiB --request-percentage 50", "");
    secured.as_admin("quota set --ip 192.0.2.7 --connection-creation-rate 5", "");
    secured.as_admin(
        "quota delete --user alice --default-client-id request-percentage",
        "",
    );
    assert_eq!(
        secured
            .as_admin("quota list --user alice --json", "")
            .json(),
        json!([{"entity": {"user": "alice", "client-id": null}, "quotas": {"producer_byte_rate": 2097152.0}}])
    );
    assert_eq!(count("quota list --json"), 2);
    assert_fails(
        secured.run(&secured.admin, "quota delete --user alice", ""),
        1,
        "no quota matches",
    );

    secured.as_admin("user delete alice", "");
    assert_fails(
        secured.run(&alice, "topic list", ""),
        1,
        "SASL_AUTHENTICATION_FAILED",
    );

    let stranger = Authority::create();
    for (extra, expected) in [
        (
            format!(
                "ssl.truststore.location={}",
                stranger.truststore().display()
            ),
            "ssl.truststore",
        ),
        (
            "security.protocol=PLAINTEXT".to_owned(),
            "security.protocol=SSL or SASL_SSL",
        ),
        ("security.protocol=SSL".to_owned(), "it requires a log-in"),
    ] {
        let login = secured.login("admin", "admin-secret", &extra);
        assert_fails(secured.run(&login, "topic list", ""), 1, expected);
    }
}

#[test]
#[ignore = "gate, release"]
fn long_running_commands_reauthenticate() {
    let secured = Secured::start("connections.max.reauth.ms = 2000");
    secured.as_admin("topic create slow", "");
    // Without acknowledgements, a record that is sent on an expired session is lost.
    let mut producer = runner::command(
        &secured.broker.bootstrap(),
        &["produce", "slow", "--acks", "0"],
    )
    .env("RINGMAIN_COMMAND_CONFIG", &secured.admin)
    .spawn()
    .unwrap();
    let mut input = producer.stdin.take().unwrap();
    input.write_all(b"before\n").unwrap();

    let bench =
        "bench end-to-end --rate 200 --partitions 2 --seconds 2.5 --warm-up-seconds 0 --json";
    let report = secured.as_admin(bench, "").json();
    assert_eq!(report["lost_connections"], 0, "{report}");

    input.write_all(b"after\n").unwrap();
    drop(input);
    assert_eq!(runner::wait(&mut producer, "produce"), Some(0));
    eventually("both records arrive", TIMEOUT, || {
        secured.as_admin("consume slow", "").text() == "before\nafter\n"
    });

    // Requests and responses that are larger than the buffers of TLS.
    let produced = secured
        .as_admin("bench produce --topic large --bytes 8MiB --json", "")
        .json();
    let consumed = secured
        .as_admin("bench consume --topic large --json", "")
        .json();
    assert!(produced["records"].as_u64() > Some(0), "{produced}");
    assert_eq!(consumed["records"], produced["records"]);
}

#[test]
fn the_properties_of_librdkafka_log_in_at_an_address_with_a_scheme() {
    let secured = Secured::start("");
    let file = secured.authority.directory().join("kcat.conf");
    let text = format!(
        "bootstrap.servers=SASL_SSL://{}\nsecurity.protocol=sasl_ssl\nsasl.mechanisms=SCRAM-SHA-256\n\
         sasl.username=admin\nsasl.password=admin-secret\nssl.ca.location={}\n",
        secured.broker.bootstrap(),
        secured.authority.truststore().display()
    );
    fs::write(&file, text).unwrap();
    let mut command = runner::command(
        "",
        &[
            "topic",
            "create",
            "a",
            "--command-config",
            file.to_str().unwrap(),
        ],
    );
    command.env_remove("RINGMAIN_BOOTSTRAP");
    let ended = crate::support::run_to_end(command);
    assert!(ended.stdout.starts_with("created topic `a`"), "{ended:?}");
}

#[test]
fn mistakes_are_refused_before_connecting() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "security.protcol=SSL\n").unwrap();
    let misspelt = format!("bench produce --command-config {}", file.path().display());
    for (line, expected) in [
        (misspelt.as_str(), "did you mean `security.protocol`"),
        (
            "acl remove --operation read",
            "give a principal or a resource",
        ),
        ("acl add --allow alice --producer --topic t", "User:NAME"),
        ("quota set --producer-byte-rate 1MiB", "give --user"),
        (
            "quota set --default-ip --producer-byte-rate 1MiB",
            "is for --ip",
        ),
        ("user create alice --password=my-secret", "--password"),
        (
            "cluster status --can-stop 1 --admin https://a:my-secret@127.0.0.1:1",
            "give --admin as",
        ),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        assert_fails(runner::run("no-address", &words, b""), 2, expected);
    }
}
