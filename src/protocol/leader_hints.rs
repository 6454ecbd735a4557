//! The current leaders in Produce and Fetch responses (KIP-951), which save clients a Metadata request after an election.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};

use super::wire::Writer;
use ringmain_base::{LeaderEpoch, NodeId, Offset};

pub const PRODUCE_HINTS_FROM: i16 = 10;
pub const FETCH_HINTS_FROM: i16 = 16;
const NODE_ENDPOINTS_TAG: u32 = 0;
const DIVERGING_EPOCH_TAG: u32 = 0;

/// Empty for earlier versions.
#[derive(Debug, Default)]
pub struct LeaderHints {
    /// Keyed by the partition's index in the response, counted across all topics.
    pub leaders: BTreeMap<usize, (NodeId, LeaderEpoch)>,
    pub endpoints: BTreeMap<NodeId, NodeEndpoint>,
    /// Fetch only: the preferred read replicas (KIP-392), keyed like `leaders`.
    pub read_replicas: BTreeMap<usize, NodeId>,
    /// Fetch only: the last epoch that the client's log shares with this one, and its end offset (KIP-595), keyed like
    /// `leaders`.
    pub diverging_epochs: BTreeMap<usize, (LeaderEpoch, Offset)>,
}

#[derive(Debug)]
pub struct NodeEndpoint {
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl LeaderHints {
    /// Ends a partition with its tagged fields.
    pub(super) fn put_leader(&self, buffer: &mut BytesMut, place: usize, tag: u32, flexible: bool) {
        let Some((node, epoch)) = self.leaders.get(&place) else {
            return buffer.put_no_tags(flexible);
        };
        let mut field = BytesMut::new();
        field.put_i32(node.0);
        field.put_i32(epoch.0);
        field.put_no_tags(true);
        put_only_tag(buffer, tag, &field);
    }

    /// Ends a partition of a Fetch response. A diverging partition has no error, and so no current leader.
    pub(super) fn put_fetch_tags(&self, buffer: &mut BytesMut, place: usize, flexible: bool) {
        const CURRENT_LEADER_TAG: u32 = 1;
        let Some((epoch, end_offset)) = self.diverging_epochs.get(&place) else {
            return self.put_leader(buffer, place, CURRENT_LEADER_TAG, flexible);
        };
        let mut field = BytesMut::new();
        field.put_i32(epoch.0);
        field.put_i64(end_offset.0);
        field.put_no_tags(true);
        put_only_tag(buffer, DIVERGING_EPOCH_TAG, &field);
    }

    /// Ends the response with its tagged fields.
    pub(super) fn put_endpoints(&self, buffer: &mut BytesMut, flexible: bool) {
        if self.endpoints.is_empty() {
            return buffer.put_no_tags(flexible);
        }
        let mut field = BytesMut::new();
        self.put_endpoint_array(&mut field);
        put_only_tag(buffer, NODE_ENDPOINTS_TAG, &field);
    }

    pub(super) fn put_endpoint_array(&self, field: &mut BytesMut) {
        field.put_count(self.endpoints.len(), true);
        for (node, endpoint) in &self.endpoints {
            field.put_i32(node.0);
            field.put_string(&endpoint.host, true);
            field.put_i32(endpoint.port.into());
            field.put_nullable_string(endpoint.rack.as_deref(), true);
            field.put_no_tags(true);
        }
    }
}

fn put_only_tag(buffer: &mut BytesMut, tag: u32, field: &[u8]) {
    buffer.put_unsigned_varint(1);
    buffer.put_unsigned_varint(tag);
    buffer.put_unsigned_varint(field.len() as u32);
    buffer.put_slice(field);
}
