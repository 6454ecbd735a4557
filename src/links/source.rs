//! Connections to the brokers of a link's source. Errors are text for the link's user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::text::{printable, shortened, shortened_to};
use ringmain_client::connection::host_of;
use ringmain_client::connector::Connector;
use ringmain_client::error::error_name;
use ringmain_client::{Client, ClientError, ClusterInfo, ConnectOptions, TopicInfo};
use ringmain_cluster::links::LinkSpec;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Limits the connections and threads that a node opens for one source.
pub(super) const BROKERS_MAX: usize = 500;

/// How to reach the source, and which cluster it must be.
pub(super) struct Access {
    addresses: Vec<String>,
    connector: Connector,
    cluster_id: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("{0}")]
    Failed(String),
    #[error(
        "{address} belongs to cluster {found} now, and the link copies cluster {expected}; correct it with `ringmain link alter --source`, or keep the copy with `ringmain link failover`"
    )]
    OtherCluster {
        address: String,
        found: String,
        expected: String,
    },
}

impl From<ClientError> for ConnectError {
    fn from(error: ClientError) -> Self {
        Self::Failed(explain(error))
    }
}

impl From<ConnectError> for String {
    fn from(error: ConnectError) -> Self {
        printable(&error.to_string())
    }
}

impl Access {
    pub fn new(spec: &LinkSpec, cluster_id: Option<&str>) -> Result<Arc<Self>, String> {
        let addresses: Vec<String> = spec
            .source
            .split(',')
            // A password before the host would appear in each error. It is never used.
            .map(|it| it.rsplit('@').next().unwrap_or(it).trim().to_owned())
            .collect();
        for address in &addresses {
            host_of(address).map_err(explain)?;
        }
        let properties = spec.client.receive()?;
        let options = ConnectOptions {
            timeout: TIMEOUT,
            client_id: properties
                .get("client.id")
                .unwrap_or("ringmain-link")
                .to_owned(),
        };
        let connector = Connector::load(&properties).map_err(|it| it.to_string())?;
        Ok(Arc::new(Self {
            addresses,
            connector: connector.with_options(options),
            cluster_id: cluster_id.map(str::to_owned),
        }))
    }

    pub fn connect(&self, address: &str) -> Result<Client, ConnectError> {
        let connected = self.connector.connect(address);
        let mut client =
            connected.map_err(
                |error| match self.addresses.iter().any(|it| it == address) {
                    true => error,
                    false => error.of_advertised(),
                },
            )?;
        if let Some(expected) = &self.cluster_id {
            let found = client.metadata(Some(&[]))?.cluster_id;
            if found.as_ref() != Some(expected) {
                return Err(ConnectError::OtherCluster {
                    address: address.to_owned(),
                    found: shortened(&found.unwrap_or_default()).into_owned(),
                    expected: expected.clone(),
                });
            }
        }
        Ok(client)
    }
}

/// Replaces the client's advice, which is meant for commands that take `--bootstrap`.
pub(super) fn explain(error: ClientError) -> String {
    let text = match &error {
        ClientError::Connect { address, source } if error.is_transient() => {
            format!(
                "cannot connect to the source at {address}: {}",
                source.kind()
            )
        }
        ClientError::Refused {
            what,
            code: code @ 29..=31,
            ..
        } => {
            format!(
                "{what}: the link's user lacks the right at the source ({})",
                error_name(*code)
            )
        }
        _ => error.to_string().replace("--bootstrap", "--source"),
    };
    printable(&shortened_to(&text, 1000))
}

/// One broker's view of the source.
#[derive(Debug, Default)]
pub(super) struct SourceMetadata {
    pub info: ClusterInfo,
}

impl SourceMetadata {
    pub fn topic(&self, name: &str) -> Option<&TopicInfo> {
        let topics = &self.info.topics;
        let found = topics.binary_search_by(|it| it.name.as_str().cmp(name));
        found.ok().map(|at| &topics[at])
    }

    pub fn leader_epoch(&self, topic: &str, partition: i32) -> Option<i32> {
        let partitions = &self.topic(topic)?.partitions;
        let found = partitions.binary_search_by_key(&partition, |it| it.index);
        found.ok().map(|at| partitions[at].leader_epoch)
    }

    /// Compares the first leader epoch that differs, or else the number of partitions.
    fn is_newer_than(&self, other: &Self) -> bool {
        for topic in &self.info.topics {
            if other.topic(&topic.name).is_none_or(|it| it.id != topic.id) {
                continue;
            }
            for partition in &topic.partitions {
                let epoch = |it: &Self| it.leader_epoch(&topic.name, partition.index);
                if let Some((ours, theirs)) = epoch(self).zip(epoch(other))
                    && ours != theirs
                {
                    return ours > theirs;
                }
            }
        }
        let count = |it: &Self| {
            it.info
                .topics
                .iter()
                .map(|topic| topic.partitions.len())
                .sum::<usize>()
        };
        count(self) > count(other)
    }
}

/// One thread's connections, each opened when it is needed.
pub(super) struct Source {
    access: Arc<Access>,
    clients: BTreeMap<String, Client>,
    /// The brokers that the source last listed, in the order in which they are tried.
    known: Vec<String>,
}

impl Source {
    pub fn new(access: Arc<Access>) -> Self {
        Self {
            access,
            clients: BTreeMap::new(),
            known: Vec::new(),
        }
    }

    /// Connects to the first of the link's addresses that works. Later requests try that address first.
    pub fn connect(&mut self) -> Result<(), ConnectError> {
        let mut result = Ok(());
        for address in &self.access.addresses {
            match self.access.connect(address) {
                Ok(client) => {
                    self.clients.insert(address.clone(), client);
                    self.known = vec![address.clone()];
                    return Ok(());
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// The inner error is an error response from a reachable broker.
    pub fn try_call<T>(
        &mut self,
        address: &str,
        mut request: impl FnMut(&mut Client) -> Result<T, ClientError>,
    ) -> Result<Result<T, ClientError>, String> {
        loop {
            let kept = self.clients.remove(address);
            let is_new = kept.is_none();
            let mut client = kept.map_or_else(|| self.access.connect(address), Ok)?;
            match request(&mut client) {
                answer @ (Ok(_)
                | Err(ClientError::Refused { .. } | ClientError::Version { .. })) => {
                    if self.clients.len() < BROKERS_MAX {
                        self.clients.insert(address.to_owned(), client);
                    }
                    return Ok(answer);
                }
                Err(ClientError::Lost { .. }) if !is_new => {}
                Err(error) => return Err(explain(error)),
            }
        }
    }

    pub fn call<T>(
        &mut self,
        address: &str,
        request: impl FnMut(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, String> {
        self.try_call(address, request)?.map_err(explain)
    }

    /// Tries the brokers in order until one responds.
    pub fn try_call_any<T>(
        &mut self,
        mut request: impl FnMut(&mut Client) -> Result<T, ClientError>,
    ) -> Result<Result<T, ClientError>, String> {
        let mut addresses = self.known.clone();
        addresses.extend(
            self.access
                .addresses
                .iter()
                .filter(|it| !self.known.contains(it))
                .cloned(),
        );
        let mut failure = String::new();
        for address in addresses {
            match self.try_call(&address, &mut request) {
                Ok(answer) => {
                    let place = self.known.iter().position(|it| *it == address);
                    self.known.rotate_left(place.unwrap_or(0));
                    return Ok(answer);
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Returns the newer of two brokers' responses, because a broker that is partitioned from its cluster still names
    /// itself as the leader.
    pub fn metadata(&mut self, topics: Option<&[&str]>) -> Result<SourceMetadata, String> {
        let mut newest = self.metadata_of_any(topics)?;
        self.learn_brokers(&newest.info);
        if self.known.len() > 1 {
            self.known.rotate_left(1);
            if let Ok(other) = self.metadata_of_any(topics)
                && other.is_newer_than(&newest)
            {
                self.learn_brokers(&other.info);
                newest = other;
            }
        }
        Ok(newest)
    }

    /// Whether two brokers, as in [`Self::metadata`], list the brokers of `info`.
    pub fn has_brokers_of(&mut self, info: &ClusterInfo) -> bool {
        let addresses = |info: &ClusterInfo| -> BTreeSet<String> {
            info.brokers.iter().map(|it| it.address.clone()).collect()
        };
        !self.known.is_empty()
            && (0..self.known.len().min(2)).all(|_| {
                self.known.rotate_left(1);
                self.metadata_of_any(Some(&[]))
                    .is_ok_and(|it| addresses(&it.info) == addresses(info))
            })
    }

    fn metadata_of_any(&mut self, topics: Option<&[&str]>) -> Result<SourceMetadata, String> {
        let asked = self.try_call_any(|client| client.metadata(topics));
        let info = asked?.map_err(explain)?;
        match info.brokers.len() > BROKERS_MAX {
            true => Err(format!("the source has more than {BROKERS_MAX} brokers")),
            false => Ok(SourceMetadata { info }),
        }
    }

    fn learn_brokers(&mut self, info: &ClusterInfo) {
        let listed: Vec<&String> = info.brokers.iter().map(|it| &it.address).collect();
        self.known.retain(|it| listed.contains(&it));
        for address in listed {
            if !self.known.contains(address) {
                self.known.push(address.clone());
            }
        }
    }

    /// The offset of each partition of the topics, in their order, from the leaders. Each broker is asked once.
    pub fn offsets(
        &mut self,
        topics: &[&TopicInfo],
        time: i64,
        read_committed: bool,
    ) -> Vec<Result<i64, String>> {
        let (mut results, mut by_leader) = (Vec::new(), BTreeMap::<_, (Vec<_>, Vec<_>)>::new());
        for topic in topics {
            for partition in &topic.partitions {
                if let Some(leader) = &partition.leader {
                    let (places, wanted) = by_leader.entry(leader).or_default();
                    places.push(results.len());
                    wanted.push((topic.name.as_str(), partition.index));
                }
                results.push(Err(NO_LEADER.to_owned()));
            }
        }
        for (leader, (places, wanted)) in by_leader {
            let answer = self.call(leader, |it| {
                it.source_offsets(&wanted, time, read_committed)
            });
            for (index, place) in places.into_iter().enumerate() {
                results[place] = match &answer {
                    Ok(offsets) => offsets[index].map_err(refusal),
                    Err(error) => Err(error.clone()),
                };
            }
        }
        results
    }
}

pub(super) const NO_LEADER: &str = "it has no leader at the source";

/// Returns the message for a topic's or partition's error code.
pub(super) fn refusal(code: i16) -> String {
    match code == kafka_protocol::ResponseError::TopicAuthorizationFailed.code() {
        true => "the link's user may not read the topic at the source; grant it Read and DescribeConfigs there, and mind that any ACL on a topic, even a denial, ends allow.everyone.if.no.acl.found for it (TOPIC_AUTHORIZATION_FAILED)".to_owned(),
        false => format!("the source responds with {}", error_name(code)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;
    use ringmain_client::PartitionInfo;

    fn view(id: u128, epochs: &[i32]) -> SourceMetadata {
        let partitions = (0..).zip(epochs).map(|(index, epoch)| PartitionInfo {
            index,
            leader_epoch: *epoch,
            ..PartitionInfo::default()
        });
        let mut view = SourceMetadata::default();
        view.info.topics.push(TopicInfo {
            name: "t".to_owned(),
            id: TopicId(uuid::Uuid::from_u128(id)),
            error_code: 0,
            is_internal: false,
            partitions: partitions.collect(),
        });
        view
    }

    #[test]
    fn a_broker_that_has_missed_an_election_or_a_partition_is_not_believed() {
        let known = view(1, &[3, 3]);
        for (other, is_newer) in [
            (view(1, &[3, 4]), true),
            (view(1, &[3, 3, 0]), true),
            (view(1, &[3, 3]), false),
            (view(1, &[3, 2, 0]), false),
            (view(2, &[9, 9]), false),
        ] {
            assert_eq!(other.is_newer_than(&known), is_newer, "{other:?}");
        }
    }
}
