//! Memory reservations for work whose size is known only while it runs.

/// Memory reserved for one request.
pub trait Reservation: Send + Sync {
    /// Grows the reservation to at least `bytes`. May block for a few seconds.
    fn ensure(&self, bytes: usize) -> Result<(), Shortage>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    #[error("other HTTP requests hold the memory that this one needs; try again")]
    Busy,
    #[error(
        "the request needs more memory than this node has for HTTP requests; ask for less at once, or raise `ringmain.memory.bytes`"
    )]
    TooLarge,
}

/// For work outside of a node.
pub struct Unlimited;

impl Reservation for Unlimited {
    fn ensure(&self, _: usize) -> Result<(), Shortage> {
        Ok(())
    }
}
