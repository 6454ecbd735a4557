//! DescribeLogDirs and AlterReplicaLogDirs.

use std::path::{Path, PathBuf};

use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};

use super::calls::{name, text};
use super::waiting::wait_equal;
use super::wire::Wire;

pub const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// Returns the error code.
pub fn move_to(wire: &mut Wire, topic: &str, partition: i32, dir: &Path) -> i16 {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    let dir = AlterReplicaLogDir::default()
        .with_path(text(&dir.to_string_lossy()))
        .with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
    wire.call(2, &request).results[0].partitions[0].error_code
}

/// The directory of a replica, and that of its future replica.
pub fn places(wire: &mut Wire, topic: &str, partition: i32) -> [Option<PathBuf>; 2] {
    let mut places = [None, None];
    let request = DescribeLogDirsRequest::default().with_topics(None);
    for dir in wire.call(4, &request).results {
        let topics = dir.topics.iter().filter(|it| it.name == name(topic));
        for replica in topics.flat_map(|it| &it.partitions) {
            if replica.partition_index == partition {
                places[usize::from(replica.is_future_key)] = Some(dir.log_dir.as_str().into());
            }
        }
    }
    places
}

#[track_caller]
pub fn wait_settled(wire: &mut Wire, topic: &str, partition: i32, dir: &Path) {
    let expected = [Some(dir.to_owned()), None];
    wait_equal("the replica's directory", expected, || {
        places(wire, topic, partition)
    });
}
