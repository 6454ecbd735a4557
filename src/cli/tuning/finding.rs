//! The result of a check: the observed state, the desired state, and the fix.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::points::Point;

/// A finding's severity, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Ok,
    /// The state could not be read, so it is not evaluated.
    Unseen,
    /// The broker runs, but could perform better.
    Advice,
    /// The broker does not start, or may lose acknowledged records.
    Problem,
}

/// The reason why a value cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unseen(pub String);

/// A value for a file below `/proc/sys` or `/sys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    pub path: String,
    pub value: String,
}

impl Setting {
    /// Returns the setting's `sysctl` name, if it has one.
    pub(crate) fn sysctl(&self) -> Option<String> {
        let name = self.path.strip_prefix("/proc/sys/")?;
        Some(name.replace('/', "."))
    }
}

/// Formats the shell command that applies the setting.
impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, value } = self;
        match self.sysctl() {
            Some(name) => write!(f, "sysctl -w {name}={value}"),
            None => write!(f, "echo {value} > {path}"),
        }
    }
}

/// The outcome of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub level: Level,
    pub(crate) found: String,
    pub wanted: String,
    /// The fix; ignored if the level is `Ok`.
    pub(crate) remedy: Remedy,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// Values that can be written while the machine runs.
    Settings(Vec<Setting>),
    Command(String),
    /// `wanted` already describes the fix.
    None,
}

impl Verdict {
    /// Starts at level `Ok`; [`Verdict::unless`] can change the level.
    pub fn new(found: impl Into<String>, wanted: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            found: found.into(),
            wanted: wanted.into(),
            remedy: Remedy::None,
        }
    }

    pub(crate) fn unless(mut self, is_good: bool, level: Level) -> Self {
        if !is_good {
            self.level = self.level.max(level);
        }
        self
    }

    pub fn set(self, path: impl Into<String>, value: impl Into<String>) -> Self {
        let setting = Setting {
            path: path.into(),
            value: value.into(),
        };
        self.set_all(vec![setting])
    }

    pub(crate) fn set_all(mut self, settings: Vec<Setting>) -> Self {
        self.remedy = Remedy::Settings(settings);
        self
    }

    pub fn run(mut self, command: impl Into<String>) -> Self {
        self.remedy = Remedy::Command(command.into());
        self
    }
}

/// A check and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    #[serde(flatten)]
    pub(crate) point: Point,
    /// The data directory that the finding is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) directory: Option<String>,
    pub level: Level,
    pub(crate) found: String,
    /// `None` if the state could not be read.
    pub(crate) should_be: Option<String>,
    /// The commands that fix the finding, if it needs a fix.
    pub(crate) commands: Vec<String>,
    /// The subset of the commands that `tune apply` executes itself.
    #[serde(skip)]
    pub(crate) settings: Vec<Setting>,
}

impl Finding {
    pub fn new(point: Point, seen: Result<Verdict, Unseen>) -> Self {
        let verdict = match seen {
            Ok(verdict) => verdict,
            Err(reason) => {
                return Self {
                    point,
                    level: Level::Unseen,
                    found: reason.0,
                    should_be: None,
                    directory: None,
                    commands: Vec::new(),
                    settings: Vec::new(),
                };
            }
        };
        let (commands, settings) = match verdict.remedy {
            _ if verdict.level == Level::Ok => (Vec::new(), Vec::new()),
            Remedy::None => (Vec::new(), Vec::new()),
            Remedy::Command(command) => (vec![command], Vec::new()),
            Remedy::Settings(settings) => {
                (settings.iter().map(Setting::to_string).collect(), settings)
            }
        };
        Self {
            point,
            level: verdict.level,
            found: verdict.found,
            should_be: Some(verdict.wanted),
            directory: None,
            commands,
            settings,
        }
    }
}
