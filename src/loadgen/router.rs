//! One worker's connections to the leaders of its partitions.
//!
//! After an error, a short-lived thread refreshes the metadata and reconnects. The worker keeps
//! serving its other connections, so that recovery does not show up in their latencies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::target::Target;
use ringmain_base::compact::CollectCompact;
use ringmain_client::connector::Connector;
use ringmain_client::retry::BACKOFF;
use ringmain_client::{Client, ClientError, TopicInfo};

/// A connection with outstanding requests counts as lost after this much silence, not counting
/// the time for which it is throttled.
pub(super) const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(60);

/// The timeout of each step of a refresh: short, so that another broker is tried soon.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a waiting worker checks for a finished refresh.
const REFRESH_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// How often a waiting worker checks for silent connections.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A producer's or a consumer's connection.
pub trait Connection: Sized {
    fn open(client: Client) -> Result<Self, ClientError>;
    fn client(&self) -> &Client;
    /// The events to wait for; none if the connection is not to be polled.
    fn interest(&self) -> PollFlags;
    /// Whether requests are outstanding.
    fn is_busy(&self) -> bool;
}

/// A broker that is readable, or has been silent for too long.
pub(super) type Event = (usize, Result<(), ClientError>);

/// Brokers are identified by their index, which never changes.
#[derive(Debug)]
pub struct Router<C> {
    target: Arc<Target>,
    partitions: BTreeSet<i32>,
    /// By partition: its leader, if that is known and connected.
    routes: Vec<Option<usize>>,
    brokers: Vec<Broker<C>>,
    refresh: Option<JoinHandle<Result<Refresh, ClientError>>>,
    last_error: String,
}

#[derive(Debug)]
struct Broker<C> {
    address: String,
    connection: Option<C>,
    silent_since: Option<Instant>,
}

/// The leaders of a worker's partitions, and connections to those that it lacked.
#[derive(Debug, Default)]
struct Refresh {
    leaders: Vec<(i32, Option<String>)>,
    clients: BTreeMap<String, Result<Client, ClientError>>,
}

impl Refresh {
    fn connect(
        topic: &TopicInfo,
        partitions: &BTreeSet<i32>,
        connected: &[String],
        connector: &Connector,
    ) -> Self {
        let mut refresh = Self::default();
        let all = topic.partitions.iter();
        for partition in all.filter(|it| partitions.contains(&it.index)) {
            let leader = partition.leader.clone();
            if let Some(address) = leader.as_ref().filter(|it| !connected.contains(it)) {
                let entry = refresh.clients.entry(address.clone());
                entry.or_insert_with(|| connector.connect(address));
            }
            refresh.leaders.push((partition.index, leader));
        }
        refresh
    }
}

impl<C: Connection> Router<C> {
    /// Blocks until the leaders of all `partitions` are connected.
    pub(crate) fn connect(
        target: &Arc<Target>,
        topic: &TopicInfo,
        partitions: &[i32],
    ) -> Result<Self, String> {
        let mut router = Self {
            target: target.clone(),
            partitions: partitions.iter().copied().collect_compact(),
            routes: vec![None; topic.partitions.len()],
            brokers: Vec::new(),
            refresh: None,
            last_error: String::new(),
        };
        let mut known = Some(topic);
        target.retry(|| {
            let topic = match known.take() {
                Some(topic) => topic,
                None => &target.look_up_leaders()?.1,
            };
            let connected = router.connected();
            router.apply(Refresh::connect(
                topic,
                &router.partitions,
                &connected,
                &target.connector,
            ))
        })?;
        Ok(router)
    }

    /// The connected leader of a partition.
    pub(crate) fn route(&self, partition: i32) -> Option<usize> {
        *self.routes.get(usize::try_from(partition).ok()?)?
    }

    pub(crate) fn broker_count(&self) -> usize {
        self.brokers.len()
    }

    pub(crate) fn connection(&mut self, broker: usize) -> Option<&mut C> {
        self.brokers[broker].connection.as_mut()
    }

    pub fn connections(&self) -> impl Iterator<Item = &C> {
        self.brokers.iter().filter_map(|it| it.connection.as_ref())
    }

    /// Suspends a partition until the next refresh. Fails if the error is not retriable.
    pub(crate) fn suspend(&mut self, partition: i32, error: &ClientError) -> Result<(), String> {
        self.set_route(partition, None);
        self.record(error)
    }

    /// Removes a failed connection and returns it. Fails if the error is not retriable.
    pub(crate) fn disconnect(
        &mut self,
        broker: usize,
        error: &ClientError,
    ) -> Result<Option<C>, String> {
        self.record(error)?;
        for route in &mut self.routes {
            route.take_if(|leader| *leader == broker);
        }
        self.brokers[broker].silent_since = None;
        Ok(self.brokers[broker].connection.take())
    }

    /// Call while work waits for a route, with the time of its oldest failure. Does not block, and returns whether a
    /// refresh has finished. Fails when the retry time has expired.
    pub(crate) fn recover(&mut self, failed_at: Instant) -> Result<bool, String> {
        self.target.check_retry_time(failed_at, &self.last_error)?;
        if let Some(thread) = self.refresh.take_if(|thread| thread.is_finished()) {
            let refresh = thread
                .join()
                .map_err(|_| "a metadata thread panicked; please report it")?;
            if let Err(error) = refresh.and_then(|refresh| self.apply(refresh)) {
                self.record(&error)?;
            }
            return Ok(true);
        }
        if self.refresh.is_none() {
            self.start_refresh()?;
        }
        Ok(false)
    }

    /// The only broker with outstanding requests, which can be read without a `poll` call.
    pub(crate) fn sole_busy_broker(&mut self) -> Option<usize> {
        let brokers = self.brokers.iter_mut().enumerate();
        let mut busy = brokers.filter(|(_, it)| it.connection.as_ref().is_some_and(C::is_busy));
        let (Some((position, broker)), None) = (busy.next(), busy.next()) else {
            return None;
        };
        broker.silent_since = None;
        Some(position)
    }

    /// Waits for a connection to become ready and appends the events. May return early.
    pub fn wait(
        &mut self,
        timeout: Option<Duration>,
        events: &mut Vec<Event>,
    ) -> Result<(), String> {
        let interval = match self.refresh {
            Some(_) => REFRESH_CHECK_INTERVAL,
            None => SILENCE_CHECK_INTERVAL,
        };
        let pause = timeout.map_or(interval, |timeout| timeout.min(interval));
        let mut pause = Timespec {
            tv_sec: pause.as_secs() as i64,
            tv_nsec: pause.subsec_nanos().into(),
        };
        let (mut descriptors, mut polled) = (Vec::new(), Vec::new());
        for (position, broker) in self.brokers.iter_mut().enumerate() {
            if let Some(connection) = &broker.connection
                && !connection.interest().is_empty()
            {
                let stream = connection.client().stream();
                if stream.has_buffered_input() {
                    pause = Timespec::default();
                }
                descriptors.push(PollFd::new(stream.socket(), connection.interest()));
                polled.push((
                    position,
                    connection,
                    &broker.address,
                    &mut broker.silent_since,
                ));
            }
        }
        match poll(&mut descriptors, Some(&pause)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(format!("cannot wait for responses: {error}")),
        }
        for (descriptor, (broker, connection, address, silent_since)) in
            descriptors.iter().zip(polled)
        {
            let mut ready = descriptor.revents();
            if connection.client().stream().has_buffered_input() {
                ready |= PollFlags::IN;
            }
            if ready.intersects(PollFlags::IN | PollFlags::HUP | PollFlags::ERR) {
                events.push((broker, Ok(())));
            }
            let throttled_until = connection.client().throttled_until();
            let is_throttled = throttled_until.is_some_and(|it| it > Instant::now());
            if !ready.is_empty() || !connection.is_busy() || is_throttled {
                *silent_since = None;
            } else if silent_since.get_or_insert_with(Instant::now).elapsed() >= RESPONSE_WAIT_MAX {
                let (address, after) = (address.clone(), RESPONSE_WAIT_MAX);
                events.push((broker, Err(ClientError::Timeout { address, after })));
            }
        }
        Ok(())
    }

    fn start_refresh(&mut self) -> Result<(), String> {
        let (target, partitions) = (self.target.clone(), self.partitions.clone());
        let connected = self.connected();
        let thread = std::thread::Builder::new().spawn(move || {
            std::thread::sleep(BACKOFF);
            let connector = target.connector.with_timeout(REFRESH_TIMEOUT);
            let (_, topic) = target.look_up(&connector)?;
            Ok(Refresh::connect(
                &topic,
                &partitions,
                &connected,
                &connector,
            ))
        });
        self.refresh = Some(thread.map_err(|error| format!("cannot start a thread: {error}"))?);
        Ok(())
    }

    /// Applies the parts of a refresh that succeeded. The error says why a partition still has no route.
    fn apply(&mut self, refresh: Refresh) -> Result<(), ClientError> {
        let mut failure = None;
        for (address, client) in refresh.clients {
            match client.and_then(C::open) {
                Ok(connection) => self.add(address, connection),
                Err(error) => failure = Some(error),
            }
        }
        for (partition, leader) in refresh.leaders {
            let leads =
                |it: &Broker<C>| it.connection.is_some() && leader.as_ref() == Some(&it.address);
            self.set_route(partition, self.brokers.iter().position(leads));
        }
        let unrouted = self.partitions.iter().find(|it| self.route(**it).is_none());
        let failure = failure.or_else(|| Some(self.target.no_leader(*unrouted?)));
        failure.map_or(Ok(()), Err)
    }

    fn add(&mut self, address: String, connection: C) {
        match self.brokers.iter_mut().find(|it| it.address == address) {
            Some(broker) => broker.connection = Some(connection),
            None => self.brokers.push(Broker {
                address,
                connection: Some(connection),
                silent_since: None,
            }),
        }
    }

    fn set_route(&mut self, partition: i32, broker: Option<usize>) {
        let index = usize::try_from(partition).ok();
        if let Some(route) = index.and_then(|index| self.routes.get_mut(index)) {
            *route = broker;
        }
    }

    fn connected(&self) -> Vec<String> {
        let connected = self.brokers.iter().filter(|it| it.connection.is_some());
        connected.map(|it| it.address.clone()).collect()
    }

    fn record(&mut self, error: &ClientError) -> Result<(), String> {
        if !error.is_transient() {
            return Err(error.to_string());
        }
        self.last_error = error.to_string();
        Ok(())
    }
}
