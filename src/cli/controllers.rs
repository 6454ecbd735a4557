//! `--bootstrap-controller`, for the commands that also work without brokers (KIP-919).

use clap::Args;

use ringmain_client::Cluster;
use ringmain_command::{ConnectArgs, Failure};

/// Declare it after [`ConnectArgs`], which would otherwise not see it and use the current profile.
#[derive(Debug, Args)]
pub(crate) struct ControllerArgs {
    /// Comma-separated controller listeners to use instead of brokers, which may all be down
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_controller: Option<String>,
}

impl ControllerArgs {
    /// Connects to the controllers if any are named, and otherwise to the brokers.
    pub fn connect(&self, connect: &ConnectArgs) -> Result<Cluster, Failure> {
        match &self.bootstrap_controller {
            Some(addresses) => Cluster::connect_to_controllers(addresses, &connect.connector())
                .map_err(|error| connect.config.explain_failure(error)),
            None => connect.connect(),
        }
    }
}
