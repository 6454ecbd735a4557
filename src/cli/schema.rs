//! `ringmain schema`: the subjects of a schema registry, Ringmain's or another.

mod compatibility;
mod delete;
mod file;
mod refusal;
mod register;
mod show;

use clap::{Args, Subcommand};

use ringmain_command::Failure;
use ringmain_command::registry::RegistryArgs;
use ringmain_registry::RegistryError;
use ringmain_registry::client::{escaped, if_found};

/// List, show, register, check and delete schemas in a schema registry.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain schema register orders-value order.avsc
  ringmain schema list
  ringmain schema check orders-value order.avsc
  ringmain schema list --registry https://registry.example.com --command-config client.properties

These work with any registry that has Confluent's API. In --command-config, they read
schema.registry.url, basic.auth.user.info, bearer.auth.token and schema.registry.ssl.*. Without
those, they use ssl.*, and the SASL credentials for https:// on a broker's host, or with
basic.auth.credentials.source=SASL_INHERIT.")]
pub(super) struct SchemaArgs {
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    List(show::ListArgs),
    Show(show::ShowArgs),
    Register(register::RegisterArgs),
    Check(register::CheckArgs),
    Delete(delete::DeleteArgs),
    Config(compatibility::ConfigArgs),
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    registry: RegistryArgs,
}

pub fn run(args: SchemaArgs) -> Result<(), Failure> {
    match args.command {
        SchemaCommand::List(args) => show::list(&args),
        SchemaCommand::Show(args) => show::show(&args),
        SchemaCommand::Register(args) => register::register(&args),
        SchemaCommand::Check(args) => register::check(&args),
        SchemaCommand::Delete(args) => delete::run(&args),
        SchemaCommand::Config(args) => compatibility::run(&args),
    }
}

fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", escaped(subject))
}

/// Converts the error, with advice in terms of the commands instead of the registry's API.
fn failure(error: RegistryError) -> Failure {
    let message = error.message.trim_end_matches('.');
    match error.error_code {
        40401 | 40402 => Failure::run(format!(
            "{message}; `ringmain schema list` shows the subjects and their latest versions"
        )),
        40404 | 40406 => {
            Failure::run("it is deleted already; add --permanent to remove it for good")
        }
        _ => error.into(),
    }
}
