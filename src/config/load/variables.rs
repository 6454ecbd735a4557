//! Settings from the environment, under `--kafka-env`.

use std::ffi::OsString;
use std::path::Path;

use super::bitnami::Bitnami;
use super::debezium::Debezium;
use super::images::ImageVariables;
use super::unknown::{Origin, is_setting};
use super::{ExtraSources, Loading, Location, Warning};
use crate::endpoint::{Endpoint, parse_listeners};
use crate::environment::{self, Variable};
use crate::error::Problem;
use crate::families::setting_of;
use crate::layers::BrokerSettings;
use crate::{listeners, providers};

pub(super) const LISTENERS: &str = "listeners";
pub(super) const ADVERTISED: &str = "advertised.listeners";
/// Where the images of Apache and Confluent look for the files that these variables name.
const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";
const SECRET_FILES: [(&str, &str); 5] = [
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
];

/// Variables of other images that a node does not need.
const UNREAD_VARIABLES: [(&str, &str); 2] = [
    // A fixed id would defeat the check that keeps the data of two clusters apart.
    ("CLUSTER_ID", "a cluster generates its id when it forms"),
    ("STORAGE_FORMAT_ARGS", "a node formats its own directories"),
];

/// Uses `HOSTNAME`, which container engines set, under `--kafka-env`, and the kernel's node name otherwise.
pub(super) fn host_name(extra: &ExtraSources) -> String {
    let system = rustix::system::uname();
    let variable = extra
        .environment
        .iter()
        .find(|(name, _)| name == "HOSTNAME");
    let name = match extra.reads_environment {
        true => variable.and_then(|(_, value)| value.to_str()),
        false => system.nodename().to_str().ok(),
    };
    let is_usable = |it: &&str| !it.is_empty() && format!("{it}:0").parse::<Endpoint>().is_ok();
    name.filter(is_usable).unwrap_or("localhost").to_owned()
}

impl Loading {
    pub(super) fn read_variables(
        &mut self,
        environment: &[(OsString, OsString)],
        bitnami: Bitnami<'_>,
    ) {
        let mut variables = environment::variables(environment);
        let debezium = Debezium(environment);
        // They come first, so that a variable with the prefix overrides them.
        variables.splice(..0, debezium.aliases());
        let of_images = ImageVariables::take_from(&mut variables, bitnami);
        for variable in variables {
            if variable.is_bitnami() && self.is_set_by_bitnami_file(bitnami, &variable.key) {
                let warning =
                    "has no effect, because the mounted server.properties has this setting";
                self.warnings
                    .push(Location::named(&variable.name).locate(warning.to_owned()));
                continue;
            }
            let origin = match variable.is_bitnami() {
                true => Origin::Kafka,
                false => Origin::Variable,
            };
            let Variable { name, key, value } = variable;
            let here = Location::named(&name);
            // With ZooKeeper, -1 requested a generated id.
            if key == "broker.id" && value.as_deref() == Some("-1") {
                continue;
            }
            let secret_file = SECRET_FILES.iter().find(|(alias, _)| *alias == key);
            if let (Some((_, key)), Some(file)) = (secret_file, &value) {
                self.read_secret_file(key, &Path::new(SECRETS_DIRECTORY).join(file), here);
                continue;
            }
            if !is_setting(&key) {
                self.unknown_key(&key, here, origin);
                continue;
            }
            self.accept(&key, here, |setting| {
                value.ok_or_else(|| Problem::unusable(setting.name, "is not valid UTF-8"))
            });
        }
        self.read_debezium_variables(debezium);
        self.read_image_variables(&of_images, debezium, bitnami);
        let log_level = debezium
            .location()
            .map(|_| ("LOG_LEVEL", "set RINGMAIN_LOG"));
        for (name, advice) in UNREAD_VARIABLES.into_iter().chain(log_level) {
            if environment.iter().any(|it| it.0 == name) {
                let warning = format!("has no effect: {advice}");
                self.warnings.push(Location::named(name).locate(warning));
            }
        }
    }

    fn read_secret_file(&mut self, key: &str, path: &Path, here: Location) {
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

    /// As in Kafka's image, a broker that is given no `listeners` binds all interfaces.
    pub(super) fn apply_container_listeners(&mut self) {
        if self.entries.contains_key(LISTENERS) {
            return;
        }
        let Some(advertised) = self.entries.get(ADVERTISED) else {
            let settings = BrokerSettings::from_static(self.entries.clone());
            if listeners::has_security_settings(&settings) {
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
            let location = self.locations.get(ADVERTISED).cloned();
            self.locations
                .extend(location.map(|it| (LISTENERS.to_owned(), it)));
        }
    }

    /// As in Kafka, a client listener without a host is advertised under the host's name.
    pub(super) fn advertise_host_name(&mut self, host: &str) {
        let text = |key: &str| self.entries.get(key).map_or("", String::as_str);
        let (Ok(bound), Ok(mut advertised)) = (
            parse_listeners(text(LISTENERS)),
            parse_listeners(text(ADVERTISED)),
        ) else {
            return;
        };
        let controllers = text("controller.listener.names");
        for listener in bound.into_iter().filter(|it| it.endpoint.host.is_empty()) {
            let is_controller = controllers
                .split(',')
                .any(|it| it.trim().eq_ignore_ascii_case(&listener.name));
            if !is_controller && advertised.iter().all(|it| it.name != listener.name) {
                advertised.push(listener);
            }
        }
        if advertised.iter().all(|it| !it.endpoint.host.is_empty()) {
            return;
        }
        let mut entries = Vec::new();
        for mut listener in advertised {
            if listener.endpoint.host.is_empty() {
                host.clone_into(&mut listener.endpoint.host);
            }
            entries.push(format!("{}://{}", listener.name, listener.endpoint));
        }
        let list = entries.join(",");
        let key = if self.locations.contains_key(ADVERTISED) {
            ADVERTISED
        } else {
            LISTENERS
        };
        let warning = format!(
            "a listener has no host, so clients are told {list}; set `{ADVERTISED}` if they cannot reach that"
        );
        self.warn_of(key, Some(warning));
        self.entries.insert(ADVERTISED.to_owned(), list);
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
