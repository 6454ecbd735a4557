//! Client-side throttling (KIP-219): the broker responds at once with a throttle time, and then mutes the connection
//! for that long. The throttle time does not count towards a timeout.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use super::{Client, InFlightRequest};
use crate::error::ClientError;
use crate::produce_response::parse_produce_response;
use ringmain_protocol::wire::Reader;

/// Exceeds the number of requests that any caller has in flight.
const EARLY_RESPONSES_MAX: usize = 16;

impl Client {
    /// When the throttle time of the last Produce or Fetch response ends. May be in the past.
    pub fn throttled_until(&self) -> Option<Instant> {
        self.throttled_until
    }

    pub fn set_throttle(&mut self, throttle_ms: i32) {
        let throttle_ms = u64::try_from(throttle_ms).ok().filter(|it| *it > 0);
        self.throttled_until = throttle_ms.map(|it| Instant::now() + Duration::from_millis(it));
    }

    pub(super) fn wait_while_throttled(&self) {
        if let Some(until) = self.throttled_until {
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
        }
    }

    /// Handles only Produce and Fetch, because only byte-rate quotas cause throttle times that approach a timeout.
    pub(super) fn note_throttle(&mut self, in_flight_request: &InFlightRequest, body: &[u8]) {
        let throttle_ms = match in_flight_request.api {
            ApiKey::Produce => {
                parse_produce_response(body, in_flight_request.version).map(|it| it.1)
            }
            ApiKey::Fetch => Reader::new(body).read_i32(),
            _ => return,
        };
        self.set_throttle(throttle_ms.unwrap_or(0));
    }

    /// Buffers a response until [`Self::response`] reads it.
    pub(super) fn buffer_response(&mut self, frame: Bytes) -> Result<(), ClientError> {
        let correlation_id = frame.first_chunk().map(|id| i32::from_be_bytes(*id));
        let (Some(correlation_id), Some((api, version)), true) = (
            correlation_id,
            self.last_request,
            self.early.len() < EARLY_RESPONSES_MAX,
        ) else {
            let address = self.address.clone();
            return Err(ClientError::Correlation { address });
        };
        // All in-flight requests have the same API and version.
        let in_flight_request = InFlightRequest {
            api,
            version,
            correlation_id,
        };
        let body = self.body_of(&frame, &in_flight_request)?;
        self.note_throttle(&in_flight_request, &body);
        self.early.push_back(frame);
        Ok(())
    }
}
