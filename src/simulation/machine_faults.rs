//! Faults of one machine, which random runs and scenarios share, and the end of all faults.

use super::world::{CLIENTS, Stop, World};
use futures_lite::future::block_on;
use ringmain_base::NodeId;
use ringmain_cluster::store::sim::{Faults, SimFiles};
use ringmain_io::disk::Disk;
use ringmain_io::sim_disk::SimDisk;
use ringmain_storage::log_manager::PartitionKey;
use std::rc::Rc;

impl World {
    /// Ends all faults, and waits until every node is back.
    pub fn heal(self: &Rc<Self>) {
        self.trace.log(CLIENTS, format_args!("the faults end"));
        self.heal_network();
        for node in self.plan.nodes() {
            (self.machine(node).disks.borrow().iter()).for_each(|it| it.crash_at(u64::MAX));
            self.machine(node)
                .metadata
                .borrow()
                .set_faults(Faults::default());
            self.stall_disk(node, false);
            self.delay_images(node, false);
        }
        // A process that was paused may have a shutdown pending.
        self.run_for(1);
        for node in self.plan.nodes() {
            self.restart_with_both_disks(node);
        }
        self.run_until("all nodes are active", || {
            self.plan.nodes().for_each(|node| self.start_node(node));
            self.are_all_active()
        });
    }

    pub fn stall_disk(&self, node: NodeId, is_stalled: bool) {
        self.trace
            .log(node, format_args!("disk stalled: {is_stalled}"));
        self.on_broker(node, 0, move |broker| {
            broker.is_disk_stalled.set(is_stalled)
        });
        // A device notices a stall after a while, and its end at once.
        self.on_broker(node, u64::from(is_stalled) * 600, |broker| {
            for (_, dir) in broker
                .dirs
                .get()
                .iter()
                .filter(|it| it.has_map())
                .flat_map(|it| it.iter())
            {
                dir.device.set_stalled(broker.is_disk_stalled.get());
            }
        });
    }

    /// Withholds new images from a node's replicas. Afterwards they get only the newest.
    pub fn delay_images(&self, node: NodeId, is_delayed: bool) {
        self.trace
            .log(node, format_args!("images delayed: {is_delayed}"));
        self.on_broker(node, 0, move |broker| match is_delayed {
            true => broker.control.publishing.close(),
            false => broker.control.publishing.open(),
        });
    }

    /// Stops a node and gives it an empty disk.
    pub fn wipe(&self, node: NodeId) {
        self.stop_node(node, Stop::Kill);
        self.trace.count(node, "wipe");
        let machine = self.machine(node);
        machine
            .disks
            .borrow_mut()
            .fill_with(|| SimDisk::new(self.next_seed()));
        machine.map_files.replace(SimFiles::new(self.next_seed()));
        machine.is_second_disk_unmounted.set(false);
        machine.metadata.replace(SimFiles::new(self.next_seed()));
        machine.clean_stop.take();
        machine.destroyed.borrow_mut().extend(self.keys());
    }

    /// Stops a node and removes the folder of a replica.
    pub fn remove_folder(&self, node: NodeId, key: PartitionKey) {
        self.stop_node(node, Stop::Kill);
        let (disk, folder) = self.locate(node, key);
        if block_on(disk.remove_dir_all(&folder)).is_ok() {
            block_on(disk.sync_dir(folder.parent().unwrap())).unwrap();
            self.trace.count(node, "removed folder");
            self.machine(node).destroyed.borrow_mut().insert(key);
        }
    }

    /// Does nothing to a node whose disks work.
    pub fn restart_with_both_disks(&self, node: NodeId) {
        self.machine(node).is_second_disk_unmounted.set(false);
        if self.broker(node).is_some_and(|it| it.has_failed_disk()) {
            self.stop_node(node, self.any_stop());
        }
    }
}
