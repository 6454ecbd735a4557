//! The parts about a node on this host, from its files. The node need not run.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;

use super::archive::{Content, Part};
use super::cluster::{AdminSettings, LocalAdmin};
use super::redaction::Secrets;
use super::{data_dir, in_parallel, log, reason, referenced};
use crate::tuning::{self, host_report};
use ringmain_base::text::printable;
use ringmain_command::{Failure, one_line};
use ringmain_config::broker::ADMIN_LISTENER;
use ringmain_config::load::{ExtraSources, written};
use ringmain_config::secrets::HIDDEN;
use ringmain_config::{BrokerConfig, Entries, Overrides};
use ringmain_io::device::within;
use ringmain_security::node::ADMIN_LISTENER as SECURITY_LISTENER;

#[derive(Debug, Args)]
#[command(next_help_heading = "A node on this host")]
pub struct LocalArgs {
    /// Its configuration file, which need not be valid
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// As for `serve`; may be repeated
    #[arg(long = "override", value_name = "KEY=VALUE")]
    assignments: Vec<String>,
    /// As for `serve`: read settings from KAFKA_* variables
    #[arg(long)]
    kafka_env: bool,
    /// The file that `serve` gets as --profile
    #[arg(long, value_name = "FILE")]
    tune_profile: Option<PathBuf>,
    /// Its data directory [default: as for `serve`]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// As for `serve`
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// As for `serve`
    #[arg(long, value_name = "LIST")]
    cores: Option<String>,
    /// Its log, of which the last 8 MiB are taken [default: the journal of the unit `ringmain`]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
}

pub struct LocalNode {
    /// The options to pass to `serve`.
    options: Vec<OsString>,
    /// Redacted.
    settings: String,
    /// `None` if the configuration does not load.
    config: Option<BrokerConfig>,
    pub data_dirs: Vec<PathBuf>,
    pub admin: Option<LocalAdmin>,
}

/// The files are read several times, so a pipe would be empty after the first read, or never end.
fn check_files(overrides: &Overrides) -> Result<(), String> {
    for (option, path) in [
        ("--config", &overrides.config),
        ("--tune-profile", &overrides.profile),
    ] {
        let is_irregular = |it: &&PathBuf| {
            it.starts_with("/dev/stdin") || it.metadata().is_ok_and(|it| !it.is_file())
        };
        if let Some(path) = path.as_ref().filter(is_irregular) {
            return Err(format!(
                "{} is not a regular file; save the settings to one, and give that as {option}",
                printable(&path.to_string_lossy())
            ));
        }
    }
    Ok(())
}

impl LocalArgs {
    fn serve_options(&self) -> Vec<OsString> {
        let path = |it: &Option<PathBuf>| it.clone().map(OsString::from);
        let text = |it: &Option<String>| it.clone().map(OsString::from);
        let valued = [
            ("--config=", path(&self.config)),
            ("--profile=", path(&self.tune_profile)),
            ("--data-dir=", path(&self.data_dir)),
            ("--listen=", text(&self.listen)),
            ("--cores=", text(&self.cores)),
        ];
        let assignments = self.assignments.iter();
        let assignments = assignments.map(|it| ("--override=", Some(it.into())));
        let options = valued.into_iter().chain(assignments);
        options
            .filter_map(|(name, value)| Some(OsString::from_iter([name.into(), value?])))
            .chain(self.kafka_env.then(|| "--kafka-env".into()))
            .collect()
    }
}

impl LocalNode {
    /// Returns `None` if no option describes a local node.
    pub fn read(
        args: &LocalArgs,
        timeout: Duration,
        secrets: &mut Secrets,
    ) -> Result<Option<Self>, Failure> {
        let options = args.serve_options();
        if options.is_empty() {
            return Ok(None);
        }
        let overrides = Overrides {
            config: args.config.clone(),
            profile: args.tune_profile.clone(),
            data_dir: args.data_dir.clone(),
            listen: args.listen.clone(),
            admin: None,
            cores: args.cores.clone(),
        };
        let extra = ExtraSources {
            assignments: args.assignments.clone(),
            environment: std::env::vars_os().collect(),
            reads_environment: args.kafka_env,
        };
        let read = within(timeout, move || {
            check_files(&overrides)?;
            let entries = written::settings(&overrides, &extra);
            let loaded = BrokerConfig::load_with(overrides, &extra, |_| false);
            let config = loaded.ok().map(|(config, _)| config);
            // These entries include the values behind placeholders and in a JAAS file.
            let resolved = match &config {
                Some(config) => Vec::from_iter(config.settings.static_entries.clone()),
                None => {
                    referenced::values(&Vec::from_iter(entries.iter().map(|it| &it.what)), &extra)
                }
            };
            Ok::<_, String>((entries, config, resolved))
        });
        // Fail, because the log cannot be redacted without knowing the configuration's secrets.
        let read = read.map_err(|error| {
            Failure::run(format!(
                "cannot read the configuration, or a file that it names: {error}; give a copy on another disk as --config, or leave that out"
            ))
        })?;
        let (entries, config, resolved) = read.map_err(Failure::usage)?;
        let (mut settings, mut shown) = (String::new(), Entries::new());
        for mut entry in entries {
            let line = secrets.shown_line(&entry.what);
            if !line.ends_with(HIDDEN) {
                shown.insert(entry.what.key.clone(), entry.what.value.clone());
            }
            let place = entry.file.take().unwrap_or_default();
            let number = entry.line.map(|it| format!(":{it}")).unwrap_or_default();
            settings += &printable(&format!("{}{number}  {line}", place.display()));
            settings.push('\n');
        }
        for option in options.iter().map(|it| it.to_string_lossy()) {
            if !option.starts_with("--override") {
                settings += &format!("{}\n", printable(&option));
            }
        }
        for (key, value) in &resolved {
            secrets.shown_value(key, value);
        }
        Ok(Some(Self {
            options,
            settings,
            data_dirs: data_dirs(config.as_ref(), args.data_dir.as_ref(), &shown),
            admin: admin(config.as_ref(), &shown),
            config,
        }))
    }

    pub fn collect(&self, timeout: Duration) -> Vec<Part> {
        let settings = Content::Text(self.settings.clone());
        let mut parts = vec![Part::new("local/settings.txt", Ok(settings))];
        let check = || vec![Part::new("local/serve-check.txt", self.check(timeout))];
        let host = || vec![Part::new("local/host.json", self.host(timeout))];
        let dirs = || data_dir::collect(&self.data_dirs, timeout);
        let jobs: [&(dyn Fn() -> Vec<Part> + Sync); 3] = [&check, &host, &dirs];
        parts.extend(in_parallel(jobs, |job| job()).into_iter().flatten());
        parts
    }

    /// Runs the configuration check in a separate process, because it also logs, and may hang on a disk.
    fn check(&self, timeout: Duration) -> Result<Content, String> {
        let program = std::env::current_exe().map_err(|it| it.to_string())?;
        let mut command = Command::new(program);
        command.args(["serve", "--check"]).args(&self.options);
        let (status, output) = log::run(command, timeout)
            .map_err(|error| format!("`ringmain serve --check` failed: {error}"))?;
        Ok(Content::Messages(format!("{output}{status}\n")))
    }

    /// Checks the host. Uses the default settings if the node's do not load or do not fit the host.
    fn host(&self, timeout: Duration) -> Result<Content, String> {
        let (config, dirs) = (self.config.clone(), self.data_dirs.clone());
        let report = within(timeout, move || {
            let plan = config.and_then(|it| tuning::plan_of(it, Vec::new(), |_| {}).ok());
            let plan = plan.map_or_else(
                || {
                    let overrides = Overrides {
                        data_dir: dirs.first().cloned(),
                        ..Overrides::default()
                    };
                    let (defaults, _) = BrokerConfig::load(overrides).map_err(one_line)?;
                    tuning::plan_of(defaults, dirs, |_| {})
                },
                Ok,
            );
            plan.map(|it| host_report::of(&it)).map_err(reason)
        });
        let report = report.map_err(|error| format!("cannot check the host: {error}"))?;
        report.map(Content::Json)
    }
}

/// Returns the admin server only if the settings name one, since the default port may be another node's. `written` is
/// used if the configuration does not load.
fn admin(config: Option<&BrokerConfig>, written: &Entries) -> Option<LocalAdmin> {
    let entries = config.map_or(written, |it| &it.settings.static_entries);
    let listener = entries
        .get(ADMIN_LISTENER)
        .filter(|it| !it.ends_with(":0"))?;
    let id = entries.get("node.id").and_then(|it| it.parse().ok());
    let advertised = config.and_then(|it| it.advertised.as_ref());
    Some(LocalAdmin {
        id: config.map(|it| it.node_id.0.into()).or(id),
        advertised: advertised
            .filter(|it| !it.is_wildcard())
            .map(ToString::to_string),
        settings: AdminSettings {
            listener: listener.clone(),
            is_secured: entries
                .get(SECURITY_LISTENER)
                .is_some_and(|it| !it.is_empty()),
        },
    })
}

/// `written` is used if the configuration does not load.
fn data_dirs(
    config: Option<&BrokerConfig>,
    given: Option<&PathBuf>,
    written: &Entries,
) -> Vec<PathBuf> {
    let listed = written.get("log.dirs").or(written.get("log.dir"));
    let mut dirs = match (config, given, listed) {
        (Some(config), ..) => config.log_dirs(),
        (None, Some(given), _) => vec![given.clone()],
        (None, None, Some(list)) => list.split(',').map(|it| it.trim().into()).collect(),
        (None, None, None) => {
            let defaults = BrokerConfig::load(Overrides::default());
            defaults.map(|it| it.0.log_dirs()).unwrap_or_default()
        }
    };
    let metadata_dir = match config {
        Some(config) => config.disks.metadata_dir.clone(),
        None => written.get("metadata.log.dir").map(PathBuf::from),
    };
    dirs.extend(metadata_dir.filter(|it| !dirs.contains(it)));
    dirs.retain(|it| !it.as_os_str().is_empty());
    dirs
}
