//! The certificates that one side trusts, and the verification of a peer's certificate. OpenSSL builds and validates
//! the path.

use std::cmp::Ordering;
use std::sync::Arc;

use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::pkey::Id;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509Ref, X509StoreContext, X509StoreContextRef};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, OtherError};
use x509_parser::certificate::X509Certificate;

use super::certificate::{
    check_validity, constrains_dns_names, ends_in_other_common_name, has_name_constraints,
    is_self_issued, is_version_1, parse,
};
use super::identity::Role;
use super::store::{self, Content, Origin};
use super::{jks, pem, pkcs12, subject, usage};
use crate::SecurityError;
use ringmain_base::compact::SortCompact;
use ringmain_base::text::{printable, shortened};
use ringmain_config::security::SecuritySettings;

/// Further certificates that a peer sends are ignored. Java refuses more than 10.
const INTERMEDIATES_MAX: usize = 16;

/// OpenSSL's level for 112 bits: RSA keys of at least 2048 bits, and neither MD5 nor SHA-1.
const SECURITY_LEVEL: i32 = 2;

#[derive(Debug)]
pub(super) struct Trust {
    /// A peer may present any of these as its own.
    pub certificates: Vec<CertificateDer<'static>>,
    /// The trusted certificates that may issue others.
    authorities: Vec<Decoded>,
    /// Whether the certificates come from a trust store. The system's authorities get none of the exceptions for legacy
    /// certificates.
    is_private: bool,
}

/// What a certificate is validated for.
#[derive(Clone, Copy)]
pub(super) struct Peer<'a> {
    pub role: Role,
    /// `None` if any name is accepted.
    pub host: Option<&'a ServerName<'a>>,
    pub now: UnixTime,
}

#[derive(Debug)]
struct Decoded {
    der: CertificateDer<'static>,
    x509: X509,
}

impl Decoded {
    fn new(der: &CertificateDer<'_>) -> Option<Self> {
        Some(Self {
            x509: X509::from_der(der).ok()?,
            der: der.clone().into_owned(),
        })
    }

    fn names_as_issuer(&self, other: &Self) -> bool {
        let order = self.x509.issuer_name().try_cmp(other.x509.subject_name());
        matches!(order, Ok(Ordering::Equal))
    }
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
            Content::Jks(bytes) => {
                jks::open(&bytes, settings.get(password), &settings.name_of(password))
                    .map(jks::trusted)
            }
        };
        let certificates = certificates.map_err(|it| origin.error(it))?;
        if certificates.is_empty() {
            return Err(origin.error(
                "has no certificate; add that of the authority that signs the peers' certificates",
            ));
        }
        let mut authorities = Vec::new();
        for der in &certificates {
            let certificate =
                parse(der).map_err(|_| origin.error("has a malformed certificate"))?;
            match is_authority(&certificate).then(|| Decoded::new(der)) {
                Some(Some(authority)) => authorities.push(authority),
                Some(None) => origin.warn(format!(
                    "has an authority that cannot be used: {}",
                    certificate.subject()
                )),
                None => {}
            }
        }
        Ok(Some(Self {
            certificates,
            authorities,
            is_private: true,
        }))
    }

    pub fn load_or_system(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        if let Some(trust) = Self::load(settings)? {
            return Ok(trust);
        }
        let certificates = rustls_native_certs::load_native_certs().certs;
        let authorities: Vec<_> = certificates.iter().filter_map(Decoded::new).collect();
        if authorities.is_empty() {
            let sentence =
                "is not set, and the system has no certificate authorities; name a trust store";
            return Err(Origin::of_setting(settings, "ssl.truststore.location").error(sentence));
        }
        Ok(Self {
            certificates,
            authorities,
            is_private: false,
        })
    }

    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        peer: Peer<'_>,
    ) -> Result<(), Error> {
        let parsed = parse(leaf)?;
        let leaf = Decoded::new(leaf).ok_or(CertificateError::BadEncoding)?;
        check_validity(&parsed, peer.now)?;
        if self.is_private && self.certificates.contains(&leaf.der) {
            // As in Java, the extensions of a trusted certificate do not restrict it.
            return self.validate(&leaf, &[], &leaf, X509VerifyFlags::IGNORE_CRITICAL, peer);
        }
        let intermediates = intermediates.iter().take(INTERMEDIATES_MAX);
        let intermediates: Vec<_> = intermediates.filter_map(Decoded::new).collect();
        let mut intermediates: Vec<_> = intermediates.iter().collect();
        // Under an expired authority OpenSSL ignores dates, and would not prefer a renewed intermediate by itself.
        intermediates.sort_by_cached_key(|it| {
            parse(&it.der)
                .and_then(|it| check_validity(&it, peer.now))
                .is_err()
        });
        let mut refusal = Error::from(CertificateError::UnknownIssuer);
        // OpenSSL takes the first issuer whose name fits and does not backtrack. An authority may have several keys
        // under one name, or be cross-signed, so each is tried separately, with the intermediates that it issued first.
        for authority in &self.authorities {
            let is_issued = |it: &&Decoded| it.names_as_issuer(authority);
            if !is_issued(&&leaf) && !intermediates.iter().any(is_issued) {
                continue;
            }
            intermediates.sort_compact_by_key(|it| !is_issued(it));
            let flags = X509VerifyFlags::empty();
            let outcome = match self.validate(&leaf, &intermediates, authority, flags, peer) {
                Err(Error::InvalidCertificate(CertificateError::UnknownIssuer))
                    if self.is_private && is_namesake_of_issuer(&leaf, authority) =>
                {
                    self.validate(&leaf, &[], &leaf, flags, peer)
                }
                outcome => outcome,
            };
            match outcome {
                Ok(()) => {
                    let lack = usage::of_leaf(&parsed, peer.role);
                    return lack.map_or(Ok(()), |it| Err(refused(&parsed, it)));
                }
                Err(error) if is_about_issuer(&refusal) => refusal = error,
                Err(_) => {}
            }
        }
        Err(refusal)
    }

    fn validate(
        &self,
        leaf: &Decoded,
        intermediates: &[&Decoded],
        anchor: &Decoded,
        mut flags: X509VerifyFlags,
        peer: Peer<'_>,
    ) -> Result<(), Error> {
        // As in RFC 5280 and Java, the dates of a trusted authority do not count. OpenSSL can only ignore all dates,
        // so `verify` and `check_issuers` check the others'.
        if check_validity(&parse(&anchor.der)?, peer.now).is_err() {
            flags |= X509VerifyFlags::NO_CHECK_TIME;
        }
        flags |= X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::POLICY_CHECK;
        // OpenSSL applies DNS name constraints only to some common names, so the common name is not trusted under any
        // such constraint.
        let mut issuers = intermediates.iter().copied().chain([anchor]);
        let is_constrained =
            issuers.any(|it| parse(&it.der).map_or(true, |it| constrains_dns_names(&it)));
        let mut host_flags = X509CheckFlags::NO_PARTIAL_WILDCARDS;
        if let Some(host) = peer.host
            && (is_constrained
                || !self.is_private
                || ends_in_other_common_name(&parse(&leaf.der)?, &host.to_str()))
        {
            host_flags |= X509CheckFlags::NEVER_CHECK_SUBJECT;
        }
        let run = || -> Result<_, ErrorStack> {
            let mut parameters = X509VerifyParam::new()?;
            parameters.set_flags(flags)?;
            parameters.set_auth_level(SECURITY_LEVEL);
            // Setting a time would override the flag.
            if !flags.contains(X509VerifyFlags::NO_CHECK_TIME) {
                parameters.set_time(peer.now.as_secs() as _);
            }
            parameters.set_hostflags(host_flags);
            match peer.host {
                Some(ServerName::IpAddress(address)) => parameters.set_ip((*address).into())?,
                Some(name) => parameters.set_host(name.to_str().trim_end_matches('.'))?,
                None => {}
            }
            let mut store = X509StoreBuilder::new()?;
            store.set_param(&parameters)?;
            store.add_cert(anchor.x509.clone())?;
            let mut untrusted = Stack::new()?;
            for certificate in intermediates {
                untrusted.push(certificate.x509.clone())?;
            }
            X509StoreContext::new()?.init(&store.build(), &leaf.x509, &untrusted, |context| {
                Ok(match context.verify_cert()? {
                    true => check_issuers(context, peer),
                    false => Err(explain(context)),
                })
            })
        };
        run().unwrap_or(Err(CertificateError::BadEncoding.into()))
    }

    pub fn parsed(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        self.certificates.iter().flat_map(|it| parse(it))
    }
}

/// A trusted client must not issue certificates, or it could take any name.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca() || (is_version_1(certificate) && is_self_issued(certificate))
}

/// Whether the authority issued the certificate under its own name. Java accepts that, but OpenSSL treats such a
/// certificate as self-signed unless it has key identifiers, and has no flag to change that.
fn is_namesake_of_issuer(leaf: &Decoded, authority: &Decoded) -> bool {
    let algorithms = leaf
        .x509
        .signature_algorithm()
        .object()
        .nid()
        .signature_algorithms();
    let has_strong_hash =
        algorithms.is_some_and(|it| [Nid::SHA256, Nid::SHA384, Nid::SHA512].contains(&it.digest));
    let is_strong = |key: &openssl::pkey::PKey<_>| {
        key.security_bits() >= 112
            && (has_strong_hash || [Id::ED25519, Id::ED448].contains(&key.id()))
    };
    leaf.names_as_issuer(leaf)
        && leaf.names_as_issuer(authority)
        && parse(&authority.der).is_ok_and(|it| !has_name_constraints(&it))
        && (authority.x509.public_key())
            .is_ok_and(|key| is_strong(&key) && leaf.x509.verify(&key).unwrap_or(false))
}

/// Whether an attempt with another authority may give a better reason.
fn is_about_issuer(error: &Error) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer};
    matches!(
        error,
        Error::InvalidCertificate(UnknownIssuer | BadSignature)
    )
}

/// Checks the dates and purposes of the certificates between the leaf and the trusted authority of a valid path.
fn check_issuers(context: &X509StoreContextRef, peer: Peer<'_>) -> Result<(), Error> {
    let path: Vec<_> = context.chain().into_iter().flatten().collect();
    for issuer in path.iter().take(path.len().saturating_sub(1)).skip(1) {
        let der = der_of(issuer);
        let issuer = parse(&der)?;
        check_validity(&issuer, peer.now)?;
        if let Some(lack) = usage::of_issuer(&issuer, peer.role) {
            return Err(refused(&issuer, lack));
        }
    }
    Ok(())
}

/// The numbers are the `X509_V_ERR_*` of OpenSSL's `x509_vfy.h`, which the bindings do not name.
fn explain(context: &X509StoreContextRef) -> Error {
    let predicate = match context.error().as_raw() {
        2 | 18..=21 => return CertificateError::UnknownIssuer.into(),
        7 => return CertificateError::BadSignature.into(),
        9 => return CertificateError::NotValidYet.into(),
        10 => return CertificateError::Expired.into(),
        62 | 64 => return CertificateError::NotValidForName.into(),
        32 | 79 => {
            "may not issue certificates; it needs CA:true, and keyCertSign if it has a key usage"
        }
        34 => "has a critical extension that is not supported",
        43 => {
            "is under policy constraints with requireExplicitPolicy, which is not supported; \
             put the authority that has them into the trust store"
        }
        47 => "has a name outside the name constraints of its authority",
        48 => "has a name that the name constraints of its authority exclude",
        66 | 67 => "has a key that is too short; RSA needs 2048 bits",
        68 => "is signed with SHA-1 or MD5; issue it again with SHA-256",
        _ => &format!("is not valid: {}", context.error().error_string()),
    };
    let leaf = || context.chain()?.iter().next();
    let der = context
        .current_cert()
        .or_else(leaf)
        .map(der_of)
        .unwrap_or_default();
    parse(&der).map_or_else(Error::from, |it| refused(&it, predicate))
}

fn der_of(certificate: &X509Ref) -> Vec<u8> {
    certificate.to_der().unwrap_or_default()
}

/// Not a [`CertificateError`], whose text for other reasons is Rust's debug format.
fn refused(certificate: &X509Certificate<'_>, predicate: &str) -> Error {
    let subject = printable(&shortened(&subject::rfc_2253(certificate.subject())));
    let sentence = format!("the certificate of `{subject}` {predicate}");
    Error::Other(OtherError(Arc::new(SecurityError(sentence))))
}
