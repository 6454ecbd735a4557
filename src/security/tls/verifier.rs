//! Connects rustls to [`Trust`], which judges a peer's certificate, and to [`signatures`].

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ProtocolVersion,
    SignatureScheme,
};

use super::certificate::{host_names, parse};
use super::identity::Role;
use super::signatures;
use super::trust::{Peer, Trust};
use ringmain_base::compact::SortCompact;

/// The issuer names of a large trust store would not fit a handshake message. Without hints, a client sends whatever
/// certificate it has.
const HINT_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub trust: Trust,
    pub checks_name: bool,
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
        let peer = Peer {
            role: Role::Server,
            host: self.checks_name.then_some(name),
            now,
        };
        match self.trust.verify(leaf, intermediates, peer) {
            Err(Error::InvalidCertificate(CertificateError::NotValidForName)) => {
                Err(CertificateError::NotValidForNameContext {
                    expected: name.to_owned(),
                    presented: host_names(&parse(leaf)?),
                }
                .into())
            }
            verdict => verdict.map(|()| ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        signatures::verify(ProtocolVersion::TLSv1_2, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        signatures::verify(ProtocolVersion::TLSv1_3, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signatures::supported_schemes()
    }
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Trust,
    hints: Vec<DistinguishedName>,
    is_mandatory: bool,
}

impl ClientVerifier {
    pub fn new(trust: Trust, is_mandatory: bool) -> Self {
        // Java's clients present a certificate only if an issuer in its chain is named here.
        let mut names: Vec<Vec<u8>> = trust
            .parsed()
            .flat_map(|it| {
                let issuer = (!it.is_ca()).then(|| it.issuer().as_raw().to_vec());
                issuer.into_iter().chain([it.subject().as_raw().to_vec()])
            })
            .collect();
        names.sort_compact();
        names.dedup();
        if names.iter().map(Vec::len).sum::<usize>() > HINT_BYTES_MAX {
            names.clear();
        }
        Self {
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
        let peer = Peer {
            role: Role::Client,
            host: None,
            now,
        };
        self.trust.verify(leaf, intermediates, peer)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        signatures::verify(ProtocolVersion::TLSv1_2, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified {
        signatures::verify(ProtocolVersion::TLSv1_3, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signatures::supported_schemes()
    }
}

type Verified = Result<HandshakeSignatureValid, Error>;
