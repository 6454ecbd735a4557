//! The signatures of a handshake (RFC 8446, section 4.2.3), made and checked by OpenSSL.

use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, Id, PKey, PKeyRef, Private, Public};
use openssl::rsa::Padding;
use openssl::sign::{self, RsaPssSaltlen};
use openssl::x509::X509;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::CertificateDer;
use rustls::sign::{Signer, SigningKey};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, ProtocolVersion,
    SignatureAlgorithm, SignatureScheme,
};

const RSA_BITS_MIN: u32 = 2048;

#[derive(Debug, Clone, Copy)]
struct Scheme {
    code: u16,
    method: Method,
    /// `None` for EdDSA, which has its own.
    digest: Option<Nid>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    Ecdsa { curve: Nid },
    EdDsa { key: Id },
    RsaPss { key: Id },
    RsaPkcs1,
}

/// In the order of preference.
const SCHEMES: [Scheme; 14] = {
    const fn scheme(code: u16, method: Method, digest: Option<Nid>) -> Scheme {
        Scheme {
            code,
            method,
            digest,
        }
    }
    const fn ecdsa(curve: Nid) -> Method {
        Method::Ecdsa { curve }
    }
    let (sha256, sha384, sha512) = (Some(Nid::SHA256), Some(Nid::SHA384), Some(Nid::SHA512));
    let (rsae, pss) = (
        Method::RsaPss { key: Id::RSA },
        Method::RsaPss { key: Id::RSA_PSS },
    );
    [
        scheme(0x0403, ecdsa(Nid::X9_62_PRIME256V1), sha256),
        scheme(0x0503, ecdsa(Nid::SECP384R1), sha384),
        scheme(0x0603, ecdsa(Nid::SECP521R1), sha512),
        scheme(0x0807, Method::EdDsa { key: Id::ED25519 }, None),
        scheme(0x0808, Method::EdDsa { key: Id::ED448 }, None),
        scheme(0x0804, rsae, sha256),
        scheme(0x0805, rsae, sha384),
        scheme(0x0806, rsae, sha512),
        scheme(0x0809, pss, sha256),
        scheme(0x080a, pss, sha384),
        scheme(0x080b, pss, sha512),
        scheme(0x0401, Method::RsaPkcs1, sha256),
        scheme(0x0501, Method::RsaPkcs1, sha384),
        scheme(0x0601, Method::RsaPkcs1, sha512),
    ]
};

impl Scheme {
    fn fits<T: HasPublic>(self, key: &PKeyRef<T>) -> bool {
        match self.method {
            Method::Ecdsa { curve } => {
                key.id() == Id::EC
                    && key
                        .ec_key()
                        .is_ok_and(|it| it.group().curve_name() == Some(curve))
            }
            Method::EdDsa { key: id } => key.id() == id,
            Method::RsaPss { key: id } => key.id() == id && key.bits() >= RSA_BITS_MIN,
            Method::RsaPkcs1 => key.id() == Id::RSA && key.bits() >= RSA_BITS_MIN,
        }
    }

    fn is_allowed(self, key: &PKeyRef<Public>, version: ProtocolVersion) -> bool {
        match (self.method, version) {
            // TLS 1.2 does not tie the hash to the curve.
            (Method::Ecdsa { .. }, ProtocolVersion::TLSv1_2) => {
                key.id() == Id::EC && SCHEMES.iter().any(|it| it.fits(key))
            }
            (Method::RsaPkcs1, ProtocolVersion::TLSv1_3) => false,
            _ => self.fits(key),
        }
    }

    fn signer(self, key: &PKeyRef<Private>) -> Result<sign::Signer<'_>, ErrorStack> {
        let mut signer = match self.digest.and_then(MessageDigest::from_nid) {
            Some(digest) => sign::Signer::new(digest, key)?,
            None => sign::Signer::new_without_digest(key)?,
        };
        if let Method::RsaPss { .. } = self.method {
            signer.set_rsa_padding(Padding::PKCS1_PSS)?;
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        Ok(signer)
    }

    fn verifier(self, key: &PKeyRef<Public>) -> Result<sign::Verifier<'_>, ErrorStack> {
        let mut verifier = match self.digest.and_then(MessageDigest::from_nid) {
            Some(digest) => sign::Verifier::new(digest, key)?,
            None => sign::Verifier::new_without_digest(key)?,
        };
        if let Method::RsaPss { .. } = self.method {
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
            verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        Ok(verifier)
    }
}

pub(super) fn supported_schemes() -> Vec<SignatureScheme> {
    SCHEMES.iter().map(|it| it.code.into()).collect()
}

/// Whether the key of `leaf` has signed the message.
pub(super) fn verify(
    version: ProtocolVersion,
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = X509::from_der(leaf).and_then(|it| it.public_key());
    let key = key.map_err(|_| CertificateError::BadEncoding)?;
    let scheme = SCHEMES
        .iter()
        .find(|it| it.code == u16::from(signed.scheme) && it.is_allowed(&key, version))
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let verified = scheme
        .verifier(&key)
        .and_then(|mut it| it.verify_oneshot(signed.signature(), message));
    match verified {
        Ok(true) => Ok(HandshakeSignatureValid::assertion()),
        Ok(false) | Err(_) => Err(CertificateError::BadSignature.into()),
    }
}

#[derive(Debug)]
pub(super) struct PrivateKey {
    key: PKey<Private>,
    schemes: Vec<Scheme>,
}

impl PrivateKey {
    /// `None` if no signature scheme supports the key.
    pub fn new(key: PKey<Private>) -> Option<Self> {
        // An RSA-PSS key may be restricted to one hash.
        let is_usable = |it: &Scheme| it.fits(&key) && it.signer(&key).is_ok();
        let schemes: Vec<_> = SCHEMES.into_iter().filter(is_usable).collect();
        (!schemes.is_empty()).then_some(Self { key, schemes })
    }
}

impl SigningKey for PrivateKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let scheme = *self
            .schemes
            .iter()
            .find(|it| offered.contains(&it.code.into()))?;
        let key = self.key.clone();
        Some(Box::new(SchemeSigner { key, scheme }))
    }

    /// It selects the cipher suites of TLS 1.2, of which rustls has none for RSA-PSS keys or Ed448.
    fn algorithm(&self) -> SignatureAlgorithm {
        match self.key.id() {
            Id::RSA => SignatureAlgorithm::RSA,
            Id::EC => SignatureAlgorithm::ECDSA,
            Id::ED25519 => SignatureAlgorithm::ED25519,
            _ => SignatureAlgorithm::Unknown(0),
        }
    }
}

#[derive(Debug)]
struct SchemeSigner {
    key: PKey<Private>,
    scheme: Scheme,
}

impl Signer for SchemeSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed = self
            .scheme
            .signer(&self.key)
            .and_then(|mut it| it.sign_oneshot_to_vec(message));
        signed.map_err(|error| Error::General(format!("cannot sign the handshake: {error}")))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme.code.into()
    }
}
