//! The options of Java's `Krb5LoginModule`, and where `krb5.conf` is.

use std::ffi::OsStr;
use std::path::Path;

use super::jaas::{self, parse_entry};
use super::security::{KERBEROS_MODULE, SecuritySettings};

const SERVICE_NAME: &str = "sasl.kerberos.service.name";
/// librdkafka's default. Java has none.
const SERVICE_NAME_DEFAULT: &str = "kafka";

/// The Kerberos identity of a node or a client.
#[derive(Debug, PartialEq, Eq)]
pub struct KerberosLogin {
    pub source: TicketSource,
    /// The first part of the brokers' principals.
    pub service_name: String,
}

#[derive(Debug, PartialEq, Eq)]
pub enum TicketSource {
    Keytab {
        principal: String,
        path: String,
    },
    /// A ticket cache that `kinit` has filled. `None` stands for the system's default.
    Cache {
        principal: Option<String>,
        name: Option<String>,
    },
}

impl KerberosLogin {
    /// `None` if `sasl.jaas.config` is absent or has another module. The error begins with that key.
    pub fn load(settings: &SecuritySettings) -> Result<Option<Self>, String> {
        let refuse = |problem: &str| format!("{}: {problem}", settings.name_of(jaas::KEY));
        let entry = settings.get(jaas::KEY).map(parse_entry).transpose();
        let Some(entry) = (entry.map_err(refuse)?).filter(|it| it.module == KERBEROS_MODULE) else {
            return Ok(None);
        };
        let option = |name: &str| entry.options.get(name).filter(|it| !it.is_empty()).cloned();
        let is_on = |name| option(name).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let source = match (option("principal"), option("keyTab")) {
            (Some(principal), _) if principal == "*" => {
                return Err(refuse(
                    "principal=\"*\" would accept tickets for every service in the keytab; name the principal",
                ));
            }
            (Some(principal), Some(path)) if is_on("useKeyTab") => {
                let prefixes = ["file://", "file:", "FILE:"].into_iter();
                let mut paths = prefixes.filter_map(|it| path.strip_prefix(it));
                let path = paths.next().unwrap_or(&path).to_owned();
                TicketSource::Keytab { principal, path }
            }
            (principal, _) if is_on("useTicketCache") => TicketSource::Cache {
                principal,
                name: option("ticketCache"),
            },
            _ => {
                return Err(refuse(
                    "Kerberos needs the options useKeyTab=true, keyTab=\"FILE\" and principal=\"NAME\", or for a client useTicketCache=true",
                ));
            }
        };
        let service_name = match (option("serviceName"), settings.get(SERVICE_NAME)) {
            (Some(option), Some(setting)) if option != setting => {
                let key = settings.name_of(SERVICE_NAME);
                return Err(refuse(&format!(
                    "serviceName differs from {key}; remove one"
                )));
            }
            (Some(option), _) => option,
            (None, setting) => setting.unwrap_or(SERVICE_NAME_DEFAULT).to_owned(),
        };
        Ok(Some(Self {
            source,
            service_name,
        }))
    }
}

/// The `krb5.conf` that `KAFKA_OPTS` names for Java.
pub fn config_file(kafka_options: &OsStr) -> Option<&Path> {
    super::environment::java_file_property(kafka_options, "java.security.krb5.conf")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(options: &str, service: &str) -> Result<Option<KerberosLogin>, String> {
        let entries = [
            (jaas::KEY, format!("{KERBEROS_MODULE} required {options};")),
            (SERVICE_NAME, service.to_owned()),
        ];
        let entries = entries.map(|(key, value)| (key.to_owned(), value));
        KerberosLogin::load(&SecuritySettings::of_client(entries.into()))
    }

    #[test]
    fn a_keytab_takes_precedence_over_a_ticket_cache() {
        let keytab = || TicketSource::Keytab {
            principal: "a@R".to_owned(),
            path: "/k".to_owned(),
        };
        let cache = |principal: Option<&str>, name: Option<&str>| TicketSource::Cache {
            principal: principal.map(str::to_owned),
            name: name.map(str::to_owned),
        };
        let both = r#"useTicketCache=true useKeyTab=TRUE keyTab="file:///k" principal="a@R""#;
        for (options, setting, source, service) in [
            (both, "", keytab(), "kafka"),
            ("useTicketCache=true", "s", cache(None, None), "s"),
            (
                r#"useTicketCache=true ticketCache="/c" keyTab="/k" principal=a serviceName=s"#,
                "s",
                cache(Some("a"), Some("/c")),
                "s",
            ),
        ] {
            let login = load(options, setting).unwrap().unwrap();
            assert_eq!((login.source, &*login.service_name), (source, service));
        }
    }

    #[test]
    fn options_that_name_no_single_identity_are_refused() {
        for (options, expected) in [
            ("", "useKeyTab=true"),
            (r#"keyTab="/k" principal=a"#, "useKeyTab=true"),
            (r#"useKeyTab=true keyTab="/k""#, "principal="),
            (r#"useKeyTab=true keyTab="/k" principal="*""#, "name the"),
            ("useTicketCache=true serviceName=other", "remove one"),
        ] {
            let error = load(options, "kafka").unwrap_err();
            assert!(error.contains(expected), "{options}: {error}");
        }
    }
}
