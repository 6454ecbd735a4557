use bytes::BytesMut;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse, DescribeLogDirsResponse,
    ListOffsetsResponse,
};
use proptest::prelude::*;

use super::*;

fn encoded(response: &impl Encodable, version: i16) -> BytesMut {
    let mut body = BytesMut::new();
    response.encode(&mut body, version).unwrap();
    body
}

#[test]
fn results_of_changes_are_read() {
    let message = Some(StrBytes::from_static_str("too many"));
    let wanted = [(38, Some("too many".to_owned()))];
    let result = CreatableTopicResult::default()
        .with_name(topic_name("a-topic"))
        .with_error_code(38)
        .with_error_message(message.clone());
    let response = CreateTopicsResponse::default().with_topics(vec![result]);
    for version in 2..=4 {
        let results = read_results(&encoded(&response, version), false, true);
        assert_eq!(results.unwrap(), wanted, "CreateTopics {version}");
    }
    let result = CreatePartitionsTopicResult::default()
        .with_name(topic_name("a-topic"))
        .with_error_code(38)
        .with_error_message(message.clone());
    let response = CreatePartitionsResponse::default().with_results(vec![result]);
    for version in 0..=3 {
        let results = read_results(&encoded(&response, version), version >= 2, true);
        assert_eq!(results.unwrap(), wanted, "CreatePartitions {version}");
    }
    for version in 1..=5 {
        let mut result = DeletableTopicResult::default()
            .with_name(Some(topic_name("a-topic")))
            .with_error_code(38);
        if version >= 5 {
            result.error_message = message.clone();
        }
        let response = DeleteTopicsResponse::default().with_responses(vec![result]);
        let results = read_results(&encoded(&response, version), version >= 4, version >= 5);
        let results = results.unwrap();
        assert_eq!(results[0].0, 38, "DeleteTopics {version}");
        assert_eq!(results[0].1.is_some(), version >= 5);
    }
}

#[test]
fn offsets_are_read() {
    let partition = ListOffsetsPartitionResponse::default()
        .with_partition_index(3)
        .with_error_code(6)
        .with_offset(77);
    let topic = ListOffsetsTopicResponse::default()
        .with_name(topic_name("a-topic"))
        .with_partitions(vec![partition.clone(), partition]);
    let response = ListOffsetsResponse::default().with_topics(vec![topic]);
    for version in 1..=2 {
        assert_eq!(
            read_list_offsets(&encoded(&response, version), version).unwrap(),
            [(3, 6, 77), (3, 6, 77)],
            "version {version}"
        );
    }
}

#[test]
fn log_dirs_and_sizes_are_read_without_future_replicas() {
    let partition = |index, size, is_future| {
        DescribeLogDirsPartition::default()
            .with_partition_index(index)
            .with_partition_size(size)
            .with_is_future_key(is_future)
    };
    let topic = DescribeLogDirsTopic::default()
        .with_name(topic_name("a-topic"))
        .with_partitions(vec![partition(3, 500, false), partition(3, 7, true)]);
    let folder = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_static_str("/data"))
        .with_topics(vec![topic]);
    let response = DescribeLogDirsResponse::default().with_results(vec![folder]);
    for version in 1..=4 {
        let (dirs, _) = read_log_dirs(&encoded(&response, version), version).unwrap();
        let wanted = PartitionSizes::from([(("a-topic".to_owned(), 3), 500)]);
        assert_eq!(dirs.sizes, wanted, "version {version}");
        assert_eq!(dirs.paths, ["/data"], "version {version}");
    }
}

proptest! {
    #[test]
    fn no_bytes_make_a_reader_panic(body: Vec<u8>, version in 1_i16..=4, flexible: bool) {
        let _ = read_results(&body, flexible, true);
        let _ = read_list_offsets(&body, version);
        let _ = read_log_dirs(&body, version);
    }
}
