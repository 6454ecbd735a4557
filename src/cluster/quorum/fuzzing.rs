//! Entry points for `tests/fuzz`.

use std::path::Path;

use raft::prelude::{Entry, MessageType};

use super::file::{QuorumFile, path_in};
use super::log::{RaftLog, snapshot_of};
use super::messages::{Body, Message, RaftMessage, Sender};
use super::state::{Proposal, State, encode, entries_json};
use crate::MetadataImage;
use crate::entries::MetadataEntry;
use crate::store::{MetadataFiles, SnapshotPolicy, StoreError};
use ringmain_base::NodeId;

/// Replays `quorum.log`.
pub fn read_log(
    files: &impl MetadataFiles,
    data_dir: &Path,
    cluster_id: &str,
) -> Result<MetadataImage, StoreError> {
    super::directory::read_image(files, data_dir, cluster_id)
}

/// Writes `quorum.log` with a snapshot of `image`, and one committed proposal for each of `entries`.
pub fn write_log(
    files: &impl MetadataFiles,
    data_dir: &Path,
    image: MetadataImage,
    entries: &[MetadataEntry],
) -> Result<(), StoreError> {
    let mut log = RaftLog::new(State::founded(1, NodeId(1), image));
    let policy = SnapshotPolicy {
        log_bytes_max: 0,
        ..SnapshotPolicy::default()
    };
    let mut file = QuorumFile::create(files, path_in(data_dir), 1, &log, policy)?;
    for entry in proposals(&log.state, entries) {
        log.hard_state.commit = entry.index;
        file.append(&log.hard_state, &[entry])?;
    }
    Ok(())
}

/// Runs the checks that a message passes before raft-rs sees it.
pub fn check(message: Message) {
    if let Body::Raft(raft) = message.body {
        raft.checked(message.from.id, 100);
    }
}

/// An append and a snapshot, whose nested encodings a fuzzer would not find.
pub fn raft_messages(image: MetadataImage) -> [Message; 2] {
    let state = State::founded(1, NodeId(1), image);
    [MessageType::MsgAppend, MessageType::MsgSnapshot].map(|msg_type| {
        let mut message = raft::prelude::Message {
            msg_type,
            to: 2,
            term: state.term,
            log_term: state.term,
            index: state.index,
            ..Default::default()
        };
        if msg_type == MessageType::MsgSnapshot {
            message.set_snapshot(snapshot_of(&state, state.encode().into()));
        } else {
            message.entries = proposals(&state, &state.image.to_entries()[..2]).collect();
        }
        let raft = RaftMessage::new(&message).expect("these kinds cross the network");
        assert!(raft.clone().checked(1, state.index).is_some());
        let from = Sender {
            id: 1,
            node: NodeId(1),
            address: "node:9093".parse().expect("an address"),
            metadata_level: state.image.metadata_level(),
            cluster_id: Some(state.image.cluster_id().to_string()),
        };
        let body = Body::Raft(Box::new(raft));
        Message {
            from,
            body,
            position: None,
            clock: None,
        }
    })
}

fn proposals(state: &State, entries: &[MetadataEntry]) -> impl Iterator<Item = Entry> {
    entries.chunks(1).zip(0..).map(|(entry, id)| {
        let proposal = Proposal {
            id,
            base_version: state.image.version() + id as i64,
            entries: entries_json(entry),
        };
        Entry {
            term: state.term,
            index: state.index + 1 + id,
            data: encode(&proposal).into(),
            ..Entry::default()
        }
    })
}
