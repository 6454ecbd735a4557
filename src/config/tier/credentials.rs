//! Where an S3 store's credentials come from. The settings name exactly one source, and no address has a default.

use std::fmt;
use std::path::PathBuf;

use super::{header_text, http_url, text};
use crate::error::Problem;
use crate::layers::BrokerSettings;

const ACCESS_KEY: &str = "ringmain.tier.s3.access.key.id";
const SECRET_KEY: &str = "ringmain.tier.s3.secret.access.key";
const SESSION_TOKEN: &str = "ringmain.tier.s3.session.token";
const FILE: &str = "ringmain.tier.s3.credentials.file";
const PROFILE: &str = "ringmain.tier.s3.credentials.profile";
const METADATA_URL: &str = "ringmain.tier.s3.instance.metadata.url";
const CONTAINER_URL: &str = "ringmain.tier.s3.container.credentials.url";
const CONTAINER_TOKEN: &str = "ringmain.tier.s3.container.token.file";
const IDENTITY_TOKEN: &str = "ringmain.tier.s3.web.identity.token.file";
const ROLE: &str = "ringmain.tier.s3.role.arn";
const STS_ENDPOINT: &str = "ringmain.tier.s3.sts.endpoint";

/// The settings of each source.
const SOURCES: [&[&str]; 5] = [
    &[ACCESS_KEY, SECRET_KEY, SESSION_TOKEN],
    &[FILE, PROFILE],
    &[METADATA_URL],
    &[CONTAINER_URL, CONTAINER_TOKEN],
    &[IDENTITY_TOKEN, ROLE, STS_ENDPOINT],
];

#[derive(Clone)]
pub enum Credentials {
    Keys {
        id: String,
        secret: String,
        token: Option<String>,
    },
    File {
        path: PathBuf,
        profile: String,
    },
    InstanceRole {
        metadata_url: String,
    },
    /// An ECS task role or, with a token, EKS Pod Identity.
    Container {
        url: String,
        token_file: Option<PathBuf>,
    },
    WebIdentity {
        sts_url: String,
        role_arn: String,
        token_file: PathBuf,
    },
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(crate::secrets::HIDDEN)
    }
}

impl Credentials {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Result<Self, Problem> {
        let named = sole_source(settings)?;
        let unset = |key| Problem::unusable(key, format!("is not set, and `{named}` needs it"));
        let required = |key: &'static str| text(settings, key).ok_or_else(|| unset(key));
        let required_url = |key: &'static str| http_url(settings, key)?.ok_or_else(|| unset(key));
        Ok(match named {
            FILE | PROFILE => Self::File {
                path: required(FILE)?.into(),
                profile: text(settings, PROFILE).unwrap_or_else(|| "default".to_owned()),
            },
            METADATA_URL => Self::InstanceRole {
                metadata_url: required_url(METADATA_URL)?,
            },
            CONTAINER_URL | CONTAINER_TOKEN => Self::Container {
                url: container_url(&required(CONTAINER_URL)?)?,
                token_file: text(settings, CONTAINER_TOKEN).map(PathBuf::from),
            },
            IDENTITY_TOKEN | ROLE | STS_ENDPOINT => Self::WebIdentity {
                sts_url: required_url(STS_ENDPOINT)?,
                role_arn: required(ROLE)?,
                token_file: required(IDENTITY_TOKEN)?.into(),
            },
            _ => Self::Keys {
                id: header_text(settings, ACCESS_KEY)?.ok_or_else(|| unset(ACCESS_KEY))?,
                secret: required(SECRET_KEY)?,
                token: header_text(settings, SESSION_TOKEN)?,
            },
        })
    }

    /// The setting that identifies the source in messages.
    pub fn setting(&self) -> &'static str {
        match self {
            Self::Keys { .. } => ACCESS_KEY,
            Self::File { .. } => FILE,
            Self::InstanceRole { .. } => METADATA_URL,
            Self::Container { .. } => CONTAINER_URL,
            Self::WebIdentity { .. } => STS_ENDPOINT,
        }
    }

    pub fn issuer_url(&self) -> Option<&str> {
        match self {
            Self::Keys { .. } | Self::File { .. } => None,
            Self::InstanceRole { metadata_url: url }
            | Self::Container { url, .. }
            | Self::WebIdentity { sts_url: url, .. } => Some(url),
        }
    }
}

/// Requires exactly one configured source, and returns the first of its settings that is set.
fn sole_source(settings: &BrokerSettings) -> Result<&'static str, Problem> {
    let mut named = SOURCES
        .into_iter()
        .filter_map(|keys| keys.iter().copied().find(|it| text(settings, it).is_some()));
    match (named.next(), named.next()) {
        (Some(key), None) => Ok(key),
        (Some(key), Some(other)) => Err(Problem::unusable(
            other,
            format!("is set beside `{key}`; keep one source of credentials"),
        )),
        (None, _) => Err(Problem::unusable(
            ACCESS_KEY,
            "is not set; an s3:// store needs both keys, a credentials file or a role: see docs/tiering.md#credentials",
        )),
    }
}

fn container_url(text: &str) -> Result<String, Problem> {
    if text.contains("${") {
        return Err(Problem::unusable(
            CONTAINER_URL,
            "has a placeholder whose provider is not in `config.providers`",
        ));
    }
    let url = url::Url::parse(text).ok();
    let url =
        url.filter(|it| matches!(it.scheme(), "http" | "https") && !it.authority().contains('@'));
    let sentence =
        "must be http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH, without credentials";
    url.map(String::from)
        .ok_or_else(|| Problem::unusable(CONTAINER_URL, sentence))
}
