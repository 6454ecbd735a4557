//! Partition reassignments (KIP-455) and leader elections.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError::{
    ElectionNotNeeded, EligibleLeadersNotAvailable, NoReassignmentInProgress,
    PreferredLeaderNotAvailable, UnknownTopicOrPartition, UnsupportedVersion,
};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, ApiKey, BrokerId, ElectLeadersRequest,
    ListPartitionReassignmentsRequest,
};

use super::cluster::Cluster;
use super::connection::Client;
use super::error::ClientError;
use super::metadata::read_brokers;
use super::responses::Status;
use super::topics::topic_name;
use ringmain_cluster::controller::throttles::{TAG, Throttle};
use ringmain_protocol::wire::{Reader, WireError};

/// Keeps a request and its metadata entry well below the brokers' limits.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 5_000;

pub type TopicPartition = (String, i32);
pub type Reassignments = BTreeMap<TopicPartition, Reassignment>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    pub original: Vec<i32>,
    pub target: Vec<i32>,
}

impl Reassignment {
    pub fn adding(&self) -> impl Iterator<Item = i32> {
        self.target
            .iter()
            .copied()
            .filter(|it| !self.original.contains(it))
    }
}

/// The election type, with the protocol's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    Preferred = 0,
    Unclean = 1,
}

impl Cluster {
    /// Returns each partition's error code: 0, or that it needs no election, has no candidate or does not exist.
    /// Any other code fails the call.
    pub fn elect_leaders(
        &mut self,
        partitions: &[TopicPartition],
        election: Election,
    ) -> Result<Vec<(TopicPartition, i16)>, ClientError> {
        let mut codes = Vec::new();
        for chunk in partitions.chunks(PARTITIONS_PER_REQUEST_MAX) {
            codes.extend(self.with_failover(|it| it.home().elect_leaders(chunk, election))?);
        }
        Ok(codes)
    }
}

impl Client {
    pub fn reassignments(&mut self) -> Result<Reassignments, ClientError> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let (status, running) =
            self.call_and_read(ApiKey::ListPartitionReassignments, 0, &request, |reader| {
                Ok((
                    Status::read(reader)?,
                    read_partitions(reader, read_reassignment)?,
                ))
            })?;
        status.check("cannot list reassignments", &[])?;
        Ok(running)
    }

    /// Sets each partition's target replicas; `None` cancels. Partitions that no longer exist are skipped. The
    /// throttle lasts until these moves have ended.
    pub fn reassign(
        &mut self,
        targets: &[(&TopicPartition, Option<&[i32]>)],
        throttle: Option<Throttle>,
    ) -> Result<(), ClientError> {
        // Kafka and earlier releases would ignore the throttle, and copy at full speed.
        if throttle.is_some() && !self.alter_reassignments(&[], throttle)? {
            return Err(ClientError::Refused {
                what: format!("{} cannot end a throttle with its moves", self.address()),
                code: UnsupportedVersion.code(),
                reason:
                    "that needs Ringmain 0.6.0; leave out --throttle. With an earlier release, \
                         `ringmain cluster reassignments --throttle RATE` sets a lasting one"
                        .to_owned(),
            });
        }
        self.alter_reassignments(targets, throttle).map(drop)
    }

    /// Returns whether the broker has accepted a throttle.
    fn alter_reassignments(
        &mut self,
        targets: &[(&TopicPartition, Option<&[i32]>)],
        throttle: Option<Throttle>,
    ) -> Result<bool, ClientError> {
        let topics = targets.chunk_by(|a, b| a.0.0 == b.0.0).map(|topic| {
            let partitions = topic.iter().map(|((_, index), target)| {
                ReassignablePartition::default()
                    .with_partition_index(*index)
                    .with_replicas(target.map(|it| it.iter().copied().map(BrokerId).collect()))
            });
            ReassignableTopic::default()
                .with_name(topic_name(&topic[0].0.0))
                .with_partitions(partitions.collect())
        });
        let mut request =
            AlterPartitionReassignmentsRequest::default().with_topics(topics.collect());
        let field = throttle.map(|it| (TAG, Bytes::copy_from_slice(&it.to_bytes())));
        request.unknown_tagged_fields.extend(field);
        let mut is_throttled = false;
        let (status, results) =
            self.call_and_read(ApiKey::AlterPartitionReassignments, 0, &request, |reader| {
                let status = Status::read(reader)?;
                let results = read_partitions(reader, Status::read)?;
                reader.read_tagged_fields(true, |tag, _| {
                    is_throttled |= tag == TAG.unsigned_abs();
                    Ok(())
                })?;
                Ok((status, results))
            })?;
        status.check("cannot change reassignments", &[])?;
        for ((topic, index), status) in &results {
            status.check(
                &format!("cannot change the reassignment of {topic}-{index}"),
                &[UnknownTopicOrPartition, NoReassignmentInProgress],
            )?;
        }
        Ok(is_throttled)
    }

    fn elect_leaders(
        &mut self,
        partitions: &[TopicPartition],
        election: Election,
    ) -> Result<Vec<(TopicPartition, i16)>, ClientError> {
        let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|topic| {
            TopicPartitions::default()
                .with_topic(topic_name(&topic[0].0))
                .with_partitions(topic.iter().map(|it| it.1).collect())
        });
        let request = ElectLeadersRequest::default()
            .with_election_type(election as i8)
            .with_topic_partitions(Some(topics.collect()));
        let (code, results) = self.call_and_read(ApiKey::ElectLeaders, 2, &request, |reader| {
            Ok((reader.read_i16()?, read_partitions(reader, Status::read)?))
        })?;
        for status in results.values().chain([&Status(code, None)]) {
            status.check(
                "cannot elect leaders",
                &[
                    UnknownTopicOrPartition,
                    ElectionNotNeeded,
                    PreferredLeaderNotAvailable,
                    EligibleLeadersNotAvailable,
                ],
            )?;
        }
        Ok(results.into_iter().map(|(name, it)| (name, it.0)).collect())
    }
}

fn read_partitions<T>(
    reader: &mut Reader<'_>,
    read: fn(&mut Reader<'_>) -> Result<T, WireError>,
) -> Result<BTreeMap<TopicPartition, T>, WireError> {
    let mut partitions = BTreeMap::new();
    for _ in 0..reader.read_count(true, 3)? {
        let topic = reader.read_string(true)?;
        for _ in 0..reader.read_count(true, 8)? {
            partitions.insert((topic.to_owned(), reader.read_i32()?), read(reader)?);
            reader.skip_tagged_fields(true)?;
        }
        reader.skip_tagged_fields(true)?;
    }
    Ok(partitions)
}

fn read_reassignment(reader: &mut Reader<'_>) -> Result<Reassignment, WireError> {
    let replicas = read_brokers(reader, true)?;
    let (adding, removing) = (read_brokers(reader, true)?, read_brokers(reader, true)?);
    let without = |others: &[i32]| {
        replicas
            .iter()
            .copied()
            .filter(|it| !others.contains(it))
            .collect()
    };
    Ok(Reassignment {
        original: without(&adding),
        target: without(&removing),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn no_bytes_make_a_reader_panic(body: Vec<u8>) {
            let _ = read_partitions(&mut Reader::of_response(&body), read_reassignment);
            let _ = read_partitions(&mut Reader::of_response(&body), Status::read);
        }
    }
}
