//! Best-effort queries: sends one request to every broker at once, without retries.
//!
//! [`Cluster`] retries until it has everything. A survey is for callers that must respond while a node is down: it
//! has a [`Gap`] for what is missing, and its round trips do not grow with the number of topics.

mod groups;
mod partitions;
mod transactions;

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Encodable;

use super::{ClientError, Cluster};
use ringmain_base::compact::CollectCompact;
use ringmain_protocol::wire::WireError;

pub use groups::{GROUPS_PER_REQUEST_MAX, SurveyedGroup};
pub use partitions::{FETCH_BYTES_MAX, FetchPosition, Fetched, PerTopic};

/// Why a result is missing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    #[error("node {0} does not respond; try again, or see `ringmain cluster status`")]
    Node(i32),
    #[error("it has no leader; `ringmain cluster status` says why")]
    NoLeader,
    #[error("its leader is changing; try again")]
    LeaderChange,
    #[error("{}", ClientError::refused("the broker refused", *.0, None))]
    Refused(i16),
    #[error("its leader does not tell")]
    Omitted,
}

impl Gap {
    /// Returns `value` if the error code is 0.
    pub(super) fn check<T>(code: i16, value: T) -> Found<T> {
        match code {
            0 => Ok(value),
            _ if super::cluster::is_leader_change(code) => Err(Self::LeaderChange),
            _ => Err(Self::Refused(code)),
        }
    }

    /// Whether the cause is an authorization failure.
    pub(crate) fn is_denied(&self) -> bool {
        *self == Self::Refused(ResponseError::TopicAuthorizationFailed.code())
    }
}

pub type Found<T> = Result<T, Gap>;

pub struct Survey<'a> {
    cluster: &'a mut Cluster,
    /// The nodes that are not fenced and have not failed in this survey.
    addresses: BTreeMap<i32, String>,
    is_throttled: bool,
}

impl<'a> Survey<'a> {
    pub fn new(cluster: &'a mut Cluster) -> Result<Self, ClientError> {
        let brokers = cluster.live_brokers()?.into_iter();
        Ok(Self {
            cluster,
            addresses: brokers.map(|it| (it.id, it.address)).collect_compact(),
            is_throttled: false,
        })
    }

    /// Whether a fetch was throttled, so that another request would have to wait.
    pub(crate) fn is_throttled(&self) -> bool {
        self.is_throttled
    }

    /// Sends each node its request, and only then reads the responses. Both lists are in the order of the nodes' ids.
    /// They are not maps, because each kind of map adds much to the build time.
    fn query_nodes<T>(
        &mut self,
        api: ApiKey,
        version: i16,
        requests: Vec<(i32, impl Encodable)>,
        read: impl Fn(&Bytes) -> Result<T, WireError>,
    ) -> Vec<(i32, Found<T>)> {
        let mut sent = Vec::new();
        for (node, request) in requests {
            let in_flight_request = self.addresses.get(&node).and_then(|address| {
                let client = self.cluster.broker(address).ok()?;
                client.version(api, version, version).ok()?;
                Some((
                    address.clone(),
                    client.send_request(api, version, &request).ok()?,
                ))
            });
            sent.push((node, in_flight_request));
        }
        let mut responses = Vec::new();
        for (node, in_flight_request) in sent {
            let response = in_flight_request.and_then(|(address, in_flight_request)| {
                let client = self.cluster.broker(&address).ok()?;
                let body = client.response(&in_flight_request).ok()?;
                self.is_throttled |= api == ApiKey::Fetch && client.throttled_until().is_some();
                read(&body).ok()
            });
            if response.is_none() {
                self.addresses.remove(&node);
            }
            responses.push((node, response.ok_or(Gap::Node(node))));
        }
        responses
    }
}

fn response_of<T>(responses: &mut [(i32, T)], node: i32) -> Option<&mut T> {
    let index = responses.binary_search_by_key(&node, |it| it.0).ok()?;
    Some(&mut responses[index].1)
}
