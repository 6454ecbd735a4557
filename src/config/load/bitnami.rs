//! The files that are mounted into Bitnami's image, and the variables that go with them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{Loading, Location};
use crate::environment::{self, Variable};
use crate::error::Problem;
use crate::layers::BrokerSettings;
use crate::{listeners, providers, table};

const MOUNTED_DIRECTORY: &str = "/bitnami/kafka/config";
/// The image copies the mounted directory over this one, into which files can be mounted too.
const OWN_DIRECTORY: &str = "/opt/bitnami/kafka/config";
const EXTRA_FLAGS: &str = "KAFKA_EXTRA_FLAGS";

#[derive(Clone, Copy)]
pub(super) struct Bitnami<'a> {
    environment: &'a [(OsString, OsString)],
    /// `--config`, if it is the `server.properties` of the mounted directory.
    pub config: Option<&'a Path>,
}

impl<'a> Bitnami<'a> {
    pub fn new(environment: &'a [(OsString, OsString)], config: Option<&'a Path>) -> Self {
        let mut this = Self {
            environment,
            config: None,
        };
        this.config = config.filter(|it| *it == this.mounted_directory().join("server.properties"));
        this
    }

    pub fn jaas_file(self) -> Option<PathBuf> {
        self.find("kafka_jaas.conf")
    }

    /// Whether [`Loading::read_bitnami_certificates`] reads this variable.
    pub fn is_for_tls(variable: &Variable) -> bool {
        let key = variable.key.as_str();
        ["certificate.password", "tls.truststore.file", "tls.type"].contains(&key)
            || (key.strip_prefix("tls.")).is_some_and(|it| it.ends_with(".client.auth"))
    }

    fn get(self, name: &str) -> Option<&'a str> {
        environment::text(self.environment, name)
    }

    fn mounted_directory(self) -> &'a Path {
        Path::new(
            self.get("KAFKA_MOUNTED_CONF_DIR")
                .unwrap_or(MOUNTED_DIRECTORY),
        )
    }

    fn find(self, name: &str) -> Option<PathBuf> {
        let directories = [self.mounted_directory(), Path::new(OWN_DIRECTORY)];
        directories
            .into_iter()
            .map(|it| it.join(name))
            .find(|it| it.exists())
    }
}

impl Loading {
    /// With a mounted file, the image ignores its variables. Here they apply where the file says nothing.
    pub(super) fn is_set_by_bitnami_file(&self, bitnami: Bitnami<'_>, key: &str) -> bool {
        let names =
            table::broker_setting(key).map_or(vec![key], |it| table::broker_synonyms(it.name));
        let mut locations = names.into_iter().filter_map(|it| self.locations.get(it));
        locations.any(|it| Some(&*it.source) == bitnami.config)
    }

    pub(super) fn read_bitnami_flags(&mut self, bitnami: Bitnami<'_>) {
        let flags = bitnami.get(EXTRA_FLAGS).unwrap_or_default();
        let mut words = flags.split_ascii_whitespace();
        while let Some(word) = words.next() {
            let assignment = match word {
                "--override" => words.next(),
                _ => word.strip_prefix("--override="),
            };
            let Some(assignment) = assignment else {
                let sentence = "takes only `--override KEY=VALUE`, without spaces in the value; use a KAFKA_CFG_ variable";
                return self.problem(None, Problem::unusable(EXTRA_FLAGS, sentence));
            };
            self.read_assignment(assignment);
        }
    }

    /// Configures TLS from the folder `certs`, as the image does unless it is given a whole file.
    pub(super) fn read_bitnami_certificates(&mut self, bitnami: Bitnami<'_>) {
        let settings = BrokerSettings::from_static(self.entries.clone());
        let mut names = listeners::all_names(&settings);
        names.retain(|it| listeners::security_protocol(&settings, it).has_tls());
        for listener in &names {
            let name = format!("KAFKA_TLS_{}_CLIENT_AUTH", listener.to_ascii_uppercase());
            if let Some(value) = bitnami.get(&name) {
                let key = format!(
                    "listener.name.{}.ssl.client.auth",
                    listener.to_ascii_lowercase()
                );
                self.set_unless_given(&key, value.to_owned(), &Location::named(name));
            }
        }
        let is_pem =
            (bitnami.get("KAFKA_TLS_TYPE")).is_some_and(|it| it.eq_ignore_ascii_case("PEM"));
        let (kind, extension) = if is_pem {
            ("PEM", "pem")
        } else {
            ("JKS", "jks")
        };
        let keystore = bitnami.find(&format!("certs/kafka.keystore.{extension}"));
        let Some(keystore) = keystore.filter(|_| !names.is_empty() && bitnami.config.is_none())
        else {
            return;
        };
        let here = Location::named(&keystore);
        let path_text = |path: &Path| path.to_string_lossy().into_owned();
        let mut derived = vec![("ssl.client.auth", "required".to_owned())];
        let mut passwords = vec!["ssl.key.password"];
        let is_given = |keys: [&str; 2]| keys.iter().any(|it| settings.is_explicit(it));
        let truststore = (bitnami.get("KAFKA_TLS_TRUSTSTORE_FILE").map(PathBuf::from))
            .or_else(|| bitnami.find(&format!("certs/kafka.truststore.{extension}")));
        match truststore {
            _ if is_given(["ssl.truststore.location", "ssl.truststore.certificates"]) => {}
            Some(path) => {
                derived.push(("ssl.truststore.type", kind.to_owned()));
                derived.push(("ssl.truststore.location", path_text(&path)));
            }
            // Otherwise the system's authorities would decide which clients get in.
            None => {
                let sentence = format!(
                    "is not set; set it, or mount kafka.truststore.{extension} beside the key store"
                );
                let problem = Problem::unusable("KAFKA_TLS_TRUSTSTORE_FILE", sentence);
                return self.problem(Some(here), problem);
            }
        }
        if !is_given(["ssl.keystore.location", "ssl.keystore.key"]) {
            derived.push(("ssl.keystore.type", kind.to_owned()));
            if is_pem {
                let parts = [
                    ("ssl.keystore.key", keystore.with_extension("key")),
                    ("ssl.keystore.certificate.chain", keystore),
                ];
                for (key, path) in parts {
                    match providers::read_text(&path) {
                        Ok(text) => derived.push((key, text)),
                        Err(reason) => {
                            let problem =
                                Problem::unusable(key, format!("cannot be read: {reason}"));
                            self.problem(Some(Location::named(path)), problem);
                        }
                    }
                }
            } else {
                derived.push(("ssl.keystore.location", path_text(&keystore)));
            }
        }
        if !is_pem {
            passwords.extend(["ssl.keystore.password", "ssl.truststore.password"]);
        }
        if let Some(password) = bitnami.get("KAFKA_CERTIFICATE_PASSWORD") {
            derived.extend(passwords.into_iter().map(|it| (it, password.to_owned())));
        }
        for (key, value) in derived {
            self.set_unless_given(key, value, &here);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::tests::sources;
    use crate::{BrokerConfig, Entries, Overrides};

    /// Mounts the files, and returns the settings with the directory's name removed.
    fn load(files: &[(&str, &str)], variables: &[(&str, &str)]) -> Result<Entries, String> {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("certs")).unwrap();
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let path = directory.path().to_str().unwrap();
        let variables = [&[("KAFKA_MOUNTED_CONF_DIR", path)], variables].concat();
        let overrides = Overrides {
            config: Some(directory.path().join("server.properties")).filter(|it| it.exists()),
            ..Overrides::default()
        };
        let loaded = BrokerConfig::load_with(overrides, &sources(&variables, &[]), |_| false);
        let mut entries = loaded
            .map_err(|it| it.to_string())?
            .0
            .settings
            .static_entries;
        entries
            .values_mut()
            .for_each(|it| *it = it.replace(path, ""));
        Ok(entries)
    }

    #[test]
    fn the_mounted_file_overrides_the_variables_and_the_flags_override_both() {
        let files = [("server.properties", "log.retention.hours=-1\nbroker.rack=a")];
        let variables = [
            ("KAFKA_CFG_LOG_RETENTION_MS", "5"),
            ("KAFKA_CFG_NUM_PARTITIONS", "7"),
            ("KAFKA_EXTRA_FLAGS", "--override broker.rack=b"),
        ];
        let entries = load(&files, &variables).unwrap();
        assert_eq!(entries.get("log.retention.ms"), None);
        assert_eq!(
            [&entries["num.partitions"], &entries["broker.rack"]],
            ["7", "b"]
        );
        let error = load(&[], &[("KAFKA_EXTRA_FLAGS", "-daemon")]).unwrap_err();
        assert!(error.contains("takes only `--override"), "{error}");
    }

    #[test]
    fn a_mounted_jaas_file_replaces_the_plain_users_of_the_variables() {
        let text = format!(
            "KafkaServer {{ {} required user_a=x; }};",
            crate::security::PLAIN_MODULE
        );
        let variables = [
            ("KAFKA_CFG_LISTENERS", "SASL_PLAINTEXT://localhost:9092"),
            ("KAFKA_CLIENT_USERS", "b"),
            ("KAFKA_CLIENT_PASSWORDS", "y"),
        ];
        let entries = load(&[("kafka_jaas.conf", &text)], &variables).unwrap();
        assert_eq!(entries.get("sasl.jaas.config"), None);
        assert!(entries["listener.name.sasl_plaintext.plain.sasl.jaas.config"].contains("user_a"));
    }

    #[test]
    fn mounted_certificates_configure_tls_and_require_client_certificates() {
        let mut variables = vec![
            ("KAFKA_CFG_LISTENERS", "SSL://localhost:9092"),
            ("KAFKA_CERTIFICATE_PASSWORD", "secret"),
        ];
        let stores = [
            ("certs/kafka.keystore.jks", ""),
            ("certs/kafka.truststore.jks", ""),
        ];
        let entries = load(&stores, &variables).unwrap();
        for (key, expected) in [
            ("ssl.client.auth", "required"),
            ("ssl.keystore.location", "/certs/kafka.keystore.jks"),
            ("ssl.keystore.password", "secret"),
            ("ssl.truststore.location", "/certs/kafka.truststore.jks"),
        ] {
            assert_eq!(entries[key], expected);
        }
        let error = load(&stores[..1], &variables).unwrap_err();
        assert!(error.contains("mount kafka.truststore.jks"), "{error}");

        variables.extend([
            ("KAFKA_TLS_TYPE", "PEM"),
            ("KAFKA_TLS_SSL_CLIENT_AUTH", "none"),
        ]);
        let files = [
            ("certs/kafka.keystore.pem", "chain"),
            ("certs/kafka.keystore.key", "key"),
            ("certs/kafka.truststore.pem", ""),
        ];
        let entries = load(&files, &variables).unwrap();
        for (key, expected) in [
            ("listener.name.ssl.ssl.client.auth", "none"),
            ("ssl.keystore.certificate.chain", "chain"),
            ("ssl.keystore.key", "key"),
            ("ssl.truststore.type", "PEM"),
        ] {
            assert_eq!(entries[key], expected);
        }
    }
}
