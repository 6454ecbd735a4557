//! The certificates that one side trusts.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError, RootCertStore};
use x509_parser::certificate::X509Certificate;

use super::certificate::{self, has_name_constraints, is_self_issued, is_version_1, parse};
use super::store::{self, Content, Origin};
use super::{pem, pkcs12, protocols};
use crate::config::security::SecuritySettings;
use crate::security::SecurityError;

#[derive(Debug)]
pub(super) struct Trust {
    /// A peer may present any of these as its own.
    pub certificates: Vec<CertificateDer<'static>>,
    /// Those of them that may issue certificates.
    pub authorities: Arc<RootCertStore>,
    /// Whether they come from a trust store. The system's authorities get none of the exceptions for older practice.
    is_private: bool,
}

impl Trust {
    /// `None` if no trust store is set.
    pub fn load(settings: &SecuritySettings) -> Result<Option<Self>, SecurityError> {
        let Some((origin, content)) =
            store::read(settings, "ssl.truststore", "ssl.truststore.certificates")?
        else {
            return Ok(None);
        };
        let password = "ssl.truststore.password";
        let certificates = match content {
            Content::Pem(text) => pem::certificates(&text),
            Content::Pkcs12(bytes) => {
                pkcs12::open(&bytes, settings.get(password), &settings.name_of(password))
                    .map(|it| pkcs12::trusted(&it))
            }
        };
        let certificates = certificates.map_err(|it| origin.error(it))?;
        if certificates.is_empty() {
            return Err(origin.error(
                "has no certificate; add that of the authority that signs the peers' certificates",
            ));
        }
        let mut authorities = RootCertStore::empty();
        for der in &certificates {
            let certificate =
                parse(der).map_err(|_| origin.error("has a malformed certificate"))?;
            if is_authority(&certificate) && authorities.add(der.clone()).is_err() {
                origin.warn(format!(
                    "has an authority that cannot be used: {}",
                    certificate.subject()
                ));
            }
        }
        Ok(Some(Self {
            certificates,
            authorities: Arc::new(authorities),
            is_private: true,
        }))
    }

    pub fn load_or_system(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        if let Some(trust) = Self::load(settings)? {
            return Ok(trust);
        }
        let certificates = rustls_native_certs::load_native_certs().certs;
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(certificates.iter().cloned());
        if authorities.is_empty() {
            let sentence =
                "is not set, and the system has no certificate authorities; name a trust store";
            return Err(Origin::of_setting(settings, "ssl.truststore.location").error(sentence));
        }
        Ok(Self {
            certificates,
            authorities: Arc::new(authorities),
            is_private: false,
        })
    }

    /// The verdict on a certificate that is itself trusted, or of version 1. `None` leaves it to webpki.
    pub fn verify_exception(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Option<Result<(), CertificateError>> {
        let leaf = parse(der).ok().filter(|_| self.is_private)?;
        if self.certificates.iter().any(|it| it[..] == der[..]) {
            return Some(certificate::check_validity(&leaf, now));
        }
        if !is_version_1(&leaf) {
            return None;
        }
        let algorithms = protocols::signature_algorithms().all;
        let is_trusted = self.parsed().any(|issuer| {
            is_authority(&issuer)
                && !has_name_constraints(&issuer)
                && certificate::is_issued_by(&leaf, &issuer, algorithms)
        });
        let has_intermediate = || {
            intermediates
                .iter()
                .flat_map(|it| parse(it))
                .any(|it| !is_self_issued(&it))
        };
        Some(if is_trusted {
            certificate::check_validity(&leaf, now)
        } else if has_intermediate() {
            let sentence = "an X.509 version 1 certificate needs its direct issuer in the trust store; \
                            add that, or issue the certificate again with extensions";
            Err(CertificateError::Other(OtherError(Arc::new(
                SecurityError(sentence.to_owned()),
            ))))
        } else {
            Err(CertificateError::UnknownIssuer)
        })
    }

    /// Webpki does not apply name constraints to a common name, so with any, that name proves nothing.
    pub fn accepts_common_name(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        let is_unconstrained =
            |der: &CertificateDer<'_>| parse(der).is_ok_and(|it| !has_name_constraints(&it));
        self.is_private
            && self.certificates.iter().all(is_unconstrained)
            && intermediates.iter().all(is_unconstrained)
    }

    pub fn parsed(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        self.certificates.iter().flat_map(|it| parse(it))
    }
}

/// Webpki would let any trusted certificate issue others, so that a trusted client could take any name.
pub(super) fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca() || (is_version_1(certificate) && is_self_issued(certificate))
}
