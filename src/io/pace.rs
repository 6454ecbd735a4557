//! The released name for a file's [scheduler](super::scheduler).

use super::scheduler::Scheduler;

#[doc(hidden)]
#[derive(Debug, Default, PartialEq)]
pub struct ReadThrottle(#[doc(hidden)] pub Scheduler);
