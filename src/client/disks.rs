//! A broker's data directories, and moves of replicas between them.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, ApiKey, DescribeLogDirsRequest};

use super::reassignments::TopicPartition;
use super::responses::{skip_throttle_time, text};
use super::topics::topic_name;
use super::{Client, ClientError};
use ringmain_cluster::planner::{Dir, FileSystems};
use ringmain_protocol::dir_details::{DirDetails, TAG};
use ringmain_protocol::wire::WireError;

/// One result of DescribeLogDirs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DescribedDir {
    pub path: String,
    pub error_code: i16,
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    /// Sizes in bytes.
    pub replicas: BTreeMap<TopicPartition, u64>,
    /// The bytes copied so far for each future replica in this directory.
    pub futures: BTreeMap<TopicPartition, u64>,
    /// Only from Ringmain.
    pub details: Option<DirDetails>,
}

impl DescribedDir {
    /// Whether it is online and not cordoned.
    pub fn takes_replicas(&self) -> bool {
        self.error_code == 0 && !self.details.as_ref().is_some_and(|it| it.is_cordoned)
    }

    /// As in [`FileSystems::new`].
    pub fn file_system(&self) -> Option<(u64, u64)> {
        self.details.as_ref()?.device.zip(self.total_bytes)
    }

    pub fn is_full(&self) -> bool {
        self.usable_bytes == Some(0) || self.details.as_ref().is_some_and(|it| it.is_full)
    }
}

/// The space of one node's directories.
pub fn file_systems<'a>(dirs: impl IntoIterator<Item = &'a DescribedDir>) -> FileSystems {
    let described = dirs.into_iter().map(|dir| {
        let details = dir.details.as_ref();
        let space = dir.total_bytes.zip(dir.usable_bytes);
        let reserved_bytes = details.map_or(0, |it| it.reserved_bytes);
        let known = space.map(|(total, free)| Dir {
            released_bytes: details.map_or(0, |it| it.released_bytes),
            ..Dir::new(total, reserved_bytes, free, dir.takes_replicas())
        });
        (known.unwrap_or_default(), dir.file_system())
    });
    FileSystems::new(&Vec::from_iter(described))
}

impl Client {
    pub fn describe_dirs(&mut self) -> Result<Vec<DescribedDir>, ClientError> {
        self.describe_dirs_with(None)
    }

    /// Like [`Self::describe_dirs`], without the replicas.
    pub fn describe_dir_space(&mut self) -> Result<Vec<DescribedDir>, ClientError> {
        self.describe_dirs_with(Some(Vec::new()))
    }

    fn describe_dirs_with(
        &mut self,
        topics: Option<Vec<DescribableLogDirTopic>>,
    ) -> Result<Vec<DescribedDir>, ClientError> {
        let api = ApiKey::DescribeLogDirs;
        let version = self.version(api, 2, 4)?;
        let request = DescribeLogDirsRequest::default()
            .with_topics(topics)
            .with_unknown_tagged_field(TAG, Bytes::new());
        let (code, dirs) = self.query(api, version, &request, read_dirs)?;
        let what = format!("no data directories from {}", self.address());
        ClientError::check(what, code, None)?;
        Ok(dirs)
    }

    /// Requests disk moves of replicas to the directory `path`. Returns the error codes of the rejected moves.
    pub fn move_to_dir(
        &mut self,
        path: &str,
        replicas: &[&TopicPartition],
    ) -> Result<Vec<(TopicPartition, i16)>, ClientError> {
        let api = ApiKey::AlterReplicaLogDirs;
        let version = self.version(api, 1, 1)?;
        let topics = replicas.chunk_by(|a, b| a.0 == b.0).map(|replicas| {
            AlterReplicaLogDirTopic::default()
                .with_name(topic_name(&replicas[0].0))
                .with_partitions(replicas.iter().map(|it| it.1).collect())
        });
        let dir = AlterReplicaLogDir::default()
            .with_path(text(path))
            .with_topics(topics.collect());
        let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
        self.query(api, version, &request, |body, _| read_refusals(body))
    }
}

/// DescribeLogDirs 1 to 4, with the top-level error code.
pub(super) fn read_dirs(body: &[u8], version: i16) -> Result<(i16, Vec<DescribedDir>), WireError> {
    let flexible = version >= 2;
    let mut reader = skip_throttle_time(body, true)?;
    let code = if version >= 3 { reader.read_i16()? } else { 0 };
    let mut dirs = Vec::new();
    for _ in 0..reader.read_count(flexible, 4)? {
        let mut dir = DescribedDir {
            error_code: reader.read_i16()?,
            path: reader.read_string(flexible)?.to_owned(),
            ..DescribedDir::default()
        };
        for _ in 0..reader.read_count(flexible, 2)? {
            let topic = reader.read_string(flexible)?;
            for _ in 0..reader.read_count(flexible, 21)? {
                let partition = reader.read_i32()?;
                let size = u64::try_from(reader.read_i64()?).unwrap_or(0);
                reader.read_i64()?; // offset lag
                let sizes = match reader.read_bool()? {
                    true => &mut dir.futures,
                    false => &mut dir.replicas,
                };
                sizes.insert((topic.to_owned(), partition), size);
                reader.skip_tagged_fields(flexible)?;
            }
            reader.skip_tagged_fields(flexible)?;
        }
        if version >= 4 {
            dir.total_bytes = reader.read_i64()?.try_into().ok();
            dir.usable_bytes = reader.read_i64()?.try_into().ok();
        }
        reader.read_tagged_fields(flexible, |tag, mut field| {
            if tag == TAG.unsigned_abs() {
                dir.details = serde_json::from_slice(field.take(field.remaining())?).ok();
            }
            Ok(())
        })?;
        dirs.push(dir);
    }
    Ok((code, dirs))
}

/// AlterReplicaLogDirs 1.
fn read_refusals(body: &[u8]) -> Result<Vec<(TopicPartition, i16)>, WireError> {
    let mut reader = skip_throttle_time(body, true)?;
    let mut refusals = Vec::new();
    for _ in 0..reader.read_count(false, 6)? {
        let topic = reader.read_string(false)?;
        for _ in 0..reader.read_count(false, 6)? {
            let (partition, code) = (reader.read_i32()?, reader.read_i16()?);
            if code != 0 {
                refusals.push(((topic.to_owned(), partition), code));
            }
        }
    }
    Ok(refusals)
}
