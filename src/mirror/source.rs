//! Connections to the brokers of a link's source. Errors are text for the link's user.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::base::text::{printable, shortened, shortened_to};
use crate::client::connection::host_of;
use crate::client::connector::Connector;
use crate::client::error::error_name;
use crate::client::{Client, ClientError, ClusterInfo, ConnectOptions, TopicInfo};
use crate::cluster::links::LinkSpec;

const TIMEOUT: Duration = Duration::from_secs(10);
/// A larger source has more brokers than a node opens connections and threads for.
pub(super) const BROKERS_MAX: usize = 500;

/// How to reach the source, and which cluster it must be.
pub(super) struct Access {
    addresses: Vec<String>,
    connector: Connector,
    cluster_id: Option<String>,
}

impl Access {
    pub fn new(spec: &LinkSpec, cluster_id: Option<&str>) -> Result<Arc<Self>, String> {
        let addresses: Vec<String> = spec
            .source
            .split(',')
            .map(|it| it.trim().to_owned())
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

    pub fn connect(&self, address: &str) -> Result<Client, String> {
        let connected = self.connector.connect(address);
        let mut client =
            connected.map_err(
                |error| match self.addresses.iter().any(|it| it == address) {
                    true => explain(error),
                    false => explain(error.of_advertised()),
                },
            )?;
        if let Some(expected) = &self.cluster_id {
            let found = client.metadata(Some(&[])).map_err(explain)?.cluster_id;
            if found.as_ref() != Some(expected) {
                return Err(printable(&format!(
                    "{address} belongs to cluster {} now, and the link copies cluster {expected}; correct it with `ringmain link alter --source`, or keep the copy with `ringmain link failover`",
                    shortened(&found.unwrap_or_default()),
                )));
            }
        }
        Ok(client)
    }
}

/// The client's advice is for commands that name their broker with `--bootstrap`.
pub(super) fn explain(error: ClientError) -> String {
    let text = match &error {
        ClientError::Connect { address, source } if error.is_passing() => {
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

/// One thread's connections, each opened when it is needed.
pub(super) struct Source {
    access: Arc<Access>,
    clients: BTreeMap<String, Client>,
    /// The brokers that the source last listed, the one to ask first.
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

    /// The inner error is a refusal by a broker that works.
    pub fn try_ask<T>(
        &mut self,
        address: &str,
        mut ask: impl FnMut(&mut Client) -> Result<T, ClientError>,
    ) -> Result<Result<T, ClientError>, String> {
        loop {
            let kept = self.clients.remove(address);
            let is_new = kept.is_none();
            let mut client = kept.map_or_else(|| self.access.connect(address), Ok)?;
            match ask(&mut client) {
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

    pub fn ask<T>(
        &mut self,
        address: &str,
        ask: impl FnMut(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, String> {
        self.try_ask(address, ask)?.map_err(explain)
    }

    /// Asks the first broker that answers.
    pub fn try_ask_any<T>(
        &mut self,
        mut ask: impl FnMut(&mut Client) -> Result<T, ClientError>,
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
            match self.try_ask(&address, &mut ask) {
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

    /// Has another broker answer from now on: this one may be cut off, and have stale metadata.
    pub fn rotate(&mut self) {
        let first = self.known.len().min(1);
        self.known.rotate_left(first);
    }

    pub fn metadata(
        &mut self,
        topics: Option<&[&str]>,
        epochs: &mut dyn FnMut(&str, i32, i32),
    ) -> Result<ClusterInfo, String> {
        let info = self
            .try_ask_any(|it| it.metadata_with_epochs(topics, epochs))?
            .map_err(explain)?;
        if info.brokers.len() > BROKERS_MAX {
            return Err(format!("the source has more than {BROKERS_MAX} brokers"));
        }
        let listed: Vec<&String> = info.brokers.iter().map(|it| &it.address).collect();
        self.known.retain(|it| listed.contains(&it));
        for address in listed {
            if !self.known.contains(address) {
                self.known.push(address.clone());
            }
        }
        Ok(info)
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
            let answer = self.ask(leader, |it| {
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

/// For the error code of one topic or partition.
pub(super) fn refusal(code: i16) -> String {
    match code == kafka_protocol::ResponseError::TopicAuthorizationFailed.code() {
        true => "the link's user may not read the topic at the source; grant it Read and DescribeConfigs there (TOPIC_AUTHORIZATION_FAILED)".to_owned(),
        false => format!("the source responds with {}", error_name(code)),
    }
}
