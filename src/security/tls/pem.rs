//! Certificates and keys in PEM form. Line breaks are optional, because a properties file loses them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::pkcs12;

pub(super) const BEGIN: &str = "-----BEGIN ";

pub(super) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let sections = sections(text)?.into_iter();
    sections
        .filter(|(label, _)| *label == "CERTIFICATE")
        .map(|(_, body)| decode(body).map(CertificateDer::from))
        .collect()
}

/// The first key. `password_key` names the password's setting in errors.
pub(super) fn private_key(
    text: &str,
    password: Option<&str>,
    password_key: &str,
) -> Result<Option<PrivateKeyDer<'static>>, String> {
    let mut sections = sections(text)?.into_iter();
    let Some((label, body)) = sections.find(|(label, _)| label.ends_with("PRIVATE KEY")) else {
        return Ok(None);
    };
    let convert = "convert it with `openssl pkcs8 -topk8 -v2 aes256 -in OLD -out NEW`";
    if body.contains("Proc-Type:") {
        return Err(format!(
            "has a key with OpenSSL's traditional encryption; {convert}"
        ));
    }
    let der = decode(body)?;
    Ok(Some(match label {
        "PRIVATE KEY" => PrivateKeyDer::Pkcs8(der.into()),
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
        "ENCRYPTED PRIVATE KEY" => {
            let password =
                password.ok_or_else(|| format!("has an encrypted key; set `{password_key}`"))?;
            let key = decrypt(&der, password).ok_or_else(|| {
                format!(
                    "has a key that `{password_key}` does not decrypt; check the password, and if it is right, {convert}"
                )
            })?;
            PrivateKeyDer::Pkcs8(key.into())
        }
        _ => return Err(format!("has a key in an unknown format; {convert}")),
    }))
}

fn decrypt(der: &[u8], password: &str) -> Option<Vec<u8>> {
    match EncryptedPrivateKeyInfoRef::try_from(der) {
        Ok(key) => Some(key.decrypt(password).ok()?.as_bytes().to_vec()),
        Err(_) => pkcs12::decrypt_key(der, password),
    }
}

/// Returns the label and the body of each section.
fn sections(text: &str) -> Result<Vec<(&str, &str)>, String> {
    text.split(BEGIN)
        .skip(1)
        .map(|section| {
            let (label, rest) = section.split_once("-----")?;
            Some((label, rest.split_once("-----END ")?.0))
        })
        .collect::<Option<_>>()
        .ok_or_else(|| "has a PEM section without an END line; it may be cut off".to_owned())
}

fn decode(body: &str) -> Result<Vec<u8>, String> {
    // An environment variable often has `\n` in place of line breaks.
    let mut body = body.replace("\\n", "");
    body.retain(|c| !c.is_ascii_whitespace());
    let decoded = STANDARD.decode(body);
    decoded.map_err(|_| "has a PEM section that is not valid Base64".to_owned())
}
