//! Random runs with an operator who takes a file away for one or two starts, or restores a backup. Nothing may be lost.

use std::path::{Path, PathBuf};

use futures_lite::future::block_on;

use super::broker::{Broker, DATA_DIR};
use super::clients::Load;
use super::disks::FIRST;
use super::plan::{Cleanup, Plan};
use super::seeds::run_seeds;
use super::world::{Cluster, Stop, World};
use ringmain_base::NodeId;
use ringmain_base::testing::sized;
use ringmain_cluster::store::MetadataFiles;
use ringmain_cluster::store::files::publish_file;
use ringmain_cluster::store::sim::SimFiles;
use ringmain_io::disk::Disk;
use ringmain_io::sim_disk::SimDisk;

/// Three nodes with one disk. Each partition is on the first `replicas` of them.
pub fn start(seed: u64, replicas: i32) -> Cluster {
    let mut plan = Plan {
        node_count: 3,
        disk_count: 1,
        min_in_sync: replicas.min(2) as usize,
        allows_unclean_election: false,
        flush_messages: 1,
        ..Plan::random(seed)
    };
    // The controller would add replicas to the internal topics.
    (plan.topics).retain(|it| replicas > 1 || it.cleanup != Cleanup::Internal);
    for topic in &mut plan.topics {
        topic.replicas = (1..=replicas).map(NodeId).collect();
    }
    Cluster::start(plan)
}

impl World {
    pub fn stop_cleanly(&self, node: NodeId) {
        self.run_until("the node has stopped", || {
            self.on_broker(node, 0, Broker::shut_down);
            self.broker(node).is_none()
        });
    }

    /// The files and folders whose absence `docs/durability.md` describes, each with its kind.
    pub fn needed_files(&self, disk: &SimDisk) -> Vec<(&'static str, PathBuf)> {
        let folders: Vec<_> = self.keys().into_iter().map(|it| self.folder(it)).collect();
        let (list, mut found) = (
            |dir: &Path| block_on(disk.list_dir(dir)).unwrap(),
            Vec::new(),
        );
        for folder in list(Path::new(DATA_DIR)) {
            let (dir, is_replica) = (Path::new(DATA_DIR).join(&folder), folders.contains(&folder));
            found.extend(is_replica.then(|| ("absent folder", dir.clone())));
            for name in list(&dir) {
                let kind = match name.rsplit('.').next() {
                    Some("log") if is_replica => "absent segment",
                    Some("backlog") if is_replica => "absent backlog marker",
                    Some("log") if folder.starts_with("core-") => "absent commit file",
                    _ if folder == "backlog" => "absent backlog file",
                    _ => continue,
                };
                found.push((kind, dir.join(name)));
            }
        }
        found
    }
}

/// Renames within one folder.
fn rename(disk: &SimDisk, from: &Path, to: &Path) {
    block_on(disk.rename(from, to)).unwrap();
    block_on(disk.sync_dir(from.parent().unwrap())).unwrap();
}

/// No peer can repair the node's replicas.
fn start_without_a_file(seed: u64) -> Cluster {
    let (cluster, node) = (start(seed, 1), NodeId(1));
    let load = Load::start(&cluster);
    cluster.run_for(2_000 + cluster.below(5_000));
    let stop = || match cluster.percent(30) {
        true => cluster.stop_cleanly(node),
        false => cluster.stop_node(node, cluster.any_stop()),
    };
    stop();
    let files = cluster.needed_files(&cluster.disk(node, FIRST));
    let (kind, path) = &files[cluster.below(files.len() as u64) as usize];
    let hidden = path.with_file_name("hidden");
    cluster.trace.count(node, kind);
    cluster.trace.log(node, format_args!("{}", path.display()));
    rename(&cluster.disk(node, FIRST), path, &hidden);
    cluster.machine(node).lacks_file.set(true);
    for _ in 0..=seed % 2 {
        cluster.start_node(node);
        cluster.run_for(cluster.pick(&[50, 500, 4_000]));
        stop();
    }
    // A start with fewer cores removes the folders of the others, and recovery makes a segment anew if the commit log has all of it.
    let names = block_on(cluster.disk(node, FIRST).list_dir(path.parent().unwrap()));
    if names.is_ok_and(|names| {
        let has = |path: &Path| names.iter().any(|name| path.ends_with(name));
        has(&hidden) && !has(path)
    }) {
        rename(&cluster.disk(node, FIRST), &hidden, path);
    }
    cluster.machine(node).lacks_file.set(false);
    cluster.heal();
    load.finish();
    cluster.check_convergence();
    cluster
}

#[test]
#[ignore = "gate"]
fn absent_file_seeds_lose_nothing() {
    let expected = [
        "absent folder",
        "absent segment",
        "absent commit file",
        "offline replica",
        "exit",
    ];
    run_seeds(
        "absent_file_seeds",
        sized(4, 30),
        &expected,
        start_without_a_file,
    );
}

/// Copies a stopped node. The returned closure restores the copy.
fn back_up(world: &World, node: NodeId) -> impl FnOnce() {
    let (machine, disk) = (world.machine(node), world.disk(node, FIRST));
    let [copy, original] = [(); 2].map(|()| disk.kill(world.next_seed()));
    machine.disks.replace(vec![original]);
    let (files, metadata) = (machine.metadata.borrow(), SimFiles::new(world.next_seed()));
    for dir in [DATA_DIR.into(), Path::new(DATA_DIR).join("metadata")] {
        metadata.create_dir_all(&dir).unwrap();
        for path in files.list_dir(&dir).unwrap().iter().map(|it| dir.join(it)) {
            publish_file(&metadata, &path, &files.read(&path).unwrap()).unwrap();
        }
    }
    let clean_stop = machine.clean_stop.get();
    move || {
        world.stop_node(node, Stop::Kill);
        world.trace.count(node, "restored backup");
        machine.disks.replace(vec![copy]);
        machine.metadata.replace(metadata);
        machine.clean_stop.set(clean_stop);
        machine.is_restored.set(true);
        machine.destroyed.borrow_mut().extend(world.keys());
    }
}

/// One node at a time is copied, as `docs/backup.md` describes. The last copy has all records.
fn restore_a_rolling_backup(seed: u64) -> Cluster {
    let cluster = start(seed, 3);
    let load = Load::start(&cluster);
    let mut nodes = [1, 2, 3].map(NodeId);
    nodes.sort_by_cached_key(|_| cluster.next_seed());
    let [older @ .., last] = nodes;
    let copies = older.map(|node| {
        cluster.run_for(cluster.below(3_000));
        cluster.stop_cleanly(node);
        let copy = back_up(&cluster, node);
        cluster.heal();
        copy
    });
    load.finish();
    // Until the groups' sessions have expired, their coordinator writes.
    cluster.run_for(5_000);
    cluster.check_convergence();
    cluster.stop_cleanly(last);
    copies.into_iter().for_each(|restore| restore());
    cluster.start_node(last);
    cluster.run_for(1_000);
    cluster.heal();
    cluster.check_convergence();
    cluster
}

#[test]
#[ignore = "gate"]
fn backup_seeds_lose_nothing() {
    let expected = ["restored backup"];
    run_seeds(
        "backup_seeds",
        sized(3, 10),
        &expected,
        restore_a_rolling_backup,
    );
}
