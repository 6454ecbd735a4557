//! What is read from a certificate beside webpki: validity, host names, and the signatures of X.509 version 1.

use rustls::CertificateError;
use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

use super::der;

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// `openssl x509 -req` without extensions wrote these before OpenSSL 3.2. Java accepts them, and webpki does not.
pub(super) fn is_version_1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 && certificate.extensions().is_empty()
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

pub(super) fn has_name_constraints(certificate: &X509Certificate<'_>) -> bool {
    !matches!(certificate.name_constraints(), Ok(None))
}

pub(super) fn check_validity(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let (validity, now) = (certificate.validity(), now.as_secs() as i64);
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Whether the most specific common name matches, in a certificate without DNS names (RFC 2818, section 3.1).
pub(super) fn common_name_matches(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let is_dns_name =
        |it: &GeneralName<'_>| matches!(it, GeneralName::DNSName(_) | GeneralName::Invalid(..));
    match certificate.subject_alternative_name() {
        Ok(None) => {}
        Ok(Some(names)) if !names.value.general_names.iter().any(is_dns_name) => {}
        _ => return false,
    }
    let name = certificate.subject().iter_common_name().last();
    let Some(name) = name.and_then(|it| it.as_str().ok()) else {
        return false;
    };
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(parent)
        }
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// Whether the key in `signer` made the signature, with one of the algorithms.
pub(super) fn has_signed<'a>(
    signer: &X509Certificate<'_>,
    algorithms: impl IntoIterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.public_key();
    let Some([key_algorithm]) = der::fields(key.raw) else {
        return false;
    };
    algorithms.into_iter().any(|it| {
        it.public_key_alg_id().as_ref() == key_algorithm.content
            && it
                .verify_signature(&key.subject_public_key.data, message, signature)
                .is_ok()
    })
}

pub(super) fn is_issued_by(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    algorithms: &[&'static dyn SignatureVerificationAlgorithm],
) -> bool {
    let Some([signed, algorithm]) = der::fields(certificate.as_raw()) else {
        return false;
    };
    let named = algorithms
        .iter()
        .filter(|it| it.signature_alg_id().as_ref() == algorithm.content);
    certificate.issuer().as_raw() == issuer.subject().as_raw()
        && certificate.signature_algorithm == certificate.tbs_certificate.signature
        && has_signed(
            issuer,
            named,
            signed.encoded,
            &certificate.signature_value.data,
        )
}
