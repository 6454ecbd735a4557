mod addresses;
mod discovery;
mod restores;
mod security;

use std::path::Path;

use super::*;
use crate::entries::MetadataEntry;
use crate::identity::write_identity;
use crate::records::MetadataRecord;
use crate::store::sim::{Faults, SimFiles};
use ringmain_base::ProducerId;
use ringmain_base::testing::sized;
use ringmain_config::cluster::ControllerListener;
use ringmain_config::{BrokerConfig, Overrides};
use ringmain_io::sim_disk::SimRandom;

const DATA: &str = "/data";
const STEP: Duration = Duration::from_millis(25);
const POLICY: SnapshotPolicy = SnapshotPolicy {
    records_max: 20,
    log_bytes_max: 4096,
};

fn address(port: u16) -> Endpoint {
    Endpoint {
        host: "host".to_owned(),
        port,
    }
}

/// Voter `n` listens on port `n`.
fn settings(node: i32, port: u16, voters: u16) -> QuorumSettings {
    static CLUSTER: std::sync::LazyLock<ClusterConfig> = std::sync::LazyLock::new(|| {
        BrokerConfig::load(Overrides::default())
            .unwrap()
            .0
            .cluster
            .clone()
    });
    let cluster = ClusterConfig {
        voters: (1..=voters)
            .map(|it| (NodeId(it.into()), address(it)))
            .collect(),
        controller_listener: (voters > 0).then(|| ControllerListener {
            bind: address(port),
            advertised: address(port),
        }),
        ..CLUSTER.clone()
    };
    QuorumSettings {
        node: NodeId(node),
        data_dir: DATA.into(),
        cluster,
        policy: POLICY,
        seed: 1,
    }
}

fn empty_files(seed: u64) -> SimFiles {
    let files = SimFiles::new(seed);
    files.create_dir_all(Path::new(DATA)).unwrap();
    files
}

fn alone(files: &SimFiles) -> Result<Quorum<SimFiles>, QuorumError> {
    Quorum::open(files.clone(), settings(1, 1, 0), Duration::ZERO)
}

/// The next producer id serves as a counter.
fn count(quorum: &Quorum<SimFiles>) -> i64 {
    quorum.image().next_producer_id().0
}

fn set_count(to: i64) -> MetadataRecord {
    MetadataRecord::ProducerIdsAllocated {
        next_producer_id: ProducerId(to),
    }
}

fn increment(quorum: &mut Quorum<SimFiles>) -> i64 {
    let next = count(quorum) + 1;
    quorum.propose(&[MetadataEntry::Record(set_count(next))]);
    next
}

struct Node {
    settings: QuorumSettings,
    files: SimFiles,
    quorum: Result<Quorum<SimFiles>, String>,
    proposed: Option<i64>,
    wins: usize,
}

struct Network {
    nodes: Vec<Node>,
    random: SimRandom,
    now: Duration,
    in_flight: Vec<(Endpoint, Vec<u8>)>,
    is_lossy: bool,
    is_busy: bool,
    won: std::collections::BTreeSet<i64>,
}

impl Network {
    fn new(seed: u64) -> Self {
        Self {
            nodes: Vec::new(),
            random: SimRandom::new(seed),
            now: Duration::ZERO,
            in_flight: Vec::new(),
            is_lossy: false,
            is_busy: false,
            won: Default::default(),
        }
    }

    fn formed(seed: u64, voters: u16) -> Self {
        let mut network = Self::new(seed);
        for node in 1..=voters {
            network.add(settings(node.into(), node, voters), empty_files(seed));
        }
        network.settle();
        network
    }

    fn add(&mut self, settings: QuorumSettings, files: SimFiles) {
        self.nodes.push(Node {
            settings,
            files,
            quorum: Err(String::new()),
            proposed: None,
            wins: 0,
        });
        self.restart(self.nodes.len() - 1);
    }

    fn restart(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.files.power_cut();
        node.settings.seed = self.random.next_u64();
        let before = node.quorum.as_ref().map_or(0, count);
        let quorum = Quorum::open(node.files.clone(), node.settings.clone(), self.now).unwrap();
        assert!(
            count(&quorum) >= before,
            "a start went back behind an applied entry"
        );
        (node.quorum, node.proposed) = (Ok(quorum), None);
    }

    fn wipe(&mut self, index: usize) {
        (self.nodes[index].files, self.nodes[index].quorum) =
            (empty_files(self.random.next_u64()), Err(String::new()));
        self.restart(index);
    }

    fn run(&mut self, steps: u64) {
        for _ in 0..steps {
            self.now += STEP;
            let mut arriving = Vec::new();
            for message in std::mem::take(&mut self.in_flight) {
                match self.random.below(10) {
                    0 if self.is_lossy => {}
                    1 | 2 if self.is_lossy => self.in_flight.push(message),
                    3 if self.is_lossy => {
                        self.in_flight.push(message.clone());
                        arriving.push(message);
                    }
                    _ => arriving.push(message),
                }
            }
            for index in 0..self.nodes.len() {
                if let Err(error) = self.step(index, &arriving) {
                    self.nodes[index].quorum = Err(error.to_string());
                }
            }
        }
    }

    fn step(&mut self, index: usize, arriving: &[(Endpoint, Vec<u8>)]) -> Result<(), QuorumError> {
        let node = &mut self.nodes[index];
        let Ok(quorum) = &mut node.quorum else {
            return Ok(());
        };
        let own = &node
            .settings
            .cluster
            .controller_listener
            .as_ref()
            .unwrap()
            .bind;
        quorum.tick(self.now);
        let mut sent = quorum.poll()?;
        for (_, bytes) in arriving.iter().filter(|(to, _)| to == own) {
            quorum.handle_message(postcard::from_bytes(bytes).unwrap())?;
            sent.extend(quorum.poll()?);
        }
        if let Some(outcome) = quorum.take_outcome()
            && let Some(value) = node.proposed.take()
            && outcome == Outcome::Applied
        {
            assert!(self.won.insert(value), "two proposals won {value}");
            node.wins += 1;
        }
        if self.is_busy && node.proposed.is_none() {
            node.proposed = Some(increment(quorum));
            sent.extend(quorum.poll()?);
        }
        self.in_flight.extend(
            sent.into_iter()
                .map(|(to, message)| (to.address, state::encode(&message))),
        );
        Ok(())
    }

    fn quorum(&self, index: usize) -> &Quorum<SimFiles> {
        self.nodes[index].quorum.as_ref().unwrap()
    }

    fn settle(&mut self) {
        (self.is_lossy, self.is_busy) = (false, false);
        self.run(300);
        for index in 0..self.nodes.len() {
            assert_eq!(self.quorum(index).waiting_for(), None);
            assert_eq!(self.quorum(index).image(), self.quorum(0).image());
            assert_eq!(
                self.quorum(index).state().membership.nodes.len(),
                self.nodes.len()
            );
        }
        assert!(
            self.won
                .last()
                .is_none_or(|last| *last <= count(self.quorum(0))),
            "an applied proposal is lost"
        );
    }
}

#[test]
fn applied_proposals_survive_lost_messages_power_cuts_and_wipes() {
    for seed in 1..=sized(3, 30) {
        println!("seed {seed}");
        let voters = if seed % 3 == 0 { 5 } else { 3 };
        let mut network = Network::new(seed);
        for node in (1..=voters + 1).rev() {
            network.add(settings(node.into(), node, voters), empty_files(seed));
        }
        for _ in 0..3 {
            (network.is_lossy, network.is_busy) = (true, true);
            for _ in 0..6 {
                let (index, operations) = (
                    network.random.below(voters.into()) as usize + 1,
                    network.random.below(12),
                );
                let files = &network.nodes[index].files;
                files.set_faults(Faults {
                    crash_at: Some(operations + 1),
                    ..Faults::default()
                });
                network.run(40);
                network.nodes[index].files.set_faults(Faults::default());
                network.restart(index);
            }
            network.settle();
            let index = network.random.below(u64::from(voters) + 1);
            network.wipe(index as usize);
        }
        network.settle();
        assert!(network.won.len() > 3);
        assert_eq!(
            network.quorum(0).status().learners,
            [NodeId(i32::from(voters) + 1)]
        );
    }
}

#[test]
fn no_proposer_is_starved() {
    let mut network = Network::formed(1, 3);
    network.is_busy = true;
    network.run(400);
    assert!(network.nodes.iter().all(|node| node.wins > 10));
}

#[test]
fn no_cluster_is_founded_until_all_voters_respond() {
    let mut network = Network::new(1);
    for node in 1..=2 {
        network.add(settings(node.into(), node, 3), empty_files(1));
    }
    network.run(200);
    assert_eq!(network.quorum(0).identity(), None);
    assert_eq!(
        network.quorum(0).waiting_for().unwrap(),
        "waiting for a quorum: node 3 at host:3 does not answer"
    );
}

#[test]
fn empty_nodes_join_a_single_node_that_has_data() {
    let files = empty_files(1);
    let mut single = Quorum::open(files.clone(), settings(2, 2, 0), Duration::ZERO).unwrap();
    increment(&mut single);
    single.poll().unwrap();
    let mut network = Network::new(1);
    network.add(settings(1, 1, 3), empty_files(2));
    network.add(settings(2, 2, 3), files.clone());
    network.add(settings(3, 3, 3), empty_files(3));
    network.settle();
    assert_eq!(network.quorum(0).image(), single.image());
    assert!(matches!(
        Quorum::open(files, settings(2, 2, 0), Duration::ZERO),
        Err(QuorumError::NoVoters)
    ));
}

#[test]
fn a_misconfigured_node_is_told_why_and_changes_nothing() {
    let foreign = empty_files(9);
    Quorum::open(foreign.clone(), settings(5, 5, 0), Duration::ZERO).unwrap();
    let mut wrong_list = settings(5, 5, 3);
    wrong_list.cluster.voters[2].1 = address(9);
    for (stranger, files, cause) in [
        (settings(2, 5, 3), empty_files(1), "duplicate node id"),
        (settings(4, 5, 3), empty_files(1), "duplicate node id"),
        (
            wrong_list,
            empty_files(1),
            "controller.quorum.voters disagree",
        ),
        (settings(5, 5, 3), foreign, "has cluster id"),
    ] {
        let mut network = Network::formed(1, 3);
        network.add(settings(4, 4, 3), empty_files(4));
        network.settle();
        let index = network.quorum(0).state().index;
        let read = || files.read(&file::path_in(Path::new(DATA))).ok();
        let before = read();
        network.add(stranger, files.clone());
        network.run(300);
        let error = network.nodes.pop().unwrap().quorum.err().expect(cause);
        assert!(error.contains(cause), "{error}");
        network.settle();
        assert_eq!((network.quorum(0).state().index, read()), (index, before));
    }
}

#[test]
fn a_migration_survives_a_crash_at_every_step() {
    use crate::store::LocalMetadataStore;

    let identity = Identity {
        node_id: NodeId(1),
        cluster_id: "MkU3OEVBNTcwNTJENDM2Qg".to_owned(),
        directory_id: "4L6g3nShT-eMCtK--X86sw".to_owned(),
    };
    for seed in 1..=sized(4, 20) {
        for step in 0.. {
            let files = empty_files(seed);
            write_identity(&files, Path::new(DATA), &identity, 1).unwrap();
            let open_old = || {
                LocalMetadataStore::open_on(
                    files.clone(),
                    Path::new(DATA),
                    &identity.cluster_id,
                    POLICY,
                )
            };
            let (mut store, image) = open_old().unwrap();
            store.append(&[set_count(5)]).unwrap();
            store
                .snapshot(&image.with(&[set_count(5)]).unwrap())
                .unwrap();
            store.append(&[set_count(7)]).unwrap();
            files.set_faults(Faults {
                crash_at: Some(step + 1),
                ..Faults::default()
            });
            let has_finished = alone(&files).is_ok();
            if seed % 2 == 0 {
                files.kill();
            } else {
                files.power_cut();
            }
            files.set_faults(Faults::default());
            let quorum = alone(&files).unwrap();
            assert_eq!(
                (count(&quorum), quorum.image().version(), quorum.identity()),
                (7, 2, Some(&identity)),
                "seed {seed}, step {step}"
            );
            assert_eq!(
                files.list_dir(Path::new("/data/metadata")).unwrap(),
                ["quorum.log"]
            );
            assert!(matches!(open_old(), Err(StoreError::TooNew { .. })));
            if has_finished {
                assert!(step > 10);
                break;
            }
        }
    }
}

#[test]
fn damage_is_refused_unless_it_could_be_a_torn_last_write() {
    let files = empty_files(1);
    let path = file::path_in(Path::new(DATA));
    let mut quorum = alone(&files).unwrap();
    for _ in 0..3 {
        increment(&mut quorum);
        quorum.poll().unwrap();
    }
    quorum.tick(Duration::from_secs(1));
    quorum.poll().unwrap();
    files.power_cut();
    let sealed = files.read(&path).unwrap();
    let (unsealed, seal) = sealed.split_at(sealed.len() - 16);
    assert!(seal.starts_with(b"\xFFRMS"));
    let last_frame = sealed.windows(4).rposition(|it| it == b"\xFFRMF").unwrap();
    let commit_of = |bytes: &[u8]| {
        file::Contents::decode(&path, bytes)
            .ok()
            .map(|it| it.log.hard_state.commit)
    };
    let commit = commit_of(&sealed).unwrap();
    for at in 0..=unsealed.iter().rposition(|byte| *byte != 0).unwrap() {
        let mut damaged = sealed.clone();
        damaged[at] ^= 4;
        assert_eq!(commit_of(&damaged), None, "byte {at}");
        assert_eq!(
            commit_of(&damaged[..unsealed.len()]),
            (at >= last_frame).then_some(commit - 1),
            "byte {at} without a seal"
        );
        damaged[at..unsealed.len()].fill(0);
        assert_eq!(commit_of(&damaged), None, "zeros from byte {at}");
    }
    for at in unsealed.len()..sealed.len() {
        let mut damaged = sealed.clone();
        damaged[at] ^= 4;
        assert_eq!(commit_of(&damaged), Some(commit), "byte {at} of the seal");
    }
}

#[test]
fn the_seal_of_a_stored_file_covers_its_last_frame() {
    let mut bytes = include_bytes!("../../../tests/fixtures/quorum-log-sealed").to_vec();
    let path = Path::new("quorum.log");
    assert!(file::Contents::decode(path, &bytes).is_ok());
    let last_frame = bytes.windows(4).rposition(|it| it == b"\xFFRMF").unwrap();
    bytes[last_frame] = 0;
    assert!(file::Contents::decode(path, &bytes).is_err());
}

#[test]
fn no_altered_message_causes_a_panic() {
    let mut delivered = 0;
    for seed in 1..=sized(15, 60) {
        let mut network = Network::new(seed);
        for node in 1..=3 {
            network.add(settings(node.into(), node, 3), empty_files(seed));
        }
        for _ in 0..120 {
            network.run(1);
            for node in &mut network.nodes {
                if let Ok(quorum) = &mut node.quorum {
                    increment(quorum);
                }
            }
            for (to, mut bytes) in network.in_flight.clone() {
                let at = network.random.below(bytes.len() as u64) as usize;
                bytes[at] = network.random.below(12) as u8;
                if postcard::from_bytes::<Message>(&bytes).is_ok() {
                    network.in_flight.insert(0, (to, bytes));
                    delivered += 1;
                }
            }
        }
    }
    assert!(delivered > 1000);
}

#[test]
fn a_duplicate_node_reports_that_it_misses_its_own_messages() {
    let mut network = Network::formed(1, 3);
    let mut twin = settings(3, 3, 3);
    twin.cluster.controller_listener.as_mut().unwrap().bind = address(9);
    network.add(twin, empty_files(9));
    network.run(300);
    assert!(
        network
            .quorum(3)
            .waiting_for()
            .unwrap()
            .contains("duplicate node id")
    );
    network.nodes.pop();
    network.settle();
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_says_that_it_is_behind() {
    let mut network = Network::formed(1, 3);
    let full = (0..3)
        .find(|index| network.quorum(*index).is_leader())
        .unwrap();
    network.nodes[full].files.set_faults(Faults {
        is_full: true,
        ..Faults::default()
    });
    network.is_busy = true;
    network.run(800);
    assert!(
        network
            .quorum(full)
            .waiting_for()
            .unwrap()
            .contains("free some space")
    );
    assert!(count(network.quorum((full + 1) % 3)) > count(network.quorum(full)) + 20);
    network.nodes[full].files.set_faults(Faults::default());
    network.settle();
}
