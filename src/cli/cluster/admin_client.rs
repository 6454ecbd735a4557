//! Requests to a broker's admin HTTP server, with the TLS and credentials of `--command-config`.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::RequestBuilder;

use super::cores::AdminStatus;
use super::placement::CoresPage;
use crate::cli::Failure;
use crate::cli::options::ConnectArgs;
use crate::client::Cluster;
use crate::client::configs::Resource;
use crate::client::connector::Connector;
use crate::config::broker::ADMIN_LISTENER;
use crate::security::tls::Https;

const BODY_BYTES_MAX: u64 = 64 << 20;

/// Where a broker of ours has its admin HTTP unless told otherwise.
const ADMIN_PORT: u16 = 9644;
/// How long a guessed admin address may take to answer.
const GUESS_PATIENCE: Duration = Duration::from_millis(500);
/// The same with a TLS handshake and a log-in.
const SECURED_GUESS_PATIENCE: Duration = Duration::from_secs(2);

/// The admin address that was given, or one that answers for this very cluster: at the port that the broker is
/// configured with, or else at the default one.
pub(in crate::cli) fn locate(
    given: Option<&str>,
    connect: &ConnectArgs,
    cluster: &mut Cluster,
) -> Result<Option<(AdminClient, AdminStatus)>, Failure> {
    if let Some(admin) = given {
        let admin = AdminClient::new(admin, connect)?;
        let status = admin.status(connect.timeout)?;
        return Ok(Some((admin, status)));
    }
    let info = cluster.metadata(Some(&[]))?;
    let home = cluster.home().address().to_owned();
    let Some((host, _)) = home.rsplit_once(':') else {
        return Ok(None);
    };
    // Metadata may name the connected broker by another address. A broker describes only itself.
    let at_home = info.brokers.iter().filter(|it| it.address == home);
    let port_of = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    let alike = (info.brokers.iter()).filter(|it| port_of(&it.address) == port_of(&home));
    let configured = at_home.chain(alike).next().and_then(|broker| {
        let resource = Resource::Broker(broker.id);
        let configs = cluster
            .home()
            .describe_configs(resource, Some(&[ADMIN_LISTENER]));
        port_of(configs.ok()?.first()?.value.as_deref()?)
    });
    let configured = configured.filter(|port| ![0, ADMIN_PORT].contains(port));
    for port in configured.into_iter().chain([ADMIN_PORT]) {
        let guess = AdminClient::guessed(&format!("{host}:{port}"), connect)?;
        let patience = match guess.has_tls() {
            true => SECURED_GUESS_PATIENCE,
            false => GUESS_PATIENCE,
        };
        if let Ok(status) = guess.status(patience)
            && Some(&status.cluster_id) == info.cluster_id.as_ref()
        {
            return Ok(Some((guess, status)));
        }
    }
    Ok(None)
}

pub(in crate::cli) struct AdminClient {
    /// As it was given.
    pub address: String,
    /// Scheme, host and port.
    origin: String,
    /// `None` for plain HTTP.
    tls: Option<Https>,
    connector: Connector,
    may_send_credentials: bool,
}

impl AdminClient {
    /// `address` is `HOST:PORT`, with or without a scheme.
    pub fn new(address: &str, connect: &ConnectArgs) -> Result<Self, Failure> {
        let connector = connect.connector();
        let (has_tls, authority) = match address.split_once("://") {
            None => (connector.has_tls(), address),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some(_) => (false, ""),
        };
        let authority = authority.trim_end_matches('/');
        // Without the address in the message: it may hold a password.
        if authority.is_empty() || authority.contains(['/', '@', '?', '#']) {
            return Err(Failure::usage(
                "give --admin as HOST:PORT, http://HOST:PORT or https://HOST:PORT, and credentials in --command-config",
            ));
        }
        let settings = connect.config.properties().security_settings();
        let tls = has_tls.then(|| Https::load(&settings));
        Ok(Self {
            address: address.to_owned(),
            origin: format!("{}://{authority}", if has_tls { "https" } else { "http" }),
            tls: tls.transpose().map_err(Failure::usage)?,
            may_send_credentials: has_tls || !connector.has_tls(),
            connector,
        })
    }

    /// For an address that the user did not name: it gets credentials only if its certificate is trusted.
    pub fn guessed(address: &str, connect: &ConnectArgs) -> Result<Self, Failure> {
        let mut client = Self::new(address, connect)?;
        client.may_send_credentials = client.has_tls();
        Ok(client)
    }

    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub fn status(&self, timeout: Duration) -> Result<AdminStatus, Failure> {
        self.get_status("", timeout).map_err(Failure::run)
    }

    pub fn status_with_stop_checks(&self, timeout: Duration) -> Result<AdminStatus, Failure> {
        self.get_status("?stop_checks", timeout)
            .map_err(Failure::run)
    }

    fn get_status(&self, query: &str, timeout: Duration) -> Result<AdminStatus, String> {
        let body = self.get(&format!("/v1/status{query}"), timeout)?;
        serde_json::from_slice(&body).map_err(|error| {
            format!(
                "{} is not the admin address of a Ringmain broker of this version: {error}",
                self.address
            )
        })
    }

    /// Of all nodes, with the partitions of all topics or of one.
    pub(super) fn cores(
        &self,
        topic: Option<&str>,
        timeout: Duration,
    ) -> Result<CoresPage, String> {
        // A topic's name needs no escaping.
        let query = topic.map_or_else(String::new, |it| format!("?topic={it}"));
        let body = self.get(&format!("/v1/cores{query}"), timeout)?;
        serde_json::from_slice(&body)
            .map_err(|error| format!("the response of {} is unreadable: {error}", self.address))
    }

    /// For a route of the console's API, whose errors say what to do.
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, String> {
        let body = serde_json::to_vec(body).map_err(|error| error.to_string())?;
        let (status, body) = self.call(path, Some(&body), timeout)?;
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

    pub fn get(&self, path: &str, timeout: Duration) -> Result<Vec<u8>, String> {
        let (status, body) = self.call(path, None, timeout)?;
        if status < 400 {
            return Ok(body);
        }
        // The console's routes say why.
        let error: Value = serde_json::from_slice(&body).unwrap_or_default();
        let reason = match error["error"]["message"].as_str().filter(|_| status != 401) {
            Some(message) => message.to_owned(),
            None => self.explain(&ureq::Error::StatusCode(status)),
        };
        Err(format!("no status from {}: {reason}", self.address))
    }

    /// Posts `json`, if there is any. No status is an error.
    fn call(
        &self,
        path: &str,
        json: Option<&[u8]>,
        timeout: Duration,
    ) -> Result<(u16, Vec<u8>), String> {
        let admin = &self.address;
        let sasl = self.connector.sasl().filter(|_| self.may_send_credentials);
        let mut config = ureq::Agent::config_builder()
            .timeout_global(Some(timeout))
            .http_status_as_error(false)
            .max_redirects(0);
        // A proxy would see the credentials.
        if self.tls.is_none() && sasl.is_some() {
            config = config.proxy(None);
        }
        let agent = match &self.tls {
            Some(tls) => tls.clone().agent(config.build()),
            None => config.build().new_agent(),
        };
        let authorization = sasl.map(|it| it.http_authorization()).transpose();
        let authorization =
            authorization.map_err(|error| format!("cannot log in to {admin}: {error}"))?;
        let url = format!("{}{path}", self.origin);
        let response = match json {
            None => authorized(agent.get(url), authorization).call(),
            Some(json) => {
                let request = agent.post(url).content_type("application/json");
                authorized(request, authorization).send(json)
            }
        };
        let what = json.map_or("status", |_| "response");
        let failed = |error| format!("no {what} from {admin}: {}", self.explain(&error));
        let mut response = response.map_err(failed)?;
        if response.status().is_redirection() {
            return Err(format!(
                "{admin} redirects elsewhere, which is not followed; give the broker's --admin address"
            ));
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

    fn explain(&self, error: &ureq::Error) -> String {
        let advice = match error {
            ureq::Error::StatusCode(401) if self.connector.sasl().is_none() => {
                "it requires a log-in; give --command-config FILE with SASL credentials"
            }
            ureq::Error::StatusCode(401) if !self.may_send_credentials => {
                "it requires a log-in, and the credentials of a TLS configuration are not sent over plain HTTP; use https://"
            }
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
        format!("{error}; {advice}")
    }
}

fn authorized<B>(request: RequestBuilder<B>, authorization: Option<String>) -> RequestBuilder<B> {
    match authorization {
        Some(authorization) => request.header("Authorization", authorization),
        None => request,
    }
}
