//! What the client threads share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, ClientContext, Message};
use ringmain_client as client;
use ringmain_client::connector::Connector;
use ringmain_client::groups::GroupOffsets;
use ringmain_config::client::ClientProperties;

use super::history::{History, Located};
use crate::clients;
use crate::harness::security::log_in;
use crate::harness::{Cluster, wait_for};

/// Idempotent and transactional producers share its partitions.
pub const EVENTS: &str = "events";
pub const PARTITIONS: i32 = 6;
pub const COMPACTED: &str = "compacted";

#[derive(Debug, Default)]
pub struct State {
    pub history: History,
    /// What the compacted topic must hold in the end.
    pub keys: BTreeMap<Bytes, Bytes>,
    /// The highest acknowledged commits of the groups that read.
    pub committed: BTreeMap<String, GroupOffsets>,
    /// When each worker began the latest operation that succeeded.
    pub progress: BTreeMap<String, Option<Instant>>,
}

#[derive(Clone)]
pub struct Worker {
    pub name: String,
    bootstrap: String,
    /// Only in a secured cluster.
    admin_config: Option<PathBuf>,
    state: Arc<Mutex<State>>,
    is_stopping: Arc<AtomicBool>,
}

impl Worker {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Sleeps, which keeps the load light. Returns false once the worker should stop.
    pub fn pace(&self, pause_ms: u64) -> bool {
        thread::sleep(Duration::from_millis(pause_ms));
        !self.is_stopping.load(Ordering::Relaxed)
    }

    pub fn succeeded(&self, started: Instant) {
        let mut state = self.state();
        let latest = state.progress.entry(self.name.clone()).or_default();
        *latest = Some(started).max(*latest);
    }

    pub fn failed(&self, error: impl std::fmt::Display) {
        self.state()
            .history
            .errors
            .push(format!("client error: {}: {error}", self.name));
    }

    pub fn config(&self) -> ClientConfig {
        let mut config = clients::config(&self.bootstrap);
        config
            .set("client.id", &self.name)
            .set("socket.timeout.ms", "5000")
            .set("retry.backoff.ms", "50")
            .set("retry.backoff.max.ms", "200")
            .set("topic.metadata.refresh.interval.ms", "1000");
        if self.admin_config.is_some() {
            log_in(&mut config);
        }
        if let Ok(contexts) = std::env::var("RINGMAIN_FAULT_CLIENT_DEBUG") {
            config
                .set("debug", contexts)
                .set_log_level(RDKafkaLogLevel::Debug);
        }
        config
    }

    pub fn connect(&self) -> Result<client::Cluster, client::ClientError> {
        let connector = match &self.admin_config {
            Some(path) => Connector::load(&ClientProperties::read(path).unwrap()).unwrap(),
            None => Connector::default(),
        };
        client::Cluster::connect(&self.bootstrap, &connector)
    }
}

impl ClientContext for Worker {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        if matches!(level, RDKafkaLogLevel::Debug) {
            eprintln!(
                "{} {} {facility} {message}",
                jiff::Timestamp::now(),
                self.name
            );
        }
    }
}

impl ConsumerContext for Worker {}

/// Threads that stop together.
pub struct Workers {
    pub shared: Worker,
    threads: Vec<(String, JoinHandle<()>)>,
}

impl Workers {
    pub fn new(cluster: &Cluster, state: Arc<Mutex<State>>) -> Self {
        let shared = Worker {
            name: "checker".to_owned(),
            bootstrap: cluster.bootstrap(),
            admin_config: cluster.security.as_ref().map(|it| it.admin_config.clone()),
            state,
            is_stopping: Arc::default(),
        };
        Self {
            shared,
            threads: Vec::new(),
        }
    }

    pub fn spawn(&mut self, name: &str, work: impl FnOnce(&Worker) + Send + 'static) {
        let worker = Worker {
            name: name.to_owned(),
            ..self.shared.clone()
        };
        worker.state().progress.insert(name.to_owned(), None);
        self.threads
            .push((name.to_owned(), thread::spawn(move || work(&worker))));
    }

    pub fn stop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        for (name, thread) in self.threads.drain(..) {
            wait_for("a client to end", || {
                thread.is_finished().then_some(()).ok_or(&name)
            });
            thread.join().expect(&name);
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// Values are `WRITER COUNT`, padded with spaces.
pub fn locate(message: &BorrowedMessage<'_>) -> Located {
    let value = message.payload_view::<str>().unwrap().unwrap();
    let (writer, count) = value[..value.len().min(32)]
        .trim_end()
        .split_once(' ')
        .unwrap();
    Located {
        partition: (message.topic().to_owned(), message.partition()),
        offset: message.offset(),
        id: (writer.parse().unwrap(), count.parse().unwrap()),
    }
}
