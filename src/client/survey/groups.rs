//! Surveys the group coordinators.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest,
    OffsetFetchRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use kafka_protocol::protocol::Encodable;

use super::{Gap, Survey};
use crate::groups::description::{read_classic_groups, read_consumer_groups, read_share_groups};
use crate::groups::share::{offsets_request, read_share_offsets};
use crate::groups::streams::{self, read_streams_groups};
use crate::groups::{GroupListing, GroupOffsets, MemberInfo, read_groups};
use crate::responses::{read_structs, skip_throttle_time, text};
use ringmain_base::compact::SortCompact;
use ringmain_protocol::wire::WireError;

/// Bounds the work of one request on a broker's core, and the size of its response.
pub const GROUPS_PER_REQUEST_MAX: usize = 128;

#[derive(Debug)]
pub struct SurveyedGroup {
    pub listing: GroupListing,
    pub coordinator: i32,
    /// Like `offsets`, `None` until the coordinator has described it.
    pub members: Option<Vec<MemberInfo>>,
    pub offsets: Option<GroupOffsets>,
    /// A share group's lag, by partition.
    pub share_lags: GroupOffsets,
}

impl SurveyedGroup {
    pub fn is_of_type(&self, name: &str) -> bool {
        let kind = self.listing.kind.as_deref();
        kind.is_some_and(|it| it.eq_ignore_ascii_case(name))
    }
}

impl Survey<'_> {
    /// Returns the groups whose id `is_wanted` accepts, sorted, and the errors of the nodes that could not be listed.
    pub fn list_groups(
        &mut self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> (Vec<SurveyedGroup>, BTreeMap<i32, Gap>) {
        let nodes = self.addresses.keys();
        let requests = nodes
            .map(|it| (*it, ListGroupsRequest::default()))
            .collect();
        let responses =
            self.query_nodes(ApiKey::ListGroups, 5, requests, |body| read_groups(body, 5));
        let (mut groups, mut gaps) = (Vec::new(), BTreeMap::new());
        for (coordinator, response) in responses {
            match response.and_then(|(code, listed)| Gap::check(code, listed)) {
                Ok(listed) => {
                    let wanted = listed.into_iter().filter(|it| is_wanted(&it.name));
                    groups.extend(wanted.map(|listing| SurveyedGroup {
                        members: (listing.state.as_deref() == Some("Empty")).then(Vec::new),
                        listing,
                        coordinator,
                        offsets: None,
                        share_lags: GroupOffsets::new(),
                    }));
                }
                Err(gap) => {
                    gaps.insert(coordinator, gap);
                }
            }
        }
        groups.sort_compact_by(|a, b| a.listing.name.cmp(&b.listing.name));
        // During a failover, two brokers may list a group.
        groups.dedup_by(|a, b| a.listing.name == b.listing.name);
        (groups, gaps)
    }

    /// Adds the members and offsets to `groups`, which must be sorted by id.
    pub fn describe_groups(&mut self, groups: &mut [SurveyedGroup]) {
        self.add_members(groups);
        self.add_offsets(groups);
    }

    fn add_members(&mut self, groups: &mut [SurveyedGroup]) {
        let all = &*groups;
        let of_type =
            |name| (all.iter()).filter(move |it| it.members.is_none() && it.is_of_type(name));
        let is_classic =
            |it: &&SurveyedGroup| it.listing.kind.is_none() || it.is_of_type("classic");
        let mut described = self.query_coordinators(
            (ApiKey::DescribeGroups, 6),
            all.iter()
                .filter(|it| it.members.is_none())
                .filter(is_classic),
            |ids| DescribeGroupsRequest::default().with_groups(ids),
            |body| read_classic_groups(body, 6),
        );
        described.extend(self.query_coordinators(
            (ApiKey::ConsumerGroupDescribe, 1),
            of_type("consumer"),
            |ids| ConsumerGroupDescribeRequest::default().with_group_ids(ids),
            |body| read_consumer_groups(body, 1),
        ));
        described.extend(self.query_coordinators(
            (ApiKey::StreamsGroupDescribe, streams::VERSION),
            of_type("streams"),
            |ids| StreamsGroupDescribeRequest::default().with_group_ids(ids),
            |body| read_streams_groups(body),
        ));
        described.extend(self.query_coordinators(
            (ApiKey::ShareGroupDescribe, 1),
            of_type("share"),
            |ids| ShareGroupDescribeRequest::default().with_group_ids(ids),
            |body| read_share_groups(body),
        ));
        for result in described.into_iter().filter(|it| it.code == 0) {
            if let Some(group) = find(groups, &result.id) {
                group.members = Some(result.group.info.members);
            }
        }
    }

    fn add_offsets(&mut self, groups: &mut [SurveyedGroup]) {
        let request = |ids: Vec<GroupId>| {
            let group = |id| {
                OffsetFetchRequestGroup::default()
                    .with_group_id(id)
                    .with_topics(None)
            };
            OffsetFetchRequest::default().with_groups(ids.into_iter().map(group).collect())
        };
        let api = (ApiKey::OffsetFetch, 8);
        let results = self.query_coordinators(
            api,
            groups.iter().filter(|it| !it.is_of_type("share")),
            request,
            |body| read_offsets(body),
        );
        for (id, offsets) in results {
            if let Some(group) = find(groups, &id) {
                group.offsets = offsets;
            }
        }
        let (api, shares) = (
            (ApiKey::DescribeShareGroupOffsets, 1),
            groups.iter().filter(|it| it.is_of_type("share")),
        );
        let results = self.query_coordinators(api, shares, offsets_request, |body| {
            read_share_offsets(body, 1)
        });
        for (id, status, positions) in results {
            if let Some(group) = find(groups, &id).filter(|_| !status.is_error()) {
                (group.offsets, group.share_lags) = (Some(positions.offsets), positions.lags);
            }
        }
    }

    /// A node that fails adds no results.
    fn query_coordinators<'g, R: Encodable, T>(
        &mut self,
        (api, version): (ApiKey, i16),
        groups: impl Iterator<Item = &'g SurveyedGroup>,
        request: impl Fn(Vec<GroupId>) -> R,
        read: impl Fn(&Bytes) -> Result<Vec<T>, WireError>,
    ) -> Vec<T> {
        let mut pending: BTreeMap<i32, Vec<GroupId>> = BTreeMap::new();
        for group in groups {
            let id = GroupId(text(&group.listing.name));
            pending.entry(group.coordinator).or_default().push(id);
        }
        let mut results = Vec::new();
        while !pending.is_empty() {
            let requests = pending.iter_mut().map(|(node, ids)| {
                let rest = ids.len().saturating_sub(GROUPS_PER_REQUEST_MAX);
                (*node, request(ids.split_off(rest)))
            });
            let requests = requests.collect();
            let responses = self.query_nodes(api, version, requests, &read);
            results.extend(responses.into_iter().flat_map(|it| it.1).flatten());
            pending.retain(|_, ids| !ids.is_empty());
        }
        results
    }
}

fn find<'a>(sorted: &'a mut [SurveyedGroup], id: &str) -> Option<&'a mut SurveyedGroup> {
    let index = sorted.binary_search_by(|it| it.listing.name.as_str().cmp(id));
    sorted.get_mut(index.ok()?)
}

/// OffsetFetch 8: each group's id, and its offsets unless it has an error.
fn read_offsets(body: &[u8]) -> Result<Vec<(String, Option<GroupOffsets>)>, WireError> {
    let mut reader = skip_throttle_time(body, true)?;
    read_structs(&mut reader, |reader| {
        let id = reader.read_string(true)?.to_owned();
        let mut offsets = GroupOffsets::new();
        read_structs(reader, |reader| {
            let topic = reader.read_string(true)?;
            read_structs(reader, |reader| {
                let (partition, offset) = (reader.read_i32()?, reader.read_i64()?);
                reader.read_i32()?; // leader epoch
                reader.read_nullable_string(true)?; // metadata
                if reader.read_i16()? == 0 && offset >= 0 {
                    offsets.insert((topic.to_owned(), partition), offset);
                }
                Ok(())
            })
        })?;
        Ok((id, (reader.read_i16()? == 0).then_some(offsets)))
    })
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn no_bytes_make_a_reader_panic(body: Vec<u8>, version in 0_i16..=6) {
            let _ = super::read_offsets(&body);
            let _ = super::read_share_groups(&body);
            let _ = super::read_streams_groups(&body);
            let _ = super::read_share_offsets(&body.clone().into(), version.min(1));
            let _ = super::read_classic_groups(&body, version);
            let _ = super::read_consumer_groups(&body, version.min(1));
        }
    }
}
