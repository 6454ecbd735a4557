//! `ringmain serve` with what a Kafka operator has: a properties file, `--override` and `KAFKA_*` variables.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;

use crate::support::wire::Wire;
use crate::support::{Ready, Settings, eventually, http_get, run_to_end, temp_dir};

const PROPERTIES: &str = "\
# A combined node that is its own controller
process.roles=broker,controller
node.id=5
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
broker.rack=file
default.replication.factor=3
ringmain.commit.log.bytes=16777216
";

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn serve(home: &Path, properties: &str) -> Command {
    let path = home.join("server.properties");
    let (reservation, free) = crate::support::reserve_port();
    // Keep the port reserved for as long as the broker may start.
    std::mem::forget(reservation);
    fs::write(
        &path,
        properties.replace("localhost:9093", &free.to_string()),
    )
    .unwrap();
    let mut command = Settings::default().command_without_config(&home.join("data"));
    command.arg("--config").arg(path);
    command
}

fn launch(home: &Path, command: &mut Command) -> (Running, Ready) {
    let output = |name| Stdio::from(File::create(home.join(name)).unwrap());
    let read = |name| fs::read_to_string(home.join(name)).unwrap();
    command.stdout(output("out")).stderr(output("log"));
    let mut broker = Running(command.spawn().unwrap());
    eventually("the ready line", Duration::from_secs(60), || {
        assert_eq!(broker.0.try_wait().unwrap(), None, "{}", read("log"));
        read("out").ends_with('\n')
    });
    (broker, Ready::parse(&read("out")).unwrap())
}

/// The id and rack that the broker reports, and its log.
fn start(home: &Path, command: &mut Command) -> (i32, String, String) {
    let (_broker, ready) = launch(home, command);
    let address = ready.kafka.parse().unwrap();
    let response = Wire::connect(address).call(12, &MetadataRequest::default());
    let own = &response.brokers[0];
    let rack = own.rack.as_ref().unwrap().to_string();
    (
        own.node_id.0,
        rack,
        fs::read_to_string(home.join("log")).unwrap(),
    )
}

#[test]
#[ignore = "gate, release"]
fn a_zookeeper_era_container_has_its_topics_at_once_and_says_that_it_runs_alone() {
    let home = temp_dir();
    let mut command = serve(home.path(), "ringmain.commit.log.bytes=16777216");
    command.arg("--kafka-env").envs([
        ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181"),
        (
            "KAFKA_CREATE_TOPICS",
            "wide:1:3,in:3:1,a/b:1:1,c:x,out:2:1:compact",
        ),
    ]);
    for _startup in 0..2 {
        let (_broker, ready) = launch(home.path(), &mut command);
        let run = |words: &[&str]| {
            crate::runner::run(&ready.kafka, words, b"")
                .ok()
                .text()
                .to_owned()
        };
        let status = run(&["cluster", "status"]);
        for part in [
            "2 topics, 5 partitions",
            "ignores zookeeper.connect and runs alone",
        ] {
            assert!(status.contains(part), "{status}");
        }
        assert!(run(&["topic", "describe", "out"]).contains("compact"));
        assert!(
            http_get(&ready.admin, "/v1/overview")
                .1
                .contains("zookeeper_ignored")
        );
        let log = fs::read_to_string(home.path().join("log")).unwrap();
        let for_scripts = "Transitioning from RECOVERY to RUNNING";
        for part in ["`wide`", "`a/b`", "`c:x` creates no topic", for_scripts] {
            assert!(log.contains(part), "{log}");
        }
        assert!(!log.contains("`in`"), "{log}");
    }
}

#[test]
fn the_users_of_a_jaas_file_log_in() {
    let home = temp_dir();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    fs::write(
        home.path().join("jaas.conf"),
        format!("KafkaServer {{\n{module} user_ops=\"right\";\n}};"),
    )
    .unwrap();
    let properties = "listeners=SASL_PLAINTEXT://localhost:0\nsasl.enabled.mechanisms=PLAIN\nringmain.commit.log.bytes=16777216";
    let mut command = serve(home.path(), properties);
    command.arg("--kafka-env").current_dir(&home).env(
        "KAFKA_OPTS",
        "-Djava.security.auth.login.config=./jaas.conf",
    );
    let (_broker, ready) = launch(home.path(), &mut command);
    for (password, code) in [("right", 0), ("wrong", 1)] {
        let client = home.path().join("client.properties");
        let login = format!("sasl.jaas.config={module} username=ops password={password};");
        fs::write(
            &client,
            format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{login}"),
        )
        .unwrap();
        let words = [
            "topic",
            "list",
            "--command-config",
            client.to_str().unwrap(),
        ];
        assert_eq!(
            crate::runner::run(&ready.kafka, &words, b"").code,
            Some(code)
        );
    }

    let section = |options: &str| format!("KafkaClient {{ {module} username=ops {options}; }};");
    let kerberos = "KafkaClient { com.sun.security.auth.module.Krb5LoginModule required; };";
    let own = "sasl.username=ops\nsasl.password=right";
    for (jaas, properties, code, advice) in [
        (&*section("password=right"), "", 0, ""),
        (&section("password=wrong"), "", 1, ""),
        (&section("password=wrong"), own, 0, ""),
        (&section("password=\"${secret}\""), "", 2, "system property"),
        (kerberos, "", 2, "KafkaClient has no"),
        ("KafkaClient {", "", 2, "which KAFKA_OPTS names"),
    ] {
        let (file, client) = (home.path().join("client.conf"), home.path().join("c"));
        fs::write(&file, jaas).unwrap();
        let common = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN";
        fs::write(&client, format!("{common}\n{properties}")).unwrap();
        let mut command = crate::runner::command(&ready.kafka, &["topic", "list"]);
        let option = format!("-Djava.security.auth.login.config={}", file.display());
        command.arg("--command-config").arg(client);
        command.env("KAFKA_OPTS", option);
        let ended = crate::runner::finish(command, b"");
        assert_eq!(ended.code, Some(code), "{jaas}: {}", ended.stderr);
        assert!(ended.stderr.contains(advice), "{jaas}: {}", ended.stderr);
    }
}

#[test]
fn a_properties_file_starts_a_node_and_variables_need_the_flag() {
    let home = temp_dir();
    let mut command = serve(home.path(), PROPERTIES);
    command.env("KAFKA_BROKER_RACK", "variable");
    let (node, rack, log) = start(home.path(), &mut command);
    assert_eq!((node, &*rack), (5, "file"));
    for warning in [
        "ignoring KAFKA_BROKER_RACK; pass --kafka-env",
        "`default.replication.factor` is 3, but the cluster has 1 broker",
    ] {
        assert!(log.contains(warning), "{log}");
    }
}

#[test]
fn variables_override_the_file_and_the_option_overrides_them() {
    let home = temp_dir();
    let mut command = serve(home.path(), PROPERTIES);
    command
        .envs([("KAFKA_BROKER_RACK", "variable"), ("KAFKA_NODE_ID", "6")])
        .args(["--kafka-env", "--override", "node.id=7"])
        .args(["--override", "node.id=8"]);
    let (node, rack, log) = start(home.path(), &mut command);
    assert_eq!((node, &*rack), (8, "variable"));
    assert!(!log.contains("--kafka-env"), "{log}");
}

#[test]
fn a_character_that_only_looks_like_toml_is_named() {
    let home = temp_dir();
    for (text, expected) in [
        ("node.id\u{a0}= 1", "U+00A0"),
        ("broker.rack = “a”", "U+201C"),
    ] {
        let ended = Settings::default()
            .config(text)
            .run_to_end(&home.path().join("data"));
        assert!(ended.stderr.contains(expected), "{ended:?}");
    }
}

#[test]
fn a_broker_that_cannot_join_its_bootstrap_server_runs_alone_only_on_its_own_data() {
    let home = temp_dir();
    let broker_only = PROPERTIES
        .replace(",controller", "")
        .replace(",CONTROLLER://localhost:9093", "")
        .replace("controller.listener.names=CONTROLLER\n", "");
    let ended = run_to_end(serve(home.path(), &broker_only));
    assert_eq!(ended.code, Some(2), "{ended:?}");
    let advice = "add CONTROLLER://HOST:PORT to `listeners`; to run alone, remove `controller.quorum.bootstrap.servers`";
    assert!(ended.stderr.contains(advice), "{ended:?}");
    assert!(!home.path().join("data").exists());

    start(home.path(), &mut serve(home.path(), PROPERTIES));
    let (_, _, log) = start(home.path(), &mut serve(home.path(), &broker_only));
    assert!(log.contains("holds a cluster of one node"), "{log}");
}

#[test]
fn check_prints_one_problem_a_line_and_starts_nothing() {
    let home = temp_dir();
    let check = |properties: &str| {
        let mut command = serve(home.path(), properties);
        command.arg("--check");
        run_to_end(command)
    };
    let inherited = format!("{PROPERTIES}inter.broker.protocol.version=3.6\nlogs.dir=logs\n");
    let ended = check(&inherited);
    assert_eq!(
        (ended.code, &*ended.stdout),
        (Some(0), "the configuration is valid\n"),
        "{ended:?}"
    );
    for warning in [
        ":10: `inter.broker.protocol.version` has no",
        ":11: `logs.dir` has no",
    ] {
        assert!(ended.stderr.contains(warning), "{ended:?}");
    }
    assert!(!home.path().join("data").exists());

    start(home.path(), &mut serve(home.path(), &inherited));
    let table: [(&str, &[&str]); 3] = [
        (
            "num.partitions=0\nmin.insync.replica=2",
            &[":1: Invalid value 0", ":2: unknown setting"],
        ),
        (
            "node.id=6\nlisteners=SSL://localhost:1\nssl.keystore.location=/missing.jks",
            &["node.id", "(/missing.jks) cannot be read"],
        ),
        (
            "node.id=6\nlisteners=SSL://localhost:1,SASL_SSL://localhost:2\nsasl.enabled.mechanisms=PLAIN\n\
             ssl.keystore.location=/a.jks\nlistener.name.sasl_ssl.ssl.keystore.location=/b.jks",
            &["node.id", "(/a.jks)", "(/b.jks)", "PLAIN has no users"],
        ),
    ];
    for (properties, problems) in table {
        let ended = check(properties);
        assert_eq!((ended.code, &*ended.stdout), (Some(2), ""), "{ended:?}");
        let lines = ended.stderr.lines().filter(|it| !it.contains("warning: "));
        let lines: Vec<&str> = lines.collect();
        assert_eq!(lines.len(), problems.len(), "{ended:?}");
        for (line, problem) in lines.iter().zip(problems) {
            assert!(line.contains(problem), "{ended:?}");
        }
    }
}
