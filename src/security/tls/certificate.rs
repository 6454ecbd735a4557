//! Fields of a certificate that OpenSSL's bindings do not expose.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

use ringmain_base::text::{printable, shortened};

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// The first DNS names and addresses among its alternative names, for a message.
pub(super) fn host_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    const NAMES_MAX: usize = 8;
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|it| &it.value.general_names);
    let shown = names.filter_map(|name| match *name {
        GeneralName::DNSName(name) => Some(printable(&shortened(name))),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .ok()
            .map(|it| it.to_string()),
        _ => None,
    });
    shown.take(NAMES_MAX).collect()
}

/// Before OpenSSL 3.2, `openssl x509 -req` without extensions wrote version 1 certificates.
pub(super) fn is_version_1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 && certificate.extensions().is_empty()
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

pub(super) fn has_name_constraints(certificate: &X509Certificate<'_>) -> bool {
    !matches!(certificate.name_constraints(), Ok(None))
}

pub(super) fn constrains_dns_names(certificate: &X509Certificate<'_>) -> bool {
    let constraints = match certificate.name_constraints() {
        Ok(Some(it)) => it.value,
        Ok(None) => return false,
        Err(_) => return true,
    };
    [
        &constraints.permitted_subtrees,
        &constraints.excluded_subtrees,
    ]
    .into_iter()
    .flatten()
    .flatten()
    .any(|it| matches!(it.base, GeneralName::DNSName(_) | GeneralName::Invalid(..)))
}

/// Whether there are several common names, of which the most specific is not the host's. OpenSSL would try them all,
/// but only that one counts (RFC 2818, section 3.1).
pub(super) fn ends_in_other_common_name(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let last = certificate.subject().iter_common_name().skip(1).last();
    last.is_some_and(|it| !it.as_str().is_ok_and(|it| it.eq_ignore_ascii_case(host)))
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
