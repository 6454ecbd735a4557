//! Input: a byte that selects Produce or Fetch, a byte that selects the version, and the body. What our decoders
//! accept is encoded by `kafka-protocol`, and must decode to the same request.
#![no_main]

use bytes::Bytes;
use kafka_protocol::messages::{self, ApiKey, TopicName, fetch_request, produce_request};
use kafka_protocol::protocol::StrBytes;
use ringmain_fuzz::requests::{encode, populated};
use ringmain_protocol::fetch::FetchRequest;
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::produce::{ProduceRequest, TopicRef};
use ringmain_protocol::versions;
use uuid::Uuid;

ringmain_fuzz::target!(check, seeds);

fn served(key: ApiKey) -> impl Iterator<Item = i16> + Clone {
    let api = versions::find(key as i16).unwrap();
    api.served_min..=api.max
}

fn check(input: &[u8]) -> bool {
    let [api, version, body @ ..] = input else {
        return false;
    };
    let version = |key| {
        let nth = usize::from(*version) % served(key).count();
        served(key).nth(nth).unwrap()
    };
    match api % 2 {
        0 => check_produce(version(ApiKey::Produce), body),
        _ => check_fetch(version(ApiKey::Fetch), body),
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let produce = served(ApiKey::Produce).map(populated::<messages::ProduceRequest>);
    let fetch = served(ApiKey::Fetch).map(populated::<messages::FetchRequest>);
    let produce = produce.zip(0..).map(|(body, nth)| [vec![0, nth], body]);
    let fetch = fetch.zip(0..).map(|(body, nth)| [vec![1, nth], body]);
    produce.chain(fetch).map(|parts| parts.concat()).collect()
}

fn name_and_id(topic: &TopicRef) -> (TopicName, Uuid) {
    match topic {
        TopicRef::Name(name) => (TopicName(name.clone().into()), Uuid::nil()),
        TopicRef::Id(id) => (TopicName::default(), id.0),
    }
}

fn check_produce(version: i16, body: &[u8]) -> bool {
    let header = RequestHeader {
        api_key: ApiKey::Produce as i16,
        api_version: version,
        correlation_id: 0,
        client_id: None,
        body_start: 0,
    };
    let decode = |body: &[u8]| ProduceRequest::decode(body.into(), &header).map(their_produce);
    let Ok(request) = decode(body) else {
        return false;
    };
    // Encoding fails where replacement characters have made a string too long.
    if let Some(encoded) = encode(&request, version) {
        assert_eq!(decode(&encoded), Ok(request));
    }
    true
}

fn their_produce(request: ProduceRequest) -> messages::ProduceRequest {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| {
            produce_request::PartitionProduceData::default()
                .with_index(it.index)
                .with_records(Some(Bytes::from(it.records)))
        });
        let (name, id) = name_and_id(&topic.topic);
        produce_request::TopicProduceData::default()
            .with_name(name)
            .with_topic_id(id)
            .with_partition_data(partitions.collect())
    });
    messages::ProduceRequest::default()
        .with_transactional_id(request.transactional_id.map(|it| StrBytes::from(it).into()))
        .with_acks(request.acks)
        .with_timeout_ms(request.timeout_ms)
        .with_topic_data(topics.collect())
}

fn check_fetch(version: i16, body: &[u8]) -> bool {
    let Ok(request) = FetchRequest::decode(body, version) else {
        return false;
    };
    if let Some(encoded) = encode(&their_fetch(&request, version), version) {
        assert_eq!(FetchRequest::decode(&encoded, version), Ok(request));
    }
    true
}

fn their_fetch(request: &FetchRequest, version: i16) -> messages::FetchRequest {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            fetch_request::FetchPartition::default()
                .with_partition(it.partition)
                .with_current_leader_epoch(it.current_leader_epoch.0)
                .with_fetch_offset(it.fetch_offset.0)
                .with_last_fetched_epoch(it.last_fetched_epoch.0)
                .with_log_start_offset(it.log_start_offset.0)
                .with_partition_max_bytes(it.max_bytes)
        });
        let (name, id) = name_and_id(&topic.topic);
        fetch_request::FetchTopic::default()
            .with_topic(name)
            .with_topic_id(id)
            .with_partitions(partitions.collect())
    });
    let forgotten = request.forgotten.iter().map(|topic| {
        let (name, id) = name_and_id(&topic.topic);
        fetch_request::ForgottenTopic::default()
            .with_topic(name)
            .with_topic_id(id)
            .with_partitions(topic.partitions.clone())
    });
    let mut theirs = messages::FetchRequest::default()
        .with_max_wait_ms(request.max_wait_ms)
        .with_min_bytes(request.min_bytes)
        .with_max_bytes(request.max_bytes)
        .with_isolation_level(request.isolation_level)
        .with_session_id(request.session_id)
        .with_session_epoch(request.session_epoch)
        .with_topics(topics.collect())
        .with_forgotten_topics_data(forgotten.collect())
        .with_rack_id(request.rack_id.clone().into());
    match version {
        ..15 => theirs.replica_id = request.replica_id.into(),
        _ => theirs.replica_state.replica_id = request.replica_id.into(),
    }
    theirs
}
