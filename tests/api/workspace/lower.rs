mod private {
    pub struct Log {
        pub end: u64,
        pub size: u8, // Adds: Log.size
        #[doc(hidden)]
        pub internal: Internal,
    }
    impl Log {
        pub const ADDED: u8 = 0; // Adds: Log::ADDED
        pub fn added(&self) {} // Adds: Log::added
        pub fn state(&self) -> State {
            State(0, 0)
        }
        pub fn append(&self, _: u16) {} // Breaks: Log::append
        #[doc(hidden)]
        pub fn hidden(&self, _: u16) {} // Breaks: Log::hidden
        #[doc(hidden)]
        pub fn internal(&self, _: Internal) {}
    }
    #[doc(hidden)]
    impl Log {
        pub fn in_internal_block(&self) {}
    }
    pub struct State(pub u8, pub u16); // Breaks: {private}::State.1
    pub struct Internal;
}
pub use private::*;

pub struct Range {
    pub start: u64,
    #[doc(hidden)]
    pub internal: u8, // Breaks: log::Range fields
}
pub enum Mode {
    Read,
}
pub type Outcome<T> = Result<T, std::io::Error>;
pub const LIMIT: u8 = 0;

pub mod limits {
    pub const MAX: u8 = 0;
    pub const MIN: u8 = 0; // Adds: constant limits::MIN
}
