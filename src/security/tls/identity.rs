//! The private key and the certificate chain that one side presents.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use openssl::pkey::PKey;
use openssl::x509::X509;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::certificate::X509Certificate;

use super::certificate::parse;
use super::signatures::PrivateKey;
use super::store::{self, Content, Origin};
use super::{der, jks, pem, pkcs12, usage};
use crate::SecurityError;
use ringmain_base::compact::SortCompact;
use ringmain_config::security::SecuritySettings;

const CHAIN: &str = "ssl.keystore.certificate.chain";
const INLINE_KEY: &str = "ssl.keystore.key";
const KEY_PASSWORD: &str = "ssl.key.password";
const STORE_PASSWORD: &str = "ssl.keystore.password";
const SEVERAL_KEYS: &str = "has several private keys; only the first is used";
const EXPIRY_WARNING_SECONDS: i64 = 14 * 86_400;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Server,
    Client,
}

pub(super) struct Identity {
    pub certified: Arc<CertifiedKey>,
}

impl Identity {
    /// `None` if no key store is set.
    pub fn load(settings: &SecuritySettings, role: Role) -> Result<Option<Self>, SecurityError> {
        if settings.get(CHAIN).is_some() != settings.get(INLINE_KEY).is_some() {
            let sentence = format!("and `{}` must be set together", settings.name_of(CHAIN));
            return Err(Origin::of_setting(settings, INLINE_KEY).error(sentence));
        }
        let Some((origin, content)) = store::read(settings, "ssl.keystore", INLINE_KEY)? else {
            return Ok(None);
        };
        let certified = read(settings, &content, &origin).map_err(|it| origin.error(it))?;
        let now = UnixTime::now().as_secs() as i64;
        let leaf = certified.cert.first().and_then(|it| parse(it).ok());
        for warning in leaf.iter().flat_map(|it| warnings(it, role, now)) {
            origin.warn(warning);
        }
        let path = settings.get("ssl.keystore.location");
        let metadata = path
            .filter(|_| settings.sent_files().is_none())
            .map(std::fs::metadata);
        if matches!(metadata, Some(Ok(it)) if it.permissions().mode() & 0o004 != 0) {
            origin.warn(
                "holds a private key, and all users can read it; restrict it with `chmod o-r`",
            );
        }
        Ok(Some(Self {
            certified: Arc::new(certified),
        }))
    }

    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.certified).into())
    }
}

fn read(
    settings: &SecuritySettings,
    content: &Content,
    origin: &Origin,
) -> Result<CertifiedKey, String> {
    let (key, certificates) = match content {
        Content::Pem(text) => (
            pem::private_key(
                text,
                settings.get(KEY_PASSWORD),
                &settings.name_of(KEY_PASSWORD),
            )?,
            match settings.get(CHAIN) {
                Some(chain) => pem::certificates(chain).map_err(|it| {
                    format!("comes with `{}`, which {it}", settings.name_of(CHAIN))
                })?,
                None => pem::certificates(text)?,
            },
        ),
        Content::Pkcs12(bytes) => {
            let name = [STORE_PASSWORD, KEY_PASSWORD]
                .into_iter()
                .find(|it| settings.get(it).is_some());
            let name = name.unwrap_or(STORE_PASSWORD);
            let mut archive = pkcs12::open(bytes, settings.get(name), &settings.name_of(name))?;
            if archive.keys.len() > 1 {
                origin.warn(SEVERAL_KEYS);
            }
            // The certificates of key entries take precedence over others for the same key.
            archive
                .certs
                .sort_compact_by_key(|it| it.local_key_id.is_none());
            let key = archive.keys.first().map(|it| it.key.as_der().to_vec());
            (
                key.map(|it| PrivateKeyDer::Pkcs8(it.into())),
                archive.certs.iter().map(pkcs12::certificate).collect(),
            )
        }
        Content::Jks(bytes) => read_jks(settings, bytes, origin)?,
    };
    let key =
        key.ok_or("has no private key; a key store needs the key and its certificate chain")?;
    certify(&key, &certificates, matches!(content, Content::Pem(_)))
}

fn read_jks(
    settings: &SecuritySettings,
    bytes: &[u8],
    origin: &Origin,
) -> Result<(Option<PrivateKeyDer<'static>>, Vec<CertificateDer<'static>>), String> {
    let store_password = settings.get(STORE_PASSWORD);
    let entries = jks::open(bytes, store_password, &settings.name_of(STORE_PASSWORD))?;
    let mut keys = entries
        .into_iter()
        .filter_map(|it| Some((it.key?, it.chain)));
    let Some((encrypted, chain)) = keys.next() else {
        return Ok((None, Vec::new()));
    };
    if keys.next().is_some() {
        origin.warn(SEVERAL_KEYS);
    }
    let password = settings.get(KEY_PASSWORD).or(store_password);
    let key = jks::decrypt_key(encrypted, password.unwrap_or_default()).ok_or_else(|| {
        format!(
            "has a private key that the password does not decrypt; set `{}` to the key's own",
            settings.name_of(KEY_PASSWORD)
        )
    })?;
    Ok((Some(PrivateKeyDer::Pkcs8(key.into())), chain))
}

/// Finds the key's certificate, and from it the chain of issuers. A PEM file is one chain, whereas PKCS12 may also
/// hold unrelated certificates.
fn certify(
    key: &PrivateKeyDer<'static>,
    certificates: &[CertificateDer<'static>],
    is_one_chain: bool,
) -> Result<CertifiedKey, String> {
    let parsed: Result<Vec<_>, _> = certificates.iter().map(|it| parse(it)).collect();
    let parsed = parsed.map_err(|_| "has a malformed certificate")?;
    if parsed.is_empty() {
        return Err(
            "has no certificate; a key store needs the key and its certificate chain".to_owned(),
        );
    }
    let decode = |bytes: &[u8]| PKey::private_key_from_der(bytes).ok();
    let key = decode(key.secret_der())
        .or_else(|| decode(&without_public_key(key.secret_der())?))
        .ok_or("has a private key that is malformed or of an unknown type")?;
    let is_for_key = |der: &CertificateDer<'_>| {
        let public = X509::from_der(der).and_then(|it| it.public_key());
        public.is_ok_and(|it| it.public_eq(&key))
    };
    let leaf = certificates.iter().position(is_for_key).ok_or(
        "has a private key that does not match its certificate; use the certificate that was issued for this key",
    )?;
    let signer = PrivateKey::new(key).ok_or(
        "has a private key of a type or size that is not supported; \
         use RSA with at least 2048 bits, ECDSA with P-256, P-384 or P-521, Ed25519 or Ed448",
    )?;
    let mut chain = vec![leaf];
    let mut next = 0;
    // A cross-signed authority has several certificates; the peer picks the one that it can verify.
    while let Some(issuer) = chain.get(next).map(|it| parsed[*it].issuer().as_raw()) {
        for (index, certificate) in parsed.iter().enumerate() {
            let is_new = chain
                .iter()
                .all(|it| certificates[*it] != certificates[index]);
            if is_new && (is_one_chain || certificate.subject().as_raw() == issuer) {
                chain.push(index);
            }
        }
        next += 1;
    }
    let chain = chain.into_iter().map(|it| certificates[it].clone());
    Ok(CertifiedKey::new(chain.collect(), Arc::new(signer)))
}

/// OpenSSL 3.0 does not read version 2 of PKCS8 (RFC 5958), which adds the public key and is common for Ed25519.
fn without_public_key(pkcs8: &[u8]) -> Option<Vec<u8>> {
    const VERSION_1: &[u8] = b"\x02\x01\x00";
    let [_, algorithm, key] = der::fields(pkcs8)?;
    Some(der::encode(
        der::SEQUENCE,
        &[VERSION_1, algorithm.encoded, key.encoded],
    ))
}

/// Why peers may refuse the certificate. Each completes a sentence about the key store.
pub(super) fn warnings(leaf: &X509Certificate<'_>, role: Role, now: i64) -> Vec<String> {
    let (from, until) = (leaf.validity().not_before, leaf.validity().not_after);
    let mut reasons = Vec::new();
    if until.timestamp() < now {
        reasons.push(format!("expired on {until}; renew it"));
    } else if until.timestamp() < now + EXPIRY_WARNING_SECONDS {
        reasons.push(format!("expires on {until}; renew it"));
    } else if now < from.timestamp() {
        reasons.push(format!("is not valid before {from}; check the clock"));
    }
    if let Some(lack) = usage::of_leaf(leaf, role) {
        reasons.push(match role {
            Role::Server => format!("{lack}, so clients will refuse it"),
            Role::Client => {
                format!("{lack}, so a listener that asks for a certificate will refuse it")
            }
        });
    }
    if role == Role::Server && !matches!(leaf.subject_alternative_name(), Ok(Some(_))) {
        reasons.push("has no subject alternative name, which some clients require".to_owned());
    }
    reasons
        .iter()
        .map(|it| format!("has a certificate that {it}"))
        .collect()
}
