//! `profile list` and `show`. Neither prints a secret.

use clap::Args;
use serde::Serialize;

use super::settings::is_read;
use super::{read, warn_if_overridden};
use ringmain_base::text::{counted, printable};
use ringmain_command::client_config::PROFILE_VARIABLE;
use ringmain_command::output::print_result;
use ringmain_command::profile::{ADMIN, BOOTSTRAP, REGISTRY, load};
use ringmain_command::profiles::{Profiles, parse_name};
use ringmain_command::{Column, Failure, Listing, print_notice};
use ringmain_config::Entries;
use ringmain_config::secrets::{HIDDEN, logged_value};

/// The last segments of keys whose values are known not to be secret. All other values are hidden.
const PUBLIC_ENDINGS: [&str; 20] = [
    "address",
    "algorithm",
    "class",
    "id",
    "keytab",
    "list",
    "location",
    "mechanism",
    "mechanisms",
    "method",
    "name",
    "principal",
    "protocol",
    "protocols",
    "scope",
    "servers",
    "source",
    "type",
    "url",
    "username",
];

/// List the profiles. A star marks the current one.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain profile list")]
pub(super) struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Show a profile without its secrets, and check that it is usable.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain profile show
  ringmain profile show prod --json")]
pub(super) struct ShowArgs {
    /// The profile [default: RINGMAIN_PROFILE, or else the current one]
    #[arg(value_parser = parse_name)]
    name: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Row {
    name: String,
    is_current: bool,
    bootstrap: Option<String>,
    security_protocol: Option<&'static str>,
    admin: Option<String>,
    registry: Option<String>,
    /// Why the profile is unusable.
    problem: Option<String>,
}

#[derive(Serialize)]
struct Shown<'a> {
    name: &'a str,
    is_current: bool,
    path: String,
    settings: Entries,
    problem: Option<String>,
}

pub(super) fn list(profiles: &Profiles, args: &ListArgs) -> Result<(), Failure> {
    let current = profiles
        .current()
        .inspect_err(|it| print_notice(it))
        .ok()
        .flatten();
    let row = |name: String| {
        let loaded = load(profiles, &name).map(|it| it.0);
        let get = |key| Some(loaded.as_ref().ok()?.get(key)?.to_owned());
        Row {
            is_current: current.as_ref() == Some(&name),
            name,
            bootstrap: get(BOOTSTRAP),
            security_protocol: loaded.as_ref().ok().map(|it| it.protocol.name()),
            admin: get(ADMIN),
            registry: get(REGISTRY),
            problem: loaded.err(),
        }
    };
    let names = profiles.names().map_err(Failure::run)?;
    let rows: Vec<Row> = names.into_iter().map(row).collect();
    print_result(args.json, &rows, || table(&rows))?;
    if !args.json {
        rows.iter()
            .flat_map(|it| &it.problem)
            .for_each(|it| print_notice(it));
        warn_if_overridden(current.as_deref());
    }
    Ok(())
}

fn table(rows: &[Row]) -> String {
    if rows.is_empty() {
        return "there are no profiles; run `ringmain profile create NAME --bootstrap HOST:PORT`"
            .to_owned();
    }
    let titles = [
        "PROFILE",
        "CURRENT",
        "BOOTSTRAP",
        "SECURITY",
        "ADMIN",
        "REGISTRY",
    ];
    let mut listing = Listing::new(&titles.map(Column::Text));
    for row in rows {
        listing.row([
            row.name.as_str(),
            if row.is_current { "*" } else { "-" },
            row.bootstrap.as_deref().unwrap_or("unusable"),
            row.security_protocol.unwrap_or("-"),
            row.admin.as_deref().unwrap_or("-"),
            row.registry.as_deref().unwrap_or("-"),
        ]);
    }
    listing.text()
}

pub(super) fn show(profiles: &Profiles, args: &ShowArgs) -> Result<(), Failure> {
    let current = profiles.current();
    let variable = std::env::var(PROFILE_VARIABLE)
        .ok()
        .filter(|it| !it.is_empty());
    let name = match args.name.clone().or(variable) {
        Some(name) => parse_name(&name),
        None => current.clone().and_then(|it| {
            it.ok_or_else(|| {
                "there is no current profile; give a name from `ringmain profile list`".to_owned()
            })
        }),
    };
    let name = &name.map_err(Failure::usage)?;
    let entries = read(profiles, name)?.entries().map_err(Failure::usage)?;
    let (mut settings, ignored): (Entries, Entries) =
        entries.into_iter().partition(|it| is_read(&it.0));
    for (_, value) in settings.iter_mut().filter(|it| is_secret(it.0, it.1)) {
        HIDDEN.clone_into(value);
    }
    let shown = Shown {
        name,
        is_current: current.ok().flatten().as_ref() == Some(name),
        path: profiles.path(name).display().to_string(),
        settings,
        problem: load(profiles, name).err(),
    };
    print_result(args.json, &shown, || text(&shown))?;
    if !ignored.is_empty() {
        print_notice(&describe_ignored(&ignored));
    }
    if shown.is_current || args.name.is_none() {
        warn_if_overridden(Some(name));
    }
    shown.problem.map_or(Ok(()), |it| Err(Failure::usage(it)))
}

fn text(shown: &Shown<'_>) -> String {
    let mut listing = Listing::new(&["KEY", "VALUE"].map(Column::Text));
    for (key, value) in &shown.settings {
        listing.row([key, value]);
    }
    let current = if shown.is_current { " (current)" } else { "" };
    format!(
        "profile `{}`{current} in {}\n\n{}",
        shown.name,
        printable(&shown.path),
        listing.text()
    )
}

/// A value that has absorbed the next line, or a URL with credentials, also counts as secret.
fn is_secret(key: &str, value: &str) -> bool {
    !PUBLIC_ENDINGS.contains(&key.rsplit('.').next().unwrap_or(key))
        || value.contains('=')
        || logged_value(key, value) == HIDDEN
        || (value.contains('@') && !key.ends_with("username") && !key.ends_with("principal"))
}

/// A stray line may be part of a password, so only text that looks like a key is printed.
fn describe_ignored(ignored: &Entries) -> String {
    let is_key =
        |it: &str| it.contains('.') && it.chars().all(|it| it.is_ascii_lowercase() || it == '.');
    let named = ignored.iter().filter(|it| is_key(it.0) && !it.1.is_empty());
    let keys: Vec<&str> = named.map(|it| it.0.as_str()).collect();
    let count = counted(ignored.len() as u64, "other line");
    match keys.is_empty() {
        true => format!("commands ignore {count} of the file"),
        false => format!(
            "commands ignore {count} of the file, such as {}",
            keys.join(", ")
        ),
    }
}
