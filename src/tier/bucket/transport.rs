//! The HTTP layer below `object_store`. A request has no time limit while it makes progress, and large transfers adapt
//! their concurrency.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use futures_lite::{StreamExt, stream};
use futures_util::future::BoxFuture;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::{Body, Certificate, Method, NoProxy, Proxy, header, redirect};
use ringmain_config::endpoint::is_loopback;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::concurrency::{Limiter, Signal};
use super::limits::ResponseLimit;
use super::pacing::Pacer;
use super::redaction::Secrets;
use super::{REQUESTS_MAX, azure};
use ringmain_base::sync::lock;
use ringmain_config::tier::RemoteConfig;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// A request's body reports progress in steps of this size. A body of at most this size never waits behind uploads.
const CHUNK_BYTES: usize = 64 << 10;
/// A response up to this size needs no permit from [`LARGE_BYTES_MAX`]. The rest of an error's body is not read.
const SMALL_BYTES_MAX: usize = 256 << 10;
/// The memory for all larger responses in progress, except ranges. A response beyond this size is read alone.
const LARGE_BYTES_MAX: u32 = 32 << 20;
const UPLOADS_AT_FIRST: usize = 4;
/// Above 1, so that one hanging object does not hold up all consumers.
const DOWNLOADS_MIN: usize = 4;

#[derive(Debug, Clone)]
pub(super) struct Transport {
    http: reqwest::Client,
    silence_max: Duration,
    /// The setting of `silence_max`.
    timeout_setting: &'static str,
    pacer: Option<Arc<Pacer>>,
    uploads: Arc<Limiter>,
    downloads: Arc<Limiter>,
    /// One permit for each byte of [`LARGE_BYTES_MAX`].
    large_responses: Arc<Semaphore>,
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Transport {
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            // The parts of an upload have a query, and no limit.
            let is_write = request.method() == Method::PUT && request.uri().query().is_none();
            match &self.pacer {
                Some(pacer) if is_write => {
                    pacer
                        .pace(request.uri().path().to_owned(), self.send(request))
                        .await
                }
                _ => self.send(request).await,
            }
        })
    }
}

impl Transport {
    /// For requests to `url`: the object store, or the issuer of its tokens.
    pub fn new(config: &RemoteConfig, url: &str) -> Result<Self, String> {
        Ok(Self {
            http: http_client(config, url)?,
            timeout_setting: config.names.request_timeout,
            pacer: Pacer::new(config.service.write_interval_min()).map(Arc::new),
            silence_max: config.request_timeout,
            uploads: Arc::new(Limiter::new(1, UPLOADS_AT_FIRST)),
            downloads: Arc::new(Limiter::new(DOWNLOADS_MIN, REQUESTS_MAX)),
            large_responses: Arc::new(Semaphore::new(LARGE_BYTES_MAX as usize)),
        })
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        #[cfg(test)]
        assert!(
            request.uri().host().is_some_and(is_loopback),
            "tests use only loopback"
        );
        let mut permit = if request.body().content_length() > CHUNK_BYTES {
            Some(self.uploads.acquire().await)
        } else if request.headers().contains_key(header::RANGE) {
            Some(self.downloads.acquire().await)
        } else {
            None
        };
        let watchdog = Arc::new(Watchdog::new(self.silence_max));
        let expired = async { Err(watchdog.expired(self.timeout_setting).await) };
        let result = or(self.exchange(request, &watchdog), expired).await;
        if let Some(permit) = &mut permit {
            permit.report(match &result {
                Ok(response) if response.status().is_success() => watchdog.signal(),
                Ok(response) if matches!(response.status().as_u16(), 408 | 429 | 503 | 504) => {
                    Signal::Congested
                }
                // An object store that throttles may close the connection before it has read the body.
                Err(error) if error.kind() != HttpErrorKind::Connect => Signal::Congested,
                _ => Signal::Neutral,
            });
        }
        result
    }

    /// Resolves with the whole response.
    async fn exchange(
        &self,
        request: HttpRequest,
        watchdog: &Arc<Watchdog>,
    ) -> Result<HttpResponse, HttpError> {
        let secrets = Secrets::of(&request);
        let is_batch = request
            .uri()
            .query()
            .is_some_and(|it| it.contains("comp=batch"));
        let batch = request.body().as_bytes().filter(|_| is_batch).cloned();
        let (head, body) = request.into_parts();
        let limit: ResponseLimit = head.extensions.get().copied().unwrap_or_default();
        let body = watched(body, Arc::clone(watchdog)).await?;
        let request = self.http.request(head.method, head.uri.to_string());
        let sent = request.headers(head.headers).body(body).send();
        let mut received = sent.await.map_err(broken)?;
        watchdog.note_received();
        let is_success = received.status().is_success();
        let mut bytes = match is_success {
            true => self.read_body(&mut received, limit, watchdog).await?,
            false => read_error(&mut received, watchdog).await?,
        };
        // A batch succeeds even if its parts fail.
        if !is_success || is_batch {
            bytes = secrets.hide(&bytes);
        }
        if is_success && batch.is_some_and(|it| !azure::is_safe_batch_response(&it, &bytes)) {
            return Err(rejected(
                "the response to a batch of deletions is malformed",
            ));
        }
        let mut response = HttpResponse::new(bytes.into());
        *response.status_mut() = received.status();
        *response.headers_mut() = std::mem::take(received.headers_mut());
        Ok(response)
    }

    /// Fails before it reads the body if the announced length exceeds the limit, and otherwise as soon as the body does.
    async fn read_body(
        &self,
        received: &mut reqwest::Response,
        limit: ResponseLimit,
        watchdog: &Watchdog,
    ) -> Result<Vec<u8>, HttpError> {
        let check = |bytes: u64| limit.check(bytes).map_err(|it| rejected(&it.to_string()));
        let announced = received.content_length();
        check(announced.unwrap_or(0))?;
        let (mut bytes, mut permit) = (Vec::<u8>::new(), None);
        while let Some(chunk) = received.chunk().await.map_err(broken)? {
            watchdog.note_received();
            let length = (bytes.len() + chunk.len()) as u64;
            check(length)?;
            let known_length = announced.unwrap_or(length);
            if known_length > SMALL_BYTES_MAX as u64
                && permit.is_none()
                && !matches!(limit, ResponseLimit::Range(_))
            {
                // One acquisition for each response, so that two responses cannot wait for each other.
                let wanted = announced
                    .unwrap_or(limit.bytes())
                    .min(LARGE_BYTES_MAX.into());
                permit = Some(self.large_responses.acquire_many(wanted as u32).await);
            }
            bytes.reserve((known_length as usize).saturating_sub(bytes.len()));
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }
}

async fn read_error(
    received: &mut reqwest::Response,
    watchdog: &Watchdog,
) -> Result<Vec<u8>, HttpError> {
    let mut bytes = Vec::new();
    while bytes.len() < SMALL_BYTES_MAX
        && let Some(chunk) = received.chunk().await.map_err(broken)?
    {
        watchdog.note_received();
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// A body that notifies the watchdog when the connection takes a chunk. Nothing is copied.
async fn watched(body: HttpRequestBody, watchdog: Arc<Watchdog>) -> Result<Body, HttpError> {
    // Only an object's contents come with a `Content-Length`, which a stream needs.
    if let Some(bytes) = body.as_bytes() {
        return Ok(bytes.clone().into());
    }
    let (mut pieces, mut chunks) = (HttpResponseBody::new(body).bytes_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        let mut piece = piece?;
        while !piece.is_empty() {
            chunks.push(piece.split_to(piece.len().min(CHUNK_BYTES)));
        }
    }
    Ok(Body::wrap_stream(stream::iter(chunks).map(move |chunk| {
        watchdog.note_sent();
        Ok::<Bytes, HttpError>(chunk)
    })))
}

/// The library retries both error kinds. All our requests are idempotent.
fn broken(error: reqwest::Error) -> HttpError {
    let kind = match error.is_connect() {
        true => HttpErrorKind::Connect,
        false => HttpErrorKind::Request,
    };
    HttpError::new(kind, error.without_url())
}

/// The library does not retry this error.
pub(super) fn rejected(reason: &str) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Decode, reason.into())
}

/// The idle timeout of one request. reqwest's read timeout would also count the time that sending takes.
struct Watchdog {
    silence_max: Duration,
    began_at: Instant,
    progress: Mutex<Progress>,
}

struct Progress {
    at: Instant,
    deadline: Instant,
    longest_silence: Duration,
}

impl Watchdog {
    fn new(silence_max: Duration) -> Self {
        let now = Instant::now();
        Self {
            silence_max,
            began_at: now,
            progress: Mutex::new(Progress {
                at: now,
                deadline: now + silence_max,
                longest_silence: Duration::ZERO,
            }),
        }
    }

    /// Socket buffers drain without visible progress, for longer on a slower network. So the deadline is also extended
    /// by the time spent sending.
    fn note_sent(&self) {
        self.extend(self.silence_max + self.began_at.elapsed());
    }

    fn note_received(&self) {
        self.extend(self.silence_max);
    }

    fn extend(&self, time: Duration) {
        let (mut progress, now) = (lock(&self.progress), Instant::now());
        *progress = Progress {
            at: now,
            deadline: now + time,
            longest_silence: progress.longest_silence.max(now - progress.at),
        };
    }

    async fn expired(&self, setting: &str) -> HttpError {
        loop {
            let deadline = lock(&self.progress).deadline;
            if Instant::now() >= deadline {
                let ms = self.silence_max.as_millis();
                let reason = format!("no byte was sent or received for {ms} ms ({setting})");
                return HttpError::new_boxed(HttpErrorKind::Timeout, reason.into());
            }
            sleep_until(deadline).await;
        }
    }

    /// The signal of a successful request. Long idle times count as congestion, so that concurrency drops before a
    /// transfer times out.
    fn signal(&self) -> Signal {
        match lock(&self.progress).longest_silence {
            silence if silence > self.silence_max / 2 => Signal::Congested,
            silence if silence > self.silence_max / 4 => Signal::Neutral,
            _ => Signal::Clear,
        }
    }
}

/// Builds the client for requests to `url`: the object store, or the issuer of its credentials.
///
/// The library's own client would follow a redirect to any address, and send plain HTTP with a role's credentials to a
/// proxy.
pub(super) fn http_client(config: &RemoteConfig, url: &str) -> Result<reqwest::Client, String> {
    // It fails only if a provider is installed already.
    let _ = ringmain_security::tls::ring_provider().install_default();
    let mut builder = reqwest::Client::builder()
        .user_agent(concat!("ringmain/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .no_proxy()
        .http1_only()
        .connect_timeout(CONNECT_TIME_MAX)
        // Its default of 30 s would override a longer timeout.
        .tcp_user_timeout(None::<Duration>);
    let mut proxies = ["HTTPS_PROXY", "https_proxy"]
        .map(std::env::var)
        .into_iter();
    let is_local = reqwest::Url::parse(url).is_ok_and(|it| it.host_str().is_some_and(is_loopback));
    if let Some(url) = proxies.find_map(|it| it.ok().filter(|it| !it.is_empty() && !is_local)) {
        // The URL may hold a password.
        let proxy = Proxy::https(url).map_err(|_| "HTTPS_PROXY is not a URL".to_owned())?;
        builder = builder.proxy(proxy.no_proxy(NoProxy::from_env()));
    }
    let mut certificates = Vec::new();
    if let Some(file) = &config.ca_file {
        let unusable = |reason: String| {
            let (setting, file) = (config.names.ca_file, file.display());
            format!("`{setting}` ({file}) cannot be used: {reason}")
        };
        let pem = std::fs::read(file).map_err(|error| unusable(error.to_string()))?;
        certificates =
            Certificate::from_pem_bundle(&pem).map_err(|error| unusable(error.to_string()))?;
        if certificates.is_empty() {
            return Err(unusable("it has no PEM certificate".to_owned()));
        }
    }
    // Plain HTTP must work on a system without CA certificates. An issuer may have a public certificate while the
    // object store has a private one.
    let is_private = url == config.endpoint && config.ca_file.is_some();
    builder = match is_private || !url.starts_with("https://") {
        true => builder.tls_certs_only(certificates),
        false => builder.tls_certs_merge(certificates),
    };
    builder.build().map_err(|error| match error.source() {
        Some(cause) => cause.to_string(),
        None => error.to_string(),
    })
}
