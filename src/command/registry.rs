//! `--registry`: a client of any schema registry, with the TLS and credentials of the profile or `--command-config`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use super::client_config::{CommandConfigArgs, SOLE_REGISTRY};
use super::http_credentials::{host_of, is_ticket, may_travel_to, withheld_advice};
use super::options::parse_timeout;
use super::profile::REGISTRY;
use super::{ConnectArgs, Failure, Target, print_notice};
use ringmain_client::ConnectOptions;
use ringmain_client::cluster::bootstrap_addresses;
use ringmain_config::endpoint::is_loopback;
use ringmain_config::schema_registry::LISTEN;
use ringmain_registry::RegistryError;
use ringmain_registry::api::Request;
use ringmain_registry::client::http::{Authorization, HttpTransport, NoResponse};
use ringmain_registry::client::{RegistryClient, Transport, UNREACHABLE};
use ringmain_registry::service::Response;

const FLAG: &str = "--registry";
pub(super) const VARIABLE: &str = "RINGMAIN_REGISTRY";
const URL_DEFAULT: &str = "http://127.0.0.1:8081";
const USER_INFO: &str = "basic.auth.user.info";
const INHERIT: &str = "basic.auth.credentials.source=SASL_INHERIT";
const TOKEN: &str = "bearer.auth.token";

/// For commands that use a registry only on request.
///
/// A URL in a profile or `--command-config` alone is no request: an application's file has one, and would change what is stored.
#[derive(Debug, Args)]
pub struct RegistryOption {
    /// Convert between JSON and records with a schema, by this schema registry. Without URL: that of the profile or
    /// --command-config, or else http://127.0.0.1:8081. An empty URL turns it off [env: RINGMAIN_REGISTRY]
    #[arg(long, value_name = "URL")]
    registry: Option<Option<String>>,
}

impl RegistryOption {
    /// `is_implied` is true if another option requires a registry.
    pub fn client(
        &self,
        connect: &ConnectArgs,
        is_implied: bool,
    ) -> Result<Option<RegistryClient>, Failure> {
        let (given, option) = match &self.registry {
            Some(Some(url)) => (url.clone(), FLAG),
            _ => (std::env::var(VARIABLE).unwrap_or_default(), VARIABLE),
        };
        if given.is_empty() && self.registry != Some(None) && !is_implied {
            return Ok(None);
        }
        let (urls, config) = choose(&given, option, &connect.config)?;
        client(&urls, &config, connect.bootstrap(), connect.timeout).map(Some)
    }
}

/// For commands that need a registry and no broker.
#[derive(Debug, Args)]
pub struct RegistryArgs {
    #[command(flatten)]
    config: CommandConfigArgs,
    /// URL of the schema registry [default: that of the profile or --command-config, or else http://127.0.0.1:8081]
    #[arg(id = SOLE_REGISTRY, long = "registry", value_name = "URL", env = VARIABLE, hide_env_values = true)]
    registry: Option<String>,
    /// Timeout for requests to the registry
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = parse_timeout)]
    timeout: Duration,
}

impl RegistryArgs {
    pub fn client(&self) -> Result<RegistryClient, Failure> {
        let (urls, config) = self.choose()?;
        let variable = std::env::var("RINGMAIN_BOOTSTRAP").ok();
        // With a profile, only `--bootstrap` could replace its brokers, and this command has no such option.
        let bootstrap =
            config.bootstrap(variable.as_deref().filter(|_| config.profile().is_none()));
        client(&urls, &config, bootstrap, self.timeout)
    }

    /// Returns the target that a destructive command names in its prompt.
    pub fn target(&self) -> Result<Target, Failure> {
        let (urls, config) = self.choose()?;
        Ok(Target::new(
            "the schema registry",
            &urls,
            config.profile_note(),
        ))
    }

    fn choose(&self) -> Result<(String, CommandConfigArgs), Failure> {
        let option = match self.config.has_address_flag() {
            true => FLAG,
            false => VARIABLE,
        };
        let given = self.registry.as_deref().unwrap_or_default();
        if given.is_empty() && option == FLAG && self.config.is_profile_from_flag() {
            return Err(Failure::usage(
                "--registry is empty; give a URL, or leave it out to use the profile's",
            ));
        }
        choose(given, option, &self.config)
    }
}

/// The registry's URLs, and the settings for it. `given` is the value of `option`, or empty.
fn choose(
    given: &str,
    option: &str,
    config: &CommandConfigArgs,
) -> Result<(String, CommandConfigArgs), Failure> {
    let own = |urls: &str| Ok((urls.to_owned(), config.clone()));
    let is_stray_variable = option == VARIABLE && !given.is_empty();
    match (config.get(REGISTRY), config.profile()) {
        (Some(saved), _) if given.is_empty() || given == saved => own(saved),
        (Some(saved), _) if is_stray_variable && config.is_profile_from_flag() => own(saved),
        (None, None) if given.is_empty() => own(URL_DEFAULT),
        // The default would be the registry of another cluster.
        (None, Some(name)) if given.is_empty() => Err(Failure::usage(format!(
            "profile `{name}` has no schema registry; run `ringmain profile set {name} --registry URL`"
        ))),
        (_, profile) => {
            if let Some(name) = profile.filter(|_| is_stray_variable) {
                print_notice(&format!(
                    "using the schema registry in {VARIABLE}, which is not that of profile `{name}`"
                ));
            }
            Ok((given.to_owned(), config.for_server(option)))
        }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        Self::run(error.message)
    }
}

fn client(
    urls: &str,
    config: &CommandConfigArgs,
    bootstrap: &str,
    timeout: Duration,
) -> Result<RegistryClient, Failure> {
    let mut servers = Vec::new();
    for url in urls.split(',') {
        let server = Server::new(url.trim(), config, bootstrap, timeout);
        servers.push(server.map_err(|it| Failure::usage(config.explain(&it)))?);
    }
    let current = AtomicUsize::new(0);
    Ok(RegistryClient(Arc::new(Servers { servers, current })))
}

/// The nodes of one registry. Requests keep going to the node that last responded.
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
    config: CommandConfigArgs,
}

/// Which credentials a server gets.
#[derive(Clone, Copy)]
enum Login {
    None,
    /// The registry's own credentials, from this property.
    Own(&'static str),
    /// The cluster's credentials, because the file says to inherit them.
    Inherited,
    /// The cluster's credentials, if the server requests them as Ringmain's registry does. Used if the server has a
    /// trusted certificate for a broker's host, or the credentials are a Kerberos ticket.
    IfRingmain,
    /// None, since nothing shows that the server belongs to the cluster.
    Unrelated,
    /// None, since they would travel unencrypted without the user's consent.
    Withheld,
}

impl Server {
    fn new(
        url: &str,
        config: &CommandConfigArgs,
        bootstrap: &str,
        timeout: Duration,
    ) -> Result<Self, String> {
        let (properties, connector) = (
            config.properties(),
            config.connector(ConnectOptions::default()),
        );
        // Omit the URL from the message, since it contains a password.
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
        let (login, authorization) = login(config, bootstrap, &url)?;
        let tls = properties.schema_registry_tls()?;
        let mut transport = HttpTransport::new(&url, &tls, authorization, timeout)?;
        if matches!(login, Login::IfRingmain) {
            transport = transport.authorizing_only_to_ringmain();
        }
        Ok(Self {
            url,
            transport,
            login,
            config: config.clone(),
        })
    }

    fn send(&self, request: Request) -> Response {
        let mut error = match self.transport.try_send(&request) {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => self.explain_refusal(error),
            Err(failure) => self.explain_no_response(failure),
        };
        if error.status() == 401 || error.error_code == UNREACHABLE {
            error.message = self.config.explain(&error.message);
        }
        Err(error)
    }

    fn explain_refusal(&self, mut error: RegistryError) -> RegistryError {
        let (url, message) = (&self.url, &error.message);
        error.message = match error.status() {
            401 => format!(
                "cannot log in to the schema registry at {url}; {}",
                self.login.advice()
            ),
            403 => format!("the schema registry at {url} denies access: {message}"),
            _ => return error,
        };
        error
    }

    fn explain_no_response(&self, failure: NoResponse) -> RegistryError {
        let (mut error, message) = (failure.error.clone(), &failure.error.message);
        error.message = match failure.is_refused {
            true => format!(
                "{message}; give its URL with --registry, or start the broker with `--override {LISTEN}=HOST:PORT`"
            ),
            false if self.url.starts_with("https:") => format!(
                "{message}; check --registry (http:// if it has no TLS), and schema.registry.ssl.* or ssl.* in --command-config"
            ),
            false => format!("{message}; check --registry (https:// if it has TLS)"),
        };
        error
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
            Self::Unrelated => format!(
                "add {USER_INFO}=USER:PASSWORD to --command-config, or {INHERIT} to send it the SASL credentials"
            ),
            Self::Withheld => withheld_advice(),
        }
    }
}

fn login(
    config: &CommandConfigArgs,
    bootstrap: &str,
    url: &str,
) -> Result<(Login, Option<Authorization>), String> {
    let (properties, connector) = (
        config.properties(),
        config.connector(ConnectOptions::default()),
    );
    let (host, may_travel) = (host_of(url), may_travel_to(url, config));
    // The registry's own credentials are a password or a token, whatever the cluster's mechanism and protocol are.
    let may_send_own =
        url.starts_with("https:") || is_loopback(&host) || connector.allows_plaintext_secrets;
    let mut brokers = bootstrap_addresses(bootstrap).into_iter();
    let is_broker = brokers.any(|it| host_of(it).eq_ignore_ascii_case(&host));
    // A profile applies only to its own servers, and to one that is named together with it.
    let is_of_cluster = url.starts_with("https:") && (is_broker || config.profile().is_some());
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
        (Some(_), None) | (None, Some(_)) if !may_send_own => Ok((Login::Withheld, None)),
        (Some(info), None) => own(USER_INFO, format!("Basic {}", STANDARD.encode(info))),
        (None, Some(token)) => own(TOKEN, format!("Bearer {token}")),
        (None, None) if connector.sasl().is_none() => Ok((Login::None, None)),
        (None, None) if !may_travel => Ok((Login::Withheld, None)),
        (None, None) if !(inherits || is_of_cluster || is_ticket(config)) => {
            Ok((Login::Unrelated, None))
        }
        (None, None) => {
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
