//! `ringmain profile`: saved cluster connection settings. No subcommand connects to a cluster.

mod settings;
mod show;

use clap::{Args, Subcommand};
use serde_json::json;

use ringmain_command::client_config::{PROFILE_VARIABLE, overriding_variable};
use ringmain_command::output::{confirm, print_result};
use ringmain_command::profile::{check, load};
use ringmain_command::profiles::{Profiles, parse_name};
use ringmain_command::{Failure, print_notice};
use ringmain_config::client::ClientFile;
use settings::SettingsArgs;

/// Save clusters under a name, with their addresses, TLS, SASL and schema registry.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain profile create prod --bootstrap node1:9093 --ca ca.pem --user alice
  ringmain topic list --profile prod
  ringmain profile use prod                  # for commands that name no cluster

A profile is a file of client properties in ~/.config/ringmain/profiles, which only you can read.
A command uses --profile, or else RINGMAIN_PROFILE, or else the current profile. The last two are
not used if --bootstrap, --command-config or their variables are set.")]
pub(super) struct ProfileArgs {
    #[command(subcommand)]
    command: ProfileCommand,
}

#[derive(Debug, Subcommand)]
enum ProfileCommand {
    /// Save a new profile.
    #[command(after_help = "\
Examples:
  ringmain profile create local --bootstrap localhost:9092 --use
  ringmain profile create prod --bootstrap node1:9093,node2:9093 --ca ca.pem --user alice
  ringmain profile create staging --command-config client.properties --registry https://node1:8081")]
    Create(CreateArgs),
    /// Change a profile's settings.
    #[command(after_help = "\
Examples:
  ringmain profile set prod --admin node1:9644 client.id=ops
  ringmain profile set prod --password-stdin < new-password.txt
  ringmain profile set prod --secret basic.auth.user.info")]
    Set(ChangeArgs),
    /// Remove settings from a profile.
    #[command(after_help = "\
Examples:
  ringmain profile unset prod schema.registry.url")]
    Unset(UnsetArgs),
    List(show::ListArgs),
    Show(show::ShowArgs),
    /// Choose the current profile, for commands that name no cluster.
    #[command(after_help = "\
Examples:
  ringmain profile use prod
  ringmain profile use --none
  export RINGMAIN_PROFILE=prod               # only in this shell")]
    Use(UseArgs),
    /// Delete a profile. The cluster is not changed.
    #[command(after_help = "\
Examples:
  ringmain profile delete staging")]
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
struct Named {
    /// The profile
    #[arg(value_parser = parse_name)]
    name: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct ChangeArgs {
    #[command(flatten)]
    named: Named,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Debug, Args)]
struct CreateArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Also make it the current profile
    #[arg(long = "use")]
    is_current: bool,
}

#[derive(Debug, Args)]
struct UnsetArgs {
    #[command(flatten)]
    named: Named,
    /// Keys, as `ringmain profile show` prints them
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
}

#[derive(Debug, Args)]
struct UseArgs {
    /// The profile
    #[arg(value_parser = parse_name, required_unless_present = "none")]
    name: Option<String>,
    /// Have no current profile
    #[arg(long, conflicts_with = "name")]
    none: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct DeleteArgs {
    #[command(flatten)]
    named: Named,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub fn run(args: ProfileArgs) -> Result<(), Failure> {
    let profiles = &Profiles::locate().map_err(Failure::usage)?;
    match args.command {
        ProfileCommand::Create(args) => create(profiles, &args),
        ProfileCommand::Set(args) => change(profiles, &args.named, |it| args.settings.apply(it)),
        ProfileCommand::Unset(args) => change(profiles, &args.named, |it| unset(it, &args.keys)),
        ProfileCommand::List(args) => show::list(profiles, &args),
        ProfileCommand::Show(args) => show::show(profiles, &args),
        ProfileCommand::Use(args) => make_current(profiles, &args),
        ProfileCommand::Delete(args) => delete(profiles, &args),
    }
}

fn create(profiles: &Profiles, args: &CreateArgs) -> Result<(), Failure> {
    let Named { name, json } = &args.change.named;
    if profiles.has(name) {
        return Err(Failure::usage(format!(
            "profile `{name}` exists; change it with `ringmain profile set {name}`, or delete it first"
        )));
    }
    let mut file = ClientFile::default();
    args.change.settings.apply(&mut file)?;
    check(&file).map_err(|it| Failure::usage(format!("nothing was saved: {it}")))?;
    profiles.save(name, &file).map_err(Failure::run)?;
    if args.is_current {
        profiles.set_current(Some(name)).map_err(Failure::run)?;
        warn_if_overridden(Some(name));
    }
    let result = json!({"created": name, "path": profiles.path(name).display().to_string()});
    print_result(*json, &result, || match args.is_current {
        true => format!("created profile `{name}`, which is now the current one"),
        false => format!(
            "created profile `{name}`; give --profile {name}, or run `ringmain profile use {name}`"
        ),
    })
}

/// A change must not break a profile that works, but one that is broken can be repaired step by step.
fn change(
    profiles: &Profiles,
    Named { name, json }: &Named,
    edit: impl FnOnce(&mut ClientFile) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut file = read(profiles, name)?;
    let was_usable = check(&file).is_ok();
    edit(&mut file)?;
    let problem = check(&file).err();
    if let Some(problem) = problem.as_ref().filter(|_| was_usable) {
        return Err(Failure::usage(format!("nothing was changed: {problem}")));
    }
    profiles.save(name, &file).map_err(Failure::run)?;
    if let Some(problem) = problem {
        print_notice(&format!("profile `{name}` is still unusable: {problem}"));
    }
    print_result(*json, &json!({"changed": name}), || {
        format!("changed profile `{name}`")
    })
}

/// Reads the profile's file. It must have valid properties syntax, but is not otherwise validated.
fn read(profiles: &Profiles, name: &str) -> Result<ClientFile, Failure> {
    profiles.require(name).map_err(Failure::usage)?;
    let file = profiles.read(name).and_then(|it| it.entries().map(|_| it));
    file.map_err(|reason| {
        Failure::usage(format!(
            "profile `{name}`: {reason} (edit {}, or delete the profile)",
            profiles.path(name).display()
        ))
    })
}

fn unset(file: &mut ClientFile, keys: &[String]) -> Result<(), Failure> {
    let entries = file.entries().map_err(Failure::usage)?;
    for key in keys {
        if !entries.contains_key(key) {
            return Err(Failure::usage(format!(
                "nothing was changed: `{key}` is not set; `ringmain profile show NAME` lists the keys"
            )));
        }
        file.unset(key).map_err(Failure::usage)?;
    }
    Ok(())
}

fn make_current(profiles: &Profiles, args: &UseArgs) -> Result<(), Failure> {
    let name = args.name.as_deref();
    if let Some(name) = name {
        load(profiles, name).map_err(Failure::usage)?;
    }
    profiles.set_current(name).map_err(Failure::run)?;
    warn_if_overridden(name);
    print_result(args.json, &json!({"current": name}), || match name {
        Some(name) => format!("the current profile is `{name}`"),
        None => "there is no current profile".to_owned(),
    })
}

/// Warns if commands in this shell will not use the `current` profile.
fn warn_if_overridden(current: Option<&str>) {
    let named = std::env::var_os(PROFILE_VARIABLE);
    let names_other = named.is_some_and(|it| it != current.unwrap_or_default());
    let variable = overriding_variable().filter(|_| current.is_some());
    if let Some(variable) = variable.or(names_other.then_some(PROFILE_VARIABLE)) {
        print_notice(&format!(
            "{variable} is set, and overrides the current profile; run `unset {variable}`"
        ));
    }
}

fn delete(profiles: &Profiles, args: &DeleteArgs) -> Result<(), Failure> {
    let Named { name, json } = &args.named;
    profiles.require(name).map_err(Failure::usage)?;
    let question = || format!("Delete profile `{name}` with its credentials?");
    confirm(args.yes, question, "nothing was deleted")?;
    profiles.delete(name).map_err(Failure::run)?;
    let was_current = profiles.current().ok().flatten().as_ref() == Some(name);
    if was_current {
        profiles.set_current(None).map_err(Failure::run)?;
    }
    print_result(*json, &json!({"deleted": name}), || match was_current {
        true => format!("deleted profile `{name}`; there is no current profile now"),
        false => format!("deleted profile `{name}`"),
    })
}
