//! The configuration files of a development cluster: written on the first run, reused afterwards.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::DevArgs;
use crate::tuning::sizing::cores_of;
use ringmain_cluster::directory_check::check_directory;
use ringmain_cluster::identity::IDENTITY_FILE_NAME;
use ringmain_cluster::store::files::{RealFiles, publish_file};
use ringmain_command::{Failure, one_line};
use ringmain_config::{BrokerConfig, Overrides, schema_registry};

const NODES_DEFAULT: u16 = 3;
const PORT_DEFAULT: u16 = 19092;
const PORT_STEP: u16 = 100;
/// Relative to a node's client port.
const REGISTRY_PORT_OFFSET: u16 = 4;
/// The settings that join the nodes into one cluster, which the user cannot set.
const RESERVED: [&str; 6] = [
    "node.id",
    "log.dirs",
    "listeners",
    "advertised.listeners",
    "controller.quorum.voters",
    "ringmain.admin.listener",
];

pub(super) struct NodeFile {
    pub path: PathBuf,
    pub config: BrokerConfig,
    text: String,
}

/// Returns the files in node id order, starting at 1. Writes nothing unless all files are valid.
pub(super) fn prepare(args: &DevArgs) -> Result<Vec<NodeFile>, Failure> {
    if let Some((key, _)) = args.set.iter().find(|(key, _)| RESERVED.contains(&&**key)) {
        return Err(Failure::usage(format!(
            "--set cannot change `{key}`; use --nodes, --port and --data-dir"
        )));
    }
    let dir =
        std::path::absolute(&args.data_dir).map_err(|error| unusable(&args.data_dir, error))?;
    check_directory(&dir.join("node-1")).map_err(Failure::run)?;
    if dir.join(IDENTITY_FILE_NAME).exists() {
        return Err(unusable(&dir, "it is the data directory of a node"));
    }
    // Ports are fixed once a node has run. Until then they can be chosen again, as after a port conflict.
    let has_run = |id| dir.join(format!("node-{id}/ringmain.json")).exists();
    let mut texts = match (1..=9).any(has_run) {
        true => existing_texts(&dir, args)?,
        false => new_texts(args)?,
    };
    if args.schema_registry {
        add_registries(&dir, &mut texts, args.port == Some(0))?;
    }
    let mut files = Vec::new();
    for (mut text, id) in texts.into_iter().zip(1..) {
        // Set on each run, so that the directory can be moved or copied.
        let data_dir = dir.join(format!("node-{id}"));
        let data_dir = data_dir.to_str().filter(|path| !path.contains(','));
        let data_dir =
            data_dir.ok_or_else(|| unusable(&dir, "its path has a comma or is not UTF-8"))?;
        set(&mut text, "log.dirs", data_dir);
        if let Some(cores) = &args.cores {
            set(&mut text, "ringmain.cores", cores);
        }
        for (key, value) in &args.set {
            set(&mut text, key, value);
        }
        let path = file_path(&dir, id);
        let config = parse(&path, &text)?;
        cores_of(&config)?;
        files.push(NodeFile { path, config, text });
    }
    fs::create_dir_all(&dir).map_err(|error| unusable(&dir, error))?;
    for file in &files {
        publish_file(&RealFiles, &file.path, file.text.as_bytes())
            .map_err(|error| unusable(&file.path, error))?;
    }
    Ok(files)
}

fn existing_texts(dir: &Path, args: &DevArgs) -> Result<Vec<String>, Failure> {
    let read = |id| {
        let path = file_path(dir, id);
        fs::read_to_string(&path).map_err(|error| unusable(&path, error))
    };
    let first = parse(&file_path(dir, 1), &read(1)?)?;
    let (count, port) = (first.cluster.voters.len().max(1), first.listen.port);
    if args.nodes.is_some_and(|it| usize::from(it) != count)
        || args.port.is_some_and(|it| it != 0 && it != port)
    {
        return Err(Failure::usage(format!(
            "{} holds a cluster with --nodes {count} --port {port}; use these, or another --data-dir",
            dir.display()
        )));
    }
    (1..=count).map(read).collect()
}

fn new_texts(args: &DevArgs) -> Result<Vec<String>, Failure> {
    let count = args.nodes.unwrap_or(NODES_DEFAULT);
    let ports = choose_ports(args.port.unwrap_or(PORT_DEFAULT), count)?;
    let voters = ports
        .iter()
        .zip(1..)
        .map(|([_, controller, ..], id)| format!("{id}@127.0.0.1:{controller}"));
    let voters = voters.collect::<Vec<_>>().join(",");
    let cores = cores_of(
        &BrokerConfig::load(Overrides::default())
            .map_err(one_line)?
            .0,
    )?;
    let (replicas, in_sync) = (count.min(3), count.min(2));
    let nodes = ports.iter().zip(1..).zip(cores.iter().cycle());
    let texts = nodes.map(|(([client, controller, internal, admin], id), core)| format!(
r#"node.id = {id}
process.roles = "broker,controller"
listeners = "PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller},INTERNAL://127.0.0.1:{internal}"
listener.security.protocol.map = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT"
controller.listener.names = "CONTROLLER"
inter.broker.listener.name = "INTERNAL"
controller.quorum.voters = "{voters}"
default.replication.factor = {replicas}
min.insync.replicas = {in_sync}
ringmain.admin.listener = "127.0.0.1:{admin}"
ringmain.cores = "{core}"
ringmain.commit.log.bytes = 67108864
"#));
    Ok(texts.collect())
}

/// Returns each node's client, controller, inter-broker and admin port, all currently free.
fn choose_ports(first: u16, count: u16) -> Result<Vec<[u16; 4]>, Failure> {
    let mut ports = vec![[0; 4]; count.into()];
    // Keep the sockets bound until the end, so that no port is assigned twice.
    let mut sockets = Vec::new();
    for (of_node, node) in ports.iter_mut().zip(0..) {
        for (port, nth) in of_node.iter_mut().zip(0..) {
            let offset = if first == 0 {
                0
            } else {
                node * PORT_STEP + nth
            };
            let wanted = first.checked_add(offset).ok_or_else(|| {
                Failure::usage(format!(
                    "--port {first} needs ports above 65535; choose a lower one"
                ))
            })?;
            *port = hold_port(wanted, &mut sockets)?;
        }
    }
    Ok(ports)
}

/// Gives a port to each node that has no registry yet.
fn add_registries(dir: &Path, texts: &mut [String], picks_free: bool) -> Result<(), Failure> {
    let (all, mut sockets) = (texts.concat(), Vec::new());
    for (text, id) in texts.iter_mut().zip(1..) {
        let config = parse(&file_path(dir, id), text)?;
        if config.schema_registry.listen.is_some() {
            continue;
        }
        let wanted = config.listen.port.checked_add(REGISTRY_PORT_OFFSET);
        let mut port = hold_port(wanted.filter(|_| !picks_free).unwrap_or(0), &mut sockets)?;
        // The nodes' other ports are also unbound now, so avoid picking one of them.
        while all.contains(&format!(":{port}")) {
            port = hold_port(0, &mut sockets)?;
        }
        set(text, schema_registry::LISTEN, &format!("127.0.0.1:{port}"));
    }
    Ok(())
}

/// Binds `wanted`, or a free port for 0.
fn hold_port(wanted: u16, sockets: &mut Vec<TcpListener>) -> Result<u16, Failure> {
    let taken = |error: io::Error| {
        Failure::run(format!(
            "cannot listen on 127.0.0.1:{wanted}: {error}; choose another --port, or 0 for free ones"
        ))
    };
    let socket = TcpListener::bind(("127.0.0.1", wanted)).map_err(taken)?;
    let port = socket.local_addr().map_err(taken)?.port();
    sockets.push(socket);
    Ok(port)
}

/// Replaces the key's line or adds one; other lines stay as they were edited.
fn set(text: &mut String, key: &str, value: &str) {
    // A list of cores may have commas, which a bare key cannot.
    let key = key.replace(',', "_");
    let line = format!("{key} = {}", serde_json::Value::from(value));
    let mut lines: Vec<&str> = text.lines().collect();
    let has_key = |line: &&str| {
        line.split_once('=')
            .is_some_and(|(name, _)| name.trim() == key)
    };
    match lines.iter().position(has_key) {
        Some(index) => lines[index] = &line,
        None => lines.push(&line),
    }
    *text = lines.join("\n") + "\n";
}

fn parse(path: &Path, text: &str) -> Result<BrokerConfig, Failure> {
    let loaded = BrokerConfig::from_texts(&[(path, text)], Overrides::default());
    Ok(loaded.map_err(one_line)?.0)
}

fn file_path(dir: &Path, id: usize) -> PathBuf {
    dir.join(format!("node-{id}.toml"))
}

fn unusable(path: &Path, reason: impl std::fmt::Display) -> Failure {
    Failure::run(format!(
        "cannot use {}: {reason}; choose another directory with --data-dir",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(dir: &Path, nodes: Option<u16>, setting: &str) -> DevArgs {
        let set = vec![super::super::parse_pair(setting).unwrap()];
        DevArgs {
            nodes,
            data_dir: dir.to_owned(),
            port: Some(0),
            cores: None,
            schema_registry: false,
            set,
        }
    }

    #[test]
    fn a_later_run_keeps_ports_and_settings() {
        let dir = tempfile::tempdir().unwrap();
        let first = prepare(&args(dir.path(), Some(5), "num.partitions=6")).unwrap();
        fs::create_dir(&first[1].config.data_dir).unwrap();
        fs::write(first[1].config.data_dir.join(IDENTITY_FILE_NAME), "").unwrap();
        let second = prepare(&args(dir.path(), None, "default.replication.factor=5")).unwrap();
        let config = &second[4].config;
        assert_eq!(config.cluster, first[4].config.cluster);
        assert_eq!(
            (config.num_partitions, config.default_replication_factor),
            (6, 5)
        );
        let refusal = prepare(&args(dir.path(), Some(3), "num.partitions=6")).err();
        assert!(
            format!("{refusal:?}").contains("with --nodes 5"),
            "{refusal:?}"
        );
    }

    #[test]
    fn a_bad_setting_writes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        for setting in ["node.id=7", "num.partition=1", "num.partitions=x"] {
            let refusal = prepare(&args(dir.path(), None, setting)).err();
            assert!(
                matches!(refusal, Some(Failure::Message { code: 2, .. })),
                "{setting}"
            );
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
