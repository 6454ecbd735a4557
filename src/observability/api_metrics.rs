//! One core's request latencies and error codes, by API.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;

use super::histogram::{self, Histogram};
use ringmain_base::text::upper_snake_case;

/// Kafka 4.1's highest key is 92.
pub(super) const API_KEYS: usize = 128;
/// Kafka 4.1's highest code is 133. Slot 0 stands for UNKNOWN_SERVER_ERROR (-1) and for codes beyond the table.
pub(super) const ERROR_CODES: usize = 160;

/// The parts of a request's time, in order. `docs/metrics.md` defines them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Queue,
    Handle,
    Flush,
    Replication,
    Send,
}

impl Stage {
    pub const ALL: [Self; 5] = [
        Self::Queue,
        Self::Handle,
        Self::Flush,
        Self::Replication,
        Self::Send,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Handle => "handle",
            Self::Flush => "flush",
            Self::Replication => "replication",
            Self::Send => "send",
        }
    }
}

/// Written by one core only.
#[derive(Debug)]
pub(super) struct ApiMetrics {
    pub total: Histogram,
    pub stages: [Histogram; Stage::ALL.len()],
    errors: [AtomicU64; ERROR_CODES],
}

impl ApiMetrics {
    pub fn count_error(&self, code: i16) {
        histogram::add(&self.errors[error_slot(code)], 1);
    }

    pub fn errors(&self) -> impl Iterator<Item = (i16, u64)> {
        let codes = std::iter::once(-1).chain(1..);
        let counts = self.errors.iter().map(|count| count.load(Relaxed));
        codes.zip(counts).filter(|(_, count)| *count > 0)
    }
}

pub(super) fn error_slot(code: i16) -> usize {
    let slot = usize::try_from(code).ok();
    slot.filter(|slot| *slot < ERROR_CODES).unwrap_or(0)
}

/// An API's counters are allocated at its first request.
#[derive(Debug)]
pub(super) struct ByApi([OnceLock<Box<ApiMetrics>>; API_KEYS]);

impl Default for ByApi {
    fn default() -> Self {
        Self([const { OnceLock::new() }; API_KEYS])
    }
}

impl ByApi {
    pub fn get(&self, api: ApiKey) -> Option<&ApiMetrics> {
        self.0.get(api as usize)?.get().map(Box::as_ref)
    }

    pub fn get_or_create(&self, api: ApiKey) -> Option<&ApiMetrics> {
        let create = || {
            Box::new(ApiMetrics {
                total: Histogram::default(),
                stages: Default::default(),
                errors: [const { AtomicU64::new(0) }; ERROR_CODES],
            })
        };
        Some(self.0.get(api as usize)?.get_or_init(create))
    }
}

/// Kafka's name of an error code, such as `MESSAGE_TOO_LARGE`.
pub(super) fn error_name(code: i16) -> String {
    match ResponseError::try_from_code(code) {
        None | Some(ResponseError::Unknown(_)) => code.to_string(),
        Some(error) => upper_snake_case(&format!("{error:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_a_slot_and_kafkas_name() {
        let apis = ByApi::default();
        let produce = apis.get_or_create(ApiKey::Produce).unwrap();
        for code in [10, 10, -1, i16::MIN, i16::MAX, 159] {
            produce.count_error(code);
        }
        let named = produce
            .errors()
            .map(|(code, count)| format!("{} {count}", error_name(code)));
        let expected = ["UNKNOWN_SERVER_ERROR 3", "MESSAGE_TOO_LARGE 2", "159 1"];
        assert_eq!(named.collect::<Vec<_>>(), expected);
        assert!(apis.get(ApiKey::Fetch).is_none());
    }
}
