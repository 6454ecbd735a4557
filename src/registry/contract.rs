//! A schema's `metadata` and `ruleSet`, which Confluent calls a data contract. They are stored and inherited. Clients run the rules.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use md5::{Digest, Md5};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::RegistryError;
use ringmain_base::text::shortened;

/// The property that holds the version's number, if a client has asked for one.
const VERSION_PROPERTY: &str = "confluent:version";
/// In a hash, distinguishes an empty part from an absent one.
const PRESENT: &str = "\x01";
const RULE_NAME_CHARS_MAX: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Contract {
    pub metadata: Option<Box<Metadata>>,
    pub rule_set: Option<Box<RuleSet>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "texts", skip_serializing_if = "is_default")]
    properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
    sensitive: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "is_default")]
    enable_at: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(deserialize_with = "or_default")]
    name: String,
    #[serde(skip_serializing_if = "is_default")]
    doc: Option<String>,
    #[serde(deserialize_with = "or_default")]
    kind: RuleKind,
    #[serde(deserialize_with = "or_default")]
    mode: RuleMode,
    #[serde(deserialize_with = "or_default")]
    r#type: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
    tags: BTreeSet<String>,
    #[serde(deserialize_with = "texts", skip_serializing_if = "is_default")]
    params: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    expr: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    on_success: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    on_failure: Option<String>,
    #[serde(deserialize_with = "or_default")]
    disabled: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum RuleKind {
    #[default]
    Transform,
    Condition,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum RuleMode {
    Upgrade,
    Downgrade,
    UpDown,
    Write,
    Read,
    #[default]
    WriteRead,
}

/// Clients send `null` for what they leave out.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Confluent's registry accepts numbers and booleans as strings.
fn texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    let mut texts = BTreeMap::new();
    for (name, value) in or_default::<_, Map<String, Value>>(deserializer)? {
        match value {
            Value::String(text) => texts.insert(name, text),
            Value::Number(_) | Value::Bool(_) => texts.insert(name, value.to_string()),
            _ => {
                return Err(D::Error::custom(
                    "a property or a parameter must be a string",
                ));
            }
        };
    }
    Ok(texts)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Contract {
    /// Takes each part that this one lacks from `other`.
    pub fn or(self, other: &Self) -> Self {
        Self {
            metadata: self.metadata.or_else(|| other.metadata.clone()),
            rule_set: self.rule_set.or_else(|| other.rule_set.clone()),
        }
    }

    /// Tags, properties and rules of `upper` replace those with the same name.
    pub fn overlaid(mut self, upper: Self) -> Self {
        if let Some(upper) = upper.metadata {
            let lower = self.metadata.get_or_insert_default();
            lower.tags.extend(upper.tags);
            lower.properties.extend(upper.properties);
            lower.sensitive.extend(upper.sensitive);
        }
        if let Some(upper) = upper.rule_set {
            let lower = self.rule_set.get_or_insert_default();
            overlay(&mut lower.migration_rules, upper.migration_rules);
            overlay(&mut lower.domain_rules, upper.domain_rules);
            overlay(&mut lower.encoding_rules, upper.encoding_rules);
            lower.enable_at = upper.enable_at.or(lower.enable_at.take());
        }
        self
    }

    pub fn property(&self, name: &str) -> Option<&str> {
        Some(self.metadata.as_ref()?.properties.get(name)?)
    }

    pub fn has_rule_of_type(&self, wanted: &str) -> bool {
        let mut rules = self.rule_set.iter().flat_map(|it| it.rules());
        rules.any(|it| it.r#type == wanted)
    }

    pub fn version(&self) -> Option<&str> {
        self.property(VERSION_PROPERTY)
    }

    pub fn set_version(&mut self, version: i32) {
        let properties = &mut self.metadata.get_or_insert_default().properties;
        properties.insert(VERSION_PROPERTY.to_owned(), version.to_string());
    }

    /// Whether a request with this contract matches `version`, whose contract is `stored`. Either may lack the version
    /// property.
    pub fn finds(&self, stored: &Self, version: i32) -> bool {
        let (none, version) = (Metadata::default(), version.to_string());
        let [own, other] = [self, stored].map(|it| it.metadata.as_deref().unwrap_or(&none));
        let [own_properties, other_properties] =
            [own, other].map(|it| it.properties.iter().filter(|it| it.0 != VERSION_PROPERTY));
        self.version().unwrap_or(&version) == stored.version().unwrap_or(&version)
            && (&own.tags, &own.sensitive) == (&other.tags, &other.sensitive)
            && own_properties.eq(other_properties)
            && self.rule_set == stored.rule_set
    }

    pub fn check(&self) -> Result<(), RegistryError> {
        self.rule_set.as_deref().map_or(Ok(()), RuleSet::check)
    }

    pub fn hash(&self, hash: &mut Md5) {
        let mut add = |text: &str| hash.update(text);
        if let Some(metadata) = &self.metadata {
            add(PRESENT);
            for (path, tags) in &metadata.tags {
                add(path);
                tags.iter().for_each(|it| add(it));
            }
            let properties = metadata.properties.iter().flat_map(<[_; 2]>::from);
            properties.chain(&metadata.sensitive).for_each(|it| add(it));
        }
        let Some(rule_set) = &self.rule_set else {
            return;
        };
        add(PRESENT);
        for rule in rule_set.rules() {
            add(&rule.name);
            rule.doc.iter().for_each(|it| add(it));
            add(&format!("{:?}{:?}", rule.kind, rule.mode).to_uppercase());
            add(&rule.r#type);
            let params = rule.params.iter().flat_map(<[_; 2]>::from);
            let actions = [&rule.expr, &rule.on_success, &rule.on_failure];
            let texts = rule.tags.iter().chain(params);
            texts
                .chain(actions.into_iter().flatten())
                .for_each(|it| add(it));
            add(if rule.disabled { PRESENT } else { "" });
        }
        rule_set.enable_at.iter().for_each(|it| add(it));
    }
}

fn overlay(lower: &mut Vec<Rule>, upper: Vec<Rule>) {
    let names: HashSet<&str> = upper.iter().map(|it| &*it.name).collect();
    lower.retain(|it| !names.contains(&*it.name));
    lower.extend(upper);
}

impl RuleSet {
    fn rules(&self) -> impl Iterator<Item = &Rule> {
        let others = self.domain_rules.iter().chain(&self.encoding_rules);
        self.migration_rules.iter().chain(others)
    }

    pub fn check(&self) -> Result<(), RegistryError> {
        let mut names = HashSet::new();
        for (index, rule) in self.rules().enumerate() {
            let is_migration = index < self.migration_rules.len();
            let repeated = (!names.insert(&rule.name)).then_some("another rule has its name");
            if let Some(problem) = repeated.or(rule.problem(is_migration)) {
                let name = shortened(&rule.name);
                let message = format!("Invalid rule '{name}': {problem}");
                return Err(RegistryError::new(42210, message));
            }
        }
        Ok(())
    }
}

impl Rule {
    fn problem(&self, is_migration: bool) -> Option<&'static str> {
        use RuleMode::{Downgrade, UpDown, Upgrade, WriteRead};
        let is_name = self
            .name
            .starts_with(|it: char| it.is_alphabetic() || it == '_')
            && self
                .name
                .chars()
                .all(|it| it.is_alphanumeric() || it == '_' || it == '-')
            && self.name.chars().count() <= RULE_NAME_CHARS_MAX;
        let mut actions = self.on_success.iter().chain(&self.on_failure);
        if !is_name {
            Some(
                "a name has up to 64 letters, digits, `_` and `-`, and starts with a letter or `_`",
            )
        } else if self.r#type.is_empty() {
            Some("give it a type")
        } else if is_migration != matches!(self.mode, Upgrade | Downgrade | UpDown) {
            Some(
                "migration rules take UPGRADE, DOWNGRADE or UPDOWN, and others WRITE, READ or WRITEREAD",
            )
        } else if !matches!(self.mode, WriteRead | UpDown) && actions.any(|it| it.contains(',')) {
            Some("only WRITEREAD and UPDOWN take two actions")
        } else {
            None
        }
    }
}
