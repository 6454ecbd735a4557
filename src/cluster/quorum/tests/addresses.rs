//! Nodes that change their addresses. This network delivers to any node at the address, as connections of peer protocol
//! 2 do.

use super::*;

/// Node `n` is at `ports[n - 1]`, and the first three are the voters.
fn configure(network: &mut Network, index: usize, ports: &[u16], lists_ids: bool) {
    let cluster = &mut network.nodes[index].settings.cluster;
    let listed = ports[..3].iter().copied().map(address);
    (cluster.voters, cluster.bootstrap_servers) = match lists_ids {
        true => ((1..).map(NodeId).zip(listed).collect(), Vec::new()),
        false => (Vec::new(), listed.collect()),
    };
    cluster.controller_listener = Some(ControllerListener {
        bind: address(ports[index]),
        advertised: address(ports[index]),
    });
}

fn with_a_learner(seed: u64, lists_ids: bool) -> Network {
    let mut network = Network::new(seed);
    for node in 1..=4 {
        network.add(settings(node.into(), node, 3), empty_files(seed));
        let index = usize::from(node) - 1;
        configure(&mut network, index, &[1, 2, 3, 4], lists_ids);
        network.restart(index);
    }
    network.settle();
    network
}

/// The node keeps its name, but gets the messages for the name at `port`.
fn listen_at(network: &mut Network, index: usize, port: u16) {
    let listener = &mut network.nodes[index].settings.cluster.controller_listener;
    listener.as_mut().unwrap().bind = address(port);
}

fn assert_all_can_write(network: &mut Network) {
    network.settle();
    network.nodes.iter_mut().for_each(|it| it.wins = 0);
    network.is_busy = true;
    network.run(100);
    assert!(network.nodes.iter().all(|it| it.wins > 0));
    network.settle();
}

#[test]
#[ignore = "gate"]
fn nodes_move_or_swap_addresses_at_once() {
    let moves: [[u16; 4]; 6] = [
        [11, 2, 3, 4],
        [1, 12, 13, 4],
        [11, 12, 3, 14],
        [11, 12, 13, 14],
        [2, 1, 3, 4],
        [2, 3, 4, 1],
    ];
    for (seed, ports) in (1..).zip(moves) {
        for lists_ids in [true, false] {
            println!("{ports:?}, {lists_ids}");
            let mut network = with_a_learner(seed, lists_ids);
            // The nodes that do not move keep running, with the old list.
            for index in (0..4).filter(|it| usize::from(ports[*it]) != it + 1) {
                configure(&mut network, index, &ports, lists_ids);
                network.restart(index);
            }
            network.is_lossy = true;
            network.run(40);
            assert_all_can_write(&mut network);
        }
    }
}

#[test]
fn nodes_move_one_by_one() {
    for lists_ids in [true, false] {
        let mut network = with_a_learner(1, lists_ids);
        let mut ports = [1, 2, 3, 4];
        for index in [0, 1, 3, 2] {
            ports[index] += 10;
            configure(&mut network, index, &ports, lists_ids);
            network.restart(index);
            assert_all_can_write(&mut network);
        }
    }
}

#[test]
fn a_copy_of_a_running_node_is_refused_whatever_it_lists() {
    for (original, lists_ids) in (0..4).flat_map(|it| [(it, true), (it, false)]) {
        let mut network = with_a_learner(1, lists_ids);
        let (source, copy) = (network.nodes[original].files.clone(), empty_files(9));
        let data = Path::new(DATA);
        copy.create_dir_all(&data.join("metadata")).unwrap();
        for path in [data.join("ringmain.json"), file::path_in(data)] {
            let bytes = source.read(&path).unwrap();
            crate::store::files::publish_file(&copy, &path, &bytes).unwrap();
        }
        let mut settings = network.nodes[original].settings.clone();
        settings.cluster.controller_listener = Some(ControllerListener {
            bind: address(9),
            advertised: address(9),
        });
        if let Some(own) = settings.cluster.voters.get_mut(original) {
            own.1 = address(9);
        }
        let quorum = Quorum::open(copy.clone(), settings.clone(), network.now).unwrap();
        network.nodes.push(Node {
            settings,
            files: copy,
            quorum: Ok(quorum),
            proposed: None,
            wins: 0,
        });
        network.run(120);
        let error = network
            .nodes
            .pop()
            .unwrap()
            .quorum
            .err()
            .expect("a refusal");
        assert!(error.contains("copies of the data directory"), "{error}");
        assert_all_can_write(&mut network);
    }
}

#[test]
fn no_node_ends_while_names_lead_to_the_wrong_nodes() {
    for is_wiped in [false, true] {
        let mut network = with_a_learner(1, true);
        // The learner is the only node whose name is right.
        for (index, port) in [(0, 2), (1, 1)] {
            listen_at(&mut network, index, port);
            network.restart(index);
        }
        if is_wiped {
            network.wipe(3);
        }
        network.run(240);
        for (index, port) in [(0, 1), (1, 2)] {
            listen_at(&mut network, index, port);
        }
        network.run(100);
        assert_all_can_write(&mut network);
    }
}

#[test]
fn a_node_outlasts_another_cluster_behind_the_names_of_its_voters() {
    for is_wiped in [false, true] {
        let mut ours = Network::formed(1, 3);
        if is_wiped {
            ours.wipe(2);
        }
        let mut theirs = Network::new(2);
        for index in 0..3 {
            theirs.add(settings(index as i32 + 1, 9, 3), empty_files(2));
            configure(&mut theirs, index, &[11, 12, 13], true);
            theirs.restart(index);
        }
        theirs.settle();
        theirs.nodes.push(ours.nodes.pop().unwrap());
        theirs.restart(3);
        for _ in 0..100 {
            theirs.run(1);
            for (to, _) in theirs.in_flight.iter_mut().filter(|it| it.0.port < 3) {
                to.port += 10;
            }
        }
        assert!(theirs.quorum(3).waiting_for().unwrap().contains("refuses"));
        ours.nodes.push(theirs.nodes.pop().unwrap());
        ours.restart(2);
        assert_all_can_write(&mut ours);
    }
}
