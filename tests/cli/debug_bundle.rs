//! `ringmain debug bundle` of a node that runs, and of one that does not start.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer};
use ringmain_config::table::broker_settings;
use ringmain_config::value::Kind;
use tempfile::TempDir;

use crate::clients::{self, Deliveries};
use crate::runner::{self, TIMEOUT};
use crate::support::bundle::{Bundle, MARKER};
use crate::support::certificates::Authority;
use crate::support::waiting::wait_until;
use crate::support::{self, Broker, Ended, Settings, reserve_port, temp_dir};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// The command's working directory. It is also its `PATH`, so the host's journal is not read.
struct Workdir {
    dir: TempDir,
    bootstrap: String,
    _closed_port: std::os::fd::OwnedFd,
}

impl Workdir {
    /// With a bootstrap address at which nothing listens.
    fn new() -> Self {
        let (port, address) = reserve_port();
        Self {
            dir: temp_dir(),
            bootstrap: address.to_string(),
            _closed_port: port,
        }
    }

    /// `@@` in the text stands for the marker.
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, text.replace("@@", MARKER)).unwrap();
        path
    }

    fn command(&self, line: &str) -> Command {
        let line = line.replace("@@", MARKER);
        let mut command = runner::command(&self.bootstrap, &Vec::from_iter(line.split(' ')));
        command.current_dir(&self.dir).env("PATH", self.dir.path());
        command
    }

    #[track_caller]
    fn run(&self, line: &str) -> Ended {
        succeeded(self.command(line))
    }

    #[track_caller]
    fn bundle(&self, options: &str) -> Bundle {
        self.bundle_of(self.command(&format!("debug bundle {options}")))
    }

    /// Checks that neither the archive nor the output has the marker.
    #[track_caller]
    fn bundle_of(&self, mut command: Command) -> Bundle {
        command.arg("--json");
        let ended = succeeded(command);
        assert!(!format!("{ended:?}").contains(MARKER), "{ended:?}");
        let result: serde_json::Value = serde_json::from_str(&ended.stdout).unwrap();
        let archive = self.dir.path().join(result["path"].as_str().unwrap());
        let mode = archive.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let bundle = Bundle::unpack(&archive);
        fs::remove_file(archive).unwrap();
        bundle.assert_lacks(MARKER);
        bundle
    }
}

#[track_caller]
fn succeeded(command: Command) -> Ended {
    let ended = support::run_to_end(command);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended
}

fn sasl_settings(extra: &str) -> String {
    let text = format!(
        r#"
listeners = "SASL_PLAINTEXT://127.0.0.1:0"
inter.broker.listener.name = "SASL_PLAINTEXT"
sasl.enabled.mechanisms = "PLAIN,SCRAM-SHA-256"
sasl.mechanism.inter.broker.protocol = "PLAIN"
"listener.name.sasl_plaintext.plain.sasl.jaas.config" = '{PLAIN} username="admin" password="@@-admin" user_admin="@@-admin" user_bob="@@-bob";'
{extra}"#
    );
    text.replace("@@", MARKER)
}

fn write_login(workdir: &Workdir, user: &str) {
    let text = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={PLAIN} username=\"{user}\" password=\"@@-{user}\";\n"
    );
    workdir.write(user, &text);
}

fn produce_marked_record(broker: &Broker) {
    let mut config = clients::config(&broker.bootstrap());
    config
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", "PLAIN")
        .set("sasl.username", "admin")
        .set("sasl.password", format!("{MARKER}-admin"));
    let deliveries = Deliveries::default();
    let producer = clients::producer(&config, &deliveries);
    let [key, value, name, header] =
        ["key", "value", "name", "header"].map(|it| format!("{MARKER}-{it}"));
    let headers = OwnedHeaders::new().insert(Header {
        key: &name,
        value: Some(&header),
    });
    let record = BaseRecord::with_opaque_to("orders", Box::new(0))
        .key(key.as_bytes())
        .payload(value.as_bytes());
    clients::send(&producer, record.headers(headers));
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(deliveries.acknowledged_count(), 1);
}

#[test]
#[ignore = "gate, release"]
fn the_bundle_of_a_running_node_has_every_part_and_no_secret_or_record() {
    let mut workdir = Workdir::new();
    let closed = workdir.bootstrap.clone();
    let authority = Authority::create();
    let pem = fs::read_to_string(authority.keystore("broker", &[])).unwrap();
    let (key, chain) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());
    let config = sasl_settings(&format!(
        r#"
authorizer.class.name = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
super.users = "User:admin"
ringmain.admin.security.listener = "SASL_PLAINTEXT"
ringmain.scram.initial.users = "SCRAM-SHA-256=[name=carol,password=@@-scram]"
delegation.token.secret.key = "@@-tokens"
ssl.keystore.type = "PEM"
ssl.keystore.key = """{key}"""
ssl.keystore.certificate.chain = """{chain}"""
ssl.truststore.password = "@@-truststore"
sasl.oauthbearer.client.credentials.client.secret = "@@-oauth"
sasl.oauthbearer.token.endpoint.url = "http://app:@@-url@{closed}/token?key=@@-query"
ringmain.tier.url = "s3://bucket/prefix"
ringmain.tier.s3.endpoint = "http://{closed}"
ringmain.tier.s3.region = "local"
ringmain.tier.s3.access.key.id = "@@-key-id"
ringmain.tier.s3.secret.access.key = "@@-s3"
ringmain.tier.s3.session.token = "@@-session"
ringmain.tier.azure.sas.token = "sv=1&sig=@@-sas"
ringmain.tier.azure.client.secret = "@@-azure"
ringmain.console.schema.registry.url = "http://{closed}"
ringmain.console.schema.registry.basic.auth.user.info = "app:@@-registry"
plugin.api.key = "@@-plugin"
"#
    ));
    let variable = format!("SOME_VARIABLE={MARKER}-variable");
    let settings = Settings::default().wrapper(&["env", "RINGMAIN_LOG=debug", &variable]);
    let broker = settings.config(&config).start();
    let source = Settings::default().config(&sasl_settings("")).start();
    workdir.bootstrap = broker.bootstrap();
    write_login(&workdir, "admin");
    write_login(&workdir, "bob");
    workdir.write("password", "@@-dave");
    for line in [
        "topic create orders --config retention.ms=86400123",
        "user create dave --password-file password",
        "config set --broker 1 listener.name.sasl_plaintext.ssl.key.password=@@-dynamic",
        "acl add --allow User:bob --operation describe --cluster",
    ] {
        workdir.run(&format!("{line} --command-config admin"));
    }
    let source_address = source.bootstrap();
    workdir.run(&format!(
        "link create old --source {source_address} --command-config bob --target-config admin"
    ));
    produce_marked_record(&broker);
    workdir.write("node.log", &broker.stderr());

    let (admin, data_dir) = (&broker.ready().admin, broker.data_dir());
    let bundle = workdir.bundle(&format!(
        "--command-config admin --admin {admin} --config {} --data-dir {} --log node.log",
        data_dir.with_extension("toml").display(),
        data_dir.display()
    ));
    bundle.assert_lacks(key.lines().nth(2).unwrap());
    assert_eq!(bundle.missing(), [].into());
    bundle.assert_has_node(1);
    let settings = bundle.json("nodes/1/settings.json");
    assert_eq!(settings["file"]["super.users"], "User:admin");
    assert_eq!(settings["file"]["ssl.keystore.key"], "[hidden]");
    for (path, expected) in [
        ("nodes/1/events.json", "topic_created"),
        ("nodes/1/events.json", "sasl_plaintext.ssl.key.password"),
        ("nodes/1/metrics.txt", "\nringmain_appended_records_total{"),
        ("cluster/metadata.json", r#""retention.ms": "86400123""#),
        ("cluster/links.json", &source_address),
        ("local/settings.txt", "  plugin.api.key=[hidden]\n"),
        ("local/settings.txt", "  ringmain.tier.s3.region=local\n"),
        ("local/serve-check.txt", "the configuration is valid"),
        ("local/data-dir-1/files.txt", " ./core-000/commit-0.log\n"),
        ("local/data-dir-1/state.json", "\"topic_count\""),
        ("local/log.txt", "topic created"),
    ] {
        bundle.assert_has(path, &[expected]);
    }

    // Describe is enough for the status, but events show settings.
    let bundle = workdir.bundle(&format!("--command-config bob --admin {admin}"));
    bundle.assert_has("nodes/1/status.json", &["cluster_id"]);
    for path in ["nodes/1/events.json", "nodes/1/host.json"] {
        assert!(bundle.missing()[path].contains("DescribeConfigs"));
    }
    let missing = workdir.bundle("--command-config admin").missing();
    let reason = &missing["nodes/1/status.json"];
    assert!(
        reason.contains(&format!("give --admin http://{admin}")),
        "{reason}"
    );
}

#[test]
#[ignore = "gate"]
fn a_node_with_authentication_gives_its_events_to_a_login_or_to_its_own_user() {
    let mut workdir = Workdir::new();
    let broker = Settings::default().config(&sasl_settings("")).start();
    workdir.bootstrap = broker.bootstrap();
    write_login(&workdir, "admin");
    workdir.run("topic create orders --command-config admin");
    let (admin, data_dir) = (&broker.ready().admin, broker.data_dir());
    let missing = workdir.bundle(&format!("--admin {admin}")).missing();
    assert!(missing["nodes/1/events.json"].contains("log-in"));
    let missing = workdir.bundle("--command-config admin").missing();
    let advice = format!("give --admin http://{admin}");
    assert!(
        missing["nodes/1/events.json"].contains(&advice),
        "{missing:?}"
    );

    // As release 0.4.0 logged it.
    workdir.write(
        "node.log",
        "WARN audit: log-in failed user=\"@@\" reason=\"unknown user\"\n",
    );
    for options in [
        format!("--command-config admin --admin {admin}"),
        format!(
            "--command-config admin --data-dir {} --log node.log",
            data_dir.display()
        ),
    ] {
        let bundle = workdir.bundle(&options);
        bundle.assert_has("nodes/1/events.json", &["orders"]);
        bundle.assert_lacks(&fs::read_to_string(data_dir.join("admin-token")).unwrap());
    }
}

#[test]
#[ignore = "gate"]
fn the_configuration_leads_to_a_running_node_whose_parts_lack_a_comment_and_a_foreign_key() {
    let workdir = Workdir::new();
    let (_port, registry) = reserve_port();
    let config =
        format!("broker.rack = \"a # {MARKER}\"\nringmain.schema.registry.listen = \"{registry}\"");
    let mut broker = Settings::default().config(&config).start();
    let (bootstrap, admin) = (broker.bootstrap(), broker.ready().admin.clone());
    let register = format!("schema register s --type avro --registry http://{registry}");
    runner::run(&bootstrap, &Vec::from_iter(register.split(' ')), b"\"int\"").ok();
    let record = r#"{"keytype":"NOOP","subject":"foreign-key","magic":0}|"#;
    runner::run(
        &bootstrap,
        &["produce", "_schemas", "-K", "|"],
        record.as_bytes(),
    )
    .ok();
    wait_until("the warning", || {
        broker
            .admin_get("/v1/events")
            .1
            .contains("another registry writes")
    });

    let text = format!("log.dirs=data\nbroker.rack=a # @@\nringmain.admin.listener={admin}\n");
    workdir.write("server.properties", &text);
    let bundle = workdir.bundle("--config server.properties");
    bundle.assert_has("nodes/1/events.json", &["another registry writes"]);
    bundle.assert_has("nodes/1/status.json", &["cluster_id"]);
    bundle.assert_lacks("foreign-key");
    // Without the file.
    let bundle = workdir.bundle_of({
        let mut command = runner::command(&bootstrap, &["debug", "bundle"]);
        command.current_dir(&workdir.dir);
        command
    });
    bundle.assert_has("cluster/metadata.json", &["\"rack\": \"[hidden]\""]);

    broker.kill();
    let missing = workdir.bundle("--config server.properties").missing();
    assert!(missing["nodes/local/events.json"].contains(&admin));
}

#[test]
fn secrets_in_other_files_are_removed_although_the_configuration_is_invalid() {
    let workdir = Workdir::new();
    let closed = &workdir.bootstrap;
    workdir.write("secrets.properties", "pw=@@-provided\n");
    let jaas = format!(
        "KafkaServer {{ {PLAIN} user_a=\"@@-all\"; }};\nown.KafkaServer {{ {PLAIN} user_a=\"@@-own\"; }};"
    );
    workdir.write("jaas.conf", &jaas);
    let text = format!(
        "log.dirs=data\nnum.partitions=oops\nconfig.providers=f\n\
         config.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
         ssl.key.password=${{f:secrets.properties:pw}}\n\
         listener.security.protocol.map=OWN:SASL_PLAINTEXT\n\
         ringmain.tier.s3.endpoint=http://u:@@-url@{closed}\n"
    );
    workdir.write("server.properties", &text);
    workdir.write(
        "node.log",
        &format!("@@-provided @@-all @@-own @@-url at {closed}\n"),
    );
    let mut command =
        workdir.command("debug bundle --config server.properties --kafka-env --log node.log");
    command.env("KAFKA_OPTS", "-Djava.security.auth.login.config=jaas.conf");
    let expected = format!("[hidden] [hidden] [hidden] [hidden] at {closed}\n");
    assert_eq!(workdir.bundle_of(command).text("local/log.txt"), expected);

    let refused = support::run_to_end(workdir.command("debug bundle --config /dev/null"));
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("not a regular file"), "{refused:?}");
}

#[test]
fn bad_settings_are_reported_without_their_secrets() {
    let workdir = Workdir::new();
    let passwords = broker_settings().filter(|it| it.kind == Kind::Password);
    let passwords: Vec<&str> = passwords.map(|it| it.name).collect();
    let mut text = format!(
        "log.dirs=data\n\
         # old password: @@-comment\n\
         num.partitions=@@-number\n\
         @@-alone\n\
         compression.type=@@-Word\n\
         ssl.keystore.pasword=@@-misspelt\n\
         ssl.keystore.pasword@@-joined\n\
         broker.rack=a # @@-trailing\n\
         ringmain.tier.s3.endpoint=key:@@-bare@127.0.0.1\n\
         controller.quorum.bootstrap.servers=u:@@-boot@127.0.0.1:1\n\
         ringmain.tier.url=s3://key:@@/url@bucket\n\
         listeners=PLAINTEXT://app:@@-listener@127.0.0.1:0\n\
         sasl.kerberos.service.name=kafka\\\n  ssl.key.password=@@-swallowed\n\
         listener.name.a.plain.sasl.jaas.config={PLAIN}\n  user_a=\"@@-jaas\";\n\
         listener.name.a.ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMII@@Pem+/==\n"
    );
    text.extend(passwords.iter().map(|it| format!("{it}=@@-{it}\n")));
    workdir.write("server.properties", &text);
    let mut command = workdir.command(
        "debug bundle --config server.properties --kafka-env --override log.retention.ms=@@-option \
         --override @@-no-key",
    );
    for name in [
        "KAFKA_SSL_KEY_PASSWORD",
        "KAFKA_NODE_ID",
        "KAFKA_X",
        "OTHER",
    ] {
        command.env(name, format!("{MARKER}-{}", name.len()));
    }
    let bundle = workdir.bundle_of(command);
    for key in passwords {
        bundle.assert_has("local/settings.txt", &[&format!("  {key}=[hidden]\n")]);
    }
    let lines = [
        "server.properties:1  log.dirs=data\n",
        "server.properties:4  [hidden]\n",
        "server.properties:6  ssl.keystore.pasword=[hidden]\n",
        "KAFKA_SSL_KEY_PASSWORD  ssl.key.password=[hidden]\n",
    ];
    bundle.assert_has("local/settings.txt", &lines);
    let errors = [
        "server.properties:3: ",
        "did you mean `ssl.keystore.password`?",
        "exit status: 2",
    ];
    bundle.assert_has("local/serve-check.txt", &errors);
    bundle.assert_has("local/host.json", &["\"file system\""]);
    bundle.assert_has("index.json", &[env!("CARGO_PKG_VERSION")]);
    assert!(bundle.missing()["local/data-dir-1/files.txt"].starts_with("cannot read data:"));
    assert!(!workdir.dir.path().join("data").exists());
}

#[test]
fn a_file_that_does_not_parse_is_shown_line_by_line() {
    let workdir = Workdir::new();
    let toml = "log.dirs = \"data\"\nbroker.rack = \"@@-unclosed\n@@ stray\n\
                [ssl]\nkey.password = \"@@-key\"\nkeystore.type = \"PEM\"\n";
    workdir.write("node.toml", toml);
    let bundle = workdir.bundle("--config node.toml");
    let expected = "node.toml:1  log.dirs=data\nnode.toml:2  broker.rack=[hidden]\nnode.toml:3  [hidden]\n\
                    node.toml:5  ssl.key.password=[hidden]\nnode.toml:6  ssl.keystore.type=PEM\n--config=node.toml\n";
    assert_eq!(bundle.text("local/settings.txt"), expected);
    bundle.assert_has("local/serve-check.txt", &["node.toml:3: not valid TOML"]);
}

/// Names, sizes and times of change.
fn files_of(dir: &Path) -> String {
    let mut find = Command::new("find");
    find.arg(dir).args(["-printf", "%p %s %C@\n"]);
    succeeded(find).stdout
}

#[test]
fn a_damaged_data_directory_is_described_and_left_unchanged() {
    let workdir = Workdir::new();
    let mut broker = Broker::start();
    runner::run(&broker.bootstrap(), &["topic", "create", "orders"], b"").ok();
    let record = format!("{MARKER}-value\n");
    runner::run(
        &broker.bootstrap(),
        &["produce", "orders"],
        record.as_bytes(),
    );
    broker.kill();
    let dir = broker.data_dir();
    let options = format!("--data-dir {}", dir.display());
    let damage = |name: &str| {
        fs::write(dir.join(name), MARKER.repeat(100)).unwrap();
        let refused = Settings::default().run_to_end(dir);
        assert!(refused.code > Some(0), "{refused:?}");
        let before = files_of(dir);
        let bundle = workdir.bundle(&options);
        assert_eq!(files_of(dir), before);
        bundle.assert_has("local/data-dir-1/files.txt", &[" ./orders-0/", name]);
        let state = bundle.json("local/data-dir-1/state.json");
        assert!(
            refused.stderr.contains(state["error"].as_str().unwrap()),
            "{state}"
        );
        (bundle, state)
    };

    let (_, state) = damage("metadata/quorum.log");
    assert_eq!(
        (&state["node_id"], state["format"].is_u64()),
        (&1.into(), true)
    );
    let (bundle, _) = damage("ringmain.json");
    bundle.assert_has("local/serve-check.txt", &["ringmain.json cannot be read"]);

    let inside = format!("debug bundle {options} -o {}/b.tar.gz", dir.display());
    let refused = support::run_to_end(workdir.command(&inside));
    assert!(
        refused.stderr.contains("is in the data directory"),
        "{refused:?}"
    );
}

#[test]
#[ignore = "gate"]
fn the_log_is_redacted_and_cut_to_its_end() {
    let workdir = Workdir::new();
    let lines = format!(
        "started\nsasl.jaas.config = {PLAIN} user_a=\"@@-jaas\";\nGET https://a:@@-url@host/ failed\n\
         {{\"password\":\"@@-json\"}}\nAuthorization: Bearer @@-token\n\
         -----BEGIN EC PRIVATE KEY-----\n@@\n-----END EC PRIVATE KEY-----\nstopped\n"
    );
    let script = workdir.write("journalctl", &format!("#!/bin/sh\necho \"$1\" '{lines}'"));
    fs::set_permissions(script, fs::Permissions::from_mode(0o700)).unwrap();
    let expected = [
        "--unit=ringmain started",
        "https://[hidden]@host/ failed",
        "stopped",
    ];
    workdir
        .bundle("--data-dir data")
        .assert_has("local/log.txt", &expected);

    // As logrotate's copytruncate leaves it.
    let mut file = fs::File::options()
        .append(true)
        .open(workdir.write("long.log", "first\n"))
        .unwrap();
    file.set_len(9 << 20).unwrap();
    file.write_all(b"partial\nlast\n").unwrap();
    let bundle = workdir.bundle("--log long.log");
    assert_eq!(bundle.text("local/log.txt"), "last\n");
    bundle.assert_has("index.json", &["\"cut\": \"only the last 8"]);

    workdir.write("segment.log", "\0\0\0\x02@@-value");
    let missing = workdir.bundle("--log segment.log").missing();
    assert!(missing["local/log.txt"].contains("it is not text"));
}

#[test]
fn a_node_of_an_earlier_release_and_a_silent_one_are_noted() {
    let [old, silent] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [old_address, silent_address] = [&old, &silent].map(|it| it.local_addr().unwrap());
    thread::spawn(move || {
        for mut socket in old.incoming().flatten() {
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head: String = lines.take_while(|it| !it.is_empty()).collect();
            let (status, body) = match head.contains("/v1/status") {
                true => (200, r#"{"node_id":7,"cluster_id":"a","version":"0.1.0"}"#),
                false => (404, ""),
            };
            let _ = write!(
                socket,
                "HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}"
            );
        }
    });
    let workdir = Workdir::new();
    let bundle = workdir.bundle(&format!("--admin {old_address}"));
    assert_eq!(bundle.json("nodes/7/status.json")["version"], "0.1.0");
    assert!(bundle.missing()["nodes/7/events.json"].contains("earlier release"));
    let bundle = workdir.bundle(&format!("--admin {silent_address} --timeout 0.1"));
    assert!(bundle.missing()["nodes/admin-1"].contains("timeout"));
}

#[test]
fn an_archive_replaces_no_file_and_a_failed_write_leaves_none() {
    let workdir = Workdir::new();
    let mut limited = Command::new("sh");
    limited
        .args([
            "-c",
            "trap '' XFSZ; ulimit -f 0; exec \"$0\" debug bundle -b \"$1\"",
        ])
        .args([&support::broker_binary(), &workdir.bootstrap])
        .current_dir(&workdir.dir);
    let failed = support::run_to_end(limited);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("cannot write"), "{failed:?}");
    assert_eq!(fs::read_dir(&workdir.dir).unwrap().count(), 0);

    let taken = workdir.write("taken", "mine");
    let refused = support::run_to_end(workdir.command("debug bundle -o taken"));
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert_eq!(fs::read_to_string(taken).unwrap(), "mine");
    let summary = workdir.run("debug bundle --output other").stdout;
    for expected in [
        "Wrote other (",
        "No node was reached",
        "names of topics, groups, users",
        "clients' addresses and principals",
    ] {
        assert!(summary.contains(expected), "{summary}");
    }
}
