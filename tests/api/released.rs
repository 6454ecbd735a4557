//! With `changed.rs`, the test of `.ci/check-api`.

pub mod old {
    pub struct Moved(pub u8);
    impl Moved {
        pub fn method(&self) {}
    }
    pub fn removed() {}
}
mod private {
    pub struct Unnameable(pub u8);
}

pub enum Closed {
    A { field: u8 },
}
#[non_exhaustive]
pub enum Open {
    A,
}
pub struct AllPublic {
    pub field: u8,
}
pub struct GainsPrivate(pub u8);
#[derive(Clone)]
pub struct Opaque {
    pub field: u8,
    private: u8,
}
pub trait Trait {
    fn required(&self);
}

pub const CONSTANT: u8 = 0;
pub const fn constant() {}
pub fn parameter(_: &str) {}
pub fn result() -> Option<u8> {}
pub fn bound<T: Clone>(_: T) {}
pub fn unnameable() -> private::Unnameable {}
pub fn unchanged<T: Clone>(name: old::Moved, _: T) -> Result<u8, old::Moved> {}
