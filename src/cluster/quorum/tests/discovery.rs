use std::collections::BTreeSet;

use super::*;

/// Node `n` listens on port `n`.
fn with_servers(node: u16, servers: &[u16]) -> QuorumSettings {
    let mut settings = settings(node.into(), node, 2);
    settings.cluster.voters.clear();
    settings.cluster.bootstrap_servers = servers.iter().copied().map(address).collect();
    settings
}

fn network_of(seed: u64, nodes: impl IntoIterator<Item = QuorumSettings>) -> Network {
    let mut network = Network::new(seed);
    for settings in nodes {
        network.add(settings, empty_files(seed));
    }
    network
}

fn cluster_ids(network: &Network) -> BTreeSet<String> {
    let quorums = network.nodes.iter().flat_map(|it| &it.quorum);
    quorums
        .filter_map(|it| Some(it.identity()?.cluster_id.clone()))
        .collect()
}

#[test]
#[ignore = "gate"]
fn one_cluster_forms_and_lasts_through_lost_messages_power_cuts_and_wipes() {
    for seed in 1..=20 {
        println!("seed {seed}");
        let mut nodes = [3, 2, 1, 4].map(|node| with_servers(node, &[1, 2, 3]));
        if seed % 2 == 0 {
            // Both kinds of list may be mixed.
            nodes[1] = settings(2, 2, 3);
        }
        let mut network = network_of(seed, nodes);
        let mut ids = BTreeSet::new();
        for _ in 0..3 {
            (network.is_lossy, network.is_busy) = (true, true);
            for _ in 0..8 {
                let steps = network.random.below(12);
                network.run(steps);
                ids.extend(cluster_ids(&network));
                let index = network.random.below(4);
                network.restart(index as usize);
            }
            network.settle();
            let index = network.random.below(4);
            network.wipe(index as usize);
        }
        network.settle();
        ids.extend(cluster_ids(&network));
        assert_eq!(ids.len(), 1);
        let status = network.quorum(0).status();
        assert_eq!(status.voters, [1, 2, 3].map(NodeId));
        assert_eq!(status.learners, [NodeId(4)]);
    }
}

#[test]
fn nodes_whose_lists_overlap_never_found_two_clusters() {
    let lists: [&[u16]; 7] = [&[1], &[2], &[3], &[1, 2], &[1, 3], &[2, 3], &[1, 2, 3]];
    // A node that lists only itself founds its own cluster.
    let lists_of = |node| lists.into_iter().filter(move |it| *it != [node]);
    let mut formed = 0;
    for first in lists_of(1) {
        for second in lists_of(2) {
            for third in lists_of(3) {
                let nodes = [(1, first), (2, second), (3, third)];
                let mut network = network_of(1, nodes.map(|(node, it)| with_servers(node, it)));
                network.run(30);
                let count = cluster_ids(&network).len();
                let has_agreeing_nodes = nodes.iter().any(|(node, list)| {
                    list.contains(node) && list.iter().all(|it| nodes[*it as usize - 1].1 == *list)
                });
                assert_eq!(count, usize::from(has_agreeing_nodes), "{nodes:?}");
                formed += count;
            }
        }
    }
    assert_eq!(formed, 19);
}

#[test]
fn a_node_that_cannot_form_a_cluster_says_why() {
    let mut alias = with_servers(2, &[1, 2]);
    let listener = alias.cluster.controller_listener.as_mut().unwrap();
    listener.advertised = address(9);
    let mut twin = with_servers(2, &[1, 2]);
    twin.node = NodeId(1);
    for (second, expected) in [
        (with_servers(3, &[1, 2]), "no answer from host:2"),
        (twin, "duplicate node id"),
        (alias, "node 2 answers at host:2 but advertises host:9"),
        (with_servers(2, &[1, 2, 3]), "use the same list"),
    ] {
        let mut network = network_of(1, [with_servers(1, &[1, 2]), second]);
        network.run(100);
        let reason = network.quorum(0).waiting_for().unwrap();
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(cluster_ids(&network).len(), 0, "{expected}");
    }
}

#[test]
fn wiped_voters_found_nothing_beside_a_listed_node_that_has_data() {
    let mut network = network_of(1, [1, 2, 3].map(|node| with_servers(node, &[1, 2, 3])));
    network.settle();
    let ids = cluster_ids(&network);
    network.wipe(0);
    network.wipe(1);
    network.run(300);
    assert_eq!(cluster_ids(&network), ids);
    let reason = network.quorum(2).waiting_for().unwrap();
    assert!(reason.contains("has lost its data"), "{reason}");
}

#[test]
fn empty_nodes_join_a_listed_single_node_that_has_data() {
    let files = empty_files(1);
    let mut single = Quorum::open(files.clone(), settings(2, 2, 0), Duration::ZERO).unwrap();
    increment(&mut single);
    single.poll().unwrap();
    let mut network = network_of(1, [1, 3].map(|node| with_servers(node, &[1, 2, 3])));
    network.add(with_servers(2, &[1, 2, 3]), files);
    network.settle();
    assert_eq!(network.quorum(0).image(), single.image());
    assert_eq!(network.quorum(0).status().voters, [1, 2, 3].map(NodeId));
}

#[test]
fn a_duplicate_id_and_another_clusters_directory_are_refused() {
    let foreign = empty_files(9);
    Quorum::open(foreign.clone(), settings(5, 5, 0), Duration::ZERO).unwrap();
    for (node, files, cause) in [
        (1, empty_files(1), "duplicate node id"),
        (2, empty_files(1), "duplicate node id"),
        (5, foreign, "has cluster id"),
    ] {
        let mut network = network_of(1, [1, 2, 3].map(|node| with_servers(node, &[1, 2, 3])));
        network.settle();
        let mut stranger = with_servers(5, &[1, 2, 3]);
        stranger.node = NodeId(node);
        network.add(stranger, files);
        network.run(300);
        let error = network.nodes.pop().unwrap().quorum.err().expect(cause);
        assert!(error.contains(cause), "{error}");
        network.settle();
    }
}
