//! AlterConfigs and IncrementalAlterConfigs (KIP-133, 226, 339): computes a resource's new entries, or an error. Pure;
//! nothing is stored here. The rules, error codes and messages are those of Kafka's `ConfigAdminManager`,
//! `ConfigurationControlManager` and `ControllerConfigurationValidator`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::broker::BrokerConfig;
use super::core_keys::OWN_PREFIX;
use super::disks::DisksConfig;
use super::families::{self, setting_of};
use super::layers::{BrokerSettings, Entries};
use super::network::ConnectionLimits;
use super::secrets::{self, Redacted};
use super::table::{self, Setting, UpdateMode};
use super::topic::TopicDefaults;
use super::value::{InvalidValue, Kind};
use super::{listener_keys, memory, per_core, providers, security_rules, units};
use ringmain_base::compact::CollectCompact;

#[cfg(test)]
mod tests;

/// The longest value of one setting, in bytes; Kafka's own limit. Beyond it: INVALID_CONFIG.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// The most keys in a broker resource, or in a change to it. Keys with a list of cores would otherwise have no bound.
/// Beyond it: INVALID_REQUEST.
const BROKER_KEYS_MAX: usize = 2048;

/// A rejected change, with the error message for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AlterError {
    /// Kafka's INVALID_CONFIG (40).
    #[error("{0}")]
    InvalidConfig(String),
    /// Kafka's INVALID_REQUEST (42).
    #[error("{0}")]
    InvalidRequest(String),
}

impl From<InvalidValue> for AlterError {
    fn from(error: InvalidValue) -> Self {
        Self::InvalidConfig(error.to_string())
    }
}

/// The result of an accepted change.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Altered {
    /// All of the resource's new entries. A value equal to the default is stored too, so that it survives a change of
    /// the default.
    pub entries: Entries,
    /// Settings that were accepted without effect, each with its reason.
    pub warnings: Vec<String>,
}

impl fmt::Debug for Altered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Altered")
            .field("entries", &Redacted(&self.entries))
            .field("warnings", &self.warnings)
            .finish()
    }
}

/// One entry of an IncrementalAlterConfigs resource.
#[derive(Clone, PartialEq, Eq)]
pub struct Change {
    pub name: String,
    /// As on the wire: 0 set, 1 delete, 2 append, 3 subtract.
    pub operation: i8,
    pub value: Option<String>,
}

impl Change {
    pub fn is_deletion(&self) -> bool {
        self.operation == 1
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.as_deref();
        f.debug_struct("Change")
            .field("name", &self.name)
            .field("operation", &self.operation)
            .field(
                "value",
                &value.map(|it| secrets::shown_value(&self.name, it)),
            )
            .finish()
    }
}

/// Which brokers a change is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerScope {
    /// The resource with the empty name: all brokers.
    ClusterDefault,
    /// The resource named after this broker.
    ThisBroker,
}

impl BrokerScope {
    /// Parses a broker resource's name into a scope, given this broker's node id.
    pub fn of_resource(name: &str, node_id: i32) -> Result<Self, AlterError> {
        if name.is_empty() {
            return Ok(Self::ClusterDefault);
        }
        match name.parse::<i32>() {
            Ok(id) if id == node_id => Ok(Self::ThisBroker),
            Ok(_) => Err(AlterError::InvalidRequest(format!(
                "Unexpected broker id, expected {node_id}, but received {name}"
            ))),
            Err(_) => Err(AlterError::InvalidRequest(format!(
                "Node id must be an integer, but it is: {name}"
            ))),
        }
    }
}

/// The entries of a topic that is being created with these settings.
pub fn create_topic(
    defaults: &TopicDefaults,
    given: &[(String, Option<String>)],
) -> Result<Altered, AlterError> {
    let nulls: Vec<&str> = given
        .iter()
        .filter(|(_, value)| value.is_none())
        .map(|(name, _)| name.as_str())
        .collect();
    if !nulls.is_empty() {
        return Err(AlterError::InvalidConfig(format!(
            "Null value not supported for topic configs: {}",
            nulls.join(",")
        )));
    }
    accepted_topic(defaults, present(given))
}

/// AlterConfigs on a topic: the given entries replace all existing ones.
pub fn replace_topic(
    defaults: &TopicDefaults,
    given: &[(String, Option<String>)],
) -> Result<Altered, AlterError> {
    check_replacement(given)?;
    accepted_topic(defaults, present(given))
}

/// IncrementalAlterConfigs on a topic that has the `current` entries.
pub fn alter_topic(
    defaults: &TopicDefaults,
    current: &Entries,
    changes: &[Change],
) -> Result<Altered, AlterError> {
    let entries = apply_changes(current, changes, |name, verb| {
        let setting = table::topic_setting(name).filter(|setting| setting.kind == Kind::List);
        let verb = verb.to_ascii_uppercase();
        setting.ok_or_else(|| format!("Can't {verb} to key {name} because its type is not LIST."))
    })?;
    accepted_topic(defaults, entries)
}

/// AlterConfigs on a broker resource: the given entries replace all existing ones.
pub fn replace_broker(
    broker: &BrokerConfig,
    scope: BrokerScope,
    given: &[(String, Option<String>)],
) -> Result<Altered, AlterError> {
    check_key_count(given.len())?;
    check_replacement(given)?;
    accepted_broker(broker, scope, present(given))
}

/// IncrementalAlterConfigs on a broker resource.
pub fn alter_broker(
    broker: &BrokerConfig,
    scope: BrokerScope,
    changes: &[Change],
) -> Result<Altered, AlterError> {
    check_key_count(changes.len())?;
    let current = respelled(entries_of(&broker.settings, scope), changes);
    let entries = apply_changes(&current, changes, |name, verb| match setting_of(name) {
        Some(setting) if setting.kind == Kind::List => Ok(setting),
        Some(_) => Err(format!(
            "Config value {verb} is not allowed for config key: {name}"
        )),
        None => Err(format!("Unknown config name: {name}")),
    })?;
    accepted_broker(broker, scope, entries)
}

fn check_key_count(count: usize) -> Result<(), AlterError> {
    if count <= BROKER_KEYS_MAX {
        return Ok(());
    }
    Err(AlterError::InvalidRequest(format!(
        "A broker resource can have at most {BROKER_KEYS_MAX} dynamic configs; list several cores in one key."
    )))
}

/// Returns the entries with each key spelled as in the change that targets it. `0,1` and `0-1` are the same list of
/// cores.
fn respelled(entries: &Entries, changes: &[Change]) -> Entries {
    let names: BTreeMap<String, &String> = changes
        .iter()
        .filter(|it| listener_keys::canonical(&it.name) == it.name)
        .map(|it| (families::identity(&it.name), &it.name))
        .collect_compact();
    let respell = |(key, text): (&String, &String)| {
        let name = names.get(&families::identity(key)).copied();
        (name.unwrap_or(key).clone(), text.clone())
    };
    entries.iter().map(respell).collect_compact()
}

/// For an append or subtract, `list_setting` gets the key and the verb, and returns the list setting or an error.
pub(super) fn apply_changes(
    current: &Entries,
    changes: &[Change],
    list_setting: impl Fn(&str, &str) -> Result<&'static Setting, String>,
) -> Result<Entries, AlterError> {
    let mut entries = current.clone();
    for (name, operation) in checked_operations(changes)? {
        let edit_list = |verb, operand| -> Result<String, AlterError> {
            let setting = list_setting(name, verb).map_err(AlterError::InvalidConfig)?;
            Ok(edited_list(setting, entries.get(name), operation, operand))
        };
        let text = match operation {
            Operation::Set(value) => value.to_owned(),
            Operation::Append(operand) => edit_list("append", operand)?,
            Operation::Subtract(operand) => edit_list("subtract", operand)?,
            Operation::Delete => {
                entries.remove(name);
                continue;
            }
        };
        entries.insert(name.to_owned(), text);
    }
    Ok(entries)
}

#[derive(Debug, Clone, Copy)]
pub enum Operation<'a> {
    Set(&'a str),
    Delete,
    Append(&'a str),
    Subtract(&'a str),
}

/// The checks that Kafka makes before it looks at single settings.
pub fn checked_operations(changes: &[Change]) -> Result<Vec<(&str, Operation<'_>)>, AlterError> {
    check_duplicates(changes.iter().map(|change| change.name.as_str()))?;
    check_nulls(
        changes
            .iter()
            .filter(|change| !change.is_deletion() && change.value.is_none())
            .map(|change| change.name.as_str()),
    )?;
    changes
        .iter()
        .map(|change| {
            let value = change.value.as_deref().unwrap_or_default();
            let operation = match change.operation {
                0 => Operation::Set(value),
                1 => Operation::Delete,
                2 => Operation::Append(value),
                3 => Operation::Subtract(value),
                code => {
                    let message = format!("Unknown operations type {code}");
                    return Err(AlterError::InvalidRequest(message));
                }
            };
            Ok((change.name.as_str(), operation))
        })
        .collect()
}

pub(super) fn check_replacement(given: &[(String, Option<String>)]) -> Result<(), AlterError> {
    check_duplicates(given.iter().map(|(name, _)| name.as_str()))?;
    check_nulls(
        given
            .iter()
            .filter(|(_, value)| value.is_none())
            .map(|(name, _)| name.as_str()),
    )
}

fn check_duplicates<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), AlterError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            let message = "Error due to duplicate config keys".to_owned();
            return Err(AlterError::InvalidRequest(message));
        }
    }
    Ok(())
}

fn check_nulls<'a>(nulls: impl Iterator<Item = &'a str>) -> Result<(), AlterError> {
    let nulls: Vec<&str> = nulls.collect();
    if nulls.is_empty() {
        return Ok(());
    }
    let message = format!("Null value not supported for : {}", nulls.join(", "));
    Err(AlterError::InvalidRequest(message))
}

pub(super) fn present(given: &[(String, Option<String>)]) -> Entries {
    given
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
        .collect_compact()
}

/// Returns the list after an append or subtract, starting from the resource's own value or else the table's default.
/// Appending an existing item changes nothing; subtracting removes each item's first occurrence.
fn edited_list(
    setting: &Setting,
    current: Option<&String>,
    operation: Operation<'_>,
    operand: &str,
) -> String {
    let mut items: Vec<&str> = current
        .map(String::as_str)
        .or(setting.default)
        .unwrap_or_default()
        .split(',')
        .filter(|item| !item.is_empty())
        .collect();
    for item in operand.split(',') {
        let position = items.iter().position(|present| *present == item);
        match (operation, position) {
            (Operation::Append(_), None) => items.push(item),
            (Operation::Subtract(_), Some(position)) => {
                items.remove(position);
            }
            _ => {}
        }
    }
    items.join(",")
}

pub(super) fn check_lengths(entries: &Entries) -> Result<(), AlterError> {
    if entries.values().all(|text| text.len() <= VALUE_BYTES_MAX) {
        return Ok(());
    }
    Err(AlterError::InvalidConfig(format!(
        "The configuration value cannot be added because it exceeds the maximum value size of \
         {VALUE_BYTES_MAX} bytes."
    )))
}

/// Rejects topic entries that are invalid, alone or in combination.
fn accepted_topic(defaults: &TopicDefaults, entries: Entries) -> Result<Altered, AlterError> {
    check_lengths(&entries)?;
    let mut warnings = Vec::new();
    if let Some(unknown) = entries
        .keys()
        .find(|name| table::topic_setting(name).is_none())
    {
        let hint = match table::nearest_topic_setting(unknown) {
            Some(nearest) => format!("; did you mean {nearest}?"),
            None => String::new(),
        };
        return Err(AlterError::InvalidConfig(format!(
            "Unknown topic config name: {unknown}{hint}"
        )));
    }
    for (name, text) in &entries {
        if let Some(setting) = table::topic_setting(name) {
            setting.parse(text)?;
            warnings.extend(setting.warning());
        }
    }
    let lag_ms = |name: &str| {
        let value = defaults.effective(name, &entries);
        value
            .and_then(|value| value.as_integer())
            .unwrap_or_default()
    };
    let min_ms = lag_ms("min.compaction.lag.ms");
    let max_ms = lag_ms("max.compaction.lag.ms");
    if min_ms > max_ms {
        return Err(AlterError::InvalidConfig(format!(
            "conflict topic config setting min.compaction.lag.ms ({min_ms}) > \
             max.compaction.lag.ms ({max_ms})"
        )));
    }
    super::tier::check_topic(defaults, &entries).map_err(AlterError::InvalidConfig)?;
    Ok(Altered { entries, warnings })
}

/// Rejects entries that cannot be set on running brokers. Kafka returns INVALID_REQUEST for all such entries.
fn accepted_broker(
    broker: &BrokerConfig,
    scope: BrokerScope,
    mut entries: Entries,
) -> Result<Altered, AlterError> {
    check_key_count(entries.len())?;
    check_lengths(&entries)?;
    let invalid = |message: String| Err(AlterError::InvalidRequest(message));
    // Only `ringmain.` keys accept units; Kafka's keys accept the same values as in Kafka.
    for (name, text) in entries.iter_mut().filter(|it| it.0.starts_with(OWN_PREFIX)) {
        match setting_of(name).map(|it| units::plain(name, it, text)) {
            Some(Ok(plain)) => *text = plain,
            Some(Err(error)) => return invalid(error.to_string()),
            None => {}
        }
    }
    let with_mode = |mode: UpdateMode| -> Vec<&str> {
        let names = entries.keys().map(String::as_str);
        names
            .filter(|name| setting_of(name).is_some_and(|row| row.update == mode))
            .collect()
    };
    let read_only = with_mode(UpdateMode::ReadOnly);
    if !read_only.is_empty() {
        return invalid(format!(
            "Cannot update these configs dynamically: Set({})",
            read_only.join(", ")
        ));
    }
    let mut warnings = Vec::new();
    for (name, text) in &entries {
        let Some(setting) = setting_of(name) else {
            if let Some(advice) = families::advice(name) {
                return invalid(format!("{name}: {advice}"));
            }
            let hint = match table::nearest_broker_setting(name) {
                Some(nearest) => format!("; did you mean {nearest}?"),
                None => String::new(),
            };
            return invalid(format!("Unknown broker config name: {name}{hint}"));
        };
        let canonical = listener_keys::canonical(name);
        if canonical != *name {
            return invalid(format!(
                "Unknown broker config name: {name}; did you mean {canonical}?"
            ));
        }
        if providers::must_resolve(setting) && providers::has_placeholder(text) {
            return invalid(format!(
                "{name} cannot be set: placeholders of config providers are resolved only at startup"
            ));
        }
        if setting.kind != Kind::Password && secrets::assigns_secret(text) {
            return invalid(format!(
                "{name} cannot be set: its value holds another setting, which is a secret"
            ));
        }
        let value = match setting.parse(text) {
            Ok(value) => value,
            Err(mut error) => {
                if name.starts_with(OWN_PREFIX) {
                    error.name.clone_from(name);
                }
                return invalid(error.to_string());
            }
        };
        if let Some(reason) = setting.refusal(&value) {
            return invalid(format!("{name} cannot be set: {reason}"));
        }
        warnings.extend(setting.warning());
        warnings.extend(security_rules::warning(&broker.settings, name));
    }
    let per_broker = with_mode(UpdateMode::PerBroker);
    if scope == BrokerScope::ClusterDefault && !per_broker.is_empty() {
        return invalid(format!(
            "Cannot update these configs at default cluster level, broker id must be specified: \
             Set({})",
            per_broker.join(", ")
        ));
    }
    let settings = broker.settings.clone();
    let (for_all, for_this) = match scope {
        BrokerScope::ClusterDefault => (entries.clone(), settings.dynamic_broker_entries),
        BrokerScope::ThisBroker => (settings.dynamic_default_entries, entries.clone()),
    };
    let changed = broker.with_dynamic(for_all, for_this).map_err(|problems| {
        let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
        AlterError::InvalidRequest(problems.join("; "))
    })?;
    check_cores(broker, &changed, scope).map_err(AlterError::InvalidRequest)?;
    // A bad value that is already in force must not block unrelated changes. The caller may have replaced the layers of
    // `broker` with another node's, so its parsed fields do not count.
    if changed.disks.cordoned != DisksConfig::from_settings(&broker.settings).cordoned {
        (changed.check_cordoned_dirs()).map_err(AlterError::InvalidRequest)?;
        let cordoned = &changed.disks.cordoned;
        let are_all = changed.log_dirs().iter().all(|dir| cordoned.contains(dir));
        super::dir_moves::set_all_dirs_cordoned(&mut entries, are_all);
    }
    let before = ConnectionLimits::from_settings(&broker.settings).ignored;
    let after = ConnectionLimits::from_settings(&changed.settings).ignored;
    if let Some((key, reason)) = after.iter().find(|it| !before.contains(it)) {
        return invalid(format!("Invalid value for {key}: {reason}"));
    }
    Ok(Altered { entries, warnings })
}

/// Checks only the keys being set: a stored key whose core no longer exists must not block other changes.
fn check_cores(
    before: &BrokerConfig,
    after: &BrokerConfig,
    scope: BrokerScope,
) -> Result<(), String> {
    let entries = entries_of(&after.settings, scope);
    let mut set = entries.clone();
    set.retain(|key, text| entries_of(&before.settings, scope).get(key) != Some(&*text));
    if let Some(missing) = after.settings.missing_cores(&set).first() {
        let advice = match scope {
            BrokerScope::ThisBroker => "choose among those",
            BrokerScope::ClusterDefault => {
                "choose among those, or set the key for a broker that has the core"
            }
        };
        return Err(format!("{missing}; {advice}"));
    }
    per_core::check_overlaps(entries).map_err(|it| it.to_string())?;
    memory::check_growth(before, after, &set)
}

fn entries_of(settings: &BrokerSettings, scope: BrokerScope) -> &Entries {
    match scope {
        BrokerScope::ClusterDefault => &settings.dynamic_default_entries,
        BrokerScope::ThisBroker => &settings.dynamic_broker_entries,
    }
}
