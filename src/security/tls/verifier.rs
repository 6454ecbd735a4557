//! Verifies peers with webpki, and with the exceptions of [`Trust`] for certificates that Java accepts.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme, crypto,
};

use super::certificate::{common_name_matches, has_signed, is_version_1, parse};
use super::protocols::signature_algorithms;
use super::trust::Trust;

/// The names of a large trust store would not fit a handshake message. Without any, a client sends what it has.
const HINT_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub trust: Trust,
    pub checks_name: bool,
}

impl ServerVerifier {
    fn verify_name(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
    ) -> Result<(), Error> {
        let outcome = match ParsedCertificate::try_from(leaf) {
            Ok(parsed) => verify_server_name(&parsed, name),
            Err(_) => Err(CertificateError::NotValidForName.into()),
        };
        match (&outcome, name) {
            (Err(_), ServerName::DnsName(host))
                if common_name_matches(&parse(leaf)?, host.as_ref())
                    && self.trust.accepts_common_name(intermediates) =>
            {
                Ok(())
            }
            _ => outcome,
        }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.trust.verify_exception(leaf, intermediates, now) {
            Some(verdict) => verdict?,
            None => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(leaf)?,
                &self.trust.authorities,
                intermediates,
                now,
                signature_algorithms().all,
            )?,
        }
        if self.checks_name {
            self.verify_name(leaf, intermediates, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature_algorithms().supported_schemes()
    }
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Trust,
    /// `None` if the trust store has no authority.
    webpki: Option<Arc<dyn ClientCertVerifier>>,
    hints: Vec<DistinguishedName>,
    is_mandatory: bool,
}

impl ClientVerifier {
    pub fn new(trust: Trust, provider: Arc<crypto::CryptoProvider>, is_mandatory: bool) -> Self {
        // Java's clients present a certificate only if an issuer in its chain is named here.
        let mut names: Vec<Vec<u8>> = trust
            .parsed()
            .flat_map(|it| {
                let issuer = (!it.is_ca()).then(|| it.issuer().as_raw().to_vec());
                issuer.into_iter().chain([it.subject().as_raw().to_vec()])
            })
            .collect();
        names.sort();
        names.dedup();
        if names.iter().map(Vec::len).sum::<usize>() > HINT_BYTES_MAX {
            names.clear();
        }
        let webpki =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&trust.authorities), provider);
        Self {
            webpki: webpki.build().ok(),
            hints: names.into_iter().map(DistinguishedName::from).collect(),
            trust,
            is_mandatory,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match (
            self.trust.verify_exception(leaf, intermediates, now),
            &self.webpki,
        ) {
            (Some(verdict), _) => Ok(verdict.map(|()| ClientCertVerified::assertion())?),
            (None, Some(webpki)) => webpki.verify_client_cert(leaf, intermediates, now),
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature_algorithms().supported_schemes()
    }
}

type Verified = Result<HandshakeSignatureValid, Error>;

fn verify_tls12_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Verified {
    let supported = signature_algorithms();
    let Some(leaf) = parse(leaf).ok().filter(is_version_1) else {
        return crypto::verify_tls12_signature(message, leaf, signed, supported);
    };
    let of_scheme = supported
        .mapping
        .iter()
        .filter(|(scheme, _)| *scheme == signed.scheme);
    match has_signed(
        &leaf,
        of_scheme.flat_map(|(_, it)| *it),
        message,
        signed.signature(),
    ) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

fn verify_tls13_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Verified {
    let supported = signature_algorithms();
    match parse(leaf).ok().filter(is_version_1) {
        Some(leaf) => crypto::verify_tls13_signature_with_raw_key(
            message,
            &leaf.public_key().raw.into(),
            signed,
            supported,
        ),
        None => crypto::verify_tls13_signature(message, leaf, signed, supported),
    }
}
