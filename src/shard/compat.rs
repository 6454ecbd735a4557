//! Auto traits that public types had in release 0.1.0, and that their private fields no longer give them.

use std::panic::{RefUnwindSafe, UnwindSafe};

use super::connections::Places;

impl UnwindSafe for Places {}
impl RefUnwindSafe for Places {}
