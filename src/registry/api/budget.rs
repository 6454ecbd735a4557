//! How much text one request may parse. It holds the state's lock meanwhile.

use std::cell::Cell;

use crate::RegistryError;
use ringmain_schema::limits::TOTAL_BYTES_MAX;

/// The largest schema is parsed twice, and compared with one as large.
const PARSED_BYTES_MAX: usize = 3 * TOTAL_BYTES_MAX + (256 << 10);

#[derive(Default)]
pub(super) struct Budget {
    parsed_bytes: Cell<usize>,
    /// For fingerprints, which later requests reuse.
    indexed_bytes: Cell<usize>,
}

impl Budget {
    pub fn parse(&self, bytes: usize) -> Result<(), RegistryError> {
        self.parsed_bytes.update(|it| it + bytes);
        self.check()
    }

    /// The first always fits.
    pub fn may_index(&self, bytes: usize) -> bool {
        let is_allowed = !self.is_indexing();
        self.indexed_bytes.update(|it| it + bytes);
        is_allowed
    }

    /// An error replaces any other result, since a search may have stopped early.
    pub fn check(&self) -> Result<(), RegistryError> {
        if self.parsed_bytes.get() > PARSED_BYTES_MAX {
            Err(RegistryError::invalid_schema(format!(
                "the request needs more than {PARSED_BYTES_MAX} bytes of schemas to be parsed; use a compatibility level that compares fewer versions, or name the subject's context"
            )))
        } else if self.is_indexing() {
            Err(RegistryError::new(
                503,
                "The registry is still indexing this subject's versions; try again",
            ))
        } else {
            Ok(())
        }
    }

    fn is_indexing(&self) -> bool {
        self.indexed_bytes.get() > PARSED_BYTES_MAX
    }
}
