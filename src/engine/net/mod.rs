//! Connections: reads request frames, and sends responses in request order.
//!
//! Reading order: `transport` and `tls` (the byte stream), [`reply`] (sending responses), [`unsent`] (memory accounting
//! for unsent responses), [`frame_reader`] (reading requests), [`connection`] (a connection's two tasks, and the
//! [`Service`](connection::Service) that they call), `usage` (the statistics that choose a connection's core),
//! `admission` (unauthenticated connections), `connection_quotas` and `request_quotas` (the node's limits), `dialing`,
//! `peer`, `console_link` and `peer_login` (connections between nodes), `incoming`, `duplex` and `handshake_thread`
//! (accepting and TLS for the threads that run tokio).
//!
//! This module deliberately knows nothing of Kafka's protocol beyond the length prefix. The broker implements
//! [`Service`](connection::Service).

pub mod admission;
pub(crate) mod connection;
pub mod connection_quotas;
pub mod console_link;
pub mod dialing;
pub mod duplex;
pub(crate) mod frame_reader;
pub mod handshake_thread;
pub mod incoming;
pub mod peer;
pub mod peer_login;
pub(crate) mod reply;
pub(crate) mod request_quotas;
pub(crate) mod tls;
pub(crate) mod transport;
pub(crate) mod unsent;
pub(crate) mod usage;

pub(crate) use connection::{ConnectionContext, Outcome, Service, Started};
pub(crate) use frame_reader::{Frame, FrameError, RequestBudget};
pub use reply::Reply;
pub(crate) use reply::SentBytes;
pub(crate) use unsent::{ConnectionUnsent, CoreUnsent, ReplyCharge};

/// The network interface behind a listener's address.
pub use ringmain_io::network_interface::Link;
