//! Automatic repair and balancing between nodes and disks: runs the [`Balancer`] while this node is the controller, and
//! measures a broker's load for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::sleep;

use super::quorum_thread::QuorumLink;
use ringmain_base::PartitionKey;
use ringmain_base::log::info;
use ringmain_base::time::monotonic_now;
use ringmain_cluster::balancing::Balancer;
use ringmain_cluster::balancing::reports::{CopyReport, LoadReport, ReplicaLoad, Reporter};
use ringmain_cluster::plane::Event;
use ringmain_cluster::planner::{FileSystems, relieve_within};
use ringmain_cluster::{ControlHandle, MetadataImage};
use ringmain_config::rebalance::{Mode, RebalanceConfig};
use ringmain_io::tasks::{spawn, spawn_blocking};
use ringmain_placement::log_dirs::copies::{self, Reading};
use ringmain_placement::log_dirs::{DirIndex, LogDirs};
use ringmain_status::AdminState;

/// After a plan, the balancer rests this many times as long, which bounds its share of a core.
const REST_FACTOR: u32 = 4;

pub fn start_balancer(state: AdminState, control: ControlHandle) {
    spawn(async { _ = run_balancer(state, control).await });
}

async fn run_balancer(state: AdminState, control: ControlHandle) -> Option<()> {
    let mut balancer = Balancer::default();
    loop {
        let config = state.rebalance_config();
        let Ok(Some(seen)) = control.observe_load().await else {
            sleep(config.interval()).await;
            continue;
        };
        let started = monotonic_now();
        let deciding = spawn_blocking(move || (balancer.decide(&seen, &config), balancer));
        let round;
        (round, balancer) = deciding.await.ok()?;
        let rest = monotonic_now().saturating_sub(started) * REST_FACTOR;
        if let Some(round) = round {
            // The next round starts from the image, whatever the outcome.
            let _ = control.balance(round).await;
        }
        sleep(balancer.pause(&config).max(rest)).await;
    }
}

/// Measures a broker's disks and replicas.
pub struct LoadMonitor {
    pub state: AdminState,
    pub quorum: QuorumLink,
    pub dirs: Arc<LogDirs>,
}

impl LoadMonitor {
    pub fn start(self) {
        let this = Arc::new(self);
        let other = Arc::clone(&this);
        spawn(async { _ = this.run().await });
        spawn(async { _ = other.run_copy_meters().await });
    }

    /// Reads the replicas once a second while partitions are being reassigned.
    async fn run_copy_meters(self: Arc<Self>) -> Option<()> {
        loop {
            let changed = self.state.changed();
            if self.state.image().reassignments().next().is_none() {
                self.dirs.copies.record(&[], monotonic_now());
                changed.await;
                continue;
            }
            let this = Arc::clone(&self);
            spawn_blocking(move || this.read_copies()).await.ok()?;
            sleep(copies::INTERVAL).await;
        }
    }

    fn read_copies(&self) {
        let (image, node) = (self.state.image(), self.state.node_id());
        let is_paused = self.state.rebalance_config().is_paused;
        let readings = image.reassignments().filter_map(|(key, running)| {
            let partition = image.partition(key)?.1;
            let reading = Reading {
                key,
                leader: partition.leader,
                is_paused: is_paused && running.automatic.is_some(),
                position: None,
                is_damaged: false,
            };
            partition.replicas.contains(&node).then_some((key, reading))
        });
        let mut readings: BTreeMap<_, _> = readings.collect();
        for shard in self.state.metrics().shards() {
            let snapshot = shard.snapshots().latest();
            for (key, reading) in &mut readings {
                if let Some(replica) = snapshot.partitions.get(*key) {
                    let received = replica.traffic.in_bytes + replica.traffic.replication_in_bytes;
                    reading.position = reading.position.max(Some((replica.end_offset, received)));
                    reading.is_damaged |= !replica.gaps.is_empty() || replica.damaged.is_some();
                }
            }
        }
        let readings = Vec::from_iter(readings.into_values());
        self.dirs.copies.record(&readings, monotonic_now());
    }

    async fn run(self: Arc<Self>) -> Option<()> {
        let mut reporter = Reporter::default();
        loop {
            let this = Arc::clone(&self);
            let measuring = spawn_blocking(move || (this.measure(&mut reporter), reporter));
            let report;
            (report, reporter) = measuring.await.ok()?;
            if let Some(report) = report {
                self.quorum.send(Event::Load(report)).await;
            }
            let interval = self.state.rebalance_config().interval();
            sleep(interval).await;
        }
    }

    fn measure(&self, reporter: &mut Reporter) -> Option<LoadReport> {
        let (config, image, now) = (self.state.config()?, self.state.image(), monotonic_now());
        let may_move = image.balancing_mode() != Mode::Off && !config.rebalance.is_paused;
        if !may_move {
            self.dirs.moves.cancel_automatic();
        }
        let file_systems = self.dirs.file_systems(&config);
        if !reporter.is_due(now, &file_systems.dirs, &config.rebalance) {
            return None;
        }
        let is_moving = || !self.dirs.moves.all().is_empty();
        // In this order, a replica that leaves a directory meanwhile is seen there, as moving or as released.
        let measured = LoadReport {
            replicas: self.replicas(&file_systems)?,
            has_disk_moves: is_moving(),
            dirs: self.dirs.file_systems(&config).dirs,
            copies: CopyReport {
                throttle: config.throttles.reassignment,
                replicas: (image.automatic_moves())
                    .map(|it| (it.0, self.dirs.copies.activity(it.0)))
                    .collect(),
            },
        };
        let mut report = reporter.report(now, measured);
        if may_move && !report.has_disk_moves {
            self.relieve_disks((&report, &file_systems), &image, &config.rebalance);
        }
        report.has_disk_moves |= is_moving();
        Some(report)
    }

    /// `None` until every core has measured its replicas.
    fn replicas(&self, file_systems: &FileSystems) -> Option<Vec<ReplicaLoad>> {
        let (homes, mut replicas) = (self.dirs.homes(), Vec::new());
        for shard in self.state.metrics().shards() {
            let snapshot = shard.snapshots().latest();
            snapshot.taken_at?;
            replicas.extend(snapshot.partitions.into_iter().filter_map(|it| {
                let key = PartitionKey {
                    topic_id: it.topic_id,
                    partition: it.partition,
                };
                Some(ReplicaLoad {
                    key,
                    dir: file_systems.first_dir(homes.dir_of(key)?.0.into()) as u16,
                    size_bytes: it.size_bytes,
                    written: it.traffic.in_bytes + it.traffic.replication_in_bytes,
                    read: it.traffic.out_bytes,
                })
            }));
        }
        Some(replicas)
    }

    /// Leaves a replica whose disk move has failed to the controller.
    fn relieve_disks(
        &self,
        (report, file_systems): (&LoadReport, &FileSystems),
        image: &MetadataImage,
        config: &RebalanceConfig,
    ) {
        let failures = self.dirs.moves.failures();
        let movable = report.replicas.iter().filter_map(|it| {
            let topic = image.topic_by_id(it.key.topic_id)?;
            (image.allows_automatic_moves(topic)
                && !failures.contains_key(&it.key)
                && image.reassignment(it.key).is_none())
            .then_some((topic, it))
        });
        let movable: Vec<_> = movable.collect();
        let sizes = Vec::from_iter(movable.iter().map(|(_, it)| (it.dir.into(), it.size_bytes)));
        for (index, to) in relieve_within(&report.dirs, &sizes, config.disk) {
            let open = file_systems.open_dirs(to);
            let Some(&to) = open.get(index % open.len().max(1)) else {
                continue;
            };
            let ((topic, replica), to) = (movable[index], DirIndex(to as u16));
            info!(
                topic = &*topic.name,
                partition = replica.key.partition,
                to = %self.dirs.get(to).path.display(),
                "moving a replica off a nearly full disk"
            );
            let current = || self.dirs.homes().dir_of(replica.key);
            (self.dirs.moves).request(topic, replica.key.partition, to, image.version(), current);
            // The copy must outrun the producers that fill the disk.
            let beside = report.replicas.iter().filter(|it| it.dir == replica.dir);
            let rate = beside
                .map(|it| it.written)
                .fold(config.rate, u64::saturating_add);
            self.dirs.moves.mark_automatic(replica.key, rate);
        }
    }
}
