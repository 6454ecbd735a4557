//! Properties, encodings, `--override`, the environment and bootstrap servers.

use std::os::unix::ffi::OsStringExt;

use super::*;

/// The configuration and its warnings, or the error.
pub(super) type Loaded = Result<(BrokerConfig, Vec<String>), String>;

pub(super) fn load(name: &str, bytes: &[u8], extra: &ExtraSources) -> Loaded {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    let overrides = Overrides {
        config: Some(path),
        ..Overrides::default()
    };
    let prefix = format!("{}/", directory.path().display());
    let short = |it: &dyn ToString| it.to_string().replace(&prefix, "");
    match BrokerConfig::load_with(overrides, extra, |_| false) {
        Ok((config, warnings)) => Ok((config, warnings.iter().map(|it| short(it)).collect())),
        Err(error) => Err(short(&error)),
    }
}

pub(super) fn file(name: &str, text: &str) -> Loaded {
    load(name, text.as_bytes(), &ExtraSources::default())
}

pub(super) fn properties(text: &str) -> Loaded {
    file("s.properties", text)
}

pub(super) fn sources(variables: &[(&str, &str)], assignments: &[&str]) -> ExtraSources {
    ExtraSources {
        assignments: assignments.iter().map(ToString::to_string).collect(),
        environment: variables
            .iter()
            .map(|(a, b)| (a.into(), b.into()))
            .collect(),
        reads_environment: true,
    }
}

pub(super) fn environment(variables: &[(&str, &str)]) -> Loaded {
    load("s.properties", b"", &sources(variables, &[]))
}

fn rack(loaded: Loaded) -> String {
    loaded.unwrap().0.rack.unwrap()
}

#[test]
fn properties_are_read_as_java_reads_them() {
    for (text, expected) in [
        ("broker.rack=a", "a"),
        ("  broker.rack : a b \t\n", "a b"),
        ("broker.rack a", "a"),
        ("broker.rack=1", "1"),
        ("broker.rack=a=b:c", "a=b:c"),
        ("broker.rack=a,\\\n    b", "a,b"),
        ("broker.rack=a\\", "a"),
        ("broker.rack=\\u00e9\\:\\\\", "é:\\"),
        ("! x \\\n# C:\\users\nbroker.rack=a", "a"),
        ("# x\rbroker.rack=a\r\nnode.id=2\r", "a"),
    ] {
        let (config, warnings) = properties(text).unwrap();
        assert_eq!(config.rack.as_deref(), Some(expected), "{text}");
        assert_eq!(warnings, [""; 0], "{text}");
    }
}

#[test]
fn the_last_of_two_properties_counts_and_the_first_is_reported() {
    let (config, warnings) = properties("num.partitions=x\n\nnum.partitions=4").unwrap();
    assert_eq!(config.num_partitions, 4);
    let warning = "s.properties:1: `num.partitions` is set again on line 3, which overrides this";
    assert_eq!(warnings, [warning]);
}

#[test]
fn quotes_and_comments_in_a_property_are_reported() {
    let (config, warnings) = properties("broker.rack=a # zone").unwrap();
    assert_eq!(config.rack.as_deref(), Some("a # zone"));
    assert!(
        warnings[0].contains("followed by a comment"),
        "{warnings:?}"
    );
    let error = properties("broker.rack=a\nnum.partitions=\"3\"").unwrap_err();
    assert!(error.starts_with("s.properties:2: `num.partitions` is in quotes"));
}

#[test]
fn the_format_follows_from_name_and_content() {
    for (name, text) in [
        ("server.conf", "broker.rack=7"),
        ("stdin", "broker.rack=7\nlog.dirs=/data"),
        ("server.conf", "broker.rack = '7'"),
        // Release 0.1.0 read TOML from a file of any name.
        ("server.properties", "broker.rack = \"7\""),
        ("server.properties", "[broker]\nrack = '7' # zone"),
    ] {
        assert_eq!(rack(file(name, text)), "7", "{name}: {text}");
    }
    let error = file("server.conf", "broker.rack = '7'\nlog.dirs = /data").unwrap_err();
    assert!(
        error.starts_with("server.conf:2: not valid TOML"),
        "{error}"
    );
    let error = file("s.toml", "log.dirs=/data").unwrap_err();
    assert!(error.ends_with("name the file *.properties"), "{error}");
}

#[test]
fn every_encoding_gives_the_same_value() {
    for (name, text) in [
        ("s.toml", "broker.rack = 'Zürich'\r\n"),
        ("s.properties", "broker.rack=Zürich\r\n"),
    ] {
        let marked = format!("\u{feff}{text}");
        let utf_16 = |text: &str, to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(to_bytes).collect()
        };
        for (bytes, warning_count) in [
            (text.as_bytes().to_vec(), 0),
            (marked.as_bytes().to_vec(), 0),
            (utf_16(&marked, u16::to_le_bytes), 0),
            (utf_16(&marked, u16::to_be_bytes), 0),
            (utf_16(text, u16::to_le_bytes), 0),
            (utf_16(text, u16::to_be_bytes), 0),
            (text.chars().map(|c| c as u8).collect(), 1),
        ] {
            let (config, warnings) = load(name, &bytes, &ExtraSources::default()).unwrap();
            assert_eq!(config.rack.as_deref(), Some("Zürich"), "{bytes:?}");
            assert_eq!(warnings.len(), warning_count, "{bytes:?}");
            assert!(warnings.iter().all(|it| it.contains("read as Latin-1")));
        }
    }
}

#[test]
fn an_unreadable_encoding_is_named() {
    for (bytes, expected) in [
        (&b"\xFF\xFE\0\0a\0\0\0"[..], "is in UTF-32"),
        (b"\xFF\xFEa\0=", "not valid UTF-16LE"),
        (b"\xEF\xBB\xBFa=\xFC", "not valid UTF-8"),
        (b"node.id=1\na\0=\0", "has NUL bytes"),
    ] {
        let error = load("f", bytes, &ExtraSources::default()).unwrap_err();
        assert!(
            error.starts_with("f: ") && error.contains(expected),
            "{error}"
        );
    }
    let overrides = Overrides {
        config: Some("/dev/zero".into()),
        ..Overrides::default()
    };
    let error = BrokerConfig::load(overrides).unwrap_err().to_string();
    assert!(error.contains("larger than 16 MiB"), "{error}");
}

#[test]
fn each_source_overrides_those_before_it() {
    let variables = [("KAFKA_BROKER_RACK", "variable")];
    let with = |extra| rack(load("s.properties", b"broker.rack=file", &extra));
    assert_eq!(with(sources(&[], &[])), "file");
    assert_eq!(with(sources(&variables, &[])), "variable");
    let assignments = ["broker.rack=first", "broker.rack=a=b"];
    assert_eq!(with(sources(&variables, &assignments)), "a=b");
}

#[test]
fn errors_name_their_source_and_no_secret() {
    let assign = |it| load("f", b"", &sources(&[], &[it]));
    let mut not_utf_8 = sources(&[], &[]);
    let value = OsString::from_vec(b"secret\xFF".to_vec());
    not_utf_8.environment.push(("KAFKA_LOG_DIRS".into(), value));
    for (loaded, expected) in [
        (
            properties("\n\nnum.partitions=x"),
            "s.properties:3: Invalid value x",
        ),
        (
            properties("\nlog.dirs=C:\\users"),
            "s.properties:2: `--config` has a malformed",
        ),
        (
            properties("super.user=User:a"),
            "s.properties:1: unknown setting `super.user`; did",
        ),
        (
            properties("sasl.login.class=x.Login"),
            "s.properties:1: `sasl.login.class` cannot",
        ),
        (
            properties("ssl.keystore.key=-BEGIN\nsecret1\nsecret2=="),
            "s.properties:2: `--config` has a line that is no setting",
        ),
        (assign("num.partitions=0"), "--override: Invalid value 0"),
        (assign("log.dirs=,"), "--override: `log.dirs` is empty"),
        (
            assign("ssl.key.passwordsecret"),
            "`--override` expects KEY=VALUE",
        ),
        (
            assign("ssl.key.password:secret="),
            "`--override` expects KEY=VALUE",
        ),
        (assign("=secret"), "`--override` expects KEY=VALUE"),
        (
            environment(&[("KAFKA_NODE_ID", "")]),
            "KAFKA_NODE_ID: Invalid value",
        ),
        (
            environment(&[("KAFKA_LISTENERS", "TLS://a:1")]),
            "KAFKA_LISTENERS: `listeners` has",
        ),
        (
            environment(&[("KAFKA_SSL_KEY_PASSWORD", "${secret:x}")]),
            "KAFKA_SSL_KEY_PASSWORD: `ssl",
        ),
        (
            environment(&[("KAFKA_NODEID", "2")]),
            "KAFKA_NODEID: unknown setting `nodeid`; did",
        ),
        (
            environment(&[("KAFKA_CFG_SSL_REQUIRED", "true")]),
            "KAFKA_CFG_SSL_REQUIRED: unknown setting",
        ),
        (
            load("f", b"", &not_utf_8),
            "KAFKA_LOG_DIRS: `log.dirs` is not valid UTF-8",
        ),
    ] {
        let error = loaded.expect_err(expected);
        assert!(error.starts_with(expected), "{error}");
        assert!(
            !error.replace("token.secret", "").contains("secret"),
            "{error}"
        );
    }
}

#[test]
fn variables_of_other_programs_do_not_stop_the_broker() {
    let (_, warnings) = environment(&[
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_JMX_PORT", "9101"),
        ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
        ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
        ("KAFKA_HEADLESS_SERVICE_HOST", "10.0.0.1"),
        ("KAFKA_REST_URL", "a:1"),
        ("CLUSTER_ID", "MkU3OEVBNTcwNTJENDM2Qg"),
    ])
    .unwrap();
    assert_eq!(
        warnings,
        [
            "KAFKA_REST_URL: ignored, because `rest.url` is no setting",
            "CLUSTER_ID: has no effect: a cluster generates its id when it forms"
        ]
    );
}

#[test]
fn a_foreign_key_after_a_secret_is_a_key_and_a_jaas_option_is_not() {
    let (_, warnings) = properties("ssl.key.password=a\nmy.plugin.mode=fast").unwrap();
    let expected = "s.properties:2: ignored, because `my.plugin.mode` is no setting";
    assert_eq!(warnings[0], expected);
    for line in ["oauth.client.id=\"a\"", "user_a.b=c", "a.B required", "a.b"] {
        let error = properties(&format!("sasl.jaas.config=a\n{line}")).unwrap_err();
        assert!(error.contains("a line that is no setting"), "{error}");
    }
}

#[test]
fn a_zookeeper_era_broker_runs_alone_unless_it_needs_others() {
    let zookeeper = ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181");
    let (config, warnings) = environment(&[
        zookeeper,
        ("KAFKA_BROKER_ID", "7"),
        ("KAFKA_ADVERTISED_HOST_NAME", "kafka"),
        ("KAFKA_PORT", "9094"),
    ])
    .unwrap();
    assert!(config.ignores_zookeeper);
    assert_eq!(config.node_id.0, 7);
    assert_eq!(config.listen.to_string(), ":9094");
    assert_eq!(config.advertised.unwrap().to_string(), "kafka:9094");
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    assert!(warnings[0].contains("runs alone"), "{warnings:?}");

    let factor = ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "3");
    let error = environment(&[zookeeper, factor]).unwrap_err();
    assert!(error.contains("`controller.quorum.voters`"), "{error}");
    let voters = ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@localhost:9093");
    let (config, _) = environment(&[zookeeper, factor, voters]).unwrap();
    assert!(!config.ignores_zookeeper);
}

#[test]
fn a_files_listener_without_a_host_is_advertised_under_the_hosts_name() {
    let (config, _) = properties("listeners=PLAINTEXT://:1").unwrap();
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    assert_eq!(config.listen.to_string(), ":1");
    assert_eq!(
        config.advertised.unwrap().host,
        name.trim().replace("(none)", "localhost")
    );
}

#[test]
fn an_advertised_address_that_is_not_bound_is_noticed() {
    for (bind, advertised, is_noticed) in [
        ("127.0.0.1:1", "127.0.0.2:1", true),
        ("localhost:1", "broker:1", true),
        ("10.0.0.1:1", "localhost:1", true),
        (":1", "broker:2", true),
        ("127.0.0.1:1", "localhost:1", false),
        ("10.0.0.1:1", "broker:0", false),
        ("0.0.0.0:1", "10.0.0.1:1", false),
    ] {
        let text =
            format!("listeners=PLAINTEXT://{bind}\nadvertised.listeners=PLAINTEXT://{advertised}");
        let notice = properties(&text).unwrap().0.client_listeners[0].forwarding_notice();
        assert_eq!(notice.is_some(), is_noticed, "{text}");
    }
}

#[test]
fn bitnamis_variables_are_settings_and_users() {
    let mut variables = vec![
        ("KAFKA_CFG_NODE_ID", "0"),
        ("KAFKA_NODE_ID", "5"),
        ("KAFKA_CFG_LISTENERS", "SASL_PLAINTEXT://localhost:9092"),
        ("KAFKA_CLIENT_USERS", "a,b"),
        ("KAFKA_CLIENT_PASSWORDS", r"x,y\z"),
    ];
    let (config, _) = environment(&variables).unwrap();
    assert_eq!(config.node_id.0, 0);
    let entries = &config.settings.static_entries;
    assert!(entries["sasl.jaas.config"].ends_with(r#" required "user_a"="x" "user_b"="y\\z";"#));
    assert!(entries["ringmain.scram.initial.users"].ends_with(r#"512=[name="b",password="y\z"]"#));
    variables.pop();
    let error = environment(&variables).unwrap_err();
    assert!(error.contains("one password for each name"), "{error}");
}

#[test]
fn the_listeners_default_to_those_of_kafkas_image() {
    let advertised = ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://broker:29092");
    for (text, variables, bind, told) in [
        ("", &[][..], ":9092", "localhost:9092"),
        ("", &[advertised], "0.0.0.0:29092", "broker:29092"),
        (
            "listeners=PLAINTEXT://:1",
            &[("KAFKA_BROKER_ID", "-1")],
            ":1",
            "localhost:1",
        ),
        (
            "advertised.listeners=PLAINTEXT://:2",
            &[("HOSTNAME", "pod")],
            "0.0.0.0:2",
            "pod:2",
        ),
        (
            "listeners=PLAINTEXT://a:1",
            &[advertised],
            "a:1",
            "broker:29092",
        ),
    ] {
        let (config, _) = load("f", text.as_bytes(), &sources(variables, &[])).unwrap();
        assert_eq!(config.listen.to_string(), bind);
        assert_eq!(config.advertised.unwrap().to_string(), told);
    }
}

#[test]
fn a_single_node_warns_of_settings_that_need_more() {
    let text = "default.replication.factor=3\nmin.insync.replicas=2\noffsets.topic.replication.factor=3\n\
                transaction.state.log.replication.factor=2\ntransaction.state.log.min.isr=1";
    let (config, warnings) = properties(text).unwrap();
    assert_eq!(warnings.len(), 4, "{warnings:?}");
    for (line, warning) in (1..).zip(&warnings) {
        assert!(warning.starts_with(&format!("s.properties:{line}: ")));
        assert!(warning.contains("the cluster has 1 broker,"), "{warning}");
    }
    assert_eq!(replicas::unsatisfied(&config.settings, 2).len(), 2);
    assert_eq!(replicas::unsatisfied(&config.settings, 3), []);
    let (config, _) = properties("min.insync.replicas=2").unwrap();
    let warnings = replicas::unsatisfied(&config.settings, 3);
    assert!(warnings[0].1.contains("`default.replication.factor` is 1"));
}

fn with_servers(servers: &str, bind: &str, advertised: &str) -> Loaded {
    properties(&format!(
        "controller.quorum.bootstrap.servers={servers}\ncontroller.listener.names=C\n\
         listeners=PLAINTEXT://:1,C://{bind}\nadvertised.listeners=PLAINTEXT://a:1,{advertised}"
    ))
}

#[test]
fn a_node_with_bootstrap_servers_finds_its_own_address() {
    for (servers, bind, advertised, expected) in [
        ("", ":2", "", None),
        ("localhost:2", ":2", "", Some("localhost:2")),
        ("localhost:2", "127.0.0.1:2", "", Some("localhost:2")),
        ("0.0.0.0:2", ":2", "", None),
        ("A:2,", ":2", "", Some("A:2")),
        ("C://b:3", ":2", "C://b:3", Some("b:3")),
        ("localhost:3", "localhost:2", "", Some("localhost:2")),
        ("localhost:2", "127.0.0.2:2", "", Some("127.0.0.2:2")),
        ("a:2", "127.0.0.2:2", "", Some("127.0.0.2:2")),
        ("b:2", ":2", "C://a:2", Some("a:2")),
        ("c:2,a:2,b:2", ":2", "", Some("a:2")),
        ("localhost:2,b:2", ":2", "C://a:2", Some("a:2")),
    ] {
        let (config, warnings) = with_servers(servers, bind, advertised).unwrap();
        let listener = config.cluster.controller_listener.clone();
        let address = listener.map(|it| it.advertised.to_string());
        assert_eq!(address.as_deref(), expected, "{servers} at {bind}");
        assert_eq!(warnings, [""; 0]);
    }
    // Another container of the same host.
    let (config, _) = with_servers("a:2", ":2", "C://a:3").unwrap();
    assert!(config.cluster.is_clustered() && !config.cluster.is_standalone());
    for (servers, expected) in [
        ("b:2", "add C://HOST:PORT to `advertised.listeners`"),
        ("b:2,0.0.0.0:2", "no node can connect"),
        ("b", "expects HOST:PORT"),
        ("localhost:2\nprocess.roles=broker", "has no `controller`"),
    ] {
        let error = with_servers(servers, ":2", "").unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_list_of_voters_takes_precedence_over_bootstrap_servers() {
    let (config, warnings) =
        with_servers("x:2\ncontroller.quorum.voters=1@a:2,2@b:2", ":2", "").unwrap();
    assert_eq!(config.cluster.bootstrap_servers, []);
    assert!(warnings[0].contains("has no effect"), "{warnings:?}");
}
