//! Auto traits that public types had in release 0.1.0, and that their private fields no longer give them.

use std::panic::{RefUnwindSafe, UnwindSafe};

use super::Client;
use super::connector::Connector;

impl UnwindSafe for Client {}
impl RefUnwindSafe for Client {}

// In `Cluster` and in the arguments of the commands.
impl UnwindSafe for Connector {}
impl RefUnwindSafe for Connector {}
