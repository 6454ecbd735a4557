//! Valid requests in bulk, shared by the flood tests and the flood benchmark.

use std::time::Duration;

use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest};

use super::calls::{create_topics, name};
use super::groups::{code, commit, join, join_request};
use super::wire::Wire;
use super::{Broker, unique_topic};

/// Makes sure that a connection is served.
pub fn ask(wire: &mut Wire) {
    wire.call(9, &MetadataRequest::default().with_topics(Some(vec![])));
}

/// Requests member ids that are never used to join, half of them in one group.
pub fn ask_for_member_ids(broker: &Broker, count: usize) {
    let crowd = unique_topic("crowd");
    let mut wire = broker.wire();
    for number in 0..count {
        let group = match number % 2 {
            0 => crowd.clone(),
            _ => format!("{crowd}-{number}"),
        };
        let answer = wire.call(4, &join_request(&group, "", "none")).error_code;
        let is_expected = [code::MEMBER_ID_REQUIRED, code::COORDINATOR_NOT_AVAILABLE];
        assert!(is_expected.contains(&answer), "{answer}");
    }
}

/// Makes a group's only member rejoin repeatedly, without ever sending SyncGroup.
pub fn join_again_and_again(broker: &Broker, count: usize) {
    let group = unique_topic("restless");
    let mut wire = broker.wire();
    let mut member = String::new();
    for number in 0..count {
        let request = join_request(&group, &member, &format!("topic-{number}"));
        let joined = join(&mut wire, 9, request);
        if joined.error_code == 0 {
            member = joined.member_id.to_string();
        }
    }
}

/// Commits an offset for each of `count` groups. Returns the groups that fit in the coordinator's memory.
pub fn commit_for_many_groups(broker: &Broker, topic: &str, count: usize) -> Vec<String> {
    let prefix = unique_topic("many");
    let mut wire = broker.wire();
    let mut taken = Vec::new();
    for number in 0..count {
        let group = format!("{prefix}-{number}");
        match commit(&mut wire, &group, (-1, ""), topic, (0, 1)) {
            0 => taken.push(group),
            refusal => assert_eq!(refusal, code::COORDINATOR_NOT_AVAILABLE),
        }
    }
    taken
}

/// Creates `count` topics, a hundred at a time, and deletes them.
pub fn come_and_go_with_topics(broker: &Broker, count: usize) {
    let prefix = unique_topic("flood");
    let mut wire = broker.wire();
    wire.read_timeout(Duration::from_secs(120));
    let names: Vec<String> = (0..count)
        .map(|number| format!("{prefix}-{number}"))
        .collect();
    for names in names.chunks(100) {
        let mut request = create_topics(&names[0], 1, &[]);
        let topics = names.iter().map(|topic| {
            let like_the_first = request.topics[0].clone();
            like_the_first.with_name(name(topic))
        });
        request.topics = topics.collect();
        let created = wire.call(7, &request);
        assert!(created.topics.iter().all(|one| one.error_code == 0));
    }
    for names in names.chunks(100) {
        let topics = names
            .iter()
            .map(|topic| DeleteTopicState::default().with_name(Some(name(topic))));
        let request = DeleteTopicsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(60_000);
        let deleted = wire.call(6, &request);
        assert!(deleted.responses.iter().all(|one| one.error_code == 0));
    }
}
