//! Connections: frames in, replies out in the order of their requests.

pub use crate::compat::adapters::net::serve_connection;
pub use ringmain_engine::net::{
    ConnectionContext, ConnectionUnsent, CoreUnsent, Frame, FrameError, Outcome, Reply,
    ReplyCharge, RequestBudget, SentBytes, Service, Started,
};

pub mod connection {
    pub use crate::compat::adapters::net::serve_connection;
    pub use ringmain_engine::net::connection::{ConnectionContext, Outcome, Service, Started};
}

pub mod frame_reader {
    pub use ringmain_engine::net::frame_reader::{Frame, FrameError, FrameReader, RequestBudget};
}

pub mod reply {
    pub use crate::compat::adapters::net::send;
    pub use ringmain_engine::net::reply::{Reply, SentBytes};
}

pub mod unsent {
    pub use ringmain_engine::net::unsent::{ConnectionUnsent, CoreUnsent, ReplyCharge};
}
