use std::path::Path;

use super::*;
use crate::{BrokerConfig, ConfigError, Overrides, Warning};

const NODE_1: &str = "
listeners = 'PLAINTEXT://a:1,CONTROLLER://:2,INTERNAL://a:3'
listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT'
controller.listener.names = 'CONTROLLER'
inter.broker.listener.name = 'internal'
controller.quorum.voters = '2@b:2,1@a:2,3@c:2'";

const CONTROLLER: &str = "process.roles = 'controller'\nlisteners = 'CONTROLLER://:2'";

fn load(changes: &str) -> Result<(BrokerConfig, Vec<Warning>), ConfigError> {
    let files = [(Path::new("base"), NODE_1), (Path::new("changes"), changes)];
    BrokerConfig::from_texts(&files, Overrides::default())
}

#[test]
fn a_voter_is_reached_at_its_entry_in_the_voter_list() {
    let (config, warnings) = load("").unwrap();
    assert_eq!(warnings, []);
    let cluster = config.cluster.clone();
    assert_eq!(cluster.voters[0], (NodeId(2), "b:2".parse().unwrap()));
    assert_eq!(cluster.inter_broker_listener, 1);
    let listener = cluster.controller_listener.unwrap();
    assert_eq!(listener.bind.to_string(), ":2");
    assert_eq!(listener.advertised.to_string(), "a:2");
}

#[test]
fn a_broker_without_a_vote_is_reached_at_its_advertised_address() {
    let text = "node.id = 4\nprocess.roles = 'broker'\nadvertised.listeners = 'CONTROLLER://d:2'";
    let listener = load(text).unwrap().0.cluster.controller_listener.clone();
    assert_eq!(listener.unwrap().advertised.to_string(), "d:2");
}

#[test]
fn a_broker_without_a_controller_listener_opens_one_on_a_free_port() {
    let text = "node.id = 4\nprocess.roles = 'broker'\nlisteners = 'INTERNAL://i:3'";
    let cluster = load(text).unwrap().0.cluster.clone();
    assert_eq!(cluster.voters.len(), 3);
    let listener = cluster.controller_listener.unwrap();
    assert_eq!(listener.advertised.to_string(), "i:0");
}

#[test]
fn its_own_only_voter_is_a_single_node_whatever_the_other_cluster_settings_say() {
    for voters in ["", "1@a:2", "nonsense"] {
        let text =
            format!("{VOTERS} = '{voters}'\n{SESSION} = -1\ninter.broker.listener.name = 'X'");
        let (config, warnings) = load(&text).unwrap();
        assert!(!config.cluster.is_clustered(), "{voters}");
        assert_eq!(warnings, [], "{voters}");
    }
}

#[test]
fn a_node_whose_only_voter_is_another_joins_it() {
    for (changes, expected) in [
        ("advertised.listeners = 'CONTROLLER://a:2'", "a:2"),
        (
            "advertised.listeners = 'CONTROLLER://a:2'\ncontroller.quorum.bootstrap.servers = 'a:2'",
            "a:2",
        ),
        (
            "process.roles = 'broker'\nlisteners = 'INTERNAL://i:3'",
            "i:0",
        ),
    ] {
        let (config, _) = load(&format!("{VOTERS} = '2@b:2'\n{changes}")).unwrap();
        let cluster = config.cluster.clone();
        assert_eq!(format_voters(&cluster.voters), "2@b:2");
        assert!(!cluster.is_standalone(), "{changes}");
        let listener = cluster.controller_listener.unwrap();
        assert_eq!(listener.advertised.to_string(), expected);
    }
}

#[test]
fn a_controller_that_is_the_only_voter_lets_others_join() {
    for quorum in [
        "controller.quorum.voters = '1@localhost:2'",
        "controller.quorum.voters = ''\ncontroller.quorum.bootstrap.servers = 'localhost:2'",
    ] {
        let (config, warnings) = load(&format!("{CONTROLLER}\n{quorum}")).unwrap();
        assert_eq!(warnings, []);
        assert_eq!(config.client_listeners, []);
        let cluster = config.cluster.clone();
        assert!(cluster.is_standalone() && !cluster.has_broker_role);
        let listener = cluster.controller_listener.unwrap();
        assert_eq!(listener.advertised.to_string(), "localhost:2");
    }
}

#[test]
fn each_mistake_is_named() {
    let voters = |list| format!("{VOTERS} = '{list}'");
    for (changes, expected) in [
        (&*voters("1@a:2,b:2"), "expects ID@HOST:PORT"),
        (&voters("1@a:2,-2@b:2"), "found `-2@b:2`"),
        (&voters("2@b"), "found `2@b`"),
        (
            &(voters("b:2") + "\nprocess.roles = 'broker'"),
            "found `b:2`",
        ),
        (
            &(voters("1@b:2") + "\nprocess.roles = 'broker'"),
            "has no `controller`",
        ),
        (&voters("1@a:2,1@b:2"), "names node 1 twice"),
        (&voters("1@a:2,2@a:2"), "names a:2 twice"),
        (&voters("1@a:2,2@0.0.0.0:2"), "no node can connect"),
        ("process.roles = 'broker'", "has no `controller`"),
        (
            "node.id = 4\nprocess.roles = 'broker'",
            "add CONTROLLER://HOST:PORT to `advertised.listeners`",
        ),
        ("listeners = 'INTERNAL://a:3'", "has no listener CONTROLLER"),
        (
            "listeners = 'INTERNAL://a:3,CONTROLLER://a:0'",
            "fixed port",
        ),
        (
            "listeners = 'INTERNAL://a:3,CONTROLLER://a:3'",
            "two listeners on a:3",
        ),
        (
            "listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:TLS'",
            "maps to `TLS`",
        ),
        (
            "inter.broker.listener.name = 'CONTROLLER'",
            "client listeners: PLAINTEXT, INTERNAL",
        ),
        (
            "process.roles = 'controller'",
            "has the client listener PLAINTEXT",
        ),
        (
            &format!("{CONTROLLER}\n{}", voters("")),
            "needs the quorum's nodes",
        ),
        (
            &format!("{CONTROLLER}\nnode.id = 4"),
            "add CONTROLLER://HOST:PORT to `advertised.listeners`",
        ),
        (
            &format!("{CONTROLLER}\nringmain.admin.security.listener = 'INTERNAL'"),
            "can only be CONTROLLER",
        ),
        ("broker.session.timeout.ms = 500", "would be fenced"),
        ("replica.lag.time.max.ms = -1", "10 or more"),
        ("replica.selector.class = 'my.Selector'", "can only be"),
        ("ringmain.cordoned = true", "cluster decommission"),
    ] {
        let message = load(changes).expect_err(changes).to_string();
        assert!(message.contains(expected), "{changes}: {message}");
    }
}
