//! Connections: frames in, replies out in the order of their requests.
//!
//! Reading order: [`reply`] (what is sent), [`unsent`] (what it keeps in memory until then),
//! [`frame_reader`] (what comes in), [`connection`]
//! (the two tasks of one connection, and the [`Service`](connection::Service) they serve),
//! `connection_quotas` and `request_quotas` (the node's limits), `peer` (connections between brokers).
//!
//! Deliberately absent: anything of Kafka beyond the four bytes of a frame's length. The broker
//! fills [`Service`](connection::Service).

pub mod connection;
pub(crate) mod connection_quotas;
pub mod frame_reader;
pub(crate) mod peer;
pub mod reply;
pub(crate) mod request_quotas;
pub mod unsent;

pub use connection::{ConnectionContext, Outcome, Service, Started, serve_connection};
pub use frame_reader::{Frame, FrameError, RequestBudget};
pub use reply::{Reply, SentBytes};
pub use unsent::{ConnectionUnsent, CoreUnsent, ReplyCharge};
