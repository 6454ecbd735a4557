//! Decodes the keys and values of one scan. Any value that starts with a zero byte looks as if it had a schema id,
//! and a few bytes can decode to megabytes, so both the lookups and the time are limited.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::RegistryTimeout;
use crate::console::Session;
use ringmain_base::sync::lock;
use ringmain_base::text::shortened_to;
use ringmain_client::scan::{Decode, Decoded};
use ringmain_protocol::contents::RecordContents;
use ringmain_registry::RegistryError;
use ringmain_registry::api::Request;
use ringmain_registry::client::records::{Decoder, Part};
use ringmain_registry::client::{RegistryClient, Transport};
use ringmain_registry::service::Response;

/// A known schema id needs one lookup, and an unknown id two.
const LOOKUPS_MAX: usize = 100;
/// A scan normally ends before this limit, unless it is still decoding a single batch.
const DECODING_TIME_MAX: Duration = Duration::from_secs(6);
const REASON_BYTES_MAX: usize = 500;
/// The `error_code` for either limit.
const LIMITED: u32 = 429;

pub(crate) struct PageDecoder {
    decoder: Decoder,
    registry: Arc<Counted>,
    topic: String,
    time_spent: Duration,
    /// The first failure that is not the fault of a record. The filter may have missed records because of it.
    pub problem: Option<String>,
}

impl PageDecoder {
    /// `None` without a registry.
    pub fn new(session: &Session, topic: &str) -> Option<Self> {
        let registry = Arc::new(Counted {
            client: session.registry_client(RegistryTimeout::Short).ok()?,
            lookups: AtomicUsize::new(0),
            waited: Mutex::default(),
        });
        Some(Self {
            decoder: Decoder::new(RegistryClient(Arc::<Counted>::clone(&registry))),
            registry,
            topic: topic.to_owned(),
            time_spent: Duration::ZERO,
            problem: None,
        })
    }

    fn reason(&mut self, error: &RegistryError) -> String {
        let reason = shortened_to(&error.message, REASON_BYTES_MAX).into_owned();
        if self.problem.is_none() && matches!(error.status(), 403 | 413 | 429 | 500..) {
            self.problem = Some(reason.clone());
        }
        reason
    }
}

impl Decode for PageDecoder {
    fn decode(
        &mut self,
        record: &RecordContents<'_>,
        is_key: bool,
    ) -> Option<Result<Decoded, String>> {
        let bytes = if is_key { record.key } else { record.value }?;
        let name = Part::header_name(is_key).as_bytes();
        let header = record.headers.iter().filter(|it| it.0 == name).last();
        let part = Part {
            topic: &self.topic,
            is_key,
            bytes,
            header: header.and_then(|it| it.1),
        };
        part.id()?;
        let began = Instant::now();
        let result = match self.time_spent < DECODING_TIME_MAX + self.waited() {
            true => self.decoder.decode(part, None)?,
            false => Err(RegistryError::new(
                LIMITED,
                "decoding this page takes too long; read from this record's offset",
            )),
        };
        self.time_spent += began.elapsed();
        Some(match result {
            Ok(decoded) => Ok(Decoded {
                id: decoded.id,
                format: decoded.format.name(),
                size: decoded.record.json.len(),
                text: decoded.record.json,
            }),
            Err(error) => Err(self.reason(&error)),
        })
    }

    fn waited(&self) -> Duration {
        *lock(&self.registry.waited)
    }
}

struct Counted {
    client: RegistryClient,
    lookups: AtomicUsize,
    waited: Mutex<Duration>,
}

impl Transport for Counted {
    fn send(&self, request: Request) -> Response {
        if request.target.starts_with("/schemas/")
            && self.lookups.fetch_add(1, Ordering::Relaxed) >= LOOKUPS_MAX
        {
            let message =
                "this page has too many different schema ids; read fewer records, from an offset";
            return Err(RegistryError::new(LIMITED, message));
        }
        let began = Instant::now();
        let response = self.client.0.send(request);
        *lock(&self.waited) += began.elapsed();
        response
    }
}
