//! From profile, configuration file and command line to [`BrokerConfig`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::broker::BrokerConfig;
use super::cluster;
use super::error::{ConfigError, Located, Problem};
use super::file;
use super::layers::{BrokerSettings, Entries};
use super::table::{self, Support};

/// What the command line says; each of its settings goes before the files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `--config FILE`
    pub config: Option<PathBuf>,
    /// `--profile FILE`: what suits the machine, where the configuration says nothing else.
    pub profile: Option<PathBuf>,
    /// `--data-dir DIR`
    pub data_dir: Option<PathBuf>,
    /// `--listen HOST:PORT`
    pub listen: Option<String>,
    /// `--admin HOST:PORT`
    pub admin: Option<String>,
    /// `--cores all|LIST`
    pub cores: Option<String>,
}

/// Something that the operator should know and that keeps nothing from working.
pub type Warning = Located<String>;

impl BrokerConfig {
    /// Reads the files that are named, and lays the command line over them.
    pub fn load(overrides: Overrides) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut loading = Loading::default();
        let files = [
            (&overrides.profile, "--profile"),
            (&overrides.config, "--config"),
        ];
        for (path, option) in files {
            let Some(path) = path else { continue };
            match std::fs::read_to_string(path) {
                Ok(text) => loading.read_file(path, &text),
                Err(error) => loading.problems.push(Located {
                    file: Some(path.clone()),
                    line: None,
                    what: Problem::Unreadable {
                        option,
                        reason: error.to_string(),
                    },
                }),
            }
        }
        loading.finish(overrides)
    }

    /// As [`BrokerConfig::load`], with the texts of the files given, those that go first last; the
    /// paths only name them in messages.
    pub fn from_texts(
        files: &[(&Path, &str)],
        overrides: Overrides,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut loading = Loading::default();
        for (path, text) in files {
            loading.read_file(path, text);
        }
        loading.finish(overrides)
    }
}

#[derive(Default)]
struct Loading {
    entries: Entries,
    /// Which file sets each key, and in which line.
    places: BTreeMap<String, Place>,
    problems: Vec<Located<Problem>>,
    warnings: Vec<Warning>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    file: PathBuf,
    line: usize,
}

impl Place {
    fn locate<T>(self, what: T) -> Located<T> {
        Located {
            file: Some(self.file),
            line: Some(self.line),
            what,
        }
    }
}

impl Loading {
    fn problem(&mut self, place: Option<Place>, what: Problem) {
        self.problems.push(match place {
            Some(place) => place.locate(what),
            None => Located {
                file: None,
                line: None,
                what,
            },
        });
    }

    /// What it says goes before what files said that were read earlier.
    fn read_file(&mut self, path: &Path, text: &str) {
        let place = |line| Place {
            file: path.to_owned(),
            line,
        };
        let entries = match file::parse(text) {
            Ok(entries) => entries,
            Err((line, problem)) => {
                return self.problem(Some(place(line.unwrap_or(1))), problem);
            }
        };
        for entry in entries {
            let here = place(entry.line);
            let former = self.places.get(&entry.key);
            if let Some(first_line) = former.filter(|it| it.file == path).map(|it| it.line) {
                let key = entry.key;
                self.problem(Some(here), Problem::GivenTwice { key, first_line });
                continue;
            }
            match self.checked(&entry, &here) {
                Ok(text) => {
                    self.places.insert(entry.key.clone(), here);
                    self.entries.insert(entry.key, text);
                }
                Err(problem) => self.problem(Some(here), problem),
            }
        }
    }

    /// The text of one entry, once name, type, limits and support are checked.
    fn checked(&mut self, entry: &file::FileEntry<'_>, here: &Place) -> Result<String, Problem> {
        let Some(setting) = table::broker_setting(&entry.key) else {
            return Err(unknown(&entry.key));
        };
        let text = file::text_of(setting, &entry.value)?;
        let value = setting.parse(&text)?;
        let is_default = setting.default_value().as_ref() == Some(&value);
        match setting.support {
            Support::Refused(reason) if !is_default => {
                return Err(Problem::Refused {
                    key: entry.key.clone(),
                    value: value.to_string(),
                    reason,
                });
            }
            _ => {
                let warning = setting.warning();
                let located = warning.map(|text| here.clone().locate(text));
                self.warnings.extend(located);
            }
        }
        Ok(text)
    }

    fn apply_command_line(&mut self, overrides: &Overrides) {
        if let Some(listen) = &overrides.listen {
            match listen.parse::<super::endpoint::Endpoint>() {
                Ok(endpoint) => self.apply_listen(&endpoint),
                Err(problem) => self.option_problem("--listen", problem),
            }
        }
        if let Some(admin) = &overrides.admin {
            match admin.parse::<super::endpoint::Endpoint>() {
                Ok(endpoint) => self.set("ringmain.admin.listener", endpoint.to_string()),
                Err(problem) => self.option_problem("--admin", problem),
            }
        }
        if let Some(cores) = &overrides.cores {
            match super::cores::CoreSelection::parse(cores) {
                Ok(_) => self.set("ringmain.cores", cores.clone()),
                Err(problem) => {
                    let key = "--cores".to_owned();
                    self.problem(None, Problem::Cores { key, problem });
                }
            }
        }
        if let Some(data_dir) = &overrides.data_dir {
            self.set("log.dirs", data_dir.to_string_lossy().into_owned());
        }
    }

    fn apply_listen(&mut self, endpoint: &super::endpoint::Endpoint) {
        let settings = BrokerSettings {
            static_entries: self.entries.clone(),
            ..BrokerSettings::default()
        };
        let (listeners, problem) = super::listeners::with_listen_option(&settings, endpoint);
        if let (Some(problem), Some(place)) = (problem, self.places.get("listeners")) {
            let warning =
                format!("--listen replaces all listeners with {listeners}, because {problem}");
            self.warnings.push(place.clone().locate(warning));
        }
        self.set("listeners", listeners);
    }

    fn set(&mut self, key: &str, text: String) {
        self.places.remove(key);
        self.entries.insert(key.to_owned(), text);
    }

    fn option_problem(&mut self, option: &str, problem: super::endpoint::InvalidEndpoint) {
        let key = option.to_owned();
        self.problem(None, Problem::Endpoint { key, problem });
    }

    /// Lays the command line over the files.
    fn finish(mut self, overrides: Overrides) -> Result<(BrokerConfig, Vec<Warning>), ConfigError> {
        self.apply_command_line(&overrides);
        // A directory from the command line is one path, commas and all.
        if overrides.data_dir.is_some() {
            self.entries.remove("log.dirs");
        }
        let settings = BrokerSettings {
            static_entries: std::mem::take(&mut self.entries),
            ..BrokerSettings::default()
        };
        match BrokerConfig::from_settings(settings) {
            Ok(mut config) if self.problems.is_empty() => {
                if let Some(data_dir) = overrides.data_dir {
                    let text = data_dir.to_string_lossy().into_owned();
                    config
                        .settings
                        .static_entries
                        .insert("log.dirs".to_owned(), text);
                    config.data_dir = data_dir;
                }
                let warning = cluster::single_voter_warning(&config.settings, config.node_id);
                if let (Some(warning), Some(place)) = (warning, self.places.remove(cluster::VOTERS))
                {
                    self.warnings.push(place.locate(warning));
                }
                Ok((config, self.warnings))
            }
            Ok(_) => Err(ConfigError {
                problems: self.problems,
            }),
            Err(problems) => {
                for problem in problems {
                    let place = key_of(&problem).and_then(|key| self.places.get(key).cloned());
                    self.problem(place, problem);
                }
                Err(ConfigError {
                    problems: self.problems,
                })
            }
        }
    }
}

fn unknown(key: &str) -> Problem {
    let key = key.to_owned();
    if let Some(advice) = table::removed(&key) {
        return Problem::RemovedKey { key, advice };
    }
    if key.starts_with("listener.name.") {
        let advice = "settings of single listeners are not supported yet; remove the key";
        return Problem::RemovedKey { key, advice };
    }
    let nearest = table::nearest_broker_setting(&key);
    Problem::UnknownKey { key, nearest }
}

fn key_of(problem: &Problem) -> Option<&str> {
    match problem {
        Problem::Unusable { key, .. } => Some(key),
        Problem::Cores { key, .. } | Problem::Endpoint { key, .. } => Some(key),
        _ => None,
    }
}
