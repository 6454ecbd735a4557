//! Settings that require more replicas than there are brokers.

use super::layers::BrokerSettings;

const DEFAULT_FACTOR: &str = "default.replication.factor";
const MIN_IN_SYNC: &str = "min.insync.replicas";

/// Returns a warning for each explicit setting that a cluster of `brokers` brokers cannot satisfy.
pub fn unsatisfied(settings: &BrokerSettings, brokers: usize) -> Vec<(&'static str, String)> {
    const FEWER_COPIES: &str = "`acks=all` is acknowledged with fewer copies";
    const FEWER_REPLICAS: &str = "the internal topic gets fewer replicas";
    let number = |key| settings.reader().integer(key);
    let is_above = |key, limit| settings.is_explicit(key) && number(key) > limit;
    let limit = i64::try_from(brokers).unwrap_or(i64::MAX);
    let plural = if brokers == 1 { "" } else { "s" };
    let consequences = [
        (
            DEFAULT_FACTOR,
            "topics cannot be created automatically, or without a lower replication factor",
        ),
        (MIN_IN_SYNC, FEWER_COPIES),
        ("offsets.topic.replication.factor", FEWER_REPLICAS),
        ("transaction.state.log.replication.factor", FEWER_REPLICAS),
        (
            "transaction.state.log.min.isr",
            "transactions are committed with fewer copies",
        ),
    ];
    let mut warnings = Vec::new();
    for (key, consequence) in consequences {
        let value = number(key);
        let warning = if is_above(key, limit) {
            format!(
                "`{key}` is {value}, but the cluster has {brokers} broker{plural}, so {consequence}; \
                 lower it, or add nodes"
            )
        } else if key == MIN_IN_SYNC && is_above(key, number(DEFAULT_FACTOR)) {
            format!(
                "`{key}` is {value}, but `{DEFAULT_FACTOR}` is {}, so on topics with that factor \
                 {consequence}; raise the factor",
                number(DEFAULT_FACTOR)
            )
        } else {
            continue;
        };
        warnings.push((key, warning));
    }
    warnings
}
