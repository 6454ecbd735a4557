//! The config and the mode of a subject or a context.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::RegistryError;
use crate::contract::{Contract, Metadata, RuleSet};

const LEVEL: &str = "compatibilityLevel";
/// The name of [`LEVEL`] in config update requests and their responses.
const LEVEL_IN_UPDATES: &str = "compatibility";

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Flag,
    Level,
    Policy,
    Metadata,
    RuleSet,
}

const MEMBERS: [(&str, Kind); 12] = [
    (LEVEL, Kind::Level),
    ("compatibilityPolicy", Kind::Policy),
    ("compatibilityGroup", Kind::Text),
    ("alias", Kind::Text),
    ("normalize", Kind::Flag),
    ("validateFields", Kind::Flag),
    ("validateNewSchemas", Kind::Flag),
    ("validateRules", Kind::Flag),
    ("defaultMetadata", Kind::Metadata),
    ("overrideMetadata", Kind::Metadata),
    ("defaultRuleSet", Kind::RuleSet),
    ("overrideRuleSet", Kind::RuleSet),
];

/// The names of the compatibility levels. The first is the default.
pub const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];

/// One of [`LEVELS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Level(pub &'static str);

impl Level {
    fn of_name(name: &str) -> Option<Self> {
        let found = LEVELS.into_iter().find(|it| it.eq_ignore_ascii_case(name));
        found.map(Self)
    }

    pub(crate) fn is_backward(self) -> bool {
        self.0.starts_with("BACKWARD") || self.0.starts_with("FULL")
    }

    pub(crate) fn is_forward(self) -> bool {
        self.0.starts_with("FORWARD") || self.0.starts_with("FULL")
    }

    pub(crate) fn is_transitive(self) -> bool {
        self.0.ends_with("TRANSITIVE")
    }
}

/// The [`MEMBERS`] that are set, each with a valid value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Config(Map<String, Value>);

impl Config {
    /// Omits invalid members.
    pub(crate) fn of_stored(stored: &Map<String, Value>) -> Self {
        let members = MEMBERS.iter().filter_map(|(name, kind)| {
            let value = stored.get(*name)?;
            Some(((*name).to_owned(), checked(name, *kind, value).ok()?))
        });
        Self(members.collect())
    }

    /// A member that is `null` is unset.
    pub(crate) fn updated(mut self, request: &Map<String, Value>) -> Result<Self, RegistryError> {
        for (name, kind) in MEMBERS {
            match request.get(if name == LEVEL {
                LEVEL_IN_UPDATES
            } else {
                name
            }) {
                None => None,
                Some(Value::Null) => self.0.remove(name),
                Some(value) => self.0.insert(name.to_owned(), checked(name, kind, value)?),
            };
        }
        Ok(self)
    }

    /// Fills in unset members from a wider scope.
    pub(crate) fn inherit(&mut self, wider: &Self) {
        for (name, value) in wider.0.iter().filter(|it| it.0 != "alias") {
            self.0.entry(name).or_insert_with(|| value.clone());
        }
    }

    pub fn level(&self) -> Level {
        let level = self.text(LEVEL).and_then(Level::of_name);
        level.unwrap_or(Level(LEVELS[0]))
    }

    pub(crate) fn alias(&self) -> Option<&str> {
        self.text("alias")
    }

    /// The metadata property whose value divides versions into groups that are not compared with each other.
    pub fn group(&self) -> Option<&str> {
        self.text("compatibilityGroup")
    }

    pub(crate) fn is_lenient(&self) -> bool {
        self.text("compatibilityPolicy") == Some("LENIENT")
    }

    pub(crate) fn normalizes(&self) -> bool {
        self.0.get("normalize") == Some(&Value::Bool(true))
    }

    pub(crate) fn validates_new_schemas(&self) -> bool {
        self.0.get("validateNewSchemas") != Some(&Value::Bool(false))
    }

    /// Layers the config's defaults, then `own`, then the config's overrides.
    pub(crate) fn applied_to(&self, own: Contract) -> Contract {
        let contract = |metadata, rule_set| Contract {
            metadata: self
                .0
                .get(metadata)
                .and_then(|it| Box::deserialize(it).ok()),
            rule_set: self
                .0
                .get(rule_set)
                .and_then(|it| Box::deserialize(it).ok()),
        };
        contract("defaultMetadata", "defaultRuleSet")
            .overlaid(own)
            .overlaid(contract("overrideMetadata", "overrideRuleSet"))
    }

    pub fn members(&self) -> &Map<String, Value> {
        &self.0
    }

    /// The GET response. `level` is the effective level.
    pub(crate) fn to_json(&self, level: Level) -> Value {
        let mut members = self.0.clone();
        members.insert(LEVEL.to_owned(), level.0.into());
        members.into()
    }

    /// The PUT response.
    pub(crate) fn to_update_json(&self) -> Value {
        let mut members = self.0.clone();
        if let Some(level) = members.remove(LEVEL) {
            members.insert(LEVEL_IN_UPDATES.to_owned(), level);
        }
        members.into()
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|it| !it.is_empty())
    }
}

fn checked(name: &str, kind: Kind, value: &Value) -> Result<Value, RegistryError> {
    let wrong = |advice: String| RegistryError::bad_request(format!("Invalid `{name}`: {advice}"));
    let text = value.as_str().unwrap_or_default().to_ascii_uppercase();
    match kind {
        Kind::Text if value.is_string() => Ok(value.clone()),
        Kind::Text => Err(wrong("give a string".to_owned())),
        Kind::Flag if value.is_boolean() => Ok(value.clone()),
        Kind::Flag if text == "TRUE" || text == "FALSE" => Ok((text == "TRUE").into()),
        Kind::Flag => Err(wrong("give true or false".to_owned())),
        Kind::Level | Kind::Policy => {
            let (what, valid) = match kind {
                Kind::Level => ("level", &LEVELS[..]),
                _ => ("policy", &["STRICT", "LENIENT"][..]),
            };
            if valid.contains(&&*text) {
                return Ok(text.into());
            }
            let valid = valid.join(", ");
            let message = format!("Invalid compatibility {what}. Valid values are {valid}");
            Err(RegistryError::new(42203, message))
        }
        Kind::Metadata => Ok(json!(
            Metadata::deserialize(value).map_err(|it| wrong(it.to_string()))?
        )),
        Kind::RuleSet => {
            let rule_set = RuleSet::deserialize(value).map_err(|it| wrong(it.to_string()))?;
            rule_set.check().map(|()| json!(rule_set))
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Read-only, whatever the modes of the subjects below say.
    ReadOnlyOverride,
    /// Takes ids and versions from requests, and checks no compatibility.
    Import,
}

impl Mode {
    const ALL: [Self; 4] = [
        Self::ReadWrite,
        Self::ReadOnly,
        Self::ReadOnlyOverride,
        Self::Import,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
        }
    }

    pub(crate) fn of_name(name: &str) -> Result<Self, RegistryError> {
        let mut modes = Self::ALL.into_iter();
        let found = modes.find(|it| it.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            let valid = Self::ALL.map(Self::name).join(", ");
            RegistryError::new(42204, format!("Invalid mode. Valid values are {valid}"))
        })
    }

    pub fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnlyOverride)
    }
}
