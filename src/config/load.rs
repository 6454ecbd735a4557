//! From files, environment and command line to [`BrokerConfig`].
//!
//! Each source overrides those before it: `--profile`, `--config`, `KAFKA_*` variables, `--override`, other options.

mod bitnami;
mod debezium;
mod files;
mod images;
mod indirect;
mod jaas_file;
mod security;
#[cfg(test)]
mod security_tests;
#[cfg(test)]
mod tests;
mod unknown;
mod variables;
pub mod written;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::broker::{BrokerConfig, log_dirs, node_id};
use super::error::{ConfigError, Located, Problem};
use super::layers::{BrokerSettings, Entries};
use super::table::Setting;
use super::value::{InvalidValue, Kind};
use super::{
    bootstrap, cluster, families, flush, listener_keys, per_core, providers, replicas, secrets,
    units,
};

pub use files::read_bytes;

/// The command-line options, which override the files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `--config FILE`
    pub config: Option<PathBuf>,
    /// `--profile FILE`: machine-specific defaults, which the configuration overrides.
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

/// The sources of settings that [`Overrides`] lacks.
#[derive(Default)]
pub struct ExtraSources {
    /// The arguments of `--override`, in their order.
    pub assignments: Vec<String>,
    /// The process's environment.
    pub environment: Vec<(OsString, OsString)>,
    /// `--kafka-env`
    pub reads_environment: bool,
}

/// A problem that the operator should know about, but that does not prevent startup.
pub type Warning = Located<String>;

impl BrokerConfig {
    /// Reads the named files, and applies the command line on top.
    pub fn load(overrides: Overrides) -> Result<(Self, Vec<Warning>), ConfigError> {
        Self::load_with(overrides, &ExtraSources::default(), |_| false)
    }

    /// `is_single_node` tells whether a data directory holds a cluster of one node.
    pub fn load_with(
        overrides: Overrides,
        extra: &ExtraSources,
        is_single_node: impl Fn(&Path) -> bool,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut loading = Loading::default();
        let files = [
            (&overrides.profile, "--profile"),
            (&overrides.config, "--config"),
        ];
        for (path, option) in files {
            if let Some(path) = path {
                loading.read_file(path, option);
            }
        }
        let environment = match extra.reads_environment {
            true => loading.read_file_variables(&extra.environment),
            false => extra.environment.clone(),
        };
        let bitnami = bitnami::Bitnami::new(&environment, overrides.config.as_deref());
        let debezium = debezium::Debezium(&environment);
        if extra.reads_environment {
            loading.drop_debezium_identity(debezium);
            loading.read_variables(&environment, bitnami);
            loading.read_bitnami_flags(bitnami);
        } else {
            loading.warn_of_unread_variables(&environment);
        }
        for assignment in &extra.assignments {
            loading.read_assignment(assignment);
        }
        loading.resolve_placeholders(&extra.environment);
        if extra.reads_environment {
            loading.refuse_unsupported_variables(&environment);
            if overrides.listen.is_none() {
                loading.apply_debezium_listener(debezium);
                loading.apply_container_listeners();
            }
            loading.apply_default_controller(debezium);
        }
        if overrides.listen.is_none() {
            loading.advertise_host_name(&variables::host_name(extra));
        }
        if extra.reads_environment {
            loading.read_bitnami_certificates(bitnami);
            loading.read_jaas_file(&environment, bitnami);
        }
        loading.finish(overrides, is_single_node)
    }

    /// Like [`BrokerConfig::load`], with the files' texts given in ascending precedence. The paths name the files in
    /// messages, and their extensions help to detect the format.
    pub fn from_texts(
        files: &[(&Path, &str)],
        overrides: Overrides,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut loading = Loading::default();
        for (path, text) in files {
            loading.read_text(path, text, "--config");
        }
        loading.resolve_placeholders(&[]);
        loading.finish(overrides, |_| false)
    }
}

#[derive(Default)]
struct Loading {
    entries: Entries,
    /// The keys below `config.providers.`, which are not broker settings.
    provider_parameters: Entries,
    /// Where each key is set.
    locations: BTreeMap<String, Location>,
    problems: Vec<Located<Problem>>,
    warnings: Vec<Warning>,
    /// Where `zookeeper.connect` is set.
    zookeeper: Option<Location>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Location {
    /// A file's path, or the name of a variable or an option.
    source: PathBuf,
    line: Option<usize>,
}

impl Location {
    fn named(source: impl Into<PathBuf>) -> Self {
        Self {
            source: source.into(),
            line: None,
        }
    }

    fn line(path: &Path, line: usize) -> Self {
        Self {
            source: path.to_owned(),
            line: Some(line),
        }
    }

    fn locate<T>(self, what: T) -> Located<T> {
        Located {
            file: Some(self.source),
            line: self.line,
            what,
        }
    }
}

impl Loading {
    fn problem(&mut self, location: Option<Location>, what: Problem) {
        self.problems.push(match location {
            Some(location) => location.locate(what),
            None => Located {
                file: None,
                line: None,
                what,
            },
        });
    }

    /// Adds a warning at the location that sets `key`.
    fn warn_of(&mut self, key: &str, warning: Option<String>) {
        if let (Some(warning), Some(location)) = (warning, self.locations.get(key)) {
            self.warnings.push(location.clone().locate(warning));
        }
    }

    /// Sets `key` to what `text_of` returns for its setting, or notes the problem.
    fn accept(
        &mut self,
        key: &str,
        here: Location,
        text_of: impl FnOnce(&'static Setting) -> Result<String, Problem>,
    ) {
        let is_parameter = providers::is_parameter(key);
        let row = if is_parameter {
            providers::PROVIDERS
        } else {
            key
        };
        let Some(setting) = families::setting_of(row) else {
            return self.unknown_key(key, here, unknown::Origin::Kafka);
        };
        let key = listener_keys::canonical(key);
        let checked = match text_of(setting) {
            Ok(text) | Err(Problem::WrongType { found: text, .. })
                if setting.kind != Kind::Password && secrets::assigns_secret(&text) =>
            {
                Err(swallowed_line(setting))
            }
            Ok(text) if providers::has_placeholder(&text) => Ok(text),
            Ok(text) => check(&key, setting, &text),
            Err(problem) => Err(problem),
        };
        match checked {
            Ok(text) if is_parameter => drop(self.provider_parameters.insert(key, text)),
            Ok(text) => {
                if families::member_setting(&key).is_some() {
                    let identity = families::identity(&key);
                    self.entries
                        .retain(|it, _| families::identity(it) != identity);
                }
                self.entries.insert(key.clone(), text);
                self.locations.insert(key.clone(), here);
                self.warn_of(&key, setting.warning());
            }
            Err(problem) => self.problem(Some(here), problem),
        }
    }

    fn read_assignment(&mut self, assignment: &str) {
        const OPTION: &str = "--override";
        let is_in_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | ',');
        let assignment = assignment.trim_ascii();
        let rest = assignment.trim_start_matches(is_in_key);
        let key = &assignment[..assignment.len() - rest.len()];
        match rest.trim_ascii_start().strip_prefix('=') {
            Some(value) if !key.is_empty() => self.accept(key, Location::named(OPTION), |_| {
                Ok(value.trim_ascii().to_owned())
            }),
            // The rest may be a secret.
            _ => {
                let sentence = match key {
                    "" => "expects KEY=VALUE, but has no key".to_owned(),
                    key => format!(
                        "expects KEY=VALUE, but has no `=` after `{}`",
                        secrets::shown_key(key)
                    ),
                };
                self.problem(None, Problem::unusable(OPTION, sentence));
            }
        }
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
        let settings = BrokerSettings::from_static(self.entries.clone());
        if !cluster::has_broker_role(&settings) {
            let sentence = "moves a client listener, and a node with `process.roles=controller` has none; set `listeners` instead";
            return self.problem(None, Problem::unusable("--listen", sentence));
        }
        let (listeners, problem) = super::listeners::with_listen_option(&settings, endpoint);
        if let (Some(problem), Some(location)) = (problem, self.locations.get("listeners")) {
            let warning =
                format!("--listen replaces all listeners with {listeners}, because {problem}");
            self.warnings.push(location.clone().locate(warning));
        }
        self.set("listeners", listeners);
    }

    fn set(&mut self, key: &str, text: String) {
        self.locations.remove(key);
        self.entries.insert(key.to_owned(), text);
    }

    fn option_problem(&mut self, option: &str, problem: super::endpoint::InvalidEndpoint) {
        let key = option.to_owned();
        self.problem(None, Problem::Endpoint { key, problem });
    }

    /// Ignores settings that would make an existing single-node cluster join another cluster. It never could, and
    /// release 0.1.0 ran it alone with such settings.
    fn preserve_single_node(
        &mut self,
        overrides: &Overrides,
        is_single_node: impl Fn(&Path) -> bool,
    ) {
        let settings = BrokerSettings::from_static(self.entries.clone());
        let mut directories = match &overrides.data_dir {
            Some(directory) => vec![directory.clone()],
            None => log_dirs(&settings).unwrap_or_default(),
        };
        if directories.len() > 1 {
            directories.extend(self.entries.get("metadata.log.dir").map(PathBuf::from));
        }
        let mut alone = settings.clone();
        let mut ignored = Vec::new();
        if bootstrap::leads_to_one_other_node(&settings) {
            alone.static_entries.remove(bootstrap::SERVERS);
            ignored.push(bootstrap::SERVERS);
        }
        if node_id(&alone).is_ok_and(|node| cluster::joins_one_voter(&alone, node)) {
            ignored.push(cluster::VOTERS);
        }
        if ignored.is_empty() || !directories.iter().any(|it| is_single_node(it)) {
            return;
        }
        for key in ignored {
            let warning = format!(
                "`{key}` is ignored, because the data directory holds a cluster of one node; to join \
                 another cluster, start with an empty directory; to grow this one, list all of its nodes"
            );
            self.warn_of(key, Some(warning));
            self.entries.remove(key);
        }
    }

    fn warn_of_cluster_settings(&mut self, config: &BrokerConfig) {
        let settings = &config.settings;
        self.warn_of(bootstrap::SERVERS, bootstrap::unused_warning(settings));
        if let Some(own) = config.cluster.controller_listener.clone() {
            let warning = "`listeners` has no controller listener, on which a node receives its metadata, so this \
                           node opens one on a free port; add one with a fixed port if a firewall or a container is \
                           between the nodes";
            self.warn_of(
                "listeners",
                (own.bind.port == 0).then(|| warning.to_owned()),
            );
            // A clustered node knows the number of brokers only after it has joined.
            return;
        }
        for (key, warning) in replicas::unsatisfied(settings, 1) {
            self.warn_of(key, Some(warning));
        }
    }

    /// Applies the command line on top of the other sources.
    fn finish(
        mut self,
        overrides: Overrides,
        is_single_node: impl Fn(&Path) -> bool,
    ) -> Result<(BrokerConfig, Vec<Warning>), ConfigError> {
        self.apply_command_line(&overrides);
        self.check_zookeeper();
        self.preserve_single_node(&overrides, is_single_node);
        // A directory from the command line is a single path, even if it contains commas.
        if overrides.data_dir.is_some() {
            self.entries.remove("log.dirs");
        }
        if let Err(invalid) = per_core::check_overlaps(&self.entries) {
            self.problem(self.locations.get(&invalid.name).cloned(), invalid.into());
        }
        let settings = BrokerSettings::from_static(std::mem::take(&mut self.entries));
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
                self.warn_of_cluster_settings(&config);
                self.warn_of_security_settings(&config);
                for topic in config.initial_topics() {
                    self.warn_of(super::initial_topics::KEY, topic.err());
                }
                let interval = config.settings.static_entries.get(flush::BROKER_KEY);
                let warning = interval.and_then(|it| flush::warning(flush::BROKER_KEY, it));
                self.warn_of(flush::BROKER_KEY, warning);
                for (key, warning) in super::share::out_of_bounds(&config.settings) {
                    self.warn_of(&key, Some(warning));
                }
                Ok((config, self.warnings))
            }
            Ok(_) => Err(ConfigError {
                problems: self.problems,
            }),
            Err(problems) => {
                for problem in problems {
                    let location =
                        key_of(&problem).and_then(|key| self.locations.get(key).cloned());
                    self.problem(location, problem);
                }
                Err(ConfigError {
                    problems: self.problems,
                })
            }
        }
    }
}

/// Checks type, limits and support. Returns the text with its unit converted.
fn check(key: &str, setting: &Setting, text: &str) -> Result<String, Problem> {
    let text = units::plain(key, setting, text)?;
    let value = setting.parse(&text).map_err(|invalid| InvalidValue {
        name: key.to_owned(),
        ..invalid
    })?;
    match setting.refusal(&value) {
        Some(reason) => Err(Problem::Refused {
            key: key.to_owned(),
            value: value.to_string(),
            reason,
        }),
        None => Ok(text),
    }
}

/// Does not show the value, which may hold a secret.
fn swallowed_line(setting: &Setting) -> Problem {
    let sentence = "has another setting in its value; look for a stray backslash at the end of the line, \
                    or a missing quote";
    Problem::unusable(setting.name, sentence)
}

fn key_of(problem: &Problem) -> Option<&str> {
    match problem {
        Problem::Unusable { key, .. } => Some(key),
        Problem::Cores { key, .. } | Problem::Endpoint { key, .. } => Some(key),
        _ => None,
    }
}
