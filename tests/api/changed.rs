//! `.ci/check-api` must report exactly the marked differences from `released.rs`.

// Breaks: function old::removed
// Breaks: old::removed
pub mod old {
    pub use crate::new::*;
}
#[rustfmt::skip]
pub mod new { // Adds: module new
    pub struct Moved(pub u8); // Adds: struct new::Moved
    impl Moved {
        pub fn method(self: &Moved) {}
        pub fn added() {} // Adds: old::Moved::added
    }
}
mod private {
    pub struct Unnameable(pub u16); // Breaks: {private}::Unnameable.0
}

pub enum Closed {
    A { field: u8, added: u8 }, // Breaks: Closed::A fields; Adds: Closed::A.added
    B,                          // Breaks: Closed variants; Adds: Closed::B
}
#[non_exhaustive]
pub enum Open {
    A,
    B, // Adds: Open::B
}
pub struct AllPublic {
    pub field: u8,
    pub added: u8, // Breaks: AllPublic fields; Adds: AllPublic.added
}
pub struct GainsPrivate(pub u8, u8); // Breaks: GainsPrivate fields
// Breaks: impl std::clone::Clone for Opaque
pub struct Opaque {
    pub field: u16, // Breaks: Opaque.field
    pub added: u8,  // Adds: Opaque.added
    private: std::marker::PhantomPinned, // Breaks: impl std::marker::Unpin for Opaque
}
pub trait Trait {
    fn required(&self);
    fn provided(&self) {} // Adds: Trait::provided
    fn added(&self); // Breaks: Trait required items; Adds: Trait::added
}

pub const CONSTANT: u16 = 0; // Breaks: CONSTANT
pub fn constant() {} // Breaks: constant is const
pub fn parameter(_: &mut str) {} // Breaks: parameter
pub fn result() -> Option<u16> {} // Breaks: result
pub fn bound<T: Clone + Send>(_: T) {} // Breaks: bound
pub fn unnameable() -> private::Unnameable {}

pub type Alias<T> = Result<T, new::Moved>; // Adds: type_alias Alias
pub const fn unchanged<T>(renamed: new::Moved, _: T) -> Alias<u8>
where
    T: Clone,
{
}
