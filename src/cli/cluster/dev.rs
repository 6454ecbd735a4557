//! `ringmain cluster dev`: a cluster of child processes on loopback.

mod files;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::Child;
use std::thread;

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};

use crate::bench::scratch::serve_command;
use files::NodeFile;
use ringmain_command::interrupt::on_signal;
use ringmain_command::options::parse_pair;
use ringmain_command::output::print_line;
use ringmain_command::{Failure, print_notice};

/// Run a cluster on this machine, for development and tests.
///
/// Each node is a `ringmain serve` process on 127.0.0.1. Prints one line to stdout when all are
/// ready; their logs go to stderr. Ctrl-C stops all of them. If a node is killed, the others go on.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster dev
  ringmain cluster dev --nodes 5 --port 0 --data-dir /tmp/five
  ringmain cluster dev --set num.partitions=6
  ringmain cluster dev --schema-registry
  ringmain serve --config ringmain-cluster/node-2.toml     # restart a node that was killed

A later run on the same directory keeps its data, ports and settings.")]
pub(super) struct DevArgs {
    /// Number of nodes, 1 to 9 [default: 3]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// Directory for the configuration files and data of all nodes
    #[arg(long, value_name = "DIR", default_value = "./ringmain-cluster")]
    data_dir: PathBuf,
    /// Client port of node 1; its controller, inter-broker and admin ports follow, and each further
    /// node adds 100. 0 picks free ports [default: 19092]
    #[arg(long)]
    port: Option<u16>,
    /// CPU cores of every node: `all`, or a list such as 0,2-3 [default: one core for each node]
    #[arg(long, value_name = "LIST")]
    cores: Option<String>,
    /// Run the schema registry, on the port after each node's admin port
    #[arg(long)]
    schema_registry: bool,
    /// Broker setting for all nodes; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
}

enum Event {
    Ready,
    Ended { index: usize },
    Signal,
}

pub fn run(args: &DevArgs) -> Result<(), Failure> {
    let files = files::prepare(args)?;
    // Capacity for two events per node and one signal, so that no sender blocks.
    let (sender, events) = flume::bounded(2 * files.len() + 1);
    let signals = sender.clone();
    on_signal(move |_| {
        let _ = signals.send(Event::Signal);
    })?;
    let mut children = Vec::new();
    for (index, file) in files.iter().enumerate() {
        // After an error, the nodes that were started stop with this process.
        let child = spawn(index, file, sender.clone())
            .map_err(|error| Failure::run(format!("cannot start node {}: {error}", index + 1)))?;
        children.push(Some(child));
    }
    let mut starting = files.len();
    let mut outcome = None;
    while children.iter().any(Option::is_some) {
        match events.recv().map_err(Failure::run)? {
            Event::Ready => {
                starting -= 1;
                if starting == 0 && outcome.is_none() {
                    announce(args, &files, &children);
                }
            }
            Event::Signal => {
                outcome.get_or_insert(Ok(()));
                stop_all(&children);
            }
            Event::Ended { index } => {
                let Some(mut child) = children[index].take() else {
                    continue;
                };
                let status = child.wait().map_err(Failure::run)?;
                let ended = format!("node {} has ended ({status})", index + 1);
                let failure = Some(Err(Failure::run(format!("{ended}; see its log above"))));
                match outcome {
                    None if starting > 0 => {
                        outcome = failure;
                        stop_all(&children);
                    }
                    None => print_notice(&format!(
                        "{ended}; restart it with `ringmain serve --config {}`",
                        files[index].path.display()
                    )),
                    Some(Ok(())) if starting == 0 && !status.success() => outcome = failure,
                    Some(_) => {}
                }
            }
        }
    }
    outcome.unwrap_or_else(|| Err(Failure::run("all nodes have ended")))
}

fn spawn(index: usize, file: &NodeFile, events: flume::Sender<Event>) -> io::Result<Child> {
    let (stdout, child_stdout) = io::pipe()?;
    let (stderr, child_stderr) = io::pipe()?;
    let child = serve_command()?
        .arg("--config")
        .arg(&file.path)
        .stdout(child_stdout)
        .stderr(child_stderr)
        .spawn()?;
    let ready = events.clone();
    thread::spawn(move || {
        if lines(stdout).next().is_some() {
            let _ = ready.send(Event::Ready);
        }
    });
    thread::spawn(move || {
        for line in lines(stderr) {
            let _ = writeln!(
                io::stderr(),
                "node {} | {}",
                index + 1,
                String::from_utf8_lossy(&line)
            );
        }
        let _ = events.send(Event::Ended { index });
    });
    Ok(child)
}

fn lines(pipe: impl Read) -> impl Iterator<Item = Vec<u8>> {
    BufReader::new(pipe).split(b'\n').map_while(Result::ok)
}

fn stop_all(children: &[Option<Child>]) {
    // The second signal skips the controlled shutdown, as no node is left to take over. The third resumes a paused node.
    for signal in [Signal::TERM, Signal::INT, Signal::CONT] {
        for child in children.iter().flatten() {
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }
}

fn announce(args: &DevArgs, files: &[NodeFile], children: &[Option<Child>]) {
    fn list(items: impl Iterator<Item = impl ToString>) -> String {
        items.map(|it| it.to_string()).collect::<Vec<_>>().join(",")
    }
    let registries = files
        .iter()
        .filter_map(|file| file.config.schema_registry.listen.clone());
    let registry = match list(registries.map(|it| format!("http://{it}"))) {
        urls if urls.is_empty() => urls,
        urls => format!(" registry={urls}"),
    };
    // A closed stdout is no reason to stop the cluster.
    let _ = print_line(&format!(
        "ringmain cluster ready bootstrap={} admin={}{registry} pids={} data={}",
        list(files.iter().map(|file| &file.config.listen)),
        list(files.iter().map(|file| &file.config.admin)),
        list(children.iter().flatten().map(Child::id)),
        args.data_dir.display()
    ));
}
