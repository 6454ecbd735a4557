//! One crate, which `lower.rs`, `upper.rs` and `root.rs` split into three. `.ci/check-api` must report exactly the
//! differences marked there, and promise nothing that has "internal" in its name.

pub mod log {
    pub struct Log {
        pub end: u64,
        size: u8,
    }
    impl Log {
        pub fn state(&self) -> crate::private::State {}
        pub fn append(&self, _: u8) {}
        #[doc(hidden)]
        pub fn hidden(&self, _: u8) {}
    }
    pub struct Range {
        pub start: u64,
    }
    pub enum Mode {
        Read,
    }
    pub use Mode::Read;
    pub const LIMIT: u8 = 0;
}
pub mod limits {
    pub const MAX: u8 = 0;
}
mod private {
    pub struct State(pub u8, pub u8);
    pub struct Ticket;
    pub(crate) struct Internal;
}

pub use log::Log;
pub trait Managed {
    type Key;
}
impl Managed for Log {
    type Key = u8;
}
impl Managed for std::rc::Rc<Log> {
    type Key = u8;
}
impl Managed for log::Range {
    type Key = u8;
}
impl From<private::Ticket> for Log {
    fn from(_: private::Ticket) -> Self {}
}
pub fn ticket() -> private::Ticket {}
pub fn open(_: log::Mode) -> Result<Log, std::io::Error> {}
pub fn namesake(_: log::Mode) {}
pub fn adapter(_: &Log) -> private::State {}
pub struct Opaque(pub private::Internal);
