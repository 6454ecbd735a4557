//! A node's requests to its object store.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ringmain_base::ids::PartitionKey;
use ringmain_base::sync::lock;

/// A failure that has not recurred for this long is no longer reported.
const FAILURE_RETENTION: Duration = Duration::from_secs(120);
/// Like `FAILURE_RETENTION`, for blocked writes, which are retried within 30 s unless their partition has left the node.
const BLOCKED_RETENTION: Duration = Duration::from_secs(45);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Get,
    Put,
    List,
    Delete,
}

impl Operation {
    pub const ALL: [Self; 4] = [Self::Get, Self::Put, Self::List, Self::Delete];

    pub fn name(self) -> &'static str {
        ["get", "put", "list", "delete"][self as usize]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Node,
    Partition(PartitionKey),
}

#[derive(Debug, Default)]
pub struct TierMetrics {
    operations: [Counts; Operation::ALL.len()],
    /// Why writes are blocked although the object store works, and when that was last observed.
    blocked: Mutex<BTreeMap<Scope, (Instant, String)>>,
    uploaded_bytes: AtomicU64,
    downloaded_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Counts {
    requests: AtomicU64,
    failures: AtomicU64,
    last_failure: Mutex<Option<Failure>>,
}

#[derive(Debug)]
struct Failure {
    at: Instant,
    reason: String,
    /// Whether the next success clears the failure. A success says nothing about a missing or damaged object.
    is_outage: bool,
}

impl TierMetrics {
    /// True if this ends an outage.
    pub fn count_success(&self, operation: Operation) -> bool {
        let counts = &self.operations[operation as usize];
        counts.requests.fetch_add(1, Relaxed);
        let ended = lock(&counts.last_failure).take_if(|it| it.is_outage);
        ended.is_some()
    }

    pub fn count_failure(&self, operation: Operation, reason: String, is_outage: bool) {
        let counts = &self.operations[operation as usize];
        counts.requests.fetch_add(1, Relaxed);
        counts.failures.fetch_add(1, Relaxed);
        *lock(&counts.last_failure) = Some(Failure {
            at: Instant::now(),
            reason,
            is_outage,
        });
    }

    /// Stops reporting the operation's last failure, if it has this reason.
    pub fn dismiss(&self, operation: Operation, reason: &str) {
        lock(&self.operations[operation as usize].last_failure).take_if(|it| it.reason == reason);
    }

    /// The caller must repeat this call while the reason persists. Each call counts as a failed write.
    pub fn set_blocked(&self, scope: Scope, reason: Option<String>) {
        let Some(reason) = reason else {
            lock(&self.blocked).remove(&scope);
            return;
        };
        self.operations[Operation::Put as usize]
            .failures
            .fetch_add(1, Relaxed);
        lock(&self.blocked).insert(scope, (Instant::now(), reason));
    }

    pub fn count_uploaded(&self, bytes: usize) {
        self.uploaded_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub fn count_downloaded(&self, bytes: usize) {
        self.downloaded_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn requests(&self, operation: Operation) -> u64 {
        self.operations[operation as usize].requests.load(Relaxed)
    }

    pub(super) fn failures(&self, operation: Operation) -> u64 {
        self.operations[operation as usize].failures.load(Relaxed)
    }

    /// Uploaded and downloaded.
    pub(super) fn bytes(&self) -> [u64; 2] {
        [&self.uploaded_bytes, &self.downloaded_bytes].map(|it| it.load(Relaxed))
    }

    /// Returns why writes are blocked, or else the latest unresolved failure.
    pub fn failure(&self) -> Option<String> {
        let mut blocked = lock(&self.blocked);
        blocked.retain(|_, (at, _)| at.elapsed() < BLOCKED_RETENTION);
        if let Some((_, reason)) = blocked.values().next() {
            return Some(reason.clone());
        }
        let failures = self.operations.iter().filter_map(|counts| {
            let failure = lock(&counts.last_failure);
            let failure = failure
                .as_ref()
                .filter(|it| it.at.elapsed() < FAILURE_RETENTION)?;
            Some((failure.at, failure.reason.clone()))
        });
        failures.max().map(|(_, reason)| reason)
    }
}
