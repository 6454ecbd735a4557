//! Requests to a broker's admin HTTP server, with the TLS and credentials of the profile or `--command-config`.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::RequestBuilder;

use super::client_config::CommandConfigArgs;
use super::http_credentials::{host_of, may_travel_to, withheld_advice};
use super::options::ConnectArgs;
use super::{Failure, Target};
use ringmain_client::ConnectOptions;
use ringmain_client::connector::Connector;
use ringmain_config::endpoint::is_loopback;
use ringmain_security::NON_BROWSER_HEADER;
use ringmain_security::admin_token::{self, AdminToken};
use ringmain_security::tls::Https;

const BODY_BYTES_MAX: u64 = 64 << 20;

/// Why a request to the admin server failed.
#[derive(Debug)]
pub enum AdminError {
    /// The server did not respond, or responded with an error. `reason` includes advice.
    Request {
        address: String,
        fault: AdminFault,
        reason: String,
    },
    /// Any other failure, with its whole message.
    Other(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminFault {
    /// The server's certificate does not name the host.
    WrongName,
    /// The node does not serve the path, or lacks what it names.
    NotFound,
    Other,
}

impl AdminError {
    pub fn fault(&self) -> AdminFault {
        match self {
            Self::Request { fault, .. } => *fault,
            Self::Other(_) => AdminFault::Other,
        }
    }

    /// `wanted` names what was requested, such as "status".
    pub fn into_message(self, wanted: &str) -> String {
        match self {
            Self::Request {
                address, reason, ..
            } => format!("no {wanted} from {address}: {reason}"),
            Self::Other(message) => message,
        }
    }
}

impl From<AdminError> for String {
    fn from(error: AdminError) -> Self {
        error.into_message("status")
    }
}

#[derive(Clone)]
pub struct AdminClient {
    /// The address as the user gave it.
    pub address: String,
    /// Scheme, host and port.
    origin: String,
    /// `None` for plain HTTP.
    tls: Option<Https>,
    config: CommandConfigArgs,
    connector: Connector,
    may_send_credentials: bool,
    is_guessed: bool,
    token: Option<AdminToken>,
}

impl AdminClient {
    /// `address` is from `--admin`: `HOST:PORT`, with or without a scheme.
    pub fn new(address: &str, connect: &ConnectArgs) -> Result<Self, Failure> {
        let client = match connect.config.admin() == Some(address) {
            true => Self::with(address, connect.config.clone()),
            false => Self::with(address, connect.config.for_server("--admin")),
        };
        Ok(client?.with_token(token_of_variable()?.as_ref()))
    }

    /// Sets the admin token of a node on this host. The token never crosses the network unencrypted.
    pub fn with_token(mut self, token: Option<&AdminToken>) -> Self {
        if token.is_some() && (self.has_tls() || is_loopback(&host_of(&self.origin))) {
            self.token = token.cloned();
        }
        self
    }

    fn with(address: &str, config: CommandConfigArgs) -> Result<Self, Failure> {
        let connector = config.connector(ConnectOptions::default());
        // Omit the address from the message, since it may contain a password.
        let (has_tls, authority) = split_address(address).ok_or_else(|| {
            Failure::usage(
                "give --admin as HOST:PORT, http://HOST:PORT or https://HOST:PORT, and credentials in --command-config",
            )
        })?;
        let has_tls = has_tls.unwrap_or(connector.has_tls());
        let settings = config.properties().security_settings();
        let tls = has_tls.then(|| Https::load(&settings));
        let origin = format!("{}://{authority}", if has_tls { "https" } else { "http" });
        Ok(Self {
            address: address.to_owned(),
            tls: tls.transpose().map_err(Failure::usage)?,
            may_send_credentials: may_travel_to(&origin, &config),
            is_guessed: false,
            origin,
            token: None,
            config,
            connector,
        })
    }

    /// Creates a client for an address that the user did not name. It sends credentials only if the server's
    /// certificate is trusted.
    pub fn guessed(address: &str, connect: &ConnectArgs) -> Result<Self, Failure> {
        let mut client = Self::with(address, connect.config.clone())?;
        client.may_send_credentials = client.has_tls();
        client.is_guessed = true;
        Ok(client)
    }

    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns the target that a destructive command names in its prompt.
    pub fn target(&self, timeout: Duration) -> Target {
        Target::cluster(&self.address, self.config.profile_note(), || {
            let body = self.get("/v1/status", timeout).ok()?;
            let status: Value = serde_json::from_slice(&body).ok()?;
            Some(status["cluster_id"].as_str()?.to_owned())
        })
    }

    /// Posts to a route of the console's API, whose errors include advice.
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, String> {
        let body = serde_json::to_vec(body).map_err(|error| error.to_string())?;
        let response = self.call(path, Some(&body), timeout);
        let (status, body) = response.map_err(|it| it.into_message("response"))?;
        let admin = &self.address;
        serde_json::from_slice(&body).map_err(|_| {
            let error: Value = serde_json::from_slice(&body).unwrap_or_default();
            match error["error"]["message"].as_str().filter(|_| status != 401) {
                Some(message) => message.to_owned(),
                None => format!(
                    "{admin} refuses: {}",
                    self.explain(&ureq::Error::StatusCode(status))
                ),
            }
        })
    }

    pub fn get(&self, path: &str, timeout: Duration) -> Result<Vec<u8>, AdminError> {
        let (status, body) = self.call(path, None, timeout)?;
        if status < 400 {
            return Ok(body);
        }
        // The console's routes include a reason in the body.
        let error: Value = serde_json::from_slice(&body).unwrap_or_default();
        let Some(reason) = error["error"]["message"].as_str().filter(|_| status != 401) else {
            return Err(self.failure(&ureq::Error::StatusCode(status)));
        };
        let fault = match status {
            404 => AdminFault::NotFound,
            _ => AdminFault::Other,
        };
        Err(AdminError::Request {
            address: self.address.clone(),
            fault,
            reason: reason.to_owned(),
        })
    }

    pub fn get_json<T: DeserializeOwned>(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<T, String> {
        serde_json::from_slice(&self.get(path, timeout)?)
            .map_err(|error| format!("the response of {} is unreadable: {error}", self.address))
    }

    fn failure(&self, error: &ureq::Error) -> AdminError {
        let fault = match error {
            ureq::Error::StatusCode(404) => AdminFault::NotFound,
            _ if Https::is_wrong_name(error) => AdminFault::WrongName,
            _ => AdminFault::Other,
        };
        AdminError::Request {
            address: self.address.clone(),
            fault,
            reason: self.explain(error),
        }
    }

    /// Sends a POST if `json` is given, and otherwise a GET. No HTTP status is treated as an error.
    fn call(
        &self,
        path: &str,
        json: Option<&[u8]>,
        timeout: Duration,
    ) -> Result<(u16, Vec<u8>), AdminError> {
        let admin = &self.address;
        let sasl = self.connector.sasl().filter(|_| self.may_send_credentials);
        // Commands connect to a node directly, as they do over the Kafka protocol. A proxy in a node's environment is
        // meant for its object store.
        let config = ureq::Agent::config_builder()
            .proxy(None)
            .timeout_global(Some(timeout))
            .http_status_as_error(false)
            .max_redirects(0);
        let agent = match &self.tls {
            Some(tls) => tls.clone().agent(config.build()),
            None => config.build().new_agent(),
        };
        let authorization = sasl
            .map(|it| it.http_authorization(&host_of(&self.origin)))
            .transpose();
        let authorization = authorization
            .map_err(|error| AdminError::Other(format!("cannot log in to {admin}: {error}")))?;
        let url = format!("{}{path}", self.origin);
        let response = match json {
            None => self.authorized(agent.get(url), authorization).call(),
            Some(json) => {
                let request = agent.post(url).content_type("application/json");
                self.authorized(request, authorization).send(json)
            }
        };
        let failed = |error| self.failure(&error);
        let mut response = response.map_err(failed)?;
        if response.status().is_redirection() {
            return Err(AdminError::Other(format!(
                "{admin} redirects elsewhere, which is not followed; give the broker's --admin address"
            )));
        }
        let status = response.status().as_u16();
        response
            .body_mut()
            .with_config()
            .limit(BODY_BYTES_MAX)
            .read_to_vec()
            .map(|body| (status, body))
            .map_err(failed)
    }

    fn authorized<B>(
        &self,
        mut request: RequestBuilder<B>,
        authorization: Option<String>,
    ) -> RequestBuilder<B> {
        request = request.header(NON_BROWSER_HEADER, "ringmain");
        if let Some(token) = &self.token {
            request = request.header(admin_token::HEADER, token.text());
        }
        match authorization {
            Some(authorization) => request.header("Authorization", authorization),
            None => request,
        }
    }

    fn explain(&self, error: &ureq::Error) -> String {
        let withheld = match self.is_guessed {
            true => format!(
                "it requires a log-in, and credentials go over plain HTTP only to an address that you name; give --admin {}",
                self.origin
            ),
            false => format!("it requires a log-in, and {}", withheld_advice()),
        };
        let advice = match error {
            ureq::Error::StatusCode(401) if self.connector.sasl().is_none() => {
                "it requires a log-in; give --command-config FILE with SASL credentials"
            }
            ureq::Error::StatusCode(401) if !self.may_send_credentials => &withheld,
            ureq::Error::StatusCode(401) => {
                "the log-in failed; check the credentials in --command-config"
            }
            ureq::Error::StatusCode(403) => "this user needs an ACL for Describe on the cluster",
            ureq::Error::StatusCode(_) => "give the broker's --admin address",
            _ if self.has_tls() => {
                "give the broker's --admin address (as http://HOST:PORT if it has no TLS), and check ssl.* in --command-config"
            }
            _ => {
                "give the broker's --admin address (as https://HOST:PORT with --command-config if it has TLS)"
            }
        };
        self.config.explain(&format!("{error}; {advice}"))
    }
}

/// Returns whether the scheme, if any, uses TLS, and the host and port. Returns `None` if the address is malformed.
pub(super) fn split_address(address: &str) -> Option<(Option<bool>, &str)> {
    let (has_tls, authority) = match address.split_once("://") {
        None => (None, address),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
        Some(_) => return None,
    };
    let authority = authority.trim_end_matches('/');
    let is_valid = !authority.is_empty() && !authority.contains(['/', '@', '?', '#']);
    is_valid.then_some((has_tls, authority))
}

fn token_of_variable() -> Result<Option<AdminToken>, Failure> {
    let Some(path) = std::env::var_os(admin_token::VARIABLE) else {
        return Ok(None);
    };
    AdminToken::read(path.as_ref()).map_err(|error| {
        Failure::usage(format!(
            "cannot read the file in {}: {error}; run this as the node's user",
            admin_token::VARIABLE
        ))
    })
}
