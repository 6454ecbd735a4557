//! What is found at a point of the machine, what it should be, and how to get there.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::points::Point;

/// How much a finding matters; the greatest matters most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Ok,
    /// It could not be read, so that nothing is said about it.
    Unseen,
    /// The broker runs, and would run better.
    Advice,
    /// The broker does not start, or may lose what it acknowledged.
    Problem,
}

/// Why something cannot be seen.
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
    /// The name that `sysctl` has for it, if it is one of those.
    pub fn sysctl(&self) -> Option<String> {
        let name = self.path.strip_prefix("/proc/sys/")?;
        Some(name.replace('/', "."))
    }
}

/// The command that sets it.
impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, value } = self;
        match self.sysctl() {
            Some(name) => write!(f, "sysctl -w {name}={value}"),
            None => write!(f, "echo {value} > {path}"),
        }
    }
}

/// What is thought of a point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub level: Level,
    pub found: String,
    pub wanted: String,
    /// What changes it; of no meaning where all is well.
    pub remedy: Remedy,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// Values that can be written while the machine runs.
    Settings(Vec<Setting>),
    Command(String),
    /// What is wanted says all.
    None,
}

impl Verdict {
    /// All is well, until [`Verdict::unless`] says otherwise.
    pub fn new(found: impl Into<String>, wanted: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            found: found.into(),
            wanted: wanted.into(),
            remedy: Remedy::None,
        }
    }

    pub fn unless(mut self, is_well: bool, level: Level) -> Self {
        if !is_well {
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

    pub fn set_all(mut self, settings: Vec<Setting>) -> Self {
        self.remedy = Remedy::Settings(settings);
        self
    }

    pub fn run(mut self, command: impl Into<String>) -> Self {
        self.remedy = Remedy::Command(command.into());
        self
    }
}

/// A point of the machine with what is thought of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    #[serde(flatten)]
    pub point: Point,
    /// The data directory that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    pub level: Level,
    pub found: String,
    /// None where nothing could be seen.
    pub should_be: Option<String>,
    /// What changes it, where something is to be changed.
    pub commands: Vec<String>,
    /// The commands that `tune apply` carries out itself.
    #[serde(skip)]
    pub settings: Vec<Setting>,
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
