//! TLS versions and cipher suites, by Java's names.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{SignatureAlgorithm, SupportedCipherSuite, SupportedProtocolVersion};

use super::store::Origin;
use crate::SecurityError;
use ringmain_base::compact::SortCompact;
use ringmain_config::secrets::assigns_secret;
use ringmain_config::security::SecuritySettings;

const VERSIONS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

pub(super) struct Protocols {
    pub provider: Arc<CryptoProvider>,
    /// Each has a cipher suite in the provider.
    pub versions: Vec<&'static SupportedProtocolVersion>,
}

impl Protocols {
    /// `server_key` rules out the suites of TLS 1.2 that need another kind of key.
    pub fn load(
        settings: &SecuritySettings,
        server_key: Option<SignatureAlgorithm>,
    ) -> Result<Self, SecurityError> {
        let mut versions = versions(settings)?;
        let mut provider = ring_provider();
        provider.cipher_suites.retain(|suite| {
            versions.contains(&suite.version())
                && server_key.is_none_or(|it| suite.usable_for_signature_algorithm(it))
        });
        if provider.cipher_suites.is_empty() {
            let predicate = "lacks TLSv1.3, which an RSA-PSS or Ed448 key needs; add it";
            return Err(Origin::of_setting(settings, VERSIONS).error(predicate));
        }
        provider.cipher_suites = suites(settings, provider.cipher_suites)?;
        versions.retain(|version| {
            provider
                .cipher_suites
                .iter()
                .any(|it| it.version() == *version)
        });
        Ok(Self {
            provider: Arc::new(provider),
            versions,
        })
    }
}

#[allow(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but builds much faster than aws-lc-rs"
)]
pub fn ring_provider() -> CryptoProvider {
    ring::default_provider()
}

fn versions(
    settings: &SecuritySettings,
) -> Result<Vec<&'static SupportedProtocolVersion>, SecurityError> {
    let (origin, names) = (
        Origin::of_setting(settings, VERSIONS),
        settings.list(VERSIONS),
    );
    if names.is_empty() {
        return Ok(vec![&TLS13, &TLS12]);
    }
    let mut versions = Vec::new();
    for name in names {
        match name {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            "TLSv1.1" | "TLSv1" | "SSLv3" | "SSLv2Hello" => {
                origin.warn(format!("names {name}, which is insecure and stays off"))
            }
            _ => return Err(origin.error("names an unknown version; use TLSv1.2 or TLSv1.3")),
        }
    }
    if versions.is_empty() {
        return Err(origin.error("names no supported version; add TLSv1.2 or TLSv1.3"));
    }
    Ok(versions)
}

/// In the order of preference.
fn suites(
    settings: &SecuritySettings,
    mut usable: Vec<SupportedCipherSuite>,
) -> Result<Vec<SupportedCipherSuite>, SecurityError> {
    let (origin, names) = (Origin::of_setting(settings, SUITES), settings.list(SUITES));
    if names.is_empty() {
        // Prefer AES-128, which has the fewest rounds per byte.
        usable.sort_compact_by_key(|it| !java_name(it).contains("AES_128"));
        return Ok(usable);
    }
    let find = |all: &[SupportedCipherSuite], name: &str| {
        all.iter().copied().find(|it| java_name(it) == name)
    };
    let chosen: Vec<_> = names.iter().filter_map(|it| find(&usable, it)).collect();
    if chosen.is_empty() {
        let usable: Vec<_> = usable.iter().map(java_name).collect();
        return Err(origin.error(format!(
            "names no suite that is supported with this key and `{VERSIONS}`; choose from {}",
            usable.join(", ")
        )));
    }
    let unknown: Vec<_> = names
        .into_iter()
        .filter(|it| find(ring::ALL_CIPHER_SUITES, it).is_none())
        // After a stray backslash, an item may hold the next line's password.
        .map(|it| if assigns_secret(it) { "[hidden]" } else { it })
        .collect();
    if !unknown.is_empty() {
        origin.warn(format!(
            "names suites that are not supported and stay off: {}",
            unknown.join(", ")
        ));
    }
    Ok(chosen)
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}
