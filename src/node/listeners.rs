//! Binds the client listeners.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use tracing::info;

use super::NodeError;
use crate::config::network::NetworkLimits;
use crate::config::{BrokerConfig, Endpoint};
use crate::io::socket::{BoundListener, probe_address};

/// All in the order of `listeners`, which has at least one.
#[derive(Default)]
pub(super) struct Listeners {
    /// For each listener, one socket for each shard.
    pub sockets: Vec<BoundListener>,
    pub names: Vec<String>,
    pub bound: Vec<SocketAddr>,
    pub advertised: Vec<Endpoint>,
}

impl Listeners {
    /// `addresses` are in the order of `listeners`.
    pub fn bind(
        config: &BrokerConfig,
        addresses: Vec<SocketAddr>,
        shard_count: usize,
    ) -> Result<Self, NodeError> {
        let limits = NetworkLimits::from_settings(&config.settings);
        let mut all = Self::default();
        for (address, listener) in addresses.into_iter().zip(config.client_listeners()) {
            let option = if all.bound.is_empty() {
                "--listen"
            } else {
                "`listeners`"
            };
            let failed = |error| cannot_listen(address, option, error);
            // Without SO_REUSEPORT, so it also notices an overlap with the listeners bound before.
            let bound = probe_address(address).map_err(failed)?;
            for _ in 0..shard_count {
                let socket =
                    BoundListener::bind(bound).and_then(|it| it.limited(&limits, shard_count));
                all.sockets.push(socket.map_err(failed)?);
            }
            all.bound.push(bound);
            all.advertised.push(listener.advertised_at(bound.port()));
            all.names.push(listener.name);
        }
        Ok(all)
    }

    /// For a node without shards, so that clients try another node instead of waiting for their timeout.
    pub async fn refuse_clients(&self) -> Infallible {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            self.sockets.iter().for_each(BoundListener::close_pending);
        }
    }

    /// The ready line has only the first address.
    pub fn log(&self) {
        for ((name, bound), advertised) in self.names.iter().zip(&self.bound).zip(&self.advertised)
        {
            info!(listener = name, %bound, %advertised, "listening");
        }
    }
}

pub(super) fn cannot_listen(address: SocketAddr, option: &str, error: std::io::Error) -> NodeError {
    NodeError::run(format!(
        "cannot listen on {address}: {error}; stop what uses it, or choose another with {option}"
    ))
}
