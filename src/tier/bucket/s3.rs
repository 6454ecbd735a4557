//! The client of an S3-compatible store, and its errors in words that are safe to log.

use std::error::Error;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{Certificate, ClientOptions, RetryConfig};

use crate::base::text::{printable, shortened_to};
use crate::config::tier::{Credentials, Location, S3Config};

/// Of a request that fails with a 5xx status, a 429 or a broken connection. Callers try again later in any case.
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);
const MESSAGE_BYTES_MAX: usize = 600;

/// Reads nothing of AWS's environment variables or files.
pub(super) fn connect(config: &S3Config) -> Result<AmazonS3, String> {
    // It fails only if a provider is installed already.
    let _ = crate::security::tls::ring_provider().install_default();
    let is_plain = config.endpoint.starts_with("http://");
    let mut options = ClientOptions::new()
        .with_allow_http(is_plain)
        .with_no_system_certificates(is_plain || config.ca_file.is_some())
        .with_timeout(config.request_timeout);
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
        for certificate in certificates {
            options = options.with_root_certificate(certificate);
        }
    }
    let endpoint = match config.is_path_style {
        true => config.endpoint.clone(),
        false => (config.endpoint).replacen("://", &format!("://{}.", config.bucket), 1),
    };
    let builder = AmazonS3Builder::new()
        .with_client_options(options)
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
