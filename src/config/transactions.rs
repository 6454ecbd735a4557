//! The settings of transactions.

use super::layers::BrokerSettings;

/// Each field is documented by its setting's row in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionsConfig {
    pub timeout_ms_max: i32,
    pub abort_interval_ms: u64,
    pub id_expiration_ms: i64,
    pub expiry_interval_ms: i64,
    pub retry_backoff_max_ms: u64,
    pub load_buffer_bytes: usize,
    pub topic_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_min_isr: i16,
    pub topic_segment_bytes: i64,
}

impl TransactionsConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        Self {
            timeout_ms_max: reader.unsigned("transaction.max.timeout.ms"),
            abort_interval_ms: reader
                .unsigned("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            id_expiration_ms: reader.integer("transactional.id.expiration.ms"),
            expiry_interval_ms: reader
                .integer("transaction.remove.expired.transaction.cleanup.interval.ms"),
            retry_backoff_max_ms: reader.unsigned("add.partitions.to.txn.retry.backoff.max.ms"),
            load_buffer_bytes: reader.unsigned("transaction.state.log.load.buffer.size"),
            topic_partitions: reader.unsigned("transaction.state.log.num.partitions"),
            topic_replication_factor: reader.unsigned("transaction.state.log.replication.factor"),
            topic_min_isr: reader.replica_count("transaction.state.log.min.isr"),
            topic_segment_bytes: reader.integer("transaction.state.log.segment.bytes"),
        }
    }
}
