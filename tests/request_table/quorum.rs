//! DescribeQuorum, AddRaftVoter and RemoveRaftVoter on a quorum of one.

use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest,
};
use serde_json::Value;

use super::support::calls::{name, text};
use super::table::Table;
use super::tree::change_fields;

pub fn ask(table: &mut Table) {
    for (row, topic, index) in [
        ("the metadata log", "__cluster_metadata", 0),
        ("another partition", "__cluster_metadata", 1),
        ("another topic", "nobody", 0),
    ] {
        table.ask_seen(row, .., without_progress, |_, _| {
            let partition = PartitionData::default().with_partition_index(index);
            let topic = TopicData::default()
                .with_topic_name(name(topic))
                .with_partitions(vec![partition]);
            DescribeQuorumRequest::default().with_topics(vec![topic])
        });
    }
    for (row, cluster_id, node) in [
        ("another cluster", Some("other"), 2),
        ("a negative id", None, -1),
    ] {
        table.ask(row, .., |_, _| {
            AddRaftVoterRequest::default()
                .with_cluster_id(cluster_id.map(text))
                .with_timeout_ms(10_000)
                .with_voter_id(node)
        });
        table.ask(row, .., |_, _| {
            RemoveRaftVoterRequest::default()
                .with_cluster_id(cluster_id.map(text))
                .with_voter_id(node)
        });
    }
}

fn without_progress(tree: &mut Value) {
    change_fields(tree, &|field, value| {
        let varies = ["leader_epoch", "high_watermark", "log_end_offset"].contains(&field)
            || field.ends_with("_timestamp");
        if varies && value.as_i64() > Some(0) {
            *value = "some".into();
        }
    });
}
