//! `ringmain kafka-script`, with command lines as compose files have them.

use std::io::{BufRead, BufReader};

use crate::runner::{Ended, command, run, wait};
use crate::security::Secured;
use crate::support::{Broker, Settings, reserve_port, temp_dir};

fn script(at: &str, line: &str, input: &str) -> Ended {
    let mut words = vec!["kafka-script"];
    words.extend(line.split(' '));
    words.extend(["--bootstrap-server", at]);
    run("", &words, input.as_bytes())
}

#[track_caller]
fn output(at: &str, line: &str) -> String {
    let ended = script(at, line, "");
    assert_eq!(ended.code, Some(0), "{line}: {}", ended.stderr);
    ended.text().to_owned()
}

/// Runs each line, and expects the text in its output.
#[track_caller]
fn expect(at: &str, steps: &[(&str, &str)]) {
    for (line, expected) in steps {
        let text = output(at, line);
        assert!(text.contains(expected), "{line}: {text}");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_set_up_container_creates_and_changes_topics() {
    let broker = Broker::start();
    let at = &broker.bootstrap();
    let create = "kafka-topics.sh --create --topic a.b --partitions 2 --replication-factor 1";
    assert_eq!(output(at, "kafka-topics.sh --list"), "");
    expect(
        at,
        &[
            (
                &format!("{create} --config cleanup.policy=compact,delete"),
                "2 partitions",
            ),
            (&format!("{create} --if-not-exists"), "exists already"),
            (
                "kafka-topics --create --topic=a-b --partition 1",
                "1 partition",
            ),
            (
                "kafka-topics --describe --topic a.b",
                "\tPartitionCount: 2\tReplicationFactor: 1\tConfigs: cleanup.policy=compact,delete",
            ),
            (
                "kafka-topics --alter --topic a.b --partitions 3",
                "3 partitions",
            ),
            (
                "kafka-topics --describe",
                "\tTopic: a.b\tPartition: 2\tLeader: 1\tReplicas: 1\tIsr: 1\n",
            ),
            (
                "kafka-configs --alter --entity-type topics --entity-name a-b --add-config retention.ms=7000,cleanup.policy=[delete,compact]",
                "2 settings",
            ),
            (
                "kafka-configs --describe --topic a-b",
                "cleanup.policy=delete,compact\n  retention.ms=7000",
            ),
            (
                "kafka-configs --alter --entity-type brokers --entity-default --add-config log.retention.ms=9000",
                "",
            ),
            (
                "kafka-configs --describe --entity-type brokers --entity-name 1",
                "9000",
            ),
            (
                "kafka-broker-api-versions.sh",
                &format!("{at} (id: 1 rack: null isFenced: false) -> (\n\tProduce(0): "),
            ),
            (
                "kafka-metadata-quorum.sh describe --status",
                "LeaderId:               1\n",
            ),
        ],
    );
    let id = &run(at, &["cluster", "status", "--json"], b"").ok().json()["cluster_id"];
    let expected = format!("Cluster ID: {}\n", id.as_str().unwrap());
    assert_eq!(output(at, "kafka-cluster.sh cluster-id"), expected);
    assert_eq!(output(at, "kafka-topics --list --topic a.*"), "a-b\na.b\n");
    assert_eq!(
        output(at, "kafka-topics --describe --under-replicated-partitions"),
        ""
    );
    output(at, "kafka-topics --delete --topic a.b");
    output(at, "kafka-topics --delete --topic a.b --if-exists");
    assert_eq!(output(at, "kafka-topics --list"), "a-b\n");
    for (line, expected) in [
        ("kafka-topics --create --topic a-b", "already exists"),
        ("kafka-topics --describe --topic a.b", "does not exist"),
        ("kafka-topics --delete --topic a.b", "does not exist"),
    ] {
        let ended = script(at, line, "");
        assert_eq!(ended.code, Some(1), "{line}");
        assert!(ended.stderr.contains(expected), "{line}: {}", ended.stderr);
    }
}

#[test]
#[ignore = "gate, release"]
fn the_console_clients_create_a_topic_and_exchange_records() {
    let broker = Broker::start_without_join_delay();
    let at = &broker.bootstrap();
    let produce = "kafka-console-producer.sh --topic new --property parse.key=true --property key.separator=:";
    script(at, produce, "a:1\nb:2\nc:3\n").ok();
    let consume = |options: &str| {
        output(
            at,
            &format!("kafka-console-consumer.sh --topic new {options}"),
        )
    };
    assert_eq!(
        consume("--from-beginning --max-messages 2 --group g"),
        "1\n2\n"
    );
    let keys = "--from-beginning --max-messages 1 --property print.key=true";
    assert_eq!(consume(keys), "a\t1\n");
    let last = "--partition 0 --offset 2 --max-messages 1 --property print.offset=true --property key.separator={";
    assert_eq!(consume(last), "Offset:2{3\n");
    assert_eq!(consume("--timeout-ms 1"), "");
    assert_eq!(consume("--timeout-ms 1 --group idle"), "");
    assert_eq!(
        output(at, "kafka-console-consumer --include none.* --timeout-ms 1"),
        ""
    );
    assert_eq!(output(at, "kafka-get-offsets.sh --topic new"), "new:0:3\n");
    assert_eq!(
        output(at, "kafka-get-offsets.sh --topic new --time -2"),
        "new:0:0\n"
    );

    let home = temp_dir();
    let file = home.path().join("consumer.properties");
    std::fs::write(&file, "group.id=g").unwrap();
    let resume = format!("--consumer.config {} --max-messages 1", file.display());
    let reset = "kafka-consumer-groups.sh --reset-offsets --group g --topic new:0 --to-earliest";
    output(at, reset);
    assert_eq!(consume(&resume), "3\n");
    output(at, &format!("{reset} --execute"));
    assert_eq!(consume(&resume), "1\n");
    expect(
        at,
        &[(
            "kafka-consumer-groups.sh --describe --all-groups --members --verbose",
            "new",
        )],
    );
    output(at, "kafka-consumer-groups.sh --delete --group idle");
    assert_eq!(output(at, "kafka-consumer-groups.sh --list"), "g\n");
}

#[test]
#[ignore = "gate, release"]
fn a_set_up_container_adds_users_acls_and_quotas() {
    let secured = Secured::start("");
    let at = &secured.broker.bootstrap();
    let as_admin = |line: &str| output(at, &format!("{line} --command-config {}", secured.admin));
    let alice = "kafka-configs.sh --entity-type users --entity-name alice";
    as_admin(&format!(
        "{alice} --alter --add-config SCRAM-SHA-256=[iterations=8192,password=a,b],producer_byte_rate=123456"
    ));
    as_admin(&format!(
        "{alice} --alter --add-config SCRAM-SHA-512=[password=other]"
    ));
    let described = as_admin(&format!("{alice} --describe"));
    for part in ["producer", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        assert!(described.contains(part), "{described}");
    }
    let absent = as_admin("kafka-configs.sh --entity-type users --entity-name bob --describe");
    assert!(!absent.contains("SCRAM-SHA"), "{absent}");
    let login = secured.login("alice", "a,b", "");
    let produce = |topic| {
        let line = format!("kafka-console-producer.sh --topic {topic} --producer.config {login}");
        script(at, &line, "record\n")
    };
    let allow = "kafka-acls.sh --add --allow-principal User:alice";
    as_admin(&format!(
        "{allow} --producer --idempotent --topic app- --resource-pattern-type PREFIXED"
    ));
    as_admin("kafka-acls.sh --add --deny-principal User:alice --topic app-secret");
    produce("app-orders").ok();
    for topic in ["app-secret", "other"] {
        assert_eq!(produce(topic).code, Some(1), "{topic}");
    }
    let listed = as_admin("kafka-acls.sh --list --cluster");
    assert!(listed.contains("IdempotentWrite"), "{listed}");
}

#[test]
#[ignore = "gate, release"]
fn a_script_waits_for_a_broker_that_is_not_up_yet() {
    let (_reservation, address) = reserve_port();
    let at = &address.to_string();
    let words = [
        "kafka-script",
        "kafka-topics",
        "--create",
        "--topic",
        "early",
        "-b",
        at,
    ];
    let mut child = command("", &words).spawn().unwrap();
    let mut notices = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(notices.next().unwrap().unwrap().contains("still trying"));
    let _broker = Settings::default().listen(at).start();
    assert_eq!(wait(&mut child, "kafka-topics"), Some(0));
    assert_eq!(output(at, "kafka-topics --list"), "early\n");
}

#[test]
fn any_other_use_names_what_to_use() {
    let (_reservation, address) = reserve_port();
    for (line, expected) in [
        (
            "kafka-topics.sh --list --zookeeper z:2181",
            "with --bootstrap-server",
        ),
        (
            "kafka-topics.sh --create --topic a --replica-assignment 1",
            "use `ringmain topic move`",
        ),
        (
            "kafka-topics.sh --describe --topics-with-overrides",
            "`--topics-with-overrides` of kafka-topics.sh is not supported; use `ringmain topic`",
        ),
        (
            "kafka-topics.sh --create --topic a --topic b",
            "multiple times",
        ),
        ("kafka-acls.sh --remove --topic a", "use `ringmain acl`"),
        ("kafka-cluster.sh unregister", "use `ringmain cluster`"),
        (
            "kafka-metadata-quorum.sh describe --replication",
            "use `ringmain cluster status`",
        ),
        (
            "kafka-configs.sh --describe --entity-type broker-loggers",
            "use `ringmain config log-level`",
        ),
        (
            "kafka-configs.sh --alter --entity-type brokers --add-config a=1",
            "--entity-name",
        ),
        (
            "kafka-configs.sh --alter --user a --add-config SCRAM-SHA-256=[hunter2]",
            "[password=SECRET]",
        ),
        (
            "kafka-console-consumer.sh --topic a --formatter x",
            "use `ringmain consume`",
        ),
        (
            "kafka-console-consumer.sh --topic a --property print.headers=true",
            "use `ringmain consume`",
        ),
        (
            "kafka-console-producer.sh --topic a --producer-property ssl.key.password=hunter2",
            "--command-config",
        ),
        (
            "kafka-consumer-groups.sh --delete-offsets",
            "use `ringmain group delete-offsets`",
        ),
        (
            "kafka-consumer-groups.sh --delete --group a --topic b",
            "cannot be used with",
        ),
        (
            "kafka-reassign-partitions.sh --list",
            "use `ringmain topic move`",
        ),
    ] {
        let ended = script(&address.to_string(), line, "");
        assert_eq!(ended.code, Some(2), "{line}: {}", ended.stderr);
        assert!(ended.stderr.contains(expected), "{line}: {}", ended.stderr);
        assert!(!ended.stderr.contains("hunter2"), "{}", ended.stderr);
    }
}
