//! Settings from the environment, under `--kafka-env`.

use std::ffi::OsString;
use std::path::Path;

use super::{Loading, Place, Warning, unknown};
use crate::config::environment::{self, Variable};
use crate::config::error::Problem;
use crate::config::families::setting_of;
use crate::config::layers::BrokerSettings;
use crate::config::{listeners, providers, table};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
/// An unknown name this close to a setting's is taken for a typing error.
const TYPO_DISTANCE_MAX: usize = 2;
/// Where the images of Apache and Confluent look for the files that these variables name.
const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";
const SECRET_FILES: [(&str, &str); 5] = [
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
];

impl Loading {
    pub(super) fn read_variables(&mut self, environment: &[(OsString, OsString)]) {
        for Variable { name, key, value } in environment::variables(environment) {
            let here = Place::named(&name);
            let secret_file = SECRET_FILES.iter().find(|(alias, _)| *alias == key);
            if let (Some((_, key)), Some(file)) = (secret_file, &value) {
                self.read_secret_file(key, &Path::new(SECRETS_DIRECTORY).join(file), here);
                continue;
            }
            if setting_of(&key).is_none() && !providers::is_parameter(&key) {
                self.unknown_variable(&key, here);
                continue;
            }
            self.accept(&key, here, |setting| {
                value.ok_or_else(|| Problem::unusable(setting.name, "is not valid UTF-8"))
            });
        }
        // A fixed id would defeat the check that keeps the data of two clusters apart.
        if environment.iter().any(|(name, _)| name == "CLUSTER_ID") {
            let warning = "has no effect: a cluster generates its id when it forms".to_owned();
            self.warnings
                .push(Place::named("CLUSTER_ID").locate(warning));
        }
    }

    fn read_secret_file(&mut self, key: &str, path: &Path, here: Place) {
        if key.ends_with(".location") {
            return self.accept(key, here, |_| Ok(path.to_string_lossy().into_owned()));
        }
        match providers::read_text(path) {
            Ok(text) => self.accept(key, here, |_| Ok(text.trim_ascii().to_owned())),
            // A listener that needs the password fails without it. The name is not shown: it may be the password.
            Err(reason) => {
                let warning = format!(
                    "ignored, because it names no readable file in {SECRETS_DIRECTORY}: {reason}"
                );
                self.warnings.push(here.locate(warning));
            }
        }
    }

    /// Other programs use the prefix too, so a name is an error only if it was clearly meant as a setting.
    fn unknown_variable(&mut self, key: &str, here: Place) {
        let bitnami_key = key.strip_prefix("cfg.").and_then(table::broker_setting);
        let problem = match (bitnami_key, unknown(key)) {
            (Some(setting), _) => Problem::unusable(
                setting.name,
                "is set by a variable without CFG_ in its name; rename this one",
            ),
            (None, Problem::UnknownKey { nearest, .. })
                if nearest
                    .is_none_or(|it| strsim::damerau_levenshtein(key, it) > TYPO_DISTANCE_MAX) =>
            {
                let hint = nearest.map(|it| format!("; did you mean `{it}`?"));
                let hint = hint.unwrap_or_default();
                let warning = format!("ignored, because `{key}` is no setting{hint}");
                return self.warnings.push(here.locate(warning));
            }
            (None, problem) => problem,
        };
        self.problem(Some(here), problem);
    }

    /// As in Kafka's image, a broker that is given no `listeners` binds all interfaces.
    pub(super) fn apply_container_listeners(&mut self) {
        if self.entries.contains_key(LISTENERS) {
            return;
        }
        let Some(advertised) = self.entries.get(ADVERTISED) else {
            let settings = BrokerSettings::from_static(self.entries.clone());
            if listeners::asks_for_security(&settings) {
                let sentence = "is required with settings of TLS or SASL, because the default is PLAINTEXT on all \
                                interfaces; set KAFKA_LISTENERS or KAFKA_ADVERTISED_LISTENERS";
                return self.problem(None, Problem::unusable(LISTENERS, sentence));
            }
            self.set(LISTENERS, environment::DEFAULT_LISTENERS.to_owned());
            self.set(
                ADVERTISED,
                environment::DEFAULT_ADVERTISED_LISTENERS.to_owned(),
            );
            return;
        };
        if let Some(listeners) = environment::listeners_for(advertised) {
            self.set(LISTENERS, listeners);
            let place = self.places.get(ADVERTISED).cloned();
            self.places
                .extend(place.map(|it| (LISTENERS.to_owned(), it)));
        }
    }

    pub(super) fn warn_of_unread_variables(&mut self, environment: &[(OsString, OsString)]) {
        let names: Vec<String> = environment::variables(environment)
            .into_iter()
            .filter(|it| setting_of(&it.key).is_some())
            .map(|it| it.name)
            .collect();
        if !names.is_empty() {
            self.warnings.push(Warning {
                file: None,
                line: None,
                what: format!(
                    "ignoring {}; pass --kafka-env to read settings from the environment",
                    names.join(", ")
                ),
            });
        }
    }
}
