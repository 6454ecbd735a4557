//! `ringmain disk`: the brokers' data directories. This file looks them up; each subcommand has its own file.

mod drain;
mod forget;
mod list;
mod move_replicas;
mod mover;

use std::path::Path;

use clap::{Args, Subcommand};

use ringmain_client::configs::Resource;
use ringmain_client::disks::DescribedDir;
use ringmain_client::{BrokerInfo, ClientError, Cluster};
use ringmain_command::{Failure, print_notice};
use ringmain_config::dir_moves::CORDONED_DIRS;

/// List the brokers' disks, move replicas between them, or give up a failed one.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain disk list
  ringmain disk move orders --partition 0 --to /mnt/b --node 2
  ringmain disk drain /mnt/b --node 2 --dry-run
  ringmain disk drain /mnt/b --node 2 --throttle 100MB
  ringmain disk forget /mnt/b --dry-run")]
pub struct DiskArgs {
    #[command(subcommand)]
    command: DiskCommand,
}

#[derive(Debug, Subcommand)]
enum DiskCommand {
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    Move(move_replicas::MoveArgs),
    Drain(drain::DrainArgs),
    Forget(forget::ForgetArgs),
}

pub fn run(args: DiskArgs) -> Result<(), Failure> {
    match args.command {
        DiskCommand::List(args) => list::run(&args),
        DiskCommand::Move(args) => move_replicas::run(&args),
        DiskCommand::Drain(args) => drain::run(&args),
        DiskCommand::Forget(args) => forget::run(&args),
    }
}

/// A broker and its data directories, in the order of `log.dirs`.
struct Node {
    broker: BrokerInfo,
    disks: Vec<Disk>,
}

#[derive(Debug, Clone, Default)]
struct Disk {
    dir: DescribedDir,
    is_cordoned: bool,
}

impl Disk {
    fn is_online(&self) -> bool {
        self.dir.error_code == 0
    }

    /// Includes offline replicas.
    fn replica_count(&self) -> usize {
        let mapped = self.dir.details.as_ref().map(|it| it.replica_count);
        mapped.unwrap_or(self.dir.replicas.len())
    }

    fn has_id(&self, id: &str) -> bool {
        self.dir.details.as_ref().is_some_and(|it| it.id == id)
    }

    fn is_named(&self, name: &str) -> bool {
        self.has_id(name)
            || std::path::absolute(name).is_ok_and(|it| it == Path::new(&self.dir.path))
    }
}

impl Node {
    fn describe(cluster: &mut Cluster, broker: BrokerInfo) -> Result<Self, ClientError> {
        let client = cluster.broker(&broker.address)?;
        let dirs = client.describe_dirs()?;
        let setting = match dirs.iter().all(|it| it.details.is_some()) {
            true => None,
            false => client.config_value(Resource::Broker(broker.id), CORDONED_DIRS)?,
        };
        let disks = dirs.into_iter().map(|dir| {
            let mut entries = setting.iter().flat_map(|it| it.split(',')).map(str::trim);
            let is_cordoned = match &dir.details {
                Some(details) => details.is_cordoned,
                None => entries.any(|it| it == "*" || Path::new(it) == Path::new(&dir.path)),
            };
            Disk { dir, is_cordoned }
        });
        Ok(Self {
            disks: disks.collect(),
            broker,
        })
    }
}

/// Describes all brokers, or the one with the id `only`, and returns whether all responded. Prints a warning for the
/// others.
fn describe_nodes(cluster: &mut Cluster, only: Option<i32>) -> Result<(Vec<Node>, bool), Failure> {
    let mut brokers = cluster.with_failover(Cluster::live_brokers)?;
    brokers.retain(|it| only.is_none_or(|id| it.id == id));
    brokers.sort_by_key(|it| it.id);
    if let (Some(id), []) = (only, &brokers[..]) {
        return Err(Failure::run(format!(
            "node {id} is down or does not exist; `ringmain cluster status` lists the nodes"
        )));
    }
    let (count, mut nodes) = (brokers.len(), Vec::new());
    for broker in brokers {
        let id = broker.id;
        match Node::describe(cluster, broker) {
            Ok(node) => nodes.push(node),
            Err(error) if count == 1 => return Err(error.into()),
            Err(error) => print_notice(&format!("node {id}: {error}")),
        }
    }
    let down = match only {
        Some(_) => Vec::new(),
        None => cluster.with_retries(Cluster::fenced_brokers)?,
    };
    for id in &down {
        print_notice(&format!("node {id} is down"));
    }
    let is_complete = nodes.len() == count && down.is_empty();
    Ok((nodes, is_complete))
}

/// The disk that a command is about.
#[derive(Debug, Args)]
struct DiskSelection {
    /// The disk's path or ID, as `ringmain disk list` shows it
    #[arg(value_name = "DISK", allow_hyphen_values = true)]
    disk: String,
    /// The disk's broker; needed if several have this path
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
}

impl DiskSelection {
    /// Returns the disk's node, and its index among the node's disks.
    fn find(&self, cluster: &mut Cluster) -> Result<(Node, usize), Failure> {
        let name = &self.disk;
        let (nodes, is_complete) = describe_nodes(cluster, self.node)?;
        let mut found = nodes.into_iter().filter_map(|node| {
            let position = node.disks.iter().position(|it| it.is_named(name))?;
            Some((node, position))
        });
        match (found.next(), found.next()) {
            (None, _) => Err(Failure::run(format!(
                "{} has no disk `{name}`; `ringmain disk list` shows the paths and IDs",
                (self.node).map_or("the cluster".to_owned(), |id| format!("node {id}"))
            ))),
            (Some(only), None) if is_complete || only.0.disks[only.1].has_id(name) => Ok(only),
            (Some(_), None) => Err(Failure::usage(
                "not all nodes have answered; name the disk's node with --node",
            )),
            (Some(_), Some(_)) => Err(Failure::usage(format!(
                "several nodes have a disk `{name}`; name one with --node, or give the disk's ID"
            ))),
        }
    }
}
