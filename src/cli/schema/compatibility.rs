//! `schema config`: the compatibility level of a subject or of the registry.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{CommonArgs, if_found};
use ringmain_command::Failure;
use ringmain_command::output::print_result;
use ringmain_registry::client::{RegistryClient, escaped};
use ringmain_registry::{LEVELS, RegistryError};

/// Show or set the compatibility level of a subject, or the registry's default.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain schema config
  ringmain schema config orders-value --compatibility FULL
  ringmain schema config orders-value --reset

BACKWARD: a new schema can read the records of the latest version. FORWARD: the reverse. FULL: both.
The TRANSITIVE levels compare with all versions.")]
pub(super) struct ConfigArgs {
    /// Subject [default: the whole registry]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Set this level
    #[arg(long, value_name = "LEVEL", value_parser = LEVELS, ignore_case = true)]
    compatibility: Option<String>,
    /// Delete all of the subject's own settings, so that the registry's apply
    #[arg(long, requires = "subject", conflicts_with = "compatibility")]
    reset: bool,
    #[command(flatten)]
    common: CommonArgs,
}

pub fn run(args: &ConfigArgs) -> Result<(), Failure> {
    let client = args.common.registry.client()?;
    let subject = args.subject.as_deref();
    if let Some(level) = &args.compatibility {
        let body = json!({"compatibility": level.to_ascii_uppercase()});
        client.call::<Value>("PUT", &path(subject), Some(&body))?;
    } else if args.reset {
        if_found(client.call::<Value>("DELETE", &path(subject), None))?;
    }
    let level = level_of(&client, subject)?;
    let shown = json!({"subject": subject, "compatibility": level});
    print_result(args.common.json, &shown, || level)
}

/// Returns the effective compatibility level.
pub(super) fn level_of(
    client: &RegistryClient,
    subject: Option<&str>,
) -> Result<String, RegistryError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Config {
        compatibility_level: Option<String>,
    }
    let target = format!("{}?defaultToGlobal=true", path(subject));
    match if_found(client.get::<Config>(&target))?.and_then(|it| it.compatibility_level) {
        Some(level) => Ok(level),
        // Older registries ignore `defaultToGlobal`.
        None if subject.is_some() => level_of(client, None),
        None => Err(RegistryError::new(
            404,
            "the registry names no compatibility level; check its URL",
        )),
    }
}

fn path(subject: Option<&str>) -> String {
    subject.map_or_else(
        || "/config".to_owned(),
        |it| format!("/config/{}", escaped(it)),
    )
}
