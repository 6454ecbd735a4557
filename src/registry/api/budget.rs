//! Limits a request's memory, and the text that it may parse, since it holds the state's lock meanwhile.

use std::cell::Cell;

use crate::RegistryError;
use crate::state::parsed_bytes;
use ringmain_base::memory::{Reservation, Shortage};
use ringmain_schema::Import;
use ringmain_schema::limits::TOTAL_BYTES_MAX;

/// The largest schema is parsed twice, and compared with one as large.
const PARSED_BYTES_MAX: usize = 3 * TOTAL_BYTES_MAX + (256 << 10);

/// A text, its copy in a JSON value, its escaped form, and the whole response.
const RESPONSE_COPIES: usize = 4;

/// Estimates the memory to parse, print and compare JSON or a schema. It depends on the number of nodes in its tree: a
/// megabyte takes 8 MB as one string, 30 MB as fields, and 100 MB as nested lists.
pub fn parsing_memory_bytes(text: &str) -> usize {
    let weight = |byte| match byte {
        b'{' | b'[' => 256,
        b',' | b':' | b';' | b'=' => 128,
        _ => 0,
    };
    8 * text.len() + text.bytes().map(weight).sum::<usize>()
}

pub(super) struct Budget<'a> {
    memory: &'a dyn Reservation,
    /// The request's schema stays in memory while stored ones are parsed one at a time.
    own_memory_bytes: Cell<usize>,
    stored_memory_bytes: Cell<usize>,
    response_memory_bytes: Cell<usize>,
    shortage: Cell<Option<Shortage>>,
    parsed_bytes: Cell<usize>,
    /// The bytes parsed for fingerprints, which later requests reuse.
    indexed_bytes: Cell<usize>,
}

impl<'a> Budget<'a> {
    /// Reserves the memory to parse `body`.
    pub fn new(memory: &'a dyn Reservation, body: &str) -> Result<Self, RegistryError> {
        let budget = Self {
            memory,
            own_memory_bytes: Cell::new(parsing_memory_bytes(body)),
            stored_memory_bytes: Cell::default(),
            response_memory_bytes: Cell::default(),
            shortage: Cell::default(),
            parsed_bytes: Cell::default(),
            indexed_bytes: Cell::default(),
        };
        budget.reserve();
        budget.check().map(|()| budget)
    }

    /// Charges for work that takes as long as parsing `bytes` bytes.
    pub fn spend(&self, bytes: usize) -> Result<(), RegistryError> {
        self.parsed_bytes.update(|it| it + bytes);
        self.check()
    }

    pub fn parse_own(&self, text: &str, imports: &[Import<'_>]) -> Result<(), RegistryError> {
        self.hold(&self.own_memory_bytes, text, imports);
        self.spend(parsed_bytes(text, imports))
    }

    pub fn parse_stored(&self, text: &str, imports: &[Import<'_>]) -> Result<(), RegistryError> {
        self.hold(&self.stored_memory_bytes, text, imports);
        self.spend(parsed_bytes(text, imports))
    }

    /// Whether a schema may be parsed for its fingerprint. The first one is always allowed, if there is memory.
    pub fn may_index(&self, text: &str, imports: &[Import<'_>]) -> bool {
        let is_allowed = !self.is_indexing();
        self.indexed_bytes
            .update(|it| it + parsed_bytes(text, imports));
        if is_allowed {
            self.hold(&self.stored_memory_bytes, text, imports);
        }
        is_allowed && self.shortage.get().is_none()
    }

    /// Reserves memory for `bytes` more bytes in the response.
    pub fn respond(&self, bytes: usize) -> Result<(), RegistryError> {
        (self.response_memory_bytes).update(|it| it + RESPONSE_COPIES * bytes);
        self.reserve();
        self.check()
    }

    fn hold(&self, held_bytes: &Cell<usize>, text: &str, imports: &[Import<'_>]) {
        let texts = imports.iter().map(|it| it.text).chain([text]);
        held_bytes.set(held_bytes.get().max(texts.map(parsing_memory_bytes).sum()));
        self.reserve();
    }

    fn reserve(&self) {
        let bytes = self.own_memory_bytes.get()
            + self.stored_memory_bytes.get()
            + self.response_memory_bytes.get();
        let shortage = self.shortage.get();
        (self.shortage).set(shortage.or_else(|| self.memory.ensure(bytes).err()));
    }

    /// An error replaces any other result, since a search may have stopped early.
    pub fn check(&self) -> Result<(), RegistryError> {
        if let Some(shortage) = self.shortage.get() {
            Err(shortage.into())
        } else if self.parsed_bytes.get() > PARSED_BYTES_MAX {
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
