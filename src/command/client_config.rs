//! `--profile` and `--command-config`: addresses, TLS and SASL for client commands, from Kafka's client properties.
//!
//! A profile's credentials go only to its own servers, and to servers that the command line names together with
//! `--profile`. `choose` implements this rule for the cluster, and `for_server` for HTTP servers.

use std::fmt;
use std::path::Path;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueHint};

use super::profile::{self, ADMIN, BOOTSTRAP, REGISTRY};
use super::profiles::{Profiles, parse_name};
use super::{Failure, print_notice};
use ringmain_client::ConnectOptions;
use ringmain_client::connector::Connector;
use ringmain_config::client::ClientProperties;

const BOOTSTRAP_DEFAULT: &str = "127.0.0.1:9092";

pub const PROFILE_VARIABLE: &str = "RINGMAIN_PROFILE";
/// These variables override any profile that is not named by `--profile`.
const CLUSTER_VARIABLES: [&str; 2] = ["RINGMAIN_BOOTSTRAP", "RINGMAIN_COMMAND_CONFIG"];
/// The id of `--registry` in a command that talks to nothing else.
pub(super) const SOLE_REGISTRY: &str = "sole_registry";

#[derive(Args)]
struct Options {
    /// Saved cluster to use, or '' for none [default: the current profile, unless an option or
    /// variable names a cluster]
    #[arg(long, value_name = "NAME", env = PROFILE_VARIABLE, value_parser = parse_name_or_none)]
    profile: Option<String>,
    /// Client properties for TLS and SASL, by the names of Kafka or librdkafka: security.protocol, ssl.*,
    /// sasl.*, and also client.id and bootstrap.servers
    #[arg(
        long,
        value_name = "FILE",
        value_hint = ValueHint::FilePath,
        env = "RINGMAIN_COMMAND_CONFIG"
    )]
    command_config: Option<String>,
}

fn parse_name_or_none(text: &str) -> Result<String, String> {
    match text {
        "" => Ok(String::new()),
        name => parse_name(name),
    }
}

/// The settings that a command runs with.
///
/// Declare it before the fields of `--bootstrap` and `--bootstrap-controller`. It looks at those options, and clap
/// removes an option when it fills its field.
#[derive(Debug, Clone, Default)]
pub struct CommandConfigArgs {
    file: Option<CommandConfig>,
    profile: Option<Profile>,
    /// Whether the command line has `--bootstrap`, or `--registry` for a command that uses only a registry.
    has_address_flag: bool,
    /// Why the user's profile is not used, to explain a failure.
    set_aside: Option<String>,
    /// The variable that has overridden the user's profile.
    overridden_by: Option<&'static str>,
    /// A flag has replaced the profile's address, so the server may be another cluster's.
    is_redirected: bool,
}

#[derive(Debug, Clone)]
struct Profile {
    name: String,
    is_from_flag: bool,
    config: CommandConfig,
}

#[derive(Clone)]
struct CommandConfig {
    path: String,
    properties: ClientProperties,
    connector: Connector,
}

impl CommandConfig {
    fn load(path: &str) -> Result<Self, String> {
        let properties = ClientProperties::read(Path::new(path))?;
        Ok(Self {
            path: path.to_owned(),
            connector: Connector::load(&properties).map_err(|error| error.to_string())?,
            properties,
        })
    }
}

impl fmt::Debug for CommandConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CommandConfig").field(&self.path).finish()
    }
}

impl Args for CommandConfigArgs {
    fn augment_args(command: Command) -> Command {
        Options::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Options::augment_args_for_update(command)
    }
}

impl FromArgMatches for CommandConfigArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let options = Options::from_arg_matches(matches)?;
        let is_flag = |id| source(matches, id) == Some(ValueSource::CommandLine);
        let named = options.profile.as_deref();
        let is_ignored = is_flag("profile") && named != Some("") && !is_flag("command_config");
        // An empty path, as from an empty variable, names no file.
        let path = (options.command_config).filter(|it| !it.is_empty() && !is_ignored);
        let load = |path: String| {
            CommandConfig::load(&path).map_err(|reason| {
                let message =
                    format!("invalid value '{path}' for '--command-config <FILE>': {reason}");
                clap::Error::raw(ErrorKind::ValueValidation, message)
            })
        };
        choose(named, path.map(load).transpose()?, matches)
            .map_err(|it| clap::Error::raw(ErrorKind::Io, it))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// An empty value counts as given: a script's unset variable must not select the user's profile.
fn source(matches: &ArgMatches, id: &str) -> Option<ValueSource> {
    matches.try_get_raw(id).ok()??;
    matches.value_source(id)
}

/// With `--profile`, flags replace parts of the profile, and variables are ignored. Any other profile is used unchanged
/// or, if a flag or variable names a cluster, is not even read.
fn choose(
    named: Option<&str>,
    file: Option<CommandConfig>,
    matches: &ArgMatches,
) -> Result<CommandConfigArgs, String> {
    let is_flag = |id| source(matches, id) == Some(ValueSource::CommandLine);
    let mut chosen = CommandConfigArgs {
        file,
        has_address_flag: is_flag("bootstrap") || is_flag(SOLE_REGISTRY),
        ..CommandConfigArgs::default()
    };
    if named == Some("") {
        return Ok(chosen);
    }
    if let Some(name) = named.filter(|_| is_flag("profile")) {
        let profile = Profile::load(name, true)?;
        let saved = |key: &str| profile.config.properties.get(key);
        let differs = |key: &&str| chosen.get(key).is_some_and(|it| Some(it) != saved(key));
        if let Some(key) = [BOOTSTRAP, ADMIN, REGISTRY].into_iter().find(differs) {
            return Err(format!(
                "the client properties have another `{key}` than profile `{name}`; remove it, or leave out --profile"
            ));
        }
        chosen.is_redirected = is_flag("bootstrap_controller")
            || (is_flag("bootstrap")
                && matches.get_one::<String>("bootstrap").map(String::as_str) != saved(BOOTSTRAP));
        chosen.profile = Some(profile);
        return Ok(chosen);
    }
    let profiles = Profiles::locate().ok();
    if named.is_none() && !profiles.as_ref().is_some_and(Profiles::has_current) {
        return Ok(chosen);
    }
    let flags = [
        ("bootstrap", "--bootstrap"),
        ("bootstrap_controller", "--bootstrap-controller"),
        ("command_config", "--command-config"),
        (SOLE_REGISTRY, "--registry"),
    ];
    let flag = flags.into_iter().find(|it| is_flag(it.0)).map(|it| it.1);
    let variable =
        overriding_variable().or(source(matches, SOLE_REGISTRY).map(|_| super::registry::VARIABLE));
    if let Some(cause) = flag.or(variable) {
        chosen.overridden_by = variable.filter(|_| flag.is_none());
        if let (Some(name), None) = (named, flag) {
            print_notice(&format!(
                "{cause} overrides {PROFILE_VARIABLE}, so profile `{name}` is not used"
            ));
        } else {
            chosen.set_aside = Some(format!(
                "{cause} is given, so a profile is used only with --profile NAME"
            ));
        }
        return Ok(chosen);
    }
    chosen.profile = match (named, profiles) {
        (Some(name), _) => Some(Profile::load(name, false)?),
        (None, Some(profiles)) => load_current(&profiles)?,
        (None, None) => None,
    };
    Ok(chosen)
}

/// The first variable that names a cluster in place of a profile, even if it is empty.
pub fn overriding_variable() -> Option<&'static str> {
    let is_set = |name: &&str| std::env::var_os(name).is_some();
    CLUSTER_VARIABLES.into_iter().find(is_set)
}

fn load_current(profiles: &Profiles) -> Result<Option<Profile>, String> {
    match profiles.current()? {
        Some(name) if !profiles.has(&name) => Err(format!(
            "the current profile `{name}` does not exist; run `ringmain profile use NAME` or `ringmain profile use --none`"
        )),
        name => name.map(|it| Profile::load(&it, false)).transpose(),
    }
}

impl Profile {
    fn load(name: &str, is_from_flag: bool) -> Result<Self, String> {
        let profiles = Profiles::locate()?;
        let (properties, connector) = profile::load(&profiles, name)?;
        Ok(Self {
            name: name.to_owned(),
            is_from_flag,
            config: CommandConfig {
                path: profiles.path(name).display().to_string(),
                properties,
                connector,
            },
        })
    }
}

impl CommandConfigArgs {
    pub fn properties(&self) -> ClientProperties {
        let config = self.security();
        config.map(|it| it.properties.clone()).unwrap_or_default()
    }

    /// `given` is from `--bootstrap` or its variable, which override the file. Only the flag overrides `--profile`.
    pub fn bootstrap<'a>(&'a self, given: Option<&'a str>) -> &'a str {
        given
            .filter(|_| self.profile.is_none() || self.has_address_flag)
            .or_else(|| self.get(BOOTSTRAP))
            .unwrap_or(BOOTSTRAP_DEFAULT)
    }

    /// The file's `client.id` overrides that of `options`.
    pub fn connector(&self, mut options: ConnectOptions) -> Connector {
        if let Some(client_id) = self.get("client.id") {
            client_id.clone_into(&mut options.client_id);
        }
        match self.security() {
            Some(config) => config.connector.with_options(options),
            None => Connector::plaintext(&options),
        }
    }

    /// The name of the profile in use.
    pub fn profile(&self) -> Option<&str> {
        Some(&self.profile.as_ref()?.name)
    }

    /// Returns the option to append to a suggested command, so that it uses the same profile.
    pub fn profile_option(&self) -> String {
        (self.profile()).map_or(String::new(), |it| format!(" --profile {it}"))
    }

    /// Drops the profile unless `--profile` named it. For commands about this host, which must use no cluster that the
    /// command line does not name.
    pub fn forget_current_profile(&mut self) {
        self.profile.take_if(|it| !it.is_from_flag);
    }

    /// Describes how a profile affected the choice of the server, which the command line may not show.
    pub fn profile_note(&self) -> Option<String> {
        let Some(name) = self.profile() else {
            return Some(format!("no profile, since {} is set", self.overridden_by?));
        };
        Some(match (self.is_redirected, &self.file) {
            (false, _) => format!("profile `{name}`"),
            (true, None) => format!("with the credentials of profile `{name}`"),
            (true, Some(_)) => format!("instead of profile `{name}`"),
        })
    }

    /// The saved address of an admin HTTP server.
    pub fn admin(&self) -> Option<&str> {
        self.get(ADMIN)
    }

    pub(super) fn is_profile_from_flag(&self) -> bool {
        self.profile.as_ref().is_some_and(|it| it.is_from_flag)
    }

    pub(super) fn has_address_flag(&self) -> bool {
        self.has_address_flag
    }

    /// The settings for an HTTP server that `option`, a flag or a variable, names.
    pub(super) fn for_server(&self, option: &str) -> Self {
        let is_flag = option.starts_with("--");
        match &self.profile {
            Some(Profile {
                name, is_from_flag, ..
            }) if !(is_flag && *is_from_flag) => Self {
                file: self.file.clone(),
                set_aside: Some(match is_flag {
                    true => format!(
                        "to use the TLS and credentials of profile `{name}` with {option}, add --profile {name}"
                    ),
                    false => format!("profile `{name}` does not apply to the server in {option}"),
                }),
                ..Self::default()
            },
            _ => Self {
                is_redirected: true,
                ..self.clone()
            },
        }
    }

    /// Extends the message of a connection or login failure with the profile's role in it.
    pub(super) fn explain(&self, message: &str) -> String {
        match (self.profile_note(), &self.set_aside) {
            (Some(note), _) if self.profile.is_some() && self.file.is_none() => {
                let message = message
                    .replace("give --command-config FILE with", "set in the profile:")
                    .replace("--command-config", "the profile");
                format!("{note}: {message}")
            }
            (_, Some(reason)) => format!("{message} ({reason})"),
            _ => message.to_owned(),
        }
    }

    pub fn explain_failure(&self, failure: impl Into<Failure>) -> Failure {
        match failure.into() {
            Failure::Message { message, code } => Failure::Message {
                message: self.explain(&message),
                code,
            },
            other => other,
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let of_profile = self.profile.as_ref().map(|it| &it.config);
        let mut configs = self.file.iter().chain(of_profile);
        configs.find_map(|it| it.properties.get(key))
    }

    /// A file replaces all of a profile's TLS and SASL settings, since a mix could pair a key store with another's
    /// password.
    fn security(&self) -> Option<&CommandConfig> {
        let of_profile = self.profile.as_ref().map(|it| &it.config);
        self.file.as_ref().or(of_profile)
    }
}
