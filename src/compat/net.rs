//! Connections: frames in, replies out in the order of their requests.

pub use ringmain_engine::net::{
    ConnectionContext, ConnectionUnsent, CoreUnsent, Frame, FrameError, Outcome, Reply,
    ReplyCharge, RequestBudget, SentBytes, Service, Started, serve_connection,
};

pub mod connection {
    pub use ringmain_engine::net::connection::{
        ConnectionContext, Outcome, Service, Started, serve_connection,
    };
}

pub mod frame_reader {
    pub use ringmain_engine::net::frame_reader::{Frame, FrameError, FrameReader, RequestBudget};
}

pub mod reply {
    pub use ringmain_engine::net::reply::{Reply, SentBytes, send};
}

pub mod unsent {
    pub use ringmain_engine::net::unsent::{ConnectionUnsent, CoreUnsent, ReplyCharge};
}
