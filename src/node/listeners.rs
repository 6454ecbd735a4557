//! Binds the client listeners and the admin address.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use ringmain_base::log::{info, warn};

use super::NodeError;
use ringmain_config::broker::ADMIN_LISTENER;
use ringmain_config::network::NetworkLimits;
use ringmain_config::{BrokerConfig, Endpoint};
use ringmain_io::socket::{BoundListener, probe_address};

/// How many ports after the default one [`bind_admin`] tries.
const SPARE_ADMIN_PORTS: u16 = 9;

/// All fields are in the order of `listeners`. A broker has at least one listener.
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
        for (address, listener) in addresses.into_iter().zip(config.client_listeners.clone()) {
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

    /// Closes incoming connections while the node has no shards, so that clients try another node instead of timing
    /// out.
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

/// Kafka's sample configurations for a broker and a controller run on one host, and set no admin address. So a node
/// with a single role falls back to the next free port, unless the address was configured.
pub(super) fn bind_admin(
    config: &BrokerConfig,
    address: SocketAddr,
) -> Result<TcpListener, NodeError> {
    let may_move = config.cluster.has_broker_role != config.has_controller_role
        && !config.settings.is_explicit(ADMIN_LISTENER);
    TcpListener::bind(address).or_else(|error| {
        let spare = (1..=SPARE_ADMIN_PORTS)
            .filter(|_| may_move && error.kind() == ErrorKind::AddrInUse)
            .filter_map(|step| address.port().checked_add(step))
            .find_map(|port| Some((port, TcpListener::bind((address.ip(), port)).ok()?)));
        let (port, listener) = spare.ok_or_else(|| cannot_listen(address, "--admin", error))?;
        warn!("the default admin address {address} is in use, so this node takes port {port}; set `{ADMIN_LISTENER}` to fix it");
        Ok(listener)
    })
}

pub(super) fn cannot_listen(address: SocketAddr, option: &str, error: std::io::Error) -> NodeError {
    NodeError::run(format!(
        "cannot listen on {address}: {error}; stop what uses it, or choose another with {option}"
    ))
}
