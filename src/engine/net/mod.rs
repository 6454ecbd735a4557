//! Connections: frames in, replies out in the order of their requests.
//!
//! Reading order: `transport` and `tls` (the bytes), [`reply`] (what is sent), [`unsent`] (what it keeps in memory until then),
//! [`frame_reader`] (what comes in), [`connection`]
//! (the two tasks of one connection, and the [`Service`](connection::Service) they serve), `usage` (what decides its core),
//! `admission` (connections before their log-in), `connection_quotas` and `request_quotas` (the node's limits), `dialing`, `peer`, `console_link` and `peer_login` (connections between
//! nodes), `incoming`, `duplex` and `handshake_thread` (accepting and TLS for the threads that run tokio).
//!
//! Deliberately absent: anything of Kafka beyond the four bytes of a frame's length. The broker
//! fills [`Service`](connection::Service).

pub mod admission;
pub mod connection;
pub mod connection_quotas;
pub mod console_link;
pub mod dialing;
pub mod duplex;
pub mod frame_reader;
pub mod handshake_thread;
pub mod incoming;
pub mod peer;
pub mod peer_login;
pub mod reply;
pub(crate) mod request_quotas;
pub(crate) mod tls;
pub mod transport;
pub mod unsent;
pub(crate) mod usage;

pub use connection::{ConnectionContext, Outcome, Service, Started};
pub use frame_reader::{Frame, FrameError, RequestBudget};
pub use reply::{Reply, SentBytes};
pub use unsent::{ConnectionUnsent, CoreUnsent, ReplyCharge};

/// The interface behind a listener's address.
pub use ringmain_io::link::Link;
