//! The variables of Debezium's image, which have no prefix, and the controller listener that it configures by default.
//!
//! Their names are common, so a setting from any other source overrides them.

use std::ffi::OsString;
use std::net::Ipv4Addr;

use super::unknown::Origin;
use super::variables::{ADVERTISED, LISTENERS};
use super::{Loading, Location};
use crate::endpoint::parse_listeners;
use crate::environment::{self, Variable};
use crate::layers::BrokerSettings;
use crate::{bootstrap, cluster};

/// One of these shows that the environment was written for that image.
const SIGNS: [&str; 5] = [
    "ADVERTISED_HOST_NAME",
    "BROKER_ID",
    "NODE_ID",
    "NODE_ROLE",
    "ZOOKEEPER_CONNECT",
];
/// These mean the same as with the prefix `KAFKA_`.
const ADDRESS_VARIABLES: [(&str, &str); 4] = [
    ("ADVERTISED_HOST_NAME", "advertised.host.name"),
    ("ADVERTISED_PORT", "advertised.port"),
    ("HOST_NAME", "host.name"),
    ("PORT", "port"),
];
const CONTROLLER: &str = "CONTROLLER";
const CONTROLLER_NAMES: &str = "controller.listener.names";
const CONFIG_DIRECTORY: &str = "/kafka/config";
const ROLES: &str = "process.roles";

#[derive(Clone, Copy)]
pub(super) struct Debezium<'a>(pub &'a [(OsString, OsString)]);

impl<'a> Debezium<'a> {
    /// Returns a variable, unless its value shows that it is meant for another program.
    pub fn get(self, name: &str) -> Option<&'a str> {
        self.text(name).filter(|it| expectation(name, it).is_none())
    }

    fn text(self, name: &str) -> Option<&'a str> {
        environment::text(self.0, name)
    }

    /// `None` if the environment was not written for that image.
    pub fn location(self) -> Option<Location> {
        let name = SIGNS.into_iter().find(|it| self.get(it).is_some());
        name.map(Location::named)
    }

    /// The variables that other images have with the prefix.
    pub fn aliases(self) -> impl Iterator<Item = Variable> {
        let all = ADDRESS_VARIABLES
            .into_iter()
            .chain([("CREATE_TOPICS", "create.topics")]);
        let all = all.filter(move |_| self.location().is_some());
        all.filter_map(move |(name, key)| {
            Some(Variable {
                name: name.to_owned(),
                key: key.to_owned(),
                value: Some(self.get(name)?.to_owned()),
            })
        })
    }

    fn controller_listener(self) -> String {
        format!(
            "{CONTROLLER}://{}:{}",
            self.get("HOST_NAME").unwrap_or_default(),
            self.get("CONTROLLER_PORT").unwrap_or("9093")
        )
    }
}

/// What the value should have been, if the image would not take it.
fn expectation(name: &str, value: &str) -> Option<&'static str> {
    match name {
        "BROKER_ID" | "NODE_ID" if value.parse::<u32>().is_err() => Some("a number"),
        "NODE_ROLE" if !["combined", "broker", "controller"].contains(&value) => {
            Some("`combined`, `broker` or `controller`")
        }
        _ => None,
    }
}

impl Loading {
    /// At each start, the image overwrites the id and the addresses in its file with those of its variables.
    pub(super) fn drop_debezium_identity(&mut self, variables: Debezium<'_>) {
        for key in ["broker.id", "node.id", LISTENERS, ADVERTISED] {
            let location = self.locations.get(key);
            if location.is_some_and(|it| it.source.starts_with(CONFIG_DIRECTORY))
                && variables.location().is_some()
            {
                self.entries.remove(key);
                self.locations.remove(key);
            }
        }
    }

    pub(super) fn read_debezium_variables(&mut self, variables: Debezium<'_>) {
        for name in SIGNS {
            if let Some(expected) = variables.text(name).and_then(|it| expectation(name, it)) {
                let warning = format!("has no effect, because it is not {expected}");
                self.warnings.push(Location::named(name).locate(warning));
            }
        }
        let mut ids = ["NODE_ID", "BROKER_ID"].into_iter();
        if let Some((name, id)) = ids.find_map(|it| Some((it, variables.get(it)?))) {
            let has_only_broker_id =
                self.entries.contains_key("broker.id") && !self.entries.contains_key("node.id");
            let key = if has_only_broker_id {
                "broker.id"
            } else {
                "node.id"
            };
            self.set_or_warn(key, id, name);
        }
        match variables.get("NODE_ROLE") {
            Some("combined") if !self.entries.contains_key(ROLES) => {}
            Some("combined") => self.set_or_warn(ROLES, "broker,controller", "NODE_ROLE"),
            Some(role) => self.set_or_warn(ROLES, role, "NODE_ROLE"),
            None => {}
        }
        if variables.get("ZOOKEEPER_CONNECT").is_some() {
            let here = Location::named("ZOOKEEPER_CONNECT");
            self.unknown_key("zookeeper.connect", here, Origin::Variable);
        }
        if let Some(location) = variables.location()
            && !cluster::has_broker_role(&BrokerSettings::from_static(self.entries.clone()))
        {
            self.set_unless_given(LISTENERS, variables.controller_listener(), &location);
        }
    }

    fn set_or_warn(&mut self, key: &str, value: &str, name: &str) {
        let here = Location::named(name);
        if self.entries.get(key).is_some_and(|it| it != value) {
            let warning = format!("has no effect, because `{key}` is set to another value");
            self.warnings.push(here.clone().locate(warning));
        }
        self.set_unless_given(key, value.to_owned(), &here);
    }

    /// The image advertises the container's IP address, which the host can reach too. Bootstrap servers are compared by
    /// name, so with those the name is advertised.
    pub(super) fn container_address(&self, variables: Debezium<'_>) -> Option<String> {
        variables.location()?;
        let name = variables.get("HOSTNAME")?;
        let hosts = match self.entries.contains_key(bootstrap::SERVERS) {
            true => String::new(),
            false => std::fs::read_to_string("/etc/hosts").unwrap_or_default(),
        };
        Some(address_in(&hosts, name).map_or(name.to_owned(), |it| it.to_string()))
    }

    /// Kafka's sample files, on which that image builds, make `CONTROLLER` the controller listener.
    pub(super) fn apply_default_controller(&mut self, variables: Debezium<'_>) {
        let text = |key: &str| self.entries.get(key).map_or("", String::as_str);
        let listeners = parse_listeners(text(LISTENERS)).unwrap_or_default();
        if listeners.is_empty() {
            return;
        }
        let is_for_brokers = text("inter.broker.listener.name").eq_ignore_ascii_case(CONTROLLER);
        if is_for_brokers || !["", CONTROLLER].contains(&text(CONTROLLER_NAMES)) {
            return;
        }
        let has_quorum = [cluster::VOTERS, bootstrap::SERVERS].map(text) != [""; 2];
        if listeners.iter().all(|it| it.name != CONTROLLER) {
            if !has_quorum || variables.location().is_none() {
                return;
            }
            if cluster::has_controller_role(&BrokerSettings::from_static(self.entries.clone())) {
                let all = format!("{},{}", text(LISTENERS), variables.controller_listener());
                self.entries.insert(LISTENERS.to_owned(), all);
            }
        }
        (self.entries).insert(CONTROLLER_NAMES.to_owned(), CONTROLLER.to_owned());
    }
}

/// Looks a name up in the text of `/etc/hosts`, where container engines list the container.
fn address_in(hosts: &str, name: &str) -> Option<Ipv4Addr> {
    hosts.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_ascii_whitespace();
        let address: Ipv4Addr = words.next()?.parse().ok()?;
        (!address.is_loopback() && words.any(|it| it == name)).then_some(address)
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{self, Loaded, environment};
    use super::*;

    const VOTERS: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093,3@c:9093";

    fn load(variables: &str) -> Loaded {
        let all = format!("HOSTNAME=container.test {variables}");
        let pairs = all.split_whitespace().map(|it| it.split_once('=').unwrap());
        environment(&Vec::from_iter(pairs))
    }

    /// The id, each client listener's bound and advertised address, and the controller listener.
    fn summary(variables: &str) -> String {
        let (config, _) = load(variables).expect(variables);
        let clients = config.client_listeners.iter();
        let clients = clients.map(|it| format!("{}>{}", it.bind, it.advertised_at(it.bind.port)));
        let controller = config.cluster.controller_listener.iter();
        let controller = controller.map(|it| format!("controller {}>{}", it.bind, it.advertised));
        let parts = [config.node_id.to_string()].into_iter();
        Vec::from_iter(parts.chain(clients).chain(controller)).join(" ")
    }

    #[test]
    fn the_variables_give_a_node_its_id_role_and_listeners() {
        let both = "KAFKA_LISTENERS=PLAINTEXT://b:9092,CONTROLLER://b:9093";
        for (variables, expected) in [
            ("NODE_ID=2".to_owned(), "2 :9092>container.test:9092"),
            ("BROKER_ID=3 NODE_ID=".into(), "3 :9092>container.test:9092"),
            (
                "BROKER_ID=3 NODE_ID=4 PORT=9".into(),
                "4 :9>container.test:9",
            ),
            ("PORT=9".into(), "1 :9092>localhost:9092"),
            ("HOST_NAME=b PORT=9".into(), "1 :9092>localhost:9092"),
            ("NODE_ID=1 HOST_NAME=b".into(), "1 b:9092>b:9092"),
            (
                "ADVERTISED_HOST_NAME=x ADVERTISED_PORT=7".into(),
                "1 :9092>x:7",
            ),
            (
                "ADVERTISED_HOST_NAME=x KAFKA_ADVERTISED_HOST_NAME=y".into(),
                "1 :9092>y:9092",
            ),
            (
                format!("{both} KAFKA_CONTROLLER_QUORUM_VOTERS=1@b:9093"),
                "1 b:9092>b:9092",
            ),
            (
                format!("NODE_ID=2 {both} {VOTERS}"),
                "2 b:9092>b:9092 controller b:9093>b:9093",
            ),
            (
                "NODE_ID=2 KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9,CONTROLLER://0.0.0.0:8".into(),
                "2 0.0.0.0:9>container.test:9",
            ),
            (
                format!("NODE_ID=2 NODE_ROLE=combined {VOTERS}"),
                "2 :9092>container.test:9092 controller :9093>b:9093",
            ),
            (
                format!("NODE_ID=3 NODE_ROLE=controller CONTROLLER_PORT=8 {VOTERS}"),
                "3 controller :8>c:9093",
            ),
            (
                format!("NODE_ID=4 NODE_ROLE=broker {VOTERS}"),
                "4 :9092>container.test:9092 controller :0>container.test:0",
            ),
            (
                "NODE_ID=2 KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=container.test:9093".into(),
                "2 :9092>container.test:9092 controller :9093>container.test:9093",
            ),
        ] {
            assert_eq!(summary(&variables), expected, "{variables}");
        }
        let (config, warnings) = load("NODE_ID=2 HOST_NAME=b CREATE_TOPICS=in:3:1").unwrap();
        assert_eq!(
            config.initial_topics()[0].as_ref().unwrap().partitions,
            Some(3)
        );
        assert_eq!(warnings, [""; 0]);
        assert!(
            load("ZOOKEEPER_CONNECT=z:2181")
                .unwrap()
                .0
                .ignores_zookeeper
        );
    }

    #[test]
    fn the_default_listener_follows_the_command_line() {
        for assignment in [
            "listeners=PLAINTEXT://:7",
            "advertised.listeners=PLAINTEXT://x:7",
        ] {
            let extra = tests::sources(&[("NODE_ID", "2"), ("HOSTNAME", "x")], &[assignment]);
            let (config, _) = tests::load("s.properties", b"", &extra).unwrap();
            let listener = &config.client_listeners[0];
            assert_eq!(listener.bind.port, 7, "{assignment}");
            assert_eq!(listener.advertised_at(7).to_string(), "x:7", "{assignment}");
        }
    }

    #[test]
    fn no_variable_is_ignored_silently() {
        for (variables, id, expected) in [
            (
                "NODE_ID=2 KAFKA_NODE_ID=5",
                5,
                "NODE_ID: has no effect, because `node.id`",
            ),
            (
                "NODE_ID=2 KAFKA_BROKER_ID=6",
                6,
                "NODE_ID: has no effect, because `broker.id`",
            ),
            (
                "NODE_ID=2 LOG_LEVEL=WARN",
                2,
                "LOG_LEVEL: has no effect: set RINGMAIN_LOG",
            ),
            (
                "NODE_ID=two",
                1,
                "NODE_ID: has no effect, because it is not a number",
            ),
            (
                "NODE_ROLE=worker",
                1,
                "NODE_ROLE: has no effect, because it is not `combined`",
            ),
        ] {
            let (config, warnings) = load(variables).unwrap();
            assert_eq!(config.node_id.0, id, "{variables}");
            assert!(warnings[0].starts_with(expected), "{warnings:?}");
        }
        let error = load("ZOOKEEPER_CONNECT=z:1 KAFKA_DEFAULT_REPLICATION_FACTOR=3").unwrap_err();
        assert!(error.contains("cannot join this node"), "{error}");
    }

    #[test]
    fn the_containers_address_is_not_a_loopback_address() {
        let hosts = "127.0.1.1 a\n::1 a\n10.0.0.1 b # a\n10.0.0.2\tc a\n";
        assert_eq!(address_in(hosts, "a"), Some(Ipv4Addr::new(10, 0, 0, 2)));
        assert_eq!(address_in(hosts, "d"), None);
    }
}
