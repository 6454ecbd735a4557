//! Follows a request from its last byte to the last byte of its response, on the connection's core.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;

use super::api_metrics::Stage;
use super::request_log::{self, Refused};
use super::shard_metrics::ShardMetrics;
use ringmain_base::text::shortened;
use ringmain_base::time::{monotonic_now, nanoseconds};

/// The time on a clock that all cores share.
pub fn now_ns() -> u64 {
    nanoseconds(monotonic_now())
}

/// Where the requests of one core are reported.
#[derive(Debug)]
pub struct RequestObserver {
    metrics: Arc<ShardMetrics>,
    slow_ns: u64,
}

impl RequestObserver {
    pub fn new(metrics: Arc<ShardMetrics>, slow: Option<Duration>) -> Self {
        let slow_ns = slow.map_or(u64::MAX, nanoseconds);
        Self { metrics, slow_ns }
    }
}

#[derive(Debug)]
pub(super) struct Client {
    observer: Rc<RequestObserver>,
    pub peer: SocketAddr,
    pub principal: Rc<str>,
    pub id: Option<String>,
}

/// A connection's client identity, recorded at the first request and at authentication so that other requests copy no
/// names.
#[derive(Debug, Default)]
pub struct ConnectionTrace {
    client: RefCell<Option<Client>>,
    /// When the last client-requested wait ended.
    waited_until_ns: Cell<u64>,
}

/// What the partitions' core measured of a Produce request.
#[derive(Debug, Clone, Copy)]
pub struct AppendTimes {
    pub started_ns: u64,
    pub ended_ns: u64,
    /// The time spent waiting only for followers; `None` if the request needed no followers.
    pub replication_ns: Option<u64>,
}

/// Records nothing unless the request [begins](Self::begin).
#[derive(Debug, Default)]
pub struct RequestTrace {
    connection: Rc<ConnectionTrace>,
    api: Cell<Option<ApiKey>>,
    received_ns: Cell<u64>,
    /// `None` for a Produce request that has appended nothing.
    started_ns: Cell<Option<u64>>,
    ready_ns: Cell<u64>,
    replication_ns: Cell<Option<u64>>,
    allowed_wait_ns: Cell<u64>,
    has_logged_refusal: Cell<bool>,
}

impl RequestTrace {
    pub fn new(connection: Rc<ConnectionTrace>) -> Self {
        Self {
            connection,
            api: Cell::new(None),
            received_ns: Cell::new(0),
            started_ns: Cell::new(None),
            ready_ns: Cell::new(0),
            replication_ns: Cell::new(None),
            allowed_wait_ns: Cell::new(0),
            has_logged_refusal: Cell::new(false),
        }
    }

    pub fn received(&self, at_ns: u64) {
        self.received_ns.set(at_ns);
    }

    /// Marks the start of the handler. A Produce request reads no clock here, because its queue time ends on the
    /// partitions' core.
    pub fn begin(
        &self,
        observer: &Rc<RequestObserver>,
        api: ApiKey,
        peer: SocketAddr,
        principal: &Rc<str>,
        client_id: Option<&str>,
    ) {
        let mut client = self.connection.client.borrow_mut();
        let is_known = |client: &Client| Rc::ptr_eq(&client.principal, principal);
        if !client.as_ref().is_some_and(is_known) {
            *client = Some(Client {
                observer: Rc::clone(observer),
                peer,
                principal: Rc::clone(principal),
                id: client_id.map(|id| shortened(id).into_owned()),
            });
        }
        self.api.set(Some(api));
        self.started_ns.set((api != ApiKey::Produce).then(now_ns));
    }

    /// Excludes a client-requested wait from the time that makes a request count as slow.
    pub fn allow_wait(&self, wait: Duration) {
        self.allowed_wait_ns.set(nanoseconds(wait));
    }

    /// The response is ready to be sent.
    pub fn ready(&self) {
        self.ready_ns.set(now_ns());
    }

    /// [`Self::ready`] for a Produce request.
    pub fn appended(&self, times: AppendTimes) {
        self.started_ns.set(Some(times.started_ns));
        self.ready_ns.set(times.ended_ns);
        self.replication_ns.set(times.replication_ns);
    }

    /// Counts one error code of the response, unless it is 0.
    pub fn error(&self, code: i16) {
        self.error_of(code, Refused::default);
    }

    /// Like [`Self::error`]. `refused` is called only if a line is logged.
    pub fn error_of(&self, code: i16, refused: impl FnOnce() -> Refused) {
        if code == 0 {
            return;
        }
        let client = self.connection.client.borrow();
        let Some((api, client)) = self.api.get().zip(client.as_ref()) else {
            return;
        };
        if let Some(metrics) = client.observer.metrics.apis.get_or_create(api) {
            metrics.count_error(code);
        }
        if !request_log::is_routine(api, code) && !self.has_logged_refusal.replace(true) {
            request_log::refused(client, api, code, refused);
        }
    }

    /// Ends the trace. `sent_ns` is `None` for a request without a response.
    pub fn finish(&self, sent_ns: Option<u64>) {
        let client = self.connection.client.borrow();
        let Some((api, client)) = self.api.take().zip(client.as_ref()) else {
            return;
        };
        let Some(metrics) = client.observer.metrics.apis.get_or_create(api) else {
            return;
        };
        let stages = self.stages(api, sent_ns);
        let mut total_ns = 0;
        for (histogram, stage_ns) in metrics.stages.iter().zip(stages) {
            if let Some(stage_ns) = stage_ns {
                histogram.observe(stage_ns);
                total_ns += stage_ns;
            }
        }
        metrics.total.observe(total_ns);
        let handle_ns = stages[Stage::Handle as usize].unwrap_or(0);
        if total_ns.saturating_sub(self.excused_ns(handle_ns)) >= client.observer.slow_ns {
            request_log::slow(client, api, total_ns, stages);
        }
    }

    /// The request's own allowed wait, plus its time queued behind an earlier request's wait, since responses are sent
    /// in order.
    fn excused_ns(&self, handle_ns: u64) -> u64 {
        let waited_until = &self.connection.waited_until_ns;
        let behind_ns = waited_until.get().saturating_sub(self.received_ns.get());
        let own_ns = handle_ns.min(self.allowed_wait_ns.get());
        if let Some(started_ns) = self.started_ns.get().filter(|_| own_ns > 0) {
            waited_until.set(waited_until.get().max(started_ns + own_ns));
        }
        behind_ns + own_ns
    }

    /// In the order of [`Stage::ALL`].
    fn stages(&self, api: ApiKey, sent_ns: Option<u64>) -> [Option<u64>; Stage::ALL.len()] {
        let (started, ready) = (self.started_ns.get(), self.ready_ns.get());
        let queue = started
            .unwrap_or(ready)
            .saturating_sub(self.received_ns.get());
        let replication = self.replication_ns.get();
        let work = started.map(|started| ready.saturating_sub(started + replication.unwrap_or(0)));
        let (handle, flush) = match api {
            ApiKey::Produce => (None, work),
            _ => (work, None),
        };
        let send = sent_ns.map(|sent| sent.saturating_sub(ready));
        [Some(queue), handle, flush, replication, send]
    }
}

/// Records a request whose client disconnected, which may be the slowest of all. Its stage times are unknown.
impl Drop for RequestTrace {
    fn drop(&mut self) {
        let client = self.connection.client.borrow();
        let Some((api, client)) = self.api.get().zip(client.as_ref()) else {
            return;
        };
        let total_ns = now_ns().saturating_sub(self.received_ns.get());
        if let Some(metrics) = client.observer.metrics.apis.get_or_create(api) {
            metrics.total.observe(total_ns);
        }
        if total_ns.saturating_sub(self.allowed_wait_ns.get()) >= client.observer.slow_ns {
            request_log::slow(client, api, total_ns, Default::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_behind_a_waiting_fetch_does_not_make_a_request_slow() {
        let connection = Rc::new(ConnectionTrace::default());
        let received = |at_ns| {
            let trace = RequestTrace::new(Rc::clone(&connection));
            trace.received(at_ns);
            trace.started_ns.set(Some(at_ns));
            trace
        };
        let fetch = received(1_000);
        fetch.allow_wait(Duration::from_nanos(5_000));
        assert_eq!(fetch.excused_ns(7_000), 5_000);
        assert_eq!(received(2_000).excused_ns(100), 4_000);
        assert_eq!(received(6_000).excused_ns(100), 0);
    }

    #[test]
    fn the_stages_of_a_produce_request_add_up_to_its_total() {
        let metrics = Arc::new(ShardMetrics::new(0, 0));
        let observer = Rc::new(RequestObserver::new(Arc::clone(&metrics), None));
        let trace = RequestTrace::default();
        trace.received(1_000);
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        trace.begin(&observer, ApiKey::Produce, peer, &"User:a".into(), None);
        trace.appended(AppendTimes {
            started_ns: 3_000,
            ended_ns: 33_000,
            replication_ns: Some(20_000),
        });
        trace.finish(Some(38_000));
        trace.finish(Some(99_000));
        let produce = metrics.apis.get(ApiKey::Produce).unwrap();
        let stages = produce.stages.each_ref().map(|stage| stage.snapshot());
        let observed = stages.map(|stage| (stage.count(), stage.sum_us));
        assert_eq!(observed, [(1, 2), (0, 0), (1, 10), (1, 20), (1, 5)]);
        assert_eq!(metrics.produce_latency().sum_us, 37);
    }
}
