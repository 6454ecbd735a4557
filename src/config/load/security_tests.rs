//! Secured listeners, their keys, config providers, and secrets in messages.

use std::os::unix::fs::PermissionsExt;

use super::tests::{environment, file, load, properties, sources};
use super::*;
use crate::alter::{BrokerScope, Change, alter_broker};
use crate::describe::describe_families;
use crate::security::SecuritySettings;

const SECURED: &str = r#"
process.roles=broker,controller
controller.quorum.voters=1@a:9093,2@b:9093
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://a:9091,SASL_SSL://a:9092,CONTROLLER://a:9093,SSL://a:9094
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:SSL,SSL:SSL
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:CN=node,O=Example
ssl.keystore.location=/etc/kafka/node.p12
ssl.keystore.password=geheim
listener.name.CONTROLLER.ssl.client.auth=required
listener.name.sasl_ssl.sasl.enabled.mechanisms=PLAIN,OAUTHBEARER
listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    user_alice="geheim";
listener.name.sasl_ssl.oauthbearer.sasl.server.callback.handler.class=\
    org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler
"#;

fn secured(changes: &str) -> Result<(BrokerConfig, Vec<Warning>), String> {
    let files = [SECURED, changes].map(|it| (Path::new("s.properties"), it));
    BrokerConfig::from_texts(&files, Overrides::default()).map_err(|it| it.to_string())
}

#[test]
fn a_secured_file_loads_and_shows_no_secret() {
    let (config, warnings) = secured("").unwrap();
    assert_eq!(warnings, []);
    let controller = SecuritySettings::of_listener(&config.settings, "CONTROLLER");
    assert_eq!(controller.get("ssl.client.auth"), Some("required"));
    assert!(!format!("{config:?}").contains("geheim"));
    let described = describe_families(&config.settings, BrokerScope::ThisBroker);
    let values: Vec<_> = described.iter().map(|it| &it.described.value).collect();
    assert_eq!(values.len(), 4);
    assert_eq!(values[0].as_deref(), Some("required"));
    assert!(described[2].key.ends_with("plain.sasl.jaas.config") && values[2].is_none());
    assert!(!format!("{:?}", described[2].described).contains("geheim"));
}

#[test]
fn the_protocol_chooses_the_inter_broker_listener() {
    for (changes, index) in [
        ("", 0),
        ("security.inter.broker.protocol=SSL", 2),
        ("inter.broker.listener.name=SASL_SSL", 1),
        ("listeners=SSL://a:1,PLAINTEXT://a:2,CONTROLLER://a:9093", 1),
    ] {
        let cluster = secured(changes).unwrap().0.cluster.clone();
        assert_eq!(cluster.inter_broker_listener, index, "{changes}");
    }
}

#[test]
fn mistakes_in_security_settings_are_errors_or_warnings() {
    for (changes, expected) in [
        (
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL",
            "does not name the controller",
        ),
        (
            "security.inter.broker.protocol=SASL_PLAINTEXT",
            "no client listener has",
        ),
        (
            "security.inter.broker.protocol=SSL\ninter.broker.listener.name=PLAINTEXT",
            "only one of",
        ),
        (
            "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
            "needs ZooKeeper",
        ),
        ("authorizer.class.name=my.Authorizer", "StandardAuthorizer"),
        (
            "listener.name.ssl.principal.builder.class=my.Builder",
            "not built in",
        ),
        (
            "listener.name.ssl.ssl.client.auth=yes",
            "configuration listener.name.ssl.ssl.client.auth",
        ),
        ("listener.name.ssl.log.dirs=/a", "no setting of a listener"),
        ("super.users=admin", "expects principals"),
        ("ringmain.schema.registry.listen=8081", "expects HOST:PORT"),
        (
            "ringmain.console.schema.registry.url=http://a:b@registry",
            "without credentials",
        ),
        (
            "ringmain.console.schema.registry.basic.auth.user.info=a",
            "must be USER:PASSWORD",
        ),
        (
            "ringmain.schema.registry.security.listener=CONTROLLER",
            "choose one of the client listeners",
        ),
        (
            "ringmain.admin.security.listener=CONTROLLER",
            "choose one of the client listeners",
        ),
    ] {
        let error = secured(changes).expect_err(changes);
        assert!(error.contains(expected), "{error}");
    }
    for (changes, expected) in [
        (
            "listener.name.typo.ssl.client.auth=required",
            "no such listener",
        ),
        (
            "listener.name.plaintext.ssl.client.auth=required",
            "protocol is PLAINTEXT",
        ),
        (
            "listener.name.ssl.num.network.threads=8",
            "one executor per core",
        ),
        ("authorizer.class.name=", "every client may do everything"),
        ("sasl.kerberos.min.time.before.relogin=1", "Kerberos"),
        ("security.protocol=SSL", "a setting of clients"),
        (
            "listener.name.ssl.max.connections.per.ip=5",
            "the whole node",
        ),
        ("listener.name.controller.max.connections=5", "only clients"),
        (
            "listeners=A://a:1,CONTROLLER://a:9093\nlistener.security.protocol.map=A:PLAINTEXT",
            "so that listener is PLAINTEXT",
        ),
    ] {
        let warnings = format!("{:?}", secured(changes).unwrap().1);
        assert!(warnings.contains(expected), "{changes}: {warnings}");
    }
}

#[test]
fn neither_the_listen_option_nor_the_container_defaults_drop_security() {
    for text in [
        "listeners=SSL://a:1,SASL_SSL://:2",
        "listeners=SASL_SSL:/a:1",
        "listeners=EXTERNAL://a:1\nssl.keystore.location=/a",
    ] {
        let overrides = Overrides {
            listen: Some("h:9".to_owned()),
            ..Overrides::default()
        };
        let loaded = BrokerConfig::from_texts(&[(Path::new("s.properties"), text)], overrides);
        assert!(loaded.is_err(), "{text}");
    }
    let error = environment(&[("KAFKA_SSL_KEYSTORE_FILENAME", "a.p12")]).unwrap_err();
    assert!(error.contains("set KAFKA_LISTENERS"), "{error}");
}

#[test]
fn variables_name_listeners_and_mechanisms_in_every_usual_spelling() {
    for scope in [
        "SASL__SSL_SCRAM___SHA___256",
        "SASL_SSL_SCRAM_SHA_256",
        "SASL_SSL_SCRAM-SHA-256",
    ] {
        let name = format!("KAFKA_LISTENER_NAME_{scope}_SASL_JAAS_CONFIG");
        let variables = [
            (&*name, "x"),
            ("KAFKA_ADVERTISED_LISTENERS", "SASL_SSL://a:1"),
        ];
        let entries = environment(&variables).unwrap().0.settings.static_entries;
        assert_eq!(
            entries["listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config"],
            "x"
        );
        assert_eq!(entries["listeners"], "SASL_SSL://0.0.0.0:1");
    }
}

#[test]
fn a_listeners_key_is_altered_per_broker() {
    let (config, _) = secured("").unwrap();
    let alter = |scope, name: &str, value: &str| {
        let change = Change {
            name: format!("listener.name.{name}"),
            operation: 0,
            value: Some(value.to_owned()),
        };
        alter_broker(&config, scope, &[change]).map_err(|it| it.to_string())
    };
    let (this, all) = (BrokerScope::ThisBroker, BrokerScope::ClusterDefault);
    let altered = alter(this, "ssl.ssl.key.password", "geheim").unwrap();
    assert_eq!(
        altered.entries["listener.name.ssl.ssl.key.password"],
        "geheim"
    );
    assert!(!format!("{altered:?}").contains("geheim"));
    for (scope, name, value, expected) in [
        (all, "ssl.ssl.keystore.location", "/a", "broker id must be"),
        (this, "SSL.ssl.keystore.location", "/a", "did you mean"),
        (
            this,
            "ssl.ssl.principal.mapping.rules",
            "DEFAULT",
            "dynamically",
        ),
        (
            this,
            "ssl.ssl.key.password",
            "${file:/a:b}",
            "only at startup",
        ),
    ] {
        let error = alter(scope, name, value).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn providers_resolve_placeholders() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("f"), "a=geheim\n").unwrap();
    let path = directory.path().display();
    let with = |line: &str| {
        let class = "class=org.apache.kafka.common.config.provider";
        let text = format!(
            "{line}\nlisteners=SSL://a:1\nconfig.providers=f,d,e\nconfig.providers.f.{class}.FileConfigProvider\n\
             config.providers.d.{class}.DirectoryConfigProvider\nconfig.providers.d.param.allowed.paths={path}\n\
             config.providers.e.{class}.EnvVarConfigProvider\nconfig.providers.e.param.allowlist.pattern=N"
        );
        load(
            "s.properties",
            text.as_bytes(),
            &sources(&[("N", "3"), ("NO", "4")], &[]),
        )
    };
    let text = format!(
        "ssl.key.password=${{f:{path}/f:a}} ${{d:{path}:f}}\nnum.partitions=${{e:N}}\nbroker.rack=${{x:y}}"
    );
    let (config, warnings) = with(&text).unwrap();
    assert_eq!(
        config.settings.static_entries["ssl.key.password"],
        "geheim a=geheim"
    );
    assert_eq!(
        (config.num_partitions, config.rack.as_deref()),
        (3, Some("${x:y}"))
    );
    assert_eq!(warnings, [""; 0]);
    for (line, expected) in [
        (
            &*format!("ssl.key.password=${{f:{path}/f:b}}"),
            "no such key",
        ),
        (
            &format!("num.partitions=${{f:{path}/f:a}}"),
            "Invalid value [hidden]",
        ),
        (
            concat!(
                "ssl.key.password=${d:",
                env!("CARGO_MANIFEST_DIR"),
                ":Cargo.toml}"
            ),
            "allowed.paths",
        ),
        ("ssl.key.password=${e:NO}", "allowlist.pattern"),
        ("ssl.key.password=${vault:geheim}", "does not name"),
    ] {
        let error = with(line).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("geheim"),
            "{error}"
        );
    }
}

#[test]
fn a_misplaced_secret_is_an_error_that_does_not_show_it() {
    for (name, text) in [
        (
            "s.properties",
            "num.partitions=1\\\nssl.key.password=geheim",
        ),
        ("s.properties", "broker.rack=a\\\nssl.key.password geheim"),
        (
            "s.properties",
            "listeners=A://a:1,\\\n#ssl.key.pasword=geheim",
        ),
        (
            "s.properties",
            "log.dirs=/a\\\nlistener.name.a.plain.sasl.jaas.config=x geheim",
        ),
        (
            "s.properties",
            "sasl.jaas.config=x required\nuser_a\\=\"geheim\"\nx.geheim.y\nx.geheim.y",
        ),
        ("s.properties", "sasl.jaas.confg=x required\ngeheim"),
        ("s.properties", "ssl.key.passwordgeheim"),
        (
            "s.toml",
            "num.partitions = '''1\nssl.key.password = \"geheim\"'''",
        ),
        ("s.toml", "ssl.key.password = geheim"),
        ("s.toml", "ssl.key.password = \"geheim\\q\""),
        ("s.toml", "ssl.key.password = { geheim = 1 }"),
        ("s.toml", "sasl.jaas.config = \"x user_a=\"geheim\";\""),
    ] {
        let error = file(name, text).expect_err(text);
        assert!(!error.contains("geheim"), "{error}");
    }
    let (_, warnings) = properties("broker.rack=a\\\nssl.client.auth=required").unwrap();
    assert!(warnings[0].contains("ends in a backslash"), "{warnings:?}");
}

#[test]
fn a_file_with_a_secret_that_all_can_read_is_reported() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "ssl.key.password=geheim").unwrap();
    for (mode, count) in [(0o644, 1), (0o640, 0)] {
        std::fs::set_permissions(&file, PermissionsExt::from_mode(mode)).unwrap();
        let overrides = Overrides {
            config: Some(file.path().to_owned()),
            ..Overrides::default()
        };
        assert_eq!(BrokerConfig::load(overrides).unwrap().1.len(), count);
    }
}
