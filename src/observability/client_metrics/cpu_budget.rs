//! Limits the CPU time of each source's telemetry requests. The push interval does not: a client can make up instance ids.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;

use super::{Client, SWEEP_INTERVAL, Source};

/// A source gets this fraction of one core. Beyond it: THROTTLING_QUOTA_EXCEEDED, after which clients try again.
const CORE_SHARE_DIVISOR: u32 = 4;
/// The CPU time that a source can use in a burst.
const BURST: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct CpuBudget {
    /// When each source's budget will have repaid the CPU time that it used. Past times are swept.
    repaid_at: BTreeMap<Source, Instant>,
    swept_at: Option<Instant>,
}

impl CpuBudget {
    pub fn admit(&self, client: &Client, now: Instant) -> Result<(), ResponseError> {
        match self.repaid_at.get(&client.source()) {
            Some(at) if *at > now + BURST * CORE_SHARE_DIVISOR => {
                Err(ResponseError::ThrottlingQuotaExceeded)
            }
            _ => Ok(()),
        }
    }

    pub fn charge(&mut self, client: &Client, cpu_time: Duration, now: Instant) {
        if self.swept_at.is_none_or(|at| now >= at + SWEEP_INTERVAL) {
            self.swept_at = Some(now);
            self.repaid_at.retain(|_, at| *at > now);
        }
        let at = self.repaid_at.entry(client.source()).or_insert(now);
        *at = now.max(*at) + cpu_time * CORE_SHARE_DIVISOR;
    }
}
