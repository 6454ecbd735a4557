//! `ringmain acl`: lists, adds and removes ACLs.

use clap::{Args, Subcommand};

use crate::controllers::ControllerArgs;
use ringmain_base::compact::SortCompact;
use ringmain_base::text::counted;
use ringmain_client::{Client, ClientError, Cluster};
use ringmain_command::output::{print_json, print_lines, print_result};
use ringmain_command::{Column, ConnectArgs, Failure, Listing};
use ringmain_security::acl::lockout::Lockout;
use ringmain_security::acl::validation::parse_principal;
use ringmain_security::acl::{Acl, ResourceType};
use selection::Selection;

mod selection;

/// List, add and remove access control lists (ACLs).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain acl add --allow User:alice --producer --topic orders
  ringmain acl add --allow User:bob --consumer --topic orders --group billing
  ringmain acl list --topic orders
  ringmain acl remove --principal User:bob
  ringmain acl list --bootstrap-controller 10.0.0.1:9093

The brokers need an authorizer.class.name.")]
pub(super) struct AclArgs {
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// List ACLs: all, or those that match the options.
    #[command(after_help = "\
Examples:
  ringmain acl list
  ringmain acl list --principal User:alice --json
  ringmain acl list --topic orders      # with the wildcards and prefixes that cover it")]
    List(FilterArgs),
    /// Add an ACL for each combination of principal, host, operation and resource.
    #[command(after_help = "\
Examples:
  ringmain acl add --allow User:alice --producer --topic orders --transactional-id checkout
  ringmain acl add --allow User:bob --consumer --topic shop. --group shop. --prefix
  ringmain acl add --allow User:monitor --operation describe,describe-configs --cluster --topic '*'
  ringmain acl add --deny 'User:*' --host 192.0.2.7 --operation all --topic payments

It asks first if the ACLs would take away your own permission Alter on the cluster.")]
    Add(AddArgs),
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
struct CommonArgs {
    #[command(flatten)]
    selection: Selection,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    controllers: ControllerArgs,
}

#[derive(Debug, Args)]
struct AddArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Do not ask for confirmation, even if the ACLs lock you out
    #[arg(long, short = 'y')]
    yes: bool,
}

#[derive(Debug, Args)]
struct FilterArgs {
    /// A principal, whether allowed or denied; may be repeated
    #[arg(long, value_parser = parse_principal)]
    principal: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Remove the ACLs that match the options, and show them.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain acl remove --allow User:alice --producer --topic orders
  ringmain acl remove --principal User:bob --dry-run
  ringmain acl remove --topic shop. --prefix --yes

It takes at least a principal or a resource. Names match exactly: --topic orders leaves the ACLs
of '*' and of prefixes. Without a terminal, a removal that can lock you out needs --yes.")]
struct RemoveArgs {
    #[command(flatten)]
    filter: FilterArgs,
    /// Only show what would be removed
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
}

pub fn run(args: AclArgs) -> Result<(), Failure> {
    match args.command {
        AclCommand::List(args) => list(&args),
        AclCommand::Add(args) => add(&args),
        AclCommand::Remove(args) => remove(&args),
    }
}

fn list(args: &FilterArgs) -> Result<(), Failure> {
    let mut cluster = args.common.controllers.connect(&args.common.connect)?;
    let acls = find(&mut cluster, args, true)?;
    print_result(args.common.json, &acls, || table(&acls))
}

fn add(AddArgs { common: args, yes }: &AddArgs) -> Result<(), Failure> {
    let acls = Vec::from_iter(args.selection.to_add().map_err(Failure::usage)?);
    let mut cluster = args.controllers.connect(&args.connect)?;
    let lockouts = lockouts(&mut cluster, *yes, &acls, true)?;
    if !lockouts.is_empty() {
        let question = || {
            eprintln!("{}", table(&acls));
            format!("Add {}?", counted(acls.len() as u64, "ACL"))
        };
        let target = args.connect.target(&mut cluster);
        target.confirm_lockouts(*yes, &lockouts, question, "nothing was added")?;
    }
    let (added, outcome) = cluster.change_acls(&acls, "cannot add ACLs", Client::create_acls);
    cluster.await_acls(&added, true);
    report(args, "added", &added, outcome)
}

fn remove(args: &RemoveArgs) -> Result<(), Failure> {
    let common = &args.filter.common;
    if args.filter.principal.is_empty() && !common.selection.names_principal_or_resource() {
        return Err(Failure::usage(
            "give a principal or a resource, such as --principal User:alice or --topic orders; `ringmain acl list` shows what there is",
        ));
    }
    let mut cluster = common.controllers.connect(&common.connect)?;
    let acls = find(&mut cluster, &args.filter, false)?;
    if acls.is_empty() {
        return Err(Failure::run(
            "no ACL matches; `ringmain acl list` shows what there is",
        ));
    }
    if args.dry_run {
        return report(common, "would remove", &acls, Ok(()));
    }
    let question = || {
        eprintln!("{}", table(&acls));
        format!("Remove {}?", counted(acls.len() as u64, "ACL"))
    };
    let lockouts = lockouts(&mut cluster, args.yes, &acls, false)?;
    let target = common.connect.target(&mut cluster);
    target.confirm_lockouts(args.yes, &lockouts, question, "nothing was removed")?;
    let (removed, outcome) = cluster.change_acls(&acls, "cannot remove ACLs", Client::delete_acls);
    cluster.await_acls(&removed, false);
    report(common, "removed", &removed, outcome)
}

/// Sends no request if the user has consented, or if no ACL concerns the cluster resource.
fn lockouts(
    cluster: &mut Cluster,
    yes: bool,
    acls: &[Acl],
    should_exist: bool,
) -> Result<Vec<Lockout>, Failure> {
    if yes || acls.iter().all(|it| it.resource != ResourceType::Cluster) {
        return Ok(Vec::new());
    }
    Ok(cluster.administrator()?.changing_acls(acls, should_exist))
}

/// Returns the matching ACLs, sorted.
fn find(cluster: &mut Cluster, args: &FilterArgs, is_broad: bool) -> Result<Vec<Acl>, Failure> {
    let mut acls = cluster.with_retries(|it| it.home().acls())?;
    acls.retain(|acl| {
        args.common
            .selection
            .matches(acl, &args.principal, is_broad)
    });
    acls.sort_compact();
    Ok(acls)
}

/// Prints the changes that succeeded, even if others failed.
fn report(
    args: &CommonArgs,
    verb: &str,
    acls: &[Acl],
    outcome: Result<(), ClientError>,
) -> Result<(), Failure> {
    let count = counted(acls.len() as u64, "ACL");
    let printed = match args.json {
        _ if acls.is_empty() => Ok(()),
        true => print_json(&acls),
        false => print_lines(&format!("{verb} {count}:\n{}", table(acls))),
    };
    outcome?;
    printed
}

fn table(acls: &[Acl]) -> String {
    let titles = [
        "RESOURCE",
        "PATTERN",
        "NAME",
        "PRINCIPAL",
        "HOST",
        "OPERATION",
        "PERMISSION",
    ];
    let mut listing = Listing::new(&titles.map(Column::Text));
    for acl in acls {
        listing.row([
            acl.resource.name(),
            acl.pattern.name(),
            &acl.name,
            &acl.principal,
            &acl.host,
            acl.operation.name(),
            acl.permission.name(),
        ]);
    }
    listing.text()
}
