//! Enforces `queued.max.requests` and `queued.max.request.bytes` across all cores. With neither
//! set, a request touches no shared state.
//!
//! A request counts as long as its frame's permits live: a Produce request until it is committed,
//! a Fetch or JoinGroup request until it is decoded.

use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Frame;
use ringmain_base::limits::{FRAME_BUDGET_WAIT_MS_MAX, QUEUED_REQUEST_MS_MAX};
use ringmain_config::network::NetworkLimits;
use ringmain_io::executor::TimedOut;
use ringmain_io::ring::across_threads;
use ringmain_io::{executor, local};

/// Clones share the quotas. The default is unlimited.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestQuotas {
    requests: Option<Quota>,
    bytes: Option<ByteQuota>,
}

#[derive(Debug, Clone)]
struct ByteQuota {
    shared: Quota,
    /// One request at a time may exceed the quota, so that partly read requests cannot deadlock.
    overdraft: Quota,
}

/// What one request holds of `queued.max.request.bytes`.
#[derive(Debug, Default)]
pub(super) struct ByteCharge {
    permits: Vec<OwnedSemaphorePermit>,
    pub(super) has_overdraft: bool,
}

impl RequestQuotas {
    pub fn new(limits: &NetworkLimits) -> Self {
        Self {
            requests: limits.queued_requests.map(Quota::new),
            bytes: limits.queued_bytes.map(|bytes| ByteQuota {
                shared: Quota::new(bytes),
                overdraft: Quota::new(1),
            }),
        }
    }

    /// Also true whenever a request waits, because the semaphore assigns all free permits to the waiter.
    pub(super) fn is_out_of_bytes(&self) -> bool {
        self.bytes
            .as_ref()
            .is_some_and(|quota| quota.shared.free.available_permits() == 0)
    }

    /// Charges the next `bytes` of a request as they arrive, so that a slow sender holds little of the quota.
    pub(super) async fn charge(
        &self,
        charge: &mut ByteCharge,
        bytes: usize,
    ) -> Result<(), TimedOut> {
        let Some(quota) = self.bytes.as_ref().filter(|_| !charge.has_overdraft) else {
            return Ok(());
        };
        let shared = async { (quota.shared.acquire(bytes).await, false) };
        let overdraft = async { (quota.overdraft.acquire(1).await, true) };
        let wait = Duration::from_millis(FRAME_BUDGET_WAIT_MS_MAX);
        let (permit, has_overdraft) = executor::timeout(wait, or(shared, overdraft)).await?;
        charge.permits.extend(permit);
        charge.has_overdraft = has_overdraft;
        Ok(())
    }

    pub(super) fn limits_bytes(&self) -> bool {
        self.bytes.is_some()
    }

    /// Waits until the request may start, and attaches its permits for both quotas to the frame.
    pub(super) async fn admit(&self, frame: &mut Frame, bytes: ByteCharge) {
        let slot = match &self.requests {
            Some(quota) => quota.acquire(1).await,
            None if bytes.permits.is_empty() => return,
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
