//! What happens to the records of share groups.

/// In records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub delivered: u64,
    pub redelivered: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    pub expired: u64,
    pub exhausted: u64,
}
