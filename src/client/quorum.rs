//! Describes the metadata quorum, and adds and removes voters.

use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    AddRaftVoterRequest, ApiKey, DescribeQuorumRequest, RemoveRaftVoterRequest, TopicName,
};
use serde::Serialize;

use super::connection::Client;
use super::error::ClientError;
use super::responses::Status;
use ringmain_protocol::METADATA_TOPIC;
use ringmain_protocol::wire::{Reader, WireError};

#[derive(Debug, Serialize)]
pub struct QuorumInfo {
    pub controller: i32,
    pub voters: Vec<i32>,
    pub learners: Vec<i32>,
}

impl Client {
    pub fn describe_quorum(&mut self) -> Result<QuorumInfo, ClientError> {
        let api = ApiKey::DescribeQuorum;
        let topic = TopicData::default()
            .with_topic_name(TopicName(METADATA_TOPIC.into()))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let version = self.version(api, 2, 2)?;
        self.query(api, version, &request, |body, _| read_quorum(body))?
    }

    /// Sends no directory id and no address, which Ringmain knows and Kafka requires.
    pub fn set_voter(
        &mut self,
        node: i32,
        is_voter: bool,
        timeout_ms: i32,
    ) -> Result<(), ClientError> {
        if is_voter {
            let request = AddRaftVoterRequest::default()
                .with_cluster_id(None)
                .with_voter_id(node)
                .with_timeout_ms(timeout_ms);
            self.call_and_read(ApiKey::AddRaftVoter, 0, &request, Status::read)?
                .check(&format!("cannot add voter {node}"), &[])
        } else {
            let request = RemoveRaftVoterRequest::default()
                .with_cluster_id(None)
                .with_voter_id(node);
            self.call_and_read(ApiKey::RemoveRaftVoter, 0, &request, Status::read)?
                .check(&format!("cannot remove voter {node}"), &[])
        }
    }
}

fn read_quorum(body: &[u8]) -> Result<Result<QuorumInfo, ClientError>, WireError> {
    const WHAT: &str = "cannot describe the quorum";
    let reader = &mut Reader::of_response(body);
    if let Err(refusal) = Status::read(reader)?.check(WHAT, &[]) {
        return Ok(Err(refusal));
    }
    // One topic with one partition.
    reader.read_count(true, 1)?;
    reader.read_string(true)?;
    reader.read_count(true, 1)?;
    reader.read_i32()?;
    if let Err(refusal) = Status::read(reader)?.check(WHAT, &[]) {
        return Ok(Err(refusal));
    }
    let controller = reader.read_i32()?;
    reader.take(4 + 8)?; // epoch, high watermark
    Ok(Ok(QuorumInfo {
        controller,
        voters: read_members(reader)?,
        learners: read_members(reader)?,
    }))
}

fn read_members(reader: &mut Reader<'_>) -> Result<Vec<i32>, WireError> {
    (0..reader.read_count(true, 4)?)
        .map(|_| {
            let id = reader.read_i32()?;
            reader.take(16 + 3 * 8)?; // directory id, log end offset, two timestamps
            reader.skip_tagged_fields(true)?;
            Ok(id)
        })
        .collect()
}
