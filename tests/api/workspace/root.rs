// Breaks: constant log::LIMIT; Breaks: log::LIMIT
pub mod log {
    pub use lower::Mode::Read;
    pub use lower::{Log, Mode, Range};
}
pub use lower::limits;
pub use upper::{Managed, Renamed as Log, namesake, open, ticket};

#[doc(hidden)]
pub use lower::Outcome; // Adds: type_alias Outcome

pub fn adapter(_: &Log) -> lower::State {}
pub struct Opaque(pub lower::Internal);
