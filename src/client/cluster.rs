//! A cluster client: discovers the brokers, and routes each request to the broker that serves it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::configs::{DescribedConfig, Resource};
use super::connection::{Client, ConnectOptions};
use super::connector::Connector;
use super::error::ClientError;
use super::metadata::{BrokerInfo, ClusterInfo, TopicInfo};
use super::retry::Retry;
use super::topics::{PartitionSizes, PerPartition};
use ringmain_base::compact::{CollectCompact, SortCompact};

/// How long a command waits for its change to propagate to one broker.
pub(super) const PROPAGATION_WAIT_MAX: Duration = Duration::from_secs(2);
/// The minimum Jaro-Winkler similarity at which an existing topic is suggested for an unknown name.
const SIMILARITY_MIN: f64 = 0.8;

/// Connections to the brokers of one cluster, each opened when it is needed.
#[derive(Debug)]
pub struct Cluster {
    connector: Connector,
    /// The bootstrap addresses given to [`Cluster::connect`], used to replace `home`.
    bootstrap: String,
    /// The first reachable bootstrap broker. It serves the requests that any broker can handle.
    home: Client,
    /// Keyed by the advertised `HOST:PORT`.
    others: BTreeMap<String, Client>,
    /// The brokers in the last metadata response: candidates to replace a lost `home`.
    known: Vec<String>,
    /// Whether the nodes are controllers instead of brokers (KIP-919). Then `home` is the active one.
    uses_controllers: bool,
}

/// As in Kafka's clients, an address may start with a listener's name, which says nothing about the protocol.
pub fn bootstrap_addresses(bootstrap: &str) -> Vec<&str> {
    let items = bootstrap.split(',').map(str::trim);
    let items = items.filter(|it| !it.is_empty());
    items
        .map(|it| it.split_once("://").map_or(it, |(_, address)| address))
        .collect()
}

impl Cluster {
    /// Connects to the first of `HOST:PORT[,HOST:PORT...]` that responds. A `NAME://` prefix is ignored.
    ///
    /// If no address responds, returns the first address's error. After a TLS or SASL failure, no other broker is tried.
    pub fn connect(bootstrap: &str, connector: &Connector) -> Result<Self, ClientError> {
        let mut failure = None;
        let addresses = bootstrap_addresses(bootstrap);
        for address in &addresses {
            match connector.connect(address) {
                Ok(home) => {
                    return Ok(Self {
                        connector: connector.clone(),
                        bootstrap: addresses.join(","),
                        home,
                        others: BTreeMap::new(),
                        known: Vec::new(),
                        uses_controllers: false,
                    });
                }
                Err(error) if error.is_security_failure() => return Err(error),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.unwrap_or_else(|| ClientError::Address(bootstrap.to_owned())))
    }

    /// Connects to controller listeners. The voters take the place of the brokers, and there are no topics.
    pub fn connect_to_controllers(
        bootstrap: &str,
        connector: &Connector,
    ) -> Result<Self, ClientError> {
        let mut cluster = Self::connect(bootstrap, connector)?;
        cluster.uses_controllers = true;
        cluster.with_retries(Self::find_active_controller)?;
        Ok(cluster)
    }

    pub fn uses_controllers(&self) -> bool {
        self.uses_controllers
    }

    /// Makes the active controller `home`, because Kafka's standby controllers reject changes.
    fn find_active_controller(&mut self) -> Result<(), ClientError> {
        let info = self.metadata(Some(&[]))?;
        if let Some(active) = info.controller.and_then(|id| info.broker(id))
            && active.address != self.home.address()
        {
            let client = self.connector.connect(&active.address);
            self.home = client.map_err(ClientError::of_advertised)?;
        }
        Ok(())
    }

    /// The bootstrap connection, for requests that any broker can serve.
    pub fn home(&mut self) -> &mut Client {
        &mut self.home
    }

    pub fn options(&self) -> &ConnectOptions {
        &self.connector.options
    }

    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Retries `operation` for up to the options' timeout while a broker is not ready, and reconnects if a connection was
    /// lost. Brokers close idle connections, and all connections when they stop.
    pub fn with_retries<T>(
        &mut self,
        mut operation: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let (mut retry, mut was_lost) = (None, false);
        loop {
            match operation(self) {
                Ok(result) => return Ok(result),
                Err(error) => self.prepare_retry(error, &mut retry, &mut was_lost)?,
            }
        }
    }

    /// Backs off and replaces a lost connection, or returns the final error. The timeout runs from the first failure.
    /// Not generic, because [`Cluster::with_retries`] is compiled for each of its many callers.
    fn prepare_retry(
        &mut self,
        mut error: ClientError,
        retry: &mut Option<Retry>,
        was_lost: &mut bool,
    ) -> Result<(), ClientError> {
        let retry = retry.get_or_insert_with(|| Retry::new(self.options().timeout));
        let mut must_reconnect = false;
        loop {
            must_reconnect |= match error {
                ClientError::Lost { .. } => true,
                // Another broker may take over. With only one, these errors are reported at once.
                ClientError::Advertised { .. } | ClientError::Timeout { .. } => {
                    self.known.len() > 1
                }
                _ => false,
            };
            *was_lost |= must_reconnect;
            let is_worth_it = *was_lost || matches!(error, ClientError::Refused { .. });
            if !is_worth_it || !error.is_transient() || !retry.wait() {
                return Err(error);
            }
            match must_reconnect.then(|| self.reconnect()) {
                Some(Err(failure)) => error = failure,
                _ => return Ok(()),
            }
        }
    }

    /// Like [`Cluster::with_retries`], for requests that need the quorum. Also replaces a `home` that cannot reach the
    /// controller.
    pub fn with_failover<T>(
        &mut self,
        mut operation: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let not_controller = kafka_protocol::ResponseError::NotController.code();
        self.with_retries(|cluster| {
            cluster.discover()?;
            let result = operation(cluster);
            if matches!(result, Err(ClientError::Refused { code, .. }) if code == not_controller) {
                cluster.reconnect()?;
            }
            result
        })
    }

    pub fn live_brokers(&mut self) -> Result<Vec<BrokerInfo>, ClientError> {
        Ok(self.metadata(Some(&[]))?.brokers)
    }

    /// Returns the registered brokers that are fenced. Kafka before 4.0 reports none.
    pub fn fenced_brokers(&mut self) -> Result<Vec<i32>, ClientError> {
        let registered = match self.home.registered_brokers() {
            Err(ClientError::Version { .. }) => Vec::new(),
            registered => registered?,
        };
        let fenced = registered.iter().filter(|it| it.is_fenced);
        Ok(fenced.map(|it| it.id).collect())
    }

    /// Reads a setting from an arbitrary broker; `None` if the broker has no such setting.
    pub fn broker_setting(&mut self, name: &str) -> Result<Option<DescribedConfig>, ClientError> {
        self.with_failover(|cluster| match cluster.live_brokers()?.first() {
            Some(it) => Ok(cluster
                .broker(&it.address)?
                .describe_configs(Resource::Broker(it.id), Some(&[name]))?
                .pop()),
            None => Ok(None),
        })
    }

    /// Tries the current `home` last: it may be hung, or partitioned and serving stale metadata.
    fn reconnect(&mut self) -> Result<(), ClientError> {
        let mut addresses: Vec<&str> = self.bootstrap.split(',').map(str::trim).collect();
        // The console reconnects only to its own node.
        if self.known.len() > 1 && self.connector.dialer().is_none() {
            addresses.extend(self.known.iter().map(String::as_str));
        }
        self.home =
            Self::connect_avoiding(&addresses.join(","), self.home.address(), &self.connector)?
                .home;
        self.others.clear();
        if self.uses_controllers {
            self.find_active_controller()?;
        }
        Ok(())
    }

    /// Prepares a pooled `Cluster` for reuse. Returns `None` if `home` has become unusable.
    pub fn reused(mut self) -> Option<Self> {
        self.others.retain(|_, client| client.is_reusable());
        self.home.is_reusable().then_some(self)
    }

    /// Like [`Cluster::connect`], but tries `suspect` only if no other broker responds.
    pub(super) fn connect_avoiding(
        bootstrap: &str,
        suspect: &str,
        connector: &Connector,
    ) -> Result<Self, ClientError> {
        let mut addresses: Vec<&str> = bootstrap.split(',').collect();
        addresses.sort_compact_by_key(|address| *address == suspect);
        addresses.dedup();
        Self::connect(&addresses.join(","), connector)
    }

    /// If another replica can take over, adds the request timeout, so that a hung leader still leaves time to retry.
    pub(super) fn retry_time(&self, topic: &TopicInfo, timeout: Duration) -> Duration {
        match topic.partitions.iter().any(|it| it.replicas.len() > 1) {
            true => timeout.saturating_add(self.options().timeout),
            false => timeout,
        }
    }

    /// Requests metadata from `home` without retries, and caches the broker addresses.
    pub fn metadata(&mut self, topics: Option<&[&str]>) -> Result<ClusterInfo, ClientError> {
        let info = match self.uses_controllers {
            true => self.home.controllers()?,
            false => self.home.metadata(topics)?,
        };
        self.known = info.brokers.iter().map(|it| it.address.clone()).collect();
        Ok(info)
    }

    /// Discovers the other brokers while `home` is still reachable.
    pub fn discover(&mut self) -> Result<(), ClientError> {
        if self.known.is_empty() {
            self.metadata(Some(&[]))?;
        }
        Ok(())
    }

    /// Sends requests to the topic's leaders like [`Cluster::with_retries`], and refreshes the leaders before each retry.
    pub(super) fn query_leaders<T>(
        &mut self,
        topic: &TopicInfo,
        mut operation: impl FnMut(&mut Self, &TopicInfo) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut is_retry = false;
        self.with_retries(|cluster| {
            let current = match std::mem::replace(&mut is_retry, true) {
                true => cluster.find_topic(&topic.name)?,
                false => None,
            };
            // During an election, keep using the former leader, whose error causes another retry.
            let is_led = |current: &TopicInfo| {
                current
                    .partitions
                    .iter()
                    .zip(&topic.partitions)
                    .all(|(now, before)| now.leader.is_some() || before.leader.is_none())
            };
            let result = operation(cluster, current.filter(is_led).as_ref().unwrap_or(topic));
            match result {
                // Retrying does not help if the partition is offline.
                Err(ClientError::Refused { code, .. }) if !is_leader_change(code) => Ok(result),
                result => result.map(Ok),
            }
        })?
    }

    /// Returns the connection to the broker at an advertised address.
    pub fn broker(&mut self, address: &str) -> Result<&mut Client, ClientError> {
        if address == self.home.address() {
            return Ok(&mut self.home);
        }
        match self.others.entry(address.to_owned()) {
            Entry::Occupied(there) => Ok(there.into_mut()),
            Entry::Vacant(free) => {
                let client = self.connector.connect(address);
                Ok(free.insert(client.map_err(ClientError::of_advertised)?))
            }
        }
    }

    /// Returns the connection to the broker that accepts topic and config changes.
    pub fn controller(&mut self) -> Result<&mut Client, ClientError> {
        let address = self.with_retries(|cluster| {
            let info = cluster.metadata(Some(&[]))?;
            let controller = info.controller.and_then(|id| info.broker(id));
            let client = match controller {
                Some(broker) => cluster.broker(&broker.address)?,
                None => &mut cluster.home,
            };
            Ok(client.address().to_owned())
        })?;
        self.broker(&address)
    }

    /// Returns the metadata of all brokers and topics.
    pub fn info(&mut self) -> Result<ClusterInfo, ClientError> {
        self.metadata(None)
    }

    /// Returns all broker addresses as a bootstrap list for [`Cluster::connect`], so that any surviving broker can be
    /// used later.
    pub fn addresses(&mut self) -> Result<String, ClientError> {
        let mut addresses = vec![self.home.address().to_owned()];
        let brokers = self.live_brokers()?;
        addresses.extend(brokers.into_iter().map(|broker| broker.address));
        Ok(addresses.join(","))
    }

    /// Returns a topic's metadata. If the topic does not exist, the error suggests a similar name.
    pub fn topic(&mut self, name: &str) -> Result<TopicInfo, ClientError> {
        match self.find_topic(name)? {
            Some(topic) => Ok(topic),
            None => Err(self.no_topic(name)),
        }
    }

    /// Returns a topic's metadata, or `None` if the topic does not exist.
    pub fn find_topic(&mut self, name: &str) -> Result<Option<TopicInfo>, ClientError> {
        const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
        const LEADER_NOT_AVAILABLE: i16 = 5;
        let found = self.metadata(Some(&[name]))?.topics;
        match found.into_iter().find(|topic| topic.name == name) {
            Some(topic) if [0, LEADER_NOT_AVAILABLE].contains(&topic.error_code) => Ok(Some(topic)),
            None => Ok(None),
            Some(topic) if topic.error_code == UNKNOWN_TOPIC_OR_PARTITION => Ok(None),
            Some(topic) => Err(ClientError::refused(
                format!("cannot use topic `{name}`"),
                topic.error_code,
                None,
            )),
        }
    }

    /// Returns a topic's metadata once each of `partitions` (all, if `None`) has a leader. Waits up to the options'
    /// timeout, because a new topic briefly has no leaders.
    pub fn led_topic(
        &mut self,
        name: &str,
        partitions: Option<&[i32]>,
    ) -> Result<TopicInfo, ClientError> {
        let retry = Retry::new(self.options().timeout);
        loop {
            let topic = self.topic(name)?;
            let wanted = |index: i32| partitions.is_none_or(|wanted| wanted.contains(&index));
            let leaderless = topic
                .partitions
                .iter()
                .find(|partition| partition.leader.is_none() && wanted(partition.index));
            match leaderless.map(|partition| partition.index) {
                None if !topic.partitions.is_empty() => return Ok(topic),
                _ if retry.wait() => {}
                partition => {
                    return Err(ClientError::no_leader(&topic.name, partition.unwrap_or(0)));
                }
            }
        }
    }

    /// Like [`Cluster::led_topic`], for a new topic that may not have propagated to the brokers yet.
    pub fn new_topic(&mut self, name: &str) -> Result<TopicInfo, ClientError> {
        let retry = Retry::new(self.options().timeout);
        while self.find_topic(name)?.is_none() && retry.wait() {}
        let topic = self.led_topic(name, None)?;
        self.await_metadata(name, |partitions| partitions > 0);
        Ok(topic)
    }

    /// Waits briefly for each broker to report the expected partition count (0 if the topic is absent), so that the
    /// next command sees the change through any broker. The change itself is already committed.
    pub fn await_metadata(&self, name: &str, is_expected: impl Fn(usize) -> bool) {
        if self.known.len() < 2 {
            return;
        }
        self.await_brokers(|client| {
            let info = client.metadata(Some(&[name]))?;
            Ok(is_expected(
                info.topics.first().map_or(0, |it| it.partitions.len()),
            ))
        });
    }

    /// Waits briefly for a committed change to propagate to each known broker. Skips brokers that fail.
    pub fn await_brokers(&self, is_shown: impl Fn(&mut Client) -> Result<bool, ClientError>) {
        let timeout = self.options().timeout.min(PROPAGATION_WAIT_MAX);
        let connector = self.connector.with_timeout(timeout);
        for mut client in self
            .known
            .iter()
            .filter_map(|it| connector.connect(it).ok())
        {
            let retry = Retry::new(timeout);
            while matches!(is_shown(&mut client), Ok(false)) && retry.wait() {}
        }
    }

    fn no_topic(&mut self, name: &str) -> ClientError {
        let topics = self.info().map(|info| info.topics).unwrap_or_default();
        let nearest = topics
            .iter()
            .map(|topic| (strsim::jaro_winkler(&topic.name, name), &topic.name))
            .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
            .max_by(|a, b| a.0.total_cmp(&b.0));
        let advice = match nearest {
            Some((_, nearest)) => format!("did you mean `{nearest}`?"),
            None => format!("create it with `ringmain topic create {name}`"),
        };
        ClientError::NoTopic {
            name: name.to_owned(),
            advice,
        }
    }

    /// Calls [`Client::list_offsets`] on each partition's leader. A partition without a leader gets an error.
    pub fn offsets(
        &mut self,
        topic: &TopicInfo,
        partitions: &[i32],
        time: i64,
        read_committed: bool,
    ) -> Result<PerPartition<i64>, ClientError> {
        self.query_leaders(topic, |cluster, topic| {
            let mut offsets = BTreeMap::new();
            for (leader, indexes) in by_leader(topic, partitions) {
                let client = cluster.broker(&leader)?;
                for (index, found) in
                    client.list_offsets(&topic.name, &indexes, time, read_committed)?
                {
                    match found {
                        Err(error @ ClientError::Refused { code, .. })
                            if is_leader_change(code) =>
                        {
                            return Err(error);
                        }
                        found => offsets.insert(index, found),
                    };
                }
            }
            for index in partitions {
                let no_leader = || Err(ClientError::no_leader(&topic.name, *index));
                offsets.entry(*index).or_insert_with(no_leader);
            }
            Ok(offsets)
        })
    }

    /// The size of each partition on its leader's disk.
    pub(crate) fn leader_sizes(
        &mut self,
        topic: &TopicInfo,
        partitions: &[i32],
    ) -> Result<PartitionSizes, ClientError> {
        self.query_leaders(topic, |cluster, topic| {
            let mut sizes = PartitionSizes::new();
            for (leader, led) in by_leader(topic, partitions) {
                let mut there = cluster
                    .broker(&leader)?
                    .log_dirs()?
                    .unwrap_or_default()
                    .sizes;
                there.retain(|(name, index), _| *name == topic.name && led.contains(index));
                sizes.extend(there);
            }
            Ok(sizes)
        })
    }
}

/// Whether the broker no longer leads a partition, or does not serve it yet.
pub(super) fn is_leader_change(code: i16) -> bool {
    use kafka_protocol::ResponseError::{
        self, LeaderNotAvailable, NotLeaderOrFollower, OffsetNotAvailable, UnknownTopicOrPartition,
    };
    matches!(
        ResponseError::try_from_code(code),
        Some(
            LeaderNotAvailable | NotLeaderOrFollower | OffsetNotAvailable | UnknownTopicOrPartition
        )
    )
}

/// Fails for the first of `partitions` that has no leader, which [`by_leader`] would omit.
pub(super) fn require_leaders(topic: &TopicInfo, partitions: &[i32]) -> Result<(), ClientError> {
    let led = topic.partitions.iter().filter(|it| it.leader.is_some());
    let led: BTreeSet<i32> = led.map(|it| it.index).collect_compact();
    match partitions.iter().find(|it| !led.contains(it)) {
        Some(partition) => Err(ClientError::no_leader(&topic.name, *partition)),
        None => Ok(()),
    }
}

/// Groups partitions by leader address, omitting those without a leader.
pub fn by_leader(topic: &TopicInfo, partitions: &[i32]) -> BTreeMap<String, Vec<i32>> {
    let mut leaders: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    let partitions: BTreeSet<&i32> = partitions.iter().collect_compact();
    for partition in &topic.partitions {
        if let Some(leader) = &partition.leader
            && partitions.contains(&partition.index)
        {
            leaders
                .entry(leader.clone())
                .or_default()
                .push(partition.index);
        }
    }
    leaders
}
