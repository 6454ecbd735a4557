//! The client of an S3-compatible object store, and error messages that are safe to log.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};

use super::credentials::Provider;
use super::transport::Transport;
use ringmain_base::text::{printable, shortened_to};
use ringmain_config::tier::S3Config;

/// Retries of a request that fails with a 5xx status, a 429 or a broken connection. Callers retry later in any case.
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);
pub(super) const MESSAGE_BYTES_MAX: usize = 600;
/// S3 gives these with status 400, for an object whose encryption key is gone.
const LOST_KEY_CODES: [&str; 3] = [
    "KMS.DisabledException",
    "KMS.KMSInvalidStateException",
    "KMS.NotFoundException",
];

pub(super) struct S3 {
    pub objects: AmazonS3,
    credentials: Arc<Provider>,
}

/// Reads nothing of AWS's environment variables or files.
pub(super) fn connect(config: &S3Config) -> Result<S3, String> {
    let endpoint = match config.is_path_style {
        true => config.endpoint.clone(),
        false => (config.endpoint).replacen("://", &format!("://{}.", config.bucket), 1),
    };
    let credentials = Provider::new(config)?;
    let mut builder = AmazonS3Builder::new()
        // Without this, the library would ask its default metadata address.
        .with_credentials(Arc::<Provider>::clone(&credentials))
        .with_http_connector(Transport::new(config)?)
        .with_allow_http(true)
        .with_endpoint(endpoint)
        .with_virtual_hosted_style_request(!config.is_path_style)
        .with_bucket_name(&config.bucket)
        .with_region(&config.region)
        // Not all object stores support bulk deletion.
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_TIME_MAX,
            ..RetryConfig::default()
        });
    for (key, value) in [
        ("server_side_encryption", &config.encryption),
        ("sse_kms_key_id", &config.kms_key_id),
        ("checksum_algorithm", &config.checksum),
    ] {
        if let Some(value) = value {
            let key = key.parse::<AmazonS3ConfigKey>();
            builder = builder.with_config(key.map_err(|error| error.to_string())?, value);
        }
    }
    let objects = builder.build().map_err(|error| error.to_string())?;
    Ok(S3 {
        objects,
        credentials,
    })
}

/// Whether the object store has denied access to the object or rejected the credentials.
pub(super) fn is_refusal(error: &object_store::Error) -> bool {
    let text = error.to_string();
    matches!(error, object_store::Error::PermissionDenied { .. })
        || element(&text, "Code").is_some_and(|it| LOST_KEY_CODES.contains(&it))
}

/// `s3` is `None` for a directory.
pub(super) fn explain(error: &object_store::Error, s3: Option<&S3>) -> String {
    let mut text = with_causes(error);
    if let Some((head, body)) = text.split_once('<') {
        text = format!("{head}{}", code_and_message(body));
    }
    if let Some(s3) = s3 {
        text = shortened_to(&s3.credentials.hide_secrets(text), MESSAGE_BYTES_MAX).into_owned();
        if ["403 Forbidden", "401 Unauthorized", "ExpiredToken"]
            .iter()
            .any(|it| text.contains(it))
        {
            text.push_str(
                "; check the credentials in ringmain.tier.s3.*, the bucket's policy and the clock",
            );
        } else if text.contains("NoSuchBucket") {
            text.push_str("; create the bucket, or correct ringmain.tier.url");
        } else if text.to_ascii_lowercase().contains("content-md5") {
            text.push_str("; for Object Lock, set ringmain.tier.s3.checksum.algorithm");
        }
    }
    printable(&text)
}

pub(super) fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let words = next.to_string();
        if !text.contains(&words) {
            text = format!("{text}: {words}");
        }
        cause = next.source();
    }
    text
}

/// Extracts only these two elements, because the rest of an error's body may repeat the request's headers.
pub(super) fn code_and_message(xml: &str) -> String {
    let found = ["Code", "Message"].map(|name| element(xml, name));
    Vec::from_iter(found.into_iter().flatten()).join(": ")
}

/// The text of the first element with that name.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split('<').next()
}
