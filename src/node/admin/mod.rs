//! The admin HTTP interface, the history for the console's charts (`stats`), and what keeps partitions on the cores
//! where they belong ([`balancer`]), all on the main thread.
//!
//! | path | answer |
//! |---|---|
//! | `/healthz` | 200 while the main thread runs |
//! | `/readyz` | 200 when clients are served, else 503 with the reasons, one a line |
//! | `/metrics` | Prometheus text |
//! | `/v1/status` | JSON: who this is, what it holds, what is wrong |
//! | `/v1/status?stop_checks` | the same, and which nodes can be stopped safely now |
//!
//! Deliberately absent: anything that changes the broker. `console` adds its routes to this server.

pub mod balancer;
pub mod can_stop;
pub mod cluster;
pub mod disk_problems;
mod disks;
pub mod forget;
mod guard;
mod listener;
pub(crate) mod login;
pub mod placement;
pub mod remote_problems;
mod server;
mod state;
pub mod stats;
mod status;
pub mod tier;

pub(crate) use listener::Peer;
pub use server::serve_with;
pub use server::{AdminError, serve_until};
pub use state::{AdminState, MovedPartition};
pub use status::{OfflinePartition, ShardStatus, Status};
