//! The client of an S3-compatible store, and its errors in words that are safe to log.

use std::error::Error;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientOptions, RetryConfig};
use reqwest::{Certificate, NoProxy, Proxy, redirect};

use crate::base::text::{printable, shortened_to};
use crate::config::tier::{Credentials, Location, S3Config};

/// Of a request that fails with a 5xx status, a 429 or a broken connection. Callers try again later in any case.
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const MESSAGE_BYTES_MAX: usize = 600;

/// Reads nothing of AWS's environment variables or files.
pub(super) fn connect(config: &S3Config) -> Result<AmazonS3, String> {
    let endpoint = match config.is_path_style {
        true => config.endpoint.clone(),
        false => (config.endpoint).replacen("://", &format!("://{}.", config.bucket), 1),
    };
    let builder = AmazonS3Builder::new()
        .with_http_connector(Connector(http_client(config)?))
        .with_allow_http(true)
        .with_endpoint(endpoint)
        .with_virtual_hosted_style_request(!config.is_path_style)
        .with_bucket_name(&config.bucket)
        .with_region(&config.region)
        // Not all stores have it.
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_TIME_MAX,
            ..RetryConfig::default()
        });
    // With neither of these, the library would ask its default metadata address.
    let builder = match &config.credentials {
        Credentials::Keys { id, secret } => builder
            .with_access_key_id(id)
            .with_secret_access_key(secret),
        Credentials::InstanceRole { metadata_url } => builder.with_metadata_endpoint(metadata_url),
    };
    builder.build().map_err(|error| error.to_string())
}

#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

/// The library's own would follow a redirect to any address, and send plain HTTP with a role's credentials to a proxy.
fn http_client(config: &S3Config) -> Result<reqwest::Client, String> {
    // It fails only if a provider is installed already.
    let _ = crate::security::tls::ring_provider().install_default();
    let mut builder = reqwest::Client::builder()
        .user_agent(concat!("ringmain/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .no_proxy()
        .http1_only()
        .connect_timeout(CONNECT_TIME_MAX)
        .timeout(config.request_timeout);
    let mut proxies = ["HTTPS_PROXY", "https_proxy"]
        .map(std::env::var)
        .into_iter();
    if let Some(url) = proxies.find_map(|it| it.ok().filter(|it| !it.is_empty())) {
        // The URL may hold a password.
        let proxy = Proxy::https(url).map_err(|_| "HTTPS_PROXY is not a URL".to_owned())?;
        builder = builder.proxy(proxy.no_proxy(NoProxy::from_env()));
    }
    if let Some(file) = &config.ca_file {
        let unusable = |reason: String| {
            let file = file.display();
            format!("`ringmain.tier.s3.ca.file` ({file}) cannot be used: {reason}")
        };
        let pem = std::fs::read(file).map_err(|error| unusable(error.to_string()))?;
        let certificates =
            Certificate::from_pem_bundle(&pem).map_err(|error| unusable(error.to_string()))?;
        if certificates.is_empty() {
            return Err(unusable("it has no PEM certificate".to_owned()));
        }
        builder = builder.tls_certs_only(certificates);
    } else if config.endpoint.starts_with("http://") {
        // The system may have none.
        builder = builder.tls_certs_only(Vec::new());
    }
    builder.build().map_err(|error| match error.source() {
        Some(cause) => cause.to_string(),
        None => error.to_string(),
    })
}

/// Of a response's body only the code and the message are kept: the rest may repeat the request's headers.
pub(super) fn explain(error: &object_store::Error, location: &Location) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let words = next.to_string();
        if !text.contains(&words) {
            text = format!("{text}: {words}");
        }
        cause = next.source();
    }
    if let Some((head, body)) = text.split_once('<') {
        let element = |name: &str| {
            let (_, rest) = body.split_once(&format!("<{name}>"))?;
            rest.split('<').next()
        };
        let told: Vec<_> = ["Code", "Message"]
            .into_iter()
            .filter_map(element)
            .collect();
        text = format!("{head}{}", told.join(": "));
    }
    if let Location::S3(config) = location {
        if let Credentials::Keys { secret, .. } = &config.credentials {
            text = text.replace(secret, "[hidden]");
        }
        text = shortened_to(&text, MESSAGE_BYTES_MAX).into_owned();
        if text.contains("403 Forbidden") || text.contains("401 Unauthorized") {
            text.push_str(
                "; check the credentials in ringmain.tier.s3.*, the bucket's policy and the clock",
            );
        } else if text.contains("NoSuchBucket") {
            text.push_str("; create the bucket, or correct ringmain.tier.url");
        }
    }
    printable(&text)
}
