//! Variables that the start scripts of Bitnami's image and of ZooKeeper-era images turn into settings.

use super::bitnami::Bitnami;
use super::debezium::Debezium;
use super::unknown::Origin;
use super::variables::{ADVERTISED, LISTENERS};
use super::{Loading, Location};
use crate::endpoint::parse_listeners;
use crate::environment::Variable;
use crate::error::Problem;
use crate::layers::BrokerSettings;
use crate::security::{PLAIN_MODULE, jaas_entry};
use crate::{cluster, initial_topics, listeners};

const BIND_KEYS: [&str; 2] = ["host.name", "port"];
const ADVERTISED_KEYS: [&str; 2] = ["advertised.host.name", "advertised.port"];
const TOPIC_KEYS: [&str; 2] = ["create.topics", "create.topics.separator"];
const BITNAMI_KEYS: [&str; 7] = [
    "client.passwords",
    "client.users",
    "controller.password",
    "controller.user",
    "inter.broker.password",
    "inter.broker.user",
    "tls.client.auth",
];

/// Whether the key is no setting, but one that an image's script reads.
pub(super) fn is_image_key(key: &str) -> bool {
    TOPIC_KEYS.contains(&key) || BITNAMI_KEYS.contains(&key)
}

/// The variables that [`Loading::read_image_variables`] reads, after all others.
pub(super) struct ImageVariables(Vec<Variable>);

impl ImageVariables {
    pub fn take_from(variables: &mut Vec<Variable>, bitnami: Bitnami<'_>) -> Self {
        let is_bitnami = bitnami.config.is_some() || variables.iter().any(Variable::is_bitnami);
        let is_taken = |it: &mut Variable| {
            let key = it.key.as_str();
            BIND_KEYS.contains(&key)
                || ADVERTISED_KEYS.contains(&key)
                || TOPIC_KEYS.contains(&key)
                || (is_bitnami && (BITNAMI_KEYS.contains(&key) || Bitnami::is_for_tls(it)))
        };
        Self(variables.extract_if(.., is_taken).collect())
    }

    fn find(&self, key: &str) -> Option<&Variable> {
        self.0.iter().rfind(|it| it.key == key)
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.find(key)?.value.as_deref().filter(|it| !it.is_empty())
    }

    fn list(&self, key: &str) -> Vec<&str> {
        let items = self.get(key).unwrap_or_default().split([',', ';']);
        items.map(str::trim).filter(|it| !it.is_empty()).collect()
    }

    /// The user and password of `inter.broker` or `controller`.
    fn account(&self, role: &str) -> Option<(&str, &str)> {
        self.get(&format!("{role}.user"))
            .zip(self.get(&format!("{role}.password")))
    }

    fn first_location(&self, keys: &[&str]) -> Option<Location> {
        keys.iter()
            .find_map(|key| Some(Location::named(&self.find(key)?.name)))
    }
}

impl Loading {
    pub(super) fn read_image_variables(
        &mut self,
        variables: &ImageVariables,
        debezium: Debezium<'_>,
        bitnami: Bitnami<'_>,
    ) {
        if let Some(location) = variables.first_location(&[ADVERTISED_KEYS, BIND_KEYS].concat()) {
            let derived = self.derive_listeners(variables, debezium, location);
            self.warn_of_host_and_port(variables, derived);
        }
        self.read_bitnami_users(variables, bitnami.jaas_file().is_some());
        let [topics, separators] = TOPIC_KEYS.map(|key| variables.get(key));
        if let Some((topics, location)) = topics.zip(variables.first_location(&TOPIC_KEYS)) {
            let topics = initial_topics::with_commas(topics, separators.unwrap_or_default());
            self.set_unless_given(initial_topics::KEY, topics, &location);
        }
        if let Some((value, location)) = variables
            .get("tls.client.auth")
            .zip(variables.first_location(&["tls.client.auth"]))
        {
            self.set_unless_given("ssl.client.auth", value.to_owned(), &location);
        }
    }

    /// The listener of Debezium's image, for an environment without addresses. It comes after all sources of settings.
    pub(super) fn apply_debezium_listener(&mut self, debezium: Debezium<'_>) {
        if let Some(location) = debezium.location() {
            self.derive_listeners(&ImageVariables(Vec::new()), debezium, location);
        }
    }

    /// Before Kafka 3.0, the host and port keys defined one PLAINTEXT listener if the listener lists were unset.
    /// Debezium's image does the same. Returns whether they set `listeners`, and whether `advertised.listeners`.
    fn derive_listeners(
        &mut self,
        variables: &ImageVariables,
        debezium: Debezium<'_>,
        location: Location,
    ) -> [bool; 2] {
        let settings = BrokerSettings::from_static(self.entries.clone());
        let is_open =
            !self.entries.contains_key(ADVERTISED) && !listeners::has_security_settings(&settings);
        let binds = is_open && !self.entries.contains_key(LISTENERS);
        let container = self.container_address(debezium);
        let wildcard_port = container.as_ref().and(self.plaintext_wildcard_port());
        let has_address =
            wildcard_port.is_some() || variables.first_location(&ADVERTISED_KEYS).is_some();
        let advertises = binds || (is_open && has_address && cluster::has_broker_role(&settings));
        let (host, port) = (
            variables.get("host.name"),
            (variables.get("port").or(wildcard_port.as_deref())).unwrap_or("9092"),
        );
        if binds {
            let listener = format!("PLAINTEXT://{}:{port}", host.unwrap_or_default());
            self.set_unless_given(LISTENERS, listener, &location);
        }
        if advertises {
            let host = host.filter(|it| *it != "0.0.0.0");
            let host = variables
                .get("advertised.host.name")
                .or(host)
                .or(container.as_deref())
                .unwrap_or("localhost");
            let port = variables.get("advertised.port").unwrap_or(port);
            self.set_unless_given(ADVERTISED, format!("PLAINTEXT://{host}:{port}"), &location);
        }
        [binds, advertises]
    }

    fn warn_of_host_and_port(
        &mut self,
        variables: &ImageVariables,
        [binds, advertises]: [bool; 2],
    ) {
        for (keys, is_read, setting) in [
            (BIND_KEYS, binds, LISTENERS),
            (ADVERTISED_KEYS, advertises, ADVERTISED),
        ] {
            for Variable { name, key, .. } in keys.iter().filter_map(|it| variables.find(it)) {
                // Debezium's variables are current. Its `HOST_NAME` also applies to the controller listener.
                let is_current = !name.starts_with("KAFKA_");
                if !is_read && name != "HOST_NAME" {
                    self.unknown_key(key, Location::named(name), Origin::Variable);
                } else if !is_current {
                    let warning = format!(
                        "`{key}` is gone since Kafka 3.0, and is read as part of `{setting}`"
                    );
                    self.warnings.push(Location::named(name).locate(warning));
                }
            }
        }
    }

    /// The port of the listener PLAINTEXT, if that binds all interfaces.
    fn plaintext_wildcard_port(&self) -> Option<String> {
        let listeners = parse_listeners(self.entries.get(LISTENERS)?).ok()?;
        let address = listeners
            .into_iter()
            .find(|it| it.name == "PLAINTEXT")?
            .endpoint;
        address.is_wildcard().then(|| address.port.to_string())
    }

    /// Unlike the image, this has no default user. A mounted JAAS file replaces the variables' PLAIN users.
    fn read_bitnami_users(&mut self, variables: &ImageVariables, has_jaas_file: bool) {
        let keys = ["client.users", "inter.broker.user", "controller.user"];
        let Some(location) = variables.first_location(&keys) else {
            return;
        };
        let (names, passwords) = (
            variables.list("client.users"),
            variables.list("client.passwords"),
        );
        if names.len() != passwords.len() {
            let sentence = "must have one password for each name in KAFKA_CLIENT_USERS";
            return self.problem(None, Problem::unusable("KAFKA_CLIENT_PASSWORDS", sentence));
        }
        let mut users: Vec<(&str, &str)> = names.into_iter().zip(passwords).collect();
        let own = variables.account("inter.broker");
        if let Some(own) = own.filter(|own| users.iter().all(|it| it.0 != own.0)) {
            users.push(own);
        }
        let mechanisms = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned();
        self.set_unless_given("sasl.enabled.mechanisms", mechanisms, &location);
        if !users.is_empty() {
            if !has_jaas_file {
                self.set_unless_given("sasl.jaas.config", plain_entry(own, &users), &location);
            }
            let credentials = users.iter().flat_map(|(name, password)| {
                [256, 512].map(|bits| {
                    format!(r#"SCRAM-SHA-{bits}=[name="{name}",password="{password}"]"#)
                })
            });
            let credentials = credentials.collect::<Vec<_>>().join(";");
            self.set_unless_given("ringmain.scram.initial.users", credentials, &location);
        }
        let names = self.entries.get("controller.listener.names");
        let listener = names.and_then(|it| it.split(',').next());
        if let Some((own, listener)) = variables.account("controller").zip(listener) {
            let prefix = format!("listener.name.{}", listener.trim().to_ascii_lowercase());
            let key = format!("{prefix}.plain.sasl.jaas.config");
            if !has_jaas_file {
                self.set_unless_given(&key, plain_entry(Some(own), &[own]), &location);
            }
            let key = format!("{prefix}.sasl.enabled.mechanisms");
            self.set_unless_given(&key, "PLAIN".to_owned(), &location);
        }
    }

    pub(super) fn set_unless_given(&mut self, key: &str, value: String, location: &Location) {
        if !self.entries.contains_key(key) {
            self.accept(key, location.clone(), |_| Ok(value));
        }
    }
}

/// `own` is the account with which the node logs in to others.
fn plain_entry(own: Option<(&str, &str)>, users: &[(&str, &str)]) -> String {
    let own = own.into_iter().flat_map(|(name, password)| {
        [
            ("username".to_owned(), name),
            ("password".to_owned(), password),
        ]
    });
    let users = users
        .iter()
        .map(|(name, password)| (format!("user_{name}"), *password));
    jaas_entry(PLAIN_MODULE, own.chain(users))
}
