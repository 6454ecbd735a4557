use super::*;
use ringmain_config::cluster::ControllerListener;

impl Network {
    /// Restarts node `id` at `ports[id - 1]`, with all of `ports` as its list.
    fn restart_at(&mut self, id: i32, ports: [i32; 3], lists_ids: bool) {
        let own = address(ports[id as usize - 1]);
        self.hosts.entry(address(id)).or_insert(Some(id));
        for host in self.hosts.values_mut().filter(|it| **it == Some(id)) {
            *host = None;
        }
        self.hosts.insert(own.clone(), Some(id));
        self.start_with(id, |cluster| {
            cluster.voters = (1..).map(NodeId).zip(ports.map(address)).collect();
            if !lists_ids {
                cluster.bootstrap_servers = cluster.voters.drain(..).map(|it| it.1).collect();
            }
            cluster.controller_listener = Some(ControllerListener {
                bind: own.clone(),
                advertised: own,
            });
        });
    }

    #[track_caller]
    fn assert_serves_at(&mut self, ports: [i32; 3]) {
        self.within_ms(12_000, |it| {
            let mut nodes = it.nodes.values();
            nodes.all(|node| node.is_ready && node.plane.status().not_ready.is_none())
        });
        for (id, port) in (1..).zip(ports) {
            self.call(id, Request::AllocateProducerIds).unwrap();
            let registration = self.image(id).registration(NodeId(id)).unwrap();
            assert_eq!(registration.controller, Some(address(port)));
        }
    }

    fn reason(&self, id: i32) -> String {
        self.nodes[&id].plane.status().not_ready.unwrap()
    }
}

#[test]
#[ignore = "gate"]
fn voters_register_at_their_new_addresses_and_stop_dialing_the_old_ones() {
    for ports in [[11, 2, 3], [1, 12, 13], [11, 12, 13], [2, 1, 3], [2, 3, 1]] {
        for lists_ids in [true, false] {
            println!("{ports:?}, {lists_ids}");
            let mut network = with_topic();
            // A learner that stays, and keeps the old list.
            network.start(4);
            network.wait_ready();
            for id in (1..=3).filter(|id| ports[*id as usize - 1] != *id) {
                network.restart_at(id, ports, lists_ids);
            }
            network.assert_serves_at(ports);
            network.call(4, Request::AllocateProducerIds).unwrap();
            network.pass_ms(200);
            network.undelivered = 0;
            network.pass_ms(1000);
            assert_eq!(network.undelivered, 0);
        }
    }
}

#[test]
fn voters_move_one_by_one_with_the_final_list() {
    for lists_ids in [true, false] {
        let mut network = with_topic();
        let mut ports = [1, 2, 3];
        for id in 1..=3 {
            network.restart_at(id, [11, 12, 13], lists_ids);
            ports[id as usize - 1] += 10;
            network.assert_serves_at(ports);
        }
    }
}

#[test]
fn a_quorum_returns_when_dns_follows_a_swap() {
    let mut network = with_topic();
    network.hosts = [(address(1), Some(2)), (address(2), Some(1))].into();
    network.start(1);
    network.start(2);
    network.pass_ms(6000);
    let reason = network.reason(3);
    let expected = "node 1 at node:1 does not answer (node 2 answers there)";
    assert!(reason.contains(expected), "{reason}");
    for id in [1, 2] {
        let reason = network.reason(id);
        assert!(!reason.contains("duplicate"), "{reason}");
    }
    network.hosts.clear();
    network.assert_serves_at([1, 2, 3]);
}

#[test]
fn an_empty_node_waits_for_its_only_voter_and_joins_it() {
    let mut network = Network::new(2);
    for id in [2, 3] {
        network.start_with(id, |it| it.voters.truncate(1));
    }
    network.pass_ms(10_000);
    assert_eq!(network.node(2).plane.identity(), None);
    let reason = network.reason(2);
    assert!(
        reason.contains("node 1 at node:1 does not answer"),
        "{reason}"
    );
    network.start_with(1, |it| {
        it.voters.clear();
        it.bootstrap_servers = vec![address(1)];
    });
    network.wait_ready();
    assert_eq!(network.quorum(1).learners, [2, 3].map(NodeId));
}

/// The old addresses may belong to a running cluster, of whose directories these are copies.
#[test]
fn voters_whose_list_leads_to_each_other_never_dial_their_registered_addresses() {
    let mut network = with_topic();
    network.nodes.clear();
    network.pass_ms(10);
    (1..=3).for_each(|id| network.restart_at(id, [11, 12, 13], true));
    network.undelivered = 0;
    network.within_ms(3000, |it| it.quorum(1).leader.is_some());
    assert_eq!(network.undelivered, 0);
}
