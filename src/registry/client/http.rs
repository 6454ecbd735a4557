//! Reaches a registry by HTTP or HTTPS. It follows no redirect, since that would pass the credentials on.

use std::error::Error;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ureq::http;

use super::{Transport, UNREACHABLE};
use crate::RegistryError;
use crate::api::Request;
use crate::service::Response;
use ringmain_config::endpoint::is_loopback;
use ringmain_config::security::SecuritySettings;
use ringmain_security::tls::Https;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const RINGMAIN_REALM: &str = "realm=\"Ringmain\"";

/// Returns the `Authorization` header value for a request.
pub type Authorization = Box<dyn Fn() -> Result<String, String> + Send + Sync>;

pub struct HttpTransport {
    /// Without a trailing slash.
    url: String,
    agent: ureq::Agent,
    authorization: Option<Authorization>,
    /// Whether requests go without `authorization` until a response asks for it with Ringmain's realm.
    awaits_challenge: AtomicBool,
    response_bytes_max: u64,
}

impl HttpTransport {
    /// `url` may have a path, such as that of a context. `tls` has the `ssl.*` settings for HTTPS.
    pub fn new(
        url: &str,
        tls: &SecuritySettings,
        authorization: Option<Authorization>,
        timeout: Duration,
    ) -> Result<Self, String> {
        let url = url.trim_end_matches('/');
        let uri = url
            .parse::<http::Uri>()
            .ok()
            .filter(|_| !url.contains(['@', '?', '#']));
        let uri = uri.filter(|it| it.host().is_some_and(|it| !it.is_empty()));
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(timeout))
            .http_status_as_error(false)
            .max_redirects(0);
        // A proxy would see the credentials in plain HTTP, and has a loopback interface of its own.
        let is_proxied = uri.as_ref().is_some_and(|it| {
            it.scheme_str() == Some("https") && !it.host().is_some_and(is_loopback)
        });
        let config = config.proxy(ureq::Proxy::try_from_env().filter(|_| is_proxied));
        let agent = match uri.as_ref().and_then(http::Uri::scheme_str) {
            Some("https") => Https::load(tls).map_err(|it| it.0)?.agent(config.build()),
            Some("http") => config.build().new_agent(),
            // Without the URL in the message: it may hold a password.
            _ => return Err("give the registry's URL as http://HOST:PORT or https://HOST:PORT, without credentials".to_owned()),
        };
        Ok(Self {
            url: url.to_owned(),
            agent,
            authorization,
            awaits_challenge: AtomicBool::new(false),
            response_bytes_max: RESPONSE_BYTES_MAX,
        })
    }

    /// Lowers the size limit of a response, for a caller with a memory budget.
    pub fn with_responses_up_to(mut self, bytes: u64) -> Self {
        self.response_bytes_max = bytes.min(RESPONSE_BYTES_MAX);
        self
    }

    /// Sends the credentials only after a challenge with Ringmain's realm, because a third-party registry has no use
    /// for a cluster's credentials. Any server can name the realm, so the caller must trust this server for another
    /// reason.
    pub fn authorizing_only_to_ringmain(self) -> Self {
        self.awaits_challenge.store(true, Ordering::Relaxed);
        self
    }

    fn exchange(&self, request: &Request) -> Result<(u16, String), Box<dyn Error>> {
        let awaits_challenge = self.awaits_challenge.load(Ordering::Relaxed);
        let mut builder = http::Request::builder()
            .method(&*request.method)
            .uri(format!("{}{}", self.url, request.target))
            .header("Accept", MEDIA_TYPE)
            .header("Content-Type", MEDIA_TYPE);
        if let Some(authorization) = self.authorization.as_ref().filter(|_| !awaits_challenge) {
            builder = builder.header("Authorization", authorization()?);
        }
        let response = match request.body.is_empty() {
            true => builder.body(()).map(|it| self.agent.run(it)),
            false => builder.body(&*request.body).map(|it| self.agent.run(it)),
        };
        let mut response = response??;
        let challenges = response.headers().get_all(http::header::WWW_AUTHENTICATE);
        let is_ringmain =
            (challenges.iter()).any(|it| it.to_str().is_ok_and(|it| it.contains(RINGMAIN_REALM)));
        if awaits_challenge && response.status() == 401 && is_ringmain {
            self.awaits_challenge.store(false, Ordering::Relaxed);
            return self.exchange(request);
        }
        let body = response
            .body_mut()
            .with_config()
            .limit(self.response_bytes_max);
        let body = body.read_to_string()?;
        Ok((response.status().as_u16(), body))
    }

    /// Like [`Transport::send`], but the outer error means that no response arrived.
    pub fn try_send(&self, request: &Request) -> Result<Response, NoResponse> {
        let (status, body) = self.exchange(request).map_err(|reason| {
            let url = &self.url;
            let message = format!("no response from the schema registry at {url}: {reason}");
            NoResponse {
                error: RegistryError::new(UNREACHABLE, message),
                is_refused: matches!(
                    reason.downcast_ref(),
                    Some(ureq::Error::Io(it)) if it.kind() == ErrorKind::ConnectionRefused
                ),
            }
        })?;
        Ok(self.decode(status, body))
    }

    fn decode(&self, status: u16, body: String) -> Response {
        let url = &self.url;
        if (200..300).contains(&status) {
            return Ok(body);
        }
        Err(match serde_json::from_str::<RegistryError>(&body) {
            Ok(error) if error.status() == status => {
                RegistryError::new(error.error_code, error.message)
            }
            Ok(error) => RegistryError::new(status.into(), error.message),
            Err(_) if matches!(status, 401 | 403) => RegistryError::new(
                status.into(),
                format!("the schema registry at {url} refuses the credentials"),
            ),
            Err(_) => RegistryError::new(
                UNREACHABLE,
                format!(
                    "{url} responds with status {status}, and not as a schema registry; check the URL"
                ),
            ),
        })
    }
}

pub struct NoResponse {
    pub error: RegistryError,
    /// Nothing listens at the URL.
    pub is_refused: bool,
}

impl Transport for HttpTransport {
    fn send(&self, request: Request) -> Response {
        self.try_send(&request).map_err(|it| it.error)?
    }
}
