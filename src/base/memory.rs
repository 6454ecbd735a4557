//! How work whose size shows only while it runs asks for memory.

/// Memory that is set aside for one request.
pub trait Reservation: Send + Sync {
    /// Raises it to so many bytes, unless it has them. It may block for a few seconds.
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
