//! A file or an HTTP URL of an OAuth issuer. Errors name the setting and not the URL, which may hold a secret.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use ureq::http::uri::Scheme;
use ureq::http::{Response, Uri};
use ureq::{Agent, Body};

use super::millis;
use crate::SecurityError;
use crate::sasl::jaas;
use crate::tls::Https;
use ringmain_base::compact::CollectCompact;
use ringmain_base::text::printable;
use ringmain_config::security::SecuritySettings;

const MAX_DOCUMENT_BYTES: u64 = 1024 * 1024;

/// For connecting, and again for the response, unless settings say otherwise.
const TIMEOUT: Duration = Duration::from_secs(10);

/// As in Java.
const REDIRECTS_MAX: u32 = 20;

pub(super) enum Endpoint {
    File(PathBuf),
    Http(HttpEndpoint),
}

pub(super) struct HttpEndpoint {
    agent: Agent,
    uri: Uri,
}

pub(super) struct FetchError {
    pub problem: String,
    pub is_transient: bool,
}

impl FetchError {
    pub fn permanent(problem: impl Into<String>) -> Self {
        Self {
            problem: problem.into(),
            is_transient: false,
        }
    }

    fn of_request(error: ureq::Error) -> Self {
        let problem = match &error {
            ureq::Error::RequireHttpsOnly(_) => {
                "it redirects from HTTPS to a URL without TLS, which is not followed".to_owned()
            }
            ureq::Error::TooManyRedirects => {
                format!("it redirects more than {REDIRECTS_MAX} times")
            }
            // The library's text has the URL.
            ureq::Error::BadUri(_) => {
                "it is or redirects to a URL that is not valid for HTTP".to_owned()
            }
            _ => printable(&format!("the request failed: {error}")),
        };
        Self {
            problem,
            is_transient: is_transient(&error),
        }
    }
}

/// False where the URL names the wrong kind of server, or one that is not trusted.
fn is_transient(error: &ureq::Error) -> bool {
    use rustls::CertificateError::{Expired, NotValidYet};
    let tls = match error {
        ureq::Error::Io(error) if error.kind() == io::ErrorKind::FileTooLarge => return false,
        ureq::Error::Io(error) => error.get_ref().and_then(|it| it.downcast_ref()),
        ureq::Error::Timeout(_) | ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => None,
        _ => return false,
    };
    match tls {
        // Transient: the issuer may renew its certificate, or this machine's clock may be corrected.
        Some(rustls::Error::InvalidCertificate(error)) => {
            matches!(error, Expired | NotValidYet)
        }
        Some(
            rustls::Error::InvalidMessage(_)
            | rustls::Error::PeerIncompatible(_)
            | rustls::Error::Other(_),
        ) => false,
        _ => true,
    }
}

impl Endpoint {
    /// `None` if `key` is not set. As in Kafka, HTTPS uses the `ssl.*` options of the JAAS entry and not the
    /// listener's: an issuer's certificate rarely comes from the cluster's own authority.
    pub fn load(
        settings: &SecuritySettings,
        key: &str,
        entry: &jaas::Entry,
    ) -> Result<Option<Self>, SecurityError> {
        let Some(url) = settings.get(key) else {
            return Ok(None);
        };
        let invalid = || {
            SecurityError(format!(
                "{} must be an https:// or http:// URL, or file: and an absolute path",
                settings.name_of(key)
            ))
        };
        let (scheme, rest) = url.split_once(':').ok_or_else(invalid)?;
        let https = match scheme.to_ascii_lowercase().as_str() {
            "file" if settings.sent_files().is_some() => {
                return Err(SecurityError(format!(
                    "{}: a link reads no files; give the issuer's https:// URL",
                    settings.name_of(key)
                )));
            }
            "file" => return Ok(Some(Self::File(file_path(rest).ok_or_else(invalid)?))),
            // Only a redirect would need TLS, so missing system CA certificates are not an error yet.
            "http" => Https::or_refusal(load_https(settings, entry)),
            "https" => load_https(settings, entry)?,
            _ => return Err(invalid()),
        };
        let uri = url.parse::<Uri>().ok().filter(|it| it.host().is_some());
        let uri = uri.ok_or_else(invalid)?;
        let timeout =
            |key| millis(settings, key).map(|it| it.filter(|it| !it.is_zero()).unwrap_or(TIMEOUT));
        let connect = timeout("sasl.login.connect.timeout.ms")?;
        let config = Agent::config_builder()
            // Java ignores the proxy variables too.
            .proxy(None)
            .max_redirects(REDIRECTS_MAX)
            .https_only(uri.scheme() == Some(&Scheme::HTTPS))
            .http_status_as_error(false)
            .max_idle_connections(0)
            .timeout_connect(Some(connect))
            .timeout_global(Some(connect + timeout("sasl.login.read.timeout.ms")?));
        Ok(Some(Self::Http(HttpEndpoint {
            agent: https.identifying_only_to(&uri).agent(config.build()),
            uri,
        })))
    }

    pub fn read(&self) -> Result<Vec<u8>, FetchError> {
        match self {
            Self::File(path) => read_file(path),
            Self::Http(http) => read_response(http.agent.get(&http.uri).call()),
        }
    }
}

impl HttpEndpoint {
    /// The request carries the client's secret, so it follows a redirect only within the same server.
    pub fn post_form(&self, authorization: &str, form: &str) -> Result<Vec<u8>, FetchError> {
        let mut uri = self.uri.clone();
        for _ in 0..=REDIRECTS_MAX {
            let request = self.agent.post(&uri).config().max_redirects(0).build();
            let request = request
                .header("Authorization", authorization)
                .header("Accept", "application/json")
                .content_type("application/x-www-form-urlencoded");
            let response = request.send(form).map_err(FetchError::of_request)?;
            let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 307 | 308);
            let Some(location) = response.headers().get("Location").filter(|_| is_redirect) else {
                return read_response(Ok(response));
            };
            let next = location
                .to_str()
                .ok()
                .and_then(|it| on_same_server(&uri, it));
            uri = next.ok_or_else(|| {
                FetchError::permanent(
                    "it redirects to another server, which is not sent the client's secret; name the final URL",
                )
            })?;
        }
        Err(FetchError::of_request(ureq::Error::TooManyRedirects))
    }
}

/// Where a redirect leads, if it keeps the scheme, host and port.
fn on_same_server(from: &Uri, location: &str) -> Option<Uri> {
    let (scheme, authority) = (from.scheme()?, from.authority()?);
    let directory = from.path().rsplit_once('/')?.0;
    let absolute = match location {
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => format!("{scheme}://{authority}{location}"),
        _ if location.contains("://") => location.to_owned(),
        _ => format!("{scheme}://{authority}{directory}/{location}"),
    };
    let to: Uri = absolute.parse().ok()?;
    let default_port = if *scheme == Scheme::HTTPS { 443 } else { 80 };
    let is_same = to.scheme() == Some(scheme)
        && to.host()?.eq_ignore_ascii_case(authority.host())
        && to.port_u16().unwrap_or(default_port) == from.port_u16().unwrap_or(default_port);
    is_same.then_some(to)
}

fn load_https(settings: &SecuritySettings, entry: &jaas::Entry) -> Result<Https, SecurityError> {
    let options = entry.options_under("ssl.");
    let options = options.map(|(name, value)| (format!("ssl.{name}"), value.to_owned()));
    let options = SecuritySettings::of_client(options.collect_compact());
    Https::load(&options.with_sent_files(settings.sent_files().cloned()))
        .map_err(|error| SecurityError(format!("{}: {error}", settings.name_of(jaas::KEY))))
}

/// Takes `/PATH`, `///PATH` and `//localhost/PATH`.
fn file_path(text: &str) -> Option<PathBuf> {
    let path = text
        .strip_prefix("//")
        .map_or(text, |it| it.strip_prefix("localhost").unwrap_or(it));
    path.starts_with('/').then(|| path.into())
}

pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, FetchError> {
    let read = || {
        // Opening a pipe could block for ever.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        read_bounded(File::open(path)?)
    };
    read().map_err(|error| {
        FetchError::permanent(printable(&format!(
            "cannot read {}: {error}",
            path.display()
        )))
    })
}

fn read_bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    source
        .take(MAX_DOCUMENT_BYTES + 1)
        .read_to_end(&mut content)?;
    if content.len() as u64 > MAX_DOCUMENT_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("the content exceeds {MAX_DOCUMENT_BYTES} bytes"),
        ));
    }
    Ok(content)
}

fn read_response(response: Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>, FetchError> {
    let response = response.map_err(FetchError::of_request)?;
    let status = response.status();
    let body = read_bounded(response.into_body().into_reader());
    if status.is_success() {
        return body.map_err(|it| FetchError::of_request(it.into()));
    }
    let code = body.ok().and_then(|it| oauth_error_code(&it));
    let code = code.map(|it| format!(" ({it})")).unwrap_or_default();
    Err(FetchError {
        problem: format!(
            "the server responded with HTTP status {}{code}",
            status.as_u16()
        ),
        is_transient: status.is_server_error() || matches!(status.as_u16(), 408 | 429),
    })
}

/// Only the codes of RFC 6749, 5.2: other text could repeat a secret of the request.
fn oauth_error_code(body: &[u8]) -> Option<&'static str> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    let codes = [
        "invalid_request",
        "invalid_client",
        "invalid_grant",
        "unauthorized_client",
        "unsupported_grant_type",
        "invalid_scope",
    ];
    codes.into_iter().find(|it| body["error"] == *it)
}

/// Kafka's retries: the wait doubles, and `backoff.max.ms` limits the total time.
pub(super) struct Retries {
    first_wait: Duration,
    total: Duration,
}

impl Retries {
    pub fn load(settings: &SecuritySettings, prefix: &str) -> Result<Self, SecurityError> {
        let read = |suffix| {
            millis(settings, &format!("{prefix}.retry.{suffix}")).map(Option::unwrap_or_default)
        };
        Ok(Self {
            first_wait: read("backoff.ms")?.max(Duration::from_millis(1)),
            total: read("backoff.max.ms")?,
        })
    }

    pub const NONE: Self = Self {
        first_wait: Duration::ZERO,
        total: Duration::ZERO,
    };

    pub fn run<T>(&self, attempt: impl Fn() -> Result<T, FetchError>) -> Result<T, FetchError> {
        let start = Instant::now();
        let mut wait = self.first_wait;
        loop {
            match attempt() {
                Err(error) if error.is_transient && start.elapsed() < self.total => {}
                result => return result,
            }
            thread::sleep(wait.min(self.total.saturating_sub(start.elapsed())));
            wait = wait.saturating_mul(2);
        }
    }
}
