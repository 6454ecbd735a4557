//! The entry point of the fuzz target `registry`.

use crate::api::{self, Request, Unrestricted};
use crate::record::{Author, Record};
use crate::state::{Applied, State, Stored};
use ringmain_base::memory::Unlimited;

#[derive(Default)]
pub struct Machine {
    state: State,
    next_offset: i64,
}

impl Machine {
    /// Applies another registry's record. Returns whether it took effect.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        let record = Record {
            author: Author::Other,
            ..Record::raw(key.to_vec(), value.map(<[u8]>::to_vec))
        };
        self.apply(&record)
    }

    /// Returns whether the request succeeds. Repairs must terminate, and all of this registry's records must take
    /// effect.
    pub fn request(&mut self, request: &Request) -> bool {
        for round in 0.. {
            let repairs = self.state.repairs();
            if repairs.is_empty() {
                break;
            }
            assert!(round < 100, "{repairs:?}");
            repairs
                .iter()
                .for_each(|it| assert!(self.apply(it), "{it:?}"));
        }
        let Ok(outcome) = api::respond(&self.state, request, &Unrestricted, &Unlimited) else {
            return false;
        };
        outcome
            .records
            .iter()
            .for_each(|it| assert!(self.apply(it), "{it:?}"));
        true
    }

    fn apply(&mut self, record: &Record) -> bool {
        self.next_offset += 1;
        self.state.apply(Stored::of(record, self.next_offset - 1)) == Applied::Done
    }
}
