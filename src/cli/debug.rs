//! `ringmain debug bundle`: one archive for a bug report.
//!
//! Reading order: [`cluster`] and [`local`] (with [`data_dir`] and [`log`]) collect the parts, [`redaction`] (with
//! [`referenced`]) takes the secrets out, and [`archive`] writes them with an index.
//!
//! Deliberately absent: any request for records, and any copy of a file other than the log.

mod archive;
mod cluster;
mod data_dir;
mod local;
mod log;
mod redaction;
mod referenced;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use serde_json::json;

use super::Failure;
use archive::{Destination, Index};
use local::{LocalArgs, LocalNode};
use redaction::Secrets;
use ringmain_base::text::{counted, listed, printable};
use ringmain_base::units::show_bytes;
use ringmain_command::output::print_result;
use ringmain_command::{ConnectArgs, print_notice};
use ringmain_io::device::within;
use ringmain_security::admin_token::{self, AdminToken};

/// Collect information for a bug report.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ringmain debug bundle")]
pub struct DebugArgs {
    #[command(subcommand)]
    command: DebugCommand,
}

#[derive(Debug, Subcommand)]
enum DebugCommand {
    Bundle(BundleArgs),
}

/// Write one archive with the versions, settings, status, metrics, events and host checks of all nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
The archive has no records, and secrets are removed. It does have the names of topics, groups, users
and hosts, and clients' addresses and principals. Its index.json lists each part, and why any is
missing. The exit code is 0 if it was written.

For a node that does not start, run this on its host as its user, with the options of its `serve`.
Nothing in the data directory is locked or changed.

Examples:
  ringmain debug bundle
  ringmain debug bundle --bootstrap node1:9092 --command-config admin.properties -o report.tar.gz
  ringmain debug bundle --admin 127.0.0.1:9701 --admin 127.0.0.1:9702    # through SSH tunnels
  ringmain debug bundle --config /etc/ringmain/server.properties        # also if it does not start
  ringmain debug bundle --data-dir /var/lib/ringmain --log ringmain.log")]
struct BundleArgs {
    /// The archive to create; it must not exist [default: ringmain-bundle-TIME.tar.gz]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// A node's admin HTTP address, if its settings do not lead there; may be repeated. Over plain
    /// HTTP, only these addresses get the credentials
    #[arg(long, value_name = "HOST:PORT")]
    admin: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    local: LocalArgs,
}

pub fn run(args: DebugArgs) -> Result<(), Failure> {
    let DebugCommand::Bundle(mut args) = args.command;
    let now = Timestamp::now();
    let named = format!("ringmain-bundle-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = args.output.unwrap_or(format!("{named}.tar.gz").into());
    let mut secrets = Secrets::new();
    secrets.add_client(&args.connect.config.properties());
    secrets.add_environment(std::env::vars_os());
    let timeout = args.connect.timeout;
    let local = LocalNode::read(&args.local, timeout, &mut secrets)?;
    if local.is_some() {
        args.connect.config.forget_current_profile();
    }
    if let Some(name) = args.connect.config.profile() {
        print_notice(&format!("collecting from the cluster of profile `{name}`"));
    }
    if args.admin.is_empty() {
        args.admin
            .extend(args.connect.config.admin().map(str::to_owned));
    }
    let admins = cluster::named_admins(&args.admin, &args.connect)?;
    let data_dirs = local.as_ref().map_or(&[][..], |it| &it.data_dirs);
    let destination = Destination::check(&path, data_dirs)?;

    let own = local.as_ref().and_then(|it| it.admin.as_ref());
    let token = read_token(data_dirs);
    let mut parts = Vec::new();
    let mut of_cluster = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            of_cluster = cluster::collect(&args.connect, admins, own, token.as_ref(), &mut secrets)
        });
        parts.extend(local.iter().flat_map(|it| it.collect(timeout)));
        if local.is_some() || args.local.log.is_some() {
            parts.push(log::collect(args.local.log.as_deref(), timeout));
        }
    });
    parts.splice(..0, of_cluster);

    let (index, bytes) = archive::pack(&named, now, parts, &secrets.redactor()?)?;
    destination.write(&bytes)?;
    let result = json!({
        "path": path.to_string_lossy(),
        "bytes": bytes.len(),
        "parts": index.parts,
        "missing": index.missing,
        "notice": index.notice,
    });
    let path = path.to_string_lossy();
    print_result(args.json, &result, || summary(&path, bytes.len(), &index))
}

/// Reads the local node's admin token, if the user has permission.
fn read_token(data_dirs: &[PathBuf]) -> Option<AdminToken> {
    /// A hung disk must not hold up the other parts.
    const TOKEN_WAIT_MAX: Duration = Duration::from_secs(1);
    let read = |dir: &PathBuf| {
        let path = dir.join(admin_token::FILE_NAME);
        within(TOKEN_WAIT_MAX, move || AdminToken::read(&path))
            .ok()?
            .ok()?
    };
    in_parallel(data_dirs, read).into_iter().flatten().next()
}

fn summary(path: &str, bytes: usize, index: &Index) -> String {
    /// With many nodes, further lines appear only in the index.
    const LINES_MAX: usize = 12;
    let mut text = format!(
        "Wrote {} ({}, {}).\n",
        printable(path),
        show_bytes(bytes as u64),
        counted(index.parts.len() as u64, "part")
    );
    let mut folders: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (folder, name) in index.parts.iter().map(|it| split(&it.path)) {
        folders.entry(folder).or_default().push(name);
    }
    let collected = folders
        .iter()
        .map(|(folder, names)| format!("{folder}: {}", names.join(", ")));
    let cut = index.parts.iter();
    let cut = cut.filter_map(|it| Some(format!("{}: {}", it.path, it.cut.as_ref()?)));
    let same_cause = |a: &archive::Missing, b: &archive::Missing| {
        a.reason == b.reason && split(&a.path).0 == split(&b.path).0
    };
    let missing = index.missing.chunk_by(same_cause).map(|group| {
        let (folder, names) = (split(&group[0].path).0, group.iter());
        let names = listed(names.map(|it| split(&it.path).1), group.len());
        format!("{folder}: {names}: {}", group[0].reason)
    });
    let sections: [(&str, Vec<String>); 3] = [
        ("Collected", collected.collect()),
        ("Cut", cut.collect()),
        ("Missing", missing.collect()),
    ];
    for (title, lines) in sections.iter().filter(|it| !it.1.is_empty()) {
        text += &format!("\n{title}:\n");
        for line in lines.iter().take(LINES_MAX) {
            text += &format!("  {}\n", printable(line));
        }
        if lines.len() > LINES_MAX {
            text += &format!("  and {} more; see index.json\n", lines.len() - LINES_MAX);
        }
    }
    if folders.is_empty() {
        text += "\nNo node was reached. For one that does not start, run this on its host with --config FILE or --data-dir DIR.\n";
    }
    text + "\n" + index.notice
}

/// A part's folder and name.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Runs `work` on a thread for each item, and returns the results in order.
fn in_parallel<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    thread::scope(|scope| {
        let work = &work;
        let spawn = |item| scope.spawn(move || work(item));
        let threads: Vec<_> = items.into_iter().map(spawn).collect();
        let ended = threads.into_iter().map(|it| it.join());
        ended
            .map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn reason(failure: Failure) -> String {
    match failure {
        Failure::Message { message, .. } => message,
        Failure::NoReader | Failure::Signal(_) => "interrupted".to_owned(),
    }
}
