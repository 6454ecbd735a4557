//! The faults of a random run. To add a fault, write a method and list it in [`FAULTS`].

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::block_on;

use super::broker::Broker;
use super::network::Kind;
use super::requests::{Acks, Request};
use super::settings::SESSION_TIMEOUT;
use super::wire::Client;
use super::world::{CLIENTS, Stop, World};
use ringmain_base::NodeId;
use ringmain_cluster::store::sim::Faults;
use ringmain_io::disk::Disk;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_storage::partition_files::LEADER_EPOCH_CHECKPOINT;

/// Takes a partition and a node, which is usually the partition's leader.
type Fault = fn(&mut Injector, PartitionKey, NodeId);
type Repair = Box<dyn FnOnce(&Rc<World>)>;

const FAULTS: &[Fault] = &[
    Injector::crash,
    Injector::crash_with_unflushed_records,
    Injector::crash_in_disk_operation,
    Injector::crash_all,
    Injector::shut_down,
    Injector::pause,
    Injector::stall_disk,
    Injector::delay_images,
    Injector::degrade_network,
    Injector::cut_links,
    Injector::hold_link,
    Injector::change_voters,
    Injector::move_replicas,
    Injector::move_replicas,
    Injector::move_connections,
    Injector::change_settings,
    Injector::slow_core,
    Injector::recreate_topic,
    Injector::add_partition,
    Injector::reassign,
    Injector::reassign,
    Injector::destroy_data,
    Injector::fill_disk,
    Injector::exhaust_disk,
    Injector::damage_derived_file,
];

/// Additional faults for nodes with two disks.
const DISK_FAULTS: &[Fault] = &[
    Injector::fail_disk,
    Injector::move_between_disks,
    Injector::disturb_handover,
];

pub struct Injector {
    world: Rc<World>,
    /// Actions that end faults, with their scheduled times.
    repairs: Vec<(u64, Repair)>,
    has_destroyed_data: bool,
    has_failed_disk: bool,
}

impl Injector {
    /// Injects faults for `duration_ms`, and then ends them all. Each run has its own mix of faults.
    pub fn run(world: &Rc<World>, duration_ms: u64) {
        let mut injector = Self {
            world: Rc::clone(world),
            repairs: Vec::new(),
            has_destroyed_data: false,
            has_failed_disk: false,
        };
        let mix: Vec<Fault> = (0..3 + world.below(10))
            .map(|_| world.pick(FAULTS))
            // It has many variants, and occurs only once per run.
            .chain([Self::destroy_data as Fault])
            .chain(DISK_FAULTS.repeat(2 * usize::from(world.plan.disk_count - 1)))
            .chain(
                world
                    .plan
                    .allows_unclean_election
                    .then_some(Self::crash_last_in_sync as Fault),
            )
            .collect();
        let (fault_percent, restart_percent) = (world.pick(&[5, 10, 20]), world.pick(&[4, 10, 40]));
        let end_ms = world.clock.now_ms() + duration_ms;
        while world.clock.now_ms() < end_ms {
            world.run_for(world.below(200));
            injector.repair_until(world.clock.now_ms());
            world
                .plan
                .nodes()
                .filter(|_| world.percent(restart_percent))
                .for_each(|node| world.start_node(node));
            if world.percent(fault_percent) {
                let key = world.pick(&world.keys());
                let leader = Some(world.partition(key).leader)
                    .filter(|leader| leader.0 > 0 && world.percent(40));
                let node = leader.unwrap_or_else(|| injector.world.any_node());
                world.pick(&mix)(&mut injector, key, node);
            }
        }
        injector.repair_until(u64::MAX);
        world.heal();
    }

    fn repair_until(&mut self, now_ms: u64) {
        for (_, repair) in self.repairs.extract_if(.., |(due_ms, _)| *due_ms <= now_ms) {
            repair(&self.world);
        }
    }

    fn later(&mut self, repair: impl FnOnce(&Rc<World>) + 'static) {
        let world = &self.world;
        self.repairs.push((
            world.clock.now_ms() + world.below(world.pick(&[500, 2_500, 5_000])),
            Box::new(repair),
        ));
    }

    /// Starts writes, so that some are in flight during the fault.
    fn write_burst(&self, key: PartitionKey) {
        let world = &self.world;
        for _ in 0..=world.below(2) {
            let leader = world.partition(key).leader;
            if world.is_internal(key) || leader.0 <= 0 {
                return;
            }
            let request =
                Request::Produce(world.random_batch(), world.pick(&[Acks::Leader, Acks::All]));
            world.send_request(leader, key, request);
            world.run_for(world.below(10 + world.plan.flush_ms_max));
        }
    }

    fn crash(&mut self, key: PartitionKey, node: NodeId) {
        self.write_burst(key);
        self.world.stop_node(node, self.world.any_stop());
    }

    fn crash_with_unflushed_records(&mut self, key: PartitionKey, node: NodeId) {
        self.world.stall_disk(node, true);
        self.crash(key, node);
    }

    /// Leads to an unclean election, which other faults rarely do.
    fn crash_last_in_sync(&mut self, key: PartitionKey, _: NodeId) {
        let world = Rc::clone(&self.world);
        let leader = world.partition(key).leader;
        if leader.0 <= 0 {
            return;
        }
        let links = || world.plan.nodes().map(|it| (leader, it, Kind::Response));
        links().for_each(|link| world.hold(link));
        self.write_burst(key);
        world.run_for(2 * world.plan.replica_lag_ms_max);
        world.stop_node(leader, world.any_stop());
        links().for_each(|link| world.drop_held(link));
        world.run_for(2 * SESSION_TIMEOUT.as_millis() as u64);
    }

    /// Causes crashes during recoveries and truncations.
    fn crash_in_disk_operation(&mut self, _: PartitionKey, node: NodeId) {
        let (world, machine) = (&self.world, self.world.machine(node));
        world.start_node(node);
        if world.percent(70) {
            let disk = world.disk(node, world.any_dir());
            disk.crash_at(disk.operations() + 1 + world.below(120));
        } else {
            machine.metadata.borrow().set_faults(Faults {
                crash_at: Some(1 + world.below(12)),
                ..Faults::default()
            });
        }
    }

    fn crash_all(&mut self, key: PartitionKey, _: NodeId) {
        self.write_burst(key);
        let (world, stop) = (&self.world, self.world.any_stop());
        if stop == Stop::PowerLoss {
            world.trace.count(CLIENTS, "power loss of all nodes");
        }
        world
            .plan
            .nodes()
            .for_each(|node| world.stop_node(node, stop));
        world
            .plan
            .nodes()
            .filter(|_| world.percent(70))
            .for_each(|node| world.start_node(node));
    }

    fn shut_down(&mut self, key: PartitionKey, node: NodeId) {
        self.world.on_broker(node, 0, Broker::shut_down);
        self.write_burst(key);
    }

    fn pause(&mut self, key: PartitionKey, node: NodeId) {
        self.write_burst(key);
        if let Some(process) = self.world.process(node) {
            self.world.trace.count(node, "pause");
            process.pause();
            self.later(move |_| process.resume());
        }
    }

    fn stall_disk(&mut self, _: PartitionKey, node: NodeId) {
        self.world.stall_disk(node, true);
        self.later(move |world| world.stall_disk(node, false));
    }

    fn delay_images(&mut self, _: PartitionKey, node: NodeId) {
        self.world.delay_images(node, true);
        self.later(move |world| world.delay_images(node, false));
    }

    fn degrade_network(&mut self, _: PartitionKey, _: NodeId) {
        self.world.network.borrow_mut().fault_percent = self.world.pick(&[2, 5, 15]);
        self.later(|world| world.network.borrow_mut().fault_percent = 0);
    }

    /// Cuts the network to one peer or all, in one direction or both, on one listener or both.
    fn cut_links(&mut self, _: PartitionKey, node: NodeId) {
        let world = &self.world;
        let peers = if world.percent(60) {
            world.plan.nodes().collect()
        } else {
            vec![self.world.any_node()]
        };
        let kinds = world.pick::<&[Kind]>(&[
            &[Kind::Control],
            &[Kind::Request, Kind::Response],
            &[Kind::Control, Kind::Request, Kind::Response],
        ]);
        let (outbound, inbound) = world.pick(&[(true, false), (false, true), (true, true)]);
        let mut links = Vec::new();
        for peer in peers.into_iter().filter(|peer| *peer != node) {
            for &kind in kinds {
                links.extend(outbound.then_some((node, peer, kind)));
                links.extend(inbound.then_some((peer, node, kind)));
            }
        }
        world.trace.count(
            node,
            if outbound == inbound {
                "cut"
            } else {
                "one-way cut"
            },
        );
        world.network.borrow_mut().cut.extend(&links);
        self.later(move |world| {
            world
                .network
                .borrow_mut()
                .cut
                .retain(|link| !links.contains(link))
        });
    }

    /// If a disk may be lost, the last three nodes stay voters.
    fn change_voters(&mut self, key: PartitionKey, _: NodeId) {
        let world = Rc::clone(&self.world);
        for _ in 0..=world.below(3) {
            let node = self.world.any_node();
            if world.plan.min_in_sync < 2 || node.0 <= world.plan.node_count - 3 {
                let at = self.world.any_node();
                world.on_broker(at, 0, move |broker| broker.set_voter(node, false));
                self.later(move |world| {
                    world.on_broker(at, 0, move |broker| broker.set_voter(node, true))
                });
            }
        }
        if world.percent(40) {
            world.run_for(world.below(150));
            self.crash(key, self.world.any_node());
        }
    }

    fn hold_link(&mut self, _: PartitionKey, node: NodeId) {
        let peer = self.world.any_node();
        let link = self.world.pick(&[
            (node, node, Kind::IsrChanges),
            (peer, node, Kind::Request),
            (node, peer, Kind::Response),
            (node, peer, Kind::Control),
            (node, CLIENTS, Kind::Response),
        ]);
        self.world.hold(link);
        self.later(move |world| world.release(link));
    }

    fn move_replicas(&mut self, key: PartitionKey, node: NodeId) {
        for node in self.world.plan.nodes() {
            self.world
                .on_broker(node, self.world.below(50), move |broker| {
                    broker.spawn(async move |broker| {
                        broker.move_replica(key).await.unwrap_or_default()
                    });
                });
        }
        self.write_burst(key);
        if self.world.percent(30) {
            self.world.run_for(self.world.below(200));
            self.crash(key, node);
        }
    }

    /// Connections that open while cores are packed move at the next change.
    fn move_connections(&mut self, _: PartitionKey, _: NodeId) {
        for (node, delay_ms) in self
            .world
            .plan
            .nodes()
            .flat_map(|it| [(it, 0), (it, 700), (it, 1_400)])
        {
            self.world.on_broker(node, delay_ms, |it| {
                it.spawn(async |it| _ = it.move_connections().await)
            });
        }
    }

    /// Sets or deletes a setting of the topic, or a default of all brokers.
    fn change_settings(&mut self, key: PartitionKey, node: NodeId) {
        let world = Rc::clone(&self.world);
        let (is_of_topic, name, value) = world.pick(&[
            (true, "compression.type", "lz4"),
            (true, "compression.type", "zstd"),
            (true, "leader.replication.throttled.replicas", "*"),
            (true, "follower.replication.throttled.replicas", "*"),
            (false, "leader.replication.throttled.rate", "20000"),
            (false, "follower.replication.throttled.rate", "20000"),
            (false, "message.max.bytes", "500000"),
            (false, "max.connections", "500"),
        ]);
        let value = (!world.percent(30)).then_some(value);
        let topic = is_of_topic.then(|| world.topic_name(key));
        self.world.clients.spawn(async move {
            let mut client = Client::new(&world);
            let changed = client.change_setting(node, topic.as_deref(), name, value);
            if changed.await.is_ok() {
                world.trace.count(node, "changed setting");
            }
        });
    }

    /// Delays one core, so that moves time out and the other cores get images first.
    fn slow_core(&mut self, key: PartitionKey, node: NodeId) {
        let world = &self.world;
        let cores = world
            .process(node)
            .map_or(Vec::new(), |it| it.spawned_executors());
        if let Some(core) = cores
            .get(world.below(cores.len().max(1) as u64) as usize)
            .cloned()
        {
            world.trace.count(node, "slow core");
            core.set_latency(Duration::from_millis(world.pick(&[20, 200, 2_000])));
            self.later(move |_| core.set_latency(None));
            self.move_replicas(key, node);
        }
    }

    fn recreate_topic(&mut self, key: PartitionKey, node: NodeId) {
        self.world.recreate_topic(self.world.any_node());
        if self.world.percent(50) {
            self.move_replicas(key, node);
        }
    }

    fn add_partition(&mut self, _: PartitionKey, node: NodeId) {
        self.world.add_partition(node);
    }

    /// During a disk move, stalls the disks, or makes the write of the map fail or have an unknown outcome.
    fn disturb_handover(&mut self, key: PartitionKey, node: NodeId) {
        let world = Rc::clone(&self.world);
        world.on_broker(node, 0, move |it| it.request_disk_move(key));
        world.run_for(world.below(150));
        if world.percent(50) {
            return self.stall_disk(key, node);
        }
        let is_full = world.percent(50);
        world.record_injected_fault(node, "unwritable map");
        world.machine(node).map_files.borrow().set_faults(Faults {
            is_full,
            fails_dir_syncs: !is_full,
            ..Faults::default()
        });
        self.later(move |world| {
            world
                .machine(node)
                .map_files
                .borrow()
                .set_faults(Faults::default())
        });
    }

    fn move_between_disks(&mut self, key: PartitionKey, node: NodeId) {
        for node in self.world.plan.nodes() {
            self.world
                .on_broker(node, self.world.below(50), move |broker| {
                    broker.request_disk_move(key)
                });
        }
        self.write_burst(key);
        if self.world.percent(20) {
            self.world.run_for(self.world.below(200));
            self.crash(key, node);
        }
    }

    /// The disk comes back with a restart, or is forgotten, which destroys data. Its replicas are not eligible until they
    /// have caught up, so a run has either this or [`Self::destroy_data`].
    fn fail_disk(&mut self, key: PartitionKey, node: NodeId) {
        if self.has_destroyed_data && !self.has_failed_disk {
            return;
        }
        self.has_failed_disk = true;
        self.write_burst(key);
        let world = Rc::clone(&self.world);
        world.on_broker(node, 0, Broker::fail_second_disk);
        match world.below(3) {
            0 if !std::mem::replace(&mut self.has_destroyed_data, true) => {
                world.on_broker(node, 1, |it| it.spawn(Broker::forget_second_disk));
            }
            1 => {
                world.machine(node).is_second_disk_unmounted.set(true);
                self.crash(key, node);
            }
            _ => {}
        }
        self.later(move |world| world.restart_with_both_disks(node));
    }

    fn reassign(&mut self, key: PartitionKey, node: NodeId) {
        self.world.reassign_randomly(node, key);
    }

    /// Occurs once per run, and only if every committed record has a second copy. Durability is not guaranteed beyond
    /// that.
    fn destroy_data(&mut self, key: PartitionKey, node: NodeId) {
        let world = Rc::clone(&self.world);
        let image = world.image();
        // A partition that is created while its other nodes are down or full has one complete replica. With its first
        // commit it has a second, which the controller must not forget.
        let has_only_copy = world.keys().into_iter().any(|key| {
            let isr = image.partition(key).into_iter().flat_map(|(_, it)| &it.isr);
            let eligible = image
                .replica_states(key)
                .into_iter()
                .flat_map(|it| &it.eligible);
            isr.chain(eligible).eq([&node]) && world.history(key).committed.is_empty()
        });
        if world.plan.min_in_sync < 2
            || has_only_copy
            || self.has_failed_disk
            || std::mem::replace(&mut self.has_destroyed_data, true)
        {
            return;
        }
        if world.percent(30) {
            return world.damage_segment(node, key);
        }
        self.crash(key, node);
        match world.below(6) {
            0 => world.damage_commit_log(node),
            1 => world.damage_metadata(node),
            2 => world.damage_folder(node, key),
            // Before that, a start cannot tell a removed folder from one that was never durable.
            _ if !world.is_checkpointed(node, key) => world.wipe(node),
            _ => world.remove_folder(node, key),
        }
    }

    fn fill_disk(&mut self, _: PartitionKey, node: NodeId) {
        self.world.fill_disk(node, true);
        self.later(move |world| world.fill_disk(node, false));
    }

    fn exhaust_disk(&mut self, key: PartitionKey, node: NodeId) {
        self.world.exhaust_disk(node, true);
        self.write_burst(key);
        self.later(move |world| world.exhaust_disk(node, false));
    }

    /// Derived files can be rebuilt from the segments, so nothing may be lost.
    fn damage_derived_file(&mut self, key: PartitionKey, node: NodeId) {
        self.crash(key, node);
        let world = &self.world;
        let (disk, dir) = world.locate(node, key);
        let suffix = world.pick(&[LEADER_EPOCH_CHECKPOINT, ".snapshot", "index"]);
        let names = block_on(disk.list_dir(&dir)).unwrap_or_default();
        if let Some(name) = names.iter().rfind(|name| name.ends_with(suffix)) {
            world.trace.count(node, "damaged derived file");
            world.history(key).has_damaged_epochs |= suffix == LEADER_EPOCH_CHECKPOINT;
            world
                .trace
                .log(node, format_args!("damaged {name} in {}", dir.display()));
            disk.damage(&dir.join(name), 0, &[0xff; 7]).unwrap();
        }
    }
}
