//! Released items of `client` that the broker no longer uses.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Encodable;
use ringmain_client::ClientError;
use ringmain_client::connection::{body_writer, encode_frame};
use ringmain_client::error::is_retriable;
use ringmain_client::retry::Retry;

/// Asks again while a broker says that it will be ready soon: a topic that was just made may have no leader yet.
#[deprecated(note = "use `Cluster::patiently`")]
pub fn patiently<Asked, T>(
    asked: &mut Asked,
    timeout: Duration,
    mut ask: impl FnMut(&mut Asked) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let retry = Retry::new(timeout);
    loop {
        match ask(asked) {
            Err(ClientError::Refused { code, .. }) if is_retriable(code) && retry.wait() => {}
            other => return other,
        }
    }
}

/// A whole request frame: length, header, body.
#[deprecated(note = "use `Client::call`")]
pub fn encode_request(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    request: &impl Encodable,
) -> Result<Bytes, ClientError> {
    let put_body = body_writer(api, version, request);
    encode_frame(api, version, correlation_id, client_id, put_body)
}
