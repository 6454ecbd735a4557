//! The options of `profile create` and `set`, as changes to client properties.

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use crate::user::password::PasswordArgs;
use ringmain_base::text::nearest_name;
use ringmain_client::plaintext::{FORMER_PLAINTEXT_CREDENTIALS, PLAINTEXT_CREDENTIALS};
use ringmain_command::Failure;
use ringmain_command::options::parse_pair;
use ringmain_command::profile::{ADMIN, BOOTSTRAP, REGISTRY, is_relative_path};
use ringmain_config::client::ClientFile;
use ringmain_config::security::SecurityProtocol;
use ringmain_config::{Entries, jaas};

const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";
const USERNAME: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";
const MECHANISM_DEFAULT: &str = "SCRAM-SHA-256";
/// What `--ca` replaces.
const TRUST_PREFIXES: [&str; 2] = ["ssl.truststore.", "ssl.ca."];

const READ_PREFIXES: [&str; 4] = ["security.", "ssl.", "sasl.", "schema.registry.ssl."];
const READ_KEYS: [&str; 8] = [
    BOOTSTRAP,
    ADMIN,
    PLAINTEXT_CREDENTIALS,
    FORMER_PLAINTEXT_CREDENTIALS,
    REGISTRY,
    "client.id",
    "metadata.broker.list",
    "https.ca.location",
];
/// These keys may also have the prefix `schema.registry.`.
const REGISTRY_LOGIN_KEYS: [&str; 3] = [
    "basic.auth.user.info",
    "basic.auth.credentials.source",
    "bearer.auth.token",
];

#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    /// Any other client properties, such as ssl.keystore.location=me.p12
    #[arg(value_name = "KEY=VALUE", value_parser = parse_pair)]
    pairs: Vec<(String, String)>,
    /// Comma-separated broker addresses
    #[arg(
        long,
        short = 'b',
        visible_alias = "bootstrap-server",
        value_name = "HOST:PORT"
    )]
    bootstrap: Option<String>,
    /// Address of a broker's admin HTTP server
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// URL of the schema registry
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// Copy the settings of these client properties. The other options override them
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    command_config: Option<PathBuf>,
    /// Use TLS
    #[arg(long)]
    tls: bool,
    /// Use TLS, and trust the certificate authorities in this PEM file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    ca: Option<String>,
    /// Log in with SASL as this user; asks for the password
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// SASL mechanism, such as PLAIN or SCRAM-SHA-512 [default with --user: SCRAM-SHA-256]
    #[arg(long, value_name = "NAME")]
    mechanism: Option<String>,
    /// Read this key's value like a password, as for ssl.key.password or basic.auth.user.info
    #[arg(long, value_name = "KEY", conflicts_with = "user")]
    secret: Option<String>,
    #[command(flatten)]
    password: PasswordArgs,
}

impl SettingsArgs {
    pub fn apply(&self, file: &mut ClientFile) -> Result<(), Failure> {
        let mut changed = self.apply_visible(file).map_err(Failure::usage)?;
        let wants_password = self.user.is_some() && !changed.contains_key(PASSWORD);
        let password = (wants_password || self.password.is_given()).then_some(PASSWORD);
        if let Some(key) = self.secret.as_deref().or(password) {
            check_key(key).map_err(Failure::usage)?;
            file.set(key, &self.password.read()?)
                .map_err(Failure::usage)?;
            changed.insert(key.to_owned(), String::new());
        }
        if changed.is_empty() {
            return Err(Failure::usage(
                "nothing to save; give --bootstrap HOST:PORT, --command-config FILE or other settings",
            ));
        }
        check_in_effect(file, &changed).map_err(Failure::usage)
    }

    /// Applies all settings except the prompted secret. Returns the entries that the command line sets or imports.
    fn apply_visible(&self, file: &mut ClientFile) -> Result<Entries, String> {
        let mut changes = Entries::new();
        if let Some(path) = &self.command_config {
            changes =
                import(path).map_err(|it| format!("--command-config {}: {it}", path.display()))?;
        }
        let is_replaced = |key: &String| {
            (self.ca.is_some() && TRUST_PREFIXES.iter().any(|it| key.starts_with(it)))
                || (self.user.is_some() && [jaas::KEY, PASSWORD].contains(&key.as_str()))
        };
        changes.retain(|key, _| !is_replaced(key));
        for key in file.entries()?.into_keys().filter(is_replaced) {
            file.unset(&key)?;
        }
        let mut known = file.entries()?;
        known.extend(changes.clone());
        changes.extend(self.implied(&known));
        for (key, value) in &self.pairs {
            check_key(key)?;
            changes.insert(key.clone(), value.clone());
        }
        for (key, value) in &changes {
            match is_relative_path(key, value) {
                true => file.set(key, &absolute(value)?)?,
                false => file.set(key, value)?,
            }
        }
        Ok(changes)
    }

    /// The properties that the flags stand for, given those that are `known`.
    fn implied(&self, known: &Entries) -> impl Iterator<Item = (String, String)> {
        let before = known
            .get(PROTOCOL)
            .and_then(|it| SecurityProtocol::from_name(it));
        let before = before.unwrap_or_default();
        let adds_tls = self.tls || self.ca.is_some();
        let adds_sasl = self.user.is_some() || self.mechanism.is_some();
        let protocol = match (adds_tls || before.has_tls(), adds_sasl || before.has_sasl()) {
            _ if !adds_tls && !adds_sasl => None,
            (true, true) => Some("SASL_SSL"),
            (true, false) => Some("SSL"),
            (false, _) => Some("SASL_PLAINTEXT"),
        };
        let has_mechanism = known.keys().any(|it| it.starts_with(MECHANISM));
        let default = (self.user.is_some() && !has_mechanism).then_some(MECHANISM_DEFAULT);
        let mechanism = self
            .mechanism
            .as_deref()
            .or(default)
            .map(str::to_ascii_uppercase);
        let settings = [
            (BOOTSTRAP, self.bootstrap.clone()),
            (ADMIN, self.admin.clone()),
            (REGISTRY, self.registry.clone()),
            (PROTOCOL, protocol.map(str::to_owned)),
            ("ssl.ca.location", self.ca.clone()),
            (MECHANISM, mechanism),
            (USERNAME, self.user.clone()),
        ];
        settings
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?.trim().to_owned())))
    }
}

/// Whether any command reads the key.
pub(super) fn is_read(key: &str) -> bool {
    let is_plain = key
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || it == '.');
    (is_plain && READ_PREFIXES.iter().any(|it| key.starts_with(it)))
        || READ_KEYS.contains(&key)
        || REGISTRY_LOGIN_KEYS.contains(&key.strip_prefix("schema.registry.").unwrap_or(key))
}

fn check_key(key: &str) -> Result<(), String> {
    if is_read(key) {
        return Ok(());
    }
    let known = READ_KEYS
        .into_iter()
        .chain(REGISTRY_LOGIN_KEYS)
        .chain([PROTOCOL]);
    Err(match nearest_name(key, known) {
        Some(nearest) => format!("`{key}` is unknown; did you mean `{nearest}`?"),
        None => format!(
            "no command reads `{key}`; a profile has addresses, client.id, security.protocol, ssl.*, sasl.* and schema.registry.*"
        ),
    })
}

/// Imports only the keys that commands read. An application's other settings may hold unrelated secrets.
fn import(path: &Path) -> Result<Entries, String> {
    let source = ClientFile::read(path)?;
    // Validate first, so that a misspelled security key is not silently dropped.
    source.properties()?;
    let mut entries = source.entries()?;
    entries.retain(|key, _| is_read(key));
    Ok(entries)
}

fn absolute(path: &str) -> Result<String, String> {
    let absolute = std::path::absolute(path).ok();
    let text = absolute.and_then(|it| it.into_os_string().into_string().ok());
    text.ok_or_else(|| format!("cannot make `{path}` absolute; give its full path"))
}

/// If a file has both Java's key and librdkafka's, only Java's applies, so changing the other would have no effect.
fn check_in_effect(file: &ClientFile, changed: &Entries) -> Result<(), String> {
    let Ok(properties) = file.properties() else {
        return Ok(());
    };
    for java in file
        .entries()?
        .keys()
        .filter(|it| !changed.contains_key(*it))
    {
        let is_overridden = |key: &&String| match key.as_str() {
            USERNAME | PASSWORD => java == jaas::KEY,
            key => properties.in_written_names(java) == key,
        };
        if let Some(key) = changed.keys().find(is_overridden) {
            let advice = match java == jaas::KEY {
                true => "give --user NAME, which replaces it",
                false => "set that instead",
            };
            return Err(format!(
                "the profile's `{java}` would override `{key}`; {advice}"
            ));
        }
    }
    Ok(())
}
