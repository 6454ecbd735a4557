//! `KAFKA_*` environment variables, by the rules of Apache Kafka's container image, and Bitnami's `KAFKA_CFG_*`.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use super::endpoint::parse_listeners;
use super::listener_keys::ListenerKey;
use ringmain_base::compact::SortCompact;

const PREFIX: &str = "KAFKA_";
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// Variables for the image's scripts and the JVM, which are not settings.
const NOT_SETTINGS: &[&str] = &[
    "DATA",
    "EXTRA_FLAGS",
    "GC_LOG_OPTS",
    "HEAP_OPTS",
    "HOME",
    "JMX_HOSTNAME",
    "JMX_OPTS",
    "JMX_PORT",
    "JVM_PERFORMANCE_OPTS",
    "LOG4J_LOGGERS",
    "LOG4J_OPTS",
    "LOG4J_ROOT_LOGLEVEL",
    "MOUNTED_CONF_DIR",
    "OPTS",
    "TOOLS_LOG4J_LOGLEVEL",
    "VERSION",
];

/// The defaults in the image's configuration file.
pub(super) const DEFAULT_LISTENERS: &str = "PLAINTEXT://:9092";
pub(super) const DEFAULT_ADVERTISED_LISTENERS: &str = "PLAINTEXT://localhost:9092";

pub(super) struct Variable {
    pub name: String,
    /// The setting that the name stands for. It may be unknown.
    pub key: String,
    /// `None` if it is not UTF-8.
    pub value: Option<String>,
}

impl Variable {
    pub fn is_bitnami(&self) -> bool {
        self.name.starts_with(BITNAMI_PREFIX)
    }
}

/// The variables that stand for settings, sorted by name. Bitnami's come last, so that they override.
pub(super) fn variables(environment: &[(OsString, OsString)]) -> Vec<Variable> {
    let variable = |(name, value): &(OsString, OsString)| {
        let (name, value) = (name.to_str()?, value.to_str());
        let key = key_of_variable(name).filter(|_| !is_service_link(name, value))?;
        Some(Variable {
            name: name.to_owned(),
            key,
            value: value.map(|it| it.trim_ascii().to_owned()),
        })
    };
    let mut variables: Vec<Variable> = environment.iter().filter_map(variable).collect();
    variables.sort_compact_by(|a, b| (a.is_bitnami(), &a.name).cmp(&(b.is_bitnami(), &b.name)));
    variables
}

/// The value of a variable. As for the images' scripts, an empty variable is not set.
pub(super) fn text<'a>(environment: &'a [(OsString, OsString)], name: &str) -> Option<&'a str> {
    let (_, value) = environment.iter().find(|it| it.0 == name)?;
    Some(value.to_str()?.trim_ascii()).filter(|it| !it.is_empty())
}

/// The setting that a variable stands for, which may be unknown.
pub(super) fn key_of_variable(name: &str) -> Option<String> {
    let suffix = (name.strip_prefix(BITNAMI_PREFIX)).or(name.strip_prefix(PREFIX))?;
    (!NOT_SETTINGS.contains(&suffix)).then(|| key_of(suffix))
}

/// One underscore stands for `.`, two for `_` and three for `-`.
fn key_of(suffix: &str) -> String {
    let dotted = suffix.to_ascii_lowercase().replace('_', ".");
    let key = dotted.replace("...", "-").replace("..", "_");
    let of_listener = ListenerKey::parse(&key).map(|it| it.canonical_of_variable());
    of_listener.unwrap_or(key)
}

/// Kubernetes sets `KAFKA_PORT=tcp://10.0.0.1:9092` and the like for a service whose name starts with `kafka`.
fn is_service_link(name: &str, value: Option<&str>) -> bool {
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.contains("_PORT_") && name.contains("_TCP"))
        || (name.ends_with("_PORT") && value.is_some_and(|it| it.starts_with("tcp://")))
}

/// The advertised listeners on all interfaces, which the image binds if it is given no `listeners`.
pub(super) fn listeners_for(advertised: &str) -> Option<String> {
    let listeners = parse_listeners(advertised).ok()?;
    let entries = listeners
        .iter()
        .map(|it| format!("{}://0.0.0.0:{}", it.name, it.endpoint.port));
    Some(entries.collect::<Vec<_>>().join(",")).filter(|list| !list.is_empty())
}

/// Returns the file that `-DNAME=` names in a JVM's options. As in the JVM, the last occurrence wins, and the value may
/// be a URL or start with a second `=`.
pub(super) fn java_file_property<'a>(options: &'a OsStr, name: &str) -> Option<&'a Path> {
    let option = format!("-D{name}=");
    let mut words = options.to_str()?.split_ascii_whitespace().rev();
    let value = words.find_map(|it| it.trim_matches(['"', '\'']).strip_prefix(&option))?;
    let value = value.trim_start_matches(['=', '"', '\'']);
    Some(Path::new(value.strip_prefix("file:").unwrap_or(value)))
}
