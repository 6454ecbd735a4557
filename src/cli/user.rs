//! `ringmain user`: SCRAM users and their passwords.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde::Serialize;

use password::PasswordArgs;
use ringmain_client::Cluster;
use ringmain_client::users::Credentials;
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::{Column, ConnectArgs, Failure, Listing};
use ringmain_security::acl::validation::check_edges;
use ringmain_security::sasl::credential::{ITERATIONS, ScramMechanism};
use ringmain_security::sasl::{Mechanism, SaslClient};

pub(crate) mod password;

/// List, create and delete SCRAM users, and change their passwords.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain user create alice --command-config admin.properties
  ringmain user list
  ringmain user update alice --password-file alice.txt
  ringmain user delete alice

These users log in with SCRAM-SHA-256 or SCRAM-SHA-512. Those of PLAIN are in the broker's
sasl.jaas.config. For what a user may do, see `ringmain acl`.")]
pub(super) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// List users and their mechanisms.
    #[command(after_help = "Examples:\n  ringmain user list\n  ringmain user list --json")]
    List {
        /// Only this user
        name: Option<String>,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a user.
    #[command(after_help = "\
Examples:
  ringmain user create alice                       # asks for the password
  ringmain user create app --password-stdin < app.txt
  ringmain user create app --password-file app.txt --mechanism SCRAM-SHA-512")]
    Create(SetArgs),
    /// Change a user's password, or add a mechanism.
    #[command(after_help = "\
Examples:
  ringmain user update alice                       # asks for the password
  ringmain user update app --password-file app.txt --iterations 8192

The password changes for all of the user's mechanisms. Open connections stay logged in until they
have to re-authenticate.")]
    Update(SetArgs),
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Args)]
struct SetArgs {
    /// The user's name, without `User:`
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Add SCRAM-SHA-256 or SCRAM-SHA-512 [default: both for a new user, else none]
    #[arg(long, value_parser = parse_mechanism)]
    mechanism: Option<ScramMechanism>,
    /// Iterations of the password hash, 4096 to 16384 [default: as before, or 4096]
    #[arg(long, value_name = "COUNT", value_parser = parse_iterations)]
    iterations: Option<u32>,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Delete a user, or one of its mechanisms.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain user delete alice
  ringmain user delete app --mechanism SCRAM-SHA-256 --yes

Deleting a user's last password closes its connections and revokes its delegation tokens. Its ACLs and
quotas stay.
Without a terminal, a deletion that can lock you out needs --yes.")]
struct DeleteArgs {
    /// The user's name, without `User:`
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Delete only the password for SCRAM-SHA-256 or SCRAM-SHA-512
    #[arg(long, value_parser = parse_mechanism)]
    mechanism: Option<ScramMechanism>,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Serialize)]
struct UserRow<'a> {
    name: &'a str,
    credentials: Vec<CredentialRow>,
}

#[derive(Debug, Serialize)]
struct CredentialRow {
    mechanism: ScramMechanism,
    iterations: u32,
}

impl<'a> UserRow<'a> {
    fn new(name: &'a str, credentials: &Credentials) -> Self {
        let row = |(&mechanism, &iterations)| CredentialRow {
            mechanism,
            iterations,
        };
        Self {
            name,
            credentials: credentials.iter().map(row).collect(),
        }
    }
}

pub fn run(args: UserArgs) -> Result<(), Failure> {
    match args.command {
        UserCommand::List { name, common } => list(name.as_deref(), &common),
        UserCommand::Create(args) => create(&args),
        UserCommand::Update(args) => update(&args),
        UserCommand::Delete(args) => delete(&args),
    }
}

fn list(only: Option<&str>, args: &CommonArgs) -> Result<(), Failure> {
    let users = args
        .connect
        .connect()?
        .with_retries(|it| it.home().users(only))?;
    let rows: Vec<UserRow<'_>> = users
        .iter()
        .map(|(name, it)| UserRow::new(name, it))
        .collect();
    if args.json {
        return print_json(&rows);
    }
    let mut listing = Listing::new(&[
        Column::Text("USER"),
        Column::Text("MECHANISM"),
        Column::Number("ITERATIONS"),
    ]);
    for user in &rows {
        for it in &user.credentials {
            listing.row([user.name, it.mechanism.name(), &it.iterations.to_string()]);
        }
    }
    print_lines(&listing.text())
}

fn create(args: &SetArgs) -> Result<(), Failure> {
    let name = &args.name;
    if let Some(bare) = name.strip_prefix("User:") {
        return Err(Failure::usage(format!(
            "`{name}` is a principal; the user's name is `{bare}`"
        )));
    }
    check_edges("the name", name).map_err(Failure::usage)?;
    let mut cluster = args.common.connect.connect()?;
    if find(&mut cluster, name)?.is_some() {
        return Err(Failure::run(format!(
            "user `{name}` exists already; change its password with `ringmain user update`"
        )));
    }
    let credentials = set_password(&mut cluster, args, &Credentials::new())?;
    report(&args.common, "created", name, &credentials)
}

fn update(args: &SetArgs) -> Result<(), Failure> {
    let name = &args.name;
    let mut cluster = args.common.connect.connect()?;
    let stored = require(&mut cluster, name)?;
    args.common.connect.target(&mut cluster).announce();
    let credentials = set_password(&mut cluster, args, &stored)?;
    report(&args.common, "updated", name, &credentials)
}

fn set_password(
    cluster: &mut Cluster,
    args: &SetArgs,
    stored: &Credentials,
) -> Result<Credentials, Failure> {
    let password = args.password.read()?;
    cluster
        .set_password(
            &args.name,
            &password,
            stored,
            args.mechanism,
            args.iterations,
        )
        .map_err(|error| Failure::run(format!("{}{}", error.source, error.consequence())))
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let name = &args.name;
    let mut cluster = args.common.connect.connect()?;
    let mut to_delete = require(&mut cluster, name)?;
    let count = to_delete.len();
    to_delete.retain(|it, _| args.mechanism.is_none_or(|only| only == *it));
    if to_delete.is_empty() {
        return Err(Failure::run(format!(
            "user `{name}` has no password for that mechanism; `ringmain user list` shows what there is"
        )));
    }
    let question = || format!("Delete user `{name}` for {}?", names(&to_delete));
    // The credential with which this command has logged in is known to work.
    let keeps_login = to_delete.len() < count
        && matches!(
            cluster.connector().sasl().map(SaslClient::mechanism),
            Some(Mechanism::Scram(used)) if !to_delete.contains_key(&used)
        );
    let mut lockouts = Vec::new();
    if !args.yes && !keeps_login {
        let users = cluster.with_retries(|it| it.home().users(None))?;
        let users = Vec::from_iter(users.keys().map(String::as_str));
        lockouts = cluster.administrator()?.deleting_user(name, &users);
    }
    let target = args.common.connect.target(&mut cluster);
    target.confirm_lockouts(args.yes, &lockouts, question, "nothing was deleted")?;
    let mut done = Credentials::new();
    for (&mechanism, &iterations) in &to_delete {
        cluster
            .with_failover(|it| it.home().delete_credential(name, mechanism))
            .map_err(|error| partly_deleted(error, &done))?;
        done.insert(mechanism, iterations);
    }
    cluster.await_brokers(|client| {
        let shown = client.users(Some(name))?.remove(name).unwrap_or_default();
        Ok(to_delete.keys().all(|it| !shown.contains_key(it)))
    });
    let verb = match to_delete.len() == count {
        true => "deleted",
        false => "deleted a password of",
    };
    report(&args.common, verb, name, &to_delete)
}

fn find(cluster: &mut Cluster, name: &str) -> Result<Option<Credentials>, Failure> {
    let mut users = cluster.with_retries(|it| it.home().users(Some(name)))?;
    Ok(users.remove(name))
}

fn require(cluster: &mut Cluster, name: &str) -> Result<Credentials, Failure> {
    find(cluster, name)?.ok_or_else(|| {
        Failure::run(format!(
            "there is no user `{name}`; `ringmain user list` shows what there is"
        ))
    })
}

/// Each mechanism needs a separate request, so a deletion can fail partway.
fn partly_deleted(error: impl std::fmt::Display, done: &Credentials) -> Failure {
    match done.is_empty() {
        true => Failure::run(error),
        false => Failure::run(format!("{error}; that for {} was deleted", names(done))),
    }
}

fn report(args: &CommonArgs, verb: &str, name: &str, changed: &Credentials) -> Result<(), Failure> {
    match args.json {
        true => print_json(&UserRow::new(name, changed)),
        false => print_line(&format!("{verb} user `{name}` ({})", names(changed))),
    }
}

fn names(credentials: &Credentials) -> String {
    let names: Vec<&str> = credentials.keys().map(|it| it.name()).collect();
    names.join(" and ")
}

fn parse_mechanism(text: &str) -> Result<ScramMechanism, &'static str> {
    let mut all = ScramMechanism::ALL.into_iter();
    all.find(|it| it.name().eq_ignore_ascii_case(text))
        .ok_or("use SCRAM-SHA-256 or SCRAM-SHA-512")
}

fn parse_iterations(text: &str) -> Result<u32, String> {
    let (min, max) = (ITERATIONS.start(), ITERATIONS.end());
    let count = text.parse().ok().filter(|it| ITERATIONS.contains(it));
    count.ok_or_else(|| format!("give a number from {min} to {max}"))
}
