//! The request of [`ringmain_protocol::link`].

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::Client;
use crate::error::ClientError;
use ringmain_protocol::frame::patch_length;
use ringmain_protocol::link::{LINK_API_KEY, LINK_API_VERSION};
use ringmain_protocol::wire::Writer;

impl Client {
    /// Returns the response body. The timeout is `timeout`, or the connection's timeout if that is longer.
    pub fn call_links(&mut self, body: &[u8], timeout: Duration) -> Result<Bytes, ClientError> {
        if self.must_reauthenticate() {
            self.reauthenticate()?;
        }
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id = correlation_id.wrapping_add(1);
        let mut frame = BytesMut::zeroed(4);
        frame.put_i16(LINK_API_KEY);
        frame.put_i16(LINK_API_VERSION);
        frame.put_i32(correlation_id);
        frame.put_string("ringmain", false);
        frame.put_slice(body);
        patch_length(&mut frame, 0);
        self.in_flight += 1;
        self.write_frame(&frame)?;
        let usual = self.connector.options.timeout;
        self.set_read_timeout(usual.max(timeout))?;
        let response = self.read_frame();
        self.set_read_timeout(usual)?;
        match response? {
            frame if frame.starts_with(&correlation_id.to_be_bytes()) => Ok(frame.slice(4..)),
            _ => Err(ClientError::Correlation {
                address: self.address.clone(),
            }),
        }
    }
}
