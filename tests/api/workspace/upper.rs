pub use lower::Log as Renamed;

// Breaks: impl Managed for log::Range; Breaks: impl Managed for log::Range::Key
pub trait Managed {
    type Key;
}
impl Managed for Renamed {
    type Key = u8;
}
impl Managed for std::rc::Rc<Renamed> {
    type Key = u16; // Breaks: impl Managed for std::rc::Rc<Log>::Key
}
impl Managed for lower::Internal {
    type Key = u8;
}
pub trait InternalTrait {}
impl InternalTrait for Renamed {}

pub struct Ticket;
impl From<Ticket> for Renamed {
    fn from(_: Ticket) -> Self {
        unreachable!()
    }
}
pub fn ticket() -> Ticket {
    Ticket
}
pub fn open(_: lower::Mode) -> lower::Outcome<Renamed> {
    unreachable!()
}

// These two only share their names with released types.
pub struct State(pub bool);
impl Managed for State {
    type Key = u8;
}
pub enum Mode {
    Read,
}
pub fn namesake(_: Mode) {} // Breaks: namesake
