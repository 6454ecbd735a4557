use super::*;
use crate::controller::delegation_tokens::{TokenCommand, TokenError};
use crate::entries::MetadataEntry;
use ringmain_base::versions::VersionRange;
use ringmain_security::delegation::Token;

impl Network {
    fn start_release(&mut self, id: i32, min: u16, max: u16) {
        self.start_with(id, |it| it.metadata_levels = VersionRange { min, max });
    }

    /// Raises the level as far as the quorum allows.
    fn level(&mut self) -> u16 {
        self.wait_ready();
        self.pass_ms(500);
        for level in self.image(1).metadata_level() + 1..=4 {
            let quorum = &mut self.node(1).plane.quorum;
            quorum.propose(&[MetadataEntry::MetadataLevelSet(level)]);
            self.pass_ms(200);
        }
        self.image(1).metadata_level()
    }

    fn accepts_entry_of_level(&mut self, level: u16) -> bool {
        let version = self.image(1).version();
        self.node(1)
            .plane
            .quorum
            .propose(&[MetadataEntry::OfLevel(level)]);
        self.pass_ms(200);
        self.image(1).version() > version
    }
}

#[test]
fn the_level_can_rise_with_the_last_upgraded_node() {
    let mut network = Network::of_three();
    network.start_release(4, 1, 1);
    network.wait_ready();
    network.nodes.remove(&4);
    // Until then a node can go back.
    for (id, max) in [(1, 3), (2, 3), (2, 1), (2, 2), (3, 3)] {
        network.start_release(id, 1, max);
        assert_eq!(network.level(), 1);
    }
    assert!(!network.accepts_entry_of_level(2));
    network.start_release(4, 1, 3);
    network.wait_ready();
    network.pass_ms(500);
    assert_eq!(network.image(1).metadata_level(), 1);
    assert_eq!(network.level(), 2);
    assert!(network.accepts_entry_of_level(2));
    assert!(!network.accepts_entry_of_level(3));
    network.start_release(5, 2, 4);
    network.wait_ready();
    assert_eq!(network.image(5).metadata_level(), 2);
}

#[test]
fn a_new_cluster_of_mixed_releases_can_take_the_highest_common_level() {
    let mut network = Network::new(3);
    for (id, min, max) in [(1, 2, 4), (2, 2, 4), (3, 1, 3)] {
        network.start_release(id, min, max);
    }
    assert_eq!(network.level(), 3);
}

#[test]
fn a_node_that_lacks_the_level_is_refused() {
    let mut network = Network::of_three();
    network.start_release(3, 1, 1);
    network.wait_ready();
    for id in [4, 1, 2, 3] {
        network.start_release(id, 1, 2);
        network.level();
        network.nodes.remove(&4);
    }
    // Node 3 has stored the new level, node 4 has missed it, and node 5 is new.
    for (id, level, advice) in [
        (3, 1, "newer"),
        (4, 1, "newer"),
        (5, 1, "newer"),
        (5, 3, "in between"),
    ] {
        let message = network.expect_failure(id, |it| it.start_release(id, level, level));
        assert!(
            message.contains("has metadata level 2") && message.contains(advice),
            "{message}"
        );
    }
    assert_eq!(network.quorum(1).learners, [NodeId(4)]);
    network.start_release(4, 1, 2);
    assert_eq!(network.level(), 2);
}

#[test]
fn a_subscription_to_client_metrics_waits_for_the_last_upgraded_node() {
    use crate::controller::ConfigEdit;
    use crate::controller::named_configs::Named;
    let mut network = Network::of_three();
    for (level, subscriptions) in [(2, 0), (3, 1)] {
        network.start_release(3, 1, level);
        network.wait_ready();
        network.pass_ms(500);
        let edit = ConfigEdit::from_fn(|_| Ok([("metrics".to_owned(), "*".to_owned())].into()));
        let (reply, answer) = flume::bounded(1);
        let request = crate::control::Request::AlterNamedConfigs {
            kind: Named::ClientMetrics,
            edits: [("all".to_owned(), edit)].into(),
            validate_only: false,
            reply,
        };
        network.handle(1, Event::Request(request));
        network.within_ms(5100, |_| !answer.is_empty());
        let error = answer.recv().unwrap().err();
        assert_eq!(
            error.is_some_and(|it| it.message.contains("Upgrade all nodes")),
            level == 2
        );
        network.pass_ms(500);
        assert_eq!(network.image(3).client_subscriptions().len(), subscriptions);
    }
}

#[test]
fn tokens_are_refused_until_every_node_has_their_level() {
    let create = |network: &mut Network| {
        network.wait_ready();
        network.pass_ms(500);
        let token = Token {
            id: "id".to_owned(),
            owner: "User:a".to_owned(),
            requester: "User:a".to_owned(),
            renewers: Vec::new(),
            issued_at_ms: 0,
            expires_at_ms: 7,
            expires_at_ms_max: 7,
            secret_id: 0,
        };
        let (reply, answer) = flume::bounded(1);
        let request = Request::Tokens(TokenCommand::Create(token), reply);
        network.handle(2, Event::Request(request));
        network.within_ms(5100, |_| !answer.is_empty());
        let result = answer.recv().unwrap().unwrap();
        (result, network.image(2).metadata_level())
    };
    let mut network = Network::of_three();
    network.start_release(4, 1, 2);
    assert_eq!(create(&mut network), (Err(TokenError::Unsupported), 1));
    network.nodes.remove(&4);
    assert_eq!(create(&mut network), (Err(TokenError::Unsupported), 1));
    network.start_release(4, 1, 3);
    assert_eq!(create(&mut network), (Ok(7), 3));
    network.within_ms(1000, |it| it.image(4).security().tokens.get("id").is_some());
}
