//! Restores from copies of different ages, and recovery from one survivor.

use super::*;
use crate::controller::recovery;
use crate::image::Registration;
use crate::reports::{BrokerEpoch, Incarnation};
use crate::store::RealFiles;
use crate::store::files::publish_file;

const DIVERGED: &str = "history differs from the quorum's";
const LEFT_OUT: &str = "without this node's latest metadata";

fn copy_of(files: &SimFiles) -> SimFiles {
    let copy = empty_files(1);
    copy.create_dir_all(Path::new("/data/metadata")).unwrap();
    for path in ["/data/ringmain.json", "/data/metadata/quorum.log"].map(Path::new) {
        publish_file(&copy, path, &files.read(path).unwrap()).unwrap();
    }
    copy
}

impl Network {
    fn stop(&mut self, index: usize) {
        self.nodes[index].quorum = Err(String::new());
    }

    fn stop_all(&mut self) {
        (0..self.nodes.len()).for_each(|index| self.stop(index));
        self.in_flight.clear();
        self.won.clear();
    }

    /// Lets the running nodes elect a leader and commit proposals.
    fn work(&mut self, steps: u64) {
        self.run(100);
        self.is_busy = true;
        self.run(steps);
        self.is_busy = false;
        self.run(20);
    }

    /// Makes the nodes go through a new term.
    fn restart_together(&mut self, indexes: &[usize]) {
        indexes.iter().for_each(|index| self.restart(*index));
        self.run(100);
    }

    /// Copies each node in turn, with changes in between, and restores all. Returns the count in the newest copy.
    fn restore_rolling_backup(&mut self, terms_between: u64) -> i64 {
        let (all, mut newest) = (Vec::from_iter(0..self.nodes.len()), 0);
        let mut copies = Vec::new();
        for index in all.clone() {
            (0..terms_between).for_each(|_| self.restart_together(&all));
            self.work(30);
            newest = count(self.quorum(index));
            copies.push(copy_of(&self.nodes[index].files));
        }
        self.stop_all();
        for (node, copy) in self.nodes.iter_mut().zip(copies) {
            node.files = copy;
        }
        newest
    }

    #[track_caller]
    fn assert_ended(&self, index: usize, cause: &str) {
        let error = self.nodes[index].quorum.as_ref().err();
        assert!(error.is_some_and(|it| it.contains(cause)), "{error:?}");
    }

    /// A recovery promotes only nodes that are registered.
    fn with_registrations(seed: u64, voters: u16) -> Self {
        let mut network = Self::formed(seed, voters);
        let entries = (1..=voters).map(|node| MetadataEntry::RegistrationReplaced {
            node: NodeId(node.into()),
            registration: Box::new(Registration {
                epoch: BrokerEpoch(1),
                incarnation: Incarnation(1),
                directory_id: String::new(),
                is_shutting_down: false,
                is_disk_full: false,
                listeners: BTreeMap::new(),
                inter_broker: address(node),
                controller: Some(address(node)),
                metadata_levels: Default::default(),
            }),
        });
        let defaults = MetadataEntry::ElectionDefaultsSet(BTreeMap::new());
        let first = network.nodes[0].quorum.as_mut().unwrap();
        first.propose(&Vec::from_iter(entries.chain([defaults])));
        network.work(30);
        network
    }

    fn recover(&mut self, index: usize) {
        let survivor = survivor_in(&self.nodes[index].files);
        let plan = recovery::plan(survivor.image(), &Default::default());
        let random = self.random.next_u64();
        (survivor.recover(&self.nodes[index].files, &plan, random)).unwrap();
        self.won.clear();
    }
}

fn survivor_in(files: &SimFiles) -> Survivor {
    let identity = crate::identity::read_identity_on(files, Path::new(DATA));
    Survivor::read(files, Path::new(DATA), &identity.unwrap().unwrap().0).unwrap()
}

#[test]
#[ignore = "gate"]
fn a_newer_copy_that_starts_after_the_others_ends_and_changes_nothing() {
    for seed in 0..18 {
        println!("seed {seed}");
        let mut network = Network::formed(seed + 1, 3);
        // Either side may be ahead, in entries or in terms, by more than a message shows.
        network.restore_rolling_backup([0, 1, 5][seed as usize % 3]);
        for _ in 0..[1, 2, 12][seed as usize / 3 % 3] {
            network.restart_together(&[0, 1]);
        }
        network.work([5, 120][seed as usize / 9]);
        let (image, status) = (
            network.quorum(0).image().clone(),
            network.quorum(0).status(),
        );
        let before = survivor_in(&network.nodes[2].files).last_entry();
        network.restart(2);
        network.run(200);
        network.assert_ended(2, DIVERGED);
        assert_eq!(survivor_in(&network.nodes[2].files).last_entry(), before);
        assert_eq!(network.quorum(0).image(), &image);
        assert_eq!(network.quorum(0).status(), status);
        network.wipe(2);
        network.settle();
    }
}

#[test]
#[ignore = "gate"]
fn copies_that_start_together_continue_from_the_newest() {
    for seed in 1..=10 {
        let mut network = Network::formed(seed, if seed % 2 == 0 { 3 } else { 5 });
        let newest = network.restore_rolling_backup(seed % 3 * 2);
        network.restart_together(&Vec::from_iter(0..network.nodes.len()));
        network.settle();
        assert_eq!(count(network.quorum(0)), newest, "seed {seed}");
    }
}

#[test]
fn nodes_with_different_histories_form_no_quorum_and_say_why() {
    let mut network = Network::formed(1, 3);
    network.restore_rolling_backup(1);
    network.restart_together(&[0, 1]);
    network.work(30);
    network.stop_all();
    network.restart_together(&[0, 2]);
    network.run(200);
    for (index, other) in [(0, "node 3"), (2, "node 1")] {
        assert_eq!(network.quorum(index).status().leader, None);
        let reason = network.quorum(index).waiting_for().unwrap();
        assert!(reason.contains(&format!("differs from that of {other}")));
    }
    network.restart(1);
    network.run(200);
    network.assert_ended(2, DIVERGED);
}

#[test]
fn empty_nodes_join_a_recovered_survivor_and_vote_again() {
    for seed in 1..=6 {
        let voters = if seed % 2 == 0 { 3 } else { 5 };
        let mut network = Network::with_registrations(seed, voters);
        let (survivor, applied) = (seed as usize % 3, count(network.quorum(0)));
        network.stop_all();
        (0..voters.into())
            .filter(|index| *index != survivor)
            .for_each(|index| network.wipe(index));
        network.recover(survivor);
        network.restart(survivor);
        network.settle();
        let quorum = network.quorum(0);
        assert_eq!(quorum.status().voters.len(), usize::from(voters));
        assert_eq!(count(quorum), applied + 1_000_000_000);
        assert!(quorum.state().recovery.former_voters.is_empty());
    }
}

#[test]
fn lost_voters_return_at_addresses_that_the_survivors_list_lacks() {
    let mut network = Network::with_registrations(1, 3);
    network.stop_all();
    for (index, port) in [(0, 11), (1, 12)] {
        let mut moved = settings(index as i32 + 1, port, 3);
        moved.cluster.voters[0].1 = address(11);
        moved.cluster.voters[1].1 = address(12);
        network.nodes[index].settings = moved;
        network.wipe(index);
    }
    network.recover(2);
    network.restart(2);
    network.settle();
    assert_eq!(network.quorum(2).status().voters.len(), 3);
}

#[test]
fn former_voters_that_went_on_end_when_they_reach_the_survivor() {
    for (seed, are_running) in [(1, false), (2, true), (3, false), (4, true)] {
        let mut network = Network::with_registrations(seed, 3);
        network.stop(0);
        network.work(30);
        network.recover(0);
        if !are_running {
            network.stop_all();
        }
        network.restart_together(&[0]);
        if !are_running {
            network.restart_together(&[1, 2]);
        }
        network.run(200);
        for index in [1, 2] {
            network.assert_ended(index, LEFT_OUT);
            network.wipe(index);
        }
        network.settle();
    }
}

#[test]
fn former_voters_without_later_entries_keep_their_directories() {
    let mut network = Network::with_registrations(1, 3);
    let identity = network.quorum(1).identity().cloned();
    network.stop_all();
    network.recover(0);
    network.restart_together(&[0]);
    network.restart_together(&[1, 2]);
    network.settle();
    assert_eq!(network.quorum(1).identity().cloned(), identity);
    assert_eq!(network.quorum(1).status().voters.len(), 3);
}

#[test]
fn a_recovered_copy_that_calls_the_running_cluster_does_not_end_it() {
    for (steps_since_copy, advertised) in [(0, 9), (30, 9), (0, 1), (30, 1)] {
        let mut network = Network::with_registrations(1, 3);
        let copy = copy_of(&network.nodes[0].files);
        network.work(steps_since_copy);
        let mut trial = settings(1, advertised, 3);
        trial.cluster.voters[0].1 = address(advertised);
        trial.cluster.controller_listener.as_mut().unwrap().bind = address(9);
        network.add(trial, copy);
        network.stop(3);
        network.recover(3);
        network.restart_together(&[3]);
        assert!(network.nodes.pop().unwrap().quorum.is_ok());
        network.settle();
    }
}

#[test]
fn the_second_of_two_recovered_nodes_ends() {
    let mut network = Network::with_registrations(1, 3);
    network.stop_all();
    network.wipe(2);
    for index in [0, 1] {
        network.recover(index);
        network.restart_together(&[index]);
    }
    network.assert_ended(1, "another recovery");
    network.wipe(1);
    network.settle();
}

#[test]
fn a_copy_without_a_history_is_recognized_by_its_image() {
    let mut network = Network::formed(1, 3);
    let follower = (0..3).find(|it| !network.quorum(*it).is_leader()).unwrap();
    let quorum = network.nodes[follower].quorum.as_mut().unwrap();
    let state = &mut quorum.raft.mut_store().state;
    state.history = history::History::starting_at(state.index, state.term);
    state.image = Arc::new(state.image.with(&[set_count(5)]).unwrap());
    network.run(100);
    network.assert_ended(follower, DIVERGED);
}

#[test]
fn a_recovery_survives_a_crash_at_every_step() {
    let network = Network::with_registrations(1, 3);
    for step in 1.. {
        let files = copy_of(&network.nodes[0].files);
        let survivor = survivor_in(&files);
        let plan = recovery::plan(survivor.image(), &Default::default());
        files.set_faults(Faults {
            crash_at: Some(step),
            ..Faults::default()
        });
        let has_finished = survivor.recover(&files, &plan, 7).is_ok();
        files.power_cut();
        files.set_faults(Faults::default());
        let voters = survivor_in(&files).voters().len();
        assert!(voters == 1 || (voters == 3 && !has_finished), "step {step}");
        if has_finished {
            assert!(step > 4);
            break;
        }
    }
}

/// Its snapshot has a history and a recovery.
#[test]
fn the_recovered_fixture_is_read() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/recovered");
    let path = file::path_in(&path);
    let contents = file::Contents::decode(&path, &RealFiles.read(&path).unwrap()).unwrap();
    let state = contents.log.state;
    assert_eq!(state.recovery.count, 1);
    assert_eq!(state.recovery.former_voters, [NodeId(2), NodeId(3)].into());
    assert!(
        state
            .history
            .conflicts_with(&history::History::starting_at(state.index - 1, 9_000))
    );
    assert!(state.image.topic("orders").is_some());
}
