//! The JAAS file that the JVM's options name, or that is mounted for Bitnami's image. Its entries become the
//! `sasl.jaas.config` of the listeners that have none.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use super::bitnami::Bitnami;
use super::{Loading, Location};
use crate::jaas::{self, LoginEntry, SECTION};
use crate::layers::BrokerSettings;
use crate::security::{
    KERBEROS_MODULE, OAUTH_MODULE, PLAIN_MODULE, SCRAM_MODULE, SecuritySettings, jaas_entry,
};
use crate::{listeners, providers};

const MECHANISMS: [(&str, &str); 5] = [
    ("gssapi", KERBEROS_MODULE),
    ("plain", PLAIN_MODULE),
    ("scram-sha-256", SCRAM_MODULE),
    ("scram-sha-512", SCRAM_MODULE),
    ("oauthbearer", OAUTH_MODULE),
];

/// The variables whose options reach Kafka's JVM, highest precedence first.
const JVM_VARIABLES: [&str; 8] = [
    "_JAVA_OPTIONS",
    "EXTRA_ARGS",
    "KAFKA_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_HEAP_OPTS",
    "JDK_JAVA_OPTIONS",
    "JAVA_TOOL_OPTIONS",
];

impl Loading {
    pub(super) fn read_jaas_file(
        &mut self,
        environment: &[(OsString, OsString)],
        bitnami: Bitnami<'_>,
    ) {
        let settings = BrokerSettings::from_static(self.entries.clone());
        let mut names = listeners::all_names(&settings);
        names.retain(|it| listeners::security_protocol(&settings, it).has_sasl());
        let mounted = bitnami.jaas_file();
        let path = mounted.as_deref().or_else(|| named_file(environment));
        let Some(path) = path.filter(|_| !names.is_empty()) else {
            return;
        };
        let location = Location::named(path);
        // Warnings suffice: a listener that lacks the credentials it needs refuses to start.
        let sections = match providers::read_text(path).and_then(|it| jaas::parse_file(&it)) {
            Ok(sections) => sections,
            Err(reason) => {
                let warning = format!("this JAAS file is ignored: {reason}");
                return self.warnings.push(location.locate(warning));
            }
        };
        for listener in names.iter().map(|it| it.to_ascii_lowercase()) {
            let own = format!("{listener}.{SECTION}");
            let Some(entries) = sections.get(&own).or(sections.get(SECTION)) else {
                let warning = format!("this JAAS file has no section {SECTION} or {own}");
                self.warnings.push(location.clone().locate(warning));
                continue;
            };
            let given = SecuritySettings::of_listener(&settings, &listener);
            for (mechanism, module) in MECHANISMS {
                let given = given.for_mechanism(mechanism);
                if given.get(jaas::KEY).is_none()
                    && let Some(entry) = merged(entries, module)
                {
                    let key = format!("listener.name.{listener}.{mechanism}.{}", jaas::KEY);
                    self.set_unless_given(&key, entry, &location);
                }
            }
        }
    }
}

fn named_file(environment: &[(OsString, OsString)]) -> Option<&Path> {
    JVM_VARIABLES.into_iter().find_map(|wanted| {
        let (_, options) = environment.iter().find(|(name, _)| name == wanted)?;
        jaas::named_file(options)
    })
}

/// Kafka takes each option from the first entry of the module that has it.
fn merged(entries: &[LoginEntry], module: &str) -> Option<String> {
    let mut own = entries
        .iter()
        .rev()
        .filter(|it| it.module == module)
        .peekable();
    own.peek()?;
    let mut options = BTreeMap::new();
    options.extend(own.flat_map(|it| it.options.clone()));
    Some(jaas_entry(
        module,
        options
            .iter()
            .map(|(name, value)| (name.clone(), value.as_str())),
    ))
}

#[cfg(test)]
mod tests {
    use super::super::tests::environment;
    use super::*;

    const PROPERTY: &str = "java.security.auth.login.config";

    /// The PLAIN options of the listeners A and B, and the warnings.
    fn load(text: &str, more: &[(&str, &str)]) -> ([String; 2], String) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text.replace("PLAIN", PLAIN_MODULE)).unwrap();
        let options = format!(
            "-Xmx1g -D{PROPERTY}=/none -D{PROPERTY}={}",
            file.path().display()
        );
        let variables = [
            ("KAFKA_OPTS", &*options),
            ("KAFKA_LISTENERS", "A://a:1,B://a:2"),
            (
                "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
                "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT",
            ),
        ];
        let (config, warnings) = environment(&[&variables, more].concat()).unwrap();
        let entries = ["A", "B"].map(|listener| {
            let settings =
                SecuritySettings::of_listener(&config.settings, listener).for_mechanism("PLAIN");
            let entry = settings.get(jaas::KEY).unwrap_or_default();
            entry
                .replace(&format!("{PLAIN_MODULE} required "), "")
                .replace('"', "")
        });
        (entries, warnings.join("\n"))
    }

    #[test]
    fn a_setting_overrides_a_listeners_section_and_that_the_general_one() {
        let text = r#"// Users
            KafkaServer { PLAIN required user_a="};"; PLAIN optional user_a=y user_b=z; };
            b.KafkaServer { PLAIN required /* one */ user_c="x"; };
            Client {};"#;
        let expected = ["user_a=}; user_b=z;", "user_c=x;"].map(str::to_owned);
        assert_eq!(load(text, &[]), (expected, String::new()));
        let inline = format!("{PLAIN_MODULE} required user_d=x;");
        assert_eq!(
            load(text, &[("KAFKA_SASL_JAAS_CONFIG", &inline)]).0,
            ["user_d=x;"; 2]
        );
    }

    #[test]
    fn any_variable_with_options_for_the_jvm_can_name_the_file() {
        let option = |path: &str| OsString::from(format!("-D{PROPERTY}={path}"));
        let mut environment = vec![(OsString::from("JAVA_TOOL_OPTIONS"), option("/a"))];
        assert_eq!(named_file(&environment), Some(Path::new("/a")));
        environment.push(("EXTRA_ARGS".into(), option("/b")));
        assert_eq!(named_file(&environment), Some(Path::new("/b")));
    }

    #[test]
    fn an_unusable_file_gives_no_user_and_its_warning_no_password() {
        for (text, reason) in [
            (
                "KafkaServer {\nPLAIN required user_a=\"secret\"\n};",
                "line 3: an entry must end with a semicolon",
            ),
            (
                "KafkaServer { PLAIN required user_a=\"secret\";",
                "must end with `};`",
            ),
            ("PLAIN required user_a=\"secret\";", "must start with"),
            (
                "KafkaServer { PLAIN required user_a=\"${secret}\"; };",
                "system propert",
            ),
            ("KafkaServer {}; KafkaServer {};", "same name"),
            (
                "KafkaClient { PLAIN required user_a=\"secret\"; };",
                "no section KafkaServer",
            ),
        ] {
            let (entries, warnings) = load(text, &[]);
            assert_eq!(entries, ["", ""], "{text}");
            assert!(
                warnings.contains(reason) && !warnings.contains("secret"),
                "{warnings}"
            );
        }
    }
}
