//! The cluster that a script names, and calls of our own commands for it.

use std::fmt::Display;
use std::time::{Duration, Instant};

use clap::{Args, Command};

use crate::controllers::ControllerArgs;
use ringmain_client::retry::Retry;
use ringmain_client::{ClientError, Cluster};
use ringmain_command::{ConnectArgs, Failure, bad_command_line, print_notice};

/// The default of `default.api.timeout.ms` in Kafka's tools. Set-up containers rely on it to wait for the broker.
const TIMEOUT: Duration = Duration::from_secs(60);
const NOTICE_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct Connection {
    /// Comma-separated broker addresses
    #[arg(
        long,
        short = 'b',
        alias = "broker-list",
        value_name = "HOST:PORT",
        required_unless_present = "bootstrap_controller"
    )]
    bootstrap_server: Option<String>,
    /// Comma-separated controller listeners
    #[arg(
        long,
        short = 'C',
        value_name = "HOST:PORT",
        conflicts_with = "bootstrap_server"
    )]
    bootstrap_controller: Option<String>,
    /// Client properties for TLS and SASL
    #[arg(long, short = 'c', aliases = ["consumer.config", "producer.config"], value_name = "FILE")]
    pub command_config: Option<String>,
}

#[derive(Args)]
struct OwnOptions {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    controllers: ControllerArgs,
}

impl Connection {
    /// Waits up to [`TIMEOUT`] for a node that accepts connections.
    pub fn connect(&self) -> Result<Cluster, Failure> {
        let OwnOptions {
            connect,
            controllers,
        } = Call::new(self, &[]).parse()?;
        let addresses = self.bootstrap_server.iter();
        let addresses = String::from_iter(addresses.chain(&self.bootstrap_controller).cloned());
        let (retry, mut notice_at) = (Retry::new(TIMEOUT), Some(Instant::now() + NOTICE_DELAY));
        while let Some(error) = Cluster::connect(&addresses, &connect.connector())
            .err()
            .filter(ClientError::is_transient)
        {
            if notice_at.take_if(|it| *it <= Instant::now()).is_some() {
                print_notice(&format!("still trying: {error}"));
            }
            if !retry.wait() {
                return Err(connect.config.explain_failure(error));
            }
        }
        controllers.connect(&connect)
    }

    /// Returns a value of the client properties file.
    pub fn property(&self, key: &str) -> Result<Option<String>, Failure> {
        let options: OwnOptions = Call::new(self, &[]).parse()?;
        let properties = options.connect.config.properties();
        Ok(properties.get(key).map(str::to_owned))
    }
}

/// A command line of our own, without the command's name.
#[derive(Clone)]
pub(super) struct Call<'a> {
    connection: &'a Connection,
    words: Vec<String>,
    operands: Vec<String>,
}

impl<'a> Call<'a> {
    pub fn new(connection: &'a Connection, subcommand: &[&str]) -> Self {
        let call = Self {
            connection,
            words: subcommand.iter().map(ToString::to_string).collect(),
            operands: Vec::new(),
        };
        call.option("bootstrap", &connection.bootstrap_server)
            .option("bootstrap-controller", &connection.bootstrap_controller)
            .option("command-config", &connection.command_config)
            .option("timeout", [TIMEOUT.as_secs()])
            .flag("as-kafka-script", true)
    }

    pub fn flag(mut self, name: &str, is_set: bool) -> Self {
        self.words.extend(is_set.then(|| format!("--{name}")));
        self
    }

    /// Adds the option once for each value.
    pub fn option(mut self, name: &str, values: impl IntoIterator<Item = impl Display>) -> Self {
        let values = values.into_iter();
        self.words.extend(values.map(|it| format!("--{name}={it}")));
        self
    }

    pub fn operands(mut self, values: impl IntoIterator<Item = impl ToString>) -> Self {
        let values = values.into_iter();
        self.operands.extend(values.map(|it| it.to_string()));
        self
    }

    /// Checks the arguments, waits for the cluster, and runs the command.
    pub fn run<A: Args>(self, command: fn(A) -> Result<(), Failure>) -> Result<(), Failure> {
        let args = self.parse()?;
        self.connection.connect()?;
        command(args)
    }

    fn parse<A: Args>(&self) -> Result<A, Failure> {
        let separator = "--".to_owned();
        let words = self.words.iter().chain([&separator]).chain(&self.operands);
        A::augment_args(Command::new("ringmain"))
            .no_binary_name(true)
            .try_get_matches_from(words)
            .and_then(|mut it| A::from_arg_matches_mut(&mut it))
            .map_err(bad_command_line)
    }
}
