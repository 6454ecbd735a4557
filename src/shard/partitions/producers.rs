//! Keeps the producer state of a shard's partitions within `ringmain.producer.state.bytes`.

use std::cell::RefMut;

use tracing::warn;

use super::Partitions;
use crate::base::TimestampMs;
use crate::base::limits::PRODUCER_EVICTION_IDLE_MS_MIN;
use crate::shard::admission::Admission;

impl Partitions {
    pub(in crate::shard) fn admission(&self) -> RefMut<'_, Admission> {
        self.0.admission.borrow_mut()
    }

    /// Recounts the producers, evicts long-idle ones if newcomers were refused, and reports both.
    pub(super) fn check_producer_budget(&self, now: TimestampMs) {
        let (config, online) = (self.config(), self.online());
        let partitions = || online.iter().map(|(_, partition)| partition);
        let mut admission = self.admission();
        let refused = admission.take_refused_count();
        let budget_bytes = config.producer_state_bytes();
        let mut evicted = 0;
        if refused > 0 && admission.is_full() {
            let idle_ms = config
                .producer_id_expiration_ms
                .min(PRODUCER_EVICTION_IDLE_MS_MIN);
            evicted = partitions()
                .map(|it| it.expire_producers(now, idle_ms) as u64)
                .sum();
            warn!(
                budget_bytes,
                refused,
                evicted,
                idle_ms,
                "producer state is at its limit: new producers are refused until idle ones can be evicted; reuse producers, or raise ringmain.producer.state.bytes"
            );
        }
        admission.update(
            partitions().map(|it| it.producer_count()).sum(),
            budget_bytes,
            now,
        );
        let used_bytes = admission.used_bytes() as u64;
        self.0
            .metrics
            .report_producer_state(used_bytes, refused, evicted);
    }
}
