//! `--registry`: a client of any schema registry, with the TLS and credentials of `--command-config`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use super::admin_client::host_of;
use super::client_config::CommandConfigArgs;
use super::options::parse_timeout;
use super::{ConnectArgs, Failure};
use ringmain_client::connector::Connector;
use ringmain_config::client::ClientProperties;
use ringmain_config::schema_registry::LISTEN;
use ringmain_registry::RegistryError;
use ringmain_registry::api::Request;
use ringmain_registry::client::http::{Authorization, HttpTransport};
use ringmain_registry::client::{RegistryClient, Transport, UNREACHABLE};
use ringmain_registry::service::Response;

const VARIABLE: &str = "RINGMAIN_REGISTRY";
const URL_DEFAULT: &str = "http://127.0.0.1:8081";
const USER_INFO: &str = "basic.auth.user.info";
const TOKEN: &str = "bearer.auth.token";

/// For commands that use a registry only on request.
///
/// A URL in `--command-config` alone is no request: an application's file has one, and would change what is stored.
#[derive(Debug, Args)]
pub struct RegistryOption {
    /// Convert between JSON and records with a schema, by this schema registry. Without URL: schema.registry.url of
    /// --command-config, or else http://127.0.0.1:8081. An empty URL turns it off
    #[arg(long, value_name = "URL", env = VARIABLE, hide_env_values = true)]
    registry: Option<Option<String>>,
}

impl RegistryOption {
    /// `is_implied` by another option.
    pub fn client(
        &self,
        connect: &ConnectArgs,
        is_implied: bool,
    ) -> Result<Option<RegistryClient>, Failure> {
        let url = match &self.registry {
            Some(Some(url)) if !url.is_empty() => Some(url.clone()),
            Some(None) => std::env::var(VARIABLE).ok(),
            _ if is_implied => None,
            _ => return Ok(None),
        };
        client(url.as_deref(), connect).map(Some)
    }
}

/// For commands that need a registry and no broker.
#[derive(Debug, Args)]
pub struct RegistryArgs {
    /// URL of the schema registry [default: schema.registry.url of --command-config, or else http://127.0.0.1:8081]
    #[arg(long, value_name = "URL", env = VARIABLE, hide_env_values = true)]
    registry: Option<String>,
    #[command(flatten)]
    config: CommandConfigArgs,
    /// Timeout for requests to the registry
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = parse_timeout)]
    timeout: Duration,
}

impl RegistryArgs {
    pub fn client(&self) -> Result<RegistryClient, Failure> {
        let connect = ConnectArgs::new(self.config.clone(), self.timeout);
        client(self.registry.as_deref(), &connect)
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        Self::run(error.message)
    }
}

fn client(given: Option<&str>, connect: &ConnectArgs) -> Result<RegistryClient, Failure> {
    let (properties, connector) = (connect.config.properties(), connect.connector());
    let urls = given.filter(|it| !it.is_empty());
    let urls = urls.or(properties.get("schema.registry.url"));
    let mut servers = Vec::new();
    for url in urls.unwrap_or(URL_DEFAULT).split(',') {
        let server = Server::new(url.trim(), &properties, &connector, connect.timeout);
        servers.push(server.map_err(Failure::usage)?);
    }
    let current = AtomicUsize::new(0);
    Ok(RegistryClient(Arc::new(Servers { servers, current })))
}

/// The nodes of one registry. It stays with the one that last responded.
struct Servers {
    servers: Vec<Server>,
    current: AtomicUsize,
}

impl Transport for Servers {
    fn send(&self, request: Request) -> Response {
        let (first, count) = (self.current.load(Ordering::Relaxed), self.servers.len());
        let mut index = first;
        loop {
            let response = self.servers[index].send(request.clone());
            let is_down = matches!(&response, Err(it) if it.error_code == UNREACHABLE);
            if !is_down || (index + 1) % count == first {
                self.current.store(index, Ordering::Relaxed);
                return response;
            }
            index = (index + 1) % count;
        }
    }
}

struct Server {
    url: String,
    transport: HttpTransport,
    login: Login,
}

/// Which credentials a server gets.
#[derive(Clone, Copy)]
enum Login {
    None,
    /// The registry's own, from this key.
    Own(&'static str),
    /// The cluster's, because the file says so.
    Inherited,
    /// The cluster's, if the server asks for them as Ringmain's registry does.
    IfRingmain,
    /// None, since the cluster's would leave the protection of TLS.
    Withheld,
}

impl Server {
    fn new(
        url: &str,
        properties: &ClientProperties,
        connector: &Connector,
        timeout: Duration,
    ) -> Result<Self, String> {
        // Without the URL in the message: it holds a password.
        if url.contains('@') {
            return Err(format!(
                "give the registry's URL without credentials, and {USER_INFO}=USER:PASSWORD in --command-config"
            ));
        }
        let url = match url.split_once("://") {
            Some((scheme, rest)) => format!("{}://{rest}", scheme.to_ascii_lowercase()),
            None if connector.has_tls() => format!("https://{url}"),
            None => format!("http://{url}"),
        };
        let (login, authorization) = login(properties, connector, &url)?;
        let tls = properties.schema_registry_tls()?;
        let mut transport = HttpTransport::new(&url, &tls, authorization, timeout)?;
        if matches!(login, Login::IfRingmain) {
            transport = transport.authorizing_only_to_ringmain();
        }
        Ok(Self {
            url,
            transport,
            login,
        })
    }

    fn send(&self, request: Request) -> Response {
        self.transport.send(request).map_err(|mut error| {
            error.message = self.explain(&error);
            error
        })
    }

    fn explain(&self, error: &RegistryError) -> String {
        let (url, message) = (&self.url, &error.message);
        match error.status() {
            401 => format!(
                "cannot log in to the schema registry at {url}; {}",
                self.login.advice()
            ),
            403 => format!("the schema registry at {url} denies access: {message}"),
            _ if error.error_code != UNREACHABLE || !message.starts_with("no response") => {
                message.clone()
            }
            _ if message.to_ascii_lowercase().contains("connection refused") => format!(
                "{message}; give its URL with --registry, or start the broker with `--override {LISTEN}=HOST:PORT`"
            ),
            _ if url.starts_with("https:") => format!(
                "{message}; check --registry (http:// if it has no TLS), and schema.registry.ssl.* or ssl.* in --command-config"
            ),
            _ => format!("{message}; check --registry (https:// if it has TLS)"),
        }
    }
}

impl Login {
    fn advice(self) -> String {
        match self {
            Self::None => format!(
                "give --command-config FILE with {USER_INFO}=USER:PASSWORD or {TOKEN}=TOKEN"
            ),
            Self::Own(key) => format!("check {key} in --command-config"),
            Self::Inherited => "check the SASL credentials in --command-config".to_owned(),
            Self::IfRingmain => format!(
                "check the SASL credentials in --command-config, which only Ringmain's registry gets; for another, add {USER_INFO}=USER:PASSWORD"
            ),
            Self::Withheld => format!(
                "the SASL credentials of a TLS configuration are not sent over plain HTTP; use https://, or add {USER_INFO}=USER:PASSWORD to --command-config"
            ),
        }
    }
}

fn login(
    properties: &ClientProperties,
    connector: &Connector,
    url: &str,
) -> Result<(Login, Option<Authorization>), String> {
    let (has_tls, host) = (url.starts_with("https:"), host_of(url));
    let get = |key: &str| {
        let prefixed = properties.get(&format!("schema.registry.{key}"));
        prefixed.or(properties.get(key)).map(str::trim)
    };
    let own = |key, value: String| {
        let authorization: Authorization = Box::new(move || Ok(value.clone()));
        Ok((Login::Own(key), Some(authorization)))
    };
    let source = get("basic.auth.credentials.source");
    let inherits = source.is_some_and(|it| it.eq_ignore_ascii_case("SASL_INHERIT"));
    match (get(USER_INFO).filter(|_| !inherits), get(TOKEN)) {
        (Some(_), Some(_)) => Err(format!(
            "--command-config has both {USER_INFO} and {TOKEN}; remove one"
        )),
        (Some(info), None) if !info.contains(':') => Err(format!(
            "write {USER_INFO} in --command-config as USER:PASSWORD"
        )),
        (Some(info), None) => own(USER_INFO, format!("Basic {}", STANDARD.encode(info))),
        (None, Some(token)) => own(TOKEN, format!("Bearer {token}")),
        (None, None) if connector.sasl().is_none() => Ok((Login::None, None)),
        (None, None) if connector.has_tls() && !has_tls => Ok((Login::Withheld, None)),
        (None, None) => {
            let connector = connector.clone();
            let authorization: Authorization = Box::new(move || {
                let sasl = connector.sasl().ok_or("there are no SASL credentials")?;
                sasl.http_authorization(&host).map_err(|it| it.to_string())
            });
            let login = match inherits {
                true => Login::Inherited,
                false => Login::IfRingmain,
            };
            Ok((login, Some(authorization)))
        }
    }
}

/// A version of a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubjectVersion {
    pub subject: String,
    /// A number or `latest`.
    pub version: String,
}

/// `SUBJECT[:VERSION]`. A subject may have colons itself, as in `:.context:name`.
pub fn parse_subject_version(text: &str) -> Result<SubjectVersion, String> {
    let is_version = |it: &str| it == "latest" || it.parse::<i64>().is_ok();
    let parts = text.rsplit_once(':').filter(|it| is_version(it.1));
    let (subject, version) = parts.unwrap_or((text, "latest"));
    if subject.is_empty() {
        return Err("give SUBJECT or SUBJECT:VERSION".to_owned());
    }
    Ok(SubjectVersion {
        subject: subject.to_owned(),
        version: parse_version(version)?,
    })
}

pub fn parse_version(text: &str) -> Result<String, String> {
    match text.parse::<i32>() {
        Ok(number @ 1..) => Ok(number.to_string()),
        _ if text == "latest" => Ok(text.to_owned()),
        _ => Err("a version is a number from 1, or `latest`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_or_latest_after_the_last_colon_is_a_version() {
        for (text, subject, version) in [
            ("a", "a", "latest"),
            ("a:2", "a", "2"),
            (":.eu:a", ":.eu:a", "latest"),
            ("a:2:latest", "a:2", "latest"),
        ] {
            let parsed = parse_subject_version(text).unwrap();
            assert_eq!((&*parsed.subject, &*parsed.version), (subject, version));
        }
        for text in ["", ":1", "a:0"] {
            assert!(parse_subject_version(text).is_err(), "{text}");
        }
    }
}
