//! Warnings for configurations that acknowledge records before fsync. A file written for Kafka may enable that
//! unintentionally: in Kafka any value of these keys means more fsyncs than the default, but here any value above 1
//! means fewer.

use serde::Serialize;

pub const BROKER_KEY: &str = "log.flush.interval.messages";
pub const TOPIC_KEY: &str = "flush.messages";

const CONSEQUENCE: &str = "records are acknowledged before fsync, and a power cut can lose them";
const TOPICS_NAMED_MAX: usize = 5;

/// Whether a value of either key allows acknowledgement before fsync.
pub fn is_relaxed(value: &str) -> bool {
    value.trim().parse::<i64>().is_ok_and(|it| it > 1)
}

/// `None` unless this setting of a broker or topic turns off fsync before acknowledgement.
pub fn warning(key: &str, value: &str) -> Option<String> {
    ([BROKER_KEY, TOPIC_KEY].contains(&key) && is_relaxed(value)).then(|| {
        format!(
            "`{key}` is {}, so {CONSEQUENCE}; the default of 1 fsyncs before every acknowledgement",
            value.trim()
        )
    })
}

/// The brokers and topics that acknowledge before fsync.
#[derive(Debug, Default, Serialize)]
pub struct RelaxedFlush {
    /// The brokers whose topic default does so.
    pub brokers: Vec<i32>,
    /// The topics whose own setting does so.
    pub topics: Vec<String>,
}

impl RelaxedFlush {
    pub fn notices(&self) -> Vec<String> {
        let mut notices = Vec::new();
        let plural = |count: usize| if count == 1 { "" } else { "s" };
        if !self.brokers.is_empty() {
            let ids: Vec<String> = self.brokers.iter().map(i32::to_string).collect();
            notices.push(format!(
                "on broker{} {}, `{BROKER_KEY}` is above 1, so {CONSEQUENCE}; to fsync first, run \
                 `ringmain config set {BROKER_KEY}=1`",
                plural(ids.len()),
                ids.join(", ")
            ));
        }
        if !self.topics.is_empty() {
            let (named, others) = self
                .topics
                .split_at(self.topics.len().min(TOPICS_NAMED_MAX));
            let more = match others.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            notices.push(format!(
                "in topic{} {}{more}, `{TOPIC_KEY}` is above 1, so {CONSEQUENCE}; to fsync first, run \
                 `ringmain topic alter TOPIC --config {TOPIC_KEY}=1`",
                plural(self.topics.len()),
                named.join(", ")
            ));
        }
        notices
    }
}
