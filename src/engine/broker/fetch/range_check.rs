//! Lets a connection verify a fetch's batches without knowing their format.

use std::io;

use crate::net::reply::RangeCheck;
use ringmain_base::Offset;
use ringmain_storage::batch_check::BatchCheck;

#[cfg(test)]
mod tests;

impl RangeCheck for BatchCheck {
    fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes()
    }

    fn pending_bytes(&self) -> u64 {
        self.pending_bytes()
    }

    fn needed_bytes(&self) -> u64 {
        self.needed_bytes()
    }

    fn next_offset(&self) -> Option<Offset> {
        self.next_offset()
    }

    fn feed(&mut self, bytes: &[u8]) -> io::Result<()> {
        let fed = self.feed(bytes);
        fed.map_err(|fault| io::Error::new(io::ErrorKind::InvalidData, fault))
    }

    fn skip(&mut self, bytes: u64, next_offset: Offset) {
        self.skip(bytes, next_offset);
    }

    fn fail(&self) {
        self.fail();
    }
}
