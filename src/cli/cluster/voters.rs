//! `ringmain cluster add-voter` and `remove-voter`.

use clap::Args;
use kafka_protocol::ResponseError;

use ringmain_base::text::counted;
use ringmain_client::ClientError;
use ringmain_command::output::{print_json, print_line};
use ringmain_command::{ConnectArgs, Failure};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster add-voter 4
  ringmain cluster remove-voter 1 --json

A change that would lose the quorum is refused. After your last change, update
controller.quorum.voters in the nodes' files; they need no restart.")]
pub(super) struct VoterArgs {
    /// The node's id
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn set_voter(args: &VoterArgs, is_voter: bool) -> Result<(), Failure> {
    let (unchanged, role) = match is_voter {
        true => (ResponseError::DuplicateVoter, "now"),
        false => (ResponseError::VoterNotFound, "no longer"),
    };
    let mut cluster = args.connect.connect()?;
    let before = cluster.with_failover(|it| it.home().describe_quorum())?;
    let is_change = before.voters.contains(&args.node) != is_voter;
    if !is_voter {
        args.connect.target(&mut cluster).announce();
    }
    match cluster.with_retries(|it| {
        it.home()
            .set_voter(args.node, is_voter, args.connect.timeout_ms())
    }) {
        // An earlier attempt succeeded, but its response was lost.
        Err(ClientError::Refused { code, .. }) if is_change && code == unchanged.code() => {}
        result => result?,
    }
    let quorum = cluster.with_retries(|it| it.home().describe_quorum())?;
    if args.json {
        return print_json(&quorum);
    }
    let voters: Vec<String> = quorum.voters.iter().map(i32::to_string).collect();
    print_line(&format!(
        "node {} is {role} a voter; the quorum ({}) tolerates {}",
        args.node,
        voters.join(", "),
        counted(voters.len().saturating_sub(1) as u64 / 2, "failure")
    ))
}
