//! Enforces `queued.max.requests` and `queued.max.request.bytes` across all cores. With neither
//! set, a request touches no shared state.
//!
//! A request counts as long as its frame's permits live: a Produce request until it is committed,
//! a Fetch or JoinGroup request until it is decoded.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Frame;
use crate::base::limits::QUEUED_REQUEST_MS_MAX;
use crate::config::network::NetworkLimits;
use crate::io::ring::across_threads;
use crate::io::{executor, local};

/// Clones share the quotas. The default is unlimited.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestQuotas {
    requests: Option<Quota>,
    bytes: Option<Quota>,
}

impl RequestQuotas {
    pub(crate) fn new(limits: &NetworkLimits) -> Self {
        Self {
            requests: limits.queued_requests.map(Quota::new),
            bytes: limits.queued_bytes.map(Quota::new),
        }
    }

    /// Also true whenever a request waits: the semaphore assigns it all that is free.
    pub(super) fn is_out_of_bytes(&self) -> bool {
        self.bytes
            .as_ref()
            .is_some_and(|quota| quota.free.available_permits() == 0)
    }

    /// Reserves a whole frame before it is read, so that partly read frames cannot deadlock.
    pub(super) async fn reserve(&self, frame_bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.bytes.as_ref()?.acquire(frame_bytes).await
    }

    /// Waits until the request may start, and ties its share of both quotas to the frame.
    pub(super) async fn admit(&self, frame: &mut Frame, bytes: Option<OwnedSemaphorePermit>) {
        let slot = match &self.requests {
            Some(quota) => quota.acquire(1).await,
            None if bytes.is_none() => return,
            None => None,
        };
        let in_use = local::Semaphore::new(1);
        frame.permits.extend(in_use.try_acquire(1));
        executor::spawn_local(async move {
            let time_max = Duration::from_millis(QUEUED_REQUEST_MS_MAX);
            drop(executor::timeout(time_max, in_use.acquire(1)).await);
            drop(slot);
            drop(in_use.acquire(1).await);
            drop(bytes);
        })
        .detach();
    }
}

#[derive(Debug, Clone)]
struct Quota {
    free: Arc<Semaphore>,
    capacity: usize,
}

impl Quota {
    fn new(capacity: usize) -> Self {
        let capacity = capacity.min(Semaphore::MAX_PERMITS);
        let free = Arc::new(Semaphore::new(capacity));
        Self { free, capacity }
    }

    /// An amount above the capacity takes all of it.
    async fn acquire(&self, amount: usize) -> Option<OwnedSemaphorePermit> {
        let amount = u32::try_from(amount.min(self.capacity)).unwrap_or(u32::MAX);
        across_threads(Arc::clone(&self.free).acquire_many_owned(amount))
            .await
            .ok()
    }
}
