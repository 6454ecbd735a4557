//! `--command-config`: TLS and SASL for client commands, from a file of Kafka's client properties.

use std::fmt;
use std::path::Path;

use clap::{Args, ValueHint};

use ringmain_client::ConnectOptions;
use ringmain_client::connector::Connector;
use ringmain_config::client::ClientProperties;

const BOOTSTRAP_DEFAULT: &str = "127.0.0.1:9092";

#[derive(Debug, Clone, Args)]
pub struct CommandConfigArgs {
    /// Client properties for TLS and SASL, by the names of Kafka or librdkafka: security.protocol, ssl.*,
    /// sasl.*, and also client.id and bootstrap.servers
    #[arg(
        long,
        value_name = "FILE",
        value_hint = ValueHint::FilePath,
        env = "RINGMAIN_COMMAND_CONFIG",
        value_parser = CommandConfig::load
    )]
    command_config: Option<CommandConfig>,
}

#[derive(Clone, Default)]
struct CommandConfig {
    path: String,
    properties: ClientProperties,
    connector: Connector,
}

impl CommandConfig {
    /// An empty path, as from an empty variable, names no file.
    fn load(path: &str) -> Result<Self, String> {
        if path.is_empty() {
            return Ok(Self::default());
        }
        let properties = ClientProperties::read(Path::new(path))?;
        Ok(Self {
            path: path.to_owned(),
            connector: Connector::load(&properties).map_err(|error| error.to_string())?,
            properties,
        })
    }
}

impl fmt::Debug for CommandConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CommandConfig").field(&self.path).finish()
    }
}

impl CommandConfigArgs {
    pub fn properties(&self) -> ClientProperties {
        let config = self.command_config.as_ref();
        config.map(|it| it.properties.clone()).unwrap_or_default()
    }

    /// `given` is from `--bootstrap` or its variable, which override the file.
    pub fn bootstrap<'a>(&'a self, given: Option<&'a str>) -> &'a str {
        given
            .or_else(|| self.get("bootstrap.servers"))
            .unwrap_or(BOOTSTRAP_DEFAULT)
    }

    /// The file's `client.id` overrides that of `options`.
    pub fn connector(&self, mut options: ConnectOptions) -> Connector {
        if let Some(client_id) = self.get("client.id") {
            client_id.clone_into(&mut options.client_id);
        }
        match &self.command_config {
            Some(config) => config.connector.with_options(options),
            None => Connector::plaintext(&options),
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.command_config.as_ref()?.properties.get(key)
    }
}
