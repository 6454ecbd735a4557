//! Classic static members that return within their session timeout with other metadata.

use super::*;

/// The fields of a subscription of version 3.
#[derive(Debug, Clone, Copy)]
pub(super) struct Said {
    pub assignor: &'static str,
    pub topics: &'static [&'static str],
    pub rack: Option<&'static str>,
    /// Determines the user data, the owned partition and its generation.
    pub run: i32,
}

pub(super) const FIRST: Said = Said {
    assignor: "range",
    topics: &["a", "b"],
    rack: None,
    run: 1,
};

impl Said {
    pub fn join(self, instance: &str, new_id: u128) -> JoinRequest {
        let mut bytes = BytesMut::new();
        bytes.put_i16(3);
        bytes.put_count(self.topics.len(), false);
        for topic in self.topics {
            bytes.put_string(topic, false);
        }
        bytes.put_i32(4);
        bytes.put_i32(self.run);
        bytes.put_count(1, false);
        bytes.put_string("a", false);
        bytes.put_count(1, false);
        bytes.put_i32(self.run);
        bytes.put_i32(self.run);
        bytes.put_nullable_string(self.rack, false);
        JoinRequest {
            instance: Some(instance.into()),
            new_id: Uuid::from_u128(new_id),
            protocols: vec![Protocol {
                name: self.assignor.into(),
                metadata: bytes.freeze(),
            }],
            ..join_request("client", "", &[])
        }
    }

    pub fn with_topics(self, topics: &'static [&'static str]) -> Self {
        Self { topics, ..self }
    }
}

/// A stable group of these instances, which the first one leads.
fn stable(instances: &[&str]) -> Scene {
    let mut scene = Scene::new();
    for instance in instances {
        scene.send(Request::Join(FIRST.join(instance, 1)));
    }
    let joined = scene.first_generation();
    scene.sync_all(&joined);
    scene
}

#[test]
fn only_other_topics_or_another_rack_cause_a_rebalance() {
    let in_rack = |rack| Said { rack, ..FIRST };
    let cases = [
        (FIRST.with_topics(&["a", "b", "c"]), "PreparingRebalance"),
        (FIRST.with_topics(&["a"]), "PreparingRebalance"),
        (FIRST.with_topics(&["a", "c"]), "PreparingRebalance"),
        (in_rack(Some("east")), "PreparingRebalance"),
        (in_rack(Some("")), "Stable"),
        (FIRST.with_topics(&["b", "a"]), "Stable"),
        (Said { run: 2, ..FIRST }, "Stable"),
    ];
    for (said, expected) in cases {
        for instance in ["leader", "other"] {
            for fails_over in [false, true] {
                let mut scene = stable(&["leader", "other"]);
                if fails_over {
                    scene.restart();
                }
                scene.send(Request::Join(said.join(instance, 2)));
                let case = (said, instance, fails_over);
                assert_eq!(scene.state(), Some(expected), "{case:?}");
            }
        }
    }
}

#[test]
fn the_new_subscription_reaches_the_leader_even_if_the_coordinator_changes_meanwhile() {
    let mut scene = stable(&["one"]);
    let request = FIRST.with_topics(&["c"]).join("one", 2);
    let joined = joined_members(scene.send(Request::Join(request.clone())).1).remove(0);
    assert_eq!((joined.generation, joined.skip_assignment), (2, false));

    scene.restart();
    let again = JoinRequest {
        member: joined.member,
        ..request.clone()
    };
    let joined = joined_members(scene.send(Request::Join(again)).1).remove(0);
    assert_eq!(scene.state(), Some("CompletingRebalance"));
    assert_eq!(joined.members[0].metadata, request.protocols[0].metadata);
}

#[test]
fn another_assignor_must_suit_only_the_other_members() {
    let sticky = Said {
        assignor: "sticky",
        ..FIRST
    };
    let mut scene = stable(&["one"]);
    let joined = joined_members(scene.send(Request::Join(sticky.join("one", 2))).1).remove(0);
    assert_eq!(joined.generation, 2);
    assert_eq!(joined.protocol, Some("sticky".into()));

    let mut scene = stable(&["one", "two"]);
    let Reply::Join(Err(refusal)) = scene.answer(Request::Join(sticky.join("one", 2))) else {
        panic!("the members have no assignor in common");
    };
    assert_eq!(refusal.error, GroupError::InconsistentProtocol);
}

#[test]
fn the_metadata_of_other_protocol_types_causes_no_rebalance() {
    let join = |said: Said, new_id| {
        Request::Join(JoinRequest {
            protocol_type: "connect".into(),
            ..said.join("one", new_id)
        })
    };
    let mut scene = Scene::new();
    scene.send(join(FIRST, 1));
    let joined = scene.first_generation().remove(0);
    scene.send(Request::Sync(SyncRequest {
        membership: membership(1, &joined.member),
        protocol_type: None,
        protocol: None,
        assignments: Vec::new(),
    }));
    scene.send(join(FIRST.with_topics(&["c"]), 2));
    assert_eq!(scene.state(), Some("Stable"));
}
