//! Auto traits that public types had in release 0.1.0, and that their private fields no longer give them.
//!
//! They say only that a value may cross `catch_unwind`; no memory safety depends on them.

use std::panic::{RefUnwindSafe, UnwindSafe};

macro_rules! unwind_safe {
    ($($name:ty),*) => {$(
        impl UnwindSafe for $name {}
        impl RefUnwindSafe for $name {}
    )*};
}

unwind_safe!(
    crate::client::Client,
    // In `client::Cluster` and in the arguments of the commands.
    crate::client::connector::Connector,
    crate::coordinator::consumer::ConsumerGroup,
    crate::shard::connections::Places
);
