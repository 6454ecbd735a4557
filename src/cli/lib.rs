//! The command line, with one file per command.
//!
//! Reading order: the commands ([`serve`], `profile`, [`topic`], [`produce`], [`consume`], [`group`], [`txn`], `schema`,
//! [`config`], [`user`], `token`, [`acl`], [`quota`], [`cluster`], [`disk`], [`log`], [`bench`], [`tune`], `debug`, [`generate`]),
//! then `reassign` (moving replicas) and `tuning` (checks of the machine, and defaults that fit it).
//!
//! This crate is never optimised. Work for each record belongs in [`ringmain_cli_records`] or [`ringmain_loadgen`].

pub mod bench;
pub mod cluster;
pub mod group;
mod serve;
pub mod topic;
mod tune;
mod txn;

mod acl;
mod config;
mod controllers;
mod debug;
mod disk;
mod generate;
mod kafka_script;
mod link;
mod profile;
mod quota;
mod reassign;
mod schema;
mod tier;
mod token;
mod tuning;
mod user;

use std::process::ExitCode;
use std::sync::OnceLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use ringmain_cli_logs::log;
use ringmain_cli_records::{consume, produce};
use ringmain_command::{Failure, bad_command_line, interrupt, print_notice};

/// A Kafka-compatible, thread-per-core broker for Linux.
#[derive(Debug, Parser)]
#[command(
    name = "ringmain",
    version,
    max_term_width = 100,
    after_help = "\
Examples:
  ringmain serve                                   # start a local broker
  ringmain topic create orders --partitions 3
  echo hello | ringmain produce orders
  ringmain consume orders
  ringmain COMMAND --help                          # more examples, for each command

Client commands take --bootstrap HOST:PORT or the RINGMAIN_BOOTSTRAP environment variable, and
--command-config FILE or RINGMAIN_COMMAND_CONFIG for TLS and SASL. `ringmain profile` saves these
under a name. Most commands also work with Apache Kafka."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(serve::ServeArgs),
    Profile(profile::ProfileArgs),
    Topic(topic::TopicArgs),
    Produce(produce::ProduceArgs),
    Consume(consume::ConsumeArgs),
    Group(group::GroupArgs),
    Txn(txn::TxnArgs),
    Schema(schema::SchemaArgs),
    Config(config::ConfigArgs),
    User(user::UserArgs),
    Token(token::TokenArgs),
    Acl(acl::AclArgs),
    Quota(quota::QuotaArgs),
    Cluster(cluster::ClusterArgs),
    Disk(disk::DiskArgs),
    Tier(tier::TierArgs),
    Link(link::LinkArgs),
    Log(log::LogArgs),
    Bench(bench::BenchArgs),
    Tune(tune::TuneArgs),
    Debug(debug::DebugArgs),
    Completions(generate::CompletionsArgs),
    Man(generate::ManArgs),
    KafkaScript(kafka_script::KafkaScriptArgs),
}

/// Runs the command line. The binary supplies the commit for `--version`, so that a new commit does not recompile the
/// library.
pub fn main(commit: &str) -> ExitCode {
    VERSION.get_or_init(|| format!("{} ({commit})", env!("CARGO_PKG_VERSION")));
    run(Cli::command().version(version()))
}

static VERSION: OnceLock<String> = OnceLock::new();

/// Returns the version as `--version` prints it.
fn version() -> &'static str {
    VERSION.get().map_or(env!("CARGO_PKG_VERSION"), |it| it)
}

fn run(definition: clap::Command) -> ExitCode {
    // This must happen first, while the process has only one thread.
    if let Some(options) = std::env::var_os("KAFKA_OPTS")
        && let Some(path) = ringmain_config::kerberos::config_file(&options)
    {
        ringmain_io::gssapi::set_config(path);
    }
    let result = definition
        .try_get_matches()
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches))
        .map_err(bad_command_line)
        .and_then(|cli| match cli.command {
            Command::Serve(args) => serve::run(args),
            Command::Profile(args) => profile::run(args),
            Command::Topic(args) => topic::run(args),
            Command::Produce(args) => produce::run(args),
            Command::Consume(args) => consume::run(args),
            Command::Group(args) => group::run(args),
            Command::Txn(args) => txn::run(args),
            Command::Schema(args) => schema::run(args),
            Command::Config(args) => config::run(args),
            Command::User(args) => user::run(args),
            Command::Token(args) => token::run(args),
            Command::Acl(args) => acl::run(args),
            Command::Quota(args) => quota::run(args),
            Command::Cluster(args) => cluster::run(args),
            Command::Disk(args) => disk::run(args),
            Command::Tier(args) => tier::run(args),
            Command::Link(args) => link::run(args),
            Command::Log(args) => log::run(args),
            Command::Bench(args) => bench::run(args),
            Command::Tune(args) => tune::run(args),
            Command::Debug(args) => debug::run(args),
            Command::Completions(args) => generate::completions(&args, Cli::command()),
            Command::Man(args) => generate::man(&args, Cli::command()),
            Command::KafkaScript(args) => kafka_script::run(&args),
        });
    match result {
        Ok(()) | Err(Failure::NoReader) => ExitCode::SUCCESS,
        Err(Failure::Message { message, code }) => {
            print_notice(&message);
            ExitCode::from(code)
        }
        Err(Failure::Signal(signal)) => interrupt::die_of(signal),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, CommandFactory};

    use super::Cli;
    use ringmain_base::units::parse_seconds;

    /// Returns how many options it has checked.
    fn check_options(command: &Command) -> usize {
        let is_in_seconds = |arg: &&Arg| arg.get_value_names().is_some_and(|it| it[0] == "SECONDS");
        let options: Vec<&Arg> = command.get_arguments().filter(is_in_seconds).collect();
        for option in &options {
            let alone = Arg::new("value").value_parser(option.get_value_parser().clone());
            let parsed = Command::new("x")
                .arg(alone)
                .try_get_matches_from(["x", "2m"]);
            let (command, option) = (command.get_name(), option.get_id());
            assert!(
                parsed.is_ok(),
                "`{option}` of `{command}` lacks `parse_seconds`"
            );
        }
        options.len() + command.get_subcommands().map(check_options).sum::<usize>()
    }

    fn commands_without_json(command: &Command) -> Vec<String> {
        let name = command.get_name();
        if command.has_subcommands() {
            let below = command.get_subcommands().flat_map(commands_without_json);
            return below.map(|it| format!("{name} {it}")).collect();
        }
        match command
            .get_arguments()
            .any(|it| it.get_long() == Some("json"))
        {
            true => Vec::new(),
            false => vec![name.to_owned()],
        }
    }

    #[test]
    fn every_command_takes_json_except_servers_and_generators() {
        assert_eq!(
            commands_without_json(&Cli::command()),
            ["serve", "cluster dev", "completions", "man", "kafka-script"]
                .map(|it| format!("ringmain {it}"))
        );
    }

    #[test]
    fn every_option_in_seconds_takes_a_unit() {
        assert!(check_options(&Cli::command()) > 0);
        for (text, seconds) in [("1.5", 1.5), ("30s", 30.0), ("500ms", 0.5), ("2m", 120.0)] {
            assert_eq!(parse_seconds(text), Ok(seconds), "{text}");
        }
        assert!(parse_seconds("4GiB").is_err());
    }
}
